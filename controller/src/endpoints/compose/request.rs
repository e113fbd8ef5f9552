//! Turns a request into the project that is run: confined if it is for a preview, and with the code that it takes from another.

use std::collections::BTreeSet;

use api::controller::READS_EXTENSION;
use api::objects::ARTIFACTS;
use appspec::next_release::META_PROMOTED_FROM;
use controller_core::compose::{self, Cluster, Member, Plan};
use data_encoding::HEXLOWER;
use rpc_server::serve::Call;
use sha2::{Digest as _, Sha256};
use types::access::{Grant, Principal, Role};
use types::app::{App, Release};
use types::compose::{Builder, ComposeProject, META_BUILD, META_PROJECT, ServiceSettings};
use types::{ApiError, AppId, ArtifactId, Code, Fault};

use super::check;
use crate::changes::images;
use crate::changes::previews::sleep;
use crate::endpoints::harms;
use crate::endpoints::releases::promotion::embedded;
use crate::operations::compose::{observe, stored};
use crate::records::change::{self, By, Change, json};
use crate::records::lookup::find_app_by_id;
use crate::records::state::Controller;
use crate::records::{permissions, projects};

/// A request that has passed all checks.
pub(super) struct Request {
    pub(super) project: ComposeProject,
    pub(super) plan: Plan,
    pub(super) cluster: Cluster,
    /// The id of the plan.
    pub(super) id: String,
    /// The call whose permissions the run has.
    pub(super) author: Call,
    /// The harms of the plan.
    pub(super) findings: Vec<crate::records::harms::Finding>,
}

impl Request {
    pub(super) fn read(controller: &Controller, call: &Call, asked: &ComposeProject) -> Result<Request, ApiError> {
        let name = call.param(0);
        let members = observe::cluster(controller, name, None)?;
        check::role(call, &members, Role::AppDeploy)?;
        let stored = asked
            .reuses
            .map(|how| stored::request(controller, (name, &members), (how, asked.promotes.is_some())))
            .transpose()?;
        let asked = match stored {
            Some(stored) => &ComposeProject {
                expects: asked.expects.clone(),
                promotes: asked.promotes.clone(),
                accepts_worse: asked.accepts_worse,
                ..stored
            },
            None => check_client(call, asked, &members).map(|()| asked)?,
        };
        let group = members.home().map(|home| &home.app).filter(|app| app.preview.is_some());
        let (mut project, mut notes, author) = match group.zip(members.preview()) {
            Some((group, preview)) => {
                sleep::need_awake(controller, group)?;
                let (mut project, notes) = compose::confine(asked, preview);
                let parent = cluster_of(controller, Some(&preview.parent))?;
                compose::follow_renames((asked, &parent), &mut project, &members);
                (project, notes, within(call, group)?)
            }
            None => (localized(controller, (name, &members), asked)?, [].into(), call.clone()),
        };
        for task in project.services.values_mut().flat_map(|service| service.settings.tasks.values_mut()) {
            task.schedule = calendar::timetable::canonical(&task.schedule);
        }
        let mut reminders = unused_images(controller, name, &project, &members)?;
        if let Some(source) = project.promotes.clone() {
            notes = promote(controller, call, (&source, &members), &mut project, &mut reminders)?;
        }
        for id in project.services.values().flat_map(|service| &service.release) {
            let release = controller.release(id.as_str())?.value;
            let grant = &author.by().grant;
            let may_read = match projects::deleted_service(&controller.store, &release.app_id)? {
                Some((_, app)) => grant.allows(Role::AppRead, &app),
                None => permissions::may_by_id(controller, grant, Role::AppRead, Some(&release.app_id))?,
            };
            if !may_read {
                return Err(ApiError::not_found("release", id.as_str()));
            }
        }
        let models = group.map(|group| models(controller, group)).transpose()?.unwrap_or_default();
        group.map(|group| borrow_images(controller, call, (group, &models), &mut project)).transpose()?;
        let (mut plan, mut cluster) = check::plan(controller, &author, &project)?;
        if let Some(group) = group
            && borrow_builds(controller, (group, &models), &plan, &mut project)?
        {
            (plan, cluster) = check::plan(controller, &author, &project)?;
        }
        for change in plan.services.iter_mut().map(|service| &mut service.change) {
            change.notes.extend(notes.remove(&change.service).unwrap_or_default());
            let own = change.service.clone();
            for (_, text) in reminders.extract_if(.., |(service, _)| *service == own) {
                change.remind(text);
            }
        }
        let expected = project.expects.take();
        let id = digest(&project, &cluster);
        if expected.is_some_and(|expected| expected != id) {
            let text = format!("the plan is stale: project {name} or its files have changed since it was made");
            return Err(
                ApiError::new(Code::PreconditionFailed, text).hint("review the new one: slipway project up --dry-run")
            );
        }
        harms::project::describe(controller, &author, (&project, &cluster), &mut plan)?;
        let findings = harms::project::of_plan(controller, &author, &cluster, &plan)?;
        Ok(Request { project, plan, cluster, id, author, findings })
    }
}

/// The request with the names that its apps and volumes have in this environment.
fn localized(
    controller: &Controller,
    (name, cluster): (&str, &Cluster),
    asked: &ComposeProject,
) -> Result<ComposeProject, ApiError> {
    let mut taken = BTreeSet::new();
    for app in asked.services.values().filter_map(|service| service.settings.app.as_ref()) {
        if observe::named(controller, app)?.is_some_and(|other| other.meta.contains_key(META_PROJECT)) {
            taken.insert(app.clone());
        }
    }
    let mut project = asked.clone();
    compose::localize(name, &mut project, cluster, &taken);
    Ok(project)
}

/// A warning for each managed Redis or MariaDB whose image differs from that of the latest revision. They come in one version.
fn unused_images(
    controller: &Controller,
    name: &str,
    project: &ComposeProject,
    cluster: &Cluster,
) -> Result<Vec<(String, String)>, ApiError> {
    let mut managed =
        Vec::from_iter(cluster.services().filter_map(|(service, member)| Some((service, member.database()?.0))));
    managed.retain(|(_, kind)| *kind != types::datastore::Kind::Postgres.as_str());
    if managed.is_empty() || project.reuses.is_some() {
        return Ok(Vec::new());
    }
    let Some(latest) = projects::latest(&controller.store, name, cluster)? else { return Ok(Vec::new()) };
    let before = projects::file(controller, &controller.store, name, latest.number)?.unwrap_or_default();
    let warning = |(service, kind): (&String, &str)| {
        let (old, new) = (&before.services.get(service)?.image, &project.services.get(service)?.image);
        let text = format!("warning: the image {new} has no effect: a managed {kind} has the version of the platform");
        (old != new).then(|| (service.clone(), text))
    };
    Ok(managed.into_iter().filter_map(warning).collect())
}

/// An earlier client ignores `x-slipway`, so its request would remove those settings and empty the secrets.
fn check_client(call: &Call, asked: &ComposeProject, cluster: &Cluster) -> Result<(), ApiError> {
    let is_plain = asked.variables.is_empty()
        && asked.previews.is_none()
        && asked.services.values().all(|one| one.settings == ServiceSettings::default());
    if call.header(READS_EXTENSION).is_none() && is_plain && cluster.has_settings() {
        let text = format!("project {} has settings of x-slipway, which this client does not read", call.param(0));
        return Err(Fault::Validation.error(text).hint("use a client of the cluster's version"));
    }
    Ok(())
}

/// The call with the permissions of a preview's file: `app-admin` for the preview's services, and no other.
fn within(call: &Call, group: &App) -> Result<Call, ApiError> {
    let by = Principal { grant: Grant::new(Role::AppAdmin, [group.id.clone()]), ..call.by().clone() };
    let own = Call::on_behalf_of(by, &change::request(call));
    Ok(own.ok_or_else(|| ApiError::invalid("the request", "has no valid path"))?.with_params(&[call.param(0)]))
}

/// Job counts do not count, and neither do the tags and commands that a dry run leaves for later.
fn digest(project: &ComposeProject, cluster: &Cluster) -> String {
    let mut project = ComposeProject { values: [].into(), accepts_worse: false, ..project.clone() };
    project.services.values_mut().for_each(|service| service.artifact = None);
    let mut hash = Sha256::new_with_prefix(json(&project));
    for Member { app, items, volumes, resources, .. } in cluster.members.values() {
        let resources = Vec::from_iter(resources.iter().map(|resource| &resource.id));
        hash.update(format!("{:?}", (&app.id, &app.release, &app.meta, items, volumes, resources)));
    }
    HEXLOWER.encode(&hash.finalize()[..6])
}

/// Give each service the code that it has in `source`. Returns warnings, by service.
fn promote(
    controller: &Controller,
    call: &Call,
    (source, own): (&str, &Cluster),
    project: &mut ComposeProject,
    reminders: &mut Vec<(String, String)>,
) -> Result<std::collections::BTreeMap<String, Vec<String>>, ApiError> {
    if source == call.param(0) {
        return Err(ApiError::invalid("promotes", "must name another project"));
    }
    let from = observe::cluster(controller, source, None)?;
    check::role(&call.with_params(&[source]), &from, Role::AppRead)?;
    if from.services().next().is_none() {
        let error = Fault::NothingToRun.error(format!("there is no project {source:.100} with services"));
        return Err(error.hint("deploy it first, or name the project with --project-name"));
    }
    let mut notes = std::collections::BTreeMap::new();
    if project.reuses.is_some() {
        let others =
            from.services().filter(|(service, member)| member.jobs() > 0 && !project.services.contains_key(*service));
        for (service, _) in others {
            let text = format!("warning: does not get the service {service}, which only the file of {source} has");
            reminders.push((types::compose::HOME.to_owned(), text));
        }
        project.revision =
            projects::latest(&controller.store, source, &from)?.map(|latest| latest.commit).unwrap_or_default();
        // `rebuild` finds the commit there.
        if let Some(home) = from.home()
            && !project.revision.is_empty()
        {
            project.revision.insert(META_PROMOTED_FROM.to_owned(), home.app.id.to_string());
        }
    }
    for (service, spec) in &mut project.services {
        let target = own.members.get(service);
        let is_managed = spec.settings.managed.is_some() || target.is_some_and(|member| member.database().is_some());
        if is_managed || project.managed.contains(service) || spec.settings.builder == Some(Builder::None) {
            continue;
        }
        let member = from.members.get(service).filter(|member| member.database().is_none());
        let found =
            member.and_then(|member| Some((member, member.release.as_ref().filter(|one| !one.artifacts.is_empty())?)));
        let (member, release) =
            found.filter(|(member, _)| member.is_native() == spec.settings.builder.is_some()).ok_or_else(|| {
                Fault::NothingToRun
                    .error(format!("service {service} has no code of that kind in project {source:.100}"))
                    .hint("deploy the same files there first")
            })?;
        if member.is_busy {
            let error =
                Fault::DeploymentUnderWay.error(format!("service {service} is being deployed in project {source}"));
            return Err(error.hint("wait for that, and test it"));
        }
        spec.release = Some(release.id.clone());
        let names = embedded::find(controller, &member.app, release, target.and_then(|one| one.release.clone()))?.names;
        let mut own = vec![format!("gets the code of {} v{}", member.app.name, release.version)];
        own.extend((!names.is_empty()).then(|| {
            format!("warning: that code has built in the {} of {source}; `slipway project up` builds it with this project's", names.join(", "))
        }));
        notes.insert(service.clone(), own);
    }
    Ok(notes)
}

/// The project that a preview takes code from. One of a fork or a bot takes none.
fn models(controller: &Controller, group: &App) -> Result<Cluster, ApiError> {
    cluster_of(controller, group.trusting_parent())
}

/// The project whose own app this is.
fn cluster_of(controller: &Controller, home: Option<&AppId>) -> Result<Cluster, ApiError> {
    let home = home.map(|id| find_app_by_id(&controller.store, id)).transpose()?.flatten();
    let name = home.as_ref().and_then(|row| types::compose::home_of(&row.value));
    name.map_or_else(|| Ok(Cluster::default()), |name| observe::cluster(controller, name, None))
}

/// Let a preview use an artifact.
fn lend(controller: &Controller, group: &App, id: &ArtifactId) -> Result<(), ApiError> {
    let lent = controller.writer.commit(By::Platform, || {
        let row = ARTIFACTS
            .get(&controller.store, &[id.as_str()])?
            .ok_or_else(|| ApiError::not_found("artifact", id.as_str()))?;
        Ok((images::give(Change::new(), &row.value, &[group.id.clone()].into()), ()))
    });
    lent.map(drop)
}

/// Let the services of a preview run the images that the project's have under the same names, and those that the caller may use.
fn borrow_images(
    controller: &Controller,
    call: &Call,
    (group, models): (&App, &Cluster),
    project: &mut ComposeProject,
) -> Result<(), ApiError> {
    for (service, spec) in project.services.iter_mut().filter(|(_, spec)| spec.build.is_none()) {
        let release = models.members.get(service).and_then(|model| model.release.as_ref());
        let running = release.map(|release| controller.artifacts(release)).transpose()?.unwrap_or_default();
        let same = image::Reference::parse(&spec.image)
            .ok()
            .and_then(|name| image::names::find(&name, &running))
            .map(|one| &one.id);
        match &spec.artifact {
            Some(given) if Some(given) != same => {
                images::check_use(controller, call.by(), std::slice::from_ref(given))?
            }
            _ => spec.artifact = same.cloned(),
        }
        spec.artifact.iter().try_for_each(|id| lend(controller, group, id))?;
    }
    Ok(())
}

/// Let the services of a preview run the project's code where their builds would give the same. Returns whether any does.
fn borrow_builds(
    controller: &Controller,
    (group, models): (&App, &Cluster),
    plan: &Plan,
    project: &mut ComposeProject,
) -> Result<bool, ApiError> {
    let mut has_any = false;
    for (service, order) in plan.services.iter().filter_map(|one| Some((&one.change.service, one.order.as_ref()?))) {
        let is_same = |release: &&Release| release.meta.get(META_BUILD) == Some(&order.digest);
        let found =
            models.members.get(service).and_then(|model| Some((&model.app, model.release.as_ref().filter(is_same)?)));
        let spec = project
            .services
            .get_mut(service)
            .filter(|spec| spec.build.as_ref().is_some_and(|build| !build.force && build.secrets.is_empty()));
        let Some(((model, release), spec)) = found.zip(spec) else { continue };
        // A build of buildpacks has seen all of the project's secrets.
        if embedded::has_other_values(controller, model, release, &order.env)? {
            continue;
        }
        release.artifacts.iter().take(1).try_for_each(|id| lend(controller, group, id))?;
        (spec.release, has_any) = (Some(release.id.clone()), true);
    }
    Ok(has_any)
}
