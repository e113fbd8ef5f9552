//! Moves of databases under random faults: the app never gets a copy that lacks a write, and is never left stopped.

use std::time::Duration;

use controller_core::move_in::{Job, Observed, Step, Switch, can_cancel, needs_job, next};
use controller_core::resource_operation::Readiness;
use stdx::Rng;
use types::move_in::{Method, Stage};

/// A mistake in the observations, which the simulation must find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    None,
    OverlooksWriters,
    OverlooksDeployment,
}

struct World {
    rng: Rng,
    bug: Bug,
    seen: Observed,
    method: Method,
    has_jobs: bool,
    /// Whether the app has had a job since the final copy began, or that copy has not ended.
    copy_is_stale: bool,
    has_slot: bool,
    is_given_up: bool,
}

impl World {
    fn enter(&mut self, stage: Stage) {
        let keeps_task = matches!(stage, Stage::Creating | Stage::Ready | Stage::Stopping)
            || self.seen.stage == Stage::Ready && stage == Stage::Copying;
        if self.seen.job == Job::Done && !keeps_task {
            self.seen.job = Job::Working;
        }
        if self.seen.stage == Stage::Resuming {
            self.seen.switch = Switch::None;
        }
        self.copy_is_stale = match stage {
            Stage::Finishing => self.seen.has_writers,
            _ => true,
        };
        (self.seen.stage, self.seen.in_stage) = (stage, Duration::ZERO);
    }

    fn turn_back(&mut self, stage: Stage) {
        if self.seen.switch == Switch::Held {
            self.seen.switch = Switch::Running;
        }
        self.seen.job = Job::Absent;
        self.seen.finish = false;
        self.is_given_up |= stage == Stage::Cleaning;
        self.enter(stage);
    }

    /// The job, the deployer and the user do their next thing, or with `has_faults` something else.
    fn pass_time(&mut self, has_faults: bool) {
        let is_faulty = has_faults && self.rng.chance(1, 12);
        let seen = &mut self.seen;
        seen.in_stage += Duration::from_secs(if is_faulty { 200 } else { 1 });
        match self.rng.index(5) {
            0 if is_faulty && seen.job != Job::Absent => {
                seen.job = [Job::Lost, Job::Failed, Job::Silent(Duration::MAX)][self.rng.index(3)]
            }
            0 if seen.job == Job::Starting => seen.job = Job::Working,
            0 if seen.job == Job::Working => {
                self.has_slot =
                    self.method == Method::Follow && !matches!(seen.stage, Stage::Checking | Stage::Cleaning);
                seen.job = Job::Done;
            }
            // A task that was due just before the stop.
            1 if is_faulty => seen.has_writers = true,
            1 => seen.has_writers = self.has_jobs && seen.switch != Switch::Held,
            2 if seen.switch == Switch::Running && seen.stage == Stage::Deploying && !is_faulty => {
                seen.switch = Switch::TookEffect
            }
            2 if seen.switch == Switch::Running => seen.switch = Switch::RolledBack,
            3 => seen.finish = true,
            4 if is_faulty && seen.stage != Stage::Cleaning && can_cancel(seen.stage) => {
                self.turn_back(Stage::Cleaning)
            }
            _ => {}
        }
        self.copy_is_stale |= self.seen.has_writers;
    }

    /// Returns whether the app has moved, once the move has ended.
    fn step(&mut self) -> Result<Option<bool>, &'static str> {
        let mut observed = self.seen;
        observed.has_writers &= self.bug != Bug::OverlooksWriters;
        if self.bug == Bug::OverlooksDeployment && observed.stage == Stage::Cleaning {
            observed.switch = Switch::None;
        }
        match next(&observed) {
            Step::Wait => {}
            Step::StartJob => (self.seen.job, self.seen.jobs) = (Job::Starting, self.seen.jobs + 1),
            Step::Provision => {
                (self.seen.method, self.seen.datastore) = (Some(self.method), Some(Readiness::Ready));
                self.enter(Stage::Creating);
            }
            Step::Enter(stage) => self.enter(stage),
            Step::Stop => {
                self.seen.switch = if self.has_jobs { Switch::Held } else { Switch::None };
                self.enter(Stage::Stopping);
            }
            Step::Release => {
                let is_copied = self.seen.job == Job::Done || !needs_job(Stage::Finishing, self.seen.method);
                if self.copy_is_stale || !is_copied || self.is_given_up {
                    return Err("the app gets a copy that lacks writes");
                }
                self.seen.switch = Switch::Running;
                self.enter(Stage::Deploying);
            }
            Step::Retreat(_) => self.turn_back(Stage::Resuming),
            Step::GiveUp(_) => self.turn_back(Stage::Cleaning),
            Step::End if matches!(self.seen.switch, Switch::Held | Switch::Running) => {
                return Err("the app is left stopped");
            }
            Step::End
                if self.has_slot && self.seen.job != Job::Failed && self.seen.in_stage < Duration::from_mins(10) =>
            {
                return Err("the slot is left");
            }
            Step::End => return Ok(Some(self.seen.switch == Switch::TookEffect)),
        }
        Ok(None)
    }
}

fn run(seed: u64, faulty_steps: usize, bug: Bug) -> Result<bool, &'static str> {
    let mut rng = Rng::new(seed);
    let method = [Method::Follow, Method::Copy, Method::Dump][rng.index(3)];
    let has_jobs = rng.chance(3, 4);
    let seen = Observed {
        stage: Stage::Checking,
        in_stage: Duration::ZERO,
        method: (method == Method::Dump).then_some(method),
        finish: false,
        skips_cleaning: false,
        rehearsal: Duration::ZERO,
        datastore: None,
        job: Job::Absent,
        jobs: 0,
        delayed: Duration::ZERO,
        is_busy: false,
        has_writers: has_jobs,
        switch: Switch::None,
    };
    let mut world =
        World { rng, bug, seen, method, has_jobs, copy_is_stale: true, has_slot: false, is_given_up: false };
    for step in 0..faulty_steps + 1_000 {
        world.pass_time(step < faulty_steps);
        if let Some(has_moved) = world.step()? {
            return Ok(has_moved);
        }
    }
    Err("it does not end")
}

#[test]
fn sim_app_gets_only_a_complete_copy_and_always_runs_again() {
    let mut moved = 0;
    for seed in 0..2_000 {
        assert_eq!(run(seed, 0, Bug::None), Ok(true), "seed {seed} without faults");
        moved += usize::from(run(seed, 300, Bug::None).unwrap_or_else(|why| panic!("seed {seed}: {why}")));
    }
    assert!((200..1_800).contains(&moved), "{moved} of 2,000 have moved");
    for bug in [Bug::OverlooksWriters, Bug::OverlooksDeployment] {
        assert!((0..2_000).any(|seed| run(seed, 300, bug).is_err()), "{bug:?} was not found");
    }
}
