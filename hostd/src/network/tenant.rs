//! Connects to destinations that a tenant chose, from a network namespace that the kernel filters as a job of the tenant's app.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use anyhow::{Context as _, Result, anyhow, ensure};
use net::{GroupNamespace, Network};
use types::{AppId, HostId};

use crate::config::Config;

/// Apps that can have a namespace at once. Each takes one of the addresses of this host's jobs.
const APPS_MAX: usize = 64;

/// Runs code with the network access of an app's jobs. Clones share the namespaces.
#[derive(Clone, Debug)]
pub(crate) struct TenantNetwork {
    host: HostId,
    network: Network,
    namespaces: Arc<Mutex<BTreeMap<AppId, Weak<GroupNamespace>>>>,
}

impl TenantNetwork {
    pub(crate) fn new(config: &Config, network: &Network) -> TenantNetwork {
        TenantNetwork { host: config.host.clone(), network: network.clone(), namespaces: Arc::default() }
    }

    /// Runs `act` on a thread in the app's namespace and waits for its result. The namespace exists while any call for the app runs.
    ///
    /// Create every `outbound` client and stream inside `act`, and use it on that thread only: a client that was used before may
    /// hold connections of the host. They resolve names as jobs do, and ignore the host's proxies. Unix sockets, and so the store,
    /// work as usual.
    ///
    /// Fails, without running `act`, if no namespace can be attached. The caller may try again later.
    pub(crate) fn run<T: Send>(&self, app: &AppId, act: impl FnOnce() -> T + Send) -> Result<T> {
        let namespace = self.namespace(app).with_context(|| format!("join the app's network on {}", self.host))?;
        let resolver = SocketAddr::from((self.network.gateway(), 53));
        let confined = || {
            outbound::confine_thread(move |name| {
                let host_config = std::fs::read("/etc/resolv.conf").unwrap_or_default();
                let found = discovery::resolver::lookup(resolver, &String::from_utf8_lossy(&host_config), name)?;
                Ok(found.into_iter().map(IpAddr::V4).collect())
            });
            namespace.within(act)
        };
        std::thread::scope(|scope| {
            let thread = os::thread::scoped(scope, "tenant", confined).context("start a thread")?;
            Ok(thread.join().map_err(|_| anyhow!("the thread in the app's network panicked"))??)
        })
    }

    fn namespace(&self, app: &AppId) -> Result<Arc<GroupNamespace>> {
        let mut namespaces = self.namespaces.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(namespace) = namespaces.get(app).and_then(Weak::upgrade) {
            return Ok(namespace);
        }
        namespaces.retain(|_, namespace| namespace.strong_count() > 0);
        ensure!(namespaces.len() < APPS_MAX, "{APPS_MAX} other apps are sending at the moment");
        let namespace = Arc::new(self.network.namespace(app.as_str())?);
        namespaces.insert(app.clone(), Arc::downgrade(&namespace));
        Ok(namespace)
    }
}
