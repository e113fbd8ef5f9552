//! Who is at the other end of a socket of this host.

use std::fs;
use std::path::Path;

use types::host::Claim;
use types::{AppName, JobId};

use crate::jobdir::JobDir;

/// A process that speaks to this host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Visitor {
    /// One that is in no job.
    Outside,
    /// One that is in a job of this app; of an app that cannot be told if there is none.
    Job(Option<AppName>),
}

impl Visitor {
    /// Who a process is, by its control group, which it cannot leave.
    #[must_use]
    pub fn of(data_dir: &Path, pid: Option<i32>) -> Visitor {
        // The kernel names none that is outside of our own namespace, and no job is.
        if pid == Some(0) {
            return Visitor::Outside;
        }
        // One that is gone, or that nobody can name, is trusted with nothing.
        let groups = pid.and_then(|pid| fs::read_to_string(format!("/proc/{pid}/cgroup")).ok());
        let Some(groups) = groups else { return Visitor::Job(None) };
        match job_in(&groups) {
            None => Visitor::Outside,
            Some(name) => Visitor::Job(claim(data_dir, name).map(|claim| claim.spec.app_name)),
        }
    }

    /// The claim of the job that a process is in.
    #[must_use]
    pub fn claim(data_dir: &Path, pid: i32) -> Option<Claim> {
        claim(data_dir, job_in(&fs::read_to_string(format!("/proc/{pid}/cgroup")).ok()?)?)
    }
}

fn claim(data_dir: &Path, job: &str) -> Option<Claim> {
    JobDir::of(&data_dir.join("jobs"), &JobId::parse(job).ok()?).claim().ok()?
}

/// The folder of a job's group in what `/proc/PID/cgroup` says.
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
        assert_eq!(Visitor::of(Path::new("/nowhere"), Some(own)), Visitor::Outside);
        assert_eq!(Visitor::of(Path::new("/nowhere"), None), Visitor::Job(None));
    }
}
