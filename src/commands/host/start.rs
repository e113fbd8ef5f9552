//! `host start`: start the daemon and wait for the system apps.

use std::fs::OpenOptions;
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use api::controller as controller_api;
use api::host::HostStatus;
use api::overview::StoreStatus;
use cli::support::{failure, term};
use hostd::bootstrap::is_everywhere;
use hostd::config::Config;
use hostd::datadir;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use rpc::Client;
use types::app::META_SYSTEM_APP;
use types::{ApiError, Fault, HostId};

use super::{check_ports, last_lines, log_file, members, query_status, unit};

/// Timeout for the daemon to respond after it starts.
pub(super) const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Timeout for the system apps: the first start builds stack layers from packages.
const SYSTEM_TIMEOUT: Duration = Duration::from_secs(900);

/// The bounds of the poll interval during that wait.
const POLL_MIN: Duration = Duration::from_millis(100);
const POLL_MAX: Duration = Duration::from_secs(5);

/// Time for which a start waits for a quorum. Other hosts may be starting too; the daemon itself waits without limit.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(20);

/// The error for a store member that runs without a leader.
pub(super) fn no_quorum(config: &Config) -> Option<ApiError> {
    api::overview::store(&config.run_dir).ok().filter(|store| store.leader.is_none()).as_ref().map(failure::no_quorum)
}

/// A check for a polling loop, which fails once the store has had no leader for [`QUORUM_TIMEOUT`].
fn quorum_check(config: &Config) -> impl FnMut() -> Result<()> {
    let mut led_at = os::clock::now();
    move || match no_quorum(config) {
        Some(error) if os::clock::now().since(led_at) >= QUORUM_TIMEOUT => {
            Err(anyhow::Error::from(error).context("the daemon runs, and waits for a quorum"))
        }
        Some(_) => Ok(()),
        None => {
            led_at = os::clock::now();
            Ok(())
        }
    }
}

pub(crate) fn start(config: &Config, wait: bool) -> Result<()> {
    hostd::removal::check(config)?;
    let began = os::clock::now();
    let running = query_status(config);
    // Units that name another binary are left alone while its daemon runs: only `host restart` switches binaries.
    if unit::is_used() && running.as_ref().is_none_or(|status| runs_this_binary(status.pid)) {
        unit::enable(config)?;
    }
    if let Some(status) = running {
        term::note(&format!("host {} is running already (pid {})", status.host.id, status.pid));
    } else {
        let free = check_ports(config);
        let status = if datadir::is_locked(config) {
            // It is just starting, and may hold the ports already.
            wait_for_answer(config, None, START_TIMEOUT)?
        } else {
            free?;
            bring_up(config)?
        };
        let took = term::duration(os::clock::now().since(began));
        term::note(&format!("host {} started in {took} (pid {})", status.host.id, status.pid));
    }
    if wait {
        wait_for_system(config)?;
        wait_for_voters(config);
    }
    Ok(())
}

/// Waits until the store has the voters that its size calls for. A new host serves before it votes.
fn wait_for_voters(config: &Config) {
    match members::await_promotion(config, StoreStatus::awaited_names) {
        Ok(None) => {}
        Ok(Some(hosts)) => term::note(&format!(
            "warning: {hosts} cannot vote in the store yet, so it survives fewer lost hosts; see `slipway status`"
        )),
        Err(error) => term::note(&format!("warning: the store's voters are unknown: {error:#}; see `slipway status`")),
    }
}

/// Whether a process runs the same file as this command, and not one that an upgrade has replaced.
fn runs_this_binary(pid: u32) -> bool {
    std::fs::read_link(format!("/proc/{pid}/exe"))
        .is_ok_and(|theirs| std::env::current_exe().is_ok_and(|ours| ours == theirs))
}

/// Restarts the daemon with this binary, as after an upgrade. Jobs keep running under their shims.
pub(crate) fn restart(config: &Config) -> Result<()> {
    // The lock shows a daemon that is too busy to respond, or frozen.
    if !datadir::is_locked(config) {
        return start(config, false);
    }
    let began = os::clock::now();
    if !unit::is_used() {
        unit::prepare_restart(config);
        stop_for_restart(config)?;
    }
    let status = bring_up(config)?;
    let took = term::duration(os::clock::now().since(began));
    term::note(&format!("host {} restarted in {took} (pid {}); its jobs kept running", status.host.id, status.pid));
    Ok(())
}

fn stop_for_restart(config: &Config) -> Result<()> {
    let Some(old) = query_status(config) else {
        term::note("the daemon does not respond; it is killed unless it exits");
        return datadir::seize(config).map(drop);
    };
    kill(Pid::from_raw(old.pid.cast_signed()), Signal::SIGTERM).context("stop the daemon")?;
    if os::clock::wait_for(START_TIMEOUT, || (!datadir::is_locked(config)).then_some(())).is_none() {
        let log = log_file(config);
        bail!(Fault::Timeout.error(format!("the daemon (pid {}) has not exited; its log: {}", old.pid, log.display())));
    }
    Ok(())
}

fn bring_up(config: &Config) -> Result<HostStatus> {
    let mut child = None;
    if unit::is_used() {
        unit::restart(config).or_else(|error| hostd::removal::check(config).and(Err(error)))?;
    } else {
        child = Some(spawn(config)?);
    }
    wait_for_answer(config, child.as_mut(), START_TIMEOUT)
}

/// Start the daemon as a child that outlives this command.
pub(super) fn spawn(config: &Config) -> Result<Child> {
    let path = log_file(config);
    let mut options = OpenOptions::new();
    let log = options
        .create(true)
        .append(true)
        .mode(0o600)
        .open(&path)
        .with_context(|| format!("open the log {}", path.display()))?;
    let binary = std::env::current_exe().context("find this binary")?;
    let mut command = Command::new(binary);
    command
        .arg("--config")
        .arg(&config.file)
        .arg("host")
        .env(hostd::LOG_FILE, &path)
        .env_remove("NOTIFY_SOCKET")
        .current_dir("/")
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log)
        // Its own group: a Ctrl-C in this terminal is not for the daemon.
        .process_group(0);
    command.spawn().context("start the daemon")
}

/// Waits until the daemon responds, exits or times out.
pub(super) fn wait_for_answer(config: &Config, mut child: Option<&mut Child>, timeout: Duration) -> Result<HostStatus> {
    let mut ended = None;
    let mut check_quorum = quorum_check(config);
    let up = os::clock::wait_for(timeout, || {
        if let Some(status) = query_status(config) {
            return Some(Some(Ok(status)));
        }
        if let Err(error) = hostd::removal::check(config).and_then(|()| check_quorum()) {
            return Some(Some(Err(error)));
        }
        ended = child.as_mut().and_then(|child| child.try_wait().ok().flatten());
        // Our daemon lost the lock to one that started a moment earlier; wait for that one.
        let other = ended.is_some() && datadir::is_locked(config);
        (ended.is_some() && !other).then_some(None)
    });
    if let Some(Some(status)) = up {
        return status;
    }
    hostd::removal::check(config)?;
    let reason = match ended {
        Some(status) => format!("the daemon exited at startup ({status})"),
        None => format!("the host does not respond after {}", term::duration(timeout)),
    };
    let log = log_file(config);
    let tail = last_lines(&log, 15).unwrap_or_default();
    bail!(Fault::HostNotRunning.error(format!("{reason}\n{tail}the whole log: {}", log.display())));
}

/// Waits until every system app has its jobs up, and prints the missing ones.
fn wait_for_system(config: &Config) -> Result<()> {
    let controller = Client::service(&config.run_dir, controller_api::SERVICE).timeout(Some(Duration::from_secs(5)));
    let mut printed = String::new();
    let mut check_quorum = quorum_check(config);
    let began = os::clock::now();
    let done = os::clock::wait_for(SYSTEM_TIMEOUT, || {
        if let Err(error) = check_quorum() {
            return Some(Err(error));
        }
        let missing = match no_quorum(config) {
            Some(_) => vec!["a quorum".to_owned()],
            None => missing_apps(config, &controller).unwrap_or_else(|_| vec!["controller".to_owned()]),
        };
        if missing.is_empty() {
            return Some(Ok(()));
        }
        let mut line = format!("waiting for {}", missing.join(", "));
        // Why it takes long, if the host knows.
        for warning in query_status(config).map(|status| status.warnings).unwrap_or_default() {
            line.push_str("\n  ");
            line.push_str(&warning);
        }
        if line != printed {
            term::note(&line);
            printed = line;
        }
        // A slow host needs its processor for the layers.
        os::clock::pause((os::clock::now().since(began) / 100).clamp(POLL_MIN, POLL_MAX));
        None
    });
    match done {
        Some(result) => result,
        None => {
            bail!(
                Fault::PlatformIncomplete
                    .error(format!("{printed} for {}", term::duration(SYSTEM_TIMEOUT)))
                    .hint("`slipway host ps` and `slipway host log` show the cause")
            )
        }
    }
}

/// System apps whose jobs are not up, or not here if each host has its own.
fn missing_apps(config: &Config, controller: &Client) -> Result<Vec<String>> {
    let apps = controller.call_query(&controller_api::APPS, &[], &[("system", "only")], &())?;
    let mut jobs = controller.call(&controller_api::ACTIVE_JOBS, &[], &())?;
    // A job on a lost host is listed as up until a scheduler has replaced it.
    let present = api::cell::PRESENCE.list(&members::store(config), &[])?.0;
    jobs.retain(|job| present.iter().any(|row| job.host_id.as_ref() == Some(&row.value.host)));
    let up = |name: &str| {
        let app = apps.iter().find(|app| app.name.as_str() == name && app.meta.contains_key(META_SYSTEM_APP));
        let counts = |host: &Option<HostId>| !is_everywhere(config, name) || *host == Some(config.host.clone());
        app.is_some_and(|app| jobs.iter().any(|job| job.app == app.id && job.state == "up" && counts(&job.host_id)))
    };
    let is_replaced = |name: &str| {
        let deployments = controller.call(&controller_api::DEPLOYMENTS, &[name], &())?;
        Ok::<_, rpc::CallError>(deployments.first().is_some_and(|latest| !latest.status.is_final()))
    };
    let mut missing = Vec::new();
    for name in hostd::bootstrap::SYSTEM_APPS {
        if !up(name) || is_replaced(name)? {
            missing.push(name.to_owned());
        }
    }
    Ok(missing)
}
