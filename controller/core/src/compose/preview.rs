//! The previews of a project: the limits of their files, and the variables with which their data is scrubbed.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use stdx::IntoTree as _;
use types::app::{App, Map};
use types::audience::{Audience, AudienceSettings};
use types::compose::{
    Builder, ComposeProject, ComposeService, DatastoreSettings, META_ENVIRONMENT, META_HOSTS, ProcessSettings,
    RouteSettings, ServiceSettings, home_of, hosts,
};
use types::preview::Preview;
use types::provider::Resource;

use super::environments::localize;
use super::managed::Login;
use super::names::app_name;
use super::ports::{self, META_PUBLISHED};
use super::state::{Cluster, META_MANAGED, META_VOLUMES};

/// The project that a preview runs for a request. Everything that reaches or names something outside the preview is left out.
///
/// Each struct is rebuilt from its fields, so that a new field does not compile until it is decided here.
#[must_use]
pub fn confine(project: &ComposeProject, preview: &Preview) -> (ComposeProject, BTreeMap<String, Vec<String>>) {
    let mut notes = BTreeMap::new();
    let mut services = project.services.clone();
    for (name, service) in &mut services {
        let left_out = confine_service(service, preview);
        notes.extend(
            (!left_out.is_empty())
                .then(|| (name.clone(), [format!("a preview leaves out its {}", left_out.join(", "))].into())),
        );
    }
    let confined = ComposeProject {
        services,
        disabled: project.disabled.clone(),
        managed: project.managed.clone(),
        remove_orphans: true,
        deletes_data: true,
        adopts: false,
        copies_data: false,
        variables: project.variables.clone(),
        values: Map::new(),
        previews: None,
        environment: project.environment.clone(),
        promotes: None,
        revision: project.revision.clone(),
        expects: project.expects.clone(),
        starts_empty: true,
        ends_holds: project.ends_holds,
        accepts_worse: project.accepts_worse,
        keeps_partial: project.keeps_partial,
        reuses: project.reuses,
        preview_environments: BTreeMap::new(),
        inherited_routes: BTreeMap::new(),
    };
    (confined, notes)
}

/// Give a service that has another name in the parent the preview's app of that name, which has the copy of its data.
pub fn follow_renames((asked, parent): (&ComposeProject, &Cluster), confined: &mut ComposeProject, own: &Cluster) {
    let Some(home) = parent.home().map(|home| &home.app) else { return };
    let Some(name) = home_of(home) else { return };
    let mut in_parent =
        ComposeProject { environment: home.meta.get(META_ENVIRONMENT).cloned().unwrap_or_default(), ..asked.clone() };
    localize(name, &mut in_parent, parent, &BTreeSet::new());
    for (service, spec) in confined.services.iter_mut().filter(|(service, _)| !own.members.contains_key(*service)) {
        let app = in_parent.services[service].settings.app.clone().or_else(|| app_name(name, service).ok());
        let dropped = parent.services().filter(|(other, _)| !asked.services.contains_key(*other));
        let mut named = dropped.filter(|(_, member)| Some(&member.app.name) == app.as_ref());
        let before = named.next().and_then(|(other, _)| own.members.get(other));
        // The parent may have had the new name since after the preview was made.
        let model = parent.services().map(|(_, member)| &member.app).find(|one| Some(&one.name) == app.as_ref());
        let is_copy = |(other, member): &(&String, &super::Member)| {
            let copied = member.app.preview.as_ref().and_then(|preview| preview.model.as_ref());
            !asked.services.contains_key(*other) && model.is_some_and(|model| copied == Some(&model.id))
        };
        let copy = own.services().find(is_copy).map(|(_, member)| member);
        spec.settings.app = before.or(copy).map(|member| member.app.name.clone());
    }
}

/// A preview has one URL in place of a service's routes, so that gets the guards of any of them.
fn with_route_guards(mut own: AudienceSettings, routes: &[RouteSettings]) -> AudienceSettings {
    let policies = routes.iter().filter(|route| route.port == 0 && !route.policy.public).map(|route| &route.policy);
    for policy in policies.filter(|policy| Audience::of_policy(policy).is_private()) {
        if policy.login {
            own.login = Some(true);
        }
        own.password_sha256 = own.password_sha256.take().or(policy.password_sha256.clone());
        own.allow = own.allow.take().or((!policy.allow.is_empty()).then(|| policy.allow.clone()));
        own.deny = own.deny.take().or((!policy.deny.is_empty()).then(|| policy.deny.clone()));
    }
    own
}

fn confine_service(service: &mut ComposeService, preview: &Preview) -> Vec<&'static str> {
    let old = core::mem::take(&mut service.settings);
    let http = ports::http_port(service).map(|port| port.target);
    let is_tcp = |port: &types::compose::ComposePort| Some(port.target) != http && !port.is_private;
    let has_host_port = |process: &ProcessSettings| process.ports.iter().flatten().any(|port| port.host_port.is_some());
    let left_out = [
        ("app name", old.app.is_some()),
        ("routes", !old.routes.is_empty()),
        ("TCP ports", service.ports.iter().any(is_tcp)),
        ("host ports", old.processes.values().any(has_host_port)),
        ("links", !old.links.is_empty()),
        ("tasks", !old.tasks.is_empty() && !preview.settings.cron),
        ("first files of volumes", service.volumes.iter().any(|volume| volume.has_files)),
    ];
    service.ports.iter_mut().filter(|port| is_tcp(port)).for_each(|port| port.is_private = true);
    service.volumes.iter_mut().for_each(|volume| (volume.has_files, volume.standby) = (false, None));
    service.replicas = service.replicas.map(|count| count.min(1));
    let has_domain = old.routes.iter().any(|route| route.port == 0 && route.process.is_none());
    let single = |datastore: DatastoreSettings| DatastoreSettings { plan: Some("single".into()), ..datastore };
    service.settings = ServiceSettings {
        app: None,
        builder: old.builder,
        directory: old.directory,
        build_command: old.build_command,
        start_command: old.start_command,
        paths: old.paths,
        managed: old.managed.map(single),
        datastores: old.datastores.into_iter().map(single).collect(),
        url: has_domain.then_some(true).or(old.url),
        routes: Vec::new(),
        visitors: with_route_guards(old.visitors, &old.routes),
        processes: old.processes.into_iter().map(|(kind, process)| (kind, confine_process(process))).into_map(),
        autoscale: None,
        idle_s: None,
        tasks: old.tasks.into_iter().filter(|_| preview.settings.cron).into_map(),
        files: old.files,
        standbys: BTreeMap::new(),
        links: BTreeSet::new(),
        strategy: None,
        deploy_timeout: old.deploy_timeout,
        rollout: None,
        keep: None,
        host_timeout_s: None,
    };
    let lacks_code = ("code, which the file does not deploy", old.builder == Some(Builder::None));
    left_out.into_iter().chain([lacks_code]).filter(|(_, is_left_out)| *is_left_out).map(|(part, _)| part).collect()
}

fn confine_process(mut old: ProcessSettings) -> ProcessSettings {
    old.ports.iter_mut().flatten().for_each(|port| port.host_port = None);
    old.volumes.iter_mut().flatten().for_each(|volume| volume.each_host = false);
    ProcessSettings {
        command: old.command,
        entrypoint: old.entrypoint,
        args: old.args,
        count: old.count.map(|count| count.min(1)),
        autoscale: None,
        idle_s: None,
        env: old.env,
        ports: old.ports,
        check: old.check,
        image_check: old.image_check,
        init: old.init,
        resources: old.resources,
        stopping: old.stopping,
        volumes: old.volumes,
        tags: None,
        priority: None,
        omni: None,
        host_timeout_s: None,
    }
}

/// The metadata that a preview's service takes from the one whose data it gets.
#[must_use]
pub fn copied_meta(source: &App) -> Map {
    let copied = source.meta.iter().filter(|(key, _)| [META_MANAGED, META_VOLUMES].contains(&key.as_str()));
    copied.map(|(key, value)| (key.clone(), value.clone())).chain([(META_PUBLISHED.into(), String::new())]).into_map()
}

/// The variables of a service that lead to its datastores, changed to lead to their copies, and the metadata with the host names of
/// those. `pairs` has each original with its copy. No other variable of the release is kept, since any could lead to the
/// original data.
#[must_use]
pub fn scrub_variables(source: &App, env: &Map, pairs: &[(Resource, Resource)]) -> (Map, Map) {
    let (mut variables, mut names) = (Map::new(), Vec::new());
    for (original, copy) in pairs {
        let Some((old, new)) = Login::of(original).zip(Login::of(copy)) else { continue };
        let aliases = hosts(&source.meta).filter(|(_, to)| *to == old.service).map(|(host, _)| host).into_set();
        names.extend(aliases.iter().map(|host| format!("{host}={}", new.service)));
        for (name, value) in env {
            let parts = [(&old.password, &new.password), (&old.service, &new.service), (&old.user, &new.user)];
            let is_part = aliases.contains(value.as_str()) || [&old.user, &old.database].contains(&value);
            if is_part || value.contains(&old.password) {
                let parts = parts.into_iter().filter(|(old, _)| !old.is_empty());
                variables.insert(name.clone(), parts.fold(value.clone(), |value, (old, new)| value.replace(old, new)));
            }
        }
        variables.extend(copy.env.clone());
    }
    (variables, [(META_HOSTS.into(), names.join(" "))].into())
}
