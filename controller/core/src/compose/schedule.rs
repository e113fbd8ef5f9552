//! The steps of a plan, and the choice of the next one.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use types::access::Role;
use types::app::Map;
use types::compose::{ComposeChange, ComposeFilesOrder};
use types::project::Stage;
use types::{AppId, ProcessType, ReleaseId, ResourceId};

use super::commands::{Command, Order, Priority};
use super::items::Item;
use super::managed::NewDatabase;
use super::ports::Address;
use super::state::Settings;
use super::target::Target;
use super::variables::Secrets;

/// One transaction on the app of a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Create the app with this metadata.
    Create(Map),
    /// Make an existing app that of the service, with this metadata.
    Adopt(Map),
    /// Bring the app back from the trash, without jobs.
    Undelete,
    /// Change the release of the project's own app.
    Store(Secrets),
    /// Fail, because nobody has set these variables of the project's own app.
    Require(Vec<String>),
    /// Have the client pull or build the image.
    Image,
    /// Have the client upload the first files of a volume.
    Fill(ComposeFilesOrder),
    /// Change the app's settings.
    Configure(Settings),
    /// Give the app a setting of the file.
    Set(Item),
    /// Take away a setting that the file has stopped naming.
    Unset(Item),
    /// Take a route from this app of another service, and give it these settings.
    MoveRoute(AppId, Item),
    /// Start the job that copies the service's data to its managed resource.
    Copy,
    /// Add a route.
    Publish(Address),
    /// Remove a route.
    Unpublish(Address),
    /// Start the operation that adds a resource.
    Provision(NewDatabase),
    /// Start the operation that moves the service's own resource to the trash.
    Deprovision(ResourceId),
    /// Attach the resource of another service.
    Attach(ResourceId),
    /// Detach the resource of another service.
    Detach(ResourceId),
    /// Create a release and start its deployment.
    Deploy(Box<Target>),
    /// Resume the deployment that has paused after its release command.
    Resume,
    /// Deploy an earlier release again, with these job counts.
    Restore(ReleaseId, BTreeMap<ProcessType, u32>),
    /// Set job counts of the current release.
    Scale(BTreeMap<ProcessType, u32>),
    /// Move the app to the trash.
    Remove,
}

/// The phases of a run, in their order. The documentation of the module describes them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs, reason = "the table of the module has them side by side")]
pub enum Phase {
    Create,
    Provision,
    Image,
    Fill,
    Prepare,
    Handover,
    Start,
    Finish,
    Retire,
    Withdraw,
    Publish,
    Settle,
}

const PHASES: [Phase; 12] = [
    Phase::Create,
    Phase::Provision,
    Phase::Image,
    Phase::Fill,
    Phase::Prepare,
    Phase::Handover,
    Phase::Start,
    Phase::Finish,
    Phase::Retire,
    Phase::Withdraw,
    Phase::Publish,
    Phase::Settle,
];

impl Phase {
    /// The stage that a run is in while it takes a step of this phase.
    #[must_use]
    pub fn stage(self) -> Stage {
        match self {
            Phase::Create | Phase::Provision | Phase::Image | Phase::Fill => Stage::Building,
            Phase::Prepare | Phase::Handover | Phase::Start => Stage::Switching,
            Phase::Finish | Phase::Retire | Phase::Withdraw | Phase::Publish | Phase::Settle => Stage::Finishing,
        }
    }
}

/// The inputs of a service's build.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BuildOrder {
    /// A digest of the files and of the variables that decide the result.
    pub digest: String,
    /// The variables of the release that passes the settings to the build.
    pub env: Map,
    /// Its metadata.
    pub meta: Map,
}

/// The outstanding work of a project.
#[derive(Clone, Debug, Default)]
pub struct Plan {
    /// The services, each after those that it depends on. Removed ones come last.
    pub services: Vec<ServicePlan>,
}

/// The outstanding work of one service.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is found on its own")]
pub struct ServicePlan {
    /// The description for users.
    pub change: ComposeChange,
    /// The steps, in their order. Those that need an app or a resource which does not exist yet appear once it does.
    pub steps: Vec<(Phase, Step)>,
    /// The services that start first, each with whether this one needs it to succeed.
    pub after: BTreeMap<String, bool>,
    /// Whether a deployment or a resource operation of its app is in progress.
    pub is_busy: bool,
    /// Whether its job is still starting after its deployment has ended.
    pub is_late: bool,
    /// Whether its jobs must exit before any service starts, because another takes over its volume.
    pub hands_over: bool,
    /// Whether it is held at a release that lacks a process type of the file.
    pub lacks_process: bool,
    /// The state of its release command.
    pub command: Command,
    /// Its claim to go ahead of release commands.
    pub priority: Priority,
    /// The build that the service waits for.
    pub order: Option<BuildOrder>,
    /// A step that is taken once no service has another.
    pub after_all: Option<Step>,
}

/// The action that a run takes next.
#[derive(Clone, Debug)]
pub enum Next<'a> {
    /// Take a step of a service.
    Take(&'a ServicePlan, &'a Step),
    /// End the run, so that the client pulls or builds the images of these services.
    Images(Vec<&'a ServicePlan>),
    /// End the run, so that the client uploads the first files of a volume.
    Fill(&'a ComposeFilesOrder),
    /// Wait for a deployment or a resource operation.
    Wait,
    /// Wait until the jobs of a stopped service have exited.
    Exit(&'a ServicePlan),
    /// End the run: these services failed, and those were left as they are because they depend on them.
    Fail {
        /// The services whose deployment or resource failed.
        failed: Vec<&'a str>,
        /// The services that were not deployed.
        skipped: Vec<&'a str>,
    },
    /// Nothing is outstanding.
    Done,
}

impl Step {
    /// Whether it starts work that may fail later. A run takes such a step once.
    #[must_use]
    pub fn is_attempt(&self) -> bool {
        matches!(self, Step::Deploy(_) | Step::Restore(..) | Step::Provision(_) | Step::Deprovision(_) | Step::Copy)
    }

    /// The role that it needs for the service's app.
    #[must_use]
    pub fn role(&self) -> Role {
        match self {
            Step::Image
            | Step::Fill(_)
            | Step::Deploy(_)
            | Step::Resume
            | Step::Restore(..)
            | Step::Scale(_)
            | Step::Store(_)
            | Step::Require(_) => Role::AppDeploy,
            Step::Set(item) | Step::Unset(item)
                if matches!(item, Item::Task(..) | Item::Autoscale(..) | Item::Idle(..)) =>
            {
                Role::AppDeploy
            }
            Step::Configure(settings) if settings.is_bookkeeping() => Role::AppDeploy,
            _ => Role::AppAdmin,
        }
    }

    /// The name under which a run remembers that attempt.
    #[must_use]
    pub fn attempt(&self, service: &str) -> Option<String> {
        match self {
            Step::Provision(database) => Some(format!("{service} {}", database.variable())),
            Step::Deprovision(id) => Some(format!("{service} {id}")),
            Step::Copy => Some(format!("{service} copy")),
            _ => self.is_attempt().then(|| service.into()),
        }
    }
}

impl ServicePlan {
    pub(super) fn first(&self, phase: Phase) -> Option<&Step> {
        self.steps.iter().find(|(own, _)| *own == phase).map(|(_, step)| step)
    }
}

impl Plan {
    /// Choose the next action. `tried` are the attempts that this run has made.
    #[must_use]
    pub fn next(&self, tried: &BTreeSet<String>) -> Next<'_> {
        self.next_with_phase(tried).1
    }

    /// The same, with the phase that the action belongs to.
    #[must_use]
    pub fn next_with_phase(&self, tried: &BTreeSet<String>) -> (Phase, Next<'_>) {
        for phase in PHASES {
            let next = match phase {
                Phase::Provision | Phase::Finish => self.attempt(phase, tried),
                Phase::Image => self.images(),
                Phase::Handover => self.hand_over(),
                Phase::Start => self.start(tried),
                _ => self.take(phase),
            };
            if let Some(next) = next {
                return (phase, next);
            }
        }
        let last = self.services.iter().find_map(|service| Some(Next::Take(service, service.after_all.as_ref()?)));
        (Phase::Settle, last.unwrap_or(Next::Done))
    }

    fn take(&self, phase: Phase) -> Option<Next<'_>> {
        self.services.iter().find_map(|service| match service.first(phase)? {
            Step::Fill(order) => Some(Next::Fill(order)),
            step => Some(Next::Take(service, step)),
        })
    }

    fn images(&self) -> Option<Next<'_>> {
        let services = Vec::from_iter(self.services.iter().filter(|service| service.first(Phase::Image).is_some()));
        if services.is_empty() { None } else { Some(Next::Images(services)) }
    }

    /// The next step of a phase whose steps may fail later, and have no order among services.
    fn attempt(&self, phase: Phase, tried: &BTreeSet<String>) -> Option<Next<'_>> {
        let mut outcome = None;
        for (service, step) in self.services.iter().filter_map(|one| Some((one, one.first(phase)?))) {
            let name = service.change.service.as_str();
            match step.attempt(name).is_some_and(|attempt| tried.contains(&attempt)) {
                _ if service.is_busy => outcome = Some(Next::Wait),
                true => _ = outcome.get_or_insert(Next::Fail { failed: [name].into(), skipped: Vec::new() }),
                false => return Some(Next::Take(service, step)),
            }
        }
        outcome
    }

    fn hand_over(&self) -> Option<Next<'_>> {
        let idle = || self.services.iter().filter(|service| service.hands_over && !service.is_busy);
        idle()
            .find_map(|service| Some(Next::Take(service, service.first(Phase::Handover)?)))
            .or_else(|| idle().next().map(Next::Exit))
            .or_else(|| self.services.iter().any(|service| service.hands_over).then_some(Next::Wait))
    }

    /// Services that do not wait for each other are deployed at the same time.
    fn start(&self, tried: &BTreeSet<String>) -> Option<Next<'_>> {
        let order = Order::of(&self.services);
        let mut failed = Vec::new();
        let mut open = Vec::new();
        let mut busy = Vec::new();
        for service in &self.services {
            let name = service.change.service.as_str();
            match service.first(Phase::Start) {
                _ if service.is_busy => busy.push(name),
                None if service.is_late => failed.push(name),
                None => {}
                Some(step) if step.attempt(name).is_some_and(|attempt| tried.contains(&attempt)) => failed.push(name),
                Some(step) => open.push((name, service, step, order.before(service))),
            }
        }
        // A service may wait for the release command of a later one.
        let mut skipped = Vec::new();
        loop {
            let has_ended_badly = |other: &&str| failed.contains(other) || skipped.contains(other);
            let is_blocked = |before: &[(&str, bool)]| {
                before.iter().any(|(other, is_required)| *is_required && has_ended_badly(other))
            };
            let Some(index) = open.iter().position(|(.., before)| is_blocked(before)) else { break };
            skipped.push(open.remove(index).0);
        }
        let is_pending = |other: &&str| busy.contains(other) || open.iter().any(|(name, ..)| name == other);
        for (_, service, step, before) in &open {
            if !before.iter().any(|(other, _)| is_pending(other)) {
                return Some(Next::Take(service, step));
            }
        }
        if !busy.is_empty() {
            return Some(Next::Wait);
        }
        assert!(open.is_empty(), "services wait for each other");
        if failed.is_empty() { None } else { Some(Next::Fail { failed, skipped }) }
    }
}
