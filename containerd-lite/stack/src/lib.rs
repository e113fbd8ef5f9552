//! The stack: root file systems built from Debian packages and conda-forge runtimes, with one directory of plain files per layer.
//!
//! A layer is built on first use and cached. Its directory appears by a single rename once it is complete and synced,
//! so a crash leaves only a work directory, which the next attempt removes. Packages come from the mirrors that `apt`
//! finds. `mmdebstrap` builds the base; apt builds the other layers on an overlay of the lower ones, whose
//! upper directory becomes the layer. A runtime is installed by conda's client, which runs unprivileged in such an
//! overlay. A layer is identified by a digest of its content. Whiteouts stay in overlayfs format. A layer that another
//! host has already built is copied from that host, and a release can ship the first ones as a [`bundle`].
//!
//! Those two programs are the host's, or else come from a layer that `bootstrap` unpacks without them ([`tools`]).
//!
//! Entry points: [`ensure`], [`all`], [`updates`], [`clients`] (the host's package settings that builds receive). Requires root and
//! [`tools::HOST_PROGRAMS`]. Tested by `buildpack-runner/tests/it/stack.rs` and unit tests.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};

use host_types::Digest;
use host_types::stack::{Distribution, Layer};
use stdx::IntoTree as _;

mod apt;
mod bootstrap;
pub mod bundle;
pub mod clients;
mod downloads;
mod error;
mod make;
mod manifest;
pub mod recipe;
pub mod scrub;
pub mod share;
pub mod sources;
mod step;
pub mod tools;
pub mod tree;
pub mod updates;

#[cfg(test)]
mod tests;

pub use error::StackError;
pub use manifest::{Manifest, Package};

/// The location and sources of stack layers.
#[derive(Clone, Debug)]
pub struct StackOptions {
    /// The layer directory, created if missing. Its file system must support overlayfs upper directories.
    pub dir: PathBuf,
    /// The host's apt settings, usually `/etc/apt`.
    pub apt_dir: PathBuf,
    /// The host's archive keys, usually `/usr/share/keyrings`.
    pub keyrings_dir: PathBuf,
    /// The file that identifies the host's distribution, usually `/etc/os-release`.
    pub os_release: PathBuf,
    /// The directory with the sockets of other hosts, which may already have a layer.
    pub run_dir: Option<PathBuf>,
    /// The stack generation. Each has its own layers, built from package lists fetched for that generation.
    pub generation: u64,
    /// The distribution release that layers are built from.
    pub distribution: Distribution,
    /// The operator's environment, for its mirrors and proxies.
    pub operator_env: BTreeMap<String, String>,
    /// The operator's home directory, for package manager settings.
    pub operator_home: PathBuf,
}

impl StackOptions {
    /// Options for layers of the current distribution in `dir`, with the settings of this host and this process.
    #[must_use]
    pub fn of_host(dir: PathBuf) -> StackOptions {
        StackOptions {
            dir,
            apt_dir: PathBuf::from("/etc/apt"),
            keyrings_dir: PathBuf::from("/usr/share/keyrings"),
            os_release: PathBuf::from("/etc/os-release"),
            run_dir: None,
            generation: 0,
            distribution: Distribution::CURRENT,
            operator_env: std::env::vars().into_map(),
            operator_home: std::env::home_dir().unwrap_or_default(),
        }
    }

    /// The release that layers are built from, in the form of [`Manifest::system`].
    ///
    /// # Errors
    /// If the host's own distribution is selected and cannot be identified.
    pub fn system(&self) -> Result<String, StackError> {
        apt::System::of(self).map(|system| system.name())
    }

    /// Whether the operator, the host or the binary names a mirror of Debian.
    #[must_use]
    pub fn has_mirror(&self) -> bool {
        apt::System::of(self).is_ok_and(|system| apt::Apt::new(self, &system).sources().is_ok())
    }
}

/// A stack layer present on this host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StackLayer {
    /// Its name.
    pub name: Layer,
    /// The layer's digest.
    pub digest: Digest,
    /// Its files: a read-only lower directory for overlays.
    pub dir: PathBuf,
    /// Its manifest.
    pub manifest: Manifest,
}

/// Return the layer, building it and its lower layers if missing. Concurrent calls from any thread or process build a
/// layer once. `progress` receives occasional lines during a build, and none otherwise. If the channel lacks a
/// runtime's exact version, the newest of its series is used.
///
/// # Errors
/// With the failed step, the tail of its log and the path of the full log.
pub fn ensure(options: &StackOptions, layer: &Layer, progress: &mut dyn FnMut(&str)) -> Result<StackLayer, StackError> {
    make::ensure(options, layer, progress)
}

/// The layers present on this host.
#[must_use]
pub fn all(options: &StackOptions) -> Vec<StackLayer> {
    manifest::all(&options.dir)
}

/// Retention of an app's package layer after its last build, if no release uses it.
pub const UNUSED_PACKAGES_AGE_MAX: Duration = Duration::from_secs(6 * 3600);

/// Remove the layers of earlier generations and of an `abandoned` one, and idle layers of apps' packages, except those that are `used`.
///
/// # Errors
/// When one cannot be removed.
pub fn prune(options: &StackOptions, abandoned: Option<u64>, used: &[Digest]) -> Result<(), StackError> {
    let is_idle = |layer: &StackLayer| {
        let touched = layer
            .dir
            .parent()
            .and_then(|folder| folder.metadata().ok()?.modified().ok()?.duration_since(UNIX_EPOCH).ok());
        let age = touched.map(|touched| Duration::from_millis(os::clock::wall().unix_millis()).saturating_sub(touched));
        matches!(layer.name, Layer::Packages(_)) && age.is_some_and(|age| age > UNUSED_PACKAGES_AGE_MAX)
    };
    let is_old = |layer: &StackLayer| {
        let generation = layer.manifest.generation;
        (generation < options.generation || Some(generation) == abandoned || is_idle(layer))
            && !used.contains(&layer.digest)
    };
    let trash = options.dir.join("work-pruned");
    std::fs::create_dir_all(&trash).map_err(error::at("make", &trash))?;
    // Renamed first, so that a layer is never there in part.
    for folder in all(options).iter().filter(|layer| is_old(layer)).filter_map(|layer| layer.dir.parent()) {
        std::fs::rename(folder, trash.join(os::entropy::uuid())).map_err(error::at("remove", folder))?;
        os::file::sync_entry(folder).map_err(|error| error::kept(error, folder))?;
    }
    std::fs::remove_dir_all(&trash).map_err(error::at("remove", &trash))
}
