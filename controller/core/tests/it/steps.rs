//! The acting controller and the scheduler die at every step of every strategy, of good releases and of bad ones: at no moment are
//! there fewer jobs than the strategy may leave or more than it may add, and each deployment comes to one of its two ends.
//!
//! A step is an effect of the controller or a commit of the scheduler. Whoever acts dies right before it or right after it, alone
//! or with the other one, and dies once more soon after. The next one comes after a while and knows what the store knows.

use std::time::Duration;

use controller_core::barrier::{ceiling, floor};
use controller_core::deployment::{Command, Counts, Deployer, Effect, Event, Order, canary};
use stdx::{Instant, Machine};
use types::app::Strategy;
use types::job::DownReason;
use types::rollout::Trial;

use crate::cell::{Cell, Job, State, Which, counts};

/// How many rounds pass before somebody who died is replaced.
const DEAD: u32 = 5;

/// Far more rounds than any of these deployments needs.
const ROUNDS_MAX: u32 = 2_000;

/// How soon after the first death, in steps, the second one may come.
const AGAIN_WITHIN: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Dies {
    WhoActs,
    Both,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Release {
    Good,
    /// Its jobs end at once.
    Bad,
    /// Somebody aborts it after so many rounds.
    Aborted(u32),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Status {
    Running,
    GoingBack,
    Complete,
    Failed,
}

struct Run<'a> {
    order: &'a Order,
    release: Release,
    /// At which steps who dies.
    deaths: &'a [(usize, Dies)],
    now: Instant,
    round: u32,
    cell: Cell,
    status: Status,
    deployer: Option<Deployer>,
    /// Until which round there is no controller, and no scheduler.
    missing: [u32; 2],
    step: usize,
}

const CONTROLLER: usize = 0;
const SCHEDULER: usize = 1;

impl<'a> Run<'a> {
    fn new(order: &'a Order, release: Release, deaths: &'a [(usize, Dies)]) -> Run<'a> {
        let mut cell = Cell::before(order);
        cell.record.command = Command::Wanted;
        let (now, status) = (Instant::START, Status::Running);
        Run { order, release, deaths, now, round: 0, cell, status, deployer: None, missing: [0, 0], step: 0 }
    }

    /// Whether `who` is still there after this moment.
    fn survives(&mut self, who: usize) -> bool {
        let death = self.deaths.iter().find(|(step, _)| *step == self.step).map(|(_, dies)| *dies);
        self.step += 1;
        let Some(dies) = death else { return true };
        self.missing[who] = self.round + DEAD;
        if dies == Dies::Both {
            self.missing = [self.round + DEAD; 2];
        }
        if self.missing[CONTROLLER] > self.round {
            self.deployer = None;
        }
        false
    }

    fn control(&mut self) -> Result<(), String> {
        if self.round < self.missing[CONTROLLER] {
            return Ok(());
        }
        let (order, status) = (self.order.clone(), self.status);
        let mut deployer = self.deployer.take().unwrap_or_else(|| match status {
            Status::GoingBack => Deployer::going_back(order, "recorded".into()),
            _ => Deployer::new(order),
        });
        let mut effects = Vec::new();
        let event = match self.release {
            Release::Aborted(round) if round <= self.round && self.status == Status::Running => {
                Event::Abort { by: "somebody".into() }
            }
            _ => Event::Observed(self.cell.observed(self.now)),
        };
        deployer.handle(self.now, event, &mut effects);
        for effect in effects.into_iter().filter(|effect| !matches!(effect, Effect::Wait(_))) {
            if !self.survives(CONTROLLER) {
                return Ok(());
            }
            self.execute(effect)?;
            if !self.survives(CONTROLLER) {
                return Ok(());
            }
        }
        self.deployer = Some(deployer);
        Ok(())
    }

    fn execute(&mut self, effect: Effect) -> Result<(), String> {
        let record = &mut self.cell.record;
        match effect {
            Effect::SetFormations { old, new } => self.cell.ask(self.now, old, new),
            Effect::SetShare(share) => (record.share, record.step) = (share, self.now),
            Effect::RunCommand => {
                record.commands += 1;
                (record.command, record.step) = (Command::Running { blocked: None }, self.now);
            }
            Effect::StopCommand => record.command = Command::Stopping,
            Effect::Rollback(_) => (self.status, record.step) = (Status::GoingBack, self.now),
            Effect::Finish => self.status = Status::Complete,
            Effect::Fail(_) => self.status = Status::Failed,
            Effect::LeaveRunning(reason) => return Err(format!("no job may be late: {reason}")),
            Effect::Wait(_) => {}
            Effect::GiveUp(waiting) => return Err(format!("gave up: {waiting}")),
        }
        Ok(())
    }

    fn schedule(&mut self) {
        let before = self.cell.clone();
        if self.round < self.missing[SCHEDULER] || !self.cell.rectify_one() {
            return;
        }
        let after = std::mem::replace(&mut self.cell, before);
        if self.survives(SCHEDULER) {
            self.cell = after;
            self.survives(SCHEDULER);
        }
    }

    /// Each job gets on by one state, and the command comes to its end.
    fn happen(&mut self) {
        match self.cell.record.command {
            Command::Running { .. } if self.round % 4 == 3 => self.cell.record.command = Command::Over,
            Command::Stopping => {
                let (job, reason) = ("h-1".parse().unwrap(), DownReason::Exited { code: 143 });
                self.cell.record.command = Command::Failed { job, reason };
            }
            _ => {}
        }
        let ends = |job: &Job| self.release == Release::Bad && job.side == Which::New && job.state == State::Starting;
        if let Some(at) = self.cell.jobs.iter().position(ends) {
            self.cell.fail(at, DownReason::Exited { code: 1 }, Duration::from_millis(5));
            return;
        }
        self.cell.jobs.retain(|job| job.state != State::Stopping);
        for job in &mut self.cell.jobs {
            job.state = match job.state {
                State::Starting => State::Up,
                State::Routed => State::Stopping,
                other => other,
            };
        }
    }

    fn check(&self) -> Result<(), String> {
        let pace = self.order.pace();
        let tried = self.order.canary.last().map(|trial| canary::jobs(self.order, trial.percent)).unwrap_or_default();
        for one in self.order.original.keys().chain(self.order.target.keys()) {
            let of = |counts: &Counts| counts.get(one).copied().unwrap_or(0);
            let (before, after) = (of(&self.order.original), of(&self.order.target));
            let (least, most) = (floor(&pace, before, after), ceiling(&pace, before, after).max(before + of(&tried)));
            let up = |side| self.cell.number(side, one, &[State::Up]);
            let asked = self.cell.wanted(Which::Old, one) + self.cell.wanted(Which::New, one);
            if up(Which::Old) + up(Which::New) < least {
                return Err(format!("{one}: {} old and {} new up, under {least}", up(Which::Old), up(Which::New)));
            }
            if asked > most {
                return Err(format!("{one}: {asked} asked for, over {most}"));
            }
        }
        Ok(())
    }

    /// Run to the end; gives how many steps there were.
    fn run(mut self) -> Result<usize, String> {
        while matches!(self.status, Status::Running | Status::GoingBack) {
            if self.round >= ROUNDS_MAX {
                return Err(format!("no end: {:?}", self.cell.wanted));
            }
            self.control()?;
            self.check()?;
            self.schedule();
            self.check()?;
            self.happen();
            self.check()?;
            self.round += 1;
            self.now = self.now.after(Duration::from_millis(100));
        }
        let wanted = |side| self.cell.wanted.get(&side).cloned().unwrap_or_default();
        let (old, new) = match self.status {
            Status::Complete => (Counts::new(), self.order.target.clone()),
            _ => (self.order.original.clone(), Counts::new()),
        };
        if (wanted(Which::Old), wanted(Which::New)) != (old, new) {
            return Err(format!("{:?}, but the formations ask for {:?}", self.status, self.cell.wanted));
        }
        if self.release == Release::Good && self.status != Status::Complete {
            return Err("a good release was turned back".into());
        }
        if self.release == Release::Bad && self.status != Status::Failed {
            return Err("a bad release came through".into());
        }
        if self.cell.record.commands > 1 {
            return Err(format!("the command ran {} times", self.cell.record.commands));
        }
        Ok(self.step)
    }
}

fn orders() -> Vec<(&'static str, Order)> {
    let order = |strategy, batch| Order {
        strategy,
        batch,
        timeout: Duration::from_secs(120),
        start_timeout: Duration::from_secs(60),
        original: counts("web=3,worker=1"),
        target: counts("web=4,worker=1"),
        shared: counts("web=1").into_keys().collect(),
        ..Order::default()
    };
    let canary = [10, 50].map(|percent| Trial { percent, hold_s: 1 });
    let all = order(Strategy::AllAtOnce, 1);
    vec![
        ("one-by-one", order(Strategy::OneByOne, 1)),
        ("one-down-one-up", order(Strategy::OneDownOneUp, 1)),
        ("leader-last", order(Strategy::LeaderLast, 1)),
        ("in-batches", order(Strategy::InBatches, 2)),
        ("canary", Order { canary: canary.into(), ..all.clone() }),
        ("canary, in batches", Order { canary: canary.into(), ..order(Strategy::InBatches, 2) }),
        ("settling", Order { settle: Duration::from_secs(1), ..order(Strategy::OneByOne, 1) }),
        ("all-at-once", all),
    ]
}

#[test]
fn sim_deaths_at_every_step_of_every_strategy() {
    let (mut steps, mut runs) = (0, 0);
    for (name, order) in orders() {
        for release in [Release::Good, Release::Bad, Release::Aborted(12), Release::Aborted(30)] {
            let try_out = |deaths: &[(usize, Dies)]| {
                let outcome = Run::new(&order, release, deaths).run();
                outcome.unwrap_or_else(|why| panic!("{name}, {release:?}, deaths {deaths:?}: {why}"))
            };
            let total = try_out(&[]);
            steps += total;
            for first in 0..total {
                for dies in [Dies::WhoActs, Dies::Both] {
                    let _ = try_out(&[(first, dies)]);
                    let seconds = (first + 1)..(first + 1 + AGAIN_WITHIN);
                    for second in seconds {
                        let _ = try_out(&[(first, dies), (second, Dies::WhoActs)]);
                    }
                    runs += 1 + AGAIN_WITHIN;
                }
            }
        }
    }
    // A run without steps would prove nothing.
    assert!(steps > 500 && runs > 10_000, "{steps} steps, {runs} runs");
}
