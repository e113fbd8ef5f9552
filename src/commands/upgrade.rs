//! `upgrade`: store a build on every host, then roll it out. The command must work while the controller is being replaced, so it
//! drives the upgrade itself, from a record in the store that lets any host continue it.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use api::objects::LATEST;
use api::upgrade::{Build, HostChange, HostState, LOCK, Upgrade};
use clap::Args;
use cli::Context;
use cli::support::term::{self, Format};
use types::{ApiError, Digest, Fault, HostId};

use crate::host_config::HostConfig as _;

mod cluster;
mod losses;
mod plan;
mod release;
mod resume;
mod rollout;
mod signature;
pub(super) mod source;

use cluster::Cluster;
use plan::Seen;
use source::{Source, Trust};

/// The time for which the store stays readable for earlier versions: for a downgrade by hand, and until this command's record of an
/// unfinished upgrade does the same.
const DOWNGRADE_BY_HAND: Duration = Duration::from_hours(24);
const UNTIL_RECORDED: Duration = Duration::from_mins(10);

#[derive(Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "flags")]
pub(crate) struct Options {
    /// Path or URL of a package, a tarball, a binary, or the directory of a release [default: continue an unfinished upgrade, or
    /// restart the system apps that run an earlier binary]
    source: Option<String>,
    /// Expected SHA-256 of the file, instead of its signed line in SHA256SUMS
    #[arg(long, value_name = "DIGEST", requires = "source")]
    sha256: Option<String>,
    /// Also trust releases that are signed by the public SSH keys in this file
    #[arg(long, value_name = "FILE", requires = "source", conflicts_with_all = ["sha256", "allow_unsigned"])]
    key: Option<std::path::PathBuf>,
    /// Install a release without checking its signature
    #[arg(long, requires = "source")]
    allow_unsigned: bool,
    /// Verify the file on every host and show the changes, without installing
    // clap waives `requires` beside an option that conflicts with the required one.
    #[arg(long, requires = "source", conflicts_with_all = ["rollback", "prepare_downgrade"])]
    dry_run: bool,
    /// Allow a version that is older than the running one
    #[arg(long, requires = "source")]
    allow_downgrade: bool,
    /// Ignore the critical conditions that exist now; with a source, also replace an unfinished upgrade or rollback
    #[arg(long)]
    force: bool,
    /// Return to the builds before the latest upgrade
    #[arg(long, conflicts_with = "source")]
    rollback: bool,
    /// Show the latest upgrade and the build of each host
    #[arg(long, conflicts_with_all = ["source", "rollback", "force"])]
    status: bool,
    /// Rewrite the stored data for an earlier version, and keep it so for a day; for a downgrade by hand
    #[arg(long, conflicts_with_all = ["source", "rollback", "force", "status"])]
    prepare_downgrade: bool,
    /// Time to wait for an unreachable host, or for a new problem to pass
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = types::units::seconds)]
    timeout: u32,
}

pub(crate) fn upgrade(context: &Context, options: &Options) -> Result<()> {
    let config = context.host_config()?;
    hostd::removal::check(&config)?;
    let cluster = Cluster::new(config);
    if options.status {
        return status(context, &cluster);
    }
    if options.prepare_downgrade {
        losses::warn(&cluster.store, 0)?;
        cluster.unshare(DOWNGRADE_BY_HAND)?;
        term::out("Earlier versions can read the store for the next 24 hours");
        return Ok(());
    }
    let lock = cluster.lock()?;
    if !options.force && api::stack_updates::latest(&cluster.store)?.is_some_and(|update| update.ended_ms.is_none()) {
        let error = refusal("a stack update is running, which may reboot a host");
        return Err(error
            .hint("`slipway stack` shows its progress, and `slipway stack update --cancel` ends it")
            .into());
    }
    let seen = cluster.observe()?;
    let latest = cluster.latest()?;
    let unfinished = latest.clone().filter(|latest| latest.finished_ms.is_none());
    if let Some(unfinished) = unfinished.as_ref().filter(|_| options.source.is_none()) {
        let running = seen.hosts.iter().filter_map(|(host, state)| Some((host, &state.as_ref()?.running)));
        resume::check_builds(unfinished, running)?;
    }
    let mut upgrade = if options.rollback {
        let upgrade = rollback(latest, &seen)?;
        if !options.force {
            losses::refuse(&cluster.store, upgrade.earlier_format)?;
        }
        upgrade
    } else if let Some(source) = &options.source {
        let states = reachable(&seen)?;
        if unfinished.is_none() {
            check_health(&seen, options.force)?;
        }
        let hosts = stage(&cluster, source, options, &states, latest.as_ref())?;
        let keeps_format = unfinished.as_ref().is_none_or(|unfinished| unfinished.keeps_format)
            && api::releases::all_hosts_read_shared(&cluster.store)?;
        let formats = api::cell::HOSTS.select(&cluster.store, |row| Some(row.value.store_format))?.into_iter();
        let earlier_format = formats.chain(unfinished.as_ref().map(|one| one.earlier_format)).min().unwrap_or(0);
        let upgrade = resume::choose(hosts, unfinished, options.force, os::clock::wall().unix_millis())?;
        let upgrade = Upgrade { keeps_format, earlier_format, ..upgrade };
        if options.dry_run {
            term::out("Verified on every host; nothing was installed");
            return Ok(());
        }
        upgrade
    } else if let Some(unfinished) = unfinished {
        term::step(&format!("Continuing the {}", if unfinished.is_rollback { "rollback" } else { "upgrade" }));
        unfinished
    } else {
        check_one_version(&reachable(&seen)?)?;
        check_health(&seen, options.force)?;
        Upgrade::default()
    };
    if options.force {
        upgrade.ignored.extend(seen.problems.keys().cloned());
    }
    let is_older = |change: &HostChange| release::is_older(&change.to.version, &change.from.version);
    let is_downgrade = !upgrade.is_rollback && upgrade.hosts.iter().any(is_older);
    if upgrade.is_rollback || is_downgrade {
        losses::warn(&cluster.store, if is_downgrade { 0 } else { upgrade.earlier_format })?;
    }
    if is_downgrade || (upgrade.is_rollback && !upgrade.keeps_format) {
        cluster.unshare(UNTIL_RECORDED)?;
    }
    rollout::run(&cluster, &lock, upgrade, &seen, Duration::from_secs(options.timeout.into()))
}

fn refusal(text: impl Into<String>) -> ApiError {
    Fault::UpgradeRefused.error(text.into())
}

/// The state of every host, in the order of their turns.
fn reachable(seen: &Seen) -> Result<Vec<(&HostId, &HostState)>> {
    if let Some(host) = seen.unsupported.first() {
        let hint = "install the new version there by hand, as the manual's page on upgrades describes; then run `slipway upgrade`";
        bail!(refusal(format!("{host} runs a version that cannot be upgraded from another host")).hint(hint));
    }
    let mut states = Vec::new();
    for (host, state) in &seen.hosts {
        let absent = || {
            let hint = format!(
                "`slipway doctor` shows whether it is down; start it, or if it is lost for good, run `slipway host remove {host}`"
            );
            refusal(format!("{host} does not answer")).hint(hint)
        };
        states.push((host, state.as_ref().ok_or_else(absent)?));
    }
    Ok(states)
}

fn check_health(seen: &Seen, force: bool) -> Result<()> {
    if !seen.problems.is_empty() && !force {
        let problems = Vec::from_iter(seen.problems.values().map(String::as_str)).join("\n  ");
        let hint = "`slipway doctor` shows the next steps; --force upgrades in spite of these problems";
        bail!(refusal(format!("the cluster is not healthy:\n  {problems}")).hint(hint));
    }
    Ok(())
}

/// System apps must not get ahead of a daemon.
fn check_one_version(states: &[(&HostId, &HostState)]) -> Result<()> {
    let differs = |pair: &&[(&HostId, &HostState)]| pair[0].1.running.version != pair[1].1.running.version;
    if let Some([(one, first), (other, second)]) = states.windows(2).find(differs) {
        let text = format!("{one} runs {}, and {other} runs {}", first.running.version, second.running.version);
        bail!(refusal(text).hint("`slipway upgrade FILE` installs one package or binary on every host"));
    }
    Ok(())
}

/// Verifies the source, and stores its build on every host.
fn stage(
    cluster: &Cluster,
    source: &str,
    options: &Options,
    states: &[(&HostId, &HostState)],
    latest: Option<&Upgrade>,
) -> Result<Vec<HostChange>> {
    term::step("Verifying the new build");
    let trust = match &options.sha256 {
        Some(digest) => Trust::Digest(digest),
        None if options.allow_unsigned => Trust::Anyone,
        None => Trust::keys(options.key.as_deref())?,
    };
    let mut source = Source::open(source, &trust, &cluster.download_dir())?;
    let mut changes = Vec::new();
    for (host, state) in states {
        let (file, digest) = source.file_for(&state.architecture, state.is_packaged)?;
        // The latest upgrade can be continued or undone until a new one begins.
        let own = latest.iter().flat_map(|latest| &latest.hosts).filter(|change| change.host == **host);
        let keep: Vec<&Digest> = own.flat_map(|change| [&change.from.digest, &change.to.digest]).collect();
        let to = cluster.stage(host, &file, &digest, &keep).with_context(|| format!("verify the build on {host}"))?;
        let from = state.running.clone();
        if release::is_older(&to.version, &from.version) && !options.allow_downgrade {
            let text = format!("{} is older than {}, which {host} runs", to.version, from.version);
            bail!(refusal(text).hint("add --allow-downgrade to install it"));
        }
        let change = if to == from { "unchanged".to_owned() } else { format!("{} -> {}", name(&from), name(&to)) };
        term::note(&format!("{host}: {change}"));
        if to != from && state.is_packaged && !is_package(&file) {
            term::note(&format!(
                "{host}: this replaces the binary of the installed package, until apt installs another"
            ));
        }
        changes.push(HostChange { host: (*host).clone(), from, to });
    }
    Ok(changes)
}

fn is_package(file: &Path) -> bool {
    file.extension().is_some_and(|extension| extension == "deb")
}

fn rollback(latest: Option<Upgrade>, seen: &Seen) -> Result<Upgrade> {
    let hint = "`slipway upgrade FILE --allow-downgrade` installs an earlier version";
    let latest = latest.ok_or_else(|| refusal("no upgrade has been made with `slipway upgrade`").hint(hint))?;
    if latest.is_rollback && latest.finished_ms.is_some() {
        bail!(refusal("the latest upgrade has been rolled back already").hint(hint));
    }
    if latest.finished_ms.is_some() {
        for (host, state) in reachable(seen)? {
            if !latest.hosts.iter().any(|change| change.host == *host && change.to == state.running) {
                bail!(refusal(format!("{host} has joined or changed its binary since the latest upgrade")).hint(hint));
            }
        }
    }
    term::step("Rolling back");
    Ok(Upgrade { is_rollback: true, finished_ms: None, ..latest })
}

/// A build for people: its version, the start of its commit, and the start of its digest.
fn name(build: &Build) -> String {
    let (version, commit) = build.version.split_once('+').unwrap_or((&build.version, ""));
    format!("{version}+{commit:.7} ({:.8})", build.digest.as_str())
}

fn status(context: &Context, cluster: &Cluster) -> Result<()> {
    let seen = cluster.observe()?;
    let driver = LOCK.get(&cluster.store, &[LATEST])?.map(|row| row.value);
    let latest = cluster.latest()?;
    let state = match &latest {
        None => "none",
        Some(Upgrade { finished_ms: None, .. }) if driver.is_none() => "interrupted",
        Some(Upgrade { finished_ms: None, is_rollback: true, .. }) => "rolling-back",
        Some(Upgrade { finished_ms: None, .. }) => "running",
        Some(Upgrade { is_rollback: true, .. }) => "rolled-back",
        Some(_) => "complete",
    };
    let outdated = plan::outdated(&seen);
    if context.format == Format::Json {
        let host = |(host, state): &(HostId, Option<HostState>)| serde_json::json!({ "host": host, "running": state.as_ref().map(|state| &state.running) });
        let hosts = Vec::from_iter(seen.hosts.iter().map(host));
        return term::json(
            &serde_json::json!({ "state": state, "latest": latest, "hosts": hosts, "outdated_apps": outdated }),
        );
    }
    let age = latest.as_ref().map(|latest| format!(", started {} ago", term::age(latest.started_ms)));
    term::out(&format!("Latest upgrade: {state}{}", age.unwrap_or_default()));
    if let Some(failure) = latest.as_ref().and_then(|latest| latest.failure.as_ref()) {
        term::out(&format!("Failure: {failure}"));
    }
    let row = |(host, state): &(HostId, Option<HostState>)| {
        let change = latest.iter().flat_map(|latest| &latest.hosts).find(|change| change.host == *host);
        let builds = [state.as_ref().map(|state| &state.running), change.map(|it| &it.from), change.map(|it| &it.to)];
        Vec::from_iter([host.to_string()].into_iter().chain(builds.map(|build| build.map_or("-".to_owned(), name))))
    };
    term::table(&["HOST", "RUNS", "FROM", "TO"], &Vec::from_iter(seen.hosts.iter().map(row)));
    if !outdated.is_empty() {
        term::note(&format!("{} still run another binary; `slipway upgrade` restarts them", outdated.join(", ")));
    }
    Ok(())
}
