//! The receiver's settings, users and paths.

use std::path::PathBuf;

use types::JobId;
use types::stack::BuildLimits;

/// The user that SSH clients log in as. It can open the session socket, and so act for any key.
pub(crate) const SHELL_UID: u32 = 1001;

/// The user that git runs as. It cannot open the session socket.
pub(crate) const GIT_UID: u32 = 1002;

/// The socket for `shell`, inside the receiver's job.
pub(crate) const SESSION_SOCKET: &str = "/run/gitd/session.sock";

/// The receiver's settings.
#[derive(Clone, Debug)]
pub struct Options {
    /// The directory with the platform's sockets.
    pub run_dir: PathBuf,
    /// The receiver's volume, for temporary files and cached packs.
    pub data_dir: PathBuf,
    /// The receiver's own job ID.
    pub job: JobId,
    /// The TCP port for SSH clients and for HTTP from routers.
    pub ssh_port: u16,
    /// The routers' HTTP port, for the app URLs in build output.
    pub http_port: u16,
    /// The quota for one app's packs, in bytes. It also limits the size of an upload.
    pub repository_bytes: u64,
    /// The resource limits of one build.
    pub build: BuildLimits,
}

impl Options {
    /// The directory for temporary files and repositories. Each job has its own, because a successor shares the volume.
    pub(crate) fn spool(&self) -> PathBuf {
        self.data_dir.join("spool").join(self.job.as_str())
    }

    /// The cache of packs and their indexes, by digest.
    pub(crate) fn packs(&self) -> PathBuf {
        self.data_dir.join("packs").join(self.job.as_str())
    }
}
