//! Chooses the port of an image's service from the sockets that its job opens.
//!
//! The candidates are ranked. The first is chosen as soon as it speaks HTTP, or as soon as it is open if it is the only one. Any other
//! is chosen at once only if all better ones speak another protocol. Otherwise the job must be idle for a while first, because many
//! programs open a port for metrics long before their main one.

use std::collections::BTreeMap;
use std::time::Duration;

use host_types::job::{CheckKind, JobSpec};
use host_types::listening::PRIVATE_PORTS;
use stdx::Instant;
use stdx::IntoTree as _;

use super::{Effect, Job, Phase, Protocol};
use crate::limits::{
    PORT_PROBES_MAX, PORT_SCAN_FIRST, PORT_SCAN_LONGEST, PORT_SETTLE, WRONG_PORT_CPU, WRONG_PORT_WAIT,
};

/// The ports that a job's service may have.
#[derive(Clone, Debug)]
pub(super) struct Candidates {
    /// Never empty, and the most likely first.
    ranked: Vec<u16>,
    any_port: bool,
    /// Whether earlier jobs have opened the only one.
    is_known: bool,
    /// The port that the health check connects to, unless it runs a command.
    checked: Option<u16>,
}

impl Candidates {
    pub(super) fn of(spec: &JobSpec) -> Option<Candidates> {
        let service = spec.service.as_ref()?;
        let image = spec.image.as_ref().filter(|image| !image.ports.is_empty())?;
        let checked = (!matches!(service.check.as_ref()?.kind, CheckKind::Exec { .. })).then_some(service.port);
        Some(Candidates {
            ranked: image.ports.clone(),
            any_port: image.any_port,
            is_known: image.is_port_known,
            checked,
        })
    }
}

/// The state of the search in one run.
#[derive(Clone, Debug)]
pub(super) struct Search {
    candidates: Candidates,
    /// The open ports, with the protocol of those that have responded.
    open: BTreeMap<u16, Option<Protocol>>,
    /// The time and the job's CPU time when it was last busy or its ports changed.
    quiet_since: (Instant, Duration),
    /// The time from which even a busy job gets the best port so far.
    last_call: Instant,
    /// The time of the next scan; `None` during one.
    due: Option<Instant>,
    pause: Duration,
    has_passed_check: bool,
}

impl Search {
    fn protocol(&self, port: u16) -> Option<Protocol> {
        self.open.get(&port).copied().flatten()
    }

    /// The open ports that could be chosen, best first.
    fn eligible(&self) -> impl Iterator<Item = u16> {
        let Candidates { ranked, any_port, .. } = &self.candidates;
        let others =
            self.open.keys().filter(move |port| *any_port && !ranked.contains(port) && !PRIVATE_PORTS.contains(port));
        ranked.iter().filter(|port| self.open.contains_key(port)).chain(others).copied()
    }

    /// The best port so far, and the time for which the job must be idle before it is chosen.
    fn best(&self) -> Option<(u16, Duration)> {
        let ranked = &self.candidates.ranked;
        let is_open = |port: &u16| self.open.contains_key(port);
        let wait = |ports: &[u16]| if ports.iter().all(is_open) { PORT_SETTLE } else { WRONG_PORT_WAIT };
        let is_http = |port: &u16| self.protocol(*port) == Some(Protocol::Http);
        if ranked.len() == 1 && is_open(&ranked[0]) {
            return Some((ranked[0], Duration::ZERO));
        }
        if let Some(at) = ranked.iter().position(is_http) {
            let is_certain = ranked[..at].iter().all(|port| self.protocol(*port) == Some(Protocol::Other));
            return Some((ranked[at], if is_certain { Duration::ZERO } else { wait(&ranked[..at]) }));
        }
        match Vec::from_iter(self.eligible().filter(is_http)).as_slice() {
            [only] => Some((*only, PORT_SETTLE)),
            // A TCP route can still use it.
            _ => is_open(&ranked[0]).then(|| (ranked[0], wait(ranked))),
        }
    }
}

impl Job {
    /// The port that was chosen for this run.
    #[must_use]
    pub fn chosen_port(&self) -> Option<u16> {
        self.record.port
    }

    fn active_search(&self) -> Option<&Search> {
        self.search.as_ref().filter(|_| matches!(self.phase, Phase::Checking { .. }))
    }

    pub(super) fn begin_search(&mut self, now: Instant, start_timeout: Duration) {
        self.search = self.facts.candidates.clone().filter(|_| self.record.port.is_none()).map(|candidates| Search {
            candidates,
            open: BTreeMap::new(),
            quiet_since: (now, Duration::ZERO),
            last_call: now.after(start_timeout / 4 * 3),
            due: Some(now.after(PORT_SCAN_FIRST)),
            pause: PORT_SCAN_FIRST,
            has_passed_check: false,
        });
    }

    /// Whether the job listens on a port that will be chosen unless a better one opens, or is known to open one.
    pub(super) fn has_usable_port(&self) -> bool {
        self.active_search().is_some_and(|search| search.candidates.is_known || search.best().is_some())
    }

    pub(super) fn scan_due(&self) -> Option<Instant> {
        self.active_search()?.due
    }

    pub(super) fn scan(&mut self, effects: &mut Vec<Effect>) {
        let Some(search) = &mut self.search else { return };
        search.due = None;
        let probe = search.eligible().filter(|port| search.protocol(*port).is_none()).take(PORT_PROBES_MAX).collect();
        effects.push(Effect::ScanPorts { run: self.record.run, probe });
    }

    pub(super) fn scanned(
        &mut self,
        now: Instant,
        found: BTreeMap<u16, Option<Protocol>>,
        cpu: Duration,
        effects: &mut Vec<Effect>,
    ) {
        let (Some(search), Phase::Checking { .. }) = (&mut self.search, &self.phase) else { return };
        let has_changed = !found.keys().eq(search.open.keys());
        search.open = found.into_iter().map(|(port, protocol)| (port, protocol.or(search.protocol(port)))).into_map();
        if has_changed || cpu.saturating_sub(search.quiet_since.1) > WRONG_PORT_CPU {
            search.quiet_since = (now, cpu);
        }
        search.pause = if has_changed { PORT_SCAN_FIRST } else { (search.pause * 2).min(PORT_SCAN_LONGEST) };
        search.due = Some(now.after(search.pause));
        if let Some((port, wait)) = search.best()
            && (now.since(search.quiet_since.0) >= wait || now >= search.last_call)
        {
            self.choose(now, port, effects);
        }
    }

    /// The health check passes. That is enough only if no port is left to choose.
    pub(super) fn check_passed(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        let Some(search) = &mut self.search else { return self.healthy(now, effects) };
        search.has_passed_check = true;
        match (search.candidates.ranked.as_slice(), search.candidates.checked) {
            (&[only], Some(checked)) if only == checked => self.choose(now, only, effects),
            (ranked, _) => {
                self.last_check = format!("the check passes, but the job does not listen on 0.0.0.0:{}", ranked[0])
            }
        }
    }

    pub(super) fn check_failed(&mut self) {
        if let Some(search) = &mut self.search {
            search.has_passed_check = false;
        }
    }

    fn choose(&mut self, now: Instant, port: u16, effects: &mut Vec<Effect>) {
        let Some(search) = self.search.take() else { return };
        self.record.port = Some(port);
        self.persist(effects);
        if search.candidates.checked.is_some_and(|checked| checked != port) {
            self.watch_health(effects);
        } else if search.has_passed_check {
            self.healthy(now, effects);
        }
    }
}
