//! Finds the services that a plan moves from their data to an empty volume or datastore, and refuses that without consent.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use types::ApiError;
use types::app::ProcessVolume;
use types::compose::{AbandonedData, ComposeProject, META_SERVICE};
use types::provider::Resource;

use super::datastores::{Databases, settings_of};
use super::environments::for_all_environments;
use super::managed::{Login, NewDatabase};
use super::owned::Owned;
use super::schedule::{Plan, ServicePlan};
use super::state::Member;
use super::target::{Inputs, Target};

/// Refuse a plan that abandons data, unless the request consents.
///
/// # Errors
/// With the lines that keep the data.
pub fn check_consent(project: &ComposeProject, plan: &Plan) -> Result<(), ApiError> {
    project.check_consent(plan.services.iter().map(|service| &service.change))
}

/// Whether the current release of a service has the password of a resource.
pub(super) fn uses(member: &Member, resource: &Resource) -> bool {
    let Some((release, login)) = member.code().zip(Login::of(resource)) else { return false };
    release.env.values().any(|value| value.contains(&login.password))
}

impl ServicePlan {
    /// Note the data that the service would leave.
    pub(super) fn find_abandoned(&mut self, inputs: Inputs<'_>, databases: &Databases<'_>, target: &Target) {
        let mut found = inputs.left_volumes(target);
        for (name, database) in databases.iter().filter(|(name, _)| self.after.contains_key(**name)) {
            found.extend(inputs.left_datastore(name, database.kind, target));
        }
        found.extend(inputs.left_own_datastores());
        found.extend(inputs.left_alias());
        for data in found {
            self.change.notes.push(format!("warning: {}", data.description));
            self.change.abandons.push(data);
        }
    }
}

impl<'a> Inputs<'a> {
    pub(super) fn keep_app(self, service: &str, member: &Member) -> String {
        if let Some(earlier) = member.app.meta.get(META_SERVICE)
            && self.cluster.preview().is_some()
        {
            return format!(
                "give service {service} `x-slipway: {{app: APP}}`, with the app that service {earlier} has in the project"
            );
        }
        let app = for_all_environments(self.name, self.project, member.app.name.as_str());
        format!("to keep the data, give service {service} `x-slipway: {{app: {app}}}`")
    }

    pub(super) fn is_dropped(self, service: &str) -> bool {
        !self.project.services.contains_key(service) && !self.project.disabled.contains(service)
    }

    /// The apps whose work the service goes on with: its own, or for a new service those that the file drops.
    fn predecessors(self) -> Vec<&'a Member> {
        if let Some(member) = self.member().filter(|member| member.code().is_some()) {
            return [member].into();
        }
        // One that an earlier file has dropped is stopped, and in no revision since.
        let is_current = |member: &Member| member.is_on() || self.cluster.recorded.contains(&member.app.id);
        let dropped = self.cluster.services().filter(|(name, member)| self.is_dropped(name) && is_current(member));
        dropped.map(|(_, member)| member).collect()
    }

    fn left_volumes(self, target: &Target) -> Vec<AbandonedData> {
        let mut specs = Vec::from_iter(target.native.iter().flat_map(|native| native.processes.values()));
        if specs.is_empty() {
            specs.push(&target.spec);
        }
        let wanted = Vec::from_iter(specs.into_iter().flat_map(|spec| &spec.volumes));
        let is_gone = |old: &&ProcessVolume| wanted.iter().all(|new| new.path != old.path && new.name != old.name);
        let mut found = Vec::new();
        for ProcessVolume { path, name, .. } in &wanted {
            let Some(new) = name else { continue };
            for member in self.predecessors() {
                let is_own = self.member().is_some_and(|own| own.app.id == member.app.id);
                let mounts = || {
                    member.release.iter().flat_map(|release| release.processes.values()).flat_map(|spec| &spec.volumes)
                };
                // An image's next version may want its data at another path.
                let moved = if is_own { mounts().find(is_gone) } else { None };
                let Some(ProcessVolume { name: Some(old), .. }) = mounts().find(|old| old.path == *path).or(moved)
                else {
                    continue;
                };
                // Each service has its own volume for a path without a source.
                let mount = self.own().volumes.iter().find(|mount| mount.path == *path && mount.source.is_some());
                let is_empty = if mount.is_some() || is_own { self.is_new(new) } else { true };
                if !is_empty || self.is_new(old) || mount.is_some_and(|mount| mount.has_files) {
                    continue;
                }
                let key = mount.and_then(|mount| mount.source.as_deref());
                let remedy = match (key, self.volumes.identity_of(old)) {
                    (Some(key), Some(identity)) if !super::volume_names::is_directory(key) => {
                        let identity = for_all_environments(self.name, self.project, identity);
                        format!("to keep the data, add `volumes: {{{key}: {{name: {identity}}}}}` to the file")
                    }
                    (None, _) if !is_own => self.keep_app(self.service, member),
                    _ => format!("to keep the data, give {path} the source and the path that it had"),
                };
                let description =
                    format!("would get an empty volume at {path}, and leave its data in the volume {old}");
                found.push(AbandonedData { description, remedy });
            }
        }
        found
    }

    /// The datastore that the service uses now, if it would use the managed service `name` instead, which nobody has used.
    fn left_datastore(self, name: &str, kind: types::datastore::Kind, target: &Target) -> Option<AbandonedData> {
        let new = self.cluster.members.get(name).and_then(Member::database).map(|(_, resource)| resource);
        let is_used = |new: &Resource| {
            self.cluster.used.contains(&new.id) || self.cluster.services().any(|(_, member)| uses(member, new))
        };
        if new.is_some_and(is_used) {
            return None;
        }
        for member in self.predecessors() {
            for old in member.resources.iter().filter(|old| uses(member, old)) {
                let is_alike = settings_of(self.cluster, old).is_some_and(|settings| settings.kind == kind);
                let is_kept = Login::of(old)
                    .is_some_and(|login| target.env.values().any(|value| value.contains(&login.password)));
                let owner = self
                    .cluster
                    .services()
                    .find(|(_, owner)| owner.database().is_some_and(|(_, own)| own.id == old.id));
                let remedy = match (owner, self.cluster.deleted.get(name)) {
                    _ if !is_alike => continue,
                    (_, Some(deleted)) => format!("to keep the data, run `slipway undelete {deleted}`"),
                    _ if is_kept => continue,
                    (Some((service, owner)), _) if self.is_dropped(service) => self.keep_app(name, owner),
                    _ => "to keep the data, leave the service's variables and `depends_on` as they were".into(),
                };
                let holder = owner.map_or(member, |(_, owner)| owner);
                let description = format!(
                    "would use the empty database of {name}, and leave its data in the {} of {}",
                    kind.as_str(),
                    holder.app.name
                );
                return Some(AbandonedData { description, remedy });
            }
        }
        None
    }

    /// The service's own datastore that the file stops naming, if it names a new one of that engine.
    fn left_alias(self) -> Option<AbandonedData> {
        let member = self.member()?;
        let own = member.resources.iter().filter(|resource| resource.apps.first() == Some(&member.app.id));
        let actual = Vec::from_iter(own.filter_map(|resource| settings_of(self.cluster, resource)));
        let settings = self.own().settings.datastores.iter().filter(|one| one.service.is_none());
        let wanted = Vec::from_iter(settings.filter_map(|one| Some(NewDatabase::new(one.engine?, one.clone()))));
        let lacks = |all: &[NewDatabase], one: &NewDatabase| all.iter().all(|other| other.variable() != one.variable());
        let owned = Owned::of(Some(member));
        let old = actual.iter().find(|old| {
            let is_replaced = wanted.iter().any(|new| new.kind == old.kind && lacks(&actual, new));
            is_replaced && lacks(&wanted, old) && owned.has(&format!("datastore {}", old.variable()))
        })?;
        Some(AbandonedData {
            description: format!("would get an empty {}, and leave its data in {}", old.kind.as_str(), old.variable()),
            remedy: "to keep the data, leave the `alias` of its datastore as it was".into(),
        })
    }

    /// The datastores of a dropped service, for which a new one would get empty ones.
    fn left_own_datastores(self) -> Vec<AbandonedData> {
        let mut found = Vec::new();
        for member in
            self.predecessors().into_iter().filter(|member| self.member().is_none_or(|own| own.app.id != member.app.id))
        {
            let own = member.resources.iter().filter(|resource| resource.apps.first() == Some(&member.app.id));
            for old in own.filter_map(|resource| settings_of(self.cluster, resource)) {
                let mut wanted = self.own().settings.datastores.iter();
                if wanted.any(|new| new.service.is_none() && new.engine == Some(old.kind) && new.alias == old.alias) {
                    let description = format!(
                        "would get an empty {}, and leave its data in that of {}",
                        old.kind.as_str(),
                        member.app.name
                    );
                    found.push(AbandonedData { description, remedy: self.keep_app(self.service, member) });
                }
            }
        }
        found
    }
}
