//! The API for apps that schedule services. Each daemon serves it on a socket that is mounted in the jobs of those apps.
//!
//! The caller's job is its credential: the kernel names the calling process, and the host knows that process's app. A request
//! becomes a choice in the cell, which the leading built-in scheduler carries out or deletes.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use host_api::cell::{ASSIGNMENTS, CHOICES};
use host_api::paths;
use host_api::scheduling::{PLACE, STATE};
use host_types::host::Claim;
use host_types::scheduling::{Choice, Placed, Placement, SchedulerState};
use host_types::{ApiError, AppId, Code, Fault};
use os::signal::Shutdown;
use rpc_server::serve::{Call, ListenError, Listening, Service};
use scheduler_core::{View, custom};
use stdx::Instant;
use store_client::{Repeat, StoreClient, Txn, WatchEvent};

use crate::feed;
use crate::limits::{ANSWER_WAIT, STATE_PACE, STATE_WAIT};

/// Finds the claim of the job that a process belongs to.
pub type ClaimOf = Box<dyn Fn(i32) -> Option<Claim> + Send + Sync>;

struct Api {
    claim_of: ClaimOf,
    store: StoreClient,
    shutdown: Shutdown,
    mirror: Arc<Mirror>,
}

/// A copy of the cell. It is loaded for the first request, so hosts without a scheduler pay nothing.
#[derive(Default)]
struct Mirror {
    state: Mutex<Mirrored>,
    changed: Condvar,
}

#[derive(Default)]
struct Mirrored {
    view: View,
    /// The view's revision; 0 until it is loaded.
    revision: u64,
    is_followed: bool,
}

impl Mirror {
    fn lock(&self) -> MutexGuard<'_, Mirrored> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn apply(&self, event: WatchEvent) {
        let (now, mut state) = (os::clock::now(), self.lock());
        match event {
            WatchEvent::Reset { records, revision } => {
                (state.view, state.revision) = (View::new(), revision);
                records.iter().filter_map(feed::put).for_each(|change| state.view.apply(now, change));
            }
            WatchEvent::Changes { changes, revision } => {
                state.revision = revision;
                changes.iter().filter_map(feed::changed).for_each(|change| state.view.apply(now, change));
            }
        }
        state.view.desired.set_wall(now, os::clock::wall().unix_millis());
        self.changed.notify_all();
    }
}

/// Serve custom schedulers until shutdown.
///
/// # Errors
/// If the socket cannot be created.
pub fn serve(
    claim_of: ClaimOf,
    run_dir: &Path,
    store: &StoreClient,
    shutdown: &Shutdown,
) -> Result<Listening, ListenError> {
    let (dir, socket) = (paths::placement_dir(run_dir), paths::placement_socket(run_dir));
    let api = Api { claim_of, store: store.clone(), shutdown: shutdown.clone(), mirror: Arc::default() };
    let listening = Service::new(Arc::new(api))
        .on(&STATE, |api, call, ()| api.state(call))
        .on(&PLACE, |api, call, request| api.place(call, &request))
        .listen(&socket, shutdown)?;
    // Jobs run as unprivileged users. The run directory's permissions keep other users out.
    let opened = [(&dir, 0o755), (&socket, 0o666)]
        .into_iter()
        .try_for_each(|(path, mode)| fs::set_permissions(path, Permissions::from_mode(mode)));
    opened.map(|()| listening).map_err(|source| ListenError { socket, source })
}

impl Api {
    fn caller(&self, call: &Call) -> Result<AppId, ApiError> {
        match call.peer.and_then(|peer| (self.claim_of)(peer.pid()?)) {
            Some(claim) if claim.spec.is_scheduler => Ok(claim.spec.app),
            _ => Err(ApiError::new(Code::Forbidden, "only the jobs of a scheduler's app can use this socket")),
        }
    }

    /// The mirror once `is_ready` holds, or at the deadline.
    fn wait(&self, deadline: Instant, is_ready: impl Fn(&Mirrored) -> bool) -> MutexGuard<'_, Mirrored> {
        let mut state = self.mirror.lock();
        loop {
            let left = deadline.since(os::clock::now());
            if is_ready(&state) || left.is_zero() || self.shutdown.asked() {
                return state;
            }
            // A shutdown does not notify.
            let waited = self.mirror.changed.wait_timeout(state, left.min(Duration::from_millis(250)));
            state = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    /// The mirror, loaded, and with every assignment that was made before this call.
    fn current(&self) -> Result<MutexGuard<'_, Mirrored>, ApiError> {
        let mut state = self.mirror.lock();
        if !state.is_followed {
            let (watch, mirror) = (self.store.watch(feed::PREFIX, &self.shutdown), Arc::clone(&self.mirror));
            os::thread::spawn("placement", move || watch.for_each(|event| mirror.apply(event)))
                .map_err(|error| Fault::Unavailable.error(format!("start a thread: {error}")))?;
            state.is_followed = true;
        }
        drop(state);
        // The controller writes a mark with each change. This read also fails on a host that is cut off.
        let marks = host_api::cell::MARK.select(&self.store, |row| Some(row.revision))?;
        let mark = marks.into_iter().max().unwrap_or(1);
        let state = self.wait(os::clock::now().after(ANSWER_WAIT), |state| state.revision >= mark);
        if state.revision < mark {
            return Err(ApiError::retryable(Code::StoreUnavailable, "timed out reading the cluster's state"));
        }
        Ok(state)
    }

    fn state(&self, call: &Call) -> Result<SchedulerState, ApiError> {
        let scheduler = self.caller(call)?;
        let after = call.number("after")?;
        let read = |state: &Mirrored| custom::state(&state.view, state.revision, &scheduler, os::clock::now());
        let first = read(&*self.current()?)?;
        if after != Some(first.revision) {
            return Ok(first);
        }
        let deadline = os::clock::now().after(STATE_WAIT);
        let mut revision = first.revision;
        loop {
            let next = read(&self.wait(deadline, |state| state.revision != revision))?;
            let is_changed = next.hosts != first.hosts || next.processes != first.processes;
            if is_changed || os::clock::now() >= deadline || self.shutdown.wait_for(STATE_PACE) {
                return Ok(next);
            }
            revision = next.revision;
        }
    }

    fn place(&self, call: &Call, request: &Placement) -> Result<Placed, ApiError> {
        let scheduler = self.caller(call)?;
        let uuid = os::entropy::uuid();
        let admit = |view: &View| custom::admit(view, &scheduler, request, &uuid, os::clock::now());
        let choice = admit(&self.current()?.view)?;
        let written = self.write(&choice)?;
        let is_answered = |state: &Mirrored| {
            state.revision >= written && state.view.desired.schedulers.choices().all(|(_, open)| open.job != choice.job)
        };
        let state = self.wait(os::clock::now().after(ANSWER_WAIT), is_answered);
        if !is_answered(&state) {
            let error = ApiError::retryable(Code::Unavailable, "the job is not placed yet, and may still start");
            return Err(error.hint("read the state again"));
        }
        if state.view.cell.claim(&choice.job).is_some() || state.view.cell.has_ended(&choice.app, &choice.job) {
            return Ok(Placed { job: choice.job });
        }
        admit(&state.view)?;
        Err(Fault::Conflict.error("the cluster changed before the job was placed").hint("read the state again"))
    }

    /// Store a choice, unless another for its process type is open. Returns a revision that includes it.
    fn write(&self, choice: &Choice) -> Result<u64, ApiError> {
        let id = [choice.app.as_str(), choice.process_type.as_str()];
        let txn = Txn::new().if_absent(&CHOICES.key(&id)).if_present(&ASSIGNMENTS.key(&id));
        // A repetition after the answer would ask for the same job id twice.
        let outcome = self.store.txn(CHOICES.put_in(txn, &id, choice), Repeat::Harmful)?;
        if !outcome.succeeded {
            let error = Fault::Conflict.error("another placement for this process type is under way");
            return Err(error.hint("read the state again"));
        }
        Ok(outcome.revision)
    }
}
