//! The steps for datastores: those that replace services, and those of ordinary apps.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use stdx::IntoTree as _;
use types::app::Map;
use types::compose::{ComposeProject, DatastoreSettings};
use types::datastore::Kind;
use types::provider::Resource;
use types::{ApiError, Fault};

use super::commands::Priority;
use super::managed::{Login, NewDatabase, Replacement, Rewritten, image_of};
use super::names;
use super::owned::Owned;
use super::schedule::{Phase, ServicePlan, Step};
use super::state::{Cluster, DataCopy, META_COPY, META_MANAGED, Member, Settings};
use super::target::Inputs;

/// The hosts with which every plan of a datastore is possible.
const HOSTS_OF_ANY_PLAN: usize = 3;

/// The services that are managed resources.
pub(super) type Databases<'a> = BTreeMap<&'a str, NewDatabase>;

pub(super) fn databases<'a>(project: &'a ComposeProject, cluster: &Cluster) -> Result<Databases<'a>, ApiError> {
    if let Some(unknown) = project.managed.iter().find(|service| !project.services.contains_key(*service)) {
        return Err(ApiError::invalid("managed", &format!("names the unknown service {unknown:.80}")));
    }
    let mut databases = Databases::new();
    for (service, spec) in &project.services {
        let existing = cluster.members.get(service).and_then(Member::database);
        if existing.is_none() && !project.managed.contains(service) && spec.settings.managed.is_none() {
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
        let is_second =
            others.any(|kind| kind == new.kind.as_str()) || databases.values().any(|other| other.kind == new.kind);
        if is_second && new.alias.is_none() {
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

/// The settings of a member's resource as a new one would get them, if it is a managed datastore.
pub(super) fn settings_of(cluster: &Cluster, resource: &Resource) -> Option<NewDatabase> {
    let settings = cluster.datastores.get(&resource.id)?;
    Some(NewDatabase::new(settings.engine?, settings.clone()))
}

/// A warning if the file gives an existing datastore other settings than it has.
fn mismatch(cluster: &Cluster, resource: &Resource, wanted: &DatastoreSettings) -> Option<String> {
    fn differs<T: PartialEq>(wanted: Option<&T>, actual: Option<&T>) -> bool {
        wanted.zip(actual).is_some_and(|(wanted, actual)| wanted != actual)
    }
    let actual = cluster.datastores.get(&resource.id)?;
    let parts = [
        ("plan", differs(wanted.plan.as_ref(), actual.plan.as_ref())),
        ("version", differs(wanted.version.as_ref(), actual.version.as_ref())),
        ("locale", differs(wanted.locale.as_ref(), actual.locale.as_ref())),
        ("postgis", differs(wanted.postgis.as_ref(), actual.postgis.as_ref())),
        ("scheme", differs(wanted.scheme.as_ref(), actual.scheme.as_ref())),
    ];
    let parts = Vec::from_iter(parts.into_iter().filter(|(_, differs)| *differs).map(|(part, _)| part)).join(", ");
    let command = actual.engine?.engine().command;
    (!parts.is_empty())
        .then(|| format!("warning: its datastore keeps its {parts}, which only `slipway {command}` changes"))
}

impl<'a> Inputs<'a> {
    /// A managed service as this one sees it.
    fn replacement(self, name: &'a str, kind: Kind) -> Replacement<'a> {
        let resource = self.cluster.members.get(name).and_then(Member::database).map(|(_, resource)| resource);
        let hosts = names::hosts(self.project, self.service).into_iter().filter(|(_, to)| to.as_str() == name);
        Replacement {
            name,
            service: &self.project.services[name],
            kind,
            hosts: hosts.map(|(host, _)| host).collect(),
            login: resource.and_then(Login::of).unwrap_or_else(Login::planned),
        }
    }
}

impl ServicePlan {
    /// A resource has one database, so refuse a service that would take it for another. One that uses it already gets a warning.
    pub(super) fn check_databases(&mut self, inputs: Inputs<'_>, databases: &Databases<'_>) -> Result<(), ApiError> {
        let Inputs { project, cluster, .. } = inputs;
        for (name, database) in databases.iter().filter(|(_, database)| database.kind != Kind::Redis) {
            let named = |service: &str| {
                Inputs { service, ..inputs }.replacement(name, database.kind).databases_of(&project.services[service])
            };
            let (server, own) = (cluster.members.get(*name), named(inputs.service));
            let configured = inputs.replacement(name, database.kind).own_database();
            if own.iter().all(|one| Some(one) == configured.as_ref()) {
                continue;
            }
            let mut all = project.services.keys().flat_map(|service| named(service)).into_set();
            let resource = server.and_then(Member::database).map(|(_, resource)| resource);
            let is_copied =
                resource.is_none() && project.copies_data && server.is_some_and(|one| !one.volumes.is_empty());
            if is_copied {
                all.extend(configured);
            }
            if all.len() < 2 {
                continue;
            }
            let text = format!(
                "the managed {name} has one database, which would stand for all of {:.200}",
                Vec::from_iter(all).join(", ")
            );
            let is_known = resource.zip(inputs.member()).is_some_and(|(one, member)| one.apps.contains(&member.app.id));
            if !is_known && project.reuses.is_none() && cluster.preview().is_none() {
                return Err(Fault::Validation.error(text).hint(
                    "give each database a service of its own, whose POSTGRES_DB or MYSQL_DATABASE names it, or leave this one unmanaged",
                ));
            }
            self.change.remind(format!("warning: {text}"));
        }
        Ok(())
    }

    /// The steps of a service that is a managed resource. `is_built_with` is whether builds need its variables.
    pub(super) fn replace(
        &mut self,
        inputs: Inputs<'_>,
        database: &NewDatabase,
        is_built_with: bool,
    ) -> Result<(), ApiError> {
        let kind = database.kind.as_str();
        let own = inputs.own();
        self.change.managed = true;
        self.priority = Priority::First;
        let running = inputs.member().and_then(Member::process).map(|(_, spec)| spec);
        let is_early = is_built_with && running.is_none();
        let copies = inputs.project.copies_data && running.is_some_and(|spec| !spec.volumes.is_empty());
        let existing = inputs.member().and_then(Member::database).map(|(_, resource)| resource);
        if let Some(member) = inputs.member() {
            let mut settings = Settings::default();
            settings.set(&member.app, META_MANAGED, kind.into());
            if existing.is_none() {
                settings.set(&member.app, META_COPY, if copies { "pending".into() } else { String::new() });
            }
            self.configure(if is_early { Phase::Provision } else { Phase::Prepare }, settings, "");
            self.unpublish(member, Phase::Prepare);
            self.stop(Phase::Start, member);
        }
        if let Some((member, resource)) = inputs.member().zip(existing) {
            let wanted =
                DatastoreSettings { version: database.version, ..own.settings.managed.clone().unwrap_or_default() };
            self.compare(inputs, resource, &wanted)?;
            if let Some(actual) = inputs.cluster.datastores.get(&resource.id).and_then(|actual| actual.version)
                && let (None, (_, Some(named))) = (database.version, image_of(own))
                && database.kind == Kind::Postgres
            {
                self.change.remind(format!(
                    "warning: runs PostgreSQL {actual}, since no managed one has the version {named} of its image"
                ));
            }
            self.copy(member);
            return Ok(());
        }
        self.change.gets_copy = copies;
        let phase = if is_early { Phase::Provision } else { Phase::Start };
        self.add(phase, Step::Provision(database.clone()), &format!("managed {kind}"));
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
            (copies, "stops, and the resource gets a copy of the database that its variables name, and of no other; the service's volumes are kept".into()),
            (
                !copies && inputs.member().is_some_and(|member| !member.volumes.is_empty()),
                "the resource starts empty: the data in the service's volumes is kept, but not copied".into(),
            ),
            (
                inputs.member().is_some_and(|member| member.jobs() > 0),
                "if a service fails with the resource, this one runs its image again, without what was written meanwhile; \
                 `slipway maintenance on` keeps visitors from writing".into(),
            ),
        ];
        self.change.notes.extend(notes.into_iter().filter(|(applies, _)| *applies).map(|(_, note)| note));
        Ok(())
    }

    /// Refuse another version of an existing datastore, and warn of other differences. An earlier revision may name an earlier version.
    fn compare(&mut self, inputs: Inputs<'_>, resource: &Resource, wanted: &DatastoreSettings) -> Result<(), ApiError> {
        let Some(actual) = inputs.cluster.datastores.get(&resource.id) else { return Ok(()) };
        if let Some((kind, plan)) = actual.engine.zip(wanted.plan.as_deref()) {
            crate::datastore::plan(kind, Some(plan), HOSTS_OF_ANY_PLAN)?;
        }
        if let Some((new, old)) = wanted.version.zip(actual.version)
            && new != old
            && inputs.project.reuses.is_none()
            && inputs.cluster.preview().is_none()
        {
            let error = Fault::Conflict.error(format!("its database runs PostgreSQL {old}, and the file has {new}"));
            return Err(error.hint(if new > old {
                format!("upgrade it first: slipway pg upgrade --version {new} --app {}", self.change.app)
            } else {
                format!("a database cannot go back to an earlier version: put {old} into the file")
            }));
        }
        if let Some(warning) = mismatch(inputs.cluster, resource, wanted) {
            self.change.remind(warning);
        }
        Ok(())
    }

    /// The copy starts the service's own server on its volumes, so its jobs must have exited.
    fn copy(&mut self, member: &Member) {
        match &member.copy {
            _ if !member.awaits_copy() => {}
            Some(DataCopy::Done) => {
                let meta = [(META_COPY.into(), String::new())].into();
                self.configure(Phase::Start, Settings { meta, ..Settings::default() }, "");
            }
            copy => {
                self.is_busy |= *copy == Some(DataCopy::Running) || (member.has_jobs && !member.is_on());
                self.add(Phase::Start, Step::Copy, "copy of its data");
            }
        }
    }

    /// Attach the managed resources that the service uses. Returns its variables and secrets with their credentials.
    /// `sources` are the services whose variables it refers to.
    pub(super) fn connect(&mut self, inputs: Inputs<'_>, databases: &Databases<'_>, sources: &[&String]) -> (Map, Map) {
        let own = inputs.own();
        let mut variables = own.environment.clone();
        let mut secrets = own.secrets.clone();
        for (name, database) in databases {
            let resource = inputs.cluster.members.get(*name).and_then(Member::database).map(|(_, resource)| resource);
            let replacement = inputs.replacement(name, database.kind);
            let is_referred_to = sources.iter().any(|source| source == name);
            let is_used = is_referred_to || (!replacement.hosts.is_empty() && replacement.is_used_by(own));
            if is_used {
                self.after.insert((*name).into(), true);
                let Rewritten { changed, missing } = replacement.rewrite(&mut variables, &mut secrets);
                // These are told when a service begins to use the resource.
                let is_known = resource
                    .zip(inputs.member())
                    .is_some_and(|(resource, member)| resource.apps.contains(&member.app.id));
                if !is_known {
                    self.change.notes.extend(changed);
                }
                // An ordinary app is expected to read the resource's own variables.
                if !is_referred_to && own.settings.builder.is_none() {
                    self.change.notes.extend(missing);
                }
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
        let is_dropped =
            |name: &String| !inputs.project.services.contains_key(name) && !inputs.project.disabled.contains(name);
        for (_, owner) in
            inputs.cluster.services().filter(|(name, _)| inputs.project.remove_orphans && is_dropped(name))
        {
            if let Some(((_, resource), member)) = owner.database().zip(inputs.member())
                && resource.apps.contains(&member.app.id)
            {
                self.add(Phase::Finish, Step::Detach(resource.id.clone()), "resources");
            }
        }
        (variables, secrets)
    }

    /// The steps for the datastores of an ordinary app. It gets the variables of a shared one from here, and those of its own from the
    /// operation that adds it.
    pub(super) fn provide(
        &mut self,
        inputs: Inputs<'_>,
        variables: &mut Map,
        owned: &mut Owned,
    ) -> Result<(), ApiError> {
        let Inputs { cluster, project, .. } = inputs;
        let find = |member: Option<&'_ Member>, variable: &str| {
            let is_it =
                |resource: &&Resource| settings_of(cluster, resource).is_some_and(|one| one.variable() == variable);
            member?.resources.iter().find(is_it).cloned()
        };
        for settings in &inputs.own().settings.datastores {
            let kind =
                settings.engine.ok_or_else(|| ApiError::invalid("datastores", "has an entry without an `engine`"))?;
            let new = NewDatabase::new(kind, settings.clone());
            let key = format!("datastore {}", new.variable());
            if owned.has(&key) {
                return Err(
                    ApiError::invalid("datastores", &format!("has the {key} twice")).hint("give one an `alias`")
                );
            }
            owned.insert(&key, None);
            let own = find(inputs.member(), &new.variable());
            let Some(service) = &settings.service else {
                match &own {
                    // No operation has given it the variables of a copy.
                    Some(copy) if cluster.preview().is_some() => variables.extend(copy.env.clone()),
                    Some(resource) => self.compare(inputs, resource, settings)?,
                    None => self.add(Phase::Provision, Step::Provision(new), &key),
                }
                continue;
            };
            let theirs = project.services.get(service).into_iter().flat_map(|other| &other.settings.datastores);
            if !theirs
                .into_iter()
                .any(|one| one.service.is_none() && (one.engine, &one.alias) == (settings.engine, &settings.alias))
            {
                return Err(ApiError::invalid(
                    "datastores",
                    &format!("names {service:.80}, which has no {key} of its own"),
                ));
            }
            let shared = find(cluster.members.get(service), &new.variable());
            for (name, value) in shared.iter().flat_map(|resource| &resource.env) {
                variables.entry(name.clone()).or_insert_with(|| value.clone());
            }
            if let Some(resource) = shared.filter(|_| own.is_none() && inputs.member().is_some()) {
                self.add(Phase::Prepare, Step::Attach(resource.id), &key);
            }
        }
        let before = Owned::of(inputs.member());
        for resource in inputs.member().iter().flat_map(|member| &member.resources) {
            let key = settings_of(cluster, resource).map(|one| format!("datastore {}", one.variable()));
            let Some(key) = key.filter(|key| before.has(key) && !owned.has(key)) else { continue };
            if resource.apps.first() != inputs.member().map(|member| &member.app.id) {
                self.add(Phase::Finish, Step::Detach(resource.id.clone()), &format!("no {key}"));
            } else if project.deletes_data && resource.apps.len() == 1 {
                self.change.deletes.push(format!("its {key}"));
                self.add(Phase::Finish, Step::Deprovision(resource.id.clone()), &format!("no {key}"));
            } else {
                owned.insert(&key, None);
                self.change.remind(format!(
                    "warning: keeps its {key}, which the file does not have; --delete-data moves it to the trash"
                ));
            }
        }
        Ok(())
    }
}
