//! Random bad states, in each of which "If lost" is read before the host that it names loses its power.

use std::process::{Child, Stdio};
use std::time::Duration;

use stdx::Rng;

use super::{Life, ordinary};
use crate::say;
use crate::scenario::failover::busy::Busy;

/// The states. Each befalls one datastore, or the host of one of its members.
pub const STATES: [&str; 6] = ["lagging", "joining", "failed", "full", "awkward", "busy"];

/// Fewer than on a host with cores of its own, because they slow down all test hosts.
const BUSY_PER_CORE: usize = 2;

/// The parts of a state that must be ended after the loss.
#[derive(Debug, Default)]
struct Held {
    command: Option<Child>,
    busy: Option<Busy>,
    /// The host and the id of a job that is frozen.
    paused: Option<(usize, String)>,
}

impl Life {
    /// Enter a state with the datastore at `at`, or with the member at `place` in its chain.
    fn enter(&self, state: &str, at: usize, place: usize) -> Held {
        let (subject, host) = (&self.subjects[at], &self.hosts.hosts[0]);
        let member_host = subject.host_of(&self.hosts, place);
        let mut held = Held::default();
        match state {
            "lagging" => ordinary::flood(subject, host),
            "awkward" => {
                ordinary::prepare(subject, host);
                ordinary::change(subject, host);
            }
            "joining" => {
                subject.run(host, &["set", "plan=single"]);
                let mut command = subject.command(host, &["set", "plan=standard"]);
                held.command = Some(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
                subject.database.until(host, |view| view.wanted.seats.len() == 3);
            }
            "failed" => {
                let view = subject.settled(host);
                let is_there = |slot: &u8| self.hosts.place(view.wanted.seats[slot].host.as_str()) == member_host;
                let job = view.members.iter().find(|(slot, _)| is_there(slot)).unwrap().1.job.to_string();
                let _ = self.hosts.hosts[member_host].slipway(&["host", "pause", &job]).ok();
                subject.database.until(host, |view| view.members.len() < 3);
                held.paused = Some((member_host, job));
            }
            "full" => {
                self.hosts.fill_disk(member_host).unwrap();
                subject.database.until(host, |view| view.members.values().any(|member| member.report.full));
            }
            "busy" => held.busy = Some(Busy::start(&self.hosts.hosts[member_host], BUSY_PER_CORE)),
            other => panic!("there is no state {other}: {STATES:?}"),
        }
        held
    }

    /// Go through random states of the given kinds. The estimates of all datastores are compared in each.
    pub fn random_states(&mut self, count: usize, states: &[&str], seed: u64) {
        let mut rng = Rng::new(seed);
        for number in 1..=count {
            let (state, at, place) = (states[rng.index(states.len())], rng.index(self.subjects.len()), rng.index(3));
            let label = format!("{number} {state} {} {place}", self.subjects[at].kind.as_str());
            say(&label);
            let mut held = self.enter(state, at, place);
            os::clock::pause(Duration::from_millis(rng.below(6_000)));
            let struck = self.hosts.place(self.subjects[at].if_lost(&self.hosts.hosts[0]).host.as_str());
            let outage = self.strike(struck);
            held.busy = None;
            if let Some((host, job)) = held.paused.filter(|(host, _)| *host != struck) {
                // Its host may have replaced it.
                let _ = self.hosts.hosts[host].slipway(&["host", "resume", &job]);
            }
            self.mend(outage, &label, |_| true);
            held.command.iter_mut().for_each(|command| drop(command.wait()));
            if ["lagging", "awkward"].contains(&state) {
                ordinary::remove(&self.subjects[at], &self.hosts.hosts[0]);
            }
        }
    }
}
