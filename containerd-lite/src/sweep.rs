//! Stops a host's jobs without a daemon, for use when the daemon cannot start. Claims and data remain.

use std::path::{Path, PathBuf};
use std::time::Duration;

use data_dir::jobdir::{self, JobDir};
use data_dir::process;
use data_dir::stored::{StoredProcess, StoredShim};
use nix::mount::{MntFlags, umount2};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::agent::StopError;
use crate::shim::names;

/// How long killed programs may take to be gone.
const GONE_WAIT: Duration = Duration::from_secs(10);

/// Time between SIGTERM and SIGKILL: enough for a database to write its checkpoint.
const TERM_WAIT: Duration = Duration::from_secs(30);

/// Whether a shim or a job with a record below `data_dir` is running.
#[must_use]
pub fn has_running_jobs(data_dir: &Path) -> bool {
    !running(&data_dir.join("jobs")).is_empty()
}

/// The directories and processes of jobs whose shim or program is alive.
fn running(jobs: &Path) -> Vec<(JobDir, StoredShim)> {
    let dirs = jobdir::all(jobs).unwrap_or_default().into_iter().map(|job| JobDir::of(jobs, &job));
    let recorded = dirs.filter_map(|dir| dir.last_shim().ok().flatten().map(|stored| (dir, stored)));
    recorded.filter(|(_, stored)| process::is_alive(stored.shim) || process::is_alive(stored.job)).collect()
}

/// Send SIGTERM to every job and wait for a while. Gives the directories of those that were running.
fn terminate(jobs: &Path) -> Vec<JobDir> {
    let mut running = running(jobs);
    running.retain(|(_, stored)| process::is_alive(stored.job));
    for (_, stored) in &running {
        let _ = kill(Pid::from_raw(stored.job.pid), Signal::SIGTERM);
    }
    let _ = os::clock::wait_for(TERM_WAIT, || {
        running.iter().all(|(_, stored)| !process::is_alive(stored.job)).then_some(())
    });
    running.into_iter().map(|(dir, _)| dir).collect()
}

/// Kill every shim and job recorded below `data_dir` and every other process in the cgroups below `cgroup_root`, then
/// remove those cgroups and the mounts below `data_dir`. The caller must hold the daemon's lock. Returns the number of
/// recorded programs killed.
///
/// # Errors
/// If something cannot be removed; the call can be retried.
pub fn sweep(data_dir: &Path, cgroup_root: &str) -> Result<usize, StopError> {
    let jobs = data_dir.join("jobs");
    let terminated = terminate(&jobs);
    let killed = kill_recorded(&jobs).max(terminated.len());
    for dir in terminated {
        // The job did not end by itself: the next daemon runs it again, as after a power cut.
        let _ = dir.remove(names::EXIT);
    }
    runtime::cgroup::remove_root(cgroup_root)?;
    let mountinfo = std::fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    for mount in mounts_below(&mountinfo, data_dir) {
        if let Err(errno) = umount2(&mount, MntFlags::MNT_DETACH) {
            log::warn!(mount:% = mount.display(), error:% = errno; "cannot remove a mount");
        }
    }
    Ok(killed)
}

fn kill_recorded(jobs: &Path) -> usize {
    let mut killed = 0;
    for job in jobdir::all(jobs).unwrap_or_default() {
        let dir = JobDir::of(jobs, &job);
        let stored = dir.last_shim().ok().flatten();
        let recorded = stored.into_iter().flat_map(|stored| [stored.shim, stored.job]);
        let found: Vec<StoredProcess> = recorded.filter(|process| process::is_alive(*process)).collect();
        killed += found.len();
        // Kill the shim first, even one without a record yet, so that it does not record this kill as the job's own exit.
        let ended = dir.end_shim(GONE_WAIT);
        for process in found.iter().filter(|process| process::is_alive(**process)) {
            let _ = kill(Pid::from_raw(process.pid), Signal::SIGKILL);
        }
        let gone = || found.iter().all(|process| !process::is_alive(*process)).then_some(());
        if !matches!(ended, Ok(true)) || os::clock::wait_for(GONE_WAIT, gone).is_none() {
            log::warn!(job:% = job; "a process of a job does not exit");
        }
    }
    killed
}

/// Mount points strictly below `dir`, the innermost first.
fn mounts_below(mountinfo: &str, dir: &Path) -> Vec<PathBuf> {
    let points = mountinfo.lines().filter_map(|line| line.split(' ').nth(4)).map(|point| PathBuf::from(plain(point)));
    let mut below: Vec<PathBuf> = points.filter(|point| point.starts_with(dir) && point != dir).collect();
    below.reverse();
    below
}

/// The kernel writes blanks as octal numbers.
fn plain(text: &str) -> String {
    text.replace("\\040", " ").replace("\\011", "\t").replace("\\012", "\n").replace("\\134", "\\")
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use host_types::JobId;
    use os::file::Durability;

    use super::*;
    use data_dir::stored::VERSION;

    #[test]
    fn only_the_recorded_process_is_killed() {
        let dir = testkit::TempDir::new("sweep");
        let mut programs: Vec<_> = (0..3).map(|_| Command::new("sleep").arg("1000").spawn().unwrap()).collect();
        let record = |at: usize, off: u64| {
            let pid = i32::try_from(programs[at].id()).unwrap();
            StoredProcess { pid, started: process::started(pid).unwrap() + off }
        };
        let (shim, job, other) = (record(0, 0), record(1, 0), record(2, 1));
        for (number, shim, job) in [(1, shim, job), (2, other, other)] {
            let id = JobId::parse(&format!("{number:0>26}")).or_else(|_| JobId::parse(&os::entropy::uuid())).unwrap();
            let dir = JobDir::of(dir.path(), &id);
            std::fs::create_dir(dir.path()).unwrap();
            let stored = StoredShim { version: VERSION, run: 1, shim, job, watches_leases: true };
            dir.save(names::SHIM, &stored, Durability::Atomic).unwrap();
        }
        assert_eq!(kill_recorded(dir.path()), 2);
        assert!(programs[2].try_wait().unwrap().is_none(), "its number was used again by a program of somebody else");
        for program in &mut programs {
            let _ = program.kill();
            let _ = program.wait();
        }
    }

    #[test]
    fn mounts_of_others_stay() {
        let text = "1 0 0:1 / / rw - ext4 x rw\n2 1 0:2 / /data rw - tmpfs x rw\n3 2 0:3 / /data/a\\040b rw - o x rw\n\
                    4 3 0:4 / /data/a\\040b/c rw - o x rw\n5 1 0:5 / /database rw - o x rw\n";
        let found = mounts_below(text, Path::new("/data"));
        assert_eq!(found, [PathBuf::from("/data/a b/c"), PathBuf::from("/data/a b")]);
    }
}
