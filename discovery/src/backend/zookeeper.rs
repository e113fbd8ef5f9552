//! The ZooKeeper backend. `ROOT/services/NAME/instances/ID` are ephemeral nodes of the registering sessions, and
//! `ROOT/services/NAME` holds the service's record.

use std::collections::BTreeMap;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use host_api::discovery::{Instance, ServiceRecord};
use host_types::{JobId, ServiceName};
use os::signal::Shutdown;

use super::{Backend, BackendError, Events, Registered};
use crate::core::registry::{Entry, Event};
use crate::zookeeper::{BAD_VERSION, NO_NODE, NODE_EXISTS, Session, Stay, ZookeeperError};

/// Delay before reopening a broken session.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Interval at which a session checks for shutdown.
const SHUTDOWN_POLL: Duration = Duration::from_millis(200);

/// The ZooKeeper backend.
#[derive(Clone, Debug)]
pub(super) struct Zookeeper {
    pub(super) addresses: String,
    pub(super) root: String,
}

impl Zookeeper {
    fn services(&self) -> String {
        format!("{}/services", self.root)
    }

    fn service_path(&self, service: &ServiceName) -> String {
        format!("{}/{service}", self.services())
    }

    fn instances(&self, service: &ServiceName) -> String {
        format!("{}/instances", self.service_path(service))
    }

    /// Put the instance in, in place of one that an earlier session of the same program left.
    fn enter(&self, session: &mut Session, instance: &Instance) -> Result<String, ZookeeperError> {
        let dir = self.instances(&instance.service);
        session.ensure(&dir)?;
        let path = format!("{dir}/{}", instance.job);
        let content = serde_json::to_vec(instance).unwrap_or_default();
        match session.create(&path, &content, Stay::Session) {
            Err(error) if error.code() == Some(NODE_EXISTS) => {
                let (_, stat) = session.get(&path, false)?;
                if stat.owner == session.id {
                    session.set(&path, &content, -1)?;
                } else {
                    session.delete(&path)?;
                    session.create(&path, &content, Stay::Session)?;
                }
            }
            made => made?,
        }
        Ok(path)
    }

    fn keep(&self, instance: &Instance, first: Session, stop: &Shutdown) {
        let mut session = Some(first);
        while !stop.asked() {
            let open = session.take().map_or_else(|| Session::open(&self.addresses), Ok);
            let ended = open.and_then(|mut open| {
                let path = self.enter(&mut open, instance)?;
                while !stop.asked() {
                    let _ = open.listen(SHUTDOWN_POLL)?;
                }
                let _ = open.delete(&path);
                open.close();
                Ok(())
            });
            if let Err(error) = ended {
                log::warn!(error:% = os::text::chain(&error); "the registration is interrupted");
                let _ = stop.wait_for(RETRY_DELAY);
            }
        }
    }

    /// Reads the instances of the requested services and sets watches on all nodes.
    fn read(
        &self,
        session: &mut Session,
        wanted: &[ServiceName],
    ) -> Result<BTreeMap<(ServiceName, JobId), Entry>, ZookeeperError> {
        session.ensure(&self.services())?;
        let mut found = BTreeMap::new();
        for name in session.children(&self.services(), true)? {
            let Ok(service) = ServiceName::parse(&name) else { continue };
            if !wanted.is_empty() && !wanted.contains(&service) {
                continue;
            }
            let dir = self.instances(&service);
            // The instances node is created after its service. Without it, no watch would report the first instance.
            session.ensure(&dir)?;
            for id in session.children(&dir, true)? {
                match session.get(&format!("{dir}/{id}"), true) {
                    Ok((content, stat)) => {
                        let Ok(instance) = serde_json::from_slice::<Instance>(&content) else { continue };
                        let since = u64::try_from(stat.created).unwrap_or(0);
                        found.insert((service.clone(), instance.job.clone()), Entry { instance, since });
                    }
                    // The node was deleted between the two requests; the parent's watch has fired.
                    Err(error) if error.code() == Some(NO_NODE) => {}
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(found)
    }

    fn follow(&self, wanted: &[ServiceName], sender: &SyncSender<Event>, shutdown: &Shutdown) {
        let mut known: Option<BTreeMap<(ServiceName, JobId), Entry>> = None;
        while !shutdown.asked() {
            let ended = Session::open(&self.addresses).and_then(|mut session| {
                loop {
                    let now = self.read(&mut session, wanted)?;
                    for event in changes(known.as_ref(), &now) {
                        if sender.send(event).is_err() {
                            return Ok(());
                        }
                    }
                    known = Some(now);
                    while session.listen(SHUTDOWN_POLL)?.is_empty() {
                        if shutdown.asked() {
                            return Ok(());
                        }
                    }
                }
            });
            match ended {
                Ok(()) => return,
                // Keep the known state: an unreachable server implies nothing about services.
                Err(error) => log::warn!(error:% = os::text::chain(&error); "ZooKeeper is unreachable; retrying"),
            }
            let _ = shutdown.wait_for(RETRY_DELAY);
        }
    }
}

/// Returns the events that turn one snapshot into the next.
fn changes(
    before: Option<&BTreeMap<(ServiceName, JobId), Entry>>,
    now: &BTreeMap<(ServiceName, JobId), Entry>,
) -> Vec<Event> {
    let Some(before) = before else { return vec![Event::Reset(now.values().cloned().collect())] };
    let gone = before.keys().filter(|key| !now.contains_key(*key));
    let gone = gone.map(|(service, job)| Event::Gone { service: service.clone(), job: job.clone() });
    let new = now.iter().filter(|(key, entry)| before.get(*key) != Some(*entry));
    gone.chain(new.map(|(_, entry)| Event::Put(entry.clone()))).collect()
}

struct EventStream(Receiver<Event>);

impl Iterator for EventStream {
    type Item = Event;

    fn next(&mut self) -> Option<Event> {
        self.0.recv().ok()
    }
}

impl Backend for Zookeeper {
    fn register(&self, instance: &Instance) -> Result<Registered, BackendError> {
        let mut session = Session::open(&self.addresses)?;
        let _ = self.enter(&mut session, instance)?;
        let (backend, instance) = (self.clone(), instance.clone());
        Registered::start(move |stop| backend.keep(&instance, session, stop))
    }

    fn watch(&self, services: &[ServiceName], shutdown: &Shutdown) -> Result<Events, BackendError> {
        let (sender, receiver) = sync_channel(64);
        let (backend, wanted, shutdown) = (self.clone(), services.to_vec(), shutdown.clone());
        os::thread::spawn("zookeeper", move || backend.follow(&wanted, &sender, &shutdown))?;
        Ok(Box::new(EventStream(receiver)))
    }

    fn service(&self, service: &ServiceName) -> Result<(ServiceRecord, u64), BackendError> {
        let mut session = Session::open(&self.addresses)?;
        let found = session.get(&self.service_path(service), false);
        session.close();
        match found {
            // A node that was only made to have others below it holds nothing.
            Ok((content, stat)) => {
                let record = serde_json::from_slice(&content).unwrap_or_default();
                Ok((record, u64::try_from(stat.version).unwrap_or(0)))
            }
            Err(error) if error.code() == Some(NO_NODE) => Ok(Default::default()),
            Err(error) => Err(error.into()),
        }
    }

    fn set_service(&self, service: &ServiceName, record: &ServiceRecord, index: u64) -> Result<u64, BackendError> {
        let mut session = Session::open(&self.addresses)?;
        let path = self.service_path(service);
        let content = serde_json::to_vec(record).unwrap_or_default();
        let done =
            session.ensure(&path).and_then(|()| session.set(&path, &content, i32::try_from(index).unwrap_or(i32::MAX)));
        session.close();
        match done {
            Ok(stat) => Ok(u64::try_from(stat.version).unwrap_or(0)),
            Err(error) if error.code() == Some(BAD_VERSION) => Err(BackendError::Conflict { service: service.clone() }),
            Err(error) => Err(error.into()),
        }
    }
}
