//! Encryption of job traffic between hosts: the cluster's state, the reports of hosts, and the steps of a change.
//!
//! Switching on, switching off and rotating keys are one procedure, which moves traffic from one [`Transport`] to another:
//!
//! | Step | Hosts send on | Hosts also accept | Taken when |
//! |---|---|---|---|
//! | Prepare | old | new | Every host has applied the previous step |
//! | Switch | new | old | Every host reaches all others on the new transport |
//! | Finish | new | nothing | Every host has applied the switch |
//!
//! No step is taken before every host has applied the previous one. Two hosts are therefore at most one step apart, and each accepts
//! the transport on which the other sends.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::id::HostId;
use crate::{ApiError, Fault};

/// The age in milliseconds at which keys are rotated automatically. WireGuard itself replaces session keys every two minutes.
pub const KEY_AGE_MS_MAX: u64 = 30 * 24 * 3_600_000;

/// The way in which job traffic crosses between hosts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Transport {
    /// VXLAN or direct routes, without encryption.
    #[default]
    Plain,
    /// WireGuard, with the keys of this generation. Odd and even generations use different interfaces and ports.
    Wireguard(u32),
}

impl Transport {
    /// The generation of its keys, if it is encrypted.
    #[must_use]
    pub fn generation(self) -> Option<u32> {
        match self {
            Transport::Plain => None,
            Transport::Wireguard(generation) => Some(generation),
        }
    }
}

/// The UDP port of a generation, on a host with this cluster port.
#[must_use]
pub fn wireguard_port(cluster_port: u16, generation: u32) -> u16 {
    cluster_port.saturating_add(if generation.is_multiple_of(2) { 2 } else { 1 })
}

/// The cluster's state. The default is that of a cluster which has never been encrypted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EncryptionState {
    /// Grows with every change. Hosts report the step that they have applied.
    pub step: u64,
    /// The requested transport.
    pub target: Transport,
    /// The transport on which hosts send.
    pub active: Transport,
    /// A second transport that hosts accept during a change.
    pub standby: Option<Transport>,
    /// The highest generation so far.
    pub generation: u32,
    /// The time at which the target was requested, in Unix milliseconds.
    pub requested_ms: u64,
}

/// A request of the operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum EncryptionAction {
    /// Encrypt job traffic between hosts.
    On,
    /// Stop encrypting it.
    Off,
    /// Replace the key of every host.
    Rotate,
}

/// The public half of a host's key, and the port that goes with it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TunnelKey {
    /// The key in base64, as `wg` prints it.
    pub public_key: String,
    /// The UDP port.
    pub port: u16,
}

/// The record that each host publishes. A host of a version without encryption has none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TunnelReport {
    /// The version of the daemon that wrote it. The report stays when a daemon without encryption takes over.
    pub version: String,
    /// Whether its kernel has WireGuard.
    pub has_wireguard: bool,
    /// The step that it has applied.
    pub step: u64,
    /// Whether it refuses unencrypted traffic at that step.
    pub refuses_plain: bool,
    /// Its keys, by generation.
    pub keys: BTreeMap<u32, TunnelKey>,
    /// While the target is prepared: the hosts that it does not reach on it yet.
    pub unreached: BTreeSet<HostId>,
    /// The reason why one of its WireGuard interfaces does not exist, or why it cannot apply the next step.
    pub error: Option<String>,
}

/// The state, with every host of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Encryption {
    /// The cluster's state.
    pub state: EncryptionState,
    /// The hosts, each with its report if it has published one.
    pub reports: BTreeMap<HostId, Option<TunnelReport>>,
    /// The hosts whose daemons hold a lease.
    pub present: BTreeSet<HostId>,
}

/// The encryption of job traffic between hosts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct EncryptionStatus {
    /// Whether every host sends encrypted traffic and refuses unencrypted traffic.
    pub encrypted: bool,
    /// The change in progress; null if there is none.
    pub changing: Option<EncryptionAction>,
    /// The reasons why that change has not finished, one for each host.
    pub waiting: Vec<String>,
    /// The time of the last request, in Unix milliseconds; 0 if there was none. Keys are this old.
    pub requested_ms: u64,
    /// The hosts.
    pub hosts: Vec<HostEncryption>,
}

/// One host's part of [`EncryptionStatus`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HostEncryption {
    /// The host's id.
    pub host: HostId,
    /// Whether its kernel has WireGuard; null if it runs an older version or has never started.
    pub wireguard: Option<bool>,
    /// The public key with which it sends; null without encryption.
    pub public_key: Option<String>,
    /// The UDP port of that key.
    pub port: Option<u16>,
}

impl EncryptionState {
    /// The state of a new cluster that is encrypted from the start.
    #[must_use]
    pub fn encrypted(now_ms: u64) -> EncryptionState {
        let first = Transport::Wireguard(1);
        EncryptionState { step: 1, target: first, active: first, standby: None, generation: 1, requested_ms: now_ms }
    }

    /// The transports that hosts accept.
    pub fn accepted(&self) -> impl Iterator<Item = Transport> + use<> {
        [self.active].into_iter().chain(self.standby)
    }

    /// Whether a host needs WireGuard, now or for the change in progress.
    #[must_use]
    pub fn needs_wireguard(&self) -> bool {
        self.target != Transport::Plain || self.active != Transport::Plain
    }

    /// Whether hosts are testing the target, and do not send on it yet.
    #[must_use]
    pub fn is_preparing(&self) -> bool {
        self.standby == Some(self.target)
    }

    /// Whether no step remains to be taken.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.active == self.target && self.standby.is_none()
    }

    /// Whether the keys are old enough for an automatic rotation.
    #[must_use]
    pub fn is_rotation_due(&self, now_ms: u64) -> bool {
        self.is_settled() && self.needs_wireguard() && now_ms.saturating_sub(self.requested_ms) >= KEY_AGE_MS_MAX
    }

    fn aim(self, target: Transport, now_ms: u64) -> EncryptionState {
        let generation = self.generation.max(target.generation().unwrap_or(0));
        EncryptionState { step: self.step + 1, target, generation, requested_ms: now_ms, ..self }
    }

    /// A new generation, whose interface the active one does not use. Without an active one it is odd, for the first port.
    fn fresh(self) -> Transport {
        let taken = self.active.generation().unwrap_or(0) % 2;
        let next = self.generation + 1;
        Transport::Wireguard(if next % 2 == taken { next + 1 } else { next })
    }
}

impl Encryption {
    /// The state after an operator's request. A request for the current target changes nothing, and another one cancels a change
    /// in progress.
    ///
    /// # Errors
    /// If a host cannot use WireGuard, or there are no keys to rotate.
    pub fn request(&self, action: EncryptionAction, now_ms: u64) -> Result<EncryptionState, ApiError> {
        let state = self.state;
        let is_requested = state.target != Transport::Plain;
        match action {
            EncryptionAction::Off if is_requested => Ok(state.aim(Transport::Plain, now_ms)),
            EncryptionAction::On if !is_requested => {
                self.check_hosts()?;
                Ok(state.aim(state.fresh(), now_ms))
            }
            EncryptionAction::Rotate if !is_requested => {
                let error = Fault::Conflict.error("job traffic is not encrypted, so there are no keys to rotate");
                Err(error.hint("`slipway network encryption on` encrypts it"))
            }
            EncryptionAction::Rotate if state.target == state.active => {
                self.check_hosts()?;
                Ok(state.aim(state.fresh(), now_ms))
            }
            _ => Ok(state),
        }
    }

    fn check_hosts(&self) -> Result<(), ApiError> {
        let select = |wireguard: Option<bool>| {
            let hosts =
                self.reports.iter().filter(|(_, report)| report.as_ref().map(|it| it.has_wireguard) == wireguard);
            Some(Vec::from_iter(hosts.map(|(host, _)| host.as_str())).join(", ")).filter(|names| !names.is_empty())
        };
        if let Some(hosts) = select(Some(false)) {
            return Err(Fault::WireguardMissing.error(format!("the kernel has no WireGuard on {hosts}")));
        }
        match select(None) {
            Some(hosts) => Err(Fault::VersionsDiffer
                .error(format!("no daemon of a version with encryption has run on {hosts}"))
                .hint("install this version there and start it, or remove the host with `slipway host remove HOST`")),
            None => Ok(()),
        }
    }

    /// The next step, if it can be taken now. Any host may write it, with compare-and-swap.
    #[must_use]
    pub fn advance(&self, now_ms: u64) -> Option<EncryptionState> {
        let state = self.state;
        if !self.waiting().is_empty() {
            return None;
        }
        if state.is_settled() {
            // A rotation could not finish without every host.
            let is_due = state.is_rotation_due(now_ms) && self.reports.keys().all(|host| self.present.contains(host));
            return is_due.then(|| self.request(EncryptionAction::Rotate, now_ms).ok()).flatten();
        }
        let (active, standby) = match state.standby {
            None => (state.active, Some(state.target)),
            Some(_) if state.is_preparing() => (state.target, Some(state.active)),
            Some(_) => (state.active, None),
        };
        Some(EncryptionState { step: state.step + 1, active, standby, ..state })
    }

    /// The reasons why the current step is not complete.
    fn waiting(&self) -> Vec<String> {
        let state = &self.state;
        let reason = |(host, report): (&HostId, &Option<TunnelReport>)| {
            let Some(report) = report.as_ref().filter(|report| report.step == state.step) else {
                return Some(match (self.present.contains(host), report) {
                    (false, _) => format!("{host} is down"),
                    (true, None) => format!("{host} is starting, or runs a version without encryption"),
                    (true, Some(TunnelReport { error: Some(error), .. })) => format!("{host}: {error}"),
                    (true, Some(_)) => format!("{host} has not applied the change yet"),
                });
            };
            if !state.is_preparing() {
                return None;
            }
            let lacks_key = state.target.generation().is_some_and(|generation| !report.keys.contains_key(&generation));
            if let Some(error) = report.error.as_ref().filter(|_| lacks_key) {
                return Some(format!("{host}: {error}"));
            }
            let unreached = report.unreached.iter().filter(|other| self.reports.contains_key(*other));
            let unreached = Vec::from_iter(unreached.map(|other| self.endpoint(other))).join(", ");
            (!unreached.is_empty()).then(|| format!("{host} does not reach {unreached}"))
        };
        // Step 0 is the state of all versions, including those that publish no report.
        self.reports.iter().filter(|_| state.step > 0).filter_map(reason).collect()
    }

    /// A host with its port for the target.
    fn endpoint(&self, host: &HostId) -> String {
        let Some(generation) = self.state.target.generation() else { return format!("{host} by VXLAN") };
        let key = self.reports.get(host).and_then(|report| report.as_ref()?.keys.get(&generation));
        key.map_or_else(|| host.to_string(), |key| format!("{host} on UDP port {}", key.port))
    }

    /// The status, as the API returns it.
    #[must_use]
    pub fn status(&self) -> EncryptionStatus {
        let state = &self.state;
        let reports = || self.reports.values().flatten();
        // Such a host may send in the clear.
        let lacks_report = state.needs_wireguard()
            && self.reports.iter().any(|(host, report)| report.is_none() && self.present.contains(host));
        let is_changing = !state.is_settled() || lacks_report || reports().any(|report| report.step != state.step);
        let encrypted = state.accepted().all(|transport| transport != Transport::Plain)
            && !lacks_report
            && reports().all(|report| report.refuses_plain);
        let action = match state.target {
            Transport::Plain => EncryptionAction::Off,
            Transport::Wireguard(_) if encrypted => EncryptionAction::Rotate,
            Transport::Wireguard(_) => EncryptionAction::On,
        };
        let host = |(host, report): (&HostId, &Option<TunnelReport>)| {
            let key = report.as_ref().and_then(|report| report.keys.get(&state.active.generation()?));
            HostEncryption {
                host: host.clone(),
                wireguard: report.as_ref().map(|report| report.has_wireguard),
                public_key: key.map(|key| key.public_key.clone()),
                port: key.map(|key| key.port),
            }
        };
        EncryptionStatus {
            encrypted,
            changing: is_changing.then_some(action),
            waiting: if is_changing { self.waiting() } else { Vec::new() },
            requested_ms: state.requested_ms,
            hosts: self.reports.iter().map(host).collect(),
        }
    }
}

impl EncryptionStatus {
    /// One line for `status` and `doctor`.
    #[must_use]
    pub fn summary(&self) -> String {
        let lacking = self.hosts.iter().filter(|host| host.wireguard == Some(false)).map(|host| host.host.as_str());
        let lacking = Vec::from_iter(lacking).join(", ");
        let detail = match self.changing {
            Some(EncryptionAction::On) => "; encryption is being switched on".to_string(),
            Some(EncryptionAction::Off) => "; encryption is being switched off".to_string(),
            Some(EncryptionAction::Rotate) => "; keys are being rotated".to_string(),
            None if !lacking.is_empty() => format!("; the kernel has no WireGuard on {lacking}"),
            None if self.encrypted => String::new(),
            None => "; `slipway network encryption on` encrypts it".to_string(),
        };
        let state = if self.encrypted { "encrypted with WireGuard" } else { "NOT encrypted" };
        format!("job traffic between hosts is {state}{detail}")
    }
}
