//! The discovery API: registers external instances, which the platform does not run, and lists and watches services.
//!
//! An external instance must be announced repeatedly: each PUT keeps it for the requested TTL, after which it expires. Platform
//! jobs cannot be announced through the API; their hosts register them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use host_api::discovery::{
    self as endpoints, Announced, Announcement, INSTANCES, Instance, InstanceChange, SERVICES, ServiceRecord,
    ServiceStatus, ServiceSummary, ServiceUpdate,
};
use host_types::{ApiError, Code, JobId, ServiceName};
use os::signal::Shutdown;
use os::socket::PeerFilter;
use rpc_server::serve::{Call, LineWriter, ListenError, Listening, Service};
use store_client::table::{Row, RowChange, TableEvent};
use store_client::{LeaseId, Repeat, StoreClient, Txn};

use crate::core::registry::{Entry, Event, Registry};
use crate::limits::{ANNOUNCED_MAX, DATA_BYTES_MAX, META_BYTES_MAX, OUTSIDE_TTL, OUTSIDE_TTL_MAX};

struct State {
    store: StoreClient,
    shutdown: Shutdown,
    /// Leases of the instances announced here. Another host that gets the next announcement grants its own lease.
    leases: Mutex<BTreeMap<String, LeaseId>>,
}

/// Serves the discovery API to the permitted peers on `socket` until shutdown.
///
/// # Errors
/// When the socket cannot be created.
pub fn serve(
    socket: &Path,
    visitors: PeerFilter,
    store: &StoreClient,
    shutdown: &Shutdown,
) -> Result<Listening, ListenError> {
    let state = State {
        store: store.clone().retry_timeout(Duration::from_secs(5)),
        shutdown: shutdown.clone(),
        leases: Mutex::default(),
    };
    Service::new(Arc::new(state))
        .on(&endpoints::LIST, |state, _, ()| state.list())
        .on(&endpoints::SERVICE, |state, call, ()| state.status(call))
        .on(&endpoints::SERVICE_SET, |state, call, update| state.set(call, update))
        .on(&endpoints::ANNOUNCE, |state, call, body| state.announce(call, body))
        .on(&endpoints::WITHDRAW, |state, call, ()| state.withdraw(call))
        .lines(&endpoints::WATCH, |state, call, (), out| state.watch(call, out))
        .listen_to(visitors, socket, shutdown)
}

fn service(call: &Call) -> Result<ServiceName, ApiError> {
    ServiceName::parse(call.param(0)).map_err(|error| ApiError::invalid("service", &error.to_string()))
}

/// Parses the metadata filters, one for each query parameter `meta.NAME=VALUE`.
fn wanted(call: &Call) -> Vec<(String, String)> {
    call.queries()
        .filter_map(|(name, value)| Some((name.strip_prefix("meta.")?.to_owned(), value.to_owned())))
        .collect()
}

fn fits(instance: &Instance, wanted: &[(String, String)]) -> bool {
    wanted.iter().all(|(name, value)| instance.meta.get(name) == Some(value))
}

impl State {
    fn registry(&self, parts: &[&str]) -> Result<(Registry, u64), ApiError> {
        let prefix = INSTANCES.key(&[parts, &[""]].concat());
        let (rows, revision) = self.store.select(&prefix, |record| INSTANCES.decode(&record).map(Some))?;
        let mut registry = Registry::new();
        for row in rows {
            registry.apply(Event::Put(Entry { instance: row.value, since: row.created }));
        }
        let services = match parts {
            [] => SERVICES.select(&self.store, Some)?,
            name => Vec::from_iter(SERVICES.get(&self.store, name)?),
        };
        for row in services {
            if let Ok(service) = ServiceName::parse(&row.id) {
                registry.choose(service, row.value.leader);
            }
        }
        Ok((registry, revision))
    }

    fn list(&self) -> Result<Vec<ServiceSummary>, ApiError> {
        let (registry, _) = self.registry(&[])?;
        let summary = |service: &ServiceName| {
            let up = registry.up(service).count();
            ServiceSummary {
                name: service.clone(),
                up,
                draining: registry.instances(service).count() - up,
                leader: registry.leader(service).map(|entry| entry.instance.job.clone()),
            }
        };
        Ok(registry.services().map(summary).collect())
    }

    fn status(&self, call: &Call) -> Result<ServiceStatus, ApiError> {
        let (name, wanted) = (service(call)?, wanted(call));
        let (registry, revision) = self.registry(&[name.as_str()])?;
        let kept = SERVICES.get(&self.store, &[name.as_str()])?;
        if kept.is_none() && !registry.knows(&name) {
            return Err(ApiError::not_found("service", name.as_str()));
        }
        let instances = registry.instances(&name).map(|entry| entry.instance.clone());
        let (record, index) = kept.map_or_else(Default::default, |row: Row<ServiceRecord>| (row.value, row.revision));
        Ok(ServiceStatus {
            leader: registry.leader(&name).map(|entry| entry.instance.job.clone()),
            instances: instances.filter(|instance| fits(instance, &wanted)).collect(),
            name,
            data: record.data,
            index,
            revision,
        })
    }

    fn set(&self, call: &Call, update: ServiceUpdate) -> Result<ServiceStatus, ApiError> {
        let name = service(call)?;
        if serde_json::to_vec(&update.data).map_or(0, |text| text.len()) > DATA_BYTES_MAX {
            return Err(ApiError::new(Code::OverLimit, format!("data has more than {DATA_BYTES_MAX} bytes")));
        }
        let id = [name.as_str()];
        for _ in 0..8 {
            let known = SERVICES.get(&self.store, &id)?;
            let at = known.as_ref().map_or(0, |row| row.revision);
            if let Some(index) = update.index.filter(|index| *index != at) {
                let text = format!("service {name} is at index {at}, not {index}: it was modified concurrently");
                return Err(ApiError::new(Code::PreconditionFailed, text)
                    .hint("read the service again, then retry with its new index"));
            }
            let mut record = known.map(|row| row.value).unwrap_or_default();
            if let Some(data) = update.data.clone() {
                record.data = data;
            }
            if let Some(leader) = update.leader.clone() {
                record.leader = Some(leader)
                    .filter(|leader| !leader.is_empty())
                    .map(|id| JobId::parse(&id))
                    .transpose()
                    .map_err(|error| ApiError::invalid("leader", &error.to_string()))?;
            }
            let txn = SERVICES.put_in(Txn::new().if_unchanged(&SERVICES.key(&id), at), &id, &record);
            if self.store.txn(txn, Repeat::Harmful)?.succeeded {
                return self.status(call);
            }
        }
        Err(ApiError::retryable(Code::Conflict, format!("service {name} keeps being modified concurrently")))
    }

    fn announce(&self, call: &Call, body: Announcement) -> Result<Announced, ApiError> {
        let (name, id) = (service(call)?, call.param(1));
        let job = JobId::parse(id).map_err(|error| ApiError::invalid("id", &error.to_string()))?;
        if body.address.parse::<SocketAddr>().is_err() {
            return Err(ApiError::invalid("address", "must be IP:PORT"));
        }
        if body.meta.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() > META_BYTES_MAX {
            return Err(ApiError::invalid("meta", &format!("has more than {META_BYTES_MAX} bytes")));
        }
        let ttl = body.ttl_s.map_or(OUTSIDE_TTL, Duration::from_secs);
        if ttl.is_zero() || ttl > OUTSIDE_TTL_MAX {
            return Err(ApiError::invalid("ttl_s", &format!("must be 1 to {}", OUTSIDE_TTL_MAX.as_secs())));
        }
        let known = INSTANCES.get(&self.store, &[name.as_str(), id])?;
        if known.as_ref().is_some_and(|row| row.value.app.is_some()) {
            return Err(ApiError::new(
                Code::Forbidden,
                format!("{id} is a job of the platform: only its host can register or deregister it"),
            ));
        }
        let instance = Instance { meta: body.meta, ..Instance::up(name, job, body.address) };
        let key = INSTANCES.key(&[instance.service.as_str(), id]);
        let lease = self.lease(&key, ttl)?;
        let revision = match known.filter(|row| row.value == instance && lease.1 == Lease::Kept) {
            Some(row) => row.revision,
            None => INSTANCES.put(&self.store, &[instance.service.as_str(), id], &instance, Some(lease.0))?,
        };
        Ok(Announced { revision, ttl_s: ttl.as_secs() })
    }

    /// The lease of an instance, alive from now on.
    fn lease(&self, key: &str, ttl: Duration) -> Result<(LeaseId, Lease), ApiError> {
        let known = self.leases.lock().unwrap_or_else(PoisonError::into_inner).get(key).copied();
        if let Some(lease) = known
            && self.store.lease_keepalive(lease)?
        {
            return Ok((lease, Lease::Kept));
        }
        let lease = self.store.lease_grant(ttl)?;
        let mut leases = self.leases.lock().unwrap_or_else(PoisonError::into_inner);
        if leases.len() >= ANNOUNCED_MAX {
            // Most have expired. The others are replaced at their next announcement.
            leases.clear();
        }
        leases.insert(key.to_owned(), lease);
        Ok((lease, Lease::New))
    }

    fn withdraw(&self, call: &Call) -> Result<(), ApiError> {
        let (name, id) = (service(call)?, call.param(1));
        let row = INSTANCES.get(&self.store, &[name.as_str(), id])?;
        let row = row.ok_or_else(|| ApiError::not_found("instance", id))?;
        if row.value.app.is_some() {
            return Err(ApiError::new(
                Code::Forbidden,
                format!("{id} is a job of the platform: only its host can register or deregister it"),
            ));
        }
        let _ = INSTANCES.delete(&self.store, &[name.as_str(), id])?;
        let lease =
            self.leases.lock().unwrap_or_else(PoisonError::into_inner).remove(&INSTANCES.key(&[name.as_str(), id]));
        match lease {
            Some(lease) => Ok(self.store.lease_revoke(lease)?),
            None => Ok(()),
        }
    }

    /// Streams a snapshot, then each change. With `after`, it streams only the changes since that revision, if still available.
    fn watch(&self, call: &Call, out: &mut LineWriter<'_, '_, InstanceChange>) -> Result<(), ApiError> {
        let (name, wanted, after) = (service(call)?, wanted(call), call.number("after")?);
        let enough = Shutdown::new();
        let mut rows = INSTANCES.watch(&self.store, &[name.as_str()], &enough);
        if let Some(revision) = after {
            rows = rows.after(revision);
        }
        let (sender, receiver) = std::sync::mpsc::sync_channel(64);
        let started = os::thread::spawn("service-watch", move || {
            for event in rows {
                if sender.send(event).is_err() {
                    return;
                }
            }
        });
        started
            .map_err(|error| ApiError::retryable(Code::Unavailable, format!("cannot start a watch thread: {error}")))?;
        let put = |row: Row<Instance>| match fits(&row.value, &wanted) {
            true => InstanceChange::Up { instance: Box::new(row.value), revision: row.revision },
            // The client may know the instance from when it matched the filter.
            false => InstanceChange::Gone { id: row.value.job, revision: row.revision },
        };
        let done = loop {
            if self.shutdown.asked() || out.client_gone() {
                break Ok(());
            }
            let changes: Vec<InstanceChange> = match receiver.recv_timeout(Duration::from_millis(250)) {
                Ok(TableEvent::Reset { rows, revision }) => {
                    let all = rows.into_values().map(|row| row.value).filter(|instance| fits(instance, &wanted));
                    vec![InstanceChange::All { instances: all.collect(), revision }]
                }
                Ok(TableEvent::Changes { changes, .. }) => {
                    let change = |change| match change {
                        RowChange::Put(row) => Some(put(row)),
                        RowChange::Deleted { id, revision } => {
                            let id = JobId::parse(id.split_once('/')?.1).ok()?;
                            Some(InstanceChange::Gone { id, revision })
                        }
                    };
                    changes.into_iter().filter_map(change).collect()
                }
                Err(_) => continue,
            };
            if let Err(gone) = changes.iter().try_for_each(|change| out.send(change)) {
                break Err(gone);
            }
        };
        enough.ask();
        done
    }
}

/// Whether an instance's lease is the one that it has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lease {
    Kept,
    New,
}
