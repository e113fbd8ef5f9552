//! Keeps a service that was rolled back as it is, until the file changes what it was rolled back from.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use types::ApiError;
use types::app::{Map, Release};
use types::compose::META_BUILD;

use super::datastores::Databases;
use super::managed::Login;
use super::schedule::{Phase, Plan, ServicePlan, Step};
use super::state::{Member, is_long_running};
use super::target::{Inputs, Target};
use super::variables::{Resolved, has_reference};

/// A shorter value may be a part of another by chance.
const PART_BYTES_MIN: usize = 6;

impl Step {
    /// Whether a held service takes it. Its release keeps the datastores, names, ports and counts that it has.
    pub(super) fn suits_hold(&self, phase: Phase) -> bool {
        phase != Phase::Finish
            && !matches!(self, Step::Attach(_) | Step::Scale(_) | Step::Publish(_) | Step::Unpublish(_))
    }
}

impl ServicePlan {
    /// The steps of a held service, or else those of [`Self::run`].
    pub(super) fn run_or_hold(
        &mut self,
        inputs: Inputs<'_>,
        context: (&Databases<'_>, &Resolved),
        earlier: &Plan,
    ) -> Result<Target, ApiError> {
        let mut held = self.clone();
        let target = self.run(inputs, context, earlier)?;
        if self.deploys()
            && let Some(kept) = held.hold(inputs, &target, context, earlier)?
        {
            *self = held;
            return Ok(kept);
        }
        if self.deploys() && inputs.project.reuses.is_none() && inputs.member().is_some_and(Member::is_held) {
            self.change.notes.push("was rolled back, and this ends its hold".into());
        }
        self.find_abandoned(inputs, context.0, &target);
        Ok(target)
    }

    /// Returns the target with the volumes that the service keeps, if it is held instead of getting `wanted`.
    fn hold(
        &mut self,
        inputs: Inputs<'_>,
        wanted: &Target,
        context: (&Databases<'_>, &Resolved),
        earlier: &Plan,
    ) -> Result<Option<Target>, ApiError> {
        let Some(member) = inputs.member() else { return Ok(None) };
        let (Some(current), Some(applied)) = (&member.release, &member.applied) else { return Ok(None) };
        if !member.is_held() || inputs.project.reuses.is_some() || inputs.cluster.is_resumed {
            return Ok(None);
        }
        let mut before = inputs.cluster.clone();
        let own = before.members.get_mut(inputs.service).expect("the service has an app");
        let mut now = as_of_now(inputs, applied, current, wanted);
        let mut withheld = Vec::new();
        for (name, new) in wanted.env.iter().filter(|(_, new)| is_from_own_app(inputs, new)) {
            if let Some(old) = now.env.get_mut(name)
                && old != new
            {
                old.clone_from(new);
                withheld.extend((current.env.get(name) != Some(new)).then_some(name.as_str()));
            }
        }
        self.lacks_process =
            applied.processes.keys().any(|kind| is_long_running(kind) && !current.processes.contains_key(kind));
        // That release would bring back the earlier values of the project's variables.
        let end = match &inputs.own().build {
            _ if now.env == applied.env => {
                format!("; `slipway rollback v{} --app {}` ends that", applied.version, self.change.app)
            }
            Some(_) if inputs.project.revision.is_empty() => "; `slipway project up --build` ends all holds".into(),
            Some(_) => {
                let home = inputs.cluster.home().map_or(inputs.name, |home| home.app.name.as_str());
                format!("; `slipway rebuild --no-cache --app {home}` ends all holds")
            }
            None => String::new(),
        };
        own.release = Some(now);
        own.applied = None;
        self.change.is_held = true;
        let mut target = self.run(Inputs { cluster: &before, ..inputs }, context, earlier)?;
        if self.deploys() {
            return Ok(None);
        }
        self.change
            .remind(format!("was rolled back, and keeps v{} until its files or settings change{end}", current.version));
        if !withheld.is_empty() {
            self.change.remind(format!(
                "warning: keeps its earlier {:.200} while it is held; `slipway env set NAME=- --app {}` changes one",
                withheld.join(", "),
                self.change.app
            ));
        }
        if let Some((_, spec)) = member.process() {
            target.spec = spec.clone();
        }
        Ok(Some(target))
    }
}

/// Whether a value has a config variable of the project's own app. A commit's `${NAME}` is replaced before it gets here, unless the
/// file declares that variable, so a new value is all that tells such a change from one of the file.
fn is_from_own_app(inputs: Inputs<'_>, value: &str) -> bool {
    let variables =
        inputs.cluster.home().and_then(|home| home.release.as_ref()).into_iter().flat_map(|release| &release.env);
    let mut undeclared = variables
        .filter(|(name, _)| !inputs.written.variables.contains_key(*name) && !crate::preview::is_setting(name));
    !inputs.project.revision.is_empty()
        && undeclared
            .any(|(_, own)| !own.is_empty() && (own == value || (own.len() >= PART_BYTES_MIN && value.contains(own))))
}

/// The release that a service was rolled back from, with the differences that are no change of the file, such as the values of
/// the project's variables that it has got since.
fn as_of_now(inputs: Inputs<'_>, applied: &Release, current: &Release, wanted: &Target) -> Release {
    let mut release = applied.clone();
    // Another environment has built the same files.
    if inputs.project.promotes.is_some()
        && wanted.meta.get(META_BUILD).is_some_and(|digest| applied.meta.get(META_BUILD) == Some(digest))
        && let (Some(old), Some(new)) = (release.artifacts.first_mut(), &wanted.artifact)
    {
        old.clone_from(new);
    }
    for (name, text) in &inputs.written.services[inputs.service].environment {
        if has_reference(inputs.written, text)
            && let (Some(old), Some(new)) = (release.env.get_mut(name), wanted.env.get(name))
            && current.env.get(name).is_none_or(|value| value == new)
        {
            old.clone_from(new);
        }
    }
    // A rotation has given the current release new credentials.
    let has_password = |env: &Map, login: &Login| env.values().any(|value| value.contains(&login.password));
    for resource in inputs.member().iter().flat_map(|member| &member.resources) {
        let is_rotated = |login: &Login| has_password(&current.env, login) && !has_password(&applied.env, login);
        let Some(login) = Login::of(resource).filter(is_rotated) else { continue };
        for (name, old) in &mut release.env {
            let is_login = |new: &&String| {
                resource.env.get(name) == Some(new) || new.contains(&login.password) || **new == login.user
            };
            if let Some(new) = wanted.env.get(name).filter(is_login) {
                old.clone_from(new);
            }
        }
    }
    release
}
