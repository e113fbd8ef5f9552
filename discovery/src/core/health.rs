//! The health state machine of a job. It is pure: the shell runs the probes and reports their results.
//!
//! ```text
//!  Starting --passed--> Healthy --threshold failures in a row--> Unhealthy --passed--> Healthy
//!      `----start_timeout without a pass----> Failed (for good)
//! ```
//! The script tests in `tests/scripts/health_*.txt` cover each edge.

use core::time::Duration;

use host_types::job::{CheckKind, HealthCheck};
use stdx::{Instant, Machine};

/// The first probe comes at once. The pauses then grow by a 32nd, so a start is seen at most about that much late.
const START_PAUSE_FIRST: Duration = Duration::from_millis(2);

/// The first pause of a check that starts a program. Its pauses double.
const START_PAUSE_FIRST_EXEC: Duration = Duration::from_millis(10);

/// Maximum delay between startup probes, so that a slow start is still detected promptly.
const START_PAUSE_MAX: Duration = Duration::from_millis(100);

/// The same for a check that starts a program, which would otherwise compete with the starting job for its CPU.
const START_PAUSE_MAX_EXEC: Duration = Duration::from_millis(500);

/// Maximum delay between the probes of an unhealthy job. With a long interval it would be replaced before its recovery is seen.
const RECOVERY_PAUSE_MAX: Duration = Duration::from_secs(5);

/// Probes of healthy jobs are moved forward to a multiple of this, so that an idle host wakes up once for all of them.
const BATCH_MS: u64 = 1_000;

/// Minimum probe interval of a check.
const INTERVAL_MIN: Duration = Duration::from_millis(10);

/// Input events of the health machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A probe passed.
    Passed {
        /// The probe's number.
        number: u64,
    },
    /// A probe failed or took too long.
    Failed {
        /// The probe's number.
        number: u64,
        /// Reason for the failure.
        reason: String,
    },
    /// A timer tick.
    Tick,
}

/// Actions for the shell.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Run a probe and report the result.
    Probe {
        /// The probe's number, to be returned with the result.
        number: u64,
        /// Timeout of the probe.
        timeout: Duration,
    },
    /// The job became healthy, for the first time or again.
    Healthy,
    /// The job became unhealthy.
    Unhealthy {
        /// Why the last probe failed.
        reason: String,
    },
    /// The job did not become healthy within its start timeout. Probing stops.
    StartFailed {
        /// Why the last probe failed.
        reason: String,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum State {
    Starting { until: Instant, pause: Duration },
    Healthy { failures: u32 },
    Unhealthy,
    Failed,
}

/// The health of one job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HealthMachine {
    interval: Duration,
    timeout: Duration,
    threshold: u32,
    is_exec: bool,
    /// Whether its probes are aligned with those of other jobs. Programs are not, because they would compete for the CPU.
    is_batched: bool,
    state: State,
    /// Counts probes, so that a late result of an abandoned one is known.
    number: u64,
    /// Whether the probe of that number is under way.
    probing: bool,
    /// When the next probe is due, if none is under way.
    next: Instant,
    last_failure: String,
}

impl HealthMachine {
    /// Creates the machine for a job that is starting.
    #[must_use]
    pub fn new(now: Instant, check: &HealthCheck) -> HealthMachine {
        let start = Duration::from_millis(check.start_timeout_ms);
        let is_exec = matches!(check.kind, CheckKind::Exec { .. });
        HealthMachine {
            interval: Duration::from_millis(check.interval_ms).max(INTERVAL_MIN),
            timeout: Duration::from_millis(check.timeout_ms).max(INTERVAL_MIN),
            threshold: check.threshold.max(1),
            is_exec,
            is_batched: !is_exec && check.interval_ms > 0 && check.interval_ms.is_multiple_of(BATCH_MS),
            state: State::Starting {
                until: now.after(start),
                pause: if is_exec { START_PAUSE_FIRST_EXEC } else { START_PAUSE_FIRST },
            },
            number: 0,
            probing: false,
            next: now,
            last_failure: "it has not responded yet".to_owned(),
        }
    }

    /// Creates the machine for a job that was healthy before this program started. It stays healthy until probes fail.
    #[must_use]
    pub fn known_healthy(now: Instant, check: &HealthCheck) -> HealthMachine {
        HealthMachine { state: State::Healthy { failures: 0 }, ..HealthMachine::new(now, check) }
    }

    fn passed(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        let was_healthy = matches!(self.state, State::Healthy { .. });
        self.state = State::Healthy { failures: 0 };
        self.next = now.after(self.interval);
        if was_healthy && self.is_batched {
            self.next = Instant::from_millis(self.next.millis() / BATCH_MS * BATCH_MS);
        }
        if !was_healthy {
            effects.push(Effect::Healthy);
        }
    }

    fn failed(&mut self, now: Instant, reason: String, effects: &mut Vec<Effect>) {
        self.next = now.after(self.interval);
        match &mut self.state {
            State::Starting { pause, .. } => {
                // Failures do not count until the start timeout has passed.
                self.next = now.after(*pause);
                let next = if self.is_exec {
                    (*pause * 2).min(START_PAUSE_MAX_EXEC)
                } else {
                    (*pause * 33 / 32).min(START_PAUSE_MAX)
                };
                *pause = next.min(self.interval);
            }
            State::Healthy { failures } => {
                *failures += 1;
                if *failures >= self.threshold {
                    self.state = State::Unhealthy;
                    effects.push(Effect::Unhealthy { reason: reason.clone() });
                }
            }
            State::Unhealthy | State::Failed => {}
        }
        if self.state == State::Unhealthy {
            self.next = now.after(self.interval.min(RECOVERY_PAUSE_MAX));
        }
        self.last_failure = reason;
    }

    fn tick(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        match self.state {
            State::Failed => return,
            State::Starting { until, .. } if now >= until => {
                self.state = State::Failed;
                effects.push(Effect::StartFailed { reason: self.last_failure.clone() });
                return;
            }
            _ => {}
        }
        if !self.probing && now >= self.next {
            self.number += 1;
            self.probing = true;
            effects.push(Effect::Probe { number: self.number, timeout: self.timeout });
        }
    }
}

impl Machine for HealthMachine {
    type Event = Event;
    type Effect = Effect;

    fn handle(&mut self, now: Instant, event: Event, effects: &mut Vec<Effect>) {
        let number = match &event {
            Event::Passed { number } | Event::Failed { number, .. } => Some(*number),
            Event::Tick => None,
        };
        // Results are ignored after a start failure, and for any probe but the current one.
        let expected = self.probing && number == Some(self.number) && self.state != State::Failed;
        match event {
            Event::Tick => self.tick(now, effects),
            Event::Passed { .. } if expected => {
                self.probing = false;
                self.passed(now, effects);
            }
            Event::Failed { reason, .. } if expected => {
                self.probing = false;
                self.failed(now, reason, effects);
            }
            Event::Passed { .. } | Event::Failed { .. } => {}
        }
    }

    fn deadline(&self) -> Option<Instant> {
        let next = (!self.probing).then_some(self.next);
        match self.state {
            State::Failed => None,
            State::Starting { until, .. } => Some(next.map_or(until, |next| next.min(until))),
            State::Healthy { .. } | State::Unhealthy => next,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Run the next probe with this result, and return the time until the one after it.
    fn probe(machine: &mut HealthMachine, passes: bool) -> Duration {
        let now = machine.deadline().unwrap();
        machine.handle(now, Event::Tick, &mut Vec::new());
        let number = machine.number;
        let result = if passes { Event::Passed { number } } else { Event::Failed { number, reason: String::new() } };
        machine.handle(now, result, &mut Vec::new());
        machine.deadline().unwrap().since(now)
    }

    #[test]
    fn start_is_seen_at_most_a_32nd_late() {
        let mut machine = HealthMachine::new(Instant::START, &HealthCheck::new(CheckKind::Tcp));
        let mut elapsed = Duration::ZERO;
        for _ in 0..150 {
            let pause = probe(&mut machine, false);
            assert!(pause <= (START_PAUSE_FIRST + elapsed / 32).min(START_PAUSE_MAX), "{pause:?} after {elapsed:?}");
            elapsed += pause;
        }
        assert_eq!(probe(&mut machine, false), START_PAUSE_MAX);
    }

    #[test]
    fn long_interval_delays_neither_the_start_nor_the_recovery() {
        let check =
            HealthCheck { interval_ms: 30_000, threshold: 2, ..HealthCheck::new(CheckKind::Exec { args: Vec::new() }) };
        let mut machine = HealthMachine::new(Instant::START, &check);
        assert_eq!((0..20).map(|_| probe(&mut machine, false)).max(), Some(START_PAUSE_MAX_EXEC));
        assert_eq!(
            [true, false, false, false, true].map(|passes| probe(&mut machine, passes).as_secs()),
            [30, 30, 5, 5, 30]
        );
    }
}
