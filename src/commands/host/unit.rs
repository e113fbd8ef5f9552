//! The host's two systemd units, from `packaging/systemd`: the daemon, and the one that stops jobs at shutdown.
//!
//! The package installs them. For a binary elsewhere, or another configuration, adapted copies go to `/etc/systemd/system`.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, bail};
use cli::support::term;
use hostd::config::{self, Config};
use os::file::Durability;
use types::Fault;

/// The directory for the administrator's units and drop-ins.
const LOCAL_DIR: &str = "/etc/systemd/system";

/// The paths that the packaged units name.
const PACKAGED_BINARY: &str = "/usr/bin/slipway";
const PACKAGED_DATA_DIR: &str = "/var/lib/slipway";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Unit {
    Daemon,
    Jobs,
}

impl Unit {
    const ALL: [Unit; 2] = [Unit::Daemon, Unit::Jobs];

    fn name(self, config: &Config) -> String {
        // A dot cannot be part of an instance, so no instance's daemon is named like another's jobs.
        match (config.instance.as_str(), self) {
            ("slipway", Unit::Daemon) => "slipway.service".to_owned(),
            ("slipway", Unit::Jobs) => "slipway-jobs.service".to_owned(),
            (instance, Unit::Daemon) => format!("slipway-{instance}.service"),
            (instance, Unit::Jobs) => format!("slipway-{instance}.jobs.service"),
        }
    }

    fn packaged(self) -> &'static str {
        match self {
            Unit::Daemon => include_str!("../../../packaging/systemd/slipway.service"),
            Unit::Jobs => include_str!("../../../packaging/systemd/slipway-jobs.service"),
        }
    }

    fn file(self, config: &Config) -> PathBuf {
        Path::new(LOCAL_DIR).join(self.name(config))
    }

    fn drop_in(self, config: &Config) -> PathBuf {
        Path::new(LOCAL_DIR).join(format!("{}.d/slipway.conf", self.name(config)))
    }

    /// The packaged text with this host's names and paths.
    fn adapted(self, binary: &Path, config: &Config) -> String {
        let command = format!("{} --config {}", argument(binary), argument(&config.file));
        let adapt = |line: &str| match line.split_once('=') {
            Some((key @ ("ExecStart" | "ExecStop"), value)) => {
                format!("{key}={command} host{}", value.rsplit_once(" host").map_or("", |(_, verb)| verb))
            }
            Some((key @ ("Wants" | "After"), value)) => {
                let rename = |name: &str| match name {
                    "slipway.service" => Unit::Daemon.name(config),
                    "slipway-jobs.service" => Unit::Jobs.name(config),
                    other => other.to_owned(),
                };
                format!("{key}={}", value.split(' ').map(rename).collect::<Vec<_>>().join(" "))
            }
            Some((key @ "ConditionPathExists", _)) => format!("{key}={}", literal(&config.file)),
            Some((key @ "ConditionFileIsExecutable", _)) => format!("{key}={}", literal(binary)),
            Some((key @ "RequiresMountsFor", _)) => format!("{key}={}", quoted(&config.data_dir)),
            Some((key @ "EnvironmentFile", _)) => format!("{key}=-{}", literal(&environment_file(config))),
            _ => line.to_owned(),
        };
        self.packaged().lines().map(|line| adapt(line) + "\n").collect()
    }

    /// The lines that the packaged unit needs for another data directory.
    fn for_data_dir(self, config: &Config) -> String {
        let mounts = format!("[Unit]\nRequiresMountsFor={}\n", quoted(&config.data_dir));
        match self {
            Unit::Daemon => format!("{mounts}\n[Service]\nEnvironmentFile=-{}\n", literal(&environment_file(config))),
            Unit::Jobs => mounts,
        }
    }
}

/// Whether systemd runs this machine, and not only the one that this namespace is on.
pub(super) fn is_used() -> bool {
    let first = std::fs::read_to_string("/proc/1/comm").unwrap_or_default();
    Path::new("/run/systemd/system").exists() && first.trim() == "systemd"
}

/// The file that passes the package client settings of the operator's shell to a daemon under systemd. A daemon started from a shell
/// inherits them.
fn environment_file(config: &Config) -> PathBuf {
    config.data_dir.join("host.env")
}

/// The text of an environment file (`systemd.exec(5)`): one quoted variable per line; empty if no variable is relevant.
fn environment(variables: impl Iterator<Item = (String, String)>) -> String {
    let mut lines: Vec<String> = variables
        .filter(|(name, value)| containerd_lite::is_client_setting(name) && !value.contains('\n'))
        .map(|(name, value)| format!("{name}=\"{}\"\n", value.replace('\\', "\\\\").replace('"', "\\\"")))
        .collect();
    lines.sort();
    lines.concat()
}

/// A path for a setting that takes the rest of its line.
fn literal(path: &Path) -> String {
    path.display().to_string().replace('%', "%%")
}

/// A path for a setting that takes a list.
fn quoted(path: &Path) -> String {
    format!("\"{}\"", literal(path).replace('\\', "\\\\").replace('"', "\\\""))
}

/// A path in a command line.
fn argument(path: &Path) -> String {
    quoted(path).replace('$', "$$")
}

/// Every local file of the units, with its text or `None` where it must not exist.
fn files(binary: &Path, config: &Config, has_package: bool) -> Vec<(PathBuf, Option<String>)> {
    let is_packaged = has_package
        && binary == Path::new(PACKAGED_BINARY)
        && config.file == Path::new(config::CONFIG_PATH)
        && config.instance == "slipway";
    let needs_drop_in = is_packaged && config.data_dir != Path::new(PACKAGED_DATA_DIR);
    let of = |unit: Unit| {
        [
            (unit.file(config), (!is_packaged).then(|| unit.adapted(binary, config))),
            (unit.drop_in(config), needs_drop_in.then(|| unit.for_data_dir(config))),
        ]
    };
    Unit::ALL.into_iter().flat_map(of).collect()
}

/// Bring the files up to date; whether any has changed.
fn install(config: &Config) -> Result<bool> {
    let binary = std::env::current_exe().context("find this binary")?;
    let config = &Config { file: std::path::absolute(&config.file)?, ..config.clone() };
    let has_package =
        ["/usr/lib", "/lib"].iter().any(|dir| Path::new(dir).join("systemd/system/slipway.service").exists());
    let mut has_changed = false;
    for (path, text) in files(&binary, config, has_package) {
        if path.is_symlink() && std::fs::read_link(&path)? == Path::new("/dev/null") {
            let name = path.file_name().unwrap_or_default().display();
            bail!(Fault::HostNotRunning.error(format!("{name} is masked")).hint(format!("systemctl unmask {name}")));
        }
        if os::file::read_if_exists(&path)?.as_deref() == text.as_deref().map(str::as_bytes) {
            continue;
        }
        has_changed = true;
        match text {
            Some(text) => {
                os::file::make_dir(path.parent().unwrap_or(Path::new(LOCAL_DIR)), 0o755)?;
                os::file::replace(&path, text.as_bytes(), 0o644, Durability::Synced)?;
            }
            None => os::file::remove_if_exists(&path)?,
        }
    }
    let settings = environment(std::env::vars());
    // A shell without settings does not clear those of an earlier one.
    if !settings.is_empty() {
        os::file::replace(&environment_file(config), settings.as_bytes(), 0o600, Durability::Synced)?;
    }
    Ok(has_changed)
}

/// The link that starts the daemon at boot.
fn boot_link(config: &Config) -> PathBuf {
    Path::new(LOCAL_DIR).join("multi-user.target.wants").join(Unit::Daemon.name(config))
}

/// Whether the daemon starts at boot.
pub(super) fn is_enabled(config: &Config) -> bool {
    is_used() && boot_link(config).is_symlink()
}

/// Installs the units and enables the daemon at boot.
pub(super) fn enable(config: &Config) -> Result<()> {
    // The link leads to the unit's file, which an upgrade to the package moves.
    if install(config)? || !boot_link(config).exists() {
        systemctl(&["reenable", "--quiet", "--no-reload", &Unit::Daemon.name(config)])?;
        // A power cut right after the first start must not lose the link.
        os::file::sync_dir(boot_link(config).parent().unwrap_or(Path::new(LOCAL_DIR)))?;
        systemctl(&["daemon-reload"])?;
    }
    Ok(())
}

/// Install the units and start a new daemon. Jobs go on, and a disabled unit stays disabled.
pub(super) fn restart(config: &Config) -> Result<()> {
    if is_enabled(config) {
        enable(config)?;
    } else if install(config)? {
        systemctl(&["daemon-reload"])?;
    }
    let name = Unit::Daemon.name(config);
    prepare_restart(config);
    let Err(error) = systemctl(&["restart", &name]) else { return Ok(()) };
    let log = Command::new("journalctl").args(["--no-pager", "--output=cat", "--lines=15", "--unit", &name]).output();
    let log = log.map(|log| String::from_utf8_lossy(&log.stdout).into_owned()).unwrap_or_default();
    let text = format!("the daemon did not start\n{log}{error:#}");
    bail!(Fault::HostNotRunning.error(text).hint(format!("the whole log: journalctl -u {name}")))
}

/// Prepares a daemon of an earlier version for the stop that follows. The restart goes on in any case.
pub(super) fn prepare_restart(config: &Config) {
    if let Err(error) = hostd::restart::prepare(config) {
        term::note(&format!("requests may fail during the restart: {error:#}"));
    }
}

/// Disables the daemon at boot. That needs no reload, which can time out on a slow machine.
pub(super) fn disable(config: &Config) -> Result<()> {
    if is_enabled(config) {
        os::file::remove_if_exists(&boot_link(config))?;
    }
    Ok(())
}

/// Stops the daemon's unit, so that systemd does not restart it. Does not wait: at shutdown that stop is queued behind this command.
pub(super) fn stop_daemon(config: &Config) -> Result<()> {
    let name = Unit::Daemon.name(config);
    if is_used() && is_busy(&name) { systemctl(&["stop", "--no-block", &name]) } else { Ok(()) }
}

fn is_busy(name: &str) -> bool {
    let state = Command::new("systemctl").args(["is-active", name]).output();
    state.is_ok_and(|state| matches!(state.stdout.trim_ascii(), b"active" | b"activating" | b"reloading"))
}

/// Stop both units and remove their local files. To be called once the host is stopped.
pub(super) fn remove(config: &Config) -> Result<()> {
    if !is_used() {
        return Ok(());
    }
    for unit in Unit::ALL {
        let name = unit.name(config);
        if is_busy(&name) {
            systemctl(&["stop", &name])?;
        }
        // Fails for a unit that is not loaded.
        let _ = systemctl(&["reset-failed", &name]);
    }
    for unit in Unit::ALL {
        os::file::remove_if_exists(&unit.file(config))?;
        os::file::remove_if_exists(&unit.drop_in(config))?;
        // It stays if it has the operator's own drop-ins.
        let _ = unit.drop_in(config).parent().map(std::fs::remove_dir);
    }
    if let Err(error) = systemctl(&["daemon-reload"]) {
        term::note(&format!("the units are removed, but systemd has not reloaded: {error:#}"));
    }
    Ok(())
}

fn systemctl(args: &[&str]) -> Result<()> {
    let out = Command::new("systemctl").args(args).output().context("run systemctl")?;
    if !out.status.success() {
        let text = format!("systemctl {}: {}", args.join(" "), String::from_utf8_lossy(&out.stderr).trim());
        bail!(
            Fault::CommandFailed
                .error(text)
                .hint("`systemctl status slipway` shows its state; the command can be run again")
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use hostd::config::Raw;

    fn written(binary: &str, raw: Raw, file: &str) -> Vec<(String, String)> {
        let files = files(Path::new(binary), &raw.check(Path::new(file)).unwrap(), true).into_iter();
        let name = |path: PathBuf| path.strip_prefix(LOCAL_DIR).unwrap().display().to_string();
        files.filter_map(|(path, text)| Some((name(path), text?))).collect()
    }

    #[test]
    fn packaged_units_need_only_a_drop_in_for_another_data_directory() {
        assert_eq!(written(PACKAGED_BINARY, Raw::default(), config::CONFIG_PATH), []);
        let raw = Raw { data_dir: Some("/srv/data".into()), ..Raw::default() };
        let files = written(PACKAGED_BINARY, raw, config::CONFIG_PATH);
        let daemon = "[Unit]\nRequiresMountsFor=\"/srv/data\"\n\n[Service]\nEnvironmentFile=-/srv/data/host.env\n";
        assert_eq!(files[0], ("slipway.service.d/slipway.conf".to_owned(), daemon.to_owned()));
        assert_eq!((files.len(), files[1].0.as_str()), (2, "slipway-jobs.service.d/slipway.conf"));
    }

    #[test]
    fn adapted_units_name_nothing_of_the_packaged_host() {
        let raw = Raw { instance: Some("two".to_owned()), data_dir: Some("/a b/50%".into()), ..Raw::default() };
        let files = written("/opt/$x/slipway", raw, "/etc/two host.json");
        let [(daemon_name, daemon), (jobs_name, jobs)] = &files[..] else { panic!("{files:?}") };
        assert_eq!([daemon_name, jobs_name], ["slipway-two.service", "slipway-two.jobs.service"]);
        let command = "\"/opt/$$x/slipway\" --config \"/etc/two host.json\" host";
        for (text, line) in [
            (daemon, format!("ExecStart={command}")),
            (daemon, "Wants=network-online.target slipway-two.jobs.service".to_owned()),
            (daemon, "EnvironmentFile=-/a b/50%%/host.env".to_owned()),
            (jobs, format!("ExecStop={command} stop --drain")),
            (jobs, "RequiresMountsFor=\"/a b/50%%\"".to_owned()),
        ] {
            assert!(text.lines().any(|own| own == line), "{line} is not in\n{text}");
        }
        let settings = daemon.lines().chain(jobs.lines()).filter(|line| !line.starts_with('#'));
        for line in settings {
            let packaged = [PACKAGED_BINARY, PACKAGED_DATA_DIR, config::CONFIG_PATH, "slipway.service", "slipway-jobs"];
            assert!(!packaged.iter().any(|word| line.contains(word)), "{line}");
        }
    }

    #[test]
    fn environment_has_only_settings_of_package_clients() {
        let variables = [("HTTPS_PROXY", "http://a:\"b\\@proxy:1"), ("PATH", "/bin"), ("PIP_INDEX_URL", "https://x/")];
        let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let expected = "HTTPS_PROXY=\"http://a:\\\"b\\\\@proxy:1\"\nPIP_INDEX_URL=\"https://x/\"\n";
        assert_eq!(environment(variables.into_iter()), expected);
    }
}
