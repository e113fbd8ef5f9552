//! The router without the platform: what others read from the store stands in a file.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use api::tls::{Written, written};
use os::signal::Shutdown;
use router_core::session::Proto;
use router_core::{Instance, Proxies, Settings};
use serde::Deserialize;
use types::route::Route;
use types::{RouteId, ServiceName};

use crate::{AccessLog, Certificates, Engine, EngineError, EngineOptions, Listen, serve};

/// How often the file is looked at.
const LOOK: Duration = Duration::from_millis(500);

/// What stands in the file, as JSON. Paths are relative to its folder.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Plan {
    /// Where clients connect.
    pub(crate) listen: Vec<Door>,
    /// What hosts and paths lead to.
    pub(crate) routes: Vec<Way>,
    /// Where the servers of each service listen.
    #[serde(default)]
    pub(crate) services: BTreeMap<ServiceName, Vec<SocketAddr>>,
    /// Shown to clients that speak TLS, each to those who ask for one of its names.
    #[serde(default)]
    pub(crate) certificates: Vec<Pair>,
    /// Who is believed in what it says of its clients: addresses or ranges.
    #[serde(default)]
    pub(crate) trusted_proxies: Vec<String>,
    /// Threads; one per core if it is 0.
    #[serde(default)]
    pub(crate) workers: usize,
    /// Whether requests are written to standard error.
    #[serde(default = "yes")]
    pub(crate) access_log: bool,
    /// The unix socket of its API: `GET /routes /backends /metrics /.well-known/status`.
    #[serde(default)]
    pub(crate) admin: Option<PathBuf>,
}

fn yes() -> bool {
    true
}

/// Where clients connect.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Door {
    /// As `0.0.0.0:443`.
    pub(crate) address: SocketAddr,
    /// Whether they speak TLS.
    #[serde(default)]
    pub(crate) tls: bool,
}

/// A route.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Way {
    /// The host name, or `*.NAME` for all below it.
    pub(crate) domain: String,
    /// A path and all below it.
    #[serde(default = "root")]
    pub(crate) path: String,
    /// Who answers.
    pub(crate) service: ServiceName,
}

fn root() -> String {
    "/".to_owned()
}

/// A certificate with what leads from it to its authority, and its key, both files in PEM.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Pair {
    /// The certificate.
    pub(crate) certificate: PathBuf,
    /// Its key.
    pub(crate) key: PathBuf,
}

/// Why it does not run.
#[derive(Debug, thiserror::Error)]
pub enum AloneError {
    /// A file cannot be read.
    #[error("read {}", path.display())]
    Read {
        /// Which.
        path: PathBuf,
        /// What the kernel said.
        source: std::io::Error,
    },
    /// It is not as it should be.
    #[error("{}: {source}", path.display())]
    Form {
        /// Which.
        path: PathBuf,
        /// Where and why.
        source: serde_json::Error,
    },
    /// A route leads to a service that the file does not have.
    #[error("{domain}{path} leads to {service}, which is not among the services")]
    NoService {
        /// The route's host.
        domain: String,
        /// Its path.
        path: String,
        /// What is missing.
        service: ServiceName,
    },
    /// An address of a proxy is none.
    #[error("trusted_proxies: {0:?} is neither an address nor a range as 10.0.0.0/8")]
    Proxy(String),
    /// A certificate cannot be used.
    #[error("use the certificate {}", path.display())]
    Certificate {
        /// Which.
        path: PathBuf,
        /// Why not.
        source: api::tls::TlsError,
    },
    /// The data plane did not start.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// The API did not start.
    #[error(transparent)]
    Api(#[from] api::serve::ListenError),
}

impl Plan {
    /// Read it, and check what can be checked before it is used.
    ///
    /// # Errors
    /// See [`AloneError`].
    pub(crate) fn read(file: &Path) -> Result<Plan, AloneError> {
        let text = read(file)?;
        let plan: Plan =
            serde_json::from_slice(&text).map_err(|source| AloneError::Form { path: file.to_path_buf(), source })?;
        match plan.routes.iter().find(|way| !plan.services.contains_key(&way.service)) {
            Some(Way { domain, path, service }) => {
                let (domain, path, service) = (domain.clone(), path.clone(), service.clone());
                Err(AloneError::NoService { domain, path, service })
            }
            None => Ok(plan),
        }
    }

    fn certificates(&self, folder: &Path) -> Result<Certificates, AloneError> {
        let mut all = Certificates::default();
        for pair in &self.certificates {
            let path = folder.join(&pair.certificate);
            let (certificate, key) = (read(&path)?, read(&folder.join(&pair.key))?);
            all.add(&certificate, &key).map_err(|source| AloneError::Certificate { path, source })?;
        }
        Ok(all)
    }

    fn proxies(&self) -> Result<Proxies, AloneError> {
        let mut proxies = Proxies::default();
        match self.trusted_proxies.iter().find(|range| !proxies.add(range)) {
            Some(bad) => Err(AloneError::Proxy(bad.clone())),
            None => Ok(proxies),
        }
    }

    /// What may change while it runs: routes, servers and certificates.
    fn give(&self, engine: &Engine, folder: &Path, revision: u64) -> Result<(), AloneError> {
        // First, since it can fail: then all stays as it was.
        engine.certify(self.certificates(folder)?);
        engine.want(self.services.keys().cloned().collect::<BTreeSet<_>>());
        let instances = self.services.iter().flat_map(|(service, addresses)| {
            addresses.iter().map(|addr| {
                let (service, id) = (service.clone(), addr.to_string());
                (Instance { service, id, addr: *addr, release: None, drains: None }, revision)
            })
        });
        engine.list_instances(instances.collect(), revision);
        engine.list_routes(self.routes.iter().enumerate().map(|(number, way)| way.route(number)).collect());
        Ok(())
    }
}

impl Way {
    fn route(&self, number: usize) -> Route {
        let id = RouteId::parse(&format!("route-{number}")).expect("a word and a number are an id");
        Route { path: self.path.clone(), ..Route::http(id, self.service.clone(), &self.domain) }
    }
}

fn read(path: &Path) -> Result<Vec<u8>, AloneError> {
    std::fs::read(path).map_err(|source| AloneError::Read { path: path.to_path_buf(), source })
}

/// Route as the file says until `shutdown` is asked for, and as it says then whenever it is changed. Addresses to listen on, workers
/// and the log stay as they were at the start.
///
/// # Errors
/// See [`AloneError`]. A change that cannot be used is logged, and the last one that could be goes on.
pub fn run_alone(file: &Path, drain_wait: Duration, shutdown: &Shutdown) -> Result<(), AloneError> {
    let folder = file.parent().unwrap_or(Path::new("")).to_path_buf();
    let mut plan = Plan::read(file)?;
    let listen = plan
        .listen
        .iter()
        .map(|door| Listen { addr: door.address, proto: if door.tls { Proto::Https } else { Proto::Http } });
    let engine = Arc::new(Engine::start(&EngineOptions {
        listen: listen.collect(),
        workers: plan.workers,
        settings: Settings::STANDARD,
        proxies: plan.proxies()?,
        access_log: if plan.access_log { AccessLog::Stderr } else { AccessLog::Off },
        memory_bytes: None,
    })?);
    let mut revision = 1;
    plan.give(&engine, &folder, revision)?;
    engine.open();
    let admin = plan.admin.as_ref().map(|socket| serve::service(&engine).listen(&folder.join(socket), shutdown));
    let admin = admin.transpose()?;
    log::info!(listen:? = engine.addrs(), workers = engine.workers(), routes = plan.routes.len(); "router started");
    let mut seen = looks(file, &plan, &folder);
    while !shutdown.wait_for(LOOK) {
        let now = looks(file, &plan, &folder);
        if now == seen {
            continue;
        }
        seen = now;
        revision += 1;
        let changed = Plan::read(file).and_then(|new| new.give(&engine, &folder, revision).map(|()| new));
        match changed {
            Ok(new) => {
                log::info!(routes = new.routes.len(), services = new.services.len(); "file taken in again");
                plan = new;
                seen = looks(file, &plan, &folder);
            }
            Err(error) => log::error!(error:% = os::text::chain(&error); "file not usable; all stays as it was"),
        }
    }
    engine.finish(drain_wait);
    if let Some(admin) = admin {
        admin.finish();
    }
    Ok(())
}

/// How the file and those that it names are now.
fn looks(file: &Path, plan: &Plan, folder: &Path) -> Vec<Option<Written>> {
    let pairs = plan.certificates.iter().flat_map(|pair| [folder.join(&pair.certificate), folder.join(&pair.key)]);
    std::iter::once(file.to_path_buf()).chain(pairs).map(|path| written(&path)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_is_refused_with_what_is_wrong_in_it() {
        let dir = testkit::TempDir::new("router-alone");
        let file = dir.path().join("router.json");
        let read = |text: &str| {
            std::fs::write(&file, text).unwrap();
            Plan::read(&file)
        };
        let whole = r#"{"listen": [{"address": "127.0.0.1:8080"}], "routes": [{"domain": "a.example", "service": "a"}],
            "services": {"a": ["127.0.0.1:9000"]}}"#;
        let plan = read(whole).unwrap();
        assert_eq!((plan.routes[0].path.as_str(), plan.workers, plan.access_log), ("/", 0, true));
        for (text, words) in [
            (whole.replace("\"a\": [", "\"b\": [").as_str(), "leads to a, which is not among"),
            (whole.replace("listen", "lisen").as_str(), "unknown field `lisen`"),
            (whole.replace("127.0.0.1:8080", "here").as_str(), "line 1"),
        ] {
            let error = read(text).unwrap_err().to_string();
            assert!(error.contains(words), "{error}");
        }
    }
}
