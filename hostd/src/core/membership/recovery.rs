//! Decides whether a host may replace a store that has lost its quorum, and how other hosts respond to that.
//!
//! No host can tell a lost host from a partitioned one, so the operator names the lost hosts. The names must be exactly
//! the hosts that do not respond, and only the survivor with the latest log may lead. One list of names therefore
//! creates at most one new cluster, on whichever hosts it is used. Two different lists can create two.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use stdx::IntoTree as _;
use types::HostId;

pub(crate) mod datastores;

/// The replacement of one store by another. Its survivors keep it on disk, and announce it to hosts that probe them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Recovery {
    /// The cluster id of the store that lost its quorum.
    pub(crate) from: u64,
    /// The cluster id of the new store.
    pub(crate) to: u64,
    /// The host whose data the new store has.
    pub(crate) by: HostId,
    /// The time of the recovery, in Unix milliseconds.
    pub(crate) at_ms: u64,
    /// The hosts that stay, including `by`.
    pub(crate) kept: BTreeSet<HostId>,
    /// The hosts that were removed.
    pub(crate) lost: BTreeMap<HostId, Contact>,
}

/// The way to reach and authenticate another host's store member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Contact {
    /// Its peer address; absent for a host that has never started.
    pub(crate) address: Option<String>,
    /// Its public key; empty if it has not published one.
    pub(crate) key: String,
}

/// The state of one host's store member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct MemberState {
    /// Its cluster id; 0 if it has no data.
    pub(crate) cluster: u64,
    /// The term and index of its last log entry.
    pub(crate) position: (u64, u64),
    pub(crate) has_leader: bool,
    /// The recoveries that it has survived, oldest first.
    pub(crate) recoveries: Vec<Recovery>,
}

/// The result of probing another host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Response {
    /// It cannot be reached, for this reason.
    Unreachable(String),
    /// Its daemon runs, but does not report its state.
    Unresponsive,
    State(MemberState),
}

/// This host.
#[derive(Clone, Debug)]
pub(crate) struct Own {
    pub(crate) host: HostId,
    /// Its public key; empty if it has not published one.
    pub(crate) key: String,
    pub(crate) state: MemberState,
}

/// The meaning of another host's recoveries for this host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict<'a> {
    /// They do not concern it.
    Unaffected,
    /// It was removed, and must stop.
    Removed(&'a Recovery),
    /// It stays, and must replace its store.
    Kept(&'a Recovery),
    /// Both hosts were recovered from the same store, separately. Only the operator can choose between them.
    Split(&'a Recovery),
}

impl Own {
    /// Interprets the recoveries that an authenticated host announces.
    pub(crate) fn verdict<'a>(&self, announced: &'a [Recovery]) -> Verdict<'a> {
        let survived = &self.state.recoveries;
        let mut unknown = announced.iter().filter(|theirs| survived.iter().all(|ours| ours.to != theirs.to));
        if let Some(theirs) = unknown.clone().find(|theirs| survived.iter().any(|ours| ours.from == theirs.from)) {
            return Verdict::Split(theirs);
        }
        // The key identifies a host that has lost its store, and tells it from a later host with the same name.
        let has_own_key = |lost: &Contact| !lost.key.is_empty() && lost.key == self.key;
        let removes = |recovery: &&Recovery| {
            recovery.lost.get(&self.host).is_some_and(has_own_key)
                || (recovery.from == self.state.cluster && !recovery.kept.contains(&self.host))
        };
        if let Some(recovery) = unknown.clone().find(removes) {
            return Verdict::Removed(recovery);
        }
        unknown.find(|recovery| recovery.from == self.state.cluster).map_or(Verdict::Unaffected, Verdict::Kept)
    }
}

/// The observations that a recovery is planned from.
#[derive(Clone, Debug)]
pub(crate) struct Survey {
    pub(crate) own: Own,
    /// The voters of the store, by this host's log.
    pub(crate) voters: BTreeSet<HostId>,
    /// Every other host of the cluster.
    pub(crate) others: BTreeMap<HostId, Response>,
}

/// The action of `host recover` on this host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    /// Create the new store from this host's data, without the `lost` hosts.
    Lead { kept: BTreeSet<HostId>, lost: BTreeSet<HostId> },
    /// Join the store that another survivor has created. These are its recoveries.
    Follow(Vec<Recovery>),
    /// The store is already replaced; only the daemon may need a start.
    Resume,
}

/// The reason that a recovery must not run on this host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// This host was removed by a recovery.
    Removed(Recovery),
    /// This host's member or another knows a leader.
    HasLeader(HostId),
    /// These voters can form a quorum.
    Majority(BTreeSet<HostId>),
    /// This host is named as lost.
    NamesOwnHost,
    /// A name is not that of a host.
    Unknown(HostId),
    /// A host that is named as lost responds.
    Responds(HostId),
    /// These hosts neither respond nor are named as lost.
    Unnamed(BTreeSet<HostId>),
    /// A host responds without a state, or with that of an unrelated store.
    Unclear(HostId),
    /// This survivor has a later log, or an equal log and a lower id.
    Behind(HostId),
}

impl Survey {
    fn states(&self) -> impl Iterator<Item = (&HostId, &MemberState)> {
        self.others.iter().filter_map(|(host, response)| match response {
            Response::State(state) => Some((host, state)),
            _ => None,
        })
    }

    /// The members of this host's store that respond, including its own.
    fn members(&self) -> impl Iterator<Item = (&HostId, &MemberState)> {
        let others = self.states().filter(|(_, state)| state.cluster == self.own.state.cluster);
        [(&self.own.host, &self.own.state)].into_iter().chain(others)
    }

    /// Decides with the hosts that the operator has `named` as lost. Without names, the result is only a preview.
    pub(crate) fn decide(&self, named: Option<&BTreeSet<HostId>>) -> Result<Decision, Refusal> {
        let verdicts = || self.states().map(|(_, state)| (state, self.own.verdict(&state.recoveries)));
        if let Some((_, Verdict::Removed(by))) = verdicts().find(|(_, verdict)| matches!(verdict, Verdict::Removed(_)))
        {
            return Err(Refusal::Removed(by.clone()));
        }
        let kept = verdicts().filter(|(_, verdict)| matches!(verdict, Verdict::Kept(_)));
        if let Some((state, _)) = kept.max_by_key(|(state, _)| state.recoveries.len()) {
            return Ok(Decision::Follow(state.recoveries.clone()));
        }
        if let (Some(named), Some(last)) = (named, self.own.state.recoveries.last())
            && named.iter().eq(last.lost.keys())
            && named.iter().all(|host| !self.others.contains_key(host))
        {
            return Ok(Decision::Resume);
        }
        if let Some((host, _)) = self.members().find(|(_, state)| state.has_leader) {
            return Err(Refusal::HasLeader(host.clone()));
        }
        let voting = self.members().map(|(host, _)| host).filter(|host| self.voters.contains(*host));
        let voting: BTreeSet<HostId> = voting.cloned().into_set();
        if voting.len() > self.voters.len() / 2 {
            return Err(Refusal::Majority(voting));
        }
        let unreachable = self.others.iter().filter(|(_, response)| matches!(response, Response::Unreachable(_)));
        let lost: BTreeSet<HostId> = unreachable.map(|(host, _)| host.clone()).into_set();
        named.map_or(Ok(()), |named| self.check_names(named, &lost))?;
        self.check_survivors()?;
        let kept = self.others.keys().filter(|host| !lost.contains(*host)).chain([&self.own.host]);
        Ok(Decision::Lead { kept: kept.cloned().into_set(), lost })
    }

    fn check_names(&self, named: &BTreeSet<HostId>, unreachable: &BTreeSet<HostId>) -> Result<(), Refusal> {
        match named.difference(unreachable).next() {
            Some(host) if *host == self.own.host => Err(Refusal::NamesOwnHost),
            Some(host) if self.others.contains_key(host) => Err(Refusal::Responds(host.clone())),
            Some(host) => Err(Refusal::Unknown(host.clone())),
            None if named != unreachable => Err(Refusal::Unnamed(unreachable - named)),
            None => Ok(()),
        }
    }

    fn check_survivors(&self) -> Result<(), Refusal> {
        let own = &self.own.state;
        // A survivor of an earlier recovery may not have followed yet.
        let is_related =
            |cluster| [0, own.cluster].contains(&cluster) || own.recoveries.iter().any(|ours| ours.from == cluster);
        let is_unclear = |response: &Response| match response {
            Response::Unreachable(_) => false,
            Response::Unresponsive => true,
            Response::State(state) => !is_related(state.cluster),
        };
        if let Some((host, _)) = self.others.iter().find(|(_, response)| is_unclear(response)) {
            return Err(Refusal::Unclear(host.clone()));
        }
        match self.members().max_by_key(|(host, state)| (state.position, std::cmp::Reverse(*host))) {
            Some((host, _)) if *host != self.own.host => Err(Refusal::Behind(host.clone())),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests;
