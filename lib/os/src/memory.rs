//! The machine's memory size, and the use of a process.

/// Total memory of this machine in bytes, as reported by the kernel.
#[must_use]
pub fn total_bytes() -> Option<u64> {
    meminfo("MemTotal:")
}

/// The kernel's estimate of the memory that new work can use without swapping, in bytes.
#[must_use]
pub fn available_bytes() -> Option<u64> {
    meminfo("MemAvailable:")
}

/// The memory of a process and of its children that no file backs, in bytes. Unlike the page cache, it cannot be reclaimed.
#[must_use]
pub fn anonymous_bytes(pid: u32) -> u64 {
    let children = std::fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap_or_default();
    let pid = pid.to_string();
    children
        .split_whitespace()
        .chain([&*pid])
        .filter_map(|pid| kilobytes(&format!("/proc/{pid}/status"), "RssAnon:"))
        .sum()
}

fn meminfo(field: &str) -> Option<u64> {
    kilobytes("/proc/meminfo", field)
}

/// The bytes of a field that is given in kilobytes.
fn kilobytes(file: &str, field: &str) -> Option<u64> {
    let text = std::fs::read_to_string(file).ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix(field))?;
    let kilobytes: u64 = line.split_whitespace().next()?.parse().ok()?;
    Some(kilobytes * 1024)
}
