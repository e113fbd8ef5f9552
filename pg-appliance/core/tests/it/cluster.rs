//! Members, their store, their controller and their clients in one world. It checks the promises as it goes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use host_types::datastore::{
    Action, ClusterState, Datastore, Kind, Member, MemberId, MemberSlot, Report, Request, Source, View,
};
use pg_appliance_core::{Commits, Config, Effect, Event, Follower, Outcome, Peer};
use stdx::{Instant, Machine, Rng};
use testkit::{Faults, World};

use crate::postgres::{Disk, Mode, Postgres, lsn};

pub(crate) const STORE: u8 = 0;
const LEASE: Duration = Duration::from_secs(3);
const STEP: Duration = Duration::from_millis(200);

pub(crate) type Verdict = Result<(), String>;

/// Bugs of a shell, which the checks must find.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Bug {
    /// The record is written without comparing its revision.
    BlindWrite,
    /// A new primary takes writes before it has a sync.
    EagerPrimary,
    /// Commits go on while another sync is named.
    NoHold,
    /// A standby confirms records that it has not flushed.
    EarlyConfirm,
    /// A promotion drops records that were received but not replayed.
    HastyPromotion,
    /// A member that has lost its disk keeps its name.
    SameName,
}

#[derive(Clone, Debug)]
pub(crate) enum Message {
    Step,
    /// To the store, from one run of a member.
    Beat(u64, Instant, u64, Box<Report>),
    Propose(u64, u64, Box<ClusterState>),
    /// To one run of a member.
    Told(u64, Event),
    Apply(u64, u64, Config),
}

#[derive(Default)]
pub(crate) struct Job {
    pub(crate) id: MemberId,
    pub(crate) peer: Option<Peer>,
    pub(crate) postgres: Postgres,
    /// It replicates and replays one time in so many more.
    pub(crate) lag: u64,
    pub(crate) still_until: Instant,
    /// Its database does not start before it has a new copy.
    pub(crate) is_corrupt: bool,
    /// The result of its last scrub, if it reports one.
    pub(crate) checked_revision: Option<u64>,
    pub(crate) is_damaged: bool,
    run: u64,
    order: u64,
    outcome: Option<Outcome>,
    report: Report,
}

/// A lease: whose run has it, its first revision, its end, and the number of the last beat.
type Lease = (u64, u64, Instant, u64);

pub(crate) struct Cluster {
    pub(crate) world: World<Message>,
    pub(crate) jobs: BTreeMap<u8, Job>,
    pub(crate) view: View,
    pub(crate) bug: Option<Bug>,
    pub(crate) acknowledged: BTreeSet<u64>,
    /// Acknowledged writes that no disk has any more.
    pub(crate) destroyed: usize,
    pub(crate) trace: Vec<String>,
    pub(crate) order_ms_max: u64,
    pub(crate) upgrades_fail: bool,
    /// As in MariaDB, standbys reconnect when their primary begins or ceases to wait for one.
    pub(crate) reconnects: bool,
    cuts: BTreeSet<(u8, u8)>,
    leases: BTreeMap<u8, Lease>,
    serial: u64,
    /// The history in which something was last acknowledged, and by whom.
    writer: ((u64, u32), u8),
    broken: Option<String>,
}

impl Cluster {
    pub(crate) fn new(seed: u64) -> Cluster {
        let wanted = Datastore::new("a".parse().unwrap(), "db".parse().unwrap(), Kind::Postgres);
        let mut world = World::new(Rng::new(seed), Faults::none());
        world.at(Instant::START, 0, Message::Step);
        Cluster {
            world,
            jobs: BTreeMap::new(),
            view: View {
                revision: 1,
                wanted,
                wanted_revision: 0,
                state: None,
                state_revision: 0,
                members: BTreeMap::new(),
            },
            bug: None,
            acknowledged: BTreeSet::new(),
            destroyed: 0,
            trace: Vec::new(),
            order_ms_max: 1,
            upgrades_fail: false,
            reconnects: false,
            cuts: BTreeSet::new(),
            leases: BTreeMap::new(),
            serial: 0,
            writer: ((0, 0), 0),
            broken: None,
        }
    }

    pub(crate) fn job(&mut self, seat: u8) -> &mut Job {
        self.jobs.get_mut(&seat).unwrap()
    }

    pub(crate) fn run(&mut self, time: Duration) -> Verdict {
        self.changed();
        let end = self.world.now().after(time);
        while self.world.now() < end {
            let delivery = self.world.next().unwrap();
            let [from, to] = [delivery.from, delivery.to].map(|number| u8::try_from(number).unwrap_or(STORE));
            let (run, still_until) =
                self.jobs.get(&to).map_or((u64::MAX, Instant::START), |job| (job.run, job.still_until));
            match delivery.message {
                message if self.world.now() < still_until => self.world.at(still_until, delivery.to, message),
                Message::Step => self.step(),
                Message::Beat(run, sent, number, report) => self.keep(from, run, (sent, number), *report),
                Message::Propose(run, revision, state) => self.write(from, run, revision, *state)?,
                Message::Told(of, event) if of == run => self.feed(to, event),
                Message::Apply(of, order, config) if of == run && self.job(to).order == order => {
                    self.apply(to, &config)
                }
                Message::Told(..) | Message::Apply(..) => {}
            }
        }
        self.broken.take().map_or(Ok(()), Err)
    }

    /// As the controller: seats are added, or marked to leave.
    pub(crate) fn scale(&mut self, members: u8) {
        self.view.wanted.members = members;
        let mut staying: Vec<_> = self.view.wanted.seats.values_mut().filter(|seat| !seat.leaving).collect();
        staying.iter_mut().skip(members.into()).for_each(|seat| seat.leaving = true);
        for _ in staying.len()..members.into() {
            let seat = (1..u8::MAX).find(|seat| !self.jobs.contains_key(seat)).unwrap();
            self.view
                .wanted
                .seats
                .insert(seat, MemberSlot { host: format!("h{seat}").parse().unwrap(), leaving: false });
            let id = MemberId { seat, copy: self.name() };
            self.jobs.insert(seat, Job { id, ..Job::default() });
            self.start(seat);
        }
    }

    fn name(&mut self) -> u32 {
        self.serial += 1;
        self.serial.try_into().unwrap()
    }

    pub(crate) fn ask(&mut self, action: Action) {
        if self.view.open_request().is_none() {
            self.view.wanted.request = Some(Request { serial: self.view.revision, action, backs_up: false });
        }
    }

    pub(crate) fn cut(&mut self, one: u8, other: u8) {
        for (from, to) in [(one, other), (other, one)] {
            self.cuts.insert((from, to));
            self.world.cut(from.into(), to.into());
        }
    }

    pub(crate) fn heal(&mut self) {
        self.cuts.clear();
        self.world.heal();
    }

    /// Its database crashes.
    pub(crate) fn crash(&mut self, seat: u8) {
        let lucky = self.world.rng().index(3);
        let job = self.job(seat);
        if job.postgres.mode != Mode::Down {
            job.outcome = job.outcome.take().map(|_| Outcome::Failed("crashed".into()));
        }
        job.postgres.crash(lucky);
    }

    /// All of it ends.
    pub(crate) fn kill(&mut self, seat: u8) {
        self.crash(seat);
        let job = self.job(seat);
        (job.peer, job.run, job.still_until) = (None, 0, Instant::START);
        if std::mem::take(&mut job.postgres.is_rewinding) {
            self.wipe(seat);
        }
    }

    pub(crate) fn wipe(&mut self, seat: u8) {
        self.kill(seat);
        self.job(seat).postgres.disk = None;
        if self.bug != Some(Bug::SameName) {
            self.job(seat).id.copy = self.name();
        }
        let disks = self.jobs.values().filter_map(|job| job.postgres.disk.as_ref());
        let left: BTreeSet<u64> =
            disks.flat_map(|disk| disk.log[..disk.flushed].iter().map(|(_, write)| *write)).collect();
        self.destroyed += self.acknowledged.extract_if(.., |write| !left.contains(write)).count();
    }

    pub(crate) fn remove(&mut self, seat: u8) {
        self.wipe(seat);
        self.jobs.remove(&seat);
        self.view.wanted.seats.remove(&seat);
        self.view.members.remove(&seat);
        self.leases.remove(&seat);
        self.changed();
    }

    pub(crate) fn start(&mut self, seat: u8) {
        self.kill(seat);
        let run = self.name().into();
        let job = self.job(seat);
        job.peer = Some(Peer::new(job.id, job.postgres.disk.as_ref().map(|disk| disk.epoch)));
        (job.run, job.order, job.outcome) = (run, 0, Some(Outcome::Done));
        self.feed(seat, Event::Tick);
    }

    pub(crate) fn feed(&mut self, seat: u8, event: Event) {
        let (now, mut effects) = (self.world.now(), Vec::new());
        let Job { peer: Some(peer), run, .. } = self.job(seat) else { return };
        let run = *run;
        peer.handle(now, event, &mut effects);
        for effect in effects {
            let later = now.after(Duration::from_millis(1 + self.world.rng().below(self.order_ms_max)));
            match effect {
                Effect::Propose(revision, state) => {
                    self.world.send(seat.into(), 0, Message::Propose(run, revision, Box::new(state)));
                }
                Effect::Order(..) if self.job(seat).postgres.is_rewinding => return self.start(seat),
                Effect::Order(order, config) => {
                    (self.job(seat).order, self.job(seat).outcome) = (order, None);
                    self.begin(seat, &config);
                    self.world.at(later, seat.into(), Message::Apply(run, order, config));
                }
                Effect::Pool(None) => self.world.at(later, seat.into(), Message::Told(run, Event::Paused)),
                Effect::Pool(Some(_)) => {}
                Effect::Announce(report) => {
                    self.job(seat).report = *report;
                    self.beat(seat);
                }
                Effect::Exit => {
                    self.trace.push(format!("m{seat} ends"));
                    return self.kill(seat);
                }
            }
        }
    }

    fn beat(&mut self, seat: u8) {
        let number = self.name().into();
        let Job { run, report, checked_revision, is_damaged, .. } = &self.jobs[&seat];
        let report = Report { checked_revision: *checked_revision, damaged: *is_damaged, ..report.clone() };
        self.world.send(seat.into(), 0, Message::Beat(*run, self.world.now(), number, Box::new(report)));
    }

    fn changed(&mut self) {
        self.view.revision += 1;
        self.show();
    }

    fn show(&mut self) {
        for (seat, job) in &self.jobs {
            let event = Event::View(Box::new(self.view.clone()), self.world.now().millis());
            self.world.send(0, (*seat).into(), Message::Told(job.run, event));
        }
    }

    fn keep(&mut self, seat: u8, run: u64, (sent, number): (Instant, u64), report: Report) {
        // A host speaks only for processes that it has, and in their order.
        let known = self.leases.get(&seat).filter(|lease| lease.0 == run).copied();
        if self.jobs.get(&seat).is_none_or(|job| job.run != run) || known.is_some_and(|lease| lease.3 >= number) {
            return;
        }
        let since = known.map_or(self.view.revision + 1, |lease| lease.1);
        self.leases.insert(seat, (run, since, self.world.now().after(LEASE), number));
        self.world.send(0, seat.into(), Message::Told(run, Event::Lease { since, until: sent.after(LEASE) }));
        if known.is_none() || self.view.members[&seat].report != report {
            self.view.members.insert(seat, Member { job: "j".parse().unwrap(), address: seat.to_string(), report });
            self.changed();
        }
    }

    fn write(&mut self, seat: u8, run: u64, revision: u64, state: ClusterState) -> Verdict {
        let is_current = revision == self.view.state_revision || self.bug == Some(Bug::BlindWrite);
        if is_current && self.leases.get(&seat).is_some_and(|lease| lease.0 == run) {
            self.trace.push(crate::script::describe(&state));
            (self.view.state, self.view.state_revision) = (Some(state), self.view.revision + 1);
            self.changed();
        }
        self.check()
    }

    /// The invariant: primary and sync have all that was acknowledged.
    pub(crate) fn check(&self) -> Verdict {
        let Some(state) = &self.view.state else { return Ok(()) };
        for job in self.jobs.values().filter(|job| state.primary == job.id || state.sync == Some(job.id)) {
            let log = job.postgres.disk.as_ref().map_or(&[][..], |disk| &disk.log[..disk.flushed]);
            // Both are in the order of their writes.
            let mut has = log.iter().map(|(_, write)| write);
            if let Some(write) = self.acknowledged.iter().find(|write| !has.any(|other| other == *write)) {
                return Err(format!("write {write} was acknowledged, and {} lacks it: {state:?}", job.id));
            }
        }
        Ok(())
    }

    fn step(&mut self) {
        let now = self.world.now();
        self.world.at(now.after(STEP), 0, Message::Step);
        for (seat, _) in Vec::from_iter(self.leases.extract_if(.., |_, lease| lease.2 <= now)) {
            self.view.members.remove(&seat);
            self.changed();
        }
        for seat in self.view.state.clone().unwrap_or_default().released {
            if self.view.wanted.seats.get(&seat).is_some_and(|seat| seat.leaving) {
                self.remove(seat);
            }
        }
        if now.millis().is_multiple_of(1_000) {
            self.show();
        }
        let awake = self.jobs.iter().filter(|(_, job)| job.peer.is_some() && job.still_until <= now);
        for seat in Vec::from_iter(awake.map(|(seat, _)| *seat)) {
            self.commit(seat);
            self.replicate(seat);
            if now.millis().is_multiple_of(400) {
                self.beat(seat);
            }
            self.report(seat);
        }
    }

    fn report(&mut self, seat: u8) {
        let job = &self.jobs[&seat];
        let told = |outcome| Event::Database(job.order, outcome, job.postgres.health(self.world.now()));
        self.feed(seat, job.outcome.clone().map_or(Event::Tick, told));
    }

    /// Clients write to whatever takes itself for a primary.
    fn commit(&mut self, seat: u8) {
        let write = self.name().into();
        let postgres = &mut self.jobs.get_mut(&seat).unwrap().postgres;
        let (Mode::Primary(_), Some(disk)) = (&postgres.mode, &mut postgres.disk) else { return };
        disk.flushed = disk.log.len();
        if postgres.waiting.len() < 8 {
            disk.log.push((disk.timeline(disk.flushed), write));
            postgres.waiting.push((lsn(disk.log.len()), write));
        }
        self.acknowledge(seat);
    }

    fn acknowledge(&mut self, seat: u8) {
        let now = self.world.now();
        let postgres = &mut self.job(seat).postgres;
        let released = postgres.release(now);
        let Some(disk) = postgres.disk.as_ref().filter(|_| !released.is_empty()) else { return };
        let writer = ((disk.epoch, disk.timeline(disk.flushed)), seat);
        self.acknowledged.extend(released);
        let broken = match std::mem::replace(&mut self.writer, writer) {
            last if last == writer => None,
            last if last.0 < writer.0 => self.check().err(),
            last => Some(format!("two primaries acknowledge: {last:?}, and then {writer:?}")),
        };
        self.broken = self.broken.take().or(broken);
    }

    /// The disk of a database that a member can connect to.
    fn reach(&self, from: u8, to: u8) -> Option<&Disk> {
        let job =
            self.jobs.get(&to).filter(|job| job.postgres.mode != Mode::Down && job.still_until <= self.world.now())?;
        job.postgres.disk.as_ref().filter(|_| !self.cuts.contains(&(from, to)))
    }

    fn replicate(&mut self, seat: u8) {
        let lag = self.job(seat).lag;
        let [receives, replays, answers] = [(); 3].map(|()| self.world.rng().chance(1, 1 + lag));
        let Job { id, postgres: Postgres { mode: Mode::Standby(upstream), disk: Some(own), .. }, .. } =
            &self.jobs[&seat]
        else {
            return;
        };
        let (id, upstream) = (*id, upstream.unwrap_or(STORE));
        let is_closed = self.jobs.get(&upstream).is_some_and(|job| self.world.now() < job.postgres.closed_until);
        let continues = |disk: &&Disk| disk.epoch == own.epoch && own.shared(disk) == own.log.len();
        let theirs = if is_closed { None } else { self.reach(seat, upstream).filter(continues) };
        let news = theirs.map(|disk| disk.log[own.log.len()..disk.flushed].to_vec());
        let postgres = &mut self.jobs.get_mut(&seat).unwrap().postgres;
        let disk = postgres.disk.as_mut().unwrap();
        disk.flushed = disk.log.len();
        disk.replayed = if replays { disk.flushed } else { disk.replayed };
        postgres.streams = news.is_some().then(|| disk.timeline(disk.replayed));
        let Some(news) = news else { return };
        disk.log.extend(news.into_iter().take(if receives { 24 } else { 0 }));
        let flushed = if self.bug == Some(Bug::EarlyConfirm) { disk.log.len() } else { disk.flushed };
        let heard = (Follower { flushed: lsn(flushed), replayed: lsn(disk.replayed) }, self.world.now());
        if answers {
            self.job(upstream).postgres.followers.insert(id, heard);
            self.acknowledge(upstream);
        }
    }

    /// The immediate effect of an order, before its slow part.
    fn begin(&mut self, seat: u8, config: &Config) {
        let told = match config {
            Config::Fenced => "is fenced".into(),
            Config::Provisioned(_, source) => format!("provisions: {source:?}"),
            Config::Copied(from, ..) => format!("copies m{from}"),
            Config::Rewound(from) => {
                self.job(seat).postgres.is_rewinding = self.reach(seat, from.parse().unwrap()).is_some();
                format!("rewinds to m{from}")
            }
            _ => return,
        };
        self.trace.push(format!("m{seat} {told}"));
        self.crash(seat);
    }

    fn apply(&mut self, seat: u8, config: &Config) {
        let done = self.carry_out(seat, config);
        if done.is_none() {
            self.crash(seat);
        }
        self.job(seat).outcome = Some(done.map_or(Outcome::Failed("it failed".into()), |()| Outcome::Done));
        if self.job(seat).postgres.is_rewinding { self.start(seat) } else { self.report(seat) }
    }

    fn carry_out(&mut self, seat: u8, config: &Config) -> Option<()> {
        match config {
            Config::Fenced => {}
            Config::Stopped => {
                let followers = Vec::from_iter(self.job(seat).postgres.followers.keys().map(|id| id.seat));
                for follower in followers {
                    if self.jobs.get(&follower).is_some_and(|job| job.still_until <= self.world.now()) {
                        self.replicate(follower);
                    }
                }
                self.job(seat).postgres.crash(0);
            }
            Config::Provisioned(_, Source::Upgrade) if self.upgrades_fail => return None,
            Config::Provisioned(epoch, _) => self.job(seat).postgres.disk.get_or_insert_default().epoch = *epoch,
            Config::Rewound(from) | Config::Copied(from, ..) => {
                let epoch = if let Config::Copied(_, epoch, _) = config {
                    *epoch
                } else {
                    self.job(seat).postgres.disk.as_ref()?.epoch
                };
                let mut disk = self
                    .reach(seat, from.parse().unwrap())
                    .filter(|disk| !disk.is_standby && disk.epoch == epoch)?
                    .clone();
                disk.cut(disk.flushed);
                disk.is_standby = true;
                let job = self.job(seat);
                (job.postgres.disk, job.postgres.is_rewinding, job.is_corrupt) = (Some(disk), false, false);
            }
            _ if self.job(seat).is_corrupt => return None,
            Config::Primary(commits) => self.promote(seat, *commits)?,
            Config::Yielding(sync) => self.promote(seat, Commits::Confirmed(*sync))?,
            Config::Standby(upstream) => {
                let postgres = &mut self.job(seat).postgres;
                if upstream.is_none() || !matches!(postgres.mode, Mode::Standby(_)) {
                    postgres.crash(0);
                }
                postgres.disk.as_mut()?.is_standby = true;
                postgres.mode = Mode::Standby(upstream.as_ref().map(|address| address.parse().unwrap()));
                // It connects again.
                postgres.streams = None;
            }
        }
        Some(())
    }

    fn promote(&mut self, seat: u8, commits: Commits) -> Option<()> {
        let (bug, reconnects, now) = (self.bug, self.reconnects, self.world.now());
        let postgres = &mut self.job(seat).postgres;
        if reconnects && (postgres.mode == Mode::Primary(Commits::Alone)) != (commits == Commits::Alone) {
            postgres.followers.clear();
            postgres.closed_until = now.after(Duration::from_secs(1));
        }
        let disk = postgres.disk.as_mut()?;
        if std::mem::take(&mut disk.is_standby) {
            disk.cut(if bug == Some(Bug::HastyPromotion) { disk.replayed } else { disk.log.len() });
            disk.log.push((disk.timeline(disk.flushed) + 1, 0));
            disk.flushed += 1;
            (postgres.streams, postgres.followers) = Default::default();
        }
        postgres.mode = Mode::Primary(match (bug, commits, &postgres.mode) {
            (Some(Bug::NoHold), Commits::Held, Mode::Primary(before)) => *before,
            (Some(Bug::EagerPrimary), Commits::Held, Mode::Standby(_)) => Commits::Alone,
            _ => commits,
        });
        Some(())
    }
}
