//! Decides when a web job without a configured health check is up.
//!
//! An open port says little: gunicorn opens its port before it loads the app, and a proxy before the app behind it has started. So
//! the job must answer a request. An answer that is no page is compared with that of another job of the service, because it may be
//! normal for this app. A job fails here only if another release has a better grade; in all other cases it is up in the end, and its
//! status has the answer.

use std::time::Duration;

use host_types::Fault;
use host_types::readiness::{Answer, FirstAnswer, Grade, Visit, WITHIN_START_TIMEOUT};
use stdx::Instant;

use super::{Effect, Job, Phase, Response};
use crate::limits::{
    ERROR_GRACE, FIRST_REQUEST_PAUSE_FIRST, FIRST_REQUEST_PAUSE_MAX, FIRST_REQUEST_TIMEOUT, WRONG_PORT_CPU,
};

/// Requests that confirm a server error. The first one repeats the comparison, and the second shows that the error has outlasted it.
/// An outage of a database that begins or ends in between is then not held against the release.
const CONFIRMATIONS: u8 = 2;

/// The answer of another job of the service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// Its answer to the same request.
    pub visit: Visit,
    /// The release that it runs.
    pub release: PeerRelease,
}

/// The release of a [`Peer`], as the job sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerRelease {
    /// The job's own.
    Same,
    /// The one that the job's release is to replace.
    Replaced,
    /// Any other, such as the one that a rollback leaves.
    Other,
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
    confirmations: u8,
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
enum Decision {
    Up,
    Again,
    Failed,
}

/// Whether a peer's better answer is held against the job. An earlier release may lack a page that a later one has added, and a
/// rollback to it must still work.
fn is_worse(visit: &Visit, peer: &Peer) -> bool {
    let is_fault = visit.grade() > Grade::Missing && visit.answer != Answer::NotHttp;
    let counts = match peer.release {
        PeerRelease::Same => false,
        PeerRelease::Replaced => true,
        PeerRelease::Other => is_fault && visit.answer != Answer::Status(503),
    };
    counts && visit.grade() > peer.visit.grade()
}

/// Whether the job may still be starting, so that its answer may improve.
fn may_improve(visit: &Visit, peer: Option<&Peer>, is_refusable: bool, waited: Waited) -> bool {
    let peer_answer = peer.map(|peer| peer.visit.answer);
    match visit.answer {
        _ if waited.is_over || visit.grade() == Grade::Page => false,
        Answer::Gateway(_) => true,
        Answer::Status(503) => peer_answer != Some(Answer::Status(503)),
        // Its protocol may ignore what it does not understand.
        Answer::Nothing => peer_answer.is_some_and(Answer::is_http) || !waited.is_idle,
        _ if !is_refusable => false,
        // An application server answers 404 until it has loaded the app.
        _ if visit.grade() == Grade::Missing => !(waited.is_repeated && waited.is_idle),
        _ => !waited.is_repeated,
    }
}

fn decide(visit: &Visit, peer: Option<&Peer>, accepts_worse: bool, waited: Waited) -> Decision {
    let is_refusable = !accepts_worse && peer.is_some_and(|peer| is_worse(visit, peer));
    if may_improve(visit, peer, is_refusable, waited) {
        Decision::Again
    } else if is_refusable {
        Decision::Failed
    } else {
        Decision::Up
    }
}

impl Job {
    /// The answer with which this run came up.
    #[must_use]
    pub fn first_answer(&self) -> Option<FirstAnswer> {
        self.first_answer.clone()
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
            confirmations: 0,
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
        let Some(request) = &self.facts.first_request else { return };
        let Response { visit, peer, took, cpu: [cpu_before, cpu] } = response;
        let answer = visit.answer;
        // A job that has stopped is asked only once.
        if !std::mem::replace(&mut requests.has_compared, true) && peer.is_some() {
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
        let other_release = requests.peer.as_ref().filter(|peer| peer.release != PeerRelease::Same);
        let other_release = other_release.map(|peer| &peer.visit);
        let mut decision = decide(&visit, requests.peer.as_ref(), request.accepts_worse, waited);
        let is_unconfirmed = visit.grade() == Grade::Error && !waited.is_over && requests.confirmations < CONFIRMATIONS;
        if decision == Decision::Failed && is_unconfirmed {
            requests.has_compared = requests.confirmations > 0;
            requests.confirmations += 1;
            requests.pause = FIRST_REQUEST_PAUSE_FIRST;
            decision = Decision::Again;
        }
        match decision {
            Decision::Up => {
                self.first_answer = Some(FirstAnswer::new(visit, other_release));
                self.requests = None;
                self.healthy(now, effects);
            }
            Decision::Again => {
                // The page may just be slow.
                requests.timeout *= if took >= requests.timeout { 2 } else { 1 };
                requests.due = Some(now.after(requests.pause));
                requests.pause = (requests.pause * 5 / 4).min(FIRST_REQUEST_PAUSE_MAX);
            }
            Decision::Failed => {
                let time = match self.facts.check {
                    Some(time) if waited.is_over => format!(" {WITHIN_START_TIMEOUT} of {} s", time.as_secs()),
                    _ => String::new(),
                };
                let other = other_release.map(ToString::to_string).unwrap_or_default();
                let reason = format!("{request} got {visit}{time}, but {other} from the previous release");
                self.doom(now, Fault::BadResponse.stamp(&reason), effects);
            }
        }
    }
}
