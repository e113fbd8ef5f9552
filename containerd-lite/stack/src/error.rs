//! Errors of building a layer.

use std::io;
use std::path::{Path, PathBuf};

use host_types::stack::Runtime;
use host_types::{ApiError, Fault};

/// The architecture in a message about a missing runtime, where the channel has fewer of them.
const ELSEWHERE: &str = if cfg!(target_arch = "aarch64") { " for arm64" } else { "" };

/// Failure to build or fetch a stack layer.
#[derive(Debug, thiserror::Error)]
pub enum StackError {
    /// A file operation failed.
    #[error("{action} {}", path.display())]
    File {
        /// The operation that failed.
        action: &'static str,
        /// The path that it failed on.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The host's distribution cannot be identified.
    #[error("{} names no distribution with apt: ID and VERSION_CODENAME are needed", path.display())]
    System {
        /// The `os-release` file.
        path: PathBuf,
    },
    /// The host has no package sources.
    #[error("{} has no source of packages of the distribution itself for {codename}", dir.display())]
    NoSources {
        /// The apt configuration directory.
        dir: PathBuf,
        /// The release's codename.
        codename: String,
    },
    /// The release's packages could not be fetched from any mirror.
    #[error("no mirror has delivered the package lists of {codename}; DEBIAN_MIRROR on the host names another; log: {}", log.display())]
    Mirror {
        /// The release.
        codename: String,
        /// The output of apt.
        log: PathBuf,
    },
    /// Nothing names a mirror of Debian.
    #[error(
        "this build knows no mirror of Debian: set DEBIAN_MIRROR on the host, or install mmdebstrap, whose default is then used"
    )]
    NoMirror,
    /// A file of the mirror is missing or cannot be verified.
    #[error("the Debian mirror {mirror} is unusable: {why}; DEBIAN_MIRROR on the host names another")]
    Download {
        /// The mirror's host.
        mirror: String,
        /// The file and the cause.
        why: String,
    },
    /// A release's file of layers is damaged, or is not for this binary.
    #[error("{} is unusable: {why}", file.display())]
    Bundle {
        /// The file.
        file: PathBuf,
        /// The cause.
        why: String,
    },
    /// A program is not installed.
    #[error("{program} is missing: install the package {package}")]
    Missing {
        /// The program.
        program: &'static str,
        /// The package that provides it.
        package: &'static str,
    },
    /// The channel has no such version of a language.
    #[error("{} {} is not available{ELSEWHERE}; these are: {available}", runtime.language.title(), runtime.version)]
    Version {
        /// The requested runtime.
        runtime: Runtime,
        /// The release series that the channel has.
        available: String,
    },
    /// Packages or locales requested by an app cannot be installed.
    #[error("{0}")]
    Packages(String),
    /// A step failed.
    #[error("make stack layer {layer}: {step} failed ({status}); log: {}\n{tail}", log.display())]
    Step {
        /// The layer being built.
        layer: String,
        /// The step.
        step: String,
        /// Its exit status.
        status: String,
        /// The path of its log.
        log: PathBuf,
        /// The end of its output.
        tail: String,
    },
}

pub(super) fn at(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> StackError {
    let path = path.to_path_buf();
    move |source| StackError::File { action, path, source }
}

pub(super) fn kept(source: os::file::FileError, path: &Path) -> StackError {
    StackError::File { action: "write", path: path.to_path_buf(), source: io::Error::other(source) }
}

impl From<StackError> for ApiError {
    fn from(error: StackError) -> ApiError {
        let fault = match error {
            StackError::Version { .. } => Fault::VersionUnavailable,
            StackError::Packages(_) => Fault::PackageUnavailable,
            _ => Fault::LayerFailed,
        };
        fault.error(os::text::chain(&error))
    }
}
