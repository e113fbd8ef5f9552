//! A move in a model of the store, the scheduler, two hosts and a job that writes. Controllers crash and overlap, hosts
//! fail, one-off jobs start, and users cancel.

use std::time::Duration;

use controller_core::volume_move::placement::{Candidate, group};
use controller_core::volume_move::{Observed, Obstacle, Passes, Step, Transfer, Users, next};
use stdx::Rng;
use types::Fault;
use types::cell::{DesiredProcess, JobTemplate, MovePhase};
use types::job::{JobSpec, VolumeMount};

const TICK: Duration = Duration::from_millis(250);
const TICKS_WITH_FAULTS: u32 = 300;
const TICKS_MAX: u32 = 1_000;

type Decide = fn(&Observed) -> Step;

/// One controller's memory.
#[derive(Clone, Copy, Default)]
struct Runner {
    /// The attempt of its transfer, and the transfer's state.
    transfer: Option<(u64, Transfer)>,
    passes: u32,
    /// The data that its running pass has read, and whether that pass is the final one.
    pass: (u64, bool),
    is_broken: bool,
}

struct Sim {
    rng: Rng,
    decide: Decide,
    phase: MovePhase,
    attempt: u64,
    stops: u32,
    is_held: bool,
    is_cancelled: bool,
    is_host_down: bool,
    /// The host of the volume: 0 is the source.
    home: usize,
    users: Users,
    /// The number of writes that each host has.
    data: [u64; 2],
    acknowledged: u64,
    runners: [Runner; 2],
}

impl Sim {
    fn new(seed: u64, decide: Decide) -> Sim {
        Sim {
            rng: Rng::new(seed),
            decide,
            phase: MovePhase::Copying,
            attempt: 0,
            stops: 0,
            is_held: false,
            is_cancelled: false,
            is_host_down: false,
            home: 0,
            users: Users::Running,
            data: [0; 2],
            acknowledged: 0,
            runners: Default::default(),
        }
    }

    fn run(&mut self) -> Result<(), String> {
        for tick in 0..TICKS_MAX {
            let has_faults = tick < TICKS_WITH_FAULTS;
            self.is_host_down &= has_faults && !self.rng.chance(1, 5);
            if has_faults {
                self.inject();
            }
            self.jobs();
            let runner = usize::from(has_faults && self.rng.chance(1, 25));
            self.control(runner)?;
            if self.data[self.home] != self.acknowledged {
                return Err(format!("writes are lost in {:?}", self.phase));
            }
            if self.phase.is_final() {
                let is_right = !self.is_held && (self.home == 1) == (self.phase == MovePhase::Complete);
                return if is_right { Ok(()) } else { Err("the move has ended in a wrong state".to_owned()) };
            }
        }
        Err(format!("the move is stuck in {:?}", self.phase))
    }

    fn inject(&mut self) {
        match self.rng.below(200) {
            0..5 => self.runners[0] = Runner::default(),
            5..8 => self.runners[0].is_broken = true,
            8..11 => self.is_host_down = true,
            11..15 if !self.is_held && self.users != Users::Stopping => self.users = Users::OneOff,
            // A restore takes the hold over, and releases it.
            15..20 => self.is_held = false,
            20 if self.rng.chance(1, 2) => self.is_cancelled = true,
            _ => {}
        }
    }

    /// The scheduler, and jobs that write until they have ended.
    fn jobs(&mut self) {
        if self.rng.chance(1, 2) {
            self.users = match self.users {
                Users::Running if self.is_held => Users::Stopping,
                Users::Stopping => Users::None,
                Users::OneOff => Users::Running,
                Users::None if !self.is_held => Users::Running,
                users => users,
            };
        }
        if self.users != Users::None {
            self.data[self.home] += 1;
            self.acknowledged += 1;
        }
    }

    fn observe(&mut self, at: usize) -> Observed {
        let runner = &mut self.runners[at];
        runner.transfer.take_if(|(attempt, _)| *attempt != self.attempt);
        if let Some((_, transfer @ Transfer::Busy { .. })) = &mut runner.transfer
            && self.rng.chance(1, 2)
        {
            self.data[1] = runner.pass.0;
            runner.passes += 1;
            let passes = Passes { count: runner.passes, last: TICK, ..Passes::default() };
            *transfer = if runner.pass.1 { Transfer::Sealed } else { Transfer::Idle(passes) };
        }
        let transient = (self.is_host_down || runner.is_broken).then_some(Obstacle::Transient);
        Observed {
            phase: self.phase,
            in_phase: TICK,
            obstacle: self.is_cancelled.then_some(Obstacle::Permanent).or(transient),
            is_held: self.is_held,
            users: self.users,
            transfer: runner.transfer.map_or(Transfer::Closed, |(_, transfer)| transfer),
            may_retry: self.rng.chance(1, 2),
            failures: 0,
            stops: self.stops,
            for_drain: false,
            jobs_are_up: self.users == Users::Running,
        }
    }

    fn control(&mut self, at: usize) -> Result<(), String> {
        let observed = self.observe(at);
        let step = (self.decide)(&observed);
        let runner = &mut self.runners[at];
        match step {
            Step::Wait => {}
            Step::Connect => {
                self.attempt += 1;
                *runner =
                    Runner { transfer: Some((self.attempt, Transfer::Idle(Passes::default()))), ..Runner::default() };
            }
            Step::LivePass | Step::FinalPass => {
                runner.pass = (self.data[0], step == Step::FinalPass);
                runner.transfer = Some((self.attempt, Transfer::Busy { silent: Duration::ZERO }));
            }
            Step::Hold => {
                self.phase = MovePhase::Stopping;
                self.is_held = true;
                self.stops += 1;
            }
            Step::Seal => self.phase = MovePhase::Installing,
            Step::Switch => {
                self.phase = MovePhase::Starting;
                self.is_held = false;
                self.home = 1;
            }
            Step::Complete => self.phase = MovePhase::Complete,
            Step::Retry(_) | Step::Fail(_) => {
                if self.is_held && self.users == Users::Stopping {
                    return Err("a job can start beside one that is stopping".to_owned());
                }
                self.phase = if matches!(step, Step::Fail(_)) { MovePhase::Failed } else { MovePhase::Copying };
                self.is_held = false;
                self.attempt += 1;
                *runner = Runner::default();
            }
        }
        Ok(())
    }
}

#[test]
fn sim_volume_move_ends_and_loses_no_write() {
    testkit::sweep("sim_volume_move_ends_and_loses_no_write", |seed| Sim::new(seed, next).run());
}

#[test]
fn sim_volume_move_finds_planted_bugs() {
    let bugs: [(&str, Decide); 4] = [
        ("a stopping job counts as ended", |observed| match observed.users {
            Users::Stopping if observed.obstacle.is_none() => next(&Observed { users: Users::None, ..*observed }),
            _ => next(observed),
        }),
        ("the final pass is skipped", |observed| match next(observed) {
            Step::FinalPass => Step::Seal,
            step => step,
        }),
        ("a new controller trusts the copy", |observed| match (observed.phase, observed.transfer) {
            (MovePhase::Stopping, Transfer::Closed) => next(&Observed { transfer: Transfer::Sealed, ..*observed }),
            _ => next(observed),
        }),
        ("a new controller waits for the old transfer", |observed| match (observed.phase, observed.transfer) {
            (MovePhase::Stopping, Transfer::Closed) => Step::Wait,
            _ => next(observed),
        }),
    ];
    for (bug, decide) in bugs {
        assert!((0..500).any(|seed| Sim::new(seed, decide).run().is_err()), "not found: {bug}");
    }
}

fn spec(volumes: &[&str]) -> JobSpec {
    let json = r#"{"app":"a","app_name":"blog","process_type":"web","lifecycle":"service","args":["web"]}"#;
    let mount =
        |name: &&str| VolumeMount { volume: name.parse().unwrap(), path: "/x".into(), each_host: *name == "cache" };
    JobSpec { volumes: volumes.iter().map(mount).collect(), ..serde_json::from_str(json).unwrap() }
}

#[test]
fn volumes_of_one_job_move_together_to_a_host_that_can_run_it() {
    let specs = [spec(&["c", "b"]), spec(&["a", "b", "cache"]), spec(&["d", "cache"])];
    let names = group(&"a".parse().unwrap(), &specs.each_ref());
    assert_eq!(names.iter().map(|name| name.as_str()).collect::<Vec<_>>(), ["a", "b", "c"]);

    let json = r#"{"id":"h2","state":"up","capacity":{"memory_bytes":250,"cpu_milli":1000,"jobs":9},"address":""}"#;
    let host = serde_json::from_str(json).unwrap();
    let candidate = Candidate { host, is_present: true, held: Default::default(), ports: [].into() };
    let mut template = JobTemplate { spec: spec(&["a"]), omni: false, tags: [].into() };
    template.spec.resources.memory_bytes = Some(100);
    let check = |count, template: &JobTemplate| {
        candidate
            .check(&[DesiredProcess { count, template: template.clone(), spared: None }])
            .map_err(|error| error.fault())
    };
    assert_eq!([check(2, &template), check(3, &template)], [Ok(()), Err(Fault::NoMemoryLeft)]);
    template.tags.insert("disk".into(), "ssd".into());
    assert_eq!(check(1, &template), Err(Fault::NoHostFitsTags));
}
