//! Authorization of peers and clients, by callbacks from the embedding program.

use std::fmt;
use std::sync::Arc;

use consensus_core::store::command::{Command, KeyRange, Op, RangeEnd, Txn};
use consensus_core::store::lease::LeaseId;
use rpc_server::gateway::Caller;
use store_client::wire::WatchCreate;

use crate::member::ClientRequest;
use crate::serve::key_range;
use crate::serve::rpc::Call;

/// The key prefixes that a client may read and write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Permissions {
    /// Prefixes that the client may read.
    pub readable: &'static [&'static str],
    /// Prefixes that the client may read and write.
    pub writable: &'static [&'static str],
    /// A tag in the ids of the client's leases, so that it cannot renew or revoke other clients' leases. Must not be 0,
    /// the tag of unrestricted clients.
    pub leases: u8,
}

type ClientAuthorizerFn = dyn Fn(Option<i32>) -> Option<Permissions> + Send + Sync;
type PeerAuthorizerFn = dyn Fn(&Caller<'_>, &[&str]) -> bool + Send + Sync;

/// Maps the process that connected to a unix socket to its permissions. `None` means unrestricted.
#[derive(Clone)]
pub struct ClientAuthorizer(Arc<ClientAuthorizerFn>);

/// Decides whether a peer may connect, given its certificate and the names of all members.
#[derive(Clone)]
pub struct PeerAuthorizer(Arc<PeerAuthorizerFn>);

impl ClientAuthorizer {
    /// See [`ClientAuthorizer`]. Called for each connection, on the member's own thread: it must be quick.
    #[must_use]
    pub fn new(authorizer: impl Fn(Option<i32>) -> Option<Permissions> + Send + Sync + 'static) -> ClientAuthorizer {
        ClientAuthorizer(Arc::new(authorizer))
    }

    pub(crate) fn permissions(&self, pid: Option<i32>) -> Option<Permissions> {
        (self.0)(pid)
    }
}

impl PeerAuthorizer {
    /// See [`PeerAuthorizer`]. Called for each connection, on the member's own thread: it must be quick.
    #[must_use]
    pub fn new(admits: impl Fn(&Caller<'_>, &[&str]) -> bool + Send + Sync + 'static) -> PeerAuthorizer {
        PeerAuthorizer(Arc::new(admits))
    }

    pub(crate) fn admits(&self, caller: &Caller<'_>, members: &[&str]) -> bool {
        (self.0)(caller, members)
    }
}

impl fmt::Debug for ClientAuthorizer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClientAuthorizer")
    }
}

impl fmt::Debug for PeerAuthorizer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PeerAuthorizer")
    }
}

impl Permissions {
    fn may_read(&self, range: &KeyRange) -> bool {
        self.readable.iter().chain(self.writable).any(|prefix| covers(prefix, range))
    }

    fn may_write(&self, range: &KeyRange) -> bool {
        self.writable.iter().any(|prefix| covers(prefix, range))
    }

    fn allow_txn(&self, txn: &Txn) -> bool {
        let allowed = |op: &Op| match op {
            Op::Range(query) => self.may_read(&query.range),
            Op::Put(put) => self.may_write(&KeyRange::single(&put.key)),
            Op::Delete(delete) => self.may_write(&delete.range),
            Op::Txn(inner) => self.allow_txn(inner),
        };
        txn.compare.iter().all(|compare| self.may_read(&compare.range))
            && txn.success.iter().chain(&txn.failure).all(allowed)
    }

    /// Whether the client may make a call. A lease that it requests gets its tag.
    pub(crate) fn admit(&self, call: &mut Call) -> bool {
        match call {
            Call::ClientRequest(ClientRequest::Write(Command::Grant { id, .. }), _) => {
                *id = marked(*id, self.leases);
                true
            }
            Call::ClientRequest(ask, _) => self.allow(ask),
            Call::Watch(create) => self.allow_watch(create),
            Call::Snapshot => false,
            Call::Authenticate { .. } | Call::Nothing => true,
        }
    }

    fn allow(&self, ask: &ClientRequest) -> bool {
        match ask {
            ClientRequest::Range(query, _) => self.may_read(&query.range),
            ClientRequest::ReadTxn(txn) | ClientRequest::Write(Command::Txn(txn)) => self.allow_txn(txn),
            ClientRequest::Write(Command::Put(put)) => self.may_write(&KeyRange::single(&put.key)),
            ClientRequest::Write(Command::Delete(delete)) => self.may_write(&delete.range),
            ClientRequest::Write(Command::Grant { .. }) => true,
            ClientRequest::Write(Command::Revoke { id })
            | ClientRequest::KeepAlive(id)
            | ClientRequest::TimeToLive(id) => mark_of(*id) == self.leases,
            ClientRequest::Status | ClientRequest::Members => true,
            ClientRequest::Write(Command::Compact { .. })
            | ClientRequest::Leases
            | ClientRequest::Lead(_)
            | ClientRequest::Watch { .. } => false,
        }
    }

    fn allow_watch(&self, create: &WatchCreate) -> bool {
        self.may_read(&key_range(create.key.clone(), create.range_end.clone()))
    }
}

/// The owner tag in a lease id.
fn mark_of(id: LeaseId) -> u8 {
    id.to_le_bytes()[0]
}

/// The lease id with its owner tag set to `mark`.
pub(crate) fn marked(id: LeaseId, mark: u8) -> LeaseId {
    let mut bytes = id.to_le_bytes();
    bytes[0] = mark;
    LeaseId::from_le_bytes(bytes)
}

/// Whether every key of the range starts with `prefix`.
fn covers(prefix: &str, range: &KeyRange) -> bool {
    let all = KeyRange::prefix(prefix.as_bytes());
    all.contains(&range.start)
        && match (&range.end, &all.end) {
            (RangeEnd::Single, _) | (_, RangeEnd::Open) => true,
            (RangeEnd::Before(end), RangeEnd::Before(last)) => end <= last,
            (RangeEnd::Open, _) | (_, RangeEnd::Single) => false,
        }
}

#[cfg(test)]
mod tests {
    use consensus_core::store::command::{Delete, Put, RangeQuery};

    use super::*;
    use crate::member::Freshness;

    const PERMISSIONS: Permissions = Permissions { readable: &["routes/"], writable: &["cell/a/", "own"], leases: 3 };

    fn put(key: &str) -> Put {
        let key = key.as_bytes().into();
        Put { key, value: [].into(), lease: 0, prev_kv: false, ignore_value: false, ignore_lease: false }
    }

    fn range(range: KeyRange) -> ClientRequest {
        ClientRequest::Range(RangeQuery::all(range), Freshness::Local)
    }

    #[test]
    fn permissions_end_where_their_prefix_does() {
        let before = |start: &str, end: &str| KeyRange {
            start: start.as_bytes().into(),
            end: RangeEnd::Before(end.as_bytes().into()),
        };
        for seen in [KeyRange::prefix(b"routes/"), KeyRange::single(b"routes/x"), before("cell/a/1", "cell/a/2")] {
            assert!(PERMISSIONS.allow(&range(seen.clone())), "{seen:?}");
        }
        let open = KeyRange { start: b"routes/".as_slice().into(), end: RangeEnd::Open };
        for hidden in
            [KeyRange::prefix(b"route"), KeyRange::single(b"trust/authority"), before("cell/a/", "cell/b"), open]
        {
            assert!(!PERMISSIONS.allow(&range(hidden.clone())), "{hidden:?}");
        }
    }

    #[test]
    fn transaction_may_do_what_each_of_its_parts_may() {
        let txn = |ops: Vec<Op>| ClientRequest::Write(Command::Txn(Txn { success: ops, ..Txn::default() }));
        let delete = |prefix: &[u8]| Op::Delete(Delete { range: KeyRange::prefix(prefix), prev_kv: false });
        assert!(PERMISSIONS.allow(&txn(vec![Op::Put(put("cell/a/x")), delete(b"own")])));
        assert!(!PERMISSIONS.allow(&txn(vec![Op::Put(put("cell/a/x")), delete(b"routes/")])));
        let inner = Txn { failure: vec![Op::Put(put("trust/x"))], ..Txn::default() };
        assert!(!PERMISSIONS.allow(&txn(vec![Op::Txn(inner)])));
        assert!(
            PERMISSIONS.allow(&ClientRequest::Write(Command::Put(put("own"))))
                && !PERMISSIONS.allow(&ClientRequest::Leases)
        );
    }

    #[test]
    fn lease_is_kept_and_ended_by_who_has_it() {
        let own = marked(0x1234_5678, PERMISSIONS.leases);
        assert_eq!(own, 0x1234_5603);
        assert!(
            PERMISSIONS.allow(&ClientRequest::KeepAlive(own))
                && !PERMISSIONS.allow(&ClientRequest::Write(Command::Revoke { id: marked(own, 0) }))
        );
    }
}
