//! `host recover`: replaces a store that has lost its quorum for good. `core::membership::recovery` decides.
//!
//! [`Plan::new`] probes the other hosts and changes nothing. [`Plan::execute`] runs while the daemon is stopped. It builds
//! the new store beside the old one and commits it with one rename, after which `files` completes it from any point.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, bail};
use consensus::recover::MemberCopy;
use stdx::IntoTree as _;
use types::{ApiError, Fault, HostId};

use crate::config::Config;
pub use crate::core::membership::recovery::datastores::Remains;
use crate::core::membership::recovery::{Decision, Recovery, Refusal, Response, Survey};
use crate::membership::members::Members;
use crate::membership::removal;

mod changes;
pub(crate) mod fence;
pub(crate) mod files;
mod peers;

pub use changes::{AffectedDatastore, AffectedVolume, Losses};
pub use files::old_store;

/// The work of a recovery on this host.
#[derive(Debug)]
pub enum Plan {
    /// Create the new cluster from this host's data.
    Lead {
        /// The other hosts that stay, and must follow.
        followers: BTreeSet<HostId>,
        /// The hosts to remove, each with the reason why it is unreachable.
        lost: BTreeMap<HostId, String>,
        /// The data on those hosts.
        losses: Losses,
    },
    /// Join the cluster that another survivor has created.
    Follow(Invitation),
    /// Nothing is left but to start the daemon.
    Resume,
}

/// The recoveries of the cluster that this host is to join, oldest first.
#[derive(Debug)]
pub struct Invitation(Vec<Recovery>);

impl Invitation {
    /// The host on which the latest recovery ran.
    pub fn leader(&self) -> &HostId {
        &self.0.last().expect("a host is only invited by a recovery").by
    }
}

impl Plan {
    /// Plans a recovery without the hosts that the operator has `named` as lost. Without names, it is only a preview.
    pub fn new(config: &Config, named: Option<&BTreeSet<HostId>>) -> Result<Plan> {
        removal::check(config)?;
        crate::datadir::check_there(config)?;
        if config.store.is_some() {
            let error = Fault::Conflict.error("this host uses an external etcd, whose quorum Slipway cannot restore");
            bail!(error.hint("recover etcd as docs/store.md describes, then run `slipway host restart`"));
        }
        if config.port.is_none() {
            let error = Fault::Conflict.error("this is the only host of its cluster, so it cannot lose a quorum");
            bail!(error.hint("`slipway doctor` diagnoses other problems"));
        }
        if files::is_unfinished(config) {
            return Ok(Plan::Resume);
        }
        let members = Members::load(config)?;
        let mut own = peers::own(config, &members);
        if own.state.cluster == 0 && !own.state.recoveries.is_empty() {
            // It is joining the recovered cluster.
            return Ok(Plan::Resume);
        }
        let copy = read_store(config)?;
        own.state.position = (copy.last_term, copy.last_index);
        own.state.has_leader = peers::has_leader(config);
        let voters = copy.voters.iter().filter_map(|name| HostId::parse(name).ok()).into_set();
        let mut contacts = members.contacts();
        contacts.extend(changes::contacts(&copy)?);
        contacts.remove(&config.host);
        let survey = Survey { own, voters, others: peers::probe(config, &contacts)? };
        Ok(match survey.decide(named).map_err(|refusal| refused(&refusal))? {
            Decision::Resume => Plan::Resume,
            Decision::Follow(recoveries) => Plan::Follow(Invitation(recoveries)),
            Decision::Lead { mut kept, .. } => {
                let (_, losses) = changes::plan(&copy, &config.host, &kept, os::clock::wall().unix_millis())?;
                let reason = |(host, response)| match response {
                    Response::Unreachable(reason) => Some((host, reason)),
                    _ => None,
                };
                kept.remove(&config.host);
                Plan::Lead { followers: kept, lost: survey.others.into_iter().filter_map(reason).into_map(), losses }
            }
        })
    }

    /// Replaces this host's store. Call it with the data directory locked.
    pub fn execute(&self, config: &Config) -> Result<()> {
        match self {
            Plan::Resume => files::finish(config),
            Plan::Follow(Invitation(recoveries)) => {
                let kept = &recoveries.last().context("no recovery to follow")?.kept;
                let survivors = Members::load(config)?.contacts().into_iter().filter(|(host, _)| kept.contains(host));
                let addresses: Vec<String> = survivors.filter_map(|(_, contact)| contact.address).collect();
                files::replace_store(config, recoveries, |dir| Ok(consensus::invite(dir, &addresses)?))
            }
            Plan::Lead { followers, lost, .. } => {
                // The daemon may have logged more entries before it stopped.
                let copy = read_store(config)?;
                let mut contacts = Members::load(config)?.contacts();
                contacts.extend(changes::contacts(&copy)?);
                contacts.retain(|host, _| lost.contains_key(host));
                let recovery = Recovery {
                    from: copy.cluster_id,
                    to: consensus::restore::new_id(),
                    by: config.host.clone(),
                    at_ms: os::clock::wall().unix_millis(),
                    kept: followers.iter().chain([&config.host]).cloned().into_set(),
                    lost: contacts,
                };
                let (changes, _) = changes::plan(&copy, &config.host, &recovery.kept, recovery.at_ms)?;
                let cluster = recovery.to;
                let recoveries = [files::recoveries(config), vec![recovery]].concat();
                let write = |dir: &_| Ok(copy.write(dir, config.host.as_str(), cluster, changes)?);
                files::replace_store(config, &recoveries, write)
            }
        }
    }
}

fn read_store(config: &Config) -> Result<MemberCopy, ApiError> {
    MemberCopy::read(&files::store(config)).map_err(|error| {
        let text = format!("this host has no usable copy of the store: {}", os::text::chain(&error));
        Fault::Conflict.error(text).hint("run the command on another remaining host; without one, restore a backup")
    })
}

/// Host ids as a list for `--lost`.
pub fn list<'a>(hosts: impl IntoIterator<Item = &'a HostId>) -> String {
    Vec::from_iter(hosts.into_iter().map(HostId::as_str)).join(",")
}

fn refused(refusal: &Refusal) -> ApiError {
    let conflict = |text: String, hint: &str| Fault::Conflict.error(text).hint(hint);
    let preview = "`slipway host recover --dry-run` lists the unreachable hosts";
    match refusal {
        Refusal::Removed(recovery) => removal::error(&fence::reason(recovery)),
        Refusal::HasLeader(host) => conflict(
            format!("the store has a quorum, according to {host}, so there is nothing to recover"),
            "`slipway host remove HOST` removes a lost host; `slipway doctor` diagnoses a host that is cut off",
        ),
        Refusal::Majority(voters) => conflict(
            format!("the remaining voters ({}) are a majority, so the store recovers by itself", list(voters)),
            "run `slipway host start` on each of them; if no leader is elected, read `slipway host log`",
        ),
        Refusal::NamesOwnHost => conflict(
            "this host is named as lost".to_owned(),
            "run the command on a host that stays, and keep this one switched off",
        ),
        Refusal::Unknown(host) => Fault::HostNotFound.error(format!("the cluster has no host {host}")).hint(preview),
        Refusal::Responds(host) => conflict(
            format!("{host} is named as lost, but it responds"),
            "leave it out of --lost to keep it, or switch it off",
        ),
        Refusal::Unnamed(hosts) => conflict(
            format!("these hosts do not respond, and are not named as lost: {}", list(hosts)),
            "start the daemon of each that stays; make sure that the others are off, and add them to --lost",
        ),
        Refusal::Unclear(host) => conflict(
            format!("{host} responds, but its daemon is stalled, of an older version, or has an unrelated store"),
            "install this version there and run `slipway host restart`; or switch it off, and add it to --lost",
        ),
        Refusal::Behind(host) => conflict(
            format!("{host} also responds, and its copy of the store is at least as recent, so it must go first"),
            &format!("run this command on {host}, then again on this host"),
        ),
    }
}
