//! The clusters that a user has logged in to, kept in `clusters.json`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Result};
use api::paths::PORT;
use rpc::remote::Remote;
use rpc::tls::Connector;
use rpc::{CallError, Client};
use serde::{Deserialize, Serialize};
use types::{ApiError, Fault};

use crate::support::local_user::LocalUser;

/// How long a command waits for a controller that is being replaced.
pub(crate) const CONTROLLER_PATIENCE: Duration = Duration::from_secs(10);

/// The time that one of several hosts gets to show that it works.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Where a cluster is, and by what it and its user know one another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cluster {
    /// `ADDRESS:PORT` of hosts of it, with commas between them.
    pub(crate) address: String,
    /// The SHA-256 of its certificate, in base64.
    pub(crate) pin: String,
    pub(crate) token: String,
    /// Whether a login through the browser created the token. Only this machine has it, so it ends with the login.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) owns_token: bool,
}

/// The file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Clusters {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) default: Option<String>,
    pub(crate) clusters: BTreeMap<String, Cluster>,
}

fn file(user: &LocalUser) -> PathBuf {
    let own = std::env::var_os("XDG_CONFIG_HOME").filter(|dir| !dir.is_empty() && user.uid().is_none());
    own.map_or_else(|| user.home.join(".config"), PathBuf::from).join("slipway/clusters.json")
}

pub(crate) fn read(user: &LocalUser) -> Result<Clusters> {
    let file = file(user);
    let Some(text) = os::file::read_if_exists(&file)? else { return Ok(Clusters::default()) };
    serde_json::from_slice(&text).with_context(|| format!("read {}", file.display()))
}

/// The names of those that were added.
pub(crate) fn names() -> Vec<String> {
    let known = LocalUser::here().and_then(|user| read(&user)).unwrap_or_default();
    known.clusters.into_keys().collect()
}

/// The variables that name a cluster without a file, for CI: its address, its pin and a token.
pub(crate) const VARIABLES: [&str; 3] = ["SLIPWAY_API_ADDRESS", "SLIPWAY_API_PIN", "SLIPWAY_API_TOKEN"];

/// The cluster that the environment names.
pub(crate) fn from_environment() -> Result<Option<Cluster>> {
    let values = VARIABLES.map(|name| std::env::var(name).unwrap_or_default().trim().to_owned());
    let missing: Vec<&str> =
        VARIABLES.into_iter().zip(&values).filter(|(_, value)| value.is_empty()).map(|(name, _)| name).collect();
    let [address, pin, token] = values;
    match missing.len() {
        0 => Ok(Some(Cluster { address: with_port(&address), pin, token, owns_token: false })),
        3 => Ok(None),
        _ => {
            let error = Fault::Validation.error(format!("{} must be set too", missing.join(" and ")));
            Err(error.hint(format!("{} are used together", VARIABLES.join(", "))).into())
        }
    }
}

/// The cluster of that name, or the default one if there is any.
pub(crate) fn find(name: Option<&str>) -> Result<Option<Cluster>> {
    let known = match LocalUser::here() {
        Ok(user) => read(&user)?,
        // Programs without a home have no clusters of their own.
        Err(_) => Clusters::default(),
    };
    let Some(wanted) = name.or(known.default.as_deref()) else { return Ok(None) };
    match known.clusters.get(wanted) {
        Some(cluster) => Ok(Some(cluster.clone())),
        None => Err(ApiError::not_found("cluster", wanted).into()),
    }
}

impl Cluster {
    /// The names or addresses of its hosts, without ports and brackets.
    pub(crate) fn hosts(&self) -> Vec<String> {
        let host = |address: &str| {
            address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']).to_owned()
        };
        let mut hosts = Vec::from_iter(self.address.split(',').map(host));
        // The one that responds comes first.
        hosts.rotate_left(self.remote().current());
        hosts
    }

    /// Its addresses. The first call of a command moves on to one that works.
    fn remote(&self) -> Remote {
        static CHOSEN: Mutex<BTreeMap<(String, String), Remote>> = Mutex::new(BTreeMap::new());
        let mut chosen = CHOSEN.lock().unwrap_or_else(PoisonError::into_inner);
        let choose = || {
            let is_right = |certificate: &[u8], pin: &[u8]| rpc::tls::pin_of(certificate).as_bytes() == pin;
            let connector = Connector::pinned(is_right, self.pin.clone().into_bytes()).to(rpc::tls::HTTP);
            let remote = Remote::new(self.address.split(',').map(str::to_owned).collect(), connector);
            if remote.count() > 1 {
                skip_cut_off_hosts(self, &remote);
            }
            remote
        };
        chosen.entry((self.address.clone(), self.pin.clone())).or_insert_with(choose).clone()
    }

    /// Its controller.
    pub(crate) fn controller(&self) -> Client {
        self.client(&self.remote()).patience(CONTROLLER_PATIENCE)
    }

    fn client(&self, remote: &Remote) -> Client {
        let client = Client::remote(remote);
        // A login in progress has no token yet.
        match self.token.as_str() {
            "" => client,
            token => client.header("Authorization", format!("Bearer {token}")),
        }
    }
}

/// A host that is cut off from the others accepts connections, but reaches no controller or no store. A change cannot be repeated
/// elsewhere once it is sent, so a read finds that out first.
fn skip_cut_off_hosts(cluster: &Cluster, remote: &Remote) {
    for _ in 0..remote.count() {
        match cluster.client(remote).timeout(Some(PROBE_TIMEOUT)).call(&api::controller::STATUS, &[], &()) {
            Err(CallError::Lost { .. }) => remote.give_up_current(),
            Err(CallError::Refused(error)) if error.code.status() >= 500 => remote.give_up_current(),
            _ => return,
        }
    }
}

pub(crate) fn save(user: &LocalUser, known: &Clusters) -> Result<()> {
    let mut text = serde_json::to_vec_pretty(known).context("write the clusters as JSON")?;
    text.push(b'\n');
    user.write(&file(user), &text)
}

/// The address with the usual port, if it has none.
pub(crate) fn with_port(address: &str) -> String {
    let one = |address: &str| {
        let address = address.trim().trim_start_matches("https://").trim_end_matches('/');
        if address.parse::<std::net::Ipv6Addr>().is_ok() {
            return format!("[{address}]:{PORT}");
        }
        let has_port = address
            .rsplit_once(':')
            .is_some_and(|(host, port)| port.parse::<u16>().is_ok() && (!host.contains(':') || host.ends_with(']')));
        if has_port { address.to_owned() } else { format!("{address}:{PORT}") }
    };
    address.split(',').map(one).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::with_port;

    #[test]
    fn address_gets_the_usual_port_when_it_has_none() {
        assert_eq!(with_port("https://example.com/"), "example.com:7400");
        assert_eq!(with_port("10.0.0.1:443,10.0.0.2"), "10.0.0.1:443,10.0.0.2:7400");
        assert_eq!(with_port("[fd00::1]"), "[fd00::1]:7400");
        assert_eq!(with_port("fd00::1,::1"), "[fd00::1]:7400,[::1]:7400");
        assert_eq!(with_port("https://[fd00::1]:443/"), "[fd00::1]:443");
    }
}
