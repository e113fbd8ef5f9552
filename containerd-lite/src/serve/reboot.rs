//! Finds out whether the machine needs a reboot, and starts one.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};

use host_api::host::RebootNeed;
use host_types::{ApiError, Code};

/// The operator's variables that replace [`REQUIRED_FILE`] and `systemctl reboot`.
const FILE_VARIABLE: &str = "SLIPWAY_REBOOT_FILE";
const COMMAND_VARIABLE: &str = "SLIPWAY_REBOOT_COMMAND";

/// The packages of Debian and Ubuntu create this file, and list themselves in one with the extension `pkgs`.
const REQUIRED_FILE: &str = "/run/reboot-required";

const REASON_CHARS_MAX: usize = 300;

type Env = BTreeMap<String, String>;

/// The id of the last request, and the error of its command.
static REQUEST: Mutex<(String, Option<String>)> = Mutex::new((String::new(), None));

fn set_request(id: &str, error: Option<String>) {
    *REQUEST.lock().unwrap_or_else(PoisonError::into_inner) = (id.to_owned(), error);
}

/// A name for this boot. The start of the first process tells those of a container apart, which has its machine's boot id.
pub(super) fn boot() -> String {
    let id = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    let stat = fs::read_to_string("/proc/1/stat").unwrap_or_default();
    let start_ticks = stat.rsplit(')').next().and_then(|fields| fields.split_whitespace().nth(19));
    format!("{}-{}", id.trim(), start_ticks.unwrap_or_default())
}

fn command(env: &Env) -> Option<&str> {
    match env.get(COMMAND_VARIABLE) {
        Some(command) if command.trim().is_empty() => None,
        Some(command) => Some(command),
        // Only under systemd do the jobs stop in order, and the daemon start again.
        None if env.contains_key("NOTIFY_SOCKET") => Some("systemctl reboot"),
        None => None,
    }
}

pub(super) fn need(env: &Env) -> Option<RebootNeed> {
    let (reason, since_s) = match env.get(FILE_VARIABLE) {
        Some(file) => required_by(Path::new(file)),
        None => required_by(Path::new(REQUIRED_FILE)).or_else(|| new_kernel(Path::new("/boot"), boot_time_s()?)),
    }?;
    let (request, error) = REQUEST.lock().unwrap_or_else(PoisonError::into_inner).clone();
    Some(RebootNeed {
        reason: os::text::printable(&reason, REASON_CHARS_MAX),
        since_ms: u64::try_from(since_s).unwrap_or(0) * 1_000,
        is_possible: command(env).is_some(),
        request,
        error,
    })
}

fn required_by(file: &Path) -> Option<(String, i64)> {
    let since_s = fs::metadata(file).ok()?.mtime();
    let list = fs::read_to_string(file.with_added_extension("pkgs")).unwrap_or_default();
    let mut packages = Vec::from_iter(list.split_whitespace());
    packages.dedup();
    if packages.is_empty() {
        return Some((format!("{} exists", file.display()), since_s));
    }
    Some((format!("its update of {} asks for one", packages.join(", ")), since_s))
}

fn boot_time_s() -> Option<i64> {
    let stat = fs::read_to_string("/proc/stat").ok()?;
    stat.lines().find_map(|line| line.strip_prefix("btime ")?.parse().ok())
}

/// A kernel that was installed after the boot. Debian creates [`REQUIRED_FILE`] only where unattended-upgrades is installed.
fn new_kernel(dir: &Path, boot_s: i64) -> Option<(String, i64)> {
    fs::read_dir(dir).ok()?.flatten().find_map(|entry| {
        let name = entry.file_name().into_string().ok()?;
        let version = name.strip_prefix("vmlinuz-")?;
        // A package sets the time of modification to that of its build.
        let installed_s = entry.metadata().ok()?.ctime();
        (installed_s > boot_s).then(|| (format!("the kernel {version} was installed after its start"), installed_s))
    })
}

/// Start the reboot command. A repeated request starts no second one, and none after the reboot.
pub(super) fn start(env: &Env, of_boot: &str, id: &str) -> Result<(), ApiError> {
    let need = need(env).filter(|_| of_boot == boot());
    if need.is_none_or(|need| need.request == id) {
        return Ok(());
    }
    let command = command(env).ok_or_else(|| ApiError::new(Code::Conflict, "the host has no command to reboot"))?;
    log::warn!(command; "rebooting for a stack update");
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", command]).env_remove("NOTIFY_SOCKET").process_group(0).stdin(Stdio::null());
    let (text, request) = (command.to_owned(), id.to_owned());
    set_request(id, None);
    let run = move || match shell.status() {
        Ok(status) if status.success() => {}
        // The shutdown may end the command itself.
        Ok(status) if status.code().is_none() => {}
        Ok(status) => set_request(&request, Some(format!("`{text}` has ended with {status}"))),
        Err(error) => set_request(&request, Some(format!("cannot run `{text}`: {error}"))),
    };
    os::thread::spawn("reboot", run).map(drop).map_err(|error| {
        set_request("", None);
        ApiError::retryable(Code::Unavailable, format!("cannot start a thread: {error}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reboot_is_needed_for_a_marker_file_or_a_kernel_from_after_the_boot() {
        let dir = testkit::TempDir::new("reboot");
        let file = dir.path().join("reboot-required");
        let env = Env::from([(FILE_VARIABLE.to_owned(), file.display().to_string())]);
        assert_eq!(need(&env), None);
        fs::write(&file, "").unwrap();
        fs::write(dir.path().join("reboot-required.pkgs"), "libc6\nlibc6\ndbus\n").unwrap();
        let found = need(&env).unwrap();
        assert_eq!((found.reason.as_str(), found.is_possible), ("its update of libc6, dbus asks for one", false));
        assert_eq!(start(&env, &boot(), "1").unwrap_err().code, Code::Conflict);
        assert_eq!(start(&env, "an earlier boot", "1"), Ok(()));

        assert_eq!(new_kernel(dir.path(), 0), None);
        fs::write(dir.path().join("vmlinuz-6.12.9"), "").unwrap();
        let (reason, installed_s) = new_kernel(dir.path(), 0).unwrap();
        assert!(reason.contains("6.12.9"), "{reason}");
        assert_eq!(new_kernel(dir.path(), installed_s + 1), None);
    }
}
