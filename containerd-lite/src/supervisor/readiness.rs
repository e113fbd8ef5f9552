//! Sends first requests to starting web jobs, and to the jobs that they are compared with.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use host_api::discovery::{INSTANCES, Instance, InstanceState};
use host_types::job::JobSpec;
use host_types::readiness::{FirstRequest, Grade, STOPPED_WHILE_STARTING, Visit};
use host_types::{JobId, ReleaseId, ServiceName};
use runtime::cgroup::Cgroup;
use stdx::Instant;
use store_client::StoreClient;

use super::{Event, Message, Supervisor};
use crate::core::job::{EndSignal, Peer, PeerRelease, Response};
use crate::limits::{FIRST_REQUEST_TIMEOUT, LAST_ANSWER_KEPT, LAST_ANSWER_TIMEOUT};
use crate::shim::call;
use crate::{container_spec, first_request};

/// Requests to a running job that answers with a server error. One of a few errors that it always has must not excuse a new release.
const PEER_REQUESTS_MAX: usize = 3;

/// The answers of the last jobs of services, from just before their stop. A replacement that starts afterwards has no job to be compared
/// with. Each answer is used once, so that it cannot keep failing the jobs of a release that has become the current one.
pub(super) type LastAnswers = Arc<Mutex<BTreeMap<ServiceName, (Option<ReleaseId>, Visit, Instant)>>>;

fn request_of(spec: &JobSpec) -> Option<(&ServiceName, &FirstRequest)> {
    let service = spec.service.as_ref()?;
    Some((&service.name, service.first_request.as_ref()?))
}

impl Supervisor {
    pub(super) fn request(&mut self, job: &JobId, run: u32, timeout: Duration, compares: bool) {
        let Some(entry) = self.entries.get(job) else { return };
        let (id, claim, address) = (job.clone(), Arc::clone(&entry.claim), self.socket(entry));
        let group = container_spec::cgroup(&self.tools.cgroup_root, job, &claim.spec);
        let (sender, store, last) =
            (self.parts.sender.clone(), self.parts.store.clone(), Arc::clone(&self.last_answers));
        let send = move || {
            let (Some(address), Some((_, request))) = (address, request_of(&claim.spec)) else { return };
            let cpu =
                || Duration::from_micros(Cgroup::open(&group).ok().and_then(|one| one.stats().cpu_us).unwrap_or(0));
            let (start, cpu_before) = (os::clock::now(), cpu());
            let visit = first_request::visit(address, request, timeout);
            let (took, cpu) = (os::clock::now().since(start), [cpu_before, cpu()]);
            let peer = if compares && visit.needs_comparison() { peer(&store, &last, &claim.spec) } else { None };
            let _ = sender
                .send(Message::Event(id, Event::Responded { run, response: Response { visit, peer, took, cpu } }));
        };
        // The job decides how long this takes, so it must not hold a shared worker. A job has one request at a time.
        if let Err(error) = os::thread::spawn("first-request", send) {
            let why = format!("cannot send it a request: {error}");
            self.events.push_back((job.clone(), Event::NeverHealthy { run, why }));
        }
    }

    /// Forget the last answer of the service of a job that is up.
    pub(super) fn forget_last_answer(last: &LastAnswers, spec: &JobSpec) {
        if let Some((service, _)) = request_of(spec) {
            last.lock().unwrap_or_else(PoisonError::into_inner).remove(service);
        }
    }

    /// Send a signal. Before a graceful stop, mark the log of a job that is not up, or keep the answer of a service's last job.
    pub(super) fn signal(&self, job: &JobId, signal: EndSignal) {
        let Some(entry) = self.entries.get(job) else { return };
        let (claim, tools, last) = (Arc::clone(&entry.claim), Arc::clone(&self.tools), Arc::clone(&self.last_answers));
        let (is_graceful, was_up) = (signal == EndSignal::Term, entry.job.record().announced);
        let address = self.socket(entry).filter(|_| is_graceful && was_up && request_of(&claim.spec).is_some());
        let store = self.parts.store.clone();
        let compare_and_signal = move || {
            if let Some((address, (service, request))) = address.zip(request_of(&claim.spec))
                && serving(&store, service, &claim.spec).is_none()
            {
                let (visit, now) = (first_request::visit(address, request, LAST_ANSWER_TIMEOUT), os::clock::now());
                let mut last = last.lock().unwrap_or_else(PoisonError::into_inner);
                last.retain(|_, (.., at)| now.since(*at) < LAST_ANSWER_KEPT);
                last.insert(service.clone(), (claim.spec.release.clone(), visit, now));
            }
            tools.signal(&claim, signal);
        };
        if address.is_some() && os::thread::spawn("last-request", compare_and_signal).is_ok() {
            return;
        }
        let (claim, tools) = (Arc::clone(&entry.claim), Arc::clone(&self.tools));
        self.parts.quick.push(move || {
            if is_graceful && !was_up {
                // A job that is gone has no later output.
                let _ = call::note(tools.dir(&claim.job).path(), STOPPED_WHILE_STARTING);
            }
            tools.signal(&claim, signal);
        });
    }
}

/// An instance of the service that is up, preferably of another release.
fn serving(store: &StoreClient, service: &ServiceName, spec: &JobSpec) -> Option<Instance> {
    let rows = INSTANCES.list(&store.clone().retry_timeout(LAST_ANSWER_TIMEOUT), &[service.as_str()]);
    let instances = rows.into_iter().flat_map(|(rows, _)| rows).map(|row| row.value);
    let serving = instances.filter(|one| one.state == InstanceState::Up && one.app.as_ref() == Some(&spec.app));
    serving.max_by_key(|one| one.release != spec.release)
}

/// The earlier answer of a release that sleeps. It counts only until the deployment has ended, and removed that release's formation.
fn sleeping_peer(store: &StoreClient, spec: &JobSpec, request: &FirstRequest) -> Option<Peer> {
    let (answer, replaced) = request.earlier_answer.zip(request.replaces.as_ref())?;
    let key = host_api::cell::FORMATIONS.key(&[spec.app.as_str(), replaced.as_str()]);
    store.clone().retry_timeout(LAST_ANSWER_TIMEOUT).get(&key).ok()??;
    Some(Peer { visit: Visit { answer, redirected_to: None, loops: false }, release: PeerRelease::Replaced })
}

/// The answer of another job of the service, preferably of another release.
fn peer(store: &StoreClient, last: &LastAnswers, spec: &JobSpec) -> Option<Peer> {
    let (service, request) = request_of(spec)?;
    let relation = |release: &Option<ReleaseId>| match release {
        _ if *release == spec.release => PeerRelease::Same,
        Some(_) if *release == request.replaces => PeerRelease::Replaced,
        _ => PeerRelease::Other,
    };
    let Some(instance) = serving(store, service, spec) else {
        let last = last.lock().unwrap_or_else(PoisonError::into_inner).remove(service);
        return match last.filter(|(.., at)| os::clock::now().since(*at) < LAST_ANSWER_KEPT) {
            Some((release, visit, _)) => Some(Peer { visit, release: relation(&release) }),
            None => sleeping_peer(store, spec, request).or_else(|| {
                let answer = request.usual_answer?;
                Some(Peer { visit: answer.into(), release: PeerRelease::Same })
            }),
        };
    };
    let address = instance.address.parse().ok()?;
    let mut visit = first_request::visit(address, request, FIRST_REQUEST_TIMEOUT);
    for _ in 1..PEER_REQUESTS_MAX {
        if visit.grade() == Grade::Error {
            visit = first_request::visit(address, request, FIRST_REQUEST_TIMEOUT);
        }
    }
    Some(Peer { visit, release: relation(&instance.release) })
}
