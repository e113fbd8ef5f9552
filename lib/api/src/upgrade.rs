//! Upgrades: the record of the cluster's, and the API with which a host installs a build.
//!
//! The API runs the caller's code as root. It is served only to root on the host, and to other hosts through the gateway.

use std::collections::{BTreeMap, BTreeSet};

use rpc::endpoint::{Endpoint, Raw};
use serde::{Deserialize, Serialize};
use store_client::table::Table;
use store_client::{StoreClient, StoreError};
use types::{Digest, HostId, ReleaseId};

use crate::objects::LATEST;

/// The latest upgrade: one row, [`LATEST`].
pub const UPGRADE: Table<Upgrade> = Table::new("upgrade/latest/");
/// The host on which `slipway upgrade` runs, under that command's lease: one row, [`LATEST`].
pub const LOCK: Table<HostId> = Table::new("upgrade/lock/");

/// The gateway's target for the endpoints below.
pub const TARGET: &str = "upgrade";

/// Get the host's state.
pub const STATE: Endpoint<(), HostState> = Endpoint::get("/upgrade");
/// Store a package, a tarball or a binary, and check that its binary runs; responds with a [`Build`]. Builds other than the
/// running one and those in the query `keep`, separated by commas, are deleted.
pub const STAGE: Endpoint<Raw, Raw> = Endpoint::put("/upgrade/files/:sha256");
/// Start to install a stored build. The daemon restarts with it.
pub const INSTALL: Endpoint<Install, ()> = Endpoint::post("/upgrade/install");

/// The limit of a package, a tarball or a binary. A debug build with symbols fits.
pub const FILE_BYTES_MAX: u64 = 2 << 30;

/// One binary of Slipway.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Build {
    /// The SHA-256 of the binary. Two builds may have the same version.
    pub digest: Digest,
    /// The version, with the commit as build metadata.
    pub version: String,
}

/// The state of a host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostState {
    /// The daemon's build.
    pub running: Build,
    /// The daemon's PID.
    pub pid: u32,
    /// Identifies the host's boot, so that a reboot is not taken for a crash.
    #[serde(default)]
    pub boot: String,
    /// The architecture, by Debian's name.
    pub architecture: String,
    /// Whether the daemon's binary belongs to the Debian package.
    pub is_packaged: bool,
    /// Whether an installation is in progress.
    pub is_installing: bool,
    /// Whether the daemon is still updating the definitions of the system apps.
    pub is_bootstrapping: bool,
    /// The latest installation.
    pub last: Option<Installation>,
    /// For each system app, the releases with jobs here that run another binary than the daemon.
    pub outdated: BTreeMap<String, BTreeSet<ReleaseId>>,
}

/// A request to install a build.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Install {
    /// Identifies the caller's attempt, so that it can tell its own failures from earlier ones.
    pub attempt: String,
    /// The build to install.
    pub build: Digest,
    /// The build that the host returns to by itself if its daemon does not stay up.
    pub fallback: Digest,
}

/// An installation on one host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Installation {
    /// The request.
    pub request: Install,
    /// False while it runs, and after it was cut off.
    pub is_finished: bool,
    /// The cause of its failure.
    pub error: Option<String>,
}

/// An upgrade of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Upgrade {
    /// The hosts, in the order of their turns. Each has stored both of its builds before it installs either.
    pub hosts: Vec<HostChange>,
    /// Whether hosts are returning, or have returned, to their earlier builds.
    pub is_rollback: bool,
    /// The failure that caused the rollback; absent if the operator asked for it.
    pub failure: Option<String>,
    /// The ids of the conditions that the operator has chosen to ignore.
    pub ignored: BTreeSet<String>,
    /// The start, in Unix milliseconds.
    pub started_ms: u64,
    /// The end, in Unix milliseconds.
    pub finished_ms: Option<u64>,
    /// Whether the earlier builds read releases that share their values, so that a rollback need not rewrite them.
    pub keeps_format: bool,
    /// The newest format of the store that all earlier builds read; 0 if it is not known.
    pub earlier_format: u32,
}

/// One host's part of an upgrade.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostChange {
    /// The host.
    pub host: HostId,
    /// Its build before the upgrade.
    pub from: Build,
    /// Its build after the upgrade.
    pub to: Build,
}

/// Whether an upgrade is unfinished, and no command continues it.
///
/// # Errors
/// If the store cannot be read.
pub fn is_interrupted(store: &StoreClient) -> Result<bool, StoreError> {
    let is_unfinished = || Ok(UPGRADE.get(store, &[LATEST])?.is_some_and(|row| row.value.finished_ms.is_none()));
    // Read again, because a command may finish between the first two reads.
    Ok(is_unfinished()? && LOCK.get(store, &[LATEST])?.is_none() && is_unfinished()?)
}
