//! A simulated cell as a deployment sees it: formations, their jobs, and the deployment's record.

use std::collections::BTreeMap;
use std::time::Duration;

use controller_core::deployment::{Command, Counts, Failure, Observed, Order, Pause, Seen, Side};
use stdx::Instant;
use types::job::DownReason;
use types::{JobId, ProcessType};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Which {
    Old,
    New,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    Blocked,
    Starting,
    Up,
    /// Asked to end, and routers still send requests there.
    Routed,
    Stopping,
}

#[derive(Clone, Debug)]
pub(crate) struct Job {
    pub(crate) id: u64,
    pub(crate) side: Which,
    pub(crate) process_type: ProcessType,
    pub(crate) state: State,
}

impl Job {
    /// Whether nobody has asked it to end.
    pub(crate) fn stays(&self) -> bool {
        !matches!(self.state, State::Routed | State::Stopping)
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Cell {
    pub(crate) wanted: BTreeMap<Which, Counts>,
    /// On how many hosts each runs what is to be on all of them.
    pub(crate) hosts: BTreeMap<Which, Counts>,
    pub(crate) jobs: Vec<Job>,
    pub(crate) failures: Vec<Failure>,
    pub(crate) late: Vec<Failure>,
    pub(crate) suspects_conflict: bool,
    pub(crate) blocked: bool,
    pub(crate) record: Record,
    serial: u64,
}

/// What the store remembers of the deployment.
#[derive(Clone, Debug, Default)]
pub(crate) struct Record {
    pub(crate) share: Option<u8>,
    pub(crate) command: Command,
    /// How often the command's job was asked for.
    pub(crate) commands: u32,
    pub(crate) pause: Pause,
    /// When the step under way began, and all of it.
    pub(crate) step: Instant,
    pub(crate) begun: Instant,
}

pub(crate) fn counts(text: &str) -> Counts {
    text.split(',')
        .filter(|part| !part.is_empty() && *part != "-")
        .map(|part| part.split_once('=').unwrap())
        .map(|(name, count)| (ProcessType::parse(name).unwrap(), count.parse().unwrap()))
        .collect()
}

pub(crate) fn show(counts: &Counts) -> String {
    let parts: Vec<String> = counts.iter().map(|(name, count)| format!("{name}={count}")).collect();
    if parts.is_empty() { "-".into() } else { parts.join(",") }
}

impl Cell {
    pub(crate) fn wanted(&self, side: Which, process_type: &ProcessType) -> u32 {
        self.wanted.get(&side).and_then(|counts| counts.get(process_type)).copied().unwrap_or(0)
    }

    pub(crate) fn number(&self, side: Which, process_type: &ProcessType, states: &[State]) -> u32 {
        let of = |job: &&Job| job.side == side && job.process_type == *process_type && states.contains(&job.state);
        u32::try_from(self.jobs.iter().filter(of).count()).unwrap()
    }

    /// What a scheduler does at once when it sees the formations.
    pub(crate) fn rectify(&mut self) {
        while self.rectify_one() {}
    }

    /// One commit of a scheduler: start a job that is missing or stop one that is too many. Whether there was any.
    pub(crate) fn rectify_one(&mut self) -> bool {
        let staying = [State::Blocked, State::Starting, State::Up];
        for side in [Which::Old, Which::New] {
            let mut types: Vec<ProcessType> =
                self.wanted.get(&side).into_iter().flat_map(|c| c.keys().cloned()).collect();
            types.extend(self.jobs.iter().map(|job| job.process_type.clone()));
            types.sort();
            types.dedup();
            for one in types {
                let hosts = self.hosts.get(&side).and_then(|hosts| hosts.get(&one)).copied().unwrap_or(1);
                let (wanted, there) = (self.wanted(side, &one) * hosts, self.number(side, &one, &staying));
                if there < wanted {
                    self.serial += 1;
                    let state = if self.blocked { State::Blocked } else { State::Starting };
                    self.jobs.push(Job { id: self.serial, side, process_type: one, state });
                    return true;
                }
                if there > wanted {
                    self.stop(side, &one);
                    return true;
                }
            }
        }
        false
    }

    fn stop(&mut self, side: Which, one: &ProcessType) {
        let order = [State::Blocked, State::Starting, State::Up];
        let victim = order.iter().find_map(|state| {
            self.jobs.iter().position(|j| j.side == side && j.process_type == *one && j.state == *state)
        });
        let job = &mut self.jobs[victim.unwrap()];
        job.state = if job.state == State::Up { State::Routed } else { State::Stopping };
    }

    /// A job ends by itself; the scheduler has yet to see it.
    pub(crate) fn fail(&mut self, at: usize, reason: DownReason, lived: Duration) {
        let job = self.jobs.remove(at);
        if job.side == Which::New && job.stays() {
            let id = JobId::parse(&format!("h-{}", job.id)).unwrap();
            self.failures.push(Failure { job: id, process_type: job.process_type, reason, lived, is_final: false });
        }
    }

    fn side(&self, side: Which) -> Side {
        let mut jobs: BTreeMap<ProcessType, Seen> = BTreeMap::new();
        for job in self.jobs.iter().filter(|job| job.side == side) {
            let seen = jobs.entry(job.process_type.clone()).or_default();
            match job.state {
                State::Blocked => seen.blocked += 1,
                State::Starting => seen.starting += 1,
                State::Up => seen.up += 1,
                State::Routed => (seen.stopping, seen.routed) = (seen.stopping + 1, seen.routed + 1),
                State::Stopping => seen.stopping += 1,
            }
        }
        let of = |counts: &BTreeMap<Which, Counts>| counts.get(&side).cloned().unwrap_or_default();
        Side { wanted: of(&self.wanted), jobs, hosts: of(&self.hosts) }
    }

    pub(crate) fn observed(&self, now: Instant) -> Observed {
        Observed {
            old: self.side(Which::Old),
            new: self.side(Which::New),
            failures: self.failures.clone(),
            late: self.late.clone(),
            suspects_conflict: self.suspects_conflict,
            command: self.record.command.clone(),
            share: self.record.share,
            pause: self.record.pause,
            step: now.since(self.record.step),
            all: now.since(self.record.begun),
        }
    }

    /// Have the formations ask for this, and the record say when.
    pub(crate) fn ask(&mut self, now: Instant, old: Counts, new: Counts) {
        self.wanted.insert(Which::Old, old);
        self.wanted.insert(Which::New, new);
        self.record.step = now;
    }

    /// The old release runs as the order says, and nothing else.
    pub(crate) fn before(order: &Order) -> Cell {
        Cell::before_on(order, BTreeMap::new())
    }

    /// The same, and some of it runs on every host.
    pub(crate) fn before_on(order: &Order, hosts: BTreeMap<Which, Counts>) -> Cell {
        let mut cell = Cell { hosts, ..Cell::default() };
        cell.ask(Instant::START, order.original.clone(), Counts::new());
        cell.rectify();
        cell.settle();
        cell
    }

    /// Every job that starts comes up, every job that stops is gone.
    pub(crate) fn settle(&mut self) {
        self.jobs.retain(Job::stays);
        for job in &mut self.jobs {
            if job.state == State::Starting {
                job.state = State::Up;
            }
        }
    }
}
