//! Replaces all data with that of an RDB file.
//!
//! The thread that receives the file checks it while the server runs. The worker then stops the server, has a second one
//! convert the file to an append-only directory, and exchanges the two directories. That exchange is the only change to
//! the live data, so a bad file or a crash leaves either the old data or the new.

use std::fs::{self, File};
use std::io::Read;
use std::path::PathBuf;
use std::process::Command;

use nix::fcntl::{AT_FDCWD, RenameFlags, renameat2};
use nix::sys::signal::Signal;
use types::units::format_binary_size;

use super::client::{self, Client};
use super::{LOG_DIR, maxmemory, server_command};
use crate::error::{Error, Result, Tried as _, refused};
use crate::limits::WATCHDOG;
use crate::program::Program;
use crate::site::{self, Site};
use crate::volume::clear;

/// The outcome that the worker reports: the number of keys, or an error message.
type Outcome = std::result::Result<u64, String>;

pub(super) fn work_dir(site: &Site) -> PathBuf {
    site.options.volume.join("import")
}

/// A file that exists while a checked upload waits for the worker.
fn request_file(site: &Site) -> PathBuf {
    site.options.memory.join("import.request")
}

fn outcome_file(site: &Site) -> PathBuf {
    site.options.memory.join("import.outcome")
}

/// Remove a pending request. Only one of several callers gets `true`.
pub(super) fn take_request(site: &Site) -> bool {
    fs::remove_file(request_file(site)).is_ok()
}

fn too_large(site: &Site) -> Error {
    let limit = format_binary_size(maxmemory(site));
    refused(
        "Redis",
        format!("the file's keys need more than {limit}; `slipway redis set memory=SIZE` raises the limit"),
    )
}

/// Store and check an upload of `bytes`, and wait until the worker has loaded it. Returns the number of keys.
pub(super) fn receive(site: &Site, content: &mut dyn Read, bytes: u64) -> Result<u64> {
    if bytes > site.options.memory_bytes {
        return Err(too_large(site));
    }
    let _lock = site.lock("import")?;
    let dir = work_dir(site);
    let file = dir.join("dump.rdb");
    let mut load = || {
        clear(&dir)?;
        site.need_space(2 * bytes)?;
        os::file::make_dir(&dir, 0o700)?;
        File::create(&file).and_then(|mut file| std::io::copy(content, &mut file)).tried("receive the file")?;
        Program::run(site, Command::new("redis-check-rdb").arg(&file)).map_err(|_| {
            refused(
                "Redis",
                "the file is not an RDB file, is incomplete, or is from a newer version; see `slipway redis logs`",
            )
        })?;
        os::file::remove_if_exists(&outcome_file(site))?;
        site::write(&request_file(site), "")?;
        let _ = os::clock::wait_for(3 * WATCHDOG, || (!request_file(site).exists()).then_some(()));
        if take_request(site) {
            return Err(refused("Redis", "the server is not running; see `slipway redis info`"));
        }
        site.wait(|| Ok(outcome_file(site).exists()))?;
        let outcome = os::file::read_if_exists(&outcome_file(site))?.unwrap_or_default();
        serde_json::from_slice::<Outcome>(&outcome).tried("read the outcome")?.map_err(|why| refused("not loaded", why))
    };
    let keys = load();
    // The next import or start removes whatever is left.
    let _ = clear(&dir);
    keys
}

/// Pass the outcome to the waiting thread.
pub(super) fn report(site: &Site, outcome: &Result<u64>) -> Result<()> {
    let outcome: Outcome = outcome.as_ref().copied().map_err(|error| os::text::chain(error));
    site::write(&outcome_file(site), &serde_json::to_string(&outcome).tried("report the outcome")?).map(drop)
}

/// Replace the data of the stopped server with the upload. Returns the number of keys.
pub(super) fn replace_data(site: &Site) -> Result<u64> {
    let keys = convert(site)?;
    let new = work_dir(site).join(LOG_DIR);
    let sync = || fs::read_dir(&new)?.try_for_each(|entry| File::open(entry?.path())?.sync_all());
    sync().tried("sync the new data")?;
    os::file::sync_dir(&new)?;
    renameat2(AT_FDCWD, &new, AT_FDCWD, &site.database().join(LOG_DIR), RenameFlags::RENAME_EXCHANGE)
        .tried("put the new data in place")?;
    os::file::sync_dir(&site.database())?;
    Ok(keys)
}

/// Load the upload as a snapshot, and write it as a log. Loaded as a log, bytes after its end would run as commands.
fn convert(site: &Site) -> Result<u64> {
    let client = Client::new(site, "import.sock");
    let mut command = server_command(site, &client);
    command.args(["--port", "0", "--sanitize-dump-payload", "yes"]).current_dir(work_dir(site));
    let mut server = Program::start(&mut command)?;
    let mut wait_until_zero = |names: &[&str]| {
        let mut info = String::new();
        site.wait(|| {
            server.check()?;
            info = client.call("INFO").unwrap_or_default();
            let used =
                client::fields(&info).find(|field| field.0 == "used_memory").and_then(|field| field.1.parse().ok());
            // Redis ignores its limit while it loads.
            if used.is_some_and(|used: u64| used > maxmemory(site)) {
                return Err(too_large(site));
            }
            Ok(names.iter().all(|name| client::fields(&info).any(|field| field == (*name, "0"))))
        })?;
        Ok::<_, Error>(info)
    };
    wait_until_zero(&["loading"])?;
    client.call("CONFIG SET appendonly yes")?;
    let info = wait_until_zero(&["aof_rewrite_in_progress", "aof_rewrite_scheduled"])?;
    if !client::fields(&info).any(|field| field == ("aof_last_bgrewrite_status", "ok")) {
        return Err(refused("Redis", "the data could not be written; see `slipway redis logs`"));
    }
    server.signal(Signal::SIGTERM);
    site.wait(|| server.has_ended()).map(|()| client::key_count(&info))
}
