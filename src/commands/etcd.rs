//! The steps of `init` and `join` for a cluster whose store is an external etcd.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Result, bail};
use api::cell::HOSTS;
use api::keyring::Confidential;
use cli::support::term;
use consensus::external::{self, CheckError, Etcd};
use hostd::config::Config;
use os::file::Durability;
use types::units::format_size;
use types::{ApiError, Fault};

/// Whether limits that are too tight stop a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Limits {
    Enforced,
    Reported,
}

/// Parse the value of `--store`.
pub(super) fn parse(url: &str) -> Result<Etcd> {
    let etcd = Etcd::parse(url).map_err(|error| Fault::Validation.error(os::text::chain(&error)))?;
    // The daemon has another working directory.
    if let Some((name, path)) = etcd.files().into_iter().find(|(_, path)| path.is_relative()) {
        bail!(Fault::Validation.error(format!("--store: {name}={} must be an absolute path", path.display())));
    }
    Ok(etcd)
}

fn unusable(error: CheckError) -> ApiError {
    Fault::StoreUnavailable.error(error.to_string()).hint("check the addresses and the credentials in --store")
}

/// Check that a new cluster can use an etcd, and say what it will do there.
pub(super) fn check_new(url: &str, limits: Limits) -> Result<()> {
    let etcd = parse(url)?;
    let findings = match etcd.check() {
        Err(error) if limits == Limits::Reported => {
            term::note(&format!("warning: {error}"));
            return Ok(());
        }
        checked => checked.map_err(unusable)?,
    };
    // Without a prefix, other programs may have keys of their own there.
    let own = if etcd.prefix().is_empty() { HOSTS.prefix() } else { "" };
    if etcd.count(own).map_err(unusable)? > 0 {
        let place =
            if etcd.prefix().is_empty() { "without a prefix".to_owned() } else { format!("under {}", etcd.prefix()) };
        let error = Fault::InCluster.error(format!("this etcd already has the keys of a cluster {place}"));
        bail!(error.hint(
            "add ?prefix=/NAME with a new name to --store; to add this machine to that cluster, use `slipway join`"
        ));
    }
    if limits == Limits::Enforced && !findings.limitations.is_empty() {
        let problems = Vec::from_iter(findings.limitations.iter().map(|one| one.problem.as_str())).join("; ");
        let remedies = Vec::from_iter(findings.limitations.iter().map(|one| one.remedy.as_str())).join("; ");
        let error = Fault::MachineUnfit.error(format!("this etcd cannot be a cluster's store: {problems}"));
        bail!(error.hint(remedies));
    }
    let quota = findings
        .quota_bytes
        .map_or_else(|| "an unknown quota".to_owned(), |bytes| format!("a quota of {}", format_size(bytes)));
    term::note(&format!("etcd {} has {} members and {quota}", findings.version, findings.members));
    for limitation in &findings.limitations {
        term::note(&format!("warning: {}; {}", limitation.problem, limitation.remedy));
    }
    for (address, reason) in &findings.failing {
        term::note(&format!("warning: {address} cannot be used now: {reason}"));
    }
    if etcd.remote().count() == 1 && findings.members > 1 {
        term::note("warning: --store has one address, so the other members cannot take over from it");
    }
    term::note(match etcd.compacts() {
        true => {
            "hosts will discard revisions older than ten minutes, for all users of this etcd; compact=false in --store leaves that to you"
        }
        false => "hosts will not compact this etcd, so it fills up unless it has --auto-compaction-retention",
    });
    if !etcd.has_credentials() {
        term::note(
            "warning: this etcd asks for no password or certificate, so an app that can connect to it controls the cluster",
        );
    }
    Ok(())
}

/// Check that a host's new URL leads to the keys of its cluster.
fn check_same(config: &Config, url: &str) -> Result<()> {
    let (etcd, id) = (parse(url)?, [config.host.as_str()]);
    // A standalone host has only the first row, and one that has just joined only the second.
    let count = |key: String| etcd.count(&key).map_err(unusable);
    if count(HOSTS.key(&id))? + count(api::trust::HOSTS.key(&id))? == 0 {
        let error =
            Fault::SettingIsFixed.error(format!("this etcd has no record of host {} under that prefix", config.host));
        bail!(error.hint("the addresses and credentials of a cluster's etcd can change, but not its data; if the host has never started, add --skip-checks"));
    }
    Ok(())
}

/// Check that a host's new URL is another way to the same cluster. Another prefix may have a host of the same name.
pub(super) fn check_changed(config: &Config, earlier: &str, url: &str) -> Result<()> {
    if external::prefix_of(earlier)? != external::prefix_of(url)? {
        let error = Fault::SettingIsFixed.error("the prefix in --store cannot change: the cluster's keys are under it");
        bail!(error.hint("if the host has never started, add --skip-checks"));
    }
    check_same(config, url)
}

/// Check that a URL leads to some cluster, before an invitation is spent.
pub(super) fn check_used(url: &str) -> Result<()> {
    if parse(url)?.count(HOSTS.prefix()).map_err(unusable)? == 0 {
        bail!(
            Fault::Validation.error("--store leads to no cluster").hint("give it the prefix that the other hosts have")
        );
    }
    Ok(())
}

/// Check that a host that has joined can use the cluster's etcd. The inviting host may reach it at a loopback address.
pub(super) fn check_joined(config: &Config, url: &str) -> Result<()> {
    let Err(error) = check_same(config, url) else { return Ok(()) };
    let cause = error.downcast_ref::<ApiError>().map_or_else(|| error.to_string(), |error| error.message.clone());
    let error = Fault::StoreUnavailable.error(format!("{} has joined, but cannot use {url}: {cause}", config.host));
    bail!(error.hint(
        "open the way to etcd, or give this host another URL with `slipway init --store URL`; then `slipway host start`"
    ));
}

/// Store the files of the inviting host's URL below `data_dir`. Returns the URL with the copies.
pub(super) fn copy_files(url: &str, files: &BTreeMap<String, Confidential>, data_dir: &Path) -> Result<String> {
    let dir = data_dir.join("etcd");
    os::file::make_dir(&dir, 0o700)?;
    for (name, text) in files.iter().filter(|(name, _)| name.bytes().all(|byte| byte.is_ascii_lowercase())) {
        os::file::replace(&dir.join(name), text.0.as_bytes(), 0o600, Durability::Synced)?;
    }
    Ok(external::with_files_in(url, &dir))
}
