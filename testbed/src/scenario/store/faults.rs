//! The faults. Each strikes, lasts for a while, and leaves it to [`Torture::heal`] to end it.

use std::collections::BTreeMap;
use std::time::Duration;

use nix::sys::signal::Signal;
use serde_json::{Value, json};

use super::{PROGRESS_MAX, REJOIN_MAX, Torture};
use crate::disk;
use crate::store::detour::Detour;
use crate::store::history::{Key, Outcome};
use crate::store::history::{Promise, Request, Span, Step};
use crate::store::lan::Weather;
use crate::store::members::{Maker, Members};

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// kill -9 of one member.
    Kill,
    /// kill -9 of a majority at once.
    Majority,
    /// kill -9 of all at once.
    All,
    /// SIGSTOP for a while.
    Stop,
    /// The network is cut, in one way of many.
    Part,
    /// Packets get lost.
    Loss,
    /// Links between members are slow.
    Slow,
    /// One after the other ends in good order and comes back.
    Rolling,
    /// A write was under way when the power went: the log has half a frame at its end.
    Torn,
    /// A bit of a synced frame has changed.
    Flip,
    /// The folder is gone.
    Wipe,
    /// Disks are full.
    Full,
    /// Leadership is handed on.
    Transfer,
    /// A member is removed, and a new one joins.
    Replace,
    /// The monotonic clock has jumped.
    Clock,
}

/// Who may end by itself after a fault, to be started again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Weak {
    /// Nobody.
    None,
    /// The member that was hit.
    One,
}

impl Fault {
    /// Every kind.
    pub const ALL: [Fault; 15] = [
        Fault::Kill,
        Fault::Majority,
        Fault::All,
        Fault::Stop,
        Fault::Part,
        Fault::Loss,
        Fault::Slow,
        Fault::Rolling,
        Fault::Torn,
        Fault::Flip,
        Fault::Wipe,
        Fault::Full,
        Fault::Transfer,
        Fault::Replace,
        Fault::Clock,
    ];

    /// Its name on the command line.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Fault::Kill => "kill",
            Fault::Majority => "majority",
            Fault::All => "all",
            Fault::Stop => "stop",
            Fault::Part => "part",
            Fault::Loss => "loss",
            Fault::Slow => "slow",
            Fault::Rolling => "rolling",
            Fault::Torn => "torn",
            Fault::Flip => "flip",
            Fault::Wipe => "wipe",
            Fault::Full => "full",
            Fault::Transfer => "transfer",
            Fault::Replace => "replace",
            Fault::Clock => "clock",
        }
    }

    /// The fault of that name.
    #[must_use]
    pub fn parse(name: &str) -> Option<Fault> {
        Fault::ALL.into_iter().find(|fault| fault.name() == name)
    }

    /// Whether every store must stand it. The rest is about our files, and what ours promises beyond etcd.
    pub(super) const fn is_for_all(self) -> bool {
        !matches!(self, Fault::Torn | Fault::Flip | Fault::Wipe | Fault::Full)
    }

    /// Whether some packets may get lost besides. What changes members one by one has its time limits without that.
    const fn is_outage(self) -> bool {
        matches!(self, Fault::Kill | Fault::Majority | Fault::All | Fault::Stop | Fault::Part | Fault::Transfer)
    }

    pub(super) const fn weak(self) -> Weak {
        if matches!(self, Fault::Flip | Fault::Wipe | Fault::Replace) { Weak::One } else { Weak::None }
    }
}

impl Torture {
    /// Do it, and say what was done.
    pub(super) fn strike(&mut self, fault: Fault) -> String {
        // Who fell in peace is noticed before it would be killed anyway.
        self.raise(Weak::None);
        if fault.weak() == Weak::One {
            self.wait_for_voters();
        }
        let places = self.members.places();
        if fault.is_outage() && self.options.faults().contains(&Fault::Loss) && self.rng.chance(1, 4) {
            self.drizzle = places.iter().map(|place| (*place, 3)).collect();
            self.set(Weather::default());
        }
        let one = places[self.rng.index(places.len())];
        let name = self.members.list[one].name.clone().unwrap_or_default();
        match fault {
            Fault::Kill => self.kill(vec![one]),
            Fault::Majority => self.kill(places[..=places.len() / 2].to_vec()),
            Fault::All => self.kill(places),
            Fault::Stop => self.stop(one),
            Fault::Part => self.part(one),
            Fault::Loss => {
                let percent = u8::try_from(5 + self.rng.below(30)).unwrap_or(5);
                self.drizzle = places.into_iter().map(|place| (place, percent)).collect();
                self.set(Weather::default());
                self.last(3, 8);
                format!("{percent} % of all packets")
            }
            Fault::Slow => self.slow(one),
            Fault::Rolling => self.roll(),
            Fault::Torn => {
                self.members.kill(one);
                disk::tear(&self.members.data_dir(one), &mut self.rng)
                    .map_or_else(|why| why, |how| format!("{name}, {how}"))
            }
            Fault::Flip => {
                self.members.kill(one);
                disk::flip(&self.members.data_dir(one), &mut self.rng)
                    .map_or_else(|why| why, |how| format!("{name}, {how}"))
            }
            Fault::Wipe => {
                self.members.kill(one);
                self.members.clear(one);
                self.last(0, 3);
                format!("{name} has lost its folder")
            }
            Fault::Full => self.fill(),
            Fault::Transfer => self.transfer(),
            Fault::Replace => self.replace(one, &name),
            Fault::Clock => {
                self.members.kill(one);
                self.members.list[one].ahead = self.rng.below(10_000_000);
                format!("{name} is ahead by {} s", self.members.list[one].ahead)
            }
        }
    }

    /// Whoever takes a member or its data away for good waits until all others vote: of two voters none may be lost.
    fn wait_for_voters(&mut self) {
        if self.options.maker != Maker::Slipway {
            return;
        }
        let all_vote = testkit::wait_for(REJOIN_MAX, || {
            let list: Value = self.asker.call("/v3/cluster/member/list", &json!({})).ok()?;
            let members = list["members"].as_array()?;
            let votes = |member: &&Value| member["isLearner"] != true;
            (members.iter().filter(votes).count() >= 3).then_some(())
        });
        if all_vote.is_none() {
            self.workload.ledger.accuse(Promise::Live, format!("there are not three voters after {REJOIN_MAX:?}"));
        }
    }

    /// End whatever is wrong from outside.
    pub(super) fn heal(&mut self) {
        self.detour = None;
        self.drizzle.clear();
        self.set(Weather::default());
        for place in self.members.places() {
            let _ = std::fs::remove_file(disk::ballast(&self.members.path(place)));
            self.members.signal(place, Signal::SIGCONT);
            if !self.members.runs(place) {
                self.members.boot(place);
            }
        }
    }

    /// Change the network, in which packets may get lost besides.
    fn set(&self, weather: Weather) {
        self.members.lan.set(&Weather { loss: self.drizzle.clone(), ..weather });
    }

    /// Let it last between so many seconds.
    pub(super) fn last(&mut self, least: u64, most: u64) {
        os::clock::pause(Duration::from_millis(least * 1_000 + self.rng.below((most - least) * 1_000)));
    }

    fn kill(&mut self, places: Vec<usize>) -> String {
        // All are hit before the first is waited for: at once means at once.
        for place in &places {
            self.members.signal(*place, Signal::SIGKILL);
        }
        for place in &places {
            self.members.kill(*place);
        }
        self.last(0, 4);
        format!("{} members", places.len())
    }

    fn stop(&mut self, one: usize) -> String {
        // Often the leader: it wakes up with old beliefs.
        let place = self.leader().filter(|_| self.rng.chance(1, 2)).unwrap_or(one);
        self.members.signal(place, Signal::SIGSTOP);
        self.last(1, 7);
        self.members.list[place].name.clone().unwrap_or_default()
    }

    fn part(&mut self, one: usize) -> String {
        let places = self.members.places();
        let one = self.leader().filter(|_| self.rng.chance(1, 2)).unwrap_or(one);
        let others: Vec<usize> = places.iter().copied().filter(|place| *place != one).collect();
        let other = others[self.rng.index(others.len())];
        let mut weather = Weather::default();
        let what = match self.rng.below(6) {
            0 => {
                weather.cut = others.iter().flat_map(|other| [(one, *other), (*other, one)]).collect();
                "one is alone, with clients"
            }
            1 => {
                weather.deaf.insert(one);
                "one hears nobody"
            }
            2 => {
                weather.cut = others.iter().map(|other| (one, *other)).collect();
                "no member hears one, which hears all"
            }
            3 => {
                weather.cut = others.iter().map(|other| (*other, one)).collect();
                "one hears no member, and all hear it"
            }
            4 => {
                weather.cut = [(one, other), (other, one)].into();
                "two do not hear each other"
            }
            _ => {
                let mut side = |place: &usize| *place == one || *place != other && self.rng.chance(1, 2);
                let side: Vec<bool> = places.iter().map(&mut side).collect();
                for (at, from) in places.iter().enumerate() {
                    let apart = places.iter().enumerate().filter(|(to, _)| side[at] != side[*to]);
                    weather.cut.extend(apart.map(|(_, to)| (*from, *to)));
                }
                "two sides"
            }
        };
        self.set(weather);
        self.last(2, 9);
        what.to_owned()
    }

    /// One member's links are slow, or all are, each in its own measure.
    fn slow(&mut self, one: usize) -> String {
        let places = self.members.places();
        let all = self.rng.chance(1, 2);
        let mut delays = BTreeMap::new();
        for from in &places {
            for to in places.iter().filter(|to| *to != from && (all || one == **to || one == *from)) {
                delays.insert((*from, *to), Duration::from_millis(5 + self.rng.below(250)));
            }
        }
        self.detour = Some(Detour::start(&self.members.lan, &delays));
        self.last(3, 9);
        format!("{} links", delays.len())
    }

    fn roll(&mut self) -> String {
        let places = self.members.places();
        for place in &places {
            let name = self.members.list[*place].name.clone().unwrap_or_default();
            let status = self.members.end(*place);
            // etcd waits for its watchers, for ever if they do not leave, and then ends by the signal that it was sent.
            if self.options.maker == Maker::Slipway && !status.is_some_and(|status| status.success()) {
                let what = format!("{name} did not end in good order: {status:?}");
                self.workload.ledger.accuse(Promise::Live, what);
            }
            self.members.boot(*place);
            self.progress(Weak::None, PROGRESS_MAX);
        }
        format!("{} members", places.len())
    }

    /// Fill one small disk, or all there are. What frees space must go through.
    fn fill(&mut self) -> String {
        let mut small: Vec<usize> = self.members.places().into_iter().filter(|place| place % 2 == 0).collect();
        if self.rng.chance(1, 2) {
            small.truncate(1);
        }
        for place in &small {
            disk::fill(&self.members.path(*place));
        }
        self.last(1, 4);
        for key in 0..10 {
            let request = Request::plain(Step::Delete(Span::one(Key(key))));
            let ledger = std::sync::Arc::clone(&self.workload.ledger);
            let done = testkit::wait_for(PROGRESS_MAX, || {
                let address = ledger.pick(&mut self.rng);
                self.asker.go(address);
                let outcome = ledger.ask(&mut self.asker, "delete on full disks", request.clone());
                matches!(outcome, Outcome::Done(_)).then_some(())
            });
            if done.is_none() {
                ledger.accuse(Promise::Live, format!("with {} full disks nothing can be deleted", small.len()));
                break;
            }
        }
        format!("{} disks", small.len())
    }

    /// The member's own number, and the leader's as it knows it.
    fn status(&mut self, place: usize) -> Option<(Value, Value)> {
        self.asker.go(Members::address(place));
        let status: Value = self.asker.call("/v3/maintenance/status", &json!({})).ok()?;
        Some((status["header"]["member_id"].clone(), status["leader"].clone()))
    }

    /// The place of a member that takes itself for the leader.
    fn leader(&mut self) -> Option<usize> {
        let places = self.members.places();
        places.into_iter().find(|place| self.status(*place).is_some_and(|(own, leader)| own == leader))
    }

    fn transfer(&mut self) -> String {
        let mut done = 0;
        for _ in 0..5 {
            let places = self.members.places();
            let target = places[self.rng.index(places.len())];
            if let (Some((id, _)), Some(leader)) = (self.status(target), self.leader()) {
                self.asker.go(Members::address(leader));
                let request = json!({"targetID": id});
                done += u32::from(self.asker.call::<_, Value>("/v3/maintenance/transfer-leadership", &request).is_ok());
            }
            self.last(0, 1);
        }
        format!("{done} times")
    }

    fn replace(&mut self, old: usize, name: &str) -> String {
        let Some(free) = self.members.free_place() else { return "no place is free".to_owned() };
        let others: Vec<usize> = self.members.places().into_iter().filter(|place| *place != old).collect();
        let removed = testkit::wait_for(REJOIN_MAX, || {
            self.asker.go(Members::address(others[self.rng.index(others.len())]));
            let list: Value = self.asker.call("/v3/cluster/member/list", &json!({})).ok()?;
            let Some(member) = list["members"].as_array()?.iter().find(|member| member["name"] == name) else {
                return Some(());
            };
            let _ = self.asker.call::<_, Value>("/v3/cluster/member/remove", &json!({"ID": member["ID"]}));
            None
        });
        if removed.is_none() {
            self.workload.ledger.accuse(Promise::Live, format!("{name} cannot be removed"));
            return "not done".to_owned();
        }
        self.last(0, 2);
        self.members.kill(old);
        self.members.list[old].name = None;
        if self.options.maker != Maker::Slipway && !self.announce(free, &others) {
            return format!("{name} is gone, and no new one may come");
        }
        self.members.join(free);
        self.workload.ledger.set_members(self.members.places().into_iter().map(Members::address).collect());
        format!("{name} by {}", self.members.list[free].name.clone().unwrap_or_default())
    }

    /// etcd's members must be told of a new one before it starts.
    fn announce(&mut self, free: usize, others: &[usize]) -> bool {
        let url = Members::peer_url(free);
        let known = testkit::wait_for(REJOIN_MAX, || {
            self.asker.go(Members::address(others[self.rng.index(others.len())]));
            let list: Value = self.asker.call("/v3/cluster/member/list", &json!({})).ok()?;
            if list["members"].as_array()?.iter().any(|member| member["peerURLs"][0] == url.as_str()) {
                return Some(());
            }
            let _ = self.asker.call::<_, Value>("/v3/cluster/member/add", &json!({"peerURLs": [url]}));
            None
        });
        known.is_some()
    }
}
