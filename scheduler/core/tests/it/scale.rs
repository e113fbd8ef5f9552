//! A whole cell at once: how fast jobs are placed, by one scheduler and by several on the same hosts, and what the loss of
//! many hosts costs. Small among the tests; `cargo xtask sim cell` runs it with 10,000 hosts and 1,000,000 jobs.
//!
//! The schedulers' work is timed, the store's is not: this is what deciding costs. Several schedulers run one after the other, each on
//! a clock of its own, always the one that is behind, so that they see one another's commits as late as they would on cores of
//! their own.
#![expect(clippy::disallowed_types, clippy::print_stdout, reason = "it measures")]
#![expect(clippy::cast_precision_loss, reason = "figures for people")]

use std::collections::BTreeMap;
use std::time::Duration;

use host_types::cell::FormationSpec;
use host_types::host::{Capacity, Claim};
use host_types::job::Lifecycle;
use host_types::{AppId, HostId};
use scheduler_core::cell::Presence;
use scheduler_core::limits::LOST_AFTER;
use scheduler_core::{Change, Execution, Guard, Mode, Outcome, Plan, Scope, Stamp, Transaction, View, Write, plan};
use stdx::{Instant, Rng};

use crate::model::{host, spec, want};

const MIB: u64 = 1 << 20;
const ZONES: usize = 10;
/// Jobs of one app, as in the Million Container Challenge.
const JOBS_PER_APP: usize = 1_000;
/// The size of one plan's scope when several schedulers run.
const APPS_AT_ONCE: usize = 4;

struct Size {
    hosts: usize,
    jobs: usize,
}

impl Size {
    fn from_env() -> Size {
        let number = |name: &str, default| std::env::var(name).map_or(default, |text| text.parse().unwrap());
        Size { hosts: number("CELL_HOSTS", 100), jobs: number("CELL_JOBS", 10_000) }
    }

    fn apps(&self) -> usize {
        self.jobs.div_ceil(JOBS_PER_APP)
    }

    /// Half as much again as the jobs need.
    fn capacity(&self) -> Capacity {
        let jobs = (self.jobs * 3).div_ceil(self.hosts * 2) as u64;
        Capacity { memory_bytes: jobs * 64 * MIB, cpu_milli: jobs * 10, jobs }
    }
}

/// Ledgers and claims at one revision, as far as guards ask for them.
#[derive(Default)]
struct Ledgers {
    revision: u64,
    hosts: BTreeMap<HostId, u64>,
    held: BTreeMap<HostId, Capacity>,
    log: Vec<(u64, Write)>,
}

impl Ledgers {
    fn transact(&mut self, transaction: Transaction, keep: bool) -> Outcome {
        let stands = |guard: &Guard| match guard {
            Guard::Ledger { host, revision } => self.hosts.get(host).copied().unwrap_or(0) == *revision,
            _ => true, // Nobody writes formations meanwhile, and the lost hosts stay away.
        };
        if !transaction.guards.iter().all(stands) {
            return Outcome::Refused;
        }
        self.revision += 1;
        if !keep {
            self.log.clear();
        }
        for write in transaction.writes {
            if let Write::Ledger { host, ledger } = &write {
                self.hosts.insert(host.clone(), self.revision);
                self.held.insert(host.clone(), ledger.held);
            }
            self.log.push((self.revision, write));
        }
        Outcome::Committed { revision: self.revision }
    }
}

fn change(revision: u64, write: &Write) -> Option<Change> {
    Some(match write {
        Write::Ledger { host, .. } => Change::Ledger { host: host.clone(), revision },
        Write::Claim(claim) => Change::Claim { revision, claim: Box::new(Claim::clone(claim)) },
        Write::ClaimGone { job, .. } => Change::ClaimGone(job.clone()),
        Write::StatusGone { job, .. } => Change::StatusGone(job.clone()),
        Write::Ended(record) => Change::Ended(record.clone()),
        Write::EndedGone { app, job } => Change::EndedGone { app: app.clone(), job: job.clone() },
        _ => return None,
    })
}

struct Scheduler {
    view: View,
    /// When there are others: the apps that are its own and not done with.
    own: Option<Vec<AppId>>,
    rng: Rng,
    read: usize,
    running: Option<Execution>,
    /// The time that its work has taken so far.
    clock: Duration,
    /// The part spent planning; the rest is reading commits and building transactions.
    planning: Duration,
    placed: usize,
    refused: usize,
}

impl Scheduler {
    /// One that knows all, and looks after every `of`th app from `part` on.
    fn new(size: &Size, part: usize, of: usize) -> Scheduler {
        let mut view = View::new();
        let now = Instant::START;
        for n in 0..size.hosts {
            let record = host(&format!("h{n}"), &format!("z{}", n % ZONES), size.capacity());
            view.apply(now, Change::Presence { host: record.id.clone(), presence: Presence::Here });
            view.apply(now, Change::Host(Box::new(record)));
        }
        let mut own = Vec::new();
        for n in 0..size.apps() {
            let count = JOBS_PER_APP.min(size.jobs - n * JOBS_PER_APP);
            let mut job = spec(&format!("app{n}"), Some("v1"), "web", Lifecycle::Service);
            job.resources.memory_bytes = Some(64 * MIB);
            job.resources.cpu_milli = Some(10);
            let spec = FormationSpec {
                app: job.app.clone(),
                app_name: job.app_name.clone(),
                release: job.release.clone().unwrap(),
                processes: [(job.process_type.clone(), want(u32::try_from(count).unwrap(), job))].into(),
            };
            if n % of == part {
                own.push(spec.app.clone());
            }
            view.apply(now, Change::Formation { revision: 1, spec: Box::new(spec) });
        }
        let rng = Rng::new(part as u64);
        view.cell.share(part, of);
        let own = (of > 1).then_some(own);
        Scheduler {
            view,
            own,
            rng,
            read: 0,
            running: None,
            clock: Duration::ZERO,
            planning: Duration::ZERO,
            placed: 0,
            refused: 0,
        }
    }

    fn timed<T>(&mut self, work: impl FnOnce(&mut Scheduler) -> T) -> T {
        let begin = std::time::Instant::now();
        let result = work(self);
        self.clock += begin.elapsed();
        result
    }

    /// Read the commits since the last call.
    fn read(&mut self, ledgers: &Ledgers, now: Instant) {
        let news: Vec<Change> =
            ledgers.log[self.read..].iter().filter_map(|(revision, write)| change(*revision, write)).collect();
        self.read = ledgers.log.len();
        self.timed(|own| news.into_iter().for_each(|change| own.view.apply(now, change)));
    }

    fn plan(&mut self, now: Instant) -> Plan {
        let Some(own) = &mut self.own else { return self.view.plan(now, &mut self.rng) };
        while let Some(first) = own.len().checked_sub(1) {
            let first = first.saturating_sub(APPS_AT_ONCE - 1);
            let scope = Scope::Apps(own[first..].iter().cloned().collect());
            let plan = plan(&self.view.desired, &self.view.cell, &scope, now, &mut self.rng);
            if !plan.proposals.is_empty() {
                return plan;
            }
            own.truncate(first);
        }
        Plan::default()
    }

    /// Plan, or make the next transaction of the plan. False when there is nothing left to do.
    fn step(&mut self, ledgers: &mut Ledgers, now: Instant, keep: bool) -> bool {
        let Some(mut execution) = self.running.take() else {
            self.read(ledgers, now);
            let before = self.clock;
            let plan = self.timed(|own| own.plan(now));
            self.planning += self.clock - before;
            let execution = self.timed(|own| {
                let stamp = Stamp { wall_ms: 1, leads_since: None };
                (!plan.proposals.is_empty()).then(|| Execution::new(&own.view.cell, plan, Mode::Incremental, stamp))
            });
            self.running = execution;
            return self.running.is_some();
        };
        if let Some(transaction) = self.timed(|_| execution.next_transaction()) {
            let outcome = ledgers.transact(transaction, keep);
            self.timed(|_| execution.done(outcome));
            if !keep {
                self.read = 0;
                self.read(ledgers, now);
            }
            self.running = Some(execution);
        } else {
            self.placed += execution.committed().len();
            self.refused += execution.refused().len();
        }
        true
    }
}

fn memory_bytes() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
    line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() * 1024
}

fn check(size: &Size, ledgers: &Ledgers, view: &View) {
    assert_eq!(view.cell.claim_count(), size.jobs, "every job has a place");
    let capacity = size.capacity();
    for (host, held) in &ledgers.held {
        assert!(held.jobs <= capacity.jobs && held.memory_bytes <= capacity.memory_bytes, "{host} holds {held:?}");
    }
}

fn per_second(count: usize, clock: Duration) -> f64 {
    count as f64 / clock.as_secs_f64()
}

/// Place everything, then lose hosts. Gives the jobs placed in a second.
fn alone(size: &Size) -> f64 {
    let mut now = Instant::START;
    let mut ledgers = Ledgers::default();
    let mut one = Scheduler::new(size, 0, 1);
    let before = memory_bytes();
    while one.step(&mut ledgers, now, false) {}
    check(size, &ledgers, &one.view);
    let rate = per_second(size.jobs, one.clock);
    println!("{} hosts, {} jobs: one scheduler places {rate:.0} jobs/s", size.hosts, size.jobs);
    println!("memory of a job: {} bytes", memory_bytes().saturating_sub(before) / size.jobs as u64);

    let lost = size.hosts / 20;
    let (clock, planning, placed) = (one.clock, one.planning, one.placed);
    one.timed(|own| {
        for n in 0..lost {
            let host = format!("h{n}").parse().unwrap();
            own.view.apply(now, Change::Presence { host, presence: Presence::Gone });
        }
    });
    now = now.after(LOST_AFTER);
    while one.step(&mut ledgers, now, false) {}
    check(size, &ledgers, &one.view);
    println!(
        "loss of {lost} hosts: {} jobs planned again in {:.2} s, claimed after {:.2} s",
        one.placed - placed,
        (one.planning - planning).as_secs_f64(),
        (one.clock - clock).as_secs_f64()
    );
    rate
}

/// Place everything with several schedulers at a time.
fn together(size: &Size, of: usize, alone: f64) {
    let mut ledgers = Ledgers::default();
    let mut all: Vec<Scheduler> = (0..of).map(|part| Scheduler::new(size, part, of)).collect();
    let mut busy: Vec<usize> = (0..of).collect();
    while let Some(at) = (0..busy.len()).min_by_key(|at| all[busy[*at]].clock) {
        if !all[busy[at]].step(&mut ledgers, Instant::START, true) {
            busy.swap_remove(at);
        }
    }
    all.iter_mut().for_each(|scheduler| scheduler.read(&ledgers, Instant::START));
    check(size, &ledgers, &all[0].view);
    let slowest = all.iter().map(|scheduler| scheduler.clock).max().unwrap();
    let placed: usize = all.iter().map(|scheduler| scheduler.placed).sum();
    let refused: usize = all.iter().map(|scheduler| scheduler.refused).sum();
    let rate = per_second(size.jobs, slowest);
    println!(
        "{of} schedulers: {rate:.0} jobs/s, {:.1} times one; {:.2} % of {} claims in conflict",
        rate / alone,
        refused as f64 * 100.0 / (placed + refused) as f64,
        placed + refused,
    );
}

#[test]
fn sim_a_whole_cell() {
    let size = Size::from_env();
    let rate = alone(&size);
    together(&size, 8, rate);
}
