//! The host's side of the member API, [`api::datastore`]. It accesses the store for members, each within its own
//! datastore.
//!
//! It is stateless: a restarted daemon continues with the existing leases.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::sync_channel;
use std::time::Duration;

use api::datastore::{
    self as endpoints, Beat, LEASE_TTL, LIVE_MEMBERS, LeaseRenewal, LiveMember, Proposal, STATE_ID, STATES, WANTED,
    WANTED_ID,
};
use api::discovery::{INSTANCES, Instance, SERVICES, ServiceRecord};
use api::paths;
use os::signal::Shutdown;
use rpc::Client;
use rpc_server::serve::{Call, LineWriter, ListenError, Listening, Service};
use store_client::table::Row;
use store_client::{Change, LeaseId, Repeat, StoreClient, Txn, WatchEvent};
use trust::{ClusterCa, Subject};
use types::datastore::{Member, Status, View};
use types::host::Claim;
use types::job::PlatformAccess;
use types::{ApiError, Code};

use crate::limits::{AGAIN, CERTIFICATE_LASTS, EVENTS_MAX, RECORD_BYTES_MAX};

mod blob_archive;
mod destination;
mod objects;

pub use blob_archive::move_to;
pub use destination::folder_of;

/// The services that the member API needs from the host daemon.
pub trait Host: Send + Sync + 'static {
    /// The claim of the job that a process belongs to.
    fn claim(&self, pid: i32) -> Option<Claim>;

    /// The cluster's CA, if it has one.
    ///
    /// # Errors
    /// If the CA exists but cannot be read.
    fn authority(&self) -> Result<Option<ClusterCa>, ApiError>;

    /// Decrypt a value that is sealed for `owner`.
    ///
    /// # Errors
    /// If the host lacks the key.
    fn open(&self, owner: &str, text: &str) -> Result<String, ApiError>;
}

struct MemberApi {
    host: Box<dyn Host>,
    run_dir: PathBuf,
    store: StoreClient,
    shutdown: Shutdown,
    destination: destination::Cache,
}

/// The member that sent a request.
struct Caller {
    claim: Claim,
    seat: u8,
}

impl Caller {
    fn app(&self) -> &str {
        self.claim.spec.app.as_str()
    }

    fn key(&self) -> String {
        LIVE_MEMBERS.key(&[self.app(), &self.seat.to_string()])
    }
}

/// Serve members until shutdown.
///
/// # Errors
/// If the socket cannot be created.
pub fn serve(
    host: impl Host,
    run_dir: PathBuf,
    store: &StoreClient,
    shutdown: &Shutdown,
) -> Result<Listening, ListenError> {
    let (dir, socket) = (paths::member_api_dir(&run_dir), paths::member_api_socket(&run_dir));
    let store = store.clone().retry_timeout(Duration::from_secs(1));
    let listening = Service::new(Arc::new(MemberApi {
        host: Box::new(host),
        run_dir,
        store,
        shutdown: shutdown.clone(),
        destination: destination::Cache::default(),
    }))
    .on(&endpoints::BEAT, MemberApi::beat)
    .on(&endpoints::VIEW, |member_api, call, ()| member_api.view_with_retention(call))
    .lines(&endpoints::WATCH, |member_api, call, (), out| member_api.watch(call, out))
    .on(&endpoints::PROPOSE, |member_api, call, proposal| member_api.propose(call, &proposal))
    .on(&endpoints::CERTIFY, |member_api, call, key| member_api.certify(call, &key))
    .on(&endpoints::OBJECTS, |member_api, call, ()| objects::list(member_api, call))
    .raw(&endpoints::OBJECT, objects::get)
    .raw(&endpoints::OBJECT_PUT, objects::put)
    .on(&endpoints::OBJECT_DELETE, |member_api, call, ()| objects::delete(member_api, call))
    .listen(&socket, shutdown)?;
    // Members run as unprivileged users. The run directory's permissions keep other users out.
    let opened = [(&dir, 0o755), (&socket, 0o666)]
        .into_iter()
        .try_for_each(|(path, mode)| fs::set_permissions(path, Permissions::from_mode(mode)));
    opened.map(|()| listening).map_err(|source| ListenError { socket, source })
}

fn not_a_member() -> ApiError {
    ApiError::new(Code::Forbidden, "this job is not a member of a datastore")
}

fn small(record: Vec<u8>) -> Result<Vec<u8>, ApiError> {
    if record.len() > RECORD_BYTES_MAX {
        Err(ApiError::new(Code::OverLimit, "the record is too large"))
    } else {
        Ok(record)
    }
}

impl MemberApi {
    fn caller(&self, call: &Call) -> Result<Caller, ApiError> {
        let claim = call.peer.and_then(|peer| self.host.claim(peer.pid()?));
        let claim = claim.filter(|claim| claim.spec.platform == PlatformAccess::MemberApi).ok_or_else(not_a_member)?;
        Ok(Caller { seat: endpoints::slot_of(&claim.spec.process_type).ok_or_else(not_a_member)?, claim })
    }

    fn view(&self, caller: &Caller) -> Result<View, ApiError> {
        let is_seated =
            |view: &View| view.wanted.seats.get(&caller.seat).is_some_and(|seat| seat.host == caller.claim.host);
        endpoints::view(&self.store, caller.app())?.filter(is_seated).ok_or_else(not_a_member)
    }

    /// The view of a member or of a drill's job, and the claim if it is a drill's.
    fn reader(&self, call: &Call) -> Result<(View, Option<Claim>), ApiError> {
        let is_drill = |claim: &Claim| {
            claim.spec.platform == PlatformAccess::MemberApi && claim.spec.process_type.as_str() == endpoints::DRILL
        };
        match call.peer.and_then(|peer| self.host.claim(peer.pid()?)).filter(is_drill) {
            Some(claim) => {
                Ok((endpoints::view(&self.store, claim.spec.app.as_str())?.ok_or_else(not_a_member)?, Some(claim)))
            }
            None => Ok((self.view(&self.caller(call)?)?, None)),
        }
    }

    /// A datastore's backups must last as long as the cluster's backups that refer to them.
    fn view_with_retention(&self, call: &Call) -> Result<View, ApiError> {
        let (mut view, _) = self.reader(call)?;
        let days = api::backup_tables::settings(&self.store)?.map_or(0, |settings| settings.schedule.keep_days);
        view.wanted.keep_days = view.wanted.keep_days.max(days);
        Ok(view)
    }

    fn seated(&self, caller: &Caller) -> Result<Option<Row<LiveMember>>, ApiError> {
        Ok(LIVE_MEMBERS.get(&self.store, &[caller.app(), &caller.seat.to_string()])?)
    }

    fn beat(&self, call: &Call, Beat { run, mut report }: Beat) -> Result<LeaseRenewal, ApiError> {
        let caller = self.caller(call)?;
        report.id.seat = caller.seat;
        let known = self.seated(&caller)?;
        if let Some(Row { value: mut seated, revision, .. }) = known.clone().filter(|row| row.value.run == run)
            && self.store.lease_keepalive(LeaseId(seated.lease))?
        {
            if seated.member.report == report {
                return Ok(LeaseRenewal { lease: seated.lease, revision });
            }
            seated.member.report = report;
            return self.seat(&caller, &seated, &Txn::new().if_unchanged(&caller.key(), revision));
        }
        // Check the caller again after reading the row: a late heartbeat from a dead process must not displace its
        // successor.
        let (view, job) = (self.view(&self.caller(call)?)?, caller.claim.job.clone());
        let status =
            Client::socket(&paths::host_socket(&self.run_dir)).call(&api::host::JOB, &[job.as_str()], &())?.status;
        let address =
            status.address.ok_or_else(|| ApiError::retryable(Code::Unavailable, "the job has no address yet"))?;
        let lease = self.store.lease_grant(LEASE_TTL)?;
        let mut txn = Txn::new().if_unchanged(&caller.key(), known.map_or(0, |row| row.revision));
        for (service, port) in view.wanted.services() {
            let key = INSTANCES.key(&[service.as_str(), job.as_str()]);
            let instance = Instance {
                app: Some(view.wanted.app.clone()),
                ..Instance::up(service, job.clone(), format!("{address}:{port}"))
            };
            txn = txn.put_leased(&key, INSTANCES.encode(&instance), Some(lease));
        }
        self.seat(&caller, &LiveMember { member: Member { job, address, report }, run, lease: lease.0 }, &txn)
    }

    /// Write a member's report. The record's primary also becomes the leader of the services, provided that the record
    /// is unchanged.
    fn seat(&self, caller: &Caller, seated: &LiveMember, first: &Txn) -> Result<LeaseRenewal, ApiError> {
        let Member { job, report, .. } = &seated.member;
        for _ in 0..3 {
            let view = self.view(caller)?;
            let mut txn = first.clone().put_leased(
                &caller.key(),
                small(LIVE_MEMBERS.encode(seated))?,
                Some(LeaseId(seated.lease)),
            );
            let was = view.members.get(&caller.seat).map(|one| (&one.job, one.report.status, one.report.generation));
            if view.state.as_ref().is_some_and(|state| state.primary.seat == caller.seat)
                && was != Some((job, report.status, report.generation))
            {
                txn = txn.if_unchanged(&STATES.key(&[caller.app(), STATE_ID]), view.state_revision);
                for (place, (service, _)) in view.wanted.services().iter().enumerate() {
                    // A pool queues its clients itself.
                    let leads = place > 0 || report.status == Status::Serving;
                    let record = if leads {
                        ServiceRecord { leader: Some(job.clone()), data: endpoints::PRIMARY.into() }
                    } else {
                        endpoints::leaderless()
                    };
                    txn = SERVICES.put_in(txn, &[service.as_str()], &record);
                }
            }
            let outcome = self.store.txn(txn, Repeat::Harmless)?;
            if outcome.succeeded {
                return Ok(LeaseRenewal { lease: seated.lease, revision: outcome.revision });
            }
        }
        Err(ApiError::retryable(Code::Conflict, "the member slot changed during the request"))
    }

    fn propose(&self, call: &Call, proposal: &Proposal) -> Result<(), ApiError> {
        let caller = self.caller(call)?;
        let row = self.seated(&caller)?.filter(|row| row.value.run == proposal.run).ok_or_else(not_a_member)?;
        let key = STATES.key(&[caller.app(), STATE_ID]);
        let txn = Txn::new()
            .if_present(&WANTED.key(&[caller.app(), WANTED_ID]))
            .if_unchanged(&caller.key(), row.revision)
            .if_unchanged(&key, proposal.revision);
        self.store.txn(txn.put(&key, small(STATES.encode(&proposal.state))?), Repeat::Harmless)?;
        Ok(())
    }

    fn watch(&self, call: &Call, out: &mut LineWriter<'_, '_, View>) -> Result<(), ApiError> {
        let (caller, enough) = (self.caller(call)?, Shutdown::new());
        let ((tell, told), mut events) =
            (sync_channel(EVENTS_MAX), self.store.watch(&endpoints::prefix(caller.app()), &enough));
        let started = os::thread::spawn("desk-watch", move || events.all(|event| tell.send(event).is_ok()));
        started.map_err(|error| ApiError::retryable(Code::Unavailable, format!("start a watch thread: {error}")))?;
        let mut known = BTreeMap::new();
        while !self.shutdown.asked() && !out.client_gone() {
            let (changes, revision) = match told.recv_timeout(AGAIN) {
                Ok(WatchEvent::Reset { records, revision }) => {
                    known.clear();
                    (records.into_iter().map(Change::Put).collect(), revision)
                }
                Ok(WatchEvent::Changes { changes, revision }) => (changes, revision),
                Err(_) => continue,
            };
            for change in changes {
                match change {
                    Change::Put(record) => known.insert(record.key.clone(), record),
                    Change::Deleted { key, .. } => known.remove(&key),
                };
            }
            if endpoints::view_of(known.values(), revision).ok().flatten().is_none_or(|view| out.send(&view).is_err()) {
                break;
            }
        }
        enough.ask();
        // The others need not wait for the lease of a process that is known to be dead.
        if out.client_gone()
            && let Some(row) = self.seated(&caller)?.filter(|row| row.value.run.to_string() == call.param(0))
        {
            self.store.lease_revoke(LeaseId(row.value.lease))?;
        }
        Ok(())
    }

    fn certify(&self, call: &Call, key: &str) -> Result<Option<String>, ApiError> {
        let subject = Subject::Datastore(self.caller(call)?.claim.spec.app_name.to_string());
        let signed =
            self.host.authority()?.map(|authority| authority.sign(key, &subject, os::clock::wall(), CERTIFICATE_LASTS));
        signed.transpose().map_err(|error| ApiError::invalid("key", &error.to_string()))
    }
}
