//! The machine's memory size.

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

fn meminfo(field: &str) -> Option<u64> {
    let text = std::fs::read_to_string("/proc/meminfo").ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix(field))?;
    let kilobytes: u64 = line.split_whitespace().next()?.parse().ok()?;
    Some(kilobytes * 1024)
}
