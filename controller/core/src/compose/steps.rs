//! Compares each service with its app, and lists the steps between them.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use stdx::IntoTree as _;
use types::app::Map;
use types::compose::{ComposeAction, ComposeChange, ComposeProject, META_HOSTS, META_PROJECT, META_SERVICE};
use types::{ApiError, AppName};

use super::managed::{Login, NewDatabase, Replacement};
use super::names;
use super::ports::{self, Address, META_PUBLISHED};
use super::proxy;
use super::schedule::{Phase, Plan, ServicePlan, Step};
use super::sharing::{self, Targets};
use super::state::{
    Cluster, META_DEPENDS_ON, META_MANAGED, META_REPLICAS, META_STOPPED, META_VOLUMES, Member, Settings,
};
use super::target::{Inputs, META_AFTER, Target};
use super::volume_names::VolumeNames;

/// The services that are managed resources.
type Databases<'a> = BTreeMap<&'a str, NewDatabase>;

/// Plan the changes that make the apps in `cluster` match a project.
///
/// # Errors
/// If the project cannot be mapped to apps.
pub fn plan(name: &str, project: &ComposeProject, cluster: &Cluster) -> Result<Plan, ApiError> {
    let mut order = names::order(name, project)?;
    let databases = databases(project, cluster)?;
    // Any service may use them, with or without `depends_on`.
    order.sort_by_key(|service| !databases.contains_key(service.as_str()));
    let mut plan = Plan::default();
    let mut targets = Targets::new();
    let volumes = &VolumeNames::of(name, project, cluster);
    for service in order {
        let inputs = Inputs { name, project, cluster, service, volumes };
        let app =
            inputs.member().map_or_else(|| names::app_name(name, service), |member| Ok(member.app.name.clone()))?;
        let mut own = ServicePlan::new(service, app, inputs.member());
        if inputs.member().is_none() {
            let meta = [(META_PROJECT, name), (META_SERVICE, service), (META_PUBLISHED, "url")];
            own.steps.push((Phase::Create, Step::Create(meta.map(|(key, value)| (key.into(), value.into())).into())));
        }
        match databases.get(service.as_str()) {
            Some(database) => own.replace(inputs, database),
            None => drop(targets.insert(service, own.run(inputs, &databases, &plan)?)),
        }
        own.classify();
        plan.services.push(own);
    }
    for own in &mut plan.services {
        own.hand_over(cluster, &targets);
        for (_, step) in &mut own.steps {
            let group = || sharing::group(cluster, &targets, &own.change.service);
            match step {
                Step::Deploy(target) => target.volume_group = group()?,
                Step::Fill(order) => order.host = group()?.iter().find_map(|volume| cluster.homes.get(volume)).cloned(),
                _ => {}
            }
        }
    }
    let is_orphan = |service: &String| !project.services.contains_key(service) && !project.disabled.contains(service);
    for (service, member) in cluster.members.iter().filter(|(service, _)| is_orphan(service)) {
        let mut own = ServicePlan::new(service, member.app.name.clone(), Some(member));
        if let Some((volume, successor)) = own.hand_over(cluster, &targets) {
            if !project.remove_orphans {
                return Err(sharing::two_writers(service, volume.as_str(), successor));
            }
            // Its successor may want the same public ports.
            own.unpublish(member, Phase::Handover);
        }
        if project.remove_orphans {
            own.retire(member, member.holds_data());
        } else if member.jobs() > 0 || !member.holds_data() {
            own.change.action = ComposeAction::Orphan;
            own.change.notes.push("is not in the files, and stays as it is; --remove-orphans removes it".into());
        }
        own.is_late &= !own.steps.is_empty();
        own.is_busy &= own.hands_over || !own.steps.is_empty();
        plan.services.push(own);
    }
    Ok(plan)
}

/// Plan to stop the services of a project, or to remove their apps. A stopped app keeps the domains and variables that a user has added.
#[must_use]
pub fn down(cluster: &Cluster, removes: bool) -> Plan {
    let retire = |(service, member): (&String, &Member)| {
        let mut own = ServicePlan::new(service, member.app.name.clone(), Some(member));
        own.retire(member, !removes);
        own
    };
    let order = super::undo::stop_order(cluster).concat();
    Plan {
        services: order.into_iter().filter_map(|service| cluster.members.get_key_value(service)).map(retire).collect(),
    }
}

fn databases<'a>(project: &'a ComposeProject, cluster: &Cluster) -> Result<Databases<'a>, ApiError> {
    if let Some(unknown) = project.managed.iter().find(|service| !project.services.contains_key(*service)) {
        return Err(ApiError::invalid("managed", &format!("names the unknown service {unknown:.80}")));
    }
    let mut databases = Databases::new();
    for (service, spec) in &project.services {
        let existing = cluster.members.get(service).and_then(Member::database);
        if existing.is_none() && !project.managed.contains(service) {
            continue;
        }
        let mut new = NewDatabase::of(service, spec).and_then(|new| match existing {
            Some((kind, _)) if kind != new.kind.as_str() => {
                Err(ApiError::invalid("managed", &format!("service {service} is a managed {kind}")))
            }
            _ => Ok(new),
        });
        if let Some(member) = cluster.members.get(service).filter(|_| existing.is_some()) {
            let hint = format!(
                "to run its image instead, remove the resource that `slipway resource --app {}` lists",
                member.app.name
            );
            new = new.map_err(|error| error.hint(hint));
        }
        let mut new = new?;
        let mut others = cluster.members.values().filter_map(Member::database).map(|(kind, _)| kind);
        if others.any(|kind| kind == new.kind.as_str()) || databases.values().any(|other| other.kind == new.kind) {
            // An alias has no digits, so `db1` and `db2` become `DBB` and `DBC`.
            let letter = |byte: u8| {
                char::from(if byte.is_ascii_digit() {
                    byte - b'0' + b'A'
                } else if byte.is_ascii_alphabetic() {
                    byte
                } else {
                    b'_'
                })
            };
            new.alias = Some(service.to_ascii_uppercase().bytes().map(letter).collect::<String>() + "_DB");
        }
        databases.insert(service, new);
    }
    Ok(databases)
}

impl ServicePlan {
    pub(super) fn new(service: &str, app: AppName, member: Option<&Member>) -> ServicePlan {
        let change = ComposeChange {
            service: service.into(),
            app,
            action: ComposeAction::Unchanged,
            changes: Vec::new(),
            notes: Vec::new(),
            managed: member.is_some_and(|member| member.database().is_some()),
        };
        ServicePlan {
            change,
            steps: Vec::new(),
            after: BTreeMap::new(),
            is_busy: member.is_some_and(|member| member.is_busy),
            is_late: member.is_some_and(|member| member.is_late),
            hands_over: false,
        }
    }

    fn add(&mut self, phase: Phase, step: Step, change: &str) {
        self.steps.push((phase, step));
        if !change.is_empty() && !self.change.changes.iter().any(|known| known == change) {
            self.change.changes.push(change.into());
        }
    }

    fn configure(&mut self, phase: Phase, settings: Settings, change: &str) {
        if settings != Settings::default() {
            self.add(phase, Step::Configure(settings), change);
        }
    }

    fn deploys(&self) -> bool {
        self.steps.iter().any(|(_, step)| step.is_attempt())
    }

    fn classify(&mut self) {
        let is_record =
            |(_, step): &(Phase, Step)| matches!(step, Step::Configure(settings) if settings.is_bookkeeping());
        self.change.action = match self.steps.first() {
            Some((Phase::Create, _)) => ComposeAction::Create,
            _ if self.deploys() => ComposeAction::Deploy,
            _ if self.change.changes.is_empty() && self.steps.iter().all(is_record) => ComposeAction::Unchanged,
            _ => ComposeAction::Update,
        };
        match self.change.action {
            ComposeAction::Create => self.change.changes.clear(),
            ComposeAction::Update if self.change.changes.is_empty() => self.change.changes.push("settings".into()),
            _ => {}
        }
    }

    fn stop(&mut self, phase: Phase, member: &Member) {
        if member.counts.values().any(|count| *count > 0) || member.is_on() {
            let kinds = member.counts.keys().chain(member.waking());
            self.add(phase, Step::Scale(kinds.map(|kind| (kind.clone(), 0)).into_map()), "");
        }
    }

    /// Stop the service if another takes over a volume that its jobs write to. Returns the names of that volume and that service.
    fn hand_over<'a>(&mut self, cluster: &Cluster, targets: &Targets<'a>) -> Option<(String, &'a str)> {
        let member = cluster.members.get(&self.change.service);
        let member = member.filter(|member| member.is_busy || member.has_jobs || member.is_on())?;
        let (volume, successor) = sharing::successor(cluster, targets, &self.change.service)?;
        let (volume, _) = sharing::describe(cluster, &volume);
        self.hands_over = true;
        self.stop(Phase::Handover, member);
        self.change
            .notes
            .push(format!("stops before service {successor} starts, which takes over the volume {volume}"));
        Some((volume.into(), successor))
    }

    fn retire(&mut self, member: &Member, is_kept: bool) {
        let data = match member.database() {
            Some((kind, _)) => format!("its managed {kind}"),
            None if member.volumes.is_empty() => "its resources".into(),
            None => format!("its volumes ({})", Vec::from_iter(member.volumes.iter().map(String::as_str)).join(", ")),
        };
        if !is_kept {
            self.change.action = ComposeAction::Remove;
            self.change.notes.extend(member.holds_data().then(|| format!("moves to the trash with {data}")));
            return self.add(Phase::Retire, Step::Remove, "");
        }
        self.stop(Phase::Retire, member);
        let mut settings = Settings::default();
        if let Some(release) = member.app.release.as_ref().filter(|_| member.has_completed()) {
            settings.set(&member.app, META_STOPPED, release.to_string());
        }
        self.configure(Phase::Retire, settings, "");
        self.change.action = if self.steps.is_empty() { ComposeAction::Unchanged } else { ComposeAction::Stop };
        self.change.notes.extend(member.holds_data().then(|| format!("the app is kept with {data}")));
    }

    /// The steps of a service that is a managed resource.
    fn replace(&mut self, inputs: Inputs<'_>, database: &NewDatabase) {
        let kind = database.kind.as_str();
        let own = inputs.own();
        self.change.managed = true;
        if let Some(member) = inputs.member() {
            let mut settings = Settings::default();
            settings.set(&member.app, META_MANAGED, kind.into());
            self.configure(Phase::Prepare, settings, "");
            self.unpublish(member, Phase::Prepare);
            self.stop(Phase::Start, member);
        }
        if inputs.member().is_some_and(|member| member.database().is_some()) {
            return;
        }
        self.add(Phase::Start, Step::Provision(database.clone()), &format!("managed {kind}"));
        let engine = match (kind, database.version) {
            ("postgres", None) => "postgres of the newest version".into(),
            ("mysql", _) => "MariaDB".into(),
            (_, version) => format!("{kind}{}", version.map(|major| format!(" {major}")).unwrap_or_default()),
        };
        let notes = [
            (true, format!("is a managed {engine} instead of the image {}, under the same host names", own.image)),
            (
                own.files.is_some() || own.command.is_some(),
                "its command and mounted files, such as init scripts, are not used".into(),
            ),
            (own.ports.iter().any(|port| !port.is_private), "its ports are not published".into()),
            (
                inputs.member().is_some_and(|member| !member.volumes.is_empty()),
                "the resource starts empty: the data in the service's volumes is kept, but not copied".into(),
            ),
            (
                inputs.member().is_some_and(|member| member.jobs() > 0),
                "if a service fails with the resource, this one runs its image again".into(),
            ),
        ];
        self.change.notes.extend(notes.into_iter().filter(|(applies, _)| *applies).map(|(_, note)| note));
    }

    /// The steps of a service that runs its image. `earlier` has the services that it depends on.
    fn run(&mut self, inputs: Inputs<'_>, databases: &Databases<'_>, earlier: &Plan) -> Result<Target, ApiError> {
        let own = inputs.own();
        self.after = own.depends_on.iter().map(|(other, dependency)| (other.clone(), !dependency.optional)).into_map();
        let addresses = ports::addresses(own, self.change.app.as_str(), &mut self.change.notes);
        self.change.notes.extend(proxy::notes(inputs));
        let (variables, secrets) = self.connect(inputs, databases);
        let mut target = inputs.target(variables, secrets, &mut self.change.notes)?;
        let restarts = own.depends_on.iter().filter(|(_, dependency)| dependency.restart).map(|(other, _)| {
            let is_coming = earlier.services.iter().any(|plan| plan.change.service == *other && plan.deploys());
            let release = inputs.cluster.members.get(other).and_then(|member| member.app.release.as_ref());
            release.filter(|_| !is_coming).map_or("new", types::ReleaseId::as_str)
        });
        let restarts = Vec::from_iter(restarts).join(" ");
        target.meta.extend((!restarts.is_empty()).then(|| (META_AFTER.into(), restarts)));
        if target.artifact.is_none() {
            self.add(Phase::Image, Step::Image, "");
        }
        inputs.uploads().for_each(|order| self.add(Phase::Fill, Step::Fill(order), "first files of a volume"));
        let differences = inputs.differences(&target);
        if let Some(member) = inputs.member() {
            self.link(inputs, member, databases)?;
            if differences.is_empty() && member.jobs() != target.jobs && member.exit_status().is_none() {
                self.add(Phase::Start, Step::Scale(target.counts()), &format!("replicas {}", target.jobs));
            }
        }
        if !differences.is_empty() {
            if target.is_exclusive() && target.jobs == 1 && inputs.member().is_some_and(|member| member.jobs() == 1) {
                self.change.notes.push("has a volume, so its old job stops before the new one starts".into());
            }
            self.change.changes.splice(0..0, differences);
            self.add(Phase::Start, Step::Deploy(Box::new(target.clone())), "");
        }
        inputs.member().into_iter().for_each(|member| self.publish(inputs, member, &addresses));
        Ok(target)
    }

    /// Attach the managed resources that the service uses. Returns its variables and secrets with their credentials.
    fn connect(&mut self, inputs: Inputs<'_>, databases: &Databases<'_>) -> (Map, Map) {
        let own = inputs.own();
        let hosts = names::hosts(inputs.project, inputs.service);
        let mut variables = own.environment.clone();
        let mut secrets = own.secrets.clone();
        for (name, database) in databases {
            let resource = inputs.cluster.members.get(*name).and_then(Member::database).map(|(_, resource)| resource);
            let replacement = Replacement {
                name,
                service: &inputs.project.services[*name],
                kind: database.kind,
                hosts: hosts.iter().filter(|(_, to)| to.as_str() == *name).map(|(host, _)| host.clone()).collect(),
                login: resource.and_then(Login::of).unwrap_or_else(Login::planned),
            };
            let is_used = !replacement.hosts.is_empty() && replacement.is_used_by(own);
            if is_used {
                self.after.insert((*name).into(), true);
                self.change.notes.extend(replacement.rewrite(&mut variables, &mut secrets));
            }
            let Some((resource, member)) = resource.zip(inputs.member()) else { continue };
            for (name, value) in resource.env.iter().filter(|_| is_used) {
                variables.entry(name.clone()).or_insert_with(|| value.clone());
            }
            match (is_used, resource.apps.contains(&member.app.id)) {
                (true, false) => self.add(Phase::Start, Step::Attach(resource.id.clone()), "resources"),
                (false, true) => self.add(Phase::Finish, Step::Detach(resource.id.clone()), "resources"),
                _ => {}
            }
        }
        (variables, secrets)
    }

    fn unpublish(&mut self, member: &Member, phase: Phase) {
        Address::published(&member.app).into_iter().for_each(|address| self.add(phase, Step::Unpublish(address), ""));
    }

    /// A new route waits for the new jobs, so that it cannot expose another port of the old ones. A route that it replaces stays until then.
    fn publish(&mut self, inputs: Inputs<'_>, member: &Member, addresses: &BTreeSet<Address>) {
        let published = Address::published(&member.app);
        let web_port = member.process().and_then(|(_, spec)| spec.ports.first()).map(|port| port.port);
        for address in published.difference(addresses) {
            let is_replaced = address.is_replaced(inputs.project, inputs.service, web_port);
            self.add(if is_replaced { Phase::Start } else { Phase::Prepare }, Step::Unpublish(*address), "routes");
        }
        addresses.difference(&published).for_each(|address| self.add(Phase::Start, Step::Publish(*address), "routes"));
    }

    /// Names and links are added before any job starts, and removed after the last one was replaced. Those of services that stay outside the
    /// request, such as those of another profile, are left alone.
    fn link(&mut self, inputs: Inputs<'_>, member: &Member, databases: &Databases<'_>) -> Result<(), ApiError> {
        let Inputs { project, cluster, service, .. } = inputs;
        let mut hosts = Map::new();
        for (host, to) in names::hosts(project, service) {
            let login =
                cluster.members.get(to).and_then(Member::database).and_then(|(_, resource)| Login::of(resource));
            let name = match login {
                _ if to == service => String::new(),
                Some(login) => login.service,
                None if Inputs { service: to, ..inputs }.is_one_shot() => continue,
                None => inputs.discovery_name(to)?.to_string(),
            };
            hosts.insert(host, name);
        }
        let peers = names::peers(project, service).map(|(peer, _)| peer).filter(|peer| *peer != service).into_set();
        let stays = |other: &String| {
            !project.services.contains_key(other) && (project.disabled.contains(other) || !project.remove_orphans)
        };
        let mut prepare = Settings::default();
        let mut finish = Settings::default();
        let mut staying = BTreeSet::new();
        for (other, app) in cluster.members.iter().map(|(other, member)| (other, &member.app)) {
            match (peers.contains(other) && !databases.contains_key(other.as_str()), member.links.contains(&app.id)) {
                _ if stays(other) => drop(staying.insert(inputs.discovery_name(other)?.to_string())),
                (true, false) => drop(prepare.link.insert(app.id.clone())),
                (false, true) => drop(finish.unlink.insert(app.id.clone())),
                _ => {}
            }
        }
        let mut all = types::compose::hosts(&member.app.meta).map(|(host, to)| (host.into(), to.into())).into_map();
        all.extend(hosts.clone());
        let text = |hosts: &Map| Vec::from_iter(hosts.iter().map(|(host, to)| format!("{host}={to}"))).join(" ");
        prepare.set(&member.app, META_HOSTS, text(&all));
        all.retain(|host, to| hosts.contains_key(host) || staying.contains(to));
        finish.set(&member.app, META_HOSTS, text(&all));
        let is_same = prepare == Settings::default() && finish == Settings::default();
        self.change.changes.extend((!is_same).then(|| "network".into()));

        prepare.set(&member.app, META_MANAGED, String::new());
        prepare.set(&member.app, META_VOLUMES, inputs.volumes.record(member, inputs.own()));
        prepare.set(&member.app, META_DEPENDS_ON, Vec::from_iter(self.after.keys().map(String::as_str)).join(" "));
        finish.set(&member.app, META_REPLICAS, inputs.own().replicas.unwrap_or(1).to_string());
        self.configure(Phase::Prepare, prepare, "");
        self.configure(Phase::Finish, finish, "");
        Ok(())
    }
}
