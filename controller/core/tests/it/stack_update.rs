//! Stack updates of random clusters under random faults.

use controller_core::stack_update::{
    APPS_MAX, Action, Candidate, Progress, Seen, checked, current, is_check_due, is_gated, next, plan, postpone,
    windows_after,
};
use stdx::Rng;
use types::stack::{Layer, LayerUpdates, PackageUpdate};
use types::stack_update::{StackCheck, StackUpdate, Stage, StepKind, StepState, UpdateStep};

const TICK_MS: u64 = 20_000;
const HOUR_MS: u64 = 3_600_000;

/// A mistake in the observations, which the simulation must find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    None,
    OverlooksMissingHost,
    OverlooksWatch,
    OverlooksSingleCopy,
}

/// The truth about the object of one step.
#[derive(Clone, Debug, Default)]
struct Object {
    is_single: bool,
    /// The ticks for which it is busy before its step, works during it, and is watched or down after it.
    busy: u64,
    work: u64,
    after: u64,
    /// Whether its step fails at once, or only by its verdict.
    fails: Option<bool>,
    has_begun: bool,
    runs_new: bool,
    is_down: bool,
    reboots: u32,
}

struct World {
    rng: Rng,
    bug: Bug,
    update: StackUpdate,
    objects: Vec<Object>,
    /// The ticks for which a host is missing for reasons of its own.
    outage: u64,
    has_seen_failure: bool,
    now_ms: u64,
}

fn candidate(kind: StepKind, name: String, stage: Stage, layer: &str, is_single: bool) -> Candidate {
    Candidate {
        step: UpdateStep { kind, name, stage, has_new_layers: kind != StepKind::Host, ..UpdateStep::default() },
        layers: Vec::from_iter(["run", layer].map(|name| Layer::parse(name).unwrap())),
        has_jobs: true,
        generation: 0,
        readiness: Progress::Ready { interrupts: is_single.then(|| "it".to_owned()) },
    }
}

impl World {
    fn new(seed: u64, bug: Bug) -> World {
        let mut rng = Rng::new(seed);
        let candidates = Vec::from_iter((0..rng.index(10)).map(|number| {
            let kind = [StepKind::App, StepKind::App, StepKind::Datastore, StepKind::Host][rng.index(4)];
            let stage = [Stage::Preview, Stage::Staging, Stage::Production][rng.index(3)];
            candidate(kind, format!("n{number}"), stage, ["python-3.13", "nodejs-24"][rng.index(2)], rng.below(8) == 0)
        }));
        let allows_downtime = rng.below(2) == 0;
        let steps = plan(candidates, None, allows_downtime);
        // Now and then, a wait has no end.
        let ticks = |rng: &mut Rng| if rng.below(25) == 0 { 10_000 } else { rng.below(6) };
        let objects = Vec::from_iter(steps.iter().map(|step| {
            Object {
                // A copy may have been lost since the plan.
                is_single: step.interrupts.is_some() || (!step.name.is_empty() && rng.below(10) == 0),
                busy: ticks(&mut rng),
                work: if step.kind == StepKind::Host { ticks(&mut rng) } else { rng.below(6) },
                after: if step.kind == StepKind::Host { 1 + ticks(&mut rng) } else { 1 + rng.below(15) },
                fails: (rng.below(10) == 0 && step.kind != StepKind::Host)
                    .then(|| step.kind != StepKind::App || rng.below(2) == 0),
                ..Object::default()
            }
        }));
        let update = StackUpdate { steps, allows_downtime, planned_ms: Some(0), ..StackUpdate::default() };
        World { rng, bug, update, objects, outage: 0, has_seen_failure: false, now_ms: 0 }
    }

    fn tick(&mut self) {
        self.now_ms += TICK_MS;
        self.outage = match self.rng.below(60) {
            0 => self.rng.below(25),
            _ => self.outage.saturating_sub(1),
        };
        if self.rng.below(400) == 0 {
            self.update.is_cancelled = true;
            self.update.error.get_or_insert_with(|| "cancelled".to_owned());
        }
        let waiting = current(&self.update);
        for (index, object) in self.objects.iter_mut().enumerate() {
            if object.is_down || object.runs_new {
                object.after = object.after.saturating_sub(1);
                object.is_down &= object.after > 0;
            } else if object.has_begun {
                object.work = object.work.saturating_sub(1);
            } else if waiting == Some(index) {
                object.busy = object.busy.saturating_sub(1);
            }
        }
    }

    fn progress(&mut self, index: usize) -> Progress {
        let (step, object) = (&self.update.steps[index], &mut self.objects[index]);
        let is_single = object.is_single && self.bug != Bug::OverlooksSingleCopy;
        let ready = Progress::Ready { interrupts: is_single.then(|| "it".to_owned()) };
        match step.state {
            StepState::Pending if object.busy > 0 && !step.name.is_empty() => Progress::Busy("busy".to_owned()),
            StepState::Pending => ready,
            StepState::Undoing if object.runs_new => Progress::NeedsRollback,
            StepState::Undoing => Progress::Settled("rolled back".to_owned()),
            StepState::Running if step.kind == StepKind::Host && object.work > 0 => Progress::Busy("jobs".to_owned()),
            _ if step.kind == StepKind::Host && object.reboots == 0 => ready,
            _ if object.is_down => Progress::Recovering("the host".to_owned()),
            _ if step.kind == StepKind::Host => Progress::Succeeded { is_watched: false },
            _ if object.work > 0 => Progress::Working("work".to_owned()),
            _ if object.fails == Some(true) => {
                self.has_seen_failure = true;
                Progress::Failed("broken".to_owned())
            }
            _ => {
                object.runs_new = true;
                Progress::Succeeded { is_watched: step.kind == StepKind::App && self.bug != Bug::OverlooksWatch }
            }
        }
    }

    fn is_host_missing(&self) -> bool {
        self.outage > 0 || self.objects.iter().any(|object| object.is_down)
    }

    fn observe(&mut self) -> Seen {
        let mut seen = Seen { now_ms: self.now_ms, ..Seen::default() };
        for (index, object) in self.objects.iter().enumerate() {
            if self.update.steps[index].state == StepState::Watched && object.after == 0 {
                self.has_seen_failure |= object.fails.is_some();
                seen.verdicts.push((index, object.fails.map(|_| "worse".to_owned())));
            }
        }
        if let Some(index) = current(&self.update).filter(|_| seen.verdicts.is_empty()) {
            seen.progress = Some(self.progress(index));
            if is_gated(&self.update.steps[index]) && self.is_host_missing() && self.bug != Bug::OverlooksMissingHost {
                seen.obstacle = Some("a host is missing".to_owned());
            }
        }
        seen
    }

    fn check_beginning(&self, index: usize) {
        let (steps, object) = (&self.update.steps, &self.objects[index]);
        assert!(!object.has_begun, "a step has begun twice");
        assert!(!self.has_seen_failure && !self.update.is_cancelled, "a step has begun after the update had stopped");
        assert!(!self.is_host_missing(), "a step has begun while a host was missing");
        assert!(!object.is_single || self.update.allows_downtime, "a single copy was interrupted without consent");
        for (earlier, other) in steps.iter().zip(&self.objects).filter(|(step, _)| step.kind == StepKind::App) {
            let is_like = |(step, one): (&UpdateStep, &Object)| step.layer_set == earlier.layer_set && one.runs_new;
            let is_only_try = steps.iter().zip(&self.objects).filter(|pair| is_like(*pair)).count() == 1;
            let must_be_proven = is_only_try || (earlier.kind, earlier.stage) < (steps[index].kind, steps[index].stage);
            assert!(!(must_be_proven && other.runs_new && other.after > 0), "a step has not waited for a verdict");
        }
        assert!(self.objects[index..].iter().all(|later| !later.has_begun), "the steps are out of order");
    }

    fn run(mut self) -> StackUpdate {
        for _ in 0..3_000 {
            let seen = self.observe();
            match next(&self.update, &seen) {
                Action::Wait => self.tick(),
                // The controller may die before its write.
                Action::Record(_) | Action::Begin(..) | Action::Reboot(_) if self.rng.below(5) == 0 => self.tick(),
                Action::Record(new) => self.update = *new,
                Action::Begin(index, new) => {
                    self.check_beginning(index);
                    self.objects[index].has_begun = true;
                    self.update = *new;
                }
                Action::Reboot(index) => {
                    assert!(!self.is_host_missing(), "a host was taken down while another was missing");
                    let object = &mut self.objects[index];
                    assert!(object.reboots == 0, "a host was rebooted twice");
                    assert!((!object.is_single && object.work == 0) || self.update.allows_downtime, "no consent");
                    (object.is_down, object.reboots) = (true, 1);
                }
                Action::RollBack(index) => self.objects[index].runs_new = false,
                Action::End(end) => {
                    for (step, object) in end.steps.iter().zip(&self.objects) {
                        let has_worked = object.runs_new || (object.reboots == 1 && !object.is_down);
                        assert!(step.state != StepState::Done || has_worked, "{step:?} is reported as done");
                        assert!(
                            object.fails.is_none() || !object.runs_new || end.is_cancelled,
                            "{step:?} was not rolled back"
                        );
                        let is_fine = matches!(step.state, StepState::Done | StepState::LeftOut);
                        assert!(is_fine || end.error.is_some(), "{step:?} is no reason for an error");
                    }
                    return *end;
                }
            }
        }
        panic!("the update has no end: {:#?}", self.update);
    }
}

#[test]
fn update_ends_in_order_and_never_takes_a_second_host_down() {
    testkit::sweep_wide("stack-update", 3_000, |seed| drop(World::new(seed, Bug::None).run()));
    let ends = Vec::from_iter((0..300).flat_map(|seed| World::new(seed, Bug::None).run().steps));
    for state in [StepState::Done, StepState::LeftOut, StepState::Failed, StepState::Unfinished] {
        assert!(
            ends.iter().any(|step| step.kind == StepKind::Host && step.state == state),
            "no host ends as {state:?}"
        );
    }
}

#[test]
fn simulation_finds_planted_bugs() {
    for bug in [Bug::OverlooksMissingHost, Bug::OverlooksWatch, Bug::OverlooksSingleCopy] {
        let is_found = (0..300).any(|seed| std::panic::catch_unwind(|| World::new(seed, bug).run()).is_err());
        assert!(is_found, "{bug:?} was not found");
    }
}

#[test]
fn plan_tries_each_layer_on_the_lowest_stage_first() {
    let app = |name: &str, stage, layer| candidate(StepKind::App, name.to_owned(), stage, layer, false);
    let candidates = vec![
        candidate(StepKind::Host, "host1".to_owned(), Stage::Production, "run", true),
        candidate(StepKind::Datastore, "redis".to_owned(), Stage::Staging, "redis", false),
        app("api", Stage::Production, "nodejs-24"),
        app("shop", Stage::Production, "python-3.13"),
        Candidate { has_jobs: false, ..app("idle", Stage::Staging, "python-3.13") },
        app("shop-staging", Stage::Staging, "python-3.13"),
    ];
    let words = |step: &UpdateStep| {
        format!("{} {}{}", step.title(), step.state.word(), if step.is_first { ", first" } else { "" })
    };
    assert_eq!(
        Vec::from_iter(plan(candidates, None, false).iter().map(words)),
        [
            "build new layers pending",
            "rebase shop-staging pending, first",
            "rebase idle pending",
            "rebase api pending, first",
            "rebase shop pending",
            "switch builds to the new layers pending",
            "update redis pending",
            "reboot host1 left out",
        ]
    );
    assert_eq!(plan(Vec::new(), None, true), []);
}

#[test]
fn check_that_fails_keeps_the_earlier_result_and_is_repeated_soon() {
    let digest: types::Digest = "1".repeat(64).parse().unwrap();
    let answer = |is_security: Option<bool>, error: Option<&str>| {
        let update = |is_security| PackageUpdate {
            package: "a".into(),
            installed: "1".into(),
            available: "2".into(),
            is_security,
        };
        let found = LayerUpdates {
            digest: digest.clone(),
            name: Layer::parse("run").unwrap(),
            generation: 0,
            updates: Vec::from_iter(is_security.map(update)),
            newer_release: None,
            error: error.map(str::to_owned),
        };
        (vec![found], Vec::new())
    };
    let asked = [digest.clone()];
    let first = checked(&StackCheck::default(), (&asked, &asked), answer(Some(false), None), 10);
    let urgent = checked(&first, (&asked, &asked), answer(Some(true), None), 20);
    let failed = checked(&urgent, (&asked, &asked), answer(None, Some("no mirror")), 30);
    assert_eq!((failed.layers[0].since_ms, failed.unknown_since_ms, &*failed.unknown[0]), (20, 30, "run: no mirror"));
    let unused = checked(&urgent, (&asked, &[]), answer(None, Some("no mirror")), 30);
    assert_eq!((unused.unknown.len(), unused.layers.len(), &failed.unknown_layers[..]), (0, 1, &asked[..]));
    assert_eq!([&urgent, &failed].map(|last| is_check_due(last, 6 * HOUR_MS, 0, HOUR_MS)), [false, true]);
    assert_eq!(
        checked(&failed, (&asked, &asked), answer(None, None), 40),
        StackCheck { checked_ms: 40, ..StackCheck::default() }
    );
}

#[test]
fn window_is_used_once_and_not_hours_late() {
    let now_ms = 100 * HOUR_MS;
    assert_eq!(windows_after(0, None, now_ms), 99 * HOUR_MS);
    assert_eq!(windows_after(0, Some(now_ms - 5), now_ms), now_ms - 5);
    assert_eq!(windows_after(now_ms - 7, Some(900 * HOUR_MS), now_ms), now_ms - 7);
}

#[test]
fn apps_on_the_newest_layers_are_postponed_and_no_host_is() {
    let app =
        |generation| Candidate { generation, ..candidate(StepKind::App, String::new(), Stage::Preview, "run", false) };
    let host =
        Candidate { generation: u64::MAX, ..candidate(StepKind::Host, String::new(), Stage::Production, "run", false) };
    let mut all = Vec::from_iter((0..APPS_MAX as u64 + 2).rev().map(app).chain([host]));
    assert_eq!(postpone(&mut all), 2);
    assert_eq!((all[0].step.kind, all[APPS_MAX].generation), (StepKind::Host, APPS_MAX as u64 - 1));
}
