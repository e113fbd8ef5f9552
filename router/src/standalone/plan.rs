//! The configuration file of a standalone router.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use router_core::session::Proto;
use router_core::{Instance, Proxies, Settings};
use serde::Deserialize;
use types::route::{ClientTimeouts, Policy, Route, RouteKind};
use types::{RouteId, ServiceName};

use super::StandaloneError;
use crate::{AccessLog, Certificates, EngineOptions, Listen};

/// The JSON configuration file (`docs/router.md`). Paths are relative to its directory.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct Plan {
    listen: Vec<ListenerConfig>,
    routes: Vec<RouteConfig>,
    /// Where the servers of each service listen; the first one leads.
    #[serde(default)]
    pub(super) services: BTreeMap<ServiceName, Vec<SocketAddr>>,
    #[serde(default)]
    certificates: Vec<Pair>,
    #[serde(default)]
    trusted_proxies: Vec<String>,
    #[serde(default)]
    trusted_headers: Vec<String>,
    #[serde(default)]
    proxy_protocol_from: Vec<String>,
    header_timeout_ms: Option<u64>,
    keepalive_timeout_ms: Option<u64>,
    #[serde(default)]
    workers: usize,
    memory_bytes: Option<u64>,
    #[serde(default)]
    access_log: AccessLog,
    pub(super) admin: Option<PathBuf>,
}

#[derive(Clone, Debug, Deserialize)]
struct ListenerConfig {
    address: SocketAddr,
    #[serde(default)]
    tls: bool,
}

/// A route, which has a domain or a port.
#[derive(Clone, Debug, Deserialize)]
struct RouteConfig {
    domain: Option<String>,
    path: Option<String>,
    port: Option<u16>,
    service: ServiceName,
    #[serde(default)]
    leader: bool,
    #[serde(default)]
    sticky: bool,
    #[serde(default)]
    disable_keep_alives: bool,
    #[serde(default)]
    policy: Policy,
}

/// Paths of a certificate chain and its key, both in PEM.
#[derive(Clone, Debug, Deserialize)]
struct Pair {
    certificate: PathBuf,
    key: PathBuf,
    /// An OCSP response in DER, which another program refreshes.
    ocsp: Option<PathBuf>,
}

fn invalid(field: impl Into<String>, why: impl Into<String>) -> StandaloneError {
    StandaloneError::Invalid { field: field.into(), why: why.into() }
}

impl Plan {
    pub(super) fn read(file: &Path) -> Result<Plan, StandaloneError> {
        let (text, mut unknown) = (read(file)?, None);
        let mut input = serde_json::Deserializer::from_slice(&text);
        let plan = serde_ignored::deserialize(&mut input, |field| unknown = Some(field.to_string()));
        if let Some(field) = unknown {
            return Err(invalid(field, "there is no such field"));
        }
        plan.and_then(|plan| input.end().map(|()| plan))
            .map_err(|source| StandaloneError::Form { path: file.to_path_buf(), source })
    }

    /// The settings that apply only at startup.
    pub(super) fn fixed(&self) -> impl PartialEq {
        (
            &self.trusted_proxies,
            &self.trusted_headers,
            &self.proxy_protocol_from,
            self.workers,
            self.memory_bytes,
            self.access_log,
            &self.admin,
        )
    }

    pub(super) fn options(&self) -> Result<EngineOptions, StandaloneError> {
        let ranges = |field: &str, texts: &[String]| {
            let mut ranges = Proxies::NONE;
            let bad = texts.iter().find(|range| !ranges.add(range));
            bad.map_or(Ok(ranges), |bad| {
                Err(invalid(field, format!("{bad:?} is neither an address nor a range such as 10.0.0.0/8")))
            })
        };
        let proxies = ranges("trusted_proxies", &self.trusted_proxies)?;
        let balancers = ranges("proxy_protocol_from", &self.proxy_protocol_from)?;
        if let Some(bad) = self.trusted_headers.iter().find(|name| !router_core::is_forwarding_header(name)) {
            return Err(invalid("trusted_headers", format!("{bad:?} is not a header such as X-Forwarded-Host")));
        }
        let listen = self.listen.iter().map(|listener| Listen {
            addr: listener.address,
            proto: if listener.tls { Proto::Https } else { Proto::Http },
        });
        Ok(EngineOptions {
            listen: listen.collect(),
            families: crate::Families::AsWritten,
            workers: self.workers,
            settings: Settings {
                proxies,
                balancers,
                trusted_headers: self.trusted_headers.clone(),
                ..Settings::STANDARD
            },
            access_log: self.access_log,
            memory_bytes: self.memory_bytes,
        })
    }

    pub(super) fn timeouts(&self) -> Result<ClientTimeouts, StandaloneError> {
        let timeouts = ClientTimeouts {
            header_timeout_ms: self.header_timeout_ms.unwrap_or(ClientTimeouts::STANDARD.header_timeout_ms),
            keepalive_timeout_ms: self.keepalive_timeout_ms.unwrap_or(ClientTimeouts::STANDARD.keepalive_timeout_ms),
        };
        timeouts.check().map(|()| timeouts).map_err(|error| invalid("timeouts", error.message))
    }

    pub(super) fn routes(&self) -> Result<Vec<Route>, StandaloneError> {
        let mut ids = BTreeSet::new();
        let mut checked = |config: &RouteConfig| {
            let route = config.route()?;
            route.policy.check(route.kind).map_err(|error| error.message)?;
            if let Some(missing) =
                route.policy.weights.keys().chain([&route.service]).find(|one| !self.services.contains_key(*one))
            {
                return Err(format!("{route} refers to {missing}, which is not in services"));
            }
            if ids.insert(route.id.clone()) { Ok(route) } else { Err(format!("{route} has a route already")) }
        };
        self.routes
            .iter()
            .enumerate()
            .map(|(nth, config)| checked(config).map_err(|why| invalid(format!("routes.{nth}"), why)))
            .collect()
    }

    pub(super) fn instances(&self) -> impl Iterator<Item = Instance> {
        self.services.iter().flat_map(instances)
    }

    pub(super) fn certificates(&self, directory: &Path) -> Result<Certificates, StandaloneError> {
        if self.certificates.is_empty() && self.listen.iter().any(|listener| listener.tls) {
            return Err(invalid("certificates", "a listener with tls needs a certificate"));
        }
        let mut all = Certificates::default();
        for pair in &self.certificates {
            let path = directory.join(&pair.certificate);
            let (certificate, key) = (read(&path)?, read(&directory.join(&pair.key))?);
            let ocsp = pair.ocsp.as_ref().map(|file| read(&directory.join(file))).transpose()?;
            all.add_stapled(&certificate, &key, ocsp)
                .map_err(|source| StandaloneError::Certificate { path, source })?;
        }
        Ok(all)
    }

    /// The other files that it is made of.
    pub(super) fn files(&self) -> impl Iterator<Item = &PathBuf> {
        self.certificates.iter().flat_map(|pair| [&pair.certificate, &pair.key].into_iter().chain(&pair.ocsp))
    }
}

impl RouteConfig {
    fn route(&self) -> Result<Route, &'static str> {
        let RouteConfig { domain, path, port, service, leader, sticky, disable_keep_alives, policy } = self.clone();
        let is_host = |name: &str| {
            http1::HostAndPort::parse(name).is_ok_and(|authority| authority.port.is_none() && !name.ends_with(':'))
        };
        let kind = match (domain.as_deref(), path.as_deref(), port) {
            (None, None, Some(1..)) if !sticky => RouteKind::Tcp,
            (None, ..) | (.., Some(_)) => {
                return Err("a route has a domain, or for TCP a port and neither a path nor a cookie");
            }
            (_, Some(path), _) if !path.starts_with('/') => return Err("a path begins with /"),
            (Some(name), ..) if name == "*" || is_host(name.strip_prefix("*.").unwrap_or(name)) => RouteKind::Http,
            _ => return Err("a domain is a host name without a port, *.NAME or *"),
        };
        let (domain, path, port) =
            (domain.unwrap_or_default().to_ascii_lowercase(), path.unwrap_or("/".to_owned()), port.unwrap_or(0));
        // It stays the same route, with its counts, wherever it is moved in the file.
        let id = stdx::hash(format!("{domain}:{port}{}", path.trim_end_matches('/')).bytes());
        let id = RouteId::parse(&format!("{id:016x}")).expect("digits are an id");
        Ok(Route { kind, path, port, leader, sticky, disable_keep_alives, policy, ..Route::http(id, service, &domain) })
    }
}

pub(super) fn instances<'a>(
    (service, addresses): (&'a ServiceName, &'a Vec<SocketAddr>),
) -> impl Iterator<Item = Instance> + 'a {
    addresses
        .iter()
        .zip(0..)
        .map(|(addr, since)| Instance { since, ..Instance::up(service.clone(), addr.to_string(), *addr) })
}

fn read(path: &Path) -> Result<Vec<u8>, StandaloneError> {
    std::fs::read(path).map_err(|source| StandaloneError::Read { path: path.to_path_buf(), source })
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
            Plan::read(&file)?.routes()
        };
        let whole = r#"{"listen": [{"address": "127.0.0.1:8080"}], "services": {"a": ["127.0.0.1:9000"]},
            "routes": [{"domain": "a.example", "service": "a", "policy": {"rate": 1}}, {"port": 1, "service": "a"}]}"#;
        assert_eq!(read(whole).unwrap().iter().map(ToString::to_string).collect::<Vec<_>>(), ["a.example/", "tcp:1"]);
        for (right, wrong, words) in [
            ("\"a\": [", "\"b\": [", "refers to a, which is not in services"),
            ("listen", "lisen", "lisen: there is no such field"),
            ("rate", "rat", "routes.0.policy.rat: there is no such field"),
            ("\"rate\": 1", "\"rate\": 0", "routes.0: policy.rate"),
            ("a.example", "a.example:80", "without a port"),
            ("\"port\": 1", "\"domain\": \"A.example\"", "routes.1: a.example/ has a route already"),
            ("127.0.0.1:8080", "here", "line 1"),
        ] {
            let error = os::text::chain(&read(&whole.replace(right, wrong)).unwrap_err());
            assert!(error.contains(words), "{error}");
        }
    }
}
