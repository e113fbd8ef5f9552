//! Ownership and locking of the data directory. A marker file names its cluster, and only a marked directory is ever removed.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use api::paths;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use os::file::Durability;
use serde::{Deserialize, Serialize};
use types::Fault;

use crate::config::Config;

/// The marker file that `slipway init` writes.
const MARK: &str = ".slipway";

/// The lock file, held by the daemon or by a command that changes the data without one.
const LOCK: &str = "host.lock";

/// Time that an unresponsive daemon gets to exit after each signal.
const END_WAIT: Duration = Duration::from_secs(10);

/// Time for which a killed daemon may still hold the lock: it exits only after its last disk write, and a child that it was forking
/// has copies of its descriptors until exec.
const LAST_WRITES: Duration = Duration::from_secs(3);

/// SIGKILL in a set of signals as /proc shows it.
const SIGKILL_PENDING: u64 = 1 << (Signal::SIGKILL as u32 - 1);

/// The contents of the marker file.
#[derive(Debug, Serialize, Deserialize)]
struct Mark {
    cluster: String,
    host: String,
}

fn mark(dir: &Path) -> Result<Option<Mark>> {
    let path = dir.join(MARK);
    let Some(text) = os::file::read_if_exists(&path)? else { return Ok(None) };
    serde_json::from_slice(&text).map(Some).with_context(|| format!("read {}", path.display()))
}

/// Marks the data directory as this cluster's. It must be new, empty, or marked so already.
pub fn claim(config: &Config) -> Result<()> {
    let dir = &config.data_dir;
    if is_ours(config)? {
        return Ok(());
    }
    os::file::make_dir(dir, 0o711)?;
    let mark = Mark { cluster: config.cluster.clone(), host: config.host.to_string() };
    let text = serde_json::to_vec(&mark).context("write the mark as JSON")?;
    Ok(os::file::replace(&dir.join(MARK), &text, 0o600, Durability::Synced)?)
}

/// Whether the directory is marked as this cluster's; false if it is missing or empty.
///
/// # Errors
/// When it holds another cluster's data or unrelated files.
pub fn is_ours(config: &Config) -> Result<bool> {
    let dir = &config.data_dir;
    if !dir.exists() {
        // Find out now whether it can be created, and leave nothing if the command is refused later.
        os::file::make_dir(dir, 0o711)?;
        fs::remove_dir(dir).with_context(|| format!("remove {}", dir.display()))?;
        return Ok(false);
    }
    match mark(dir)? {
        Some(mark) if mark.cluster == config.cluster => return Ok(true),
        Some(mark) => {
            let text =
                format!("{} has the data of another cluster, {} with host {}", dir.display(), mark.cluster, mark.host);
            return Err(Fault::DataDirInUse.error(text).into());
        }
        None => {}
    }
    let has = |entry: fs::DirEntry| {
        Some(entry.file_name()).filter(|name| name != "lost+found" && !os::file::is_unfinished(name, MARK.as_ref()))
    };
    let listed = fs::read_dir(dir).with_context(|| format!("list {}", dir.display()))?;
    if let Some(found) = listed.flatten().find_map(has) {
        let text = format!("{} is in use by something else: it has {}", dir.display(), found.display());
        return Err(Fault::DataDirInUse.error(text).into());
    }
    Ok(false)
}

/// Fails without this cluster's data: an empty store would bootstrap a cluster with no apps.
pub fn check_there(config: &Config) -> Result<()> {
    let dir = config.data_dir.display();
    match mark(&config.data_dir)? {
        Some(mark) if mark.cluster == config.cluster => Ok(()),
        Some(mark) => bail!("{dir} has the data of another cluster, {} with host {}", mark.cluster, mark.host),
        None => bail!(
            "{dir} does not have the data of cluster {}: is its disk mounted? To begin with no data, run `slipway init`",
            config.cluster
        ),
    }
}

/// Fails if the directory exists and is not this cluster's.
pub fn check_ours(config: &Config) -> Result<()> {
    let dir = &config.data_dir;
    if !dir.exists() {
        return Ok(());
    }
    match mark(dir)? {
        Some(mark) if mark.cluster == config.cluster => Ok(()),
        _ => bail!(
            "{} has no mark of cluster {} ({MARK}), so nothing is removed; remove it by hand if it is its data",
            dir.display(),
            config.cluster
        ),
    }
}

/// Locks the data directory. Two daemons would run every job twice, and a purge would delete the data under a daemon.
pub fn lock(config: &Config) -> Result<File> {
    let taken = os::clock::wait_for(LAST_WRITES, || match try_lock(config) {
        // Do not wait for a live holder: the waiter would silently replace it as soon as it exits.
        Ok(None) if holder_lives(config) => Some(Ok(None)),
        taken => taken.transpose().map(|taken| taken.map(Some)),
    });
    match taken.transpose()?.flatten() {
        Some(taken) => Ok(taken),
        None => bail!("another daemon uses {}; `slipway host status` shows it", config.data_dir.display()),
    }
}

/// Whether the process named in the lock file exists and has not been killed.
fn holder_lives(config: &Config) -> bool {
    let pid = fs::read_to_string(config.data_dir.join(LOCK)).unwrap_or_default();
    let status = fs::read_to_string(format!("/proc/{}/status", pid.trim())).unwrap_or_default();
    let field = |name: &str| status.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default().trim();
    let is_killed = |name| u64::from_str_radix(field(name), 16).is_ok_and(|pending| pending & SIGKILL_PENDING != 0);
    !(status.is_empty() || field("State:").starts_with(['Z', 'X']) || is_killed("SigPnd:") || is_killed("ShdPnd:"))
}

fn try_lock(config: &Config) -> Result<Option<File>> {
    let path = config.data_dir.join(LOCK);
    let opened = File::options().create(true).truncate(false).write(true).open(&path);
    let file = opened.with_context(|| format!("open {}", path.display()))?;
    if file.try_lock().is_err() {
        return Ok(None);
    }
    // The pid lets `seize` end a daemon that does not respond.
    file.set_len(0)?;
    (&file).write_all(std::process::id().to_string().as_bytes())?;
    Ok(Some(file))
}

/// Whether a daemon or a purge holds the data directory.
pub fn is_locked(config: &Config) -> bool {
    File::options().write(true).open(config.data_dir.join(LOCK)).is_ok_and(|file| file.try_lock().is_err())
}

/// Like [`lock`], but ends an unresponsive daemon that holds the lock.
pub fn seize(config: &Config) -> Result<File> {
    let held = match lock(config) {
        Ok(file) => return Ok(file),
        Err(held) => held,
    };
    let text = fs::read_to_string(config.data_dir.join(LOCK)).unwrap_or_default();
    let Ok(pid) = text.trim().parse::<i32>() else { return Err(held) };
    for signal in [Signal::SIGTERM, Signal::SIGKILL] {
        // The pid is the holder's, since the lock is still held.
        let _ = kill(Pid::from_raw(pid), signal);
        if let Some(lock) = os::clock::wait_for(END_WAIT, || try_lock(config).ok().flatten()) {
            return Ok(lock);
        }
    }
    Err(held)
}

/// Removes the data, the sockets and the configuration, but no directory that others may use. Call it with the lock held and after
/// [`check_ours`].
pub fn remove(config: &Config) -> Result<()> {
    remove_data(&config.data_dir)?;
    let run = &config.run_dir;
    for file in [
        paths::store_socket(run),
        paths::host_socket(run),
        crate::membership::admission::join_socket(run),
        paths::discovery_socket(run),
    ] {
        os::file::remove_if_exists(&file)?;
    }
    remove_tree(&paths::services_dir(run))?;
    remove_tree(&paths::hosts_dir(run))?;
    remove_tree(&paths::member_api_dir(run))?;
    remove_tree(&paths::placement_dir(run))?;
    remove_tree(&paths::volume_leases_dir(run))?;
    // A directory with other files stays.
    let _ = fs::remove_dir(run);
    os::file::remove_if_exists(&config.file)?;
    // A directory that the operator chose stays.
    let default = Path::new("/etc/slipway");
    if config.file.parent() == Some(default) {
        let _ = fs::remove_dir(default);
    }
    Ok(())
}

fn remove_data(dir: &Path) -> Result<()> {
    let Ok(entries) = fs::read_dir(dir) else { return Ok(()) };
    // The mark goes last, so that an interrupted purge can be done again.
    let is_last = |name: &std::ffi::OsStr| name == MARK || name == LOCK;
    for entry in entries.flatten().filter(|entry| !is_last(&entry.file_name())) {
        remove_tree(&entry.path())?;
    }
    os::file::remove_if_exists(&dir.join(LOCK))?;
    os::file::remove_if_exists(&dir.join(MARK))?;
    // A mount point stays.
    let _ = fs::remove_dir(dir);
    Ok(())
}

fn remove_tree(path: &Path) -> Result<()> {
    let is_dir = fs::symlink_metadata(path).is_ok_and(|meta| meta.is_dir());
    let removed = if is_dir { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    match removed {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(error).with_context(|| format!("remove {}", path.display()))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests;
