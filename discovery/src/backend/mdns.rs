//! The mDNS backend: machines announce services on their network segment, and nothing is stored. Service `web` is
//! `_web._tcp.local`.
//!
//! The leader is the instance with the lowest id, because registration order is unknown.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;

use host_api::discovery::{Instance, ServiceRecord};
use host_types::{JobId, ServiceName};
use mdns_sd::{ResolvedService, ServiceDaemon, ServiceEvent, ServiceInfo};
use os::signal::Shutdown;

use super::{Backend, BackendError, Events, Registered};
use crate::core::registry::{Entry, Event};

/// Interval at which a browser checks for shutdown.
const SHUTDOWN_POLL: Duration = Duration::from_millis(200);

/// Maximum service name length. Other implementations accept only 15 bytes; longer names work between Slipway peers.
const NAME_BYTES_MAX: u8 = 30;

/// Timeout for sending the goodbye packet.
const GOODBYE: Duration = Duration::from_secs(2);

/// The mDNS backend.
#[derive(Debug)]
pub(super) struct Segment;

fn failed(action: &'static str) -> impl FnOnce(mdns_sd::Error) -> BackendError {
    move |source| BackendError::Mdns { action, source }
}

fn daemon() -> Result<ServiceDaemon, BackendError> {
    let daemon = ServiceDaemon::new().map_err(failed("listen"))?;
    daemon.set_service_name_len_max(NAME_BYTES_MAX).map_err(failed("listen"))?;
    Ok(daemon)
}

fn kind(service: &ServiceName) -> String {
    format!("_{service}._tcp.local.")
}

impl Backend for Segment {
    fn register(&self, instance: &Instance) -> Result<Registered, BackendError> {
        let wrong = || BackendError::InstanceAddress { address: instance.address.clone() };
        let address: SocketAddr = instance.address.parse().map_err(|_| wrong())?;
        let daemon = daemon()?;
        let (kind, host) = (kind(&instance.service), format!("{}.local.", instance.job));
        let meta: Vec<(&String, &String)> = instance.meta.iter().collect();
        let info = ServiceInfo::new(&kind, instance.job.as_str(), &host, address.ip(), address.port(), &meta[..])
            .map_err(failed("describe an instance"))?;
        let name = info.get_fullname().to_owned();
        daemon.register(info).map_err(failed("register"))?;
        Registered::start(move |stop| {
            stop.wait();
            if let Ok(gone) = daemon.unregister(&name) {
                let _ = gone.recv_timeout(GOODBYE);
            }
            let _ = daemon.shutdown();
        })
    }

    fn watch(&self, services: &[ServiceName], shutdown: &Shutdown) -> Result<Events, BackendError> {
        if services.is_empty() {
            return Err(BackendError::Unsupported {
                backend: "mDNS",
                what: "list of all services: name the services to watch",
            });
        }
        let daemon = daemon()?;
        let (sender, receiver) = sync_channel(64);
        // mDNS never signals that a listing is complete.
        let first = Event::Reset(Vec::new());
        for service in services {
            let found = daemon.browse(&kind(service)).map_err(failed("browse"))?;
            let (service, sender, shutdown, daemon) =
                (service.clone(), sender.clone(), shutdown.clone(), daemon.clone());
            os::thread::spawn("mdns-browse", move || {
                let mut known = BTreeMap::new();
                while !shutdown.asked() {
                    match found.recv_timeout(SHUTDOWN_POLL) {
                        Ok(event) => {
                            if !forward_event(&service, event, &mut known, &sender) {
                                break;
                            }
                        }
                        Err(mdns_sd::RecvTimeoutError::Timeout) => {}
                        Err(_) => break,
                    }
                }
                let _ = daemon.shutdown();
            })?;
        }
        Ok(Box::new(std::iter::once(first).chain(receiver)))
    }

    fn service(&self, _: &ServiceName) -> Result<(ServiceRecord, u64), BackendError> {
        Err(BackendError::Unsupported { backend: "mDNS", what: "storage: it cannot hold a service's data or leader" })
    }

    fn set_service(&self, service: &ServiceName, _: &ServiceRecord, _: u64) -> Result<u64, BackendError> {
        self.service(service).map(|(_, index)| index)
    }
}

/// Forwards an mDNS event. Returns whether the receiver is still connected.
fn forward_event(
    service: &ServiceName,
    event: ServiceEvent,
    known: &mut BTreeMap<String, JobId>,
    sender: &SyncSender<Event>,
) -> bool {
    let event = match event {
        ServiceEvent::ServiceResolved(found) => match entry(service, &found) {
            Some(entry) => {
                known.insert(found.fullname.clone(), entry.instance.job.clone());
                Event::Put(entry)
            }
            None => return true,
        },
        ServiceEvent::ServiceRemoved(_, name) => match known.remove(&name) {
            Some(job) => Event::Gone { service: service.clone(), job },
            None => return true,
        },
        _ => return true,
    };
    sender.send(event).is_ok()
}

fn entry(service: &ServiceName, found: &ResolvedService) -> Option<Entry> {
    let name = found.fullname.strip_suffix(&format!(".{}", kind(service)))?;
    // Other implementations use arbitrary instance names.
    let plain = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' };
    let id: String = name.chars().map(plain).collect();
    let address = found.addresses.iter().map(mdns_sd::ScopedIp::to_ip_addr).min()?;
    let meta = found.txt_properties.iter().map(|one| (one.key().to_owned(), one.val_str().to_owned())).collect();
    let (job, address) = (JobId::parse(id.trim_matches('-')).ok()?, SocketAddr::new(address, found.port).to_string());
    let instance = Instance { meta, ..Instance::up(service.clone(), job, address) };
    Some(Entry { instance, since: 0 })
}
