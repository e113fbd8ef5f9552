//! Faults of every kind strike a replicated store while clients use it; after each one it must go on, and have kept every promise.

mod faults;

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use serde_json::json;
use stdx::Rng;

use self::faults::Weak;
use crate::say;
use crate::store::clients::{ALL, Workload};
use crate::store::detour::Detour;
use crate::store::history::{Checker, Freshness, Key, Operation, Outcome, Promise, Request, Span, Step, Violation};
use crate::store::lan::Lan;
use crate::store::ledger::Ledger;
use crate::store::members::{Maker, Members};
use crate::store::wire::Asker;

pub use self::faults::Fault;

const CLIENTS: u32 = 8;
const HOLDERS: u32 = 4;
const WATCHERS: usize = 4;
/// Operations a second of all clients together: what they write down in half an hour fits in memory.
const RATE: u32 = 1_500;

/// How long after a fault has passed every member must have done a write.
const PROGRESS_MAX: Duration = Duration::from_secs(10);
/// The same for a member that has to fetch everything anew.
const REJOIN_MAX: Duration = Duration::from_secs(30);
/// How long members and watchers may take to know what has happened, when nothing happens any more.
const CATCH_UP_MAX: Duration = Duration::from_secs(20);

/// What is to be done.
#[derive(Clone, Debug)]
pub struct Options {
    /// To whose store.
    pub maker: Maker,
    /// How many members.
    pub members: usize,
    /// For how long. Each kind of fault strikes once at least.
    pub time: Duration,
    /// Which faults in which order; clients and the machine add their own chance.
    pub seed: u64,
    /// These only; none is all that this store must stand.
    pub only: Vec<Fault>,
}

/// What came of it.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// Operations by kind and outcome.
    pub operations: BTreeMap<(&'static str, &'static str), u64>,
    /// By kind: how many, and the longest time without an acknowledged write from the fault's beginning to its end.
    pub faults: BTreeMap<Fault, (u32, Duration)>,
    /// The last revision.
    pub revisions: u64,
    /// Events, told to all watchers together.
    pub events: u64,
    /// Leases that were granted.
    pub leases: usize,
    /// Broken promises.
    pub broken: Vec<Violation>,
    /// Folders and logs of the members, if a promise was broken.
    pub kept: Option<PathBuf>,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all: u64 = self.operations.values().sum();
        writeln!(f, "{all} operations:")?;
        for ((kind, outcome), count) in &self.operations {
            writeln!(f, "  {kind:<20} {outcome:<20} {count:>9}")?;
        }
        writeln!(f, "faults, and the longest time without an acknowledged write:")?;
        for (fault, (count, gap)) in &self.faults {
            writeln!(f, "  {:<10} {count:>5} {:>7.1} s", fault.name(), gap.as_secs_f64())?;
        }
        writeln!(f, "{} revisions, {} watch events, {} leases", self.revisions, self.events, self.leases)?;
        writeln!(f, "{} violations", self.broken.len())?;
        self.broken.iter().try_for_each(|violation| writeln!(f, "  {violation}"))?;
        self.kept.as_ref().map_or(Ok(()), |path| writeln!(f, "folders and logs: {}", path.display()))
    }
}

/// Run it. On a thread of its own, which joins the members' network.
///
/// # Panics
/// If the machine does not let us.
#[must_use]
pub fn run(options: Options) -> Report {
    if options.maker == Maker::Slipway {
        // Perhaps it must be built, which the network of the members would be too small for.
        let _ = crate::shell::binary();
    }
    let torture = os::thread::spawn("torture", move || Torture::start(options).run()).unwrap();
    torture.join().unwrap()
}

/// What clients do after a judgement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Then {
    GoOn,
    GoHome,
}

/// A run under way.
struct Torture {
    options: Options,
    members: Members,
    workload: Workload,
    asker: Asker,
    rng: Rng,
    checker: Checker,
    report: Report,
    threads: Vec<JoinHandle<()>>,
    /// Slow links, while there are any.
    detour: Option<Detour>,
    /// Packets that get lost whatever else goes wrong, for each place in percent.
    drizzle: BTreeMap<usize, u8>,
}

impl Torture {
    fn start(options: Options) -> Torture {
        let faults = options.faults();
        let members = Members::start(options.maker, options.members, faults.contains(&Fault::Full));
        let lan: Arc<Lan> = Arc::clone(&members.lan);
        let workload = Workload { maker: options.maker, lan, ledger: Arc::new(Ledger::new(options.maker, WATCHERS)) };
        workload.lan.enter();
        workload.ledger.set_members(members.places().into_iter().map(Members::address).collect());
        let mut rng = Rng::new(options.seed);
        let mut threads = workload.clients(CLIENTS, RATE, &mut rng.fork(1));
        threads.extend(workload.holders(HOLDERS, &mut rng.fork(2)));
        threads.extend(workload.watchers(WATCHERS, &mut rng.fork(3)));
        let asker = Asker::new(options.maker, Members::address(0));
        let (checker, report) = (Checker::default(), Report::default());
        let (detour, drizzle) = (None, BTreeMap::new());
        Torture { options, members, workload, asker, rng, checker, report, threads, detour, drizzle }
    }

    fn run(mut self) -> Report {
        self.progress(Weak::None, REJOIN_MAX);
        let end = os::clock::now().after(self.options.time);
        let mut next = Vec::new();
        let mut begun = false;
        while self.workload.ledger.pages().broken.is_empty() {
            // Each kind once, then all again in another order. What was begun is finished, so that each has its turn.
            if next.is_empty() {
                if begun && os::clock::now() >= end {
                    break;
                }
                begun = true;
                next = self.options.faults();
                self.rng.shuffle(&mut next);
            }
            let Some(fault) = next.pop() else { break };
            self.workload.ledger.lap();
            let limit = if fault.weak() == Weak::One { REJOIN_MAX } else { PROGRESS_MAX };
            let what = self.strike(fault);
            self.heal();
            self.progress(fault.weak(), limit);
            // Some work in peace, and on the way members may still fetch what they missed.
            self.last(0, 2);
            let gap = self.workload.ledger.lap();
            let (count, longest) = self.report.faults.entry(fault).or_default();
            *count += 1;
            *longest = gap.max(*longest);
            self.judge(Then::GoOn);
            let (name, revision) = (fault.name(), self.checker.last());
            say(&format!("{name}: {what}; {:.1} s without a write; revision {revision}", gap.as_secs_f64()));
        }
        if self.workload.ledger.pages().broken.is_empty() {
            self.judge(Then::GoHome);
        }
        self.finish()
    }

    fn finish(mut self) -> Report {
        let ledger = Arc::clone(&self.workload.ledger);
        ledger.end();
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
        let mut pages = ledger.pages();
        self.report.revisions = self.checker.last();
        self.report.events = ledger.story().events;
        self.report.leases = pages.leases.len();
        self.report.operations = std::mem::take(&mut pages.counts);
        self.report.broken = std::mem::take(&mut pages.broken);
        if !self.report.broken.is_empty() {
            let kept = self.members.keep(&format!("slipway-store-{}", self.options.seed));
            let _ = std::fs::write(kept.join("violations.txt"), self.report.to_string());
            self.report.kept = Some(kept);
        }
        self.report
    }

    /// Every member does a write. Who falls by itself is started again, and accused unless it may.
    fn progress(&mut self, weak: Weak, limit: Duration) {
        let end = os::clock::now().after(limit);
        for workload in self.members.places() {
            self.asker.go(Members::address(workload));
            loop {
                self.raise(weak);
                let key = Key(u32::try_from(workload).unwrap_or(0));
                let ledger = Arc::clone(&self.workload.ledger);
                let outcome = ledger.ask(&mut self.asker, "put after a fault", Request::plain(Step::Put(key, 0)));
                if matches!(outcome, Outcome::Done(_)) {
                    break;
                }
                if os::clock::now() > end {
                    let name = self.members.list[workload].name.clone().unwrap_or_default();
                    let last = format!("the last answer: {outcome:?}; {}", self.asker.last());
                    let what = format!("{name} does no write {limit:?} after the fault has passed; {last}");
                    ledger.accuse(Promise::Live, what);
                    break;
                }
                os::clock::pause(Duration::from_millis(50));
            }
        }
    }

    /// Start again who ended without being asked.
    fn raise(&mut self, weak: Weak) {
        for (workload, how) in self.members.fallen() {
            let name = self.members.list[workload].name.clone().unwrap_or_default();
            if weak == Weak::None {
                self.workload.ledger.accuse(Promise::Live, format!("{name} ended by itself: {how}"));
            } else {
                say(&format!("{name} ended, {how}, and is started again"));
            }
            self.members.boot(workload);
        }
    }

    /// Hold everybody, let members and watchers catch up, and check all that was said since the last time.
    fn judge(&mut self, then: Then) {
        let ledger = Arc::clone(&self.workload.ledger);
        let closed = ledger.close();
        let places = self.members.places();
        let newest = self.read(places[0], Freshness::Linearizable, 0);
        for workload in places {
            // What each member holds by itself: the model says whether it is right, so that all are equal.
            self.read(workload, Freshness::Serializable, newest);
        }
        let operations = std::mem::take(&mut ledger.pages().operations);
        let told = |operation: &Operation| match &operation.outcome {
            Outcome::Done(reply) => Some(reply.revision),
            _ => None,
        };
        let until = operations.iter().filter_map(told).max().unwrap_or(0);
        let all_seen = || (ledger.story().seen_by_all() >= until).then_some(());
        if testkit::wait_for(CATCH_UP_MAX, all_seen).is_none() {
            let what = format!("the store is at {until}, and a watcher still at {}", ledger.story().seen_by_all());
            ledger.accuse(Promise::Watched, what);
        }
        let revisions = ledger.story().take(until);
        let leases = ledger.pages().leases.clone();
        let broken = self.checker.check(&revisions, operations, &leases);
        ledger.accuse_all(broken);
        if self.rng.chance(1, 3) {
            // All have seen it, and nobody asks for what was before. If it fails, nothing is lost.
            let _ = self.asker.call::<_, serde_json::Value>("/v3/kv/compaction", &json!({"revision": until}));
        }
        if then == Then::GoHome {
            ledger.end();
        }
        drop(closed);
    }

    /// Read everything from one member, until it knows `least`; gives the revision.
    fn read(&mut self, workload: usize, freshness: Freshness, least: u64) -> u64 {
        self.asker.go(Members::address(workload));
        let ledger = Arc::clone(&self.workload.ledger);
        let request = Request { freshness, ..Request::plain(Step::Read(Span { from: ALL.from, to: Key(u32::MAX) })) };
        let found =
            testkit::wait_for(CATCH_UP_MAX, || match ledger.ask(&mut self.asker, "last list", request.clone()) {
                Outcome::Done(reply) if reply.revision >= least => Some(reply.revision),
                _ => None,
            });
        found.unwrap_or_else(|| {
            let name = self.members.list[workload].name.clone().unwrap_or_default();
            ledger.accuse(Promise::Live, format!("{name} does not know revision {least} after {CATCH_UP_MAX:?}"));
            0
        })
    }
}

impl Options {
    /// The kinds of faults that will strike.
    fn faults(&self) -> Vec<Fault> {
        let all = Fault::ALL.into_iter().filter(|fault| self.maker == Maker::Slipway || fault.is_for_all());
        if self.only.is_empty() { all.collect() } else { self.only.clone() }
    }
}
