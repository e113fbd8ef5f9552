//! Maps a unix socket's peer to its job.

use std::fs;
use std::path::Path;

use data_dir::jobdir::JobDir;
use host_types::host::Claim;
use host_types::{AppName, JobId};

/// A process connected to a socket of this host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Peer {
    /// A process outside any job.
    Outside,
    /// A process in a job of this app; `None` if the app cannot be determined.
    Job(Option<AppName>),
}

impl Peer {
    /// Identify a process by its cgroup, which it cannot leave.
    #[must_use]
    pub fn of(data_dir: &Path, pid: Option<i32>) -> Peer {
        // The kernel reports pid 0 for a process outside our pid namespace, and no job is outside it.
        if pid == Some(0) {
            return Peer::Outside;
        }
        // A process that has exited or cannot be identified gets no permissions.
        let groups = pid.and_then(|pid| fs::read_to_string(format!("/proc/{pid}/cgroup")).ok());
        let Some(groups) = groups else { return Peer::Job(None) };
        match job_in(&groups) {
            None => Peer::Outside,
            Some(name) => Peer::Job(claim(data_dir, name).map(|claim| claim.spec.app_name)),
        }
    }

    /// The claim of the job that a process belongs to.
    #[must_use]
    pub fn claim(data_dir: &Path, pid: i32) -> Option<Claim> {
        claim(data_dir, job_in(&fs::read_to_string(format!("/proc/{pid}/cgroup")).ok()?)?)
    }
}

fn claim(data_dir: &Path, job: &str) -> Option<Claim> {
    JobDir::of(&data_dir.join("jobs"), &JobId::parse(job).ok()?).claim().ok()?
}

/// The name of a job's cgroup, from the contents of `/proc/PID/cgroup`.
fn job_in(groups: &str) -> Option<&str> {
    groups.lines().find_map(|line| line.split_once("/jobs/").map(|(_, rest)| rest.split('/').next().unwrap_or(rest)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn job_is_found_in_every_kind_of_group() {
        assert_eq!(job_in("12:pids:/slipway/jobs/h1-0a\n0::/\n"), Some("h1-0a"));
        assert_eq!(job_in("0::/system.slice/slipway/jobs/h1-0a/inner\n"), Some("h1-0a"));
        assert_eq!(job_in("0::/user.slice/session-1.scope\n"), None);
        let own = std::process::id().cast_signed();
        assert_eq!(Peer::of(Path::new("/nowhere"), Some(own)), Peer::Outside);
        assert_eq!(Peer::of(Path::new("/nowhere"), None), Peer::Job(None));
    }
}
