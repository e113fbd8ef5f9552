//! Keeps queries within the job's memory. The OOM killer would end every session, and cause a failover.
//!
//! Each backend has a limit on its private memory, so a huge query fails with "out of memory". If many together come
//! close to the job's limit, the largest sessions are terminated.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use stdx::IntoTree as _;

use super::server::Server;
use crate::error::{Result, Tried as _};
use crate::program::Program;
use crate::site::Site;

/// Maximum interval between measurements.
const MEASURE_INTERVAL: Duration = Duration::from_millis(200);

/// Shortest interval between checks of the whole host's memory, which is one cheap read.
const CHECK_INTERVAL: Duration = Duration::from_millis(15);

/// The memory that one core fills in [`CHECK_INTERVAL`].
const FILLED_BYTES: u64 = 20 << 20;

/// Change of the host's anonymous memory that starts a measurement early.
const GROWTH_BYTES: u64 = 8 << 20;

/// Shared memory besides the buffers: those of the log, the lock table and statistics.
const SHARED_BYTES: u64 = 24 << 20;

/// Limit the private memory of the backends that this postmaster starts from now on.
pub(super) fn limit_backends(site: &Site, postmaster: u32) -> Result<()> {
    let limit = format!("--data={}", site.options.memory_bytes / 3);
    Program::run(site, Command::new("prlimit").arg(format!("--pid={postmaster}")).arg(limit))
}

/// The thread that terminates sessions. It ends when this is dropped.
#[derive(Debug)]
pub(super) struct Guard {
    budget_bytes: Arc<AtomicU64>,
    /// The budget if no buffer were in use.
    available_bytes: u64,
    buffer_bytes: u64,
    /// The largest size of the data since the server started. Buffers beyond it have never been used, and take no memory.
    data_bytes: u64,
}

impl Guard {
    pub(super) fn start(site: &Site, buffer_bytes: u64) -> Result<Guard> {
        // A tenth is for the kernel and for pages that wait to be written.
        let available_bytes = (site.options.memory_bytes / 10 * 9).saturating_sub(SHARED_BYTES);
        let budget_bytes = Arc::new(AtomicU64::new(available_bytes.saturating_sub(buffer_bytes).max(1)));
        let shared = Arc::clone(&budget_bytes);
        os::thread::spawn("memory", move || watch(&shared)).tried("start a thread")?;
        Ok(Guard { budget_bytes, available_bytes, buffer_bytes, data_bytes: 0 })
    }

    /// Give sessions the memory of the buffers that a small database cannot fill.
    pub(super) fn follow_size(&mut self, server: &mut Server) -> Result<()> {
        if self.data_bytes >= self.buffer_bytes {
            return Ok(());
        }
        let size = server.query("select sum(pg_database_size(oid)) from pg_database where datname <> 'template0'");
        let bytes = size.as_ref().ok().and_then(|size| size.first().parse().ok());
        self.data_bytes = self.data_bytes.max(bytes.unwrap_or(self.buffer_bytes));
        let budget = self.available_bytes.saturating_sub(self.data_bytes.min(self.buffer_bytes));
        self.budget_bytes.store(budget.max(1), Ordering::SeqCst);
        size.map(drop)
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        self.budget_bytes.store(0, Ordering::SeqCst);
    }
}

fn watch(budget_bytes: &AtomicU64) {
    let mut ending = Vec::new();
    let mut inherited = BTreeMap::new();
    let cores = std::thread::available_parallelism().map_or(u64::MAX, |cores| cores.get() as u64);
    while let budget @ 1.. = budget_bytes.load(Ordering::SeqCst) {
        let before = host_bytes();
        let mut usage = usage();
        inherited.retain(|pid, _| usage.contains_key(pid));
        if usage.values().sum::<u64>() > budget / 2 {
            for (pid, bytes) in &mut usage {
                *bytes = bytes.saturating_sub(*inherited.entry(*pid).or_insert_with(|| inherited_bytes(*pid)));
            }
        }
        ending.retain(|pid| usage.contains_key(pid));
        let is_session = |pid| fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|title| is_session(&title));
        for pid in victims(&usage, budget, is_session) {
            if !ending.contains(&pid) && kill(Pid::from_raw(pid), Signal::SIGTERM).is_ok() {
                let megabytes = usage[&pid] >> 20;
                log::warn!(pid, megabytes; "the database is nearly out of memory; terminating its largest session");
                ending.push(pid);
            }
        }
        let due = os::clock::now().after(MEASURE_INTERVAL);
        let interval = check_interval(budget.saturating_sub(usage.values().sum()), cores);
        os::clock::pause(interval);
        while os::clock::now() < due && host_bytes().abs_diff(before) < GROWTH_BYTES {
            os::clock::pause(interval);
        }
    }
}

/// The time in which all cores together fill half of the room that is left. On a busy host every check starts a measurement.
fn check_interval(room_bytes: u64, cores: u64) -> Duration {
    let checks = u32::try_from(room_bytes / 2 / FILLED_BYTES / cores).unwrap_or(u32::MAX);
    CHECK_INTERVAL.saturating_mul(checks).clamp(CHECK_INTERVAL, MEASURE_INTERVAL)
}

fn host_bytes() -> u64 {
    fs::read_to_string("/proc/meminfo").ok().and_then(|text| field_bytes(&text, "AnonPages:")).unwrap_or(0)
}

/// The bytes that each process of the job holds beyond the shared buffers.
fn usage() -> BTreeMap<i32, u64> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
    let private = |pid| {
        let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
        Some((pid, field_bytes(&status, "RssAnon:")? + field_bytes(&status, "VmPTE:")?))
    };
    let mut usage = pids.filter_map(private).into_map();
    // The segments of a parallel query count for the session that created them.
    for (creator, bytes) in segments(&fs::read_to_string("/proc/sysvipc/shm").unwrap_or_default()) {
        usage.entry(creator).and_modify(|own| *own += bytes);
    }
    usage
}

/// The part of a process's anonymous memory that it shares with the postmaster and other backends. Reading it takes long,
/// but it hardly changes.
fn inherited_bytes(pid: i32) -> u64 {
    let totals = fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).unwrap_or_default();
    let own = field_bytes(&totals, "Pss_Anon:");
    field_bytes(&totals, "Anonymous:").zip(own).map_or(0, |(all, own)| all.saturating_sub(own))
}

fn field_bytes(text: &str, name: &str) -> Option<u64> {
    let value = text.lines().find_map(|line| line.strip_prefix(name))?;
    Some(value.trim().strip_suffix(" kB")?.parse::<u64>().ok()? << 10)
}

/// The creator and the resident bytes of each shared memory segment.
fn segments(table: &str) -> impl Iterator<Item = (i32, u64)> {
    table.lines().filter_map(|line| {
        let mut columns = line.split_whitespace();
        Some((columns.nth(4)?.parse().ok()?, columns.nth(9)?.parse().ok()?))
    })
}

/// Whether a process title, such as `postgres: u1 app 10.0.0.5(4711) SELECT`, is that of a tenant's session.
fn is_session(title: &[u8]) -> bool {
    let title = String::from_utf8_lossy(title);
    let Some((user, rest)) = title.strip_prefix("postgres: ").and_then(|rest| rest.split_once(' ')) else {
        return false;
    };
    let has_client = rest.split([' ', '\0']).any(|word| word == "[local]" || word.ends_with(')'));
    rest.starts_with("worker for PID") || (has_client && !["postgres", "walsender"].contains(&user))
}

/// The largest sessions, as many as must end for the rest to fit into the budget.
fn victims(usage: &BTreeMap<i32, u64>, budget: u64, is_session: impl Fn(i32) -> bool) -> Vec<i32> {
    // Several large queries may grow faster than one can be ended, so they leave a margin.
    let is_racing = usage.iter().filter(|(pid, bytes)| **bytes > budget / 12 && is_session(**pid)).count() > 1;
    let budget = if is_racing { budget / 3 * 2 } else { budget };
    let mut excess = usage.values().sum::<u64>().saturating_sub(budget);
    let mut largest = Vec::from_iter(usage.iter().map(|(pid, bytes)| (*bytes, *pid)));
    largest.sort_unstable_by(|one, other| other.cmp(one));
    let mut victims = Vec::new();
    for (bytes, pid) in largest {
        if excess > 0 && is_session(pid) {
            excess = excess.saturating_sub(bytes);
            victims.push(pid);
        }
    }
    victims
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_as_many_sessions_end_as_the_budget_requires() {
        let ended = |usage: [u64; 4], budget| victims(&(1..).zip(usage).collect(), budget, |pid| pid != 1);
        let one_large = [182, 181, 130].map(|budget| ended([120, 50, 10, 2], budget));
        assert_eq!(one_large, [vec![], vec![2], vec![2, 3]]);
        assert_eq!([273, 270].map(|budget| ended([90, 50, 40, 2], budget)), [vec![], vec![2]]);
    }

    #[test]
    fn checks_are_rarer_while_much_room_is_left() {
        let intervals = [(0, 1), (320, 2), (320, 64), (8000, 2)].map(|(mib, cores)| check_interval(mib << 20, cores));
        assert_eq!(intervals.map(|interval| interval.as_millis()), [15, 60, 15, 200]);
    }

    #[test]
    fn processes_of_the_server_and_of_replication_are_not_sessions() {
        for title in ["u1 app 10.0.0.5(4711) SELECT", "r1 my db [local] idle", "parallel worker for PID 7"] {
            assert!(is_session(format!("postgres: {title}\0\0").as_bytes()), "{title}");
        }
        for title in [
            "checkpointer ",
            "walsender replicator 10.0.0.5(1) streaming",
            "postgres app [local] ANALYZE",
            "io worker 0",
        ] {
            assert!(!is_session(format!("postgres: {title}\0").as_bytes()), "{title}");
        }
    }

    #[test]
    fn usage_is_read_from_the_tables_of_the_kernel() {
        assert!(usage()[&std::process::id().cast_signed()] > 0);
        let table = "key shmid perms size cpid lpid nattch uid gid cuid cgid atime dtime ctime rss swap\n\
                     12 3 600 1048576 77 78 2 1000 1000 1000 1000 1 0 1 8192 0\n";
        assert_eq!(Vec::from_iter(segments(table)), [(77, 8192)]);
    }
}
