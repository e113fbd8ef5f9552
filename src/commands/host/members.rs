//! `host list|drain|undrain|remove`: the hosts of the cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, bail};
use api::cell::{HOSTS, LEDGERS, PRESENCE};
use api::overview::StoreStatus;
use api::trust::{self, RESTING, SUBNETS};
use cli::Context;
use cli::support::barrier::await_hosts;
use cli::support::input::Consent;
use cli::support::term::{self, Format};
use hostd::config::Config;
use hostd::drain::{self, known, others_open};
use rpc::Client;
use stdx::IntoTree as _;
use store_client::table::Row;
use store_client::{Repeat, StoreClient, Txn, maintenance};
use types::Fault;
use types::host::{Capacity, Host, HostState};

mod departure;
mod holdings;
pub(super) mod tags;

pub(super) use departure::{claims, is_movable, is_pinned};
pub(super) use hostd::drain::change;

/// The wait of a drain for the search for data outside volumes.
const FILES_TIMEOUT: Duration = Duration::from_secs(15);

/// Quarantine of a removed host's subnet: longer than any client caches an address in it.
const QUARANTINE: Duration = Duration::from_secs(600);

/// Time for which a command waits for a new member of the store to vote. One that has caught up does so within three seconds.
const PROMOTION_WAIT: Duration = Duration::from_secs(10);

pub(crate) fn store(config: &Config) -> StoreClient {
    StoreClient::new(&api::paths::store_socket(&config.run_dir)).retry_timeout(Duration::from_secs(3))
}

pub(super) fn list(context: &Context, config: &Config) -> Result<()> {
    let store = store(config);
    let (hosts, _) = HOSTS.list(&store, &[])?;
    let present: BTreeMap<String, Option<String>> =
        PRESENCE.list(&store, &[])?.0.into_iter().map(|row| (row.id, row.value.unfit)).into_map();
    let unfit = |host: &Host| present.get(host.id.as_str()).and_then(Option::as_deref);
    let held: BTreeMap<String, Capacity> =
        LEDGERS.list(&store, &[])?.0.into_iter().map(|row| (row.id, row.value.held)).into_map();
    let state = |host: &Host| if present.contains_key(host.id.as_str()) { host.state } else { HostState::Down };
    if context.format == Format::Json {
        let listed = |Row { value: host, .. }: &Row<Host>| {
            let mut listed = serde_json::json!(Host { state: state(host), ..host.clone() });
            if let Some(reason) = unfit(host) {
                listed["unfit"] = reason.into();
            }
            listed
        };
        return term::json(&Vec::from_iter(hosts.iter().map(listed)));
    }
    let rows: Vec<Vec<String>> = hosts
        .iter()
        .map(|Row { value: host, .. }| {
            let held = held.get(host.id.as_str()).copied().unwrap_or_default();
            let word = match state(host) {
                HostState::Up if unfit(host).is_some() => "unfit",
                HostState::Up => "up",
                HostState::Draining => "draining",
                HostState::Down => "down",
            };
            let mut tags =
                Vec::from_iter(tags::shown(&store, host).iter().map(|(name, value)| format!("{name}={value}")));
            tags.sort_by_key(|tag| !tag.starts_with("zone="));
            let gigabytes = |bytes: u64| format!("{}.{}", bytes >> 30, ((bytes % (1 << 30)) * 10) >> 30);
            vec![
                host.id.to_string(),
                word.to_owned(),
                host.address.clone(),
                held.jobs.to_string(),
                format!("{} of {} GB", gigabytes(held.memory_bytes), gigabytes(host.capacity.memory_bytes)),
                host.version.clone(),
                if tags.is_empty() { "-".to_owned() } else { tags.join(" ") },
            ]
        })
        .collect();
    term::table(&["HOST", "STATE", "ADDRESS", "JOBS", "MEMORY HELD", "VERSION", "TAGS"], &rows);
    for Row { value: host, .. } in &hosts {
        if let Some(reason) = unfit(host) {
            term::out(&format!("{} is avoided for new jobs, builds and volumes: {reason}", host.id));
        }
    }
    Ok(())
}

/// Whether a host other than `host` is present and takes jobs.
pub(super) fn has_other_open(store: &StoreClient, host: &str) -> Result<bool> {
    Ok(!others_open(store, host)?.is_empty())
}

pub(super) fn undrain(config: &Config, host: &str) -> Result<()> {
    let store = store(config);
    drain::stop(&store, host)?;
    await_hosts(&store, &config.run_dir);
    term::out(&format!("{host} takes jobs again"));
    Ok(())
}

pub(super) fn drain(config: &Config, host: &str, wait: bool) -> Result<()> {
    let store = store(config);
    let start = os::clock::now();
    let is_here = PRESENCE.get(&store, &[host])?.is_some();
    let controller = Client::service(&config.run_dir, api::controller::SERVICE).timeout(Some(FILES_TIMEOUT));
    let warnings = controller.call(&api::controller::HOST_STRAY_DATA, &[host], &());
    let (id, others) = drain::start(config, &store, host)?;
    if let Err(error) = &warnings {
        term::note(&format!("warning: it is unknown which jobs have data outside their volumes: {error}"));
    }
    for warning in warnings.iter().flatten() {
        term::note(warning);
    }
    term::note("files that jobs have written outside their volumes do not move with them");
    if !wait {
        await_hosts(&store, &config.run_dir);
        term::out(&format!("{host} is draining"));
        return Ok(());
    }
    departure::follow(&store, host)?;
    if is_here {
        hostd::copies::spread_stack(config, &store, &id, &others, term::note)?;
    }
    await_hosts(&store, &config.run_dir);
    term::note(&format!("its router runs until the host stops, and forwards requests for {host} to the other hosts"));
    term::out(&format!("{host} is empty after {}", term::duration(os::clock::now().since(start))));
    Ok(())
}

/// Waits for a short time until `awaited` names no member of the store. Returns those that it still names.
pub(super) fn await_promotion(
    config: &Config,
    awaited: impl Fn(&StoreStatus) -> Option<String>,
) -> Result<Option<String>> {
    let awaited = || api::overview::store(&config.run_dir).map(|store| awaited(&store));
    if config.store.is_some()
        || os::clock::wait_for(PROMOTION_WAIT, || matches!(awaited(), Ok(None)).then_some(())).is_some()
    {
        return Ok(None);
    }
    Ok(awaited()?)
}

/// Waits until new members of the store vote, if `host` is a voter. They serve before that, so they look ready.
fn await_voters(config: &Config, host: &str) -> Result<()> {
    let Some(members) = await_promotion(config, |store| store.awaited_before_leaving(host))? else { return Ok(()) };
    let error = Fault::QuorumAtRisk.error(format!("{members} cannot vote in the store yet, so it still needs {host}"));
    bail!(error.hint("try again when `slipway status` no longer says so, or add --force"))
}

/// Removes a host's member from the store. Of two hosts only one votes, so this host may have to take over first.
fn leave_store(config: &Config, host: &str) -> Result<()> {
    let client = Client::socket(&api::paths::store_socket(&config.run_dir));
    let members = maintenance::members(&client)?.members;
    let has_other_voter = members.iter().any(|member| !member.is_learner && member.name != host);
    if !has_other_voter && let Some(own) = members.iter().find(|member| member.name == config.host.as_str()) {
        // A member is promoted only at a moment when it has the whole log.
        let mut promoted = Ok(());
        os::clock::wait_for(PROMOTION_WAIT, || {
            promoted = maintenance::promote(&client, own.id).map(drop);
            promoted.is_ok().then_some(())
        });
        if let Err(error) = promoted {
            let text = format!("{host} has the only vote in the store, and {} cannot take it over: {error}", own.name);
            bail!(Fault::QuorumAtRisk.error(text).hint("try again when `slipway store status` shows no lag"));
        }
    }
    for member in members.iter().filter(|member| member.name == host) {
        let _ = maintenance::remove(&client, member.id)?;
    }
    Ok(())
}

/// Removes a host permanently.
pub(super) fn remove(config: &Config, host: &str, force: bool, consent: Consent) -> Result<()> {
    let store = store(config);
    // A host that joined and never started has no record.
    let record = match known(&store, host) {
        Err(_) if trust::HOSTS.get(&store, &[host])?.is_some() => None,
        found => Some(found?.value),
    };
    if *host == *config.host.as_str() {
        bail!(Fault::Conflict.error(format!("this is {host} itself")).hint("remove it from another host"));
    }
    let is_here = PRESENCE.get(&store, &[host])?.is_some();
    if is_here && record.as_ref().is_some_and(|record| record.state != HostState::Draining) && !force {
        return Err(Fault::HostHasJobs.error(format!("{host} runs jobs")).into());
    }
    let mut volumes = holdings::of_host(&store, host)?;
    // The primary has everything, and the controller creates another replica.
    volumes.retain(|volume| !volume.member.is_some_and(|member| member.is_replica));
    volumes.retain(|volume| !volume.home.blank && !volume.has_peer);
    let standbys = api::standbys::STANDBYS.select(&store, |row| Some(row.value))?;
    let has_copy =
        |held: &&holdings::Holding| standbys.iter().any(|one| one.to.is_some() && one.volumes.contains(&held.volume));
    let copied = Vec::from_iter(volumes.iter().filter(has_copy).map(|held| held.name.as_str())).join(", ");
    if !copied.is_empty() && !force {
        let error =
            Fault::HostHasVolumes.error(format!("volumes on {host} have a standby that has not taken over: {copied}"));
        bail!(error.hint("`slipway volume failover NAME` starts their jobs on it"));
    }
    let mut snapshots =
        Vec::from_iter(volumes.iter().filter(|held| !held.is_of_datastore).map(|held| held.name.clone()));
    if !is_here {
        snapshots.extend(holdings::promoted_from(&store, host)?);
    }
    let snapshots = Vec::from_iter(snapshots.into_iter().into_set()).join(", ");
    let mut lost = Vec::from_iter(volumes.iter().filter(|held| !has_copy(held)).map(|held| held.name.clone()));
    for standby in standbys.iter().filter(|one| one.to.as_ref().is_some_and(|to| to.as_str() == host)) {
        if PRESENCE.get(&store, &[standby.from.as_str()])?.is_none() {
            lost.push(format!("the standby of {}, whose volume is on the silent {}", standby.name(), standby.from));
        }
    }
    let loses = |is_member: bool| volumes.iter().any(|held| held.is_of_datastore == is_member && !has_copy(&held));
    let (loses_member, loses_volume) = (loses(true), loses(false));
    // The volumes of one item in the trash share its name.
    lost.dedup();
    let volumes = lost.join(", ");
    if !volumes.is_empty() && !force {
        let error = Fault::HostHasVolumes.error(format!("volumes on {host} would be lost: {volumes}"));
        if is_here {
            bail!(error);
        }
        bail!(error.hint(format!("bring {host} back; if it is lost for good, --force gives them up")));
    }
    if !volumes.is_empty() {
        consent.confirm(&format!("giving up the only copy of {volumes}, with their snapshots"), host)?;
    } else if !snapshots.is_empty() {
        consent.confirm(&format!("giving up the snapshots and newer writes that {host} has of {snapshots}"), host)?;
    }
    if let Some(record) = record.filter(|_| is_here && !force) {
        await_voters(config, host)?;
        hostd::copies::spread_stack(config, &store, &record.id, &others_open(&store, host)?, term::note)?;
    }
    // First, since it may be refused: without this member the store might have no quorum.
    if config.store.is_none() {
        leave_store(config, host)?;
    }
    // The records of its volumes stay, so that their jobs do not start on empty ones.
    let mut txn = Txn::new().delete(&trust::HOSTS.key(&[host])).delete(&HOSTS.key(&[host]));
    txn = txn.delete(&api::encryption::REPORTS.key(&[host]));
    // Another machine may join under its name.
    let mut entry = api::entry::EntrySettings::read(&store)?;
    if entry.addresses.remove(&host.parse()?).is_some() {
        txn = api::entry::SETTINGS.put_in(txn, &[api::objects::LATEST], &entry);
    }
    for row in SUBNETS.list(&store, &[])?.0.iter().filter(|row| row.value.as_str() == host) {
        let until = os::clock::wall().unix_millis() + u64::try_from(QUARANTINE.as_millis())?;
        txn = RESTING.put_in(txn.delete(&SUBNETS.key(&[&row.id])), &[&row.id], &until);
    }
    let _ = store.txn(txn, Repeat::Harmless)?;
    await_hosts(&store, &config.run_dir);
    term::out(&format!("Removed {host}; it can only come back with a new token"));
    note_name_servers(&store);
    if !copied.is_empty() {
        term::note(&format!(
            "only a standby is left of {copied}; `slipway volume failover NAME` starts their jobs on it"
        ));
    }
    if !volumes.is_empty() {
        term::note(&format!("lost with it: {volumes}"));
    }
    if loses_volume {
        term::note(
            "their jobs are blocked until you run `slipway volume restore NAME --from-backup` or `slipway volume decommission NAME`",
        );
    }
    if loses_member {
        term::note("datastores are rebuilt from their backups: Redis and MySQL lose the writes since their last one");
    }
    if !snapshots.is_empty() {
        term::note(&format!("any snapshots that it had of {snapshots} are lost; a standby has none"));
    }
    note_secrets(config);
    Ok(())
}

/// Say which secrets a removed host still has.
fn note_secrets(config: &Config) {
    term::note("it had the keys that seal config variables; if it is not yours any more: slipway secrets rotate");
    if config.store.is_some() {
        term::note("it also has credentials for etcd, which work until you revoke them there");
    }
}

/// After a change of the hosts, say that the parent zone must follow.
pub(crate) fn note_name_servers(store: &StoreClient) {
    for domain in api::entry::EntrySettings::read(store).unwrap_or_default().domains {
        term::note(&format!(
            "the name servers of {domain} have changed; `slipway domain serve` prints the records that its parent zone needs, and checks them"
        ));
    }
}
