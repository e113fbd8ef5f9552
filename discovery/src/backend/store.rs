//! The backend for Slipway's store and etcd, which share one protocol.

use host_api::discovery::{INSTANCES, Instance, SERVICES, ServiceRecord};
use host_types::ServiceName;
use os::signal::Shutdown;
use store_client::{LeaseKeeper, Repeat, StoreClient, Txn};

use super::{Backend, BackendError, Events, Registered};
use crate::core::registry::Event;
use crate::limits::OUTSIDE_TTL;
use crate::watch;

/// The store or etcd backend.
#[derive(Debug)]
pub(super) struct Store(pub(super) StoreClient);

impl Backend for Store {
    fn register(&self, instance: &Instance) -> Result<Registered, BackendError> {
        let (store, instance, ended) = (self.0.clone(), instance.clone(), Shutdown::new());
        let id = [instance.service.to_string(), instance.job.to_string()];
        let (again, place, row) = (store.clone(), id.clone(), instance.clone());
        let lease = LeaseKeeper::start(&store, OUTSIDE_TTL, &ended, move |lease| {
            INSTANCES.put(&again, &[&place[0], &place[1]], &row, Some(lease)).map(drop)
        })?;
        INSTANCES.put(&store, &[&id[0], &id[1]], &instance, Some(lease.id()))?;
        Registered::start(move |stop| {
            stop.wait();
            if let Err(error) = INSTANCES.delete(&store, &[&id[0], &id[1]]) {
                log::warn!(error:% = os::text::chain(&error); "instance not deregistered; it will expire with its lease");
            }
            ended.ask();
        })
    }

    fn watch(&self, services: &[ServiceName], shutdown: &Shutdown) -> Result<Events, BackendError> {
        if let [one] = services {
            return Ok(Box::new(watch::watch(&self.0, Some(one), shutdown)));
        }
        let wanted = services.to_vec();
        let is_wanted = move |service: &ServiceName| wanted.is_empty() || wanted.contains(service);
        Ok(Box::new(watch::watch(&self.0, None, shutdown).filter_map(move |event| match event {
            Event::Reset(mut entries) => {
                entries.retain(|entry| is_wanted(&entry.instance.service));
                Some(Event::Reset(entries))
            }
            Event::Put(entry) => is_wanted(&entry.instance.service).then_some(Event::Put(entry)),
            Event::Gone { service, job } => is_wanted(&service).then_some(Event::Gone { service, job }),
        })))
    }

    fn service(&self, service: &ServiceName) -> Result<(ServiceRecord, u64), BackendError> {
        let row = SERVICES.get(&self.0, &[service.as_str()])?;
        Ok(row.map_or_else(Default::default, |row| (row.value, row.revision)))
    }

    fn set_service(&self, service: &ServiceName, record: &ServiceRecord, index: u64) -> Result<u64, BackendError> {
        let id = [service.as_str()];
        let txn = SERVICES.put_in(Txn::new().if_unchanged(&SERVICES.key(&id), index), &id, record);
        let outcome = self.0.txn(txn, Repeat::Harmful)?;
        if !outcome.succeeded {
            return Err(BackendError::Conflict { service: service.clone() });
        }
        Ok(outcome.revision)
    }
}
