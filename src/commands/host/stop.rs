//! `host stop`: an orderly stop through the daemon, a forced one if it is unreachable, and the purge.

use std::io::IsTerminal;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use api::host as endpoints;
use clap::Args;
use cli::support::term;
use hostd::config::Config;
use hostd::{bootstrap, datadir};
use types::Fault;

use super::{client, handover, log_file, members, start, unit};

/// Longest wait for the next step of an orderly stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(180);

/// Time for a running daemon to report its status. Generous: a machine that shuts down is busy.
const STATUS_TIMEOUT: Duration = Duration::from_secs(30);

/// Timeout for a starting daemon that may be waiting, without limit, for other hosts.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Debug, Args)]
pub(super) struct Stop {
    /// Move jobs to other hosts first, as a shutdown does; the host accepts jobs again when it starts
    #[arg(long)]
    drain: bool,
    /// Do not start at boot until the next `slipway host start`
    #[arg(long)]
    disable: bool,
    /// Also remove all data and the configuration
    #[arg(long)]
    purge: bool,
    /// Do not ask for confirmation of --purge
    #[arg(long, requires = "purge")]
    yes: bool,
}

pub(super) fn stop(config: &Config, args: &Stop) -> Result<()> {
    if args.purge {
        // Nothing is stopped for a purge that would be refused.
        datadir::check_ours(config)?;
        if !args.yes {
            confirm(config)?;
        }
    }
    if args.disable || args.purge {
        unit::disable(config)?;
    }
    match daemon_pid(config) {
        Some(pid) => {
            if args.drain {
                handover::hand_over(config);
            }
            stop_daemon(config, pid)?;
        }
        None => stop_without_daemon(config)?,
    }
    let is_uninstalling = std::env::var_os("DPKG_MAINTSCRIPT_NAME").is_some();
    if !args.purge && !is_uninstalling && unit::is_enabled(config) {
        term::note("it starts again at boot; `slipway host stop --disable` prevents that");
    }
    if args.purge {
        let is_member = config.port.is_some() && hostd::removal::check(config).is_ok();
        unit::remove(config)?;
        // A daemon that starts meanwhile does not wait for the lock: either it fails or the purge does.
        let lock = config.data_dir.exists().then(|| datadir::lock(config)).transpose()?;
        // Also removes leftovers that the daemon did not know of.
        sweep(config)?;
        runtime::unload_profile();
        datadir::remove(config)?;
        drop(lock);
        term::note("removed its data and its configuration");
        if is_member {
            term::note(&format!(
                "if `slipway host` on another host still lists it, run there: slipway host remove {}",
                config.host
            ));
        }
    }
    Ok(())
}

fn confirm(config: &Config) -> Result<()> {
    if !std::io::stdin().is_terminal() {
        bail!(
            Fault::Validation
                .error(format!("removing all data of host {} requires --yes without a terminal", config.host))
        );
    }
    term::note(&format!(
        "This removes all apps, volumes and settings of host {}. Type its id to continue:",
        config.host
    ));
    let mut typed = String::new();
    std::io::stdin().read_line(&mut typed)?;
    if typed.trim() != config.host.as_str() {
        bail!(Fault::Validation.error("nothing was stopped or removed"));
    }
    Ok(())
}

/// The daemon, once it answers. One that holds the data directory and has no socket yet is starting.
fn daemon_pid(config: &Config) -> Option<u32> {
    let status = client(config).timeout(Some(STATUS_TIMEOUT)).call(&endpoints::STATUS, &[], &()).ok();
    // One that waits for a lost quorum will not answer.
    let is_starting = || datadir::is_locked(config) && !members::store(config).lacks_quorum();
    let starting = || is_starting().then(|| start::wait_for_answer(config, None, start_timeout(config)).ok());
    status.or_else(|| starting().flatten()).map(|status| status.pid)
}

fn start_timeout(config: &Config) -> Duration {
    if config.port.is_some() || config.store.is_some() { QUORUM_TIMEOUT } else { start::START_TIMEOUT }
}

/// Starts a daemon that adopts the jobs and stops them in order. If none starts, the jobs are signalled directly.
fn stop_without_daemon(config: &Config) -> Result<()> {
    // systemd would start another one beside ours.
    unit::stop_daemon(config)?;
    let is_locked = datadir::is_locked(config);
    let has_jobs = containerd_lite::has_running_jobs(&config.data_dir);
    if has_jobs && !is_locked {
        term::note("the daemon is not running but its jobs are; starting it to stop them in order");
        let mut child = start::spawn(config)?;
        match start::wait_for_answer(config, Some(&mut child), start_timeout(config)) {
            Ok(status) => return stop_daemon(config, status.pid),
            Err(error) => term::note(&format!("{error:#}")),
        }
        // It is this command's own child, and of no use.
        let _ = child.kill();
        let _ = child.wait();
    }
    if has_jobs || is_locked {
        term::note("the daemon does not start; killing the remaining processes");
    } else {
        term::note("the host is not running");
    }
    let _lock = datadir::check_there(config).is_ok().then(|| datadir::seize(config)).transpose()?;
    sweep(config)
}

/// Kills jobs and removes their cgroups, mounts and network. Data stays. Call it with the lock held.
fn sweep(config: &Config) -> Result<()> {
    let killed = containerd_lite::sweep(&config.data_dir, &config.instance)?;
    if killed > 0 {
        term::note(&format!("killed {killed} processes"));
    }
    net::remove(&bootstrap::bridge(config), &config.instance).context("remove the network of jobs")
}

fn stop_daemon(config: &Config, pid: u32) -> Result<()> {
    let client = client(config).timeout(Some(STOP_TIMEOUT));
    for progress in client.lines(&endpoints::STOP, &[], &[], &())? {
        match progress {
            Ok(progress) => term::note(&format!("  {}", progress.step)),
            // The daemon's end is also the stream's.
            Err(_) => break,
        }
    }
    let proc = PathBuf::from(format!("/proc/{pid}"));
    // A daemon that this machine's first process has not reaped yet has no files open any more.
    let gone = || (!proc.exists() || std::fs::read_link(proc.join("exe")).is_err()).then_some(());
    match os::clock::wait_for(STOP_TIMEOUT, gone) {
        Some(()) => {
            term::note("host stopped");
            Ok(())
        }
        None => bail!(
            Fault::Timeout
                .error(format!("the daemon (pid {pid}) has not exited; its log: {}", log_file(config).display()))
        ),
    }
}
