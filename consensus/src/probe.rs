//! Requests the state of another member. This needs neither a quorum nor membership in that member's cluster.

use std::io::{self, ErrorKind};

use rpc::tls::Connector;
use rpc_server::gateway::Caller;

use crate::bootstrap::exchange;
use crate::transport::dial;
use crate::transport::frame::Frame;

/// The state that a member reports to a probe.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerState {
    /// Its cluster; 0 if it has no data and is waiting to join one.
    pub cluster_id: u64,
    /// The term of its last log entry.
    pub last_term: u64,
    /// The index of its last log entry.
    pub last_index: u64,
    /// Whether it knows a leader.
    pub has_leader: bool,
    /// Its [`Options::announcement`](crate::Options::announcement).
    pub announcement: Vec<u8>,
}

/// The result of a probe.
#[derive(Debug)]
pub enum Probed {
    /// The expected member does not listen at the address, or cannot be reached.
    Unreachable(io::Error),
    /// A member listens, but is stalled or of a version without probes.
    Unresponsive,
    /// The member's state.
    State(PeerState),
}

/// Probe the member at `address`. With TLS, `is_expected` verifies the identity in its certificate.
pub fn probe(address: &str, tls: Option<&Connector>, is_expected: &dyn Fn(&Caller<'_>) -> bool) -> Probed {
    let (socket, session) = match dial(address, tls) {
        Ok(connection) => connection,
        // The connection was accepted, and the handshake timed out.
        Err(error) if error.kind() == ErrorKind::WouldBlock => return Probed::Unresponsive,
        Err(error) => return Probed::Unreachable(error),
    };
    if session.as_ref().is_some_and(|session| !is_expected(&Caller::with(session.peer_certificates()))) {
        return Probed::Unreachable(io::Error::other("a different host has its address"));
    }
    match exchange(socket, session, &Frame::Probe) {
        Ok(Frame::State(state)) => Probed::State(state),
        _ => Probed::Unresponsive,
    }
}
