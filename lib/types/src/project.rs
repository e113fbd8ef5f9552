//! The record of a project, its revisions, and the state that a failed deployment returns to.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::app::{Autoscale, Map};
use crate::compose::{ComposeAction, ComposeChange, ComposePlan, ComposeProject, ComposeStatus, HOME, TaskSettings};
use crate::id::{AppId, ProcessType, ReleaseId, ResourceId, TaskName, VolumeName};
use crate::{ApiError, Fault};

/// The revisions that a project keeps.
pub const REVISIONS_MAX: u64 = 50;

/// A project that has been deployed. Its row outlasts its apps in the trash.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Project {
    /// The name.
    pub name: String,
    /// The environment that it is.
    pub environment: String,
    /// The number of the latest revision, which is the one that runs.
    pub revision: u64,
    /// The apps of its revisions that are not purged.
    pub apps: BTreeSet<AppId>,
    /// The resources that a service has used in a revision, and that therefore may have data.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub resources: BTreeSet<ResourceId>,
}

/// A state in which all services of a project have run together. It never changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Revision {
    /// The number, from 1.
    pub number: u64,
    /// The number of the revision that this one went back to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub copy_of: Option<u64>,
    /// The metadata of the commit that the files are from, as a release has it. Empty without a repository.
    pub commit: Map,
    /// The services, by name.
    pub services: BTreeMap<String, RevisionService>,
    /// The names of the stored and generated variables that its file declares.
    pub variables: BTreeSet<String>,
    /// The kind of change, for people.
    pub description: String,
    /// The author's name.
    pub created_by: String,
    /// The time at which all services were up.
    pub created_at: String,
}

impl Revision {
    /// The number under which its content was first deployed.
    #[must_use]
    pub fn original(&self) -> u64 {
        self.copy_of.unwrap_or(self.number)
    }

    /// The services that differ from those of an earlier revision, or that only one of the two has.
    #[must_use]
    pub fn changed<'a>(&'a self, earlier: Option<&'a Revision>) -> BTreeSet<&'a str> {
        let mut changed = BTreeSet::new();
        for name in self.services.keys().chain(earlier.iter().flat_map(|earlier| earlier.services.keys())) {
            let [now, before] = [Some(self), earlier].map(|revision| {
                let service = revision?.services.get(name)?;
                Some((&service.app, &service.release))
            });
            // A renamed service is listed by its new name.
            let is_renamed =
                now.is_none() && before.is_some_and(|(app, _)| self.services.values().any(|one| one.app == *app));
            if now != before && !is_renamed {
                changed.insert(name.as_str());
            }
        }
        changed
    }
}

/// The revision that a rollback without a number goes to. `revisions` are newest first. Two rollbacks go back two steps.
#[must_use]
pub fn rollback_target(revisions: &[Revision]) -> Option<&Revision> {
    let current = revisions.first()?.original();
    revisions.iter().find(|revision| revision.number < current)
}

/// The revision whose file has the settings of an app's release. `revisions` are oldest first.
#[must_use]
pub fn deployed_in<'a>(revisions: &'a [Revision], app: &AppId, mut version: u64) -> Option<&'a Revision> {
    let mut found = None;
    for revision in revisions.iter().rev() {
        match revision.services.values().find(|one| one.app == *app && one.version == version) {
            Some(RevisionService { held_at: Some(earlier), .. }) => version = *earlier,
            Some(_) => found = Some(revision),
            None => {}
        }
    }
    found
}

/// A service in a revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RevisionService {
    /// Its app.
    pub app: AppId,
    /// Its release. A managed service has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub release: Option<ReleaseId>,
    /// The number of that release.
    #[serde(default)]
    pub version: u64,
    /// The volumes that it mounts.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub volumes: BTreeSet<VolumeName>,
    /// The datastore that it is, and the resources that it uses.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub resources: BTreeSet<ResourceId>,
    /// The number of the release that it was rolled back to, if it has older code than the revision's files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held_at: Option<u64>,
}

/// The effect that a commit of a pull request would have on the project. It has no text of the files but the names of services, so a
/// public comment can show it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct MergePlan {
    /// Whether the deployment would be refused.
    pub is_refused: bool,
    /// The services that would change.
    pub changes: BTreeMap<String, ComposeAction>,
    /// The services that would leave their data for an empty volume or database.
    pub abandoning: BTreeSet<String>,
    /// The services that would become less private.
    pub exposed: BTreeSet<String>,
}

impl MergePlan {
    /// The outline of a plan.
    #[must_use]
    pub fn of(plan: &ComposePlan) -> MergePlan {
        let mut outline = MergePlan::default();
        for change in plan.services.iter().filter(|change| change.service != HOME) {
            if change.action != ComposeAction::Unchanged {
                outline.changes.insert(change.service.clone(), change.action);
            }
            if !change.abandons.is_empty() {
                outline.is_refused = true;
                outline.abandoning.insert(change.service.clone());
            }
            if !change.exposes.is_empty() {
                outline.exposed.insert(change.service.clone());
            }
        }
        outline
    }
}

impl ComposeProject {
    /// Refuse changes that abandon data, unless this request consents.
    ///
    /// # Errors
    /// With the lines that keep the data.
    pub fn check_consent<'a>(&self, changes: impl Iterator<Item = &'a ComposeChange>) -> Result<(), ApiError> {
        let (mut moves, mut remedies) = (Vec::new(), Vec::new());
        for change in changes {
            for data in &change.abandons {
                moves.push(format!("service {} {}", change.service, data.description));
                if !remedies.contains(&data.remedy) {
                    remedies.push(data.remedy.clone());
                }
            }
        }
        if moves.is_empty() || self.starts_empty || self.deletes_data {
            return Ok(());
        }
        remedies.push("to start without the data, which stays where it is: slipway project up --start-empty".into());
        Err(Fault::Conflict.error(moves.join("\n")).hint(remedies.join("\n")))
    }
}

impl ComposeStatus {
    /// Whether the service runs a release that the latest revision lacks, and is not held.
    #[must_use]
    pub fn has_other_code(&self) -> bool {
        self.desired > 0 && self.revision.is_none() && !self.is_held
    }
}

/// A line that says what the services of a project run.
#[must_use]
pub fn summary(services: &[ComposeStatus]) -> Option<String> {
    let mut text = match services.iter().find_map(|service| service.revision) {
        Some(revision) => format!("revision {revision} runs"),
        None if services.iter().any(|one| one.is_held || one.has_other_settings) => "changed since".into(),
        None => return None,
    };
    let names = |is_meant: &dyn Fn(&ComposeStatus) -> bool| {
        Vec::from_iter(services.iter().filter(|one| is_meant(one)).map(|one| one.service.as_str())).join(", ")
    };
    let others = |has_its_code: bool| names(&|one| one.has_other_code() && one.has_other_settings == has_its_code);
    for (label, names) in [
        ("with other code", others(false)),
        ("with other settings", others(true)),
        ("held at earlier code", names(&|one| one.is_held)),
    ] {
        if !names.is_empty() {
            text = format!("{text}; {label}: {names}");
        }
    }
    Some(text)
}

/// The use of a stored revision in place of a request's services.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Reuse {
    /// Go back to the file, the code and the stored variables of the revision with this number. Generated secrets stay.
    Rollback(u64),
    /// Apply the latest revision's file with the present variables, to the code that runs.
    Variables,
}

/// The progress of a project's deployment. It decides what a failure does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// Apps, datastores and code are made. No running service has been touched.
    #[default]
    Building,
    /// Release commands run, and services get their new releases.
    Switching,
    /// The revision is recorded. Its remaining settings are applied, and dropped services retired.
    Finishing,
    /// The switch has failed, and the services return to their [`Baseline`].
    Undoing,
}

/// A service as it was before a deployment touched it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Baseline {
    /// Its app.
    pub app: AppId,
    /// Its release, if that has code, and the number under which that was first deployed.
    pub release: Option<(ReleaseId, u64)>,
    /// Its job counts.
    pub counts: BTreeMap<ProcessType, u32>,
    /// Whether it had jobs, or got them on a request.
    pub was_on: bool,
    /// Whether it was a managed resource.
    pub was_managed: bool,
    /// The volumes that it wrote to.
    pub volumes: BTreeSet<VolumeName>,
    /// The apps that it was linked to.
    pub links: BTreeSet<AppId>,
    /// The metadata that the switch changes.
    pub meta: Map,
    /// The routes of its ports.
    pub addresses: Vec<String>,
    /// Whether the deployment changes its jobs. If not, it keeps any release and counts that people give it meanwhile.
    pub is_touched: bool,
    /// The settings that the deployment takes away before the switch.
    pub removed: RemovedSettings,
}

/// The settings of a service that a deployment has taken away, and that its undo brings back.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemovedSettings {
    /// Its tasks.
    pub tasks: BTreeMap<TaskName, TaskSettings>,
    /// The autoscaling of its process types.
    pub autoscale: BTreeMap<ProcessType, Autoscale>,
    /// Their idle times, in seconds.
    pub idle_s: BTreeMap<ProcessType, u32>,
    /// Its host timeouts in seconds, each with its process type if it has one.
    pub host_timeouts_s: BTreeSet<(Option<ProcessType>, u32)>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_rollbacks_go_back_step_by_step() {
        let target = |copies: &[Option<u64>]| {
            let numbered = copies.iter().zip(1..).map(|(copy_of, number)| Revision {
                number,
                copy_of: *copy_of,
                ..Revision::default()
            });
            let mut all = Vec::from_iter(numbered);
            all.reverse();
            rollback_target(&all).map(|revision| revision.number)
        };
        assert_eq!(target(&[None]), None);
        assert_eq!(target(&[None, None, None]), Some(2));
        assert_eq!(target(&[None, None, None, Some(2)]), Some(1));
        assert_eq!(target(&[None, None, Some(1)]), None);
        assert_eq!(target(&[None, None, Some(1), None]), Some(3));
    }
}
