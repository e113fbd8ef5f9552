//! Many hosts, racing schedulers, slow starts, crashes and lost hosts, from a seed.
//!
//! Checked at every commit: no host holds more than it has, every ledger says what the claims hold, no formation
//! gets more jobs than it wants, no request runs twice, no job that runs loses its claim, no job is
//! given up within its host timeout or before its replacement is up, and none goes to an unfit host while a fit one is open. Checked at the end, when the faults are over: everything
//! asked for stands, and nothing else.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use host_types::cell::{FormationSpec, OneOff, OneOffState, Overlap, Task, TaskProgress};
use host_types::host::{Capacity, Claim, HOST_TIMEOUT_S, HostState, HostTimeouts, LEASE_S};
use host_types::job::{DownReason, JobState, Lifecycle};
use host_types::{HostId, JobId};
use scheduler_core::cell::Availability;
use scheduler_core::{Action, Execution, Guard, Mode, Outcome, Plan, Stamp, Transaction, View, Why, Write};
use stdx::{Instant, Rng};
use testkit::{Faults, World};

use crate::model::{Store, Value, change, host, spec, status, task, view, want};

mod custom;

const MIB: u64 = 1 << 20;
const SCHEDULERS: usize = 3;

#[derive(Clone, Debug)]
enum Tick {
    Scheduler(usize),
    Host(usize),
    Client,
    Custom,
    Fault,
    Return(usize),
}

struct Scheduler {
    view: View,
    fed: usize,
    /// The revision of the leadership that it believes in.
    since: Option<u64>,
    running: Option<Execution>,
    /// It plans only when its view has come this far.
    wait_for: u64,
    /// The revision of the view from which it made its last plan.
    planned_at: u64,
    rng: Rng,
}

#[derive(Default)]
struct HostModel {
    down: bool,
    /// When its presence was deleted, each time.
    silences: Vec<Instant>,
    /// When it does the next thing about a job.
    jobs: BTreeMap<JobId, (Instant, JobState)>,
}

struct Sim {
    world: World<Tick>,
    rng: Rng,
    store: Store,
    schedulers: Vec<Scheduler>,
    hosts: Vec<HostModel>,
    capacity: Capacity,
    requests: u32,
    placed: BTreeMap<String, u32>,
    calm: bool,
    refused: u64,
    committed: u64,
    /// The host timeouts of the cluster and of `app1`, in seconds.
    timeouts_s: [u32; 2],
    /// Replacements that were stopped because the host returned, and jobs that left an unfit host.
    returned: u64,
    avoided: u64,
    /// The revision from which the transaction that is being checked was planned.
    planned_at: u64,
    /// Jobs that a custom scheduler placed, and those of them that were moves.
    chosen: u64,
    moved: u64,
}

type Checked = Result<(), String>;

macro_rules! ensure {
    ($holds:expr, $($why:tt)*) => { if !$holds { return Err(format!($($why)*)); } };
}

fn host_id(n: usize) -> HostId {
    format!("h{n}").parse().unwrap()
}

impl Sim {
    fn new(seed: u64) -> Sim {
        let mut rng = Rng::new(seed);
        let count = 2 + rng.index(12);
        Sim::of(count, rng)
    }

    fn of(count: usize, mut rng: Rng) -> Sim {
        let world = World::new(rng.fork(1), Faults::none());
        let schedulers = (0..SCHEDULERS)
            .map(|n| Scheduler {
                view: view(),
                fed: 0,
                since: None,
                running: None,
                wait_for: 0,
                planned_at: 0,
                rng: rng.fork(100 + n as u64),
            })
            .collect();
        let capacity = Capacity { memory_bytes: 1_000 * MIB, cpu_milli: 4_000, jobs: 8 };
        let timeouts_s = [[HOST_TIMEOUT_S, HOST_TIMEOUT_S, 6][rng.index(3)], [HOST_TIMEOUT_S, 9][rng.index(2)]];
        let mut sim = Sim {
            timeouts_s,
            returned: 0,
            avoided: 0,
            chosen: 0,
            moved: 0,
            planned_at: 0,
            world,
            rng,
            store: Store::default(),
            schedulers,
            hosts: (0..count).map(|_| HostModel::default()).collect(),
            capacity,
            requests: 0,
            placed: BTreeMap::new(),
            calm: false,
            refused: 0,
            committed: 0,
        };
        for (owner, timeout_s) in ["cluster", "app1"].into_iter().zip(timeouts_s) {
            let timeouts = HostTimeouts { timeout_s: Some(timeout_s), ..HostTimeouts::default() };
            sim.store.put(&format!("timeouts/{owner}"), Value::HostTimeouts(timeouts));
        }
        for n in 0..count {
            sim.write_host(n, HostState::Up);
            sim.store.put(&format!("presence/h{n}"), Value::Presence);
            sim.world.at(Instant::START, 100 + n as u64, Tick::Host(n));
        }
        for n in 0..SCHEDULERS {
            sim.world.at(Instant::START, n as u64, Tick::Scheduler(n));
        }
        sim.elect(0);
        sim.world.at(Instant::START, 50, Tick::Client);
        sim.world.at(Instant::from_millis(3_000), 51, Tick::Fault);
        sim
    }

    fn write_host(&mut self, n: usize, state: HostState) {
        let mut record = host(host_id(n).as_str(), &format!("z{}", n % 3), self.capacity);
        record.state = state;
        self.store.put(&format!("host/h{n}"), Value::Host(record));
    }

    /// `n` becomes the acting scheduler. The one before does not know yet.
    fn elect(&mut self, n: usize) {
        let since = self.store.put("leader", Value::Leader);
        self.schedulers[n].since = Some(since);
        self.schedulers[n].running = None;
        self.schedulers[n].wait_for = since;
    }

    fn again(&mut self, tick: Tick, low_ms: u64, high_ms: u64) {
        let wait = Duration::from_millis(low_ms + self.rng.below(high_ms - low_ms + 1));
        self.world.at(self.world.now().after(wait), 0, tick);
    }

    fn run(&mut self, steps: u64) -> Checked {
        for _ in 0..steps {
            self.step()?;
        }
        self.calm_down();
        // Long enough for the longest back-off, and for starts after it.
        let end = self.world.now().after(Duration::from_secs(300));
        while self.world.now() < end {
            self.step()?;
        }
        self.check_converged()
    }

    fn step(&mut self) -> Checked {
        let delivery = self.world.next().expect("every actor comes again");
        match delivery.message {
            Tick::Scheduler(n) => {
                self.schedule(n)?;
                self.again(Tick::Scheduler(n), 1, 40);
            }
            Tick::Host(n) => {
                self.host_step(n);
                self.again(Tick::Host(n), 5, 200);
            }
            Tick::Client => {
                if !self.calm {
                    self.client()?;
                }
                self.again(Tick::Client, 50, 2_000);
            }
            Tick::Custom => {
                self.custom_step();
                self.again(Tick::Custom, 10, 300);
            }
            Tick::Fault => {
                if !self.calm {
                    self.fault();
                }
                self.again(Tick::Fault, 200, 5_000);
            }
            Tick::Return(n) => {
                if self.store.revision_of(&format!("presence/h{n}")) == 0 {
                    self.revive(n);
                }
            }
        }
        Ok(())
    }

    fn schedule(&mut self, n: usize) -> Checked {
        let now = self.world.now();
        let behind = self.store.log.len() - self.schedulers[n].fed;
        let take = if self.calm { behind } else { self.rng.index(behind + 1) };
        let scheduler = &mut self.schedulers[n];
        for _ in 0..take {
            let (revision, key, value) = self.store.log[scheduler.fed].clone();
            scheduler.fed += 1;
            if let Some(change) = change(revision, &key, value) {
                scheduler.view.apply(now, change);
            }
        }
        if let Some(execution) = scheduler.running.take() {
            return self.commit(n, execution);
        }
        let Some(since) = scheduler.since else { return Ok(()) };
        let fed = scheduler.fed.checked_sub(1).map_or(0, |last| self.store.log[last].0);
        // A revision is shown whole or not at all.
        let whole = self.store.log.get(scheduler.fed).is_none_or(|(next, ..)| *next > fed);
        if fed < scheduler.wait_for || !whole {
            return Ok(());
        }
        scheduler.planned_at = fed;
        let plan = scheduler.view.plan(now, &mut scheduler.rng);
        check_fitness(&scheduler.view, &plan, now)?;
        if !plan.proposals.is_empty() {
            let mode = Mode::Incremental;
            let stamp = Stamp { wall_ms: now.millis(), leads_since: Some(since) };
            scheduler.running = Some(Execution::new(&scheduler.view.cell, plan, mode, stamp));
        }
        Ok(())
    }

    /// One transaction of a scheduler's plan; others act before the next.
    fn commit(&mut self, n: usize, mut execution: Execution) -> Checked {
        if let Some(transaction) = execution.next_transaction() {
            let running = self.running(&transaction);
            self.planned_at = self.schedulers[n].planned_at;
            let early = self.check_losses(&transaction);
            let outcome = self.store.transact(&transaction);
            if let Outcome::Committed { .. } = outcome {
                self.committed += 1;
                ensure!(running.is_empty(), "{running:?} lost their claims on hosts that are here");
                early?;
                self.check_commit(&transaction)?;
            } else {
                self.refused += 1;
            }
            execution.done(outcome);
            self.schedulers[n].running = Some(execution);
            return Ok(());
        }
        let leads = self.schedulers[n].since == Some(self.store.revision_of("leader"));
        let scheduler = &mut self.schedulers[n];
        scheduler.wait_for = scheduler.wait_for.max(execution.revision());
        scheduler.view.touch(scheduler_core::commit::scope_of(execution.refused()));
        if !execution.refused().is_empty() && !leads {
            scheduler.since = None;
        }
        Ok(())
    }

    fn host_step(&mut self, n: usize) {
        if self.hosts[n].down {
            return;
        }
        let now = self.world.now();
        let id = host_id(n);
        let claims: Vec<_> = self.store.claims().filter(|claim| claim.host == id).cloned().collect();
        let known: BTreeSet<JobId> = claims.iter().map(|claim| claim.job.clone()).collect();
        self.hosts[n].jobs.retain(|job, _| known.contains(job));
        for claim in claims {
            let slow = Duration::from_millis(self.rng.below(3_000));
            let entry = self.hosts[n].jobs.get(&claim.job).cloned();
            let next = match (entry, claim.stop) {
                (None, _) => Some(JobState::Starting),
                (Some((_, JobState::Down(_))), _) => None,
                (Some((due, _)), Some(_)) if now >= due => Some(JobState::Down(DownReason::Exited { code: 0 })),
                (Some((due, JobState::Starting)), None) if now >= due => Some(JobState::Up),
                (Some((due, JobState::Up)), None) if now >= due => {
                    let batch = claim.spec.lifecycle == Lifecycle::Batch;
                    let crash = !self.calm && self.rng.chance(1, 12);
                    let code = i32::from(!batch || self.rng.chance(1, 2));
                    (batch || crash).then_some(JobState::Down(DownReason::Exited { code }))
                }
                _ => None,
            };
            if let Some(state) = next {
                self.hosts[n].jobs.insert(claim.job.clone(), (now.after(slow), state.clone()));
                let ended = if state.is_down() { now.millis() } else { 0 };
                let started = u64::from(state != JobState::Starting);
                let status = status(&claim.job, state, started, ended);
                self.store.put(&format!("status/{id}/{}", claim.job), Value::Status(status));
            }
        }
    }

    fn client(&mut self) -> Checked {
        let app = format!("app{}", self.rng.index(4));
        let release = format!("r{}", self.rng.index(2));
        match self.rng.index(6) {
            0 => self.store.delete(&format!("formation/{app}/{release}")),
            1 => {
                self.requests += 1;
                let mut spec = spec(&app, None, "run", Lifecycle::Batch);
                spec.resources.memory_bytes = Some(self.rng.below(500) * MIB);
                let one_off = OneOff {
                    id: OneOff::request_id(&format!("{:08}", self.requests)),
                    spec,
                    tags: BTreeMap::new(),
                    wait_ms: 4_000,
                    stop: None,
                    state: OneOffState::Pending,
                    created_ms: 0,
                    part: None,
                };
                self.store.put(&format!("oneoff/{}", one_off.id), Value::OneOff(one_off));
            }
            2 => return self.foreign(),
            3 => self.task(&app),
            _ => {
                let count = u32::try_from(self.rng.below(4 + self.hosts.len() as u64 / 4)).unwrap();
                let mut spec = spec(&app, Some(&release), "web", Lifecycle::Service);
                spec.resources.memory_bytes = Some(100 * MIB);
                let mut want = want(count, spec);
                want.template.omni = app == "app3";
                want.count = if app == "app3" { count.min(1) } else { count };
                let processes = [("web".parse().unwrap(), want)].into();
                let formation = FormationSpec {
                    app: app.parse().unwrap(),
                    app_name: app.parse().unwrap(),
                    release: release.parse().unwrap(),
                    processes,
                };
                self.store.put(&format!("formation/{app}/{release}"), Value::Formation(formation));
            }
        }
        Ok(())
    }

    /// Make a task, ask for a round of it, or delete it.
    fn task(&mut self, app: &str) {
        let name = format!("t{}", self.rng.index(2));
        let key = format!("task/{app}/{name}");
        match self.store.keys.get(&key).cloned() {
            Some((_, Value::Task(mut task))) if self.rng.chance(3, 4) => {
                task.asked += 1;
                self.store.put(&key, Value::Task(task));
            }
            Some(_) => self.store.delete(&key),
            None => {
                self.requests += 1;
                let parts = 1 + u32::try_from(self.rng.below(70)).unwrap() / 10;
                let overlaps = [Overlap::Skip, Overlap::Replace, Overlap::Allow];
                let task = Task {
                    id: format!("task {}", self.requests),
                    schedule: if self.rng.chance(1, 2) { "5000".into() } else { String::new() },
                    overlap: overlaps[self.rng.index(3)],
                    parts,
                    parallel: 1 + u32::try_from(self.rng.below(3)).unwrap(),
                    retries: u32::try_from(self.rng.below(3)).unwrap(),
                    asked: 1,
                    since_ms: self.world.now().millis(),
                    paused: false,
                    ..task(app, &name)
                };
                self.store.put(&key, Value::Task(task));
            }
        }
    }

    /// Each part that was begun has ended, or is to be begun again, or goes on: none is forgotten or counted twice.
    fn check_progress(&self, progress: &TaskProgress) -> Checked {
        for round in &progress.live {
            let goes_on = |(_, value): &&(u64, Value)| {
                matches!(value, Value::OneOff(OneOff { part: Some(part), .. })
                    if part.task_id == progress.task_id && part.round == round.number)
            };
            let live = self.store.keys.range("oneoff/".to_owned().."oneoff0".to_owned());
            let live = live.map(|(_, value)| value).filter(goes_on).count();
            let counted = live + round.again.len() + round.failed.len() + round.done as usize;
            let name = &progress.task;
            ensure!(counted == round.next as usize, "parts of {name}: {} were begun, {counted} are known", round.next);
        }
        Ok(())
    }

    /// A user's own scheduler places a batch job, using the view of one of the platform's.
    fn foreign(&mut self) -> Checked {
        let n = self.rng.index(SCHEDULERS);
        let host = host_id(self.rng.index(self.hosts.len()));
        let cell = &self.schedulers[n].view.cell;
        let Some(entry) = cell.host_ix(&host).map(|ix| cell.host(ix)) else { return Ok(()) };
        if entry.held.jobs >= self.capacity.jobs || entry.held.memory_bytes >= self.capacity.memory_bytes {
            return Ok(());
        }
        let job = JobId::on(&host, &format!("f{}", self.rng.next_u64()));
        let plan = scheduler_core::plan::for_caller(&host, vec![(job, spec("foreign", None, "x", Lifecycle::Batch))]);
        let stamp = Stamp { wall_ms: 0, leads_since: None };
        let mut execution = Execution::new(cell, plan, Mode::AllOrNothing, stamp);
        let transaction = execution.next_transaction().unwrap();
        if self.store.transact(&transaction) != Outcome::Refused {
            self.check_commit(&transaction)?;
        }
        Ok(())
    }

    fn fault(&mut self) {
        let n = self.rng.index(self.hosts.len());
        match self.rng.index(7) {
            6 if !self.hosts[n].down => {
                let presence = if self.rng.chance(2, 3) { Value::Unfit } else { Value::Presence };
                self.store.put(&format!("presence/h{n}"), presence);
            }
            0 | 1 => {
                if self.hosts[n].down {
                    self.revive(n);
                } else {
                    // It keeps on its disk which jobs ended.
                    self.hosts[n].jobs.retain(|_, (_, state)| state.is_down());
                    self.silence(n);
                }
            }
            2 if self.rng.chance(1, 3) => self.write_host(n, HostState::Draining),
            // A partition: the presence runs out while the jobs run on.
            3 => {
                self.silence(n);
                // Often it ends just when the schedulers give the host up.
                if self.rng.chance(3, 4) {
                    let lost = u64::from(self.timeouts_s[0] - LEASE_S) * 1_000;
                    self.again(Tick::Return(n), lost, lost + 150);
                } else {
                    // A stall of 2 to 15 s, of which the lease has taken its part.
                    self.again(Tick::Return(n), 0, 12_000);
                }
            }
            4 => {
                let next = self.rng.index(SCHEDULERS);
                self.elect(next);
            }
            _ => {
                // A scheduler restarts and reads everything again.
                let now = self.world.now();
                let n = self.rng.index(SCHEDULERS);
                let scheduler = &mut self.schedulers[n];
                scheduler.view = view();
                scheduler.running = None;
                scheduler.fed = self.store.log.len();
                for (key, (revision, value)) in &self.store.keys {
                    if let Some(change) = change(*revision, key, Some(value.clone())) {
                        scheduler.view.apply(now, change);
                    }
                }
            }
        }
    }

    fn silence(&mut self, n: usize) {
        self.hosts[n].down = true;
        self.hosts[n].silences.push(self.world.now());
        self.store.delete(&format!("presence/h{n}"));
    }

    fn revive(&mut self, n: usize) {
        self.hosts[n].down = false;
        self.store.put(&format!("presence/h{n}"), Value::Presence);
        // A host that comes back marks its batch jobs as lost, and restarts the others.
        let id = host_id(n);
        let batch = |claim: &&host_types::host::Claim| claim.host == id && claim.spec.lifecycle == Lifecycle::Batch;
        let lost: Vec<JobId> = self.store.claims().filter(batch).map(|claim| claim.job.clone()).collect();
        for job in lost {
            let state = JobState::Down(DownReason::Lost);
            self.hosts[n].jobs.insert(job.clone(), (self.world.now(), state.clone()));
            self.store.put(&format!("status/{id}/{job}"), Value::Status(status(&job, state, 1, 2)));
        }
    }

    fn calm_down(&mut self) {
        self.calm = true;
        for n in 0..self.hosts.len() {
            // One that is as it should be says nothing: whatever waits for it was to be remembered.
            if self.drains(n) {
                self.write_host(n, HostState::Up);
            }
            match self.store.keys.get(&format!("presence/h{n}")) {
                None => self.revive(n),
                Some((_, Value::Unfit)) => drop(self.store.put(&format!("presence/h{n}"), Value::Presence)),
                Some(_) => {}
            }
        }
        self.elect(1);
        let tasks: Vec<_> = self.store.keys.iter().filter(|(key, _)| key.starts_with("task/")).collect();
        let tasks: Vec<_> = tasks.into_iter().map(|(key, (_, value))| (key.clone(), value.clone())).collect();
        for (key, value) in tasks {
            let Value::Task(task) = value else { continue };
            self.store.put(&key, Value::Task(Task { schedule: String::new(), ..task }));
        }
        // The final desired state fits even on one host, because nothing moves to free capacity for an omni job.
        let apps: Vec<(String, FormationSpec)> = self.formations();
        for (key, mut formation) in apps {
            for want in formation.processes.values_mut() {
                want.count = want.count.min(1);
            }
            self.store.put(&key, Value::Formation(formation));
        }
    }

    fn drains(&self, n: usize) -> bool {
        let known = self.store.keys.get(&format!("host/h{n}"));
        !matches!(known, Some((_, Value::Host(host))) if host.state == HostState::Up)
    }

    fn formations(&self) -> Vec<(String, FormationSpec)> {
        let of = |(key, (_, value)): (&String, &(u64, Value))| match value {
            Value::Formation(formation) => Some((key.clone(), formation.clone())),
            _ => None,
        };
        self.store.keys.iter().filter_map(of).collect()
    }

    /// The jobs that would lose their claims though their hosts are here and did not say that they ended.
    fn running(&self, transaction: &Transaction) -> Vec<JobId> {
        let runs = |write: &Write| {
            let Write::ClaimGone { host, job } = write else { return None };
            let here = self.store.revision_of(&format!("presence/{host}")) > 0;
            let claim = self.store.claims().find(|claim| claim.job == *job)?;
            let ended = self.store.status(claim).is_some_and(|status| status.state.is_down());
            (here && !ended).then(|| job.clone())
        };
        transaction.writes.iter().filter_map(runs).collect()
    }

    /// Checks a transaction before it runs: no job is replaced or given up within its host timeout, and one that is up does not
    /// lose its claim to a replacement that is only being placed.
    fn check_losses(&self, transaction: &Transaction) -> Checked {
        let state = |claim: &Claim| self.store.status(claim).map(|status| &status.state);
        let gone = |job: &JobId| {
            transaction.writes.iter().any(|write| matches!(write, Write::ClaimGone { job: gone, .. } if gone == job))
        };
        for write in &transaction.writes {
            let job = match write {
                Write::ClaimGone { job, .. } => Some(job),
                Write::Claim(new) if new.history.placed.contains("is lost") => new.history.replaces.as_ref(),
                _ => None,
            };
            let Some(old) = job.and_then(|job| self.store.claims().find(|claim| claim.job == *job)) else { continue };
            if state(old).is_some_and(JobState::is_down) {
                continue;
            }
            let timeout_s = self.timeouts_s[usize::from(old.spec.app.as_str() == "app1")];
            let grace = Duration::from_secs((timeout_s - LEASE_S).into());
            // The view may lag, and still show an earlier silence.
            let silences = &self.hosts[old.host.as_str()[1..].parse::<usize>().unwrap()].silences;
            let is_due = silences.first().is_none_or(|since| self.world.now().since(*since) >= grace);
            ensure!(is_due, "{} was given up within its host timeout", old.job);
            let is_replaced = matches!(write, Write::Claim(_));
            let was_up = state(old) == Some(&JobState::Up) && self.has_known_up(old);
            ensure!(!(is_replaced && was_up && gone(&old.job)), "{} went before its replacement was up", old.job);
        }
        Ok(())
    }

    /// Whether every scheduler's view has the latest status of a claim.
    fn has_known_up(&self, claim: &Claim) -> bool {
        let written = self.store.revision_of(&format!("status/{}/{}", claim.host, claim.job));
        self.store.revision_of(&format!("presence/{}", claim.host)) == 0
            && self.schedulers.iter().all(|one| one.since.is_none() || one.planned_at >= written)
    }

    fn check_commit(&mut self, transaction: &Transaction) -> Checked {
        for write in &transaction.writes {
            match write {
                Write::Ledger { host, ledger } => self.check_host(host, ledger.held)?,
                Write::Claim(claim) if claim.spec.lifecycle == Lifecycle::Batch => {
                    let runs = self.placed.entry(claim.job.uuid().to_owned()).or_insert(0);
                    *runs += 1;
                    ensure!(*runs == 1, "{} was placed twice", claim.job);
                }
                Write::Claim(claim) => {
                    self.check_formation(claim)?;
                    self.check_chosen(claim, transaction)?;
                }
                Write::Stop { why, .. } => {
                    self.returned += u64::from(why.contains("stays on"));
                    self.avoided += u64::from(why.contains("cannot start jobs"));
                }
                Write::Progress(progress) => self.check_progress(progress)?,
                _ => {}
            }
        }
        Ok(())
    }

    fn check_host(&self, host: &HostId, held: Capacity) -> Checked {
        let claims: Vec<_> = self.store.claims().filter(|claim| claim.host == *host).collect();
        let memory: u64 = claims.iter().filter_map(|claim| claim.spec.resources.memory_bytes).sum();
        ensure!(held.jobs == claims.len() as u64, "the ledger of {host} counts its claims");
        ensure!(held.memory_bytes == memory, "the ledger of {host} counts their memory");
        ensure!(held.jobs <= self.capacity.jobs, "{host} holds {} jobs", held.jobs);
        ensure!(held.memory_bytes <= self.capacity.memory_bytes, "{host} holds {memory} bytes");
        Ok(())
    }

    fn check_formation(&self, placed: &host_types::host::Claim) -> Checked {
        let release = placed.spec.release.clone().unwrap();
        let key = format!("formation/{}/{release}", placed.spec.app);
        let Some((_, Value::Formation(formation))) = self.store.keys.get(&key) else {
            return Err(format!("{} was placed for no formation", placed.job));
        };
        let want = &formation.processes[&placed.spec.process_type];
        let counts = |claim: &&host_types::host::Claim| {
            let same = claim.spec.app == placed.spec.app && claim.spec.release == placed.spec.release;
            let standing = claim.stop.is_none() && self.store.status(claim).is_none_or(|s| !s.state.is_down());
            // Of the hosts that return during a commit, a guard covers only the one whose job is replaced.
            let appeared = self.store.revision_of(&format!("presence/{}", claim.host));
            let is_guarded = placed.history.replaces.as_ref() == Some(&claim.job) || claim.job == placed.job;
            let present = appeared > 0 && (appeared <= self.planned_at || is_guarded);
            let here = !want.template.omni || claim.host == placed.host;
            let leaving = matches!(self.store.keys.get(&format!("host/{}", claim.host)),
                Some((_, Value::Host(host))) if host.state == HostState::Draining);
            let leaving = leaving || (placed.spec.is_scheduler && !claim.spec.is_scheduler);
            // A job and its replacement coexist for a while if a host returns.
            let stands_in = |new: &Claim, old: &Claim| {
                new.history.replaces.as_ref() == Some(&old.job)
                    && (new.history.is_move || new.history.placed.contains("is lost"))
            };
            let mut others = self.store.claims().filter(|other| other.job != placed.job && claim.job != placed.job);
            same && standing
                && present
                && here
                && !leaving
                && !others.any(|other| stands_in(other, claim) || stands_in(claim, other))
        };
        let standing = self.store.claims().filter(counts).count();
        // One that is to take over from another comes first.
        let spare = usize::from(placed.history.is_move || placed.history.placed == Why::Rebalance.to_string());
        ensure!(standing <= want.count as usize + spare, "{key}: {standing} stand, {} are wanted", want.count);
        Ok(())
    }

    fn check_converged(&self) -> Checked {
        let mut expected = 0;
        for (key, formation) in self.formations() {
            for want in formation.processes.values() {
                let each = if want.template.omni { self.hosts.len() } else { 1 };
                let mine = |claim: &&host_types::host::Claim| {
                    claim.spec.app == formation.app && claim.spec.release.as_ref() == Some(&formation.release)
                };
                let up = |claim: &&host_types::host::Claim| {
                    claim.stop.is_none() && self.store.status(claim).is_some_and(|s| s.state == JobState::Up)
                };
                let standing = self.store.claims().filter(mine).filter(up).count();
                ensure!(standing == want.count as usize * each, "{key} is not as wanted");
                expected += standing;
            }
        }
        let claims = self.store.claims().count();
        ensure!(claims == expected, "claims beyond what is wanted");
        let left: Vec<_> = self
            .store
            .keys
            .iter()
            .filter(|(key, _)| ["oneoff/", "trouble/", "choice/"].iter().any(|of| key.starts_with(of)))
            .collect();
        ensure!(left.is_empty(), "left over: {left:#?}");
        for (key, (_, value)) in self.store.keys.range("task/".to_owned().."task0".to_owned()) {
            let (Value::Task(task), progress) = (value, self.store.keys.get(&key.replacen("task", "progress", 1)))
            else {
                continue;
            };
            let Some((_, Value::Progress(progress))) = progress else { return Err(format!("{key} never began")) };
            ensure!(progress.task_id == task.id && progress.asked == task.asked, "{key} was not seen to");
            ensure!(progress.live.is_empty(), "{key} goes on: {:?}", progress.live);
        }
        let statuses = self.store.keys.keys().filter(|key| key.starts_with("status/")).count();
        ensure!(statuses == claims, "statuses of no claim");
        Ok(())
    }
}

/// No plan places a job on a host that its view shows as unfit, while a fit host is open. A service may go there if the
/// fit hosts have no capacity for it.
fn check_fitness(view: &View, plan: &Plan, now: Instant) -> Checked {
    let cell = &view.cell;
    let mut placed = BTreeSet::new();
    for step in plan.proposals.iter().flat_map(|proposal| &proposal.steps) {
        let Action::Place { host, job, spec, .. } = &step.action else { continue };
        if cell.host(cell.host_ix(host).unwrap()).is_unfit() {
            let mut fit =
                cell.hosts().iter().filter(|host| !host.is_unfit() && host.availability(now) == Availability::Open);
            let is_service = spec.lifecycle == host_types::job::Lifecycle::Service;
            // A host that this plan has used may be full.
            let may_be_full = |host: &scheduler_core::cell::HostEntry| {
                let need = scheduler_core::cell::need(&spec.resources);
                let all = host.capacity();
                placed.contains(&host.id)
                    || host.held.memory_bytes + need.memory_bytes > all.memory_bytes
                    || host.held.cpu_milli + need.cpu_milli > all.cpu_milli
                    || host.held.jobs + need.jobs > all.jobs
            };
            ensure!(fit.all(|host| is_service && may_be_full(host)), "{job} was placed on an unfit host");
        }
        placed.insert(host.clone());
    }
    Ok(())
}

#[test]
fn sim_schedulers_race_and_converge() {
    let (mut refused, mut committed) = (0, 0);
    let (mut returned, mut avoided) = (0, 0);
    testkit::sweep("sim_schedulers_race_and_converge", |seed| {
        let mut sim = Sim::new(seed);
        let verdict = sim.run(testkit::steps(8_000));
        refused += sim.refused;
        committed += sim.committed;
        returned += sim.returned;
        avoided += sim.avoided;
        verdict
    });
    println!("{committed} committed, {refused} refused");
    if std::env::var("SIM_SEED").is_err() {
        assert!(refused > 0, "no race was ever lost: the simulation is too tame");
        assert!(returned > 0 && avoided > 0, "{returned} jobs stayed on a returning host, {avoided} left an unfit one");
    }
}

/// The same in a cell in which no look at all hosts is short.
#[test]
fn sim_many_hosts_race_and_converge() {
    for seed in 0..3 {
        let mut sim = Sim::of(200, Rng::new(seed));
        sim.run(testkit::steps(300_000)).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
        println!("{} committed, {} refused", sim.committed, sim.refused);
    }
}

/// A guard's name, the guards that the store ignores, and the expected failure.
type Blind = (&'static str, fn(&Guard) -> bool, &'static str);

/// A store that overlooks a kind of guard must be caught: otherwise the guard is not needed, or the checks see nothing.
#[test]
fn sim_missing_guards_are_noticed() {
    let blind: [Blind; 6] = [
        ("ledger", |guard| matches!(guard, Guard::Ledger { .. }), "the ledger of"),
        ("leadership", |guard| matches!(guard, Guard::Leads { .. }), "are wanted"),
        ("formation", |guard| matches!(guard, Guard::Formation { .. }), "are wanted"),
        ("request", |guard| matches!(guard, Guard::Request { .. } | Guard::Leads { .. }), "was placed twice"),
        (
            "progress",
            |guard| matches!(guard, Guard::Progress { .. } | Guard::Leads { .. } | Guard::Request { .. }),
            "parts of",
        ),
        ("absence", |guard| matches!(guard, Guard::Absent { .. }), "lost their claims"),
    ];
    for (name, blind_to, expected) in blind {
        let found = testkit::find(256, |seed| {
            let mut sim = Sim::new(seed);
            sim.store.blind_to = blind_to;
            // Other failures are not caused by this guard's absence alone.
            sim.run(testkit::steps(8_000)).or_else(|why| if why.contains(expected) { Err(why) } else { Ok(()) })
        });
        let (seed, why) = found.unwrap_or_else(|| panic!("nothing was noticed without the {name} guard"));
        println!("without the {name} guard, seed {seed}: {why}");
    }
}
