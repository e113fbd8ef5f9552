//! Resource use of an idle control plane.

use std::collections::BTreeMap;
use std::time::Duration;

use super::problems::Rig;
use super::scrapes;
use crate::{Cluster, say, shell};

/// The time after the last change until the measurement begins, and its length. Each covers the slowest periodic work twice.
const SPAN: Duration = Duration::from_secs(120);

/// The programs of the test and of its apps.
const OTHER_PROGRAMS: [&str; 9] = ["bash", "sh", "sleep", "sed", "tr", "cut", "cat", "nginx:", "python3"];

/// The use of all processes of one program.
#[derive(Clone, Copy, Debug, Default)]
pub struct Usage {
    /// Proportional memory.
    pub pss_kib: u64,
    /// The part of it that no file backs. The rest varies with the number of other hosts that run the same binary.
    pub anonymous_kib: u64,
    /// CPU time since their start, with that of their finished children.
    pub cpu_ms: u64,
}

impl Usage {
    /// Add the use of other processes.
    pub fn add(&mut self, other: Usage) {
        self.pss_kib += other.pss_kib;
        self.anonymous_kib += other.anonymous_kib;
        self.cpu_ms += other.cpu_ms;
    }
}

/// Print the use of each host of a cluster with this many web apps, and with an alert destination and a heartbeat.
///
/// # Panics
/// If the cluster cannot be filled, or sends an alert.
pub fn measure(apps: u32, hosts: usize) {
    let mut rig = Rig::without_apps(hosts);
    let first = &rig.hosts.hosts[0];
    let _ = first.slipway(&["alert", "add", "heartbeat", &format!("{}/heartbeat", rig.url)]).ok();
    for domain in scrapes::fill(first, apps, "web", 1) {
        assert_eq!(first.get_host(&domain).unwrap().status, 200);
    }
    os::clock::pause(SPAN);
    let before = Vec::from_iter(rig.hosts.hosts.iter().map(|host| (sample(host), os::clock::now())));
    os::clock::pause(SPAN);
    let number = |value: u64| f64::from(u32::try_from(value).unwrap());
    for (host, (before, start)) in rig.hosts.hosts.iter().zip(before) {
        let seconds = os::clock::now().since(start).as_secs_f64();
        let show = |name: &str, used: Usage| {
            let megabytes = number(used.pss_kib) * 1.024 / 1_000.0;
            say(&format!("{name:<24} {megabytes:>6.1} MB {:>5.2} % of a core", number(used.cpu_ms) / seconds / 10.0));
        };
        let mut total = Usage::default();
        for (name, mut used) in sample(host) {
            used.cpu_ms = used.cpu_ms.saturating_sub(before.get(&name).map_or(0, |before| before.cpu_ms));
            total.add(used);
            show(&format!("  {name}"), used);
        }
        show("the host's total", total);
    }
    say(&format!("the binary has {} bytes", std::fs::metadata(shell::binary()).unwrap().len()));
    assert_eq!(rig.alerts(), Vec::<serde_json::Value>::new());
    rig.hosts.purge();
}

/// The use of each program of the platform in a host's pid namespace.
///
/// # Panics
/// If `/proc` cannot be read.
#[must_use]
pub fn sample(cluster: &Cluster) -> BTreeMap<String, Usage> {
    // Fields 14 to 17 of `stat` are in ticks of 10 ms.
    let script = r#"for p in /proc/[0-9]*; do
        pss=$(sed -n 's/^Pss\(_Anon\)\?: *\([0-9]*\).*/\2/p' $p/smaps_rollup 2>/dev/null)
        [ -n "$pss" ] && set -- $(sed 's/.*) //' $p/stat) || continue
        echo $pss "$(((${12:-0} + ${13:-0} + ${14:-0} + ${15:-0}) * 10)) $(tr '\0\n' '  ' <$p/cmdline | cut -c 1-200)"
    done"#;
    let mut programs: BTreeMap<String, Usage> = BTreeMap::new();
    for line in cluster.inside("bash", &["-c", script]).ok().lines() {
        let [pss, anonymous, cpu, words] = line.splitn(4, ' ').collect::<Vec<_>>()[..] else { continue };
        let Some(name) = program(words) else { continue };
        let [pss_kib, anonymous_kib, cpu_ms] = [pss, anonymous, cpu].map(|number| number.parse().unwrap());
        programs.entry(name).or_default().add(Usage { pss_kib, anonymous_kib, cpu_ms });
    }
    programs
}

/// The part of the platform that has this command line.
fn program(words: &str) -> Option<String> {
    if words.contains("sshd") {
        return Some("sshd".to_owned());
    }
    let mut parts = words.split_whitespace();
    let name = parts.next()?.rsplit('/').next().filter(|name| !OTHER_PROGRAMS.contains(name))?;
    let role = parts.find(|word| !word.starts_with('-') && !word.contains('/')).unwrap_or("");
    Some(format!("{} {role}", if name.starts_with("slipway") { "slipway" } else { name }))
}
