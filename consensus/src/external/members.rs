//! The members of an external etcd: the one in use, the connections to each, and the findings of their last checks.

use std::collections::BTreeMap;
use std::io;
use std::net::Shutdown as Side;
use std::os::unix::net::UnixStream;
use std::sync::{Mutex, MutexGuard, PoisonError, mpsc};
use std::time::Duration;

use rpc::remote::Remote;
use store_client::maintenance::{ExternalStore, MemberInfo, MemberList};

/// Consecutive checks without a response after which a member's connections are closed. One may be the fault of a busy host.
pub(super) const SILENCES_MAX: u32 = 2;

#[derive(Debug)]
pub(super) struct Members {
    /// One for each configured address.
    pub(super) remotes: Vec<Remote>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
pub(super) struct State {
    /// The index of the member that gets new requests.
    pub(super) current: usize,
    /// See [`ExternalStore::quota_bytes`].
    pub(super) quota_bytes: u64,
    /// The reason for which each failing member failed its last check.
    pub(super) failing: BTreeMap<usize, String>,
    /// The members that did not respond to that check at all, with the number of such checks in a row.
    pub(super) silences: BTreeMap<usize, u32>,
    /// The last list that a member has given.
    pub(super) list: Option<MemberList>,
    /// The open connections by serial number, each with its member.
    open: BTreeMap<u64, (usize, UnixStream)>,
    serial: u64,
}

/// A connection's entry among the open ones.
#[derive(Debug)]
pub(super) struct Registration<'a> {
    members: &'a Members,
    serial: u64,
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        if let Some((_, stream)) = self.members.state().open.remove(&self.serial) {
            let _ = stream.shutdown(Side::Both);
        }
    }
}

impl Members {
    pub(super) fn new(remote: &Remote) -> Members {
        Members { remotes: remote.each(), state: Mutex::default() }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Connect to a member, within `timeout` if there is one.
    pub(super) fn connect(
        &self,
        member: usize,
        timeout: Option<Duration>,
    ) -> io::Result<(UnixStream, Registration<'_>)> {
        let remote = &self.remotes[member];
        let stream = match timeout {
            Some(timeout) => connect_within(remote.clone(), timeout)?,
            None => remote.connect()?,
        };
        let mut state = self.state();
        state.serial += 1;
        let serial = state.serial;
        state.open.insert(serial, (member, stream.try_clone()?));
        Ok((stream, Registration { members: self, serial }))
    }

    /// Go on to the next member, unless another thread has left this one already. Those that respond come first.
    pub(super) fn leave(&self, member: usize) {
        let mut state = self.state();
        if state.current == member {
            let count = self.remotes.len();
            let others = (1..count).map(|step| (member + step) % count);
            let rank = |other: &usize| (state.silences.get(other).copied(), state.failing.contains_key(other));
            state.current = others.min_by_key(rank).unwrap_or(member);
        }
    }

    /// End the connections to a member. Their watches would otherwise wait for a dead machine.
    pub(super) fn disconnect(&self, member: usize) {
        for (_, stream) in self.state().open.values().filter(|(to, _)| *to == member) {
            let _ = stream.shutdown(Side::Both);
        }
    }

    /// Whether a member has connections.
    pub(super) fn is_connected(&self, member: usize) -> bool {
        self.state().open.values().any(|(to, _)| *to == member)
    }

    /// Whether no member has responded to its last checks.
    pub(super) fn are_silent(&self) -> bool {
        self.state().silences.values().filter(|count| **count >= SILENCES_MAX).count() == self.remotes.len()
    }

    /// The last list of members, or else their addresses.
    pub(super) fn known(&self) -> MemberList {
        let named = |remote: &Remote| MemberInfo { name: remote.addresses(), ..MemberInfo::default() };
        let listed = self.state().list.clone();
        listed.unwrap_or_else(|| MemberList {
            members: self.remotes.iter().map(named).collect(),
            ..MemberList::default()
        })
    }

    /// The findings of the checks, without those that only a status has.
    pub(super) fn findings(&self) -> ExternalStore {
        let state = self.state();
        let failing = state.failing.iter().map(|(member, reason)| (self.remotes[*member].addresses(), reason.clone()));
        ExternalStore { quota_bytes: state.quota_bytes, failing: failing.collect(), ..ExternalStore::default() }
    }
}

/// A handshake with a frozen member, or a login that it should commit, outlasts a lease. The attempt goes on after the timeout, so
/// that a login which is only slow still leaves its token for the next connection.
fn connect_within(remote: Remote, timeout: Duration) -> io::Result<UnixStream> {
    let (tell, result) = mpsc::sync_channel(1);
    os::thread::spawn("store-connect", move || drop(tell.send(remote.connect())))?;
    result.recv_timeout(timeout).map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?
}
