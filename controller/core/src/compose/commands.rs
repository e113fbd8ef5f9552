//! The order of release commands and deployments: the commands run one by one, before any service gets new code.
//!
//! A service goes ahead of them only if a command may need it: a database, or a dependency that does not run yet.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use super::schedule::{Phase, ServicePlan};

/// The state of a service's release command. Its deployment pauses after it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Command {
    /// The service has none to run.
    #[default]
    None,
    /// It has not started, or it has failed.
    Due,
    /// It runs.
    Running,
    /// It has succeeded, and the deployment waits to be resumed.
    Passed,
}

impl Command {
    fn is_outstanding(self) -> bool {
        matches!(self, Command::Due | Command::Running)
    }
}

/// The claim of a service to be deployed ahead of release commands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Priority {
    /// It runs the project's own code, and goes on running the old one meanwhile.
    #[default]
    None,
    /// It goes ahead of the commands of the services that depend on it.
    IfNeeded,
    /// It is a database or another ready-made image that does not run yet. Many files leave out `depends_on`.
    First,
}

/// The waits that release commands add to those of `depends_on`.
pub(super) struct Order<'a> {
    services: &'a [ServicePlan],
    /// The services that are deployed while commands are outstanding.
    ahead: BTreeSet<&'a str>,
}

impl<'a> Order<'a> {
    /// Each of `services` comes after those that it depends on.
    pub(super) fn of(services: &'a [ServicePlan]) -> Order<'a> {
        let mut needed = BTreeSet::new();
        let mut ahead = BTreeSet::new();
        for service in services.iter().rev() {
            let name = service.change.service.as_str();
            let dependencies = service.after.keys().map(alloc::string::String::as_str);
            let is_needed = needed.contains(name);
            if is_first(service) || (is_needed && service.priority != Priority::None) {
                ahead.insert(name);
            }
            if ahead.contains(name) && service.first(Phase::Start).is_some() {
                ahead.extend(dependencies.clone());
            }
            if is_needed || service.command.is_outstanding() {
                needed.extend(dependencies);
            }
        }
        Order { services, ahead }
    }

    /// The services that the next step of `service` waits for, each with whether it must succeed.
    pub(super) fn before(&self, service: &'a ServicePlan) -> Vec<(&'a str, bool)> {
        let name = service.change.service.as_str();
        let mut before =
            Vec::from_iter(service.after.iter().map(|(other, is_required)| (other.as_str(), *is_required)));
        let with_command = |other: &&ServicePlan| other.command.is_outstanding();
        let required = |other: &'a ServicePlan| (other.change.service.as_str(), true);
        if service.command == Command::Due {
            before.retain(|(other, _)| self.ahead.contains(other));
            let earlier = self.services.iter().take_while(|other| other.change.service != name);
            before.extend(earlier.filter(with_command).map(required));
            let first = self.services.iter().filter(|other| is_first(other));
            before.extend(first.map(|other| (other.change.service.as_str(), false)));
        } else if !self.ahead.contains(name) {
            before.extend(self.services.iter().filter(with_command).map(required));
        }
        before.retain(|(other, _)| *other != name);
        before
    }
}

fn is_first(service: &ServicePlan) -> bool {
    service.priority == Priority::First && service.after.is_empty()
}
