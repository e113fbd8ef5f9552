//! Decides when a web job without a configured health check is up.
//!
//! An open port says little: gunicorn opens its port before it loads the app, and a proxy before the app behind it has started. So
//! the job must answer a request. An answer that is not good is compared with that of another job of the service, because it may be
//! normal for this app. A job fails here only if another release does better; in all other cases it is up in the end, and its status
//! has the answer.

use std::time::Duration;

use host_types::Fault;
use host_types::readiness::{Answer, FirstAnswer};
use stdx::Instant;

use super::{Effect, Job, Phase, Response};
use crate::limits::{
    ERROR_GRACE, FIRST_REQUEST_PAUSE_FIRST, FIRST_REQUEST_PAUSE_MAX, FIRST_REQUEST_TIMEOUT, WRONG_PORT_CPU,
};

/// The answer of another job of the service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Peer {
    /// Its answer to the same request.
    pub answer: Answer,
    /// Whether it runs another release.
    pub is_other_release: bool,
}

/// The requests of one run.
#[derive(Clone, Debug)]
pub(super) struct Requests {
    /// The end of the start timeout.
    last_call: Instant,
    /// The time of the next request; `None` during one.
    due: Option<Instant>,
    pause: Duration,
    timeout: Duration,
    has_compared: bool,
    peer: Option<Peer>,
    /// The last answer, and the time since which the job has given it.
    last: Option<(Answer, Instant)>,
    /// The time and the job's CPU time when it was last busy.
    quiet_since: Option<(Instant, Duration)>,
}

/// How long a job has been tried.
#[derive(Clone, Copy, Debug, Default)]
struct Waited {
    /// It has given this answer for [`ERROR_GRACE`].
    is_repeated: bool,
    /// It has used next to no CPU time for [`FIRST_REQUEST_TIMEOUT`], so it is not loading.
    is_idle: bool,
    /// Its start timeout has passed.
    is_over: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Up,
    Again,
    Failed,
}

fn judge(answer: Answer, peer: Option<Peer>, waited: Waited) -> Verdict {
    let peer_is = |test: fn(Answer) -> bool| peer.is_some_and(|peer| test(peer.answer));
    let was = |test: fn(Answer) -> bool| peer.is_some_and(|peer| peer.is_other_release && test(peer.answer));
    let when = |has_waited, fails| match (has_waited || waited.is_over, fails) {
        (false, _) => Verdict::Again,
        (true, false) => Verdict::Up,
        (true, true) => Verdict::Failed,
    };
    match answer {
        Answer::Status(..500) | Answer::Maintenance | Answer::NotHttp => Verdict::Up,
        // An app that is starting or in maintenance; only time tells which.
        Answer::Status(503) => when(peer_is(|other| other == Answer::Status(503)), false),
        Answer::Status(_) if was(Answer::is_good) => when(waited.is_repeated, true),
        Answer::Status(_) => Verdict::Up,
        Answer::Gateway(_) => when(false, was(|other| other.is_http() && !matches!(other, Answer::Gateway(_)))),
        Answer::Nothing if peer_is(Answer::is_http) => when(false, was(Answer::is_http)),
        // Its protocol may ignore what it does not understand.
        Answer::Nothing => when(waited.is_idle, false),
    }
}

impl Job {
    /// The answer with which this run came up.
    #[must_use]
    pub fn first_answer(&self) -> Option<FirstAnswer> {
        self.first_answer
    }

    pub(super) fn must_answer(&self) -> bool {
        self.facts.first_request.is_some() && self.first_answer.is_none() && !self.record.announced
    }

    /// Send the first request, unless that has been done.
    pub(super) fn begin_requests(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        if self.requests.is_some() {
            return;
        }
        // A job that opens its port at the last moment still gets one whole attempt.
        let start_timeout = self.started.unwrap_or(now).after(self.facts.check.unwrap_or_default());
        let last_call = start_timeout.max(now.after(FIRST_REQUEST_TIMEOUT));
        self.phase = Phase::Checking { until: last_call.after(FIRST_REQUEST_TIMEOUT * 4) };
        self.requests = Some(Requests {
            last_call,
            due: None,
            pause: FIRST_REQUEST_PAUSE_FIRST,
            timeout: FIRST_REQUEST_TIMEOUT,
            has_compared: false,
            peer: None,
            last: None,
            quiet_since: None,
        });
        self.request(now, effects);
    }

    pub(super) fn request_due(&self) -> Option<Instant> {
        self.requests.as_ref()?.due
    }

    pub(super) fn request(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        let Some(requests) = &mut self.requests else { return };
        requests.due = None;
        let timeout = requests.timeout.min(requests.last_call.since(now).max(FIRST_REQUEST_TIMEOUT));
        effects.push(Effect::Request { run: self.record.run, timeout, compares: !requests.has_compared });
    }

    pub(super) fn responded(&mut self, now: Instant, response: Response, effects: &mut Vec<Effect>) {
        let (Some(requests), Phase::Checking { .. }) = (&mut self.requests, &self.phase) else { return };
        let Response { answer, peer, took, cpu: [cpu_before, cpu] } = response;
        if !std::mem::replace(&mut requests.has_compared, true) {
            requests.peer = peer;
        }
        let since = requests.last.filter(|(last, _)| *last == answer).map_or(now, |(_, since)| since);
        requests.last = Some((answer, since));
        let quiet = requests.quiet_since.unwrap_or((now, cpu_before));
        let is_quiet = cpu.saturating_sub(quiet.1) <= WRONG_PORT_CPU;
        requests.quiet_since = Some(if is_quiet { quiet } else { (now, cpu) });
        let waited = Waited {
            is_repeated: now.since(since) >= ERROR_GRACE,
            is_idle: is_quiet && now.since(quiet.0).max(took) >= FIRST_REQUEST_TIMEOUT,
            is_over: now >= requests.last_call,
        };
        let other_release = requests.peer.filter(|peer| peer.is_other_release).map(|peer| peer.answer);
        match judge(answer, requests.peer, waited) {
            Verdict::Up => {
                (self.requests, self.first_answer) = (None, Some(FirstAnswer { answer, other_release }));
                self.healthy(now, effects);
            }
            Verdict::Again => {
                // The page may just be slow.
                requests.timeout *= if took >= requests.timeout { 2 } else { 1 };
                requests.due = Some(now.after(requests.pause));
                requests.pause = (requests.pause * 5 / 4).min(FIRST_REQUEST_PAUSE_MAX);
            }
            Verdict::Failed => {
                let request = self.facts.first_request.as_deref().unwrap_or_default();
                let time =
                    self.facts.check.filter(|_| waited.is_over).map(|time| format!(" after {} s", time.as_secs()));
                let other = other_release.unwrap_or(Answer::Nothing);
                let reason = format!(
                    "{request} got {answer}{}, but {other} from the previous release",
                    time.unwrap_or_default()
                );
                self.doom(now, Fault::BadResponse.stamp(&reason), effects);
            }
        }
    }
}
