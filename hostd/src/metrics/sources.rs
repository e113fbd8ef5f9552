//! Reads the counters of the kernel, the routers and the store member.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use api::metrics::{FINAL_COUNTERS, MachineSample, ROUTER_COUNTERS, RouterCounters};
use api::paths;
use api::router::SERVICE;
use containerd_lite::Agent;
use containerd_lite::usage::UsageReader;
use http1::Method;
use nix::fcntl::OFlag;
use rpc::Client;
use rpc::client::Body;
use rpc::wire::read_bounded;
use stdx::IntoTree as _;

use crate::config::Config;
use crate::core::totals::Reading;

/// Timeout for the response of a router or the store. A router's counters are not lost by it: the next sample has them.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(1_500);

/// The largest file of a router's counters, enough for 100,000 routes.
const COUNTERS_BYTES_MAX: u64 = 32 << 20;

/// The largest response of the store.
const STORE_BYTES_MAX: u64 = 1 << 20;

/// The unit of `/proc/stat`, which is the same on all supported architectures.
const TICK_US: u64 = 10_000;

pub(super) struct Sources {
    run_dir: PathBuf,
    data_dir: PathBuf,
    jobs: UsageReader,
    store: Client,
    pub(super) agent: Agent,
}

impl Sources {
    pub(super) fn new(config: &Config, agent: &Agent) -> Sources {
        Sources {
            run_dir: config.run_dir.clone(),
            data_dir: config.data_dir.clone(),
            jobs: UsageReader::new(agent),
            agent: agent.clone(),
            store: Client::socket(&paths::store_socket(&config.run_dir)).timeout(Some(RESPONSE_TIMEOUT)),
        }
    }

    pub(super) fn read(&mut self) -> Reading {
        Reading { machine: machine(&self.data_dir), jobs: self.jobs.read(), routers: routers(&self.run_dir) }
    }

    /// The metrics of the store member; none if it does not respond, or is an external etcd.
    pub(super) fn store_metrics(&self) -> BTreeMap<String, f64> {
        let response = self.store.request(&Method::Get, "/metrics", &[], Body::None);
        let text = response.ok().and_then(|mut response| read_bounded(&mut response, STORE_BYTES_MAX).ok());
        unlabelled(&String::from_utf8_lossy(&text.unwrap_or_default()))
    }
}

fn unlabelled(text: &str) -> BTreeMap<String, f64> {
    let sample = |line: &str| {
        let (name, value) = line.strip_prefix("slipway_store_")?.split_once(' ')?;
        let value = value.parse().ok().filter(|value: &f64| value.is_finite() && !name.contains('{'))?;
        Some((name.to_owned(), value))
    };
    text.lines().filter_map(sample).into_map()
}

/// The counters of the running routers, then the final ones of those that have ended.
fn routers(run_dir: &Path) -> Vec<RouterCounters> {
    // A router can write to its directory, and a symlink there could redirect the request.
    let sockets = paths::sockets_here(run_dir, SERVICE).into_iter().filter(|socket| !socket.is_symlink());
    let call =
        |socket: PathBuf| Client::socket(&socket).timeout(Some(RESPONSE_TIMEOUT)).call(&ROUTER_COUNTERS, &[], &()).ok();
    let mut found: Vec<RouterCounters> = sockets.filter_map(call).collect();
    let entries = fs::read_dir(paths::service_dir(run_dir, SERVICE)).into_iter().flatten().flatten();
    for path in
        entries.map(|entry| entry.path()).filter(|path| path.extension().is_some_and(|end| end == FINAL_COUNTERS))
    {
        match final_counters(&path) {
            Ok(counters) => found.push(counters),
            Err(error) => {
                log::warn!(path:% = path.display(), error:% = error; "failed to read a router's final counters")
            }
        }
    }
    found
}

fn final_counters(path: &Path) -> anyhow::Result<RouterCounters> {
    let file = File::options().read(true).custom_flags((OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK).bits()).open(path);
    fs::remove_file(path)?;
    Ok(serde_json::from_slice(&read_bounded(&mut file?, COUNTERS_BYTES_MAX)?)?)
}

fn machine(data_dir: &Path) -> MachineSample {
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    let mut sample = of_proc(&read("/proc/stat"), &read("/proc/meminfo"));
    if let Ok(disk) = nix::sys::statvfs::statvfs(data_dir) {
        sample.disk_bytes = disk.blocks().saturating_mul(disk.fragment_size());
        sample.disk_free_bytes = disk.blocks_available().saturating_mul(disk.fragment_size());
        sample.inodes = disk.files();
        sample.inodes_free = disk.files_available();
    }
    sample
}

fn of_proc(stat: &str, meminfo: &str) -> MachineSample {
    let numbers = |text: &str, name: &str| -> Vec<u64> {
        let line = text.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default();
        line.split_whitespace().map_while(|word| word.parse().ok()).collect()
    };
    let bytes = |name| numbers(meminfo, name).first().map_or(0, |kib| kib.saturating_mul(1_024));
    let ticks = numbers(stat, "cpu ");
    // The columns user, nice, system, irq and softirq.
    let busy: u64 = [0, 1, 2, 5, 6].into_iter().filter_map(|column: usize| ticks.get(column)).sum();
    MachineSample {
        cpu_us: busy.saturating_mul(TICK_US),
        memory_bytes: bytes("MemTotal:"),
        memory_available_bytes: bytes("MemAvailable:"),
        ..MachineSample::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kernel_and_store_figures_are_picked_from_their_text() {
        let stat = "cpu  1 2 4 1000 2000 8 16 4000 1 0\ncpu0 1 1 1 1 1 1 1 1 1 1\n";
        let sample = of_proc(stat, "MemTotal:   8 kB\nMemFree: 1 kB\nMemAvailable:  3 kB\n");
        assert_eq!((sample.cpu_us, sample.memory_bytes, sample.memory_available_bytes), (310_000, 8_192, 3_072));
        assert_eq!(of_proc("", "MemTotal: x"), MachineSample::default());
        let text = "# TYPE slipway_store_keys gauge\nslipway_store_keys 7\nslipway_store_lag{peer=\"1\"} 2\nslipway_store_x NaN\netcd_y 1\n";
        assert_eq!(unlabelled(text), [("keys".to_owned(), 7.0)].into());
    }

    #[test]
    fn final_counters_are_read_once_and_unreadable_ones_are_removed() {
        let dir = testkit::TempDir::new("counters");
        let file = |job: &str| api::metrics::final_counters_file(dir.path(), &job.parse().unwrap());
        fs::create_dir_all(paths::service_dir(dir.path(), SERVICE)).unwrap();
        let counters = RouterCounters { started_ms: 7, ..RouterCounters::default() };
        let elsewhere = dir.path().join("elsewhere");
        for path in [&file("h1-11111111"), &elsewhere] {
            fs::write(path, serde_json::to_vec(&counters).unwrap()).unwrap();
        }
        fs::write(file("h1-22222222"), "{").unwrap();
        std::os::unix::fs::symlink(&elsewhere, file("h1-33333333")).unwrap();
        assert_eq!(routers(dir.path()), [counters]);
        assert_eq!(fs::read_dir(paths::service_dir(dir.path(), SERVICE)).unwrap().count(), 0);
        assert!(elsewhere.exists());
    }
}
