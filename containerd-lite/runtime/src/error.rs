//! Errors of creating, starting, joining and deleting containers.

use std::io;
use std::path::PathBuf;

use crate::cgroup::CgroupError;

/// Failure to create a container. Nothing of it remains.
#[derive(Debug, thiserror::Error)]
pub enum CreateError {
    /// The spec is inconsistent or refers to something that does not exist.
    #[error("spec is not valid: {reason}")]
    Invalid {
        /// The cause.
        reason: String,
    },
    /// The kernel or the file system does not support idmapped mounts here. Use shifted copies with
    /// [`crate::Ownership::Host`] instead.
    #[error("files of {path} cannot be idmapped here")]
    IdmapUnsupported {
        /// The layer or directory.
        path: PathBuf,
        /// The OS error.
        source: io::Error,
    },
    /// The kernel does not support idmapped layers in an overlay (before 5.19). Use shifted copies with
    /// [`crate::Ownership::Host`] instead.
    #[error("overlayfs takes no idmapped layers here")]
    IdmappedLayersUnsupported {
        /// The OS error.
        source: io::Error,
    },
    /// The work directory was already used by a volatile overlay, and overlayfs accepts it only once. Discard upper and
    /// work; or, if the host has not crashed since, keep upper and recreate work.
    #[error("overlay work directory {work} was used before")]
    StaleWork {
        /// The work directory.
        work: PathBuf,
    },
    /// A directory or device of the host could not be used.
    #[error("open {path}")]
    Open {
        /// The path.
        path: PathBuf,
        /// The OS error.
        source: io::Error,
    },
    /// The root file system could not be assembled.
    #[error("mount the root file system: {step}")]
    Root {
        /// The step that failed.
        step: &'static str,
        /// The OS error.
        source: io::Error,
    },
    /// The cgroup could not be created or joined.
    #[error("prepare the control group")]
    Cgroup(#[from] CgroupError),
    /// The first process could not be started.
    #[error("start the init stage: {step}")]
    Launch {
        /// The step that failed.
        step: &'static str,
        /// The OS error.
        source: io::Error,
    },
    /// A step inside the new namespaces failed.
    #[error("set up the container: {step}")]
    Setup {
        /// The step that failed, with its subject.
        step: String,
        /// The OS error.
        source: io::Error,
    },
}

/// A program could not be run.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// No such program, in `PATH` or at its path.
    #[error("exec `{program}`: no such file")]
    NotFound {
        /// The program name from the spec.
        program: String,
    },
    /// The program exists, but the interpreter in its shebang line or ELF header does not.
    #[error("exec `{program}`: {cause}")]
    InterpreterMissing {
        /// The program name from the spec.
        program: String,
        /// The cause, with the interpreter's name if it is known.
        cause: String,
    },
    /// The user has no permission to execute the program.
    #[error("exec `{program}`: permission denied{detail}")]
    Denied {
        /// The program name from the spec.
        program: String,
        /// The file's defect after `: `, or empty.
        detail: String,
    },
    /// The file is not in an executable format for this machine.
    #[error("exec `{program}`: not a program{detail}")]
    BadFormat {
        /// The program name from the spec.
        program: String,
        /// The file's defect after `: `, or empty.
        detail: String,
    },
    /// The working directory is missing, is not a directory, or is not accessible to the user.
    #[error("enter working directory {cwd}")]
    BadCwd {
        /// The directory.
        cwd: PathBuf,
        /// The OS error.
        source: io::Error,
    },
    /// Another step before exec failed.
    #[error("prepare the program: {step}")]
    Setup {
        /// The step that failed.
        step: String,
        /// The OS error.
        source: io::Error,
    },
    /// The container ended before the program ran (killed, or out of memory).
    #[error("the container ended before its program ran")]
    Gone,
}

/// A program could not be executed in a running container.
#[derive(Debug, thiserror::Error)]
pub enum ExecError {
    /// The container is no longer running.
    #[error("container with init pid {pid} is not running")]
    NotRunning {
        /// Its init's pid.
        pid: i32,
    },
    /// The container is frozen, so a new process would be too.
    #[error("the container is paused")]
    Paused,
    /// The request is inconsistent.
    #[error("program is not valid: {reason}")]
    Invalid {
        /// The cause.
        reason: String,
    },
    /// The process that enters the container could not be started.
    #[error("enter the container: {step}")]
    Launch {
        /// The step that failed.
        step: &'static str,
        /// The OS error.
        source: io::Error,
    },
    /// The control group could not be entered.
    #[error("enter the control group")]
    Cgroup(#[from] CgroupError),
    /// The program itself could not be run.
    #[error(transparent)]
    Start(#[from] StartError),
}

/// A container's resources could not be removed.
#[derive(Debug, thiserror::Error)]
pub enum DeleteError {
    /// A process did not exit within the timeout after SIGKILL.
    #[error("init pid {pid} did not end after SIGKILL")]
    StillRunning {
        /// Its init's pid.
        pid: i32,
    },
    /// The control group could not be removed.
    #[error("remove the control group")]
    Cgroup(#[from] CgroupError),
    /// The process could not be signalled or waited for.
    #[error("end init pid {pid}")]
    Kill {
        /// Its init's pid.
        pid: i32,
        /// The OS error.
        source: io::Error,
    },
}
