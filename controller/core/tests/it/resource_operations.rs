//! Resource operations in a model of the store, a provider and some apps. The controller crashes before each step, and between
//! each provider call and its commit. Providers and deployments fail, and users deploy at the same time.

use std::collections::BTreeSet;
use std::time::Duration;

use controller_core::resource_operation::{
    Failure, Observed, Presence, Readiness, Recovery, Step, Target, first_phase, next, recover,
};
use stdx::Rng;
use types::resource_operation::{OperationPhase, ResourceAction};

const ACTIONS: [ResourceAction; 5] = [
    ResourceAction::Add,
    ResourceAction::Rotate,
    ResourceAction::Remove,
    ResourceAction::Attach,
    ResourceAction::Detach,
];
const TICK: Duration = Duration::from_secs(20);
const TICKS_MAX: u32 = 2_000;

type Decide = fn(ResourceAction, OperationPhase, &Observed) -> Step;

/// The generation of the credentials in a release, if it has any.
type Credentials = Option<u8>;

#[derive(Clone, Debug)]
struct App {
    release: Credentials,
    /// The release that is being deployed.
    deploying: Option<Credentials>,
    deployments_started: u32,
}

struct Sim {
    rng: Rng,
    decide: Decide,
    action: ResourceAction,
    now: Duration,
    // The store.
    phase: OperationPhase,
    has_error: bool,
    resource: Presence,
    apps: Vec<App>,
    is_resumed: bool,
    // The provider. The set is empty if it has no such resource.
    valid: BTreeSet<u8>,
    readiness: Readiness,
    /// The chance, in percent, that a provider call fails.
    flakiness: u64,
    /// The provider became unreachable for good while it held an unrecorded resource.
    was_cut_off: bool,
    // The controller's memory.
    has_credentials: bool,
    failing_since: Option<Duration>,
    /// The crash points that were hit: the step, and whether the provider had already acted.
    crashes: BTreeSet<(String, bool)>,
}

impl Sim {
    fn new(seed: u64, action: ResourceAction, decide: Decide) -> Sim {
        let mut rng = Rng::new(seed);
        let is_add = action == ResourceAction::Add;
        let app = App {
            release: (!is_add && action != ResourceAction::Attach).then_some(1),
            deploying: None,
            deployments_started: 0,
        };
        let count = if action == ResourceAction::Rotate { 1 + rng.index(3) } else { 1 };
        Sim {
            flakiness: [0, 0, 30, 100][rng.index(4)],
            rng,
            decide,
            action,
            now: Duration::ZERO,
            phase: first_phase(action),
            has_error: false,
            resource: if is_add { Presence::Absent } else { Presence::Present },
            apps: vec![app; count],
            is_resumed: false,
            valid: if is_add { [].into() } else { [1].into() },
            readiness: Readiness::Starting { stalled: Duration::ZERO },
            was_cut_off: false,
            has_credentials: false,
            failing_since: None,
            crashes: BTreeSet::new(),
        }
    }

    fn desired(&self) -> Credentials {
        match self.action {
            ResourceAction::Add | ResourceAction::Attach => Some(1),
            ResourceAction::Rotate => Some(2),
            ResourceAction::Remove | ResourceAction::Detach => None,
        }
    }

    fn observe(&self) -> Observed {
        let target = |app: &App| Target {
            is_busy: app.deploying.is_some(),
            is_started: app.deployments_started > 0,
            is_updated: app.release == self.desired(),
        };
        Observed {
            resource: self.resource,
            readiness: self.readiness,
            has_credentials: self.has_credentials,
            targets: self.apps.iter().filter(|_| self.resource == Presence::Present).map(target).collect(),
        }
    }

    fn crashes_at(&mut self, step: Step, has_provider_acted: bool) -> bool {
        if !self.rng.chance(1, 4) || self.flakiness == 100 && self.is_resumed {
            return false;
        }
        let name = format!("{step:?}").split('(').next().unwrap().to_owned();
        self.crashes.insert((name, has_provider_acted));
        self.has_credentials = false;
        self.failing_since = None;
        self.is_resumed = true;
        true
    }

    fn call_provider(&mut self, step: Step) {
        if self.rng.chance(self.flakiness, 100) {
            let elapsed = self.now - *self.failing_since.get_or_insert(self.now);
            match recover(self.action, step, Failure { is_transient: false, is_resumed: self.is_resumed, elapsed }) {
                Recovery::Retry => {}
                Recovery::Undo => {
                    self.was_cut_off = !self.valid.is_empty() && elapsed > TICK * 10;
                    self.undo();
                }
                Recovery::Fail => self.fail(),
            }
            return;
        }
        self.failing_since = None;
        match step {
            Step::Provision => self.valid = [1].into(),
            Step::IssueCredentials => self.valid.extend([2]),
            Step::RevokeCredentials => self.valid.retain(|generation| *generation == 2),
            _ => self.valid.clear(),
        }
        if self.crashes_at(step, true) {
            return;
        }
        match step {
            Step::Provision => {
                self.resource = Presence::Present;
                self.phase = OperationPhase::Starting;
            }
            Step::IssueCredentials => self.has_credentials = true,
            Step::RevokeCredentials => self.finish(),
            _ => {
                self.resource = Presence::Absent;
                self.finish();
            }
        }
    }

    fn finish(&mut self) {
        self.phase = if self.has_error { OperationPhase::Failed } else { OperationPhase::Complete };
    }

    fn fail(&mut self) {
        self.has_error = true;
        self.finish();
    }

    fn undo(&mut self) {
        self.has_error = true;
        self.phase = OperationPhase::Deleting;
        if self.resource == Presence::Present {
            self.resource = Presence::Marked;
        }
    }

    fn execute(&mut self, step: Step) {
        match step {
            Step::Provision | Step::IssueCredentials | Step::RevokeCredentials | Step::Delete => {
                self.call_provider(step);
            }
            Step::BeginDeploying => self.phase = OperationPhase::Deploying,
            Step::Deploy(index) => {
                self.apps[index].deploying = Some(self.desired());
                self.apps[index].deployments_started += 1;
            }
            Step::SaveCredentials => self.phase = OperationPhase::Revoking,
            Step::MarkForDeletion => {
                self.resource = Presence::Marked;
                self.phase = OperationPhase::Deleting;
            }
            Step::Undo(_) => self.undo(),
            Step::Fail(_) => self.fail(),
            Step::Finish | Step::Detach => self.finish(),
            Step::Wait | Step::Done => {}
        }
    }

    /// Everything that happens without the operation.
    fn let_time_pass(&mut self) {
        self.now += TICK;
        if let (OperationPhase::Starting, Readiness::Starting { stalled }) = (self.phase, self.readiness) {
            self.readiness = match self.rng.below(20) {
                _ if stalled > TICK * 5 => Readiness::Starting { stalled: stalled + TICK },
                0 => Readiness::Broken,
                1..6 => Readiness::Ready,
                _ => Readiness::Starting { stalled: stalled + TICK },
            };
        }
        let may_roll_back = self.action != ResourceAction::Add && self.phase == OperationPhase::Deploying;
        for app in &mut self.apps {
            match app.deploying {
                Some(release) if self.rng.chance(1, 3) => {
                    app.release = if self.rng.chance(4, 5) { release } else { app.release };
                    app.deploying = None;
                }
                None if may_roll_back && self.rng.chance(1, 20) => app.deploying = Some(Some(1)),
                None if self.rng.chance(1, 10) => app.deploying = Some(app.release),
                _ => {}
            }
        }
    }

    fn check_always(&self) -> Result<(), String> {
        for app in &self.apps {
            if app.deployments_started > 1 {
                return Err(format!("{app:?} was deployed twice"));
            }
            let mut used = app.release.into_iter().chain(app.deploying.flatten());
            if used.any(|generation| !self.valid.contains(&generation)) {
                return Err(format!("{app:?} has credentials outside {:?} in phase {:?}", self.valid, self.phase));
            }
        }
        Ok(())
    }

    fn check_end(&self) -> Result<(), String> {
        let are_updated = self.apps.iter().all(|app| app.release == self.desired());
        let is_gone = self.resource == Presence::Marked || self.resource == Presence::Absent && self.valid.is_empty();
        let is_right = match (self.action, self.phase == OperationPhase::Complete) {
            (ResourceAction::Add, true) => are_updated && self.resource == Presence::Present,
            (ResourceAction::Add, false) => self.apps[0].release.is_none() && (is_gone || self.was_cut_off),
            (ResourceAction::Rotate, true) => are_updated && self.valid == [2].into(),
            (ResourceAction::Rotate, false) => self.resource == Presence::Present,
            (ResourceAction::Remove, true) => are_updated && is_gone && self.valid.is_empty(),
            (ResourceAction::Remove, false) => are_updated == is_gone,
            (ResourceAction::Attach | ResourceAction::Detach, is_complete) => {
                are_updated == is_complete && self.resource == Presence::Present && self.valid == [1].into()
            }
        };
        let state = (self.action, self.phase, self.resource, &self.valid, &self.apps);
        if is_right { Ok(()) } else { Err(format!("ended half way: {state:?}")) }
    }

    fn run(&mut self) -> Result<(), String> {
        for _ in 0..TICKS_MAX {
            let step = (self.decide)(self.action, self.phase, &self.observe());
            if step == Step::Done {
                return self.check_end();
            }
            if !self.crashes_at(step, false) {
                self.execute(step);
            }
            self.let_time_pass();
            self.check_always()?;
        }
        Err(format!("{:?} did not end: {:?}", self.action, self.observe()))
    }
}

#[test]
fn sim_resource_operation_finishes_or_undoes_itself() {
    testkit::sweep("sim_resource_operation_finishes_or_undoes_itself", |seed| {
        ACTIONS.into_iter().try_for_each(|action| Sim::new(seed, action, next).run())
    });
}

#[test]
fn sim_resource_operation_crashes_at_every_step() {
    let mut crashes = BTreeSet::new();
    let mut outcomes = BTreeSet::new();
    for (seed, action) in (0..300).flat_map(|seed| ACTIONS.map(|action| (seed, action))) {
        let mut sim = Sim::new(seed, action, next);
        sim.run().unwrap();
        outcomes.insert(format!("{action:?} {:?}", sim.phase));
        crashes.extend(sim.crashes);
    }
    let provider = ["Provision", "IssueCredentials", "RevokeCredentials", "Delete"];
    let store =
        ["BeginDeploying", "Deploy", "SaveCredentials", "MarkForDeletion", "Detach", "Undo", "Fail", "Finish", "Wait"];
    let before = provider.iter().chain(&store).map(|step| ((*step).to_owned(), false));
    assert_eq!(crashes, before.chain(provider.map(|step| (step.to_owned(), true))).collect());
    assert_eq!(outcomes.len(), 2 * ACTIONS.len(), "{outcomes:?}");
}

#[test]
fn sim_resource_operation_finds_planted_bugs() {
    let bugs: [(&str, Decide); 4] = [
        ("a failed add is not undone", |action, phase, observed| match next(action, phase, observed) {
            Step::Undo(cause) => Step::Fail(cause),
            step => step,
        }),
        ("running deployments are ignored", |action, phase, observed| {
            let targets = observed.targets.iter().map(|target| Target { is_busy: false, ..*target }).collect();
            next(action, phase, &Observed { targets, ..observed.clone() })
        }),
        ("only the first app is rotated", |action, phase, observed| {
            let targets = observed.targets.iter().take(1).copied().collect();
            next(action, phase, &Observed { targets, ..observed.clone() })
        }),
        ("started deployments are forgotten", |action, phase, observed| {
            let targets = observed.targets.iter().map(|target| Target { is_started: false, ..*target }).collect();
            next(action, phase, &Observed { targets, ..observed.clone() })
        }),
    ];
    for (name, decide) in bugs {
        let is_found = |seed| ACTIONS.into_iter().any(|action| Sim::new(seed, action, decide).run().is_err());
        assert!((0..300).any(is_found), "not found: {name}");
    }
}
