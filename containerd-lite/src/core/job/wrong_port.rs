//! Detects a starting job that listens on the wrong port or address and will never pass its health check.
//!
//! Listening elsewhere is not enough evidence: many programs open a metrics or debug port, then load for a minute
//! before opening the main one. Loading uses CPU, so the timer runs only while the job is idle and its listening
//! sockets are unchanged.

use std::time::Duration;

use host_types::Fault;
use stdx::Instant;

use super::{Effect, Job, Phase};
use crate::limits::{WRONG_PORT_CPU, WRONG_PORT_WAIT};

/// The period for which a job has been idle on the wrong port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct WrongPort {
    fault: String,
    since: Instant,
    cpu: Duration,
}

impl Job {
    /// Handle a poll of the job's sockets: the problem found, if any, and the job's CPU time.
    pub(super) fn looked(&mut self, now: Instant, fault: Option<String>, cpu: Duration, effects: &mut Vec<Effect>) {
        let (Some(fault), Phase::Checking { .. }) = (fault.filter(|_| !self.has_usable_port()), &self.phase) else {
            self.wrong_port = None;
            return;
        };
        match &self.wrong_port {
            Some(wrong_port) if wrong_port.fault == fault && cpu.saturating_sub(wrong_port.cpu) <= WRONG_PORT_CPU => {
                if now.since(wrong_port.since) >= WRONG_PORT_WAIT {
                    let reason = format!("did not pass its health check{fault}");
                    self.doom(now, Fault::WrongPort.stamp(&reason), effects);
                }
            }
            _ => self.wrong_port = Some(WrongPort { fault, since: now, cpu }),
        }
    }
}
