//! Cluster bootstrap: a member's first start, in which it finds its peers and its cluster.
//!
//! New members exchange their random ids. Once each has every id, they form a cluster with the same initial membership.
//! A member that finds a running cluster is either a late initial member or has lost its disk. In the second case its
//! new id is unknown to the cluster, so it joins as a learner and replaces its former identity. A member therefore
//! never votes again under an identity whose state it has lost.
//!
//! A member that has moved damaged data aside never forms a new cluster: all members may have found damage at once, and
//! would start an empty store.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use consensus_core::raft::{Member as Description, MemberId, MemberRole, Membership};
use os::signal::Shutdown;
use rpc::tls::Connector;
use rpc_server::accept::{Connections, Limit};

use crate::probe::PeerState;
use crate::transport::dial;
use crate::transport::frame::{self, Frame, PREFACE};

/// Timeout for one request.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Interval between polls of all peers.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Interval between log messages that name the missing peers.
const LOG_INTERVAL: Duration = Duration::from_secs(5);

/// TLS in both directions.
#[derive(Clone, Debug)]
pub(crate) struct PeerTls {
    pub(crate) server: Arc<rustls::ServerConfig>,
    pub(crate) client: Connector,
}

/// A member without a cluster.
#[derive(Debug)]
pub(crate) struct Joiner<'a> {
    pub(crate) id: MemberId,
    pub(crate) description: &'a Description,
    /// Whether it was in a cluster and has moved unreadable data aside.
    pub(crate) has_lost: bool,
}

/// The result of a bootstrap.
#[derive(Debug)]
pub(crate) struct Bootstrapped {
    pub(crate) cluster_id: u64,
    pub(crate) members: Membership,
}

trait Duplex: Read + Write {}
impl<T: Read + Write> Duplex for T {}

fn send(stream: &mut dyn Duplex, frame: &Frame) -> io::Result<()> {
    let mut bytes = Vec::new();
    frame::encode(frame, &mut bytes);
    stream.write_all(&bytes)?;
    stream.flush()
}

fn hear(stream: &mut dyn Duplex, input: &mut Vec<u8>) -> io::Result<Frame> {
    let mut chunk = [0; 4096];
    loop {
        match frame::decode(input).map_err(io::Error::other)? {
            Some((frame, length)) => {
                input.drain(..length);
                return Ok(frame);
            }
            None => match stream.read(&mut chunk)? {
                0 => return Err(ErrorKind::UnexpectedEof.into()),
                got => input.extend_from_slice(&chunk[..got]),
            },
        }
    }
}

/// Send one request to the member at `address`.
fn ask(address: &str, tls: Option<&PeerTls>, question: &Frame) -> io::Result<Frame> {
    let (socket, session) = dial(address, tls.map(|tls| &tls.client))?;
    exchange(socket, session, question)
}

/// Send one request on a new connection, and read the response.
pub(crate) fn exchange(
    socket: TcpStream,
    session: Option<rustls::ClientConnection>,
    question: &Frame,
) -> io::Result<Frame> {
    socket.set_read_timeout(Some(ANSWER_TIMEOUT))?;
    socket.set_write_timeout(Some(ANSWER_TIMEOUT))?;
    let mut stream: Box<dyn Duplex> = match session {
        None => Box::new(socket),
        Some(session) => Box::new(rustls::StreamOwned::new(session, socket)),
    };
    stream.write_all(PREFACE)?;
    send(&mut *stream, question)?;
    hear(&mut *stream, &mut Vec::new())
}

/// Serve other members' queries, one at a time, until `done`.
fn answer_others(listener: &TcpListener, tls: Option<&PeerTls>, here: &Frame, done: &Shutdown) {
    Connections::new("store-query", Limit::Queue(1)).accept(listener, done, |(socket, _)| {
        let tls = tls.cloned();
        let here = here.clone();
        Some(move || answer_one(socket, tls.as_ref(), &here))
    });
}

fn answer_one(socket: TcpStream, tls: Option<&PeerTls>, here: &Frame) -> io::Result<()> {
    socket.set_read_timeout(Some(ANSWER_TIMEOUT / 4))?;
    socket.set_write_timeout(Some(ANSWER_TIMEOUT / 4))?;
    let mut stream: Box<dyn Duplex> = match tls {
        None => Box::new(socket),
        Some(tls) => {
            let session = rustls::ServerConnection::new(Arc::clone(&tls.server)).map_err(io::Error::other)?;
            Box::new(rustls::StreamOwned::new(session, socket))
        }
    };
    let mut preface = [0; PREFACE.len()];
    stream.read_exact(&mut preface)?;
    if preface != *PREFACE {
        return Err(ErrorKind::InvalidData.into());
    }
    match hear(&mut *stream, &mut Vec::new())? {
        Frame::Who { .. } => send(&mut *stream, here),
        Frame::Probe => send(&mut *stream, &Frame::State(PeerState::default())),
        // The peer retries any other request once this member has started.
        _ => send(&mut *stream, &Frame::Refused { why: "this member has not started yet".to_owned() }),
    }
}

/// Bootstrap with the peers at `addresses`. Gives up when `stop` returns true.
pub(crate) fn found(
    own: &Joiner<'_>,
    addresses: &[String],
    listener: &TcpListener,
    tls: Option<&PeerTls>,
    stop: &dyn Fn() -> bool,
) -> io::Result<Option<Bootstrapped>> {
    let members = Membership { members: [(own.id, own.description.clone())].into() };
    let here = match own.has_lost {
        false => Frame::Here { cluster_id: 0, id: own.id, members },
        true => {
            Frame::Refused { why: "this member has lost its data and is waiting for a member that has it".to_owned() }
        }
    };
    let done = Shutdown::new();
    let (shared_listener, shared, told, ended) = (listener.try_clone()?, tls.cloned(), here, done.clone());
    shared_listener.set_nonblocking(true)?;
    let answering =
        os::thread::spawn("store-founding", move || answer_others(&shared_listener, shared.as_ref(), &told, &ended))?;
    let bootstrapped = look(own, addresses, tls, stop);
    done.ask();
    let _ = answering.join();
    Ok(bootstrapped)
}

fn look(
    joiner: &Joiner<'_>,
    addresses: &[String],
    tls: Option<&PeerTls>,
    stop: &dyn Fn() -> bool,
) -> Option<Bootstrapped> {
    let Joiner { id, description: own, has_lost } = *joiner;
    let mut fresh: BTreeMap<&str, (MemberId, Description)> = BTreeMap::new();
    // Log at once if the first round does not find all peers.
    let mut log_at = os::clock::now();
    let mut is_known = false;
    while !stop() {
        let mut missing = Vec::new();
        for address in addresses {
            match ask(address, tls, &Frame::Who { id, member: own.clone() }) {
                Ok(Frame::Here { cluster_id: 0, id: other, members }) => {
                    if let Some(description) = members.members.into_values().next() {
                        fresh.insert(address, (other, description));
                    }
                }
                Ok(Frame::Here { cluster_id, members, .. }) if members.members.contains_key(&id) => {
                    return Some(Bootstrapped { cluster_id, members });
                }
                Ok(Frame::Here { cluster_id, .. }) => {
                    is_known = true;
                    let question = Frame::Join { cluster_id, id, member: own.clone() };
                    match ask(address, tls, &question) {
                        Ok(Frame::Joined { members }) if members.members.contains_key(&id) => {
                            return Some(Bootstrapped { cluster_id, members });
                        }
                        // The former identity was removed; the next attempt adds the new one.
                        Ok(Frame::Joined { .. }) => {}
                        Ok(Frame::Refused { why }) => {
                            missing.push(format!("{address} (has not accepted the join yet: {why})"))
                        }
                        answer => log::debug!(address:% = address, answer:? = answer; "join not accepted yet"),
                    }
                }
                Ok(Frame::Refused { why }) => missing.push(format!("{address} ({why})")),
                Ok(other) => log::debug!(address:% = address, answer:? = other; "unexpected response"),
                Err(error) => missing.push(format!("{address} ({error})")),
            }
        }
        if missing.is_empty() && fresh.len() == addresses.len() && !has_lost {
            return Some(all_of((id, own), fresh));
        }
        if os::clock::now() >= log_at {
            log_at = os::clock::now().after(LOG_INTERVAL);
            if has_lost {
                log::warn!(
                    missing:% = missing.join(", ");
                    "this member's unreadable data is in damaged/; waiting for a member that has the data. If \
                     none has it, restore a backup, or remove damaged/ on all members to start with an empty \
                     store"
                );
            } else if is_known {
                log::info!(
                    missing:% = missing.join(", ");
                    "this member is waiting to join a cluster, which needs a majority of its voters. If they are \
                     permanently lost, run `slipway host recover` on a host that has the data. For a standalone \
                     store, restore a snapshot of a remaining member, and start the others with empty directories"
                );
            } else {
                log::info!(missing:% = missing.join(", "); "the first start of a cluster waits for all its members");
            }
        }
        os::clock::pause(POLL_INTERVAL);
    }
    None
}

/// The new cluster of these members. Every member computes the same result.
fn all_of((id, own): (MemberId, &Description), others: BTreeMap<&str, (MemberId, Description)>) -> Bootstrapped {
    let voter = |description: Description| Description { role: MemberRole::Voter, ..description };
    let mut members: BTreeMap<MemberId, Description> =
        others.into_values().map(|(id, description)| (id, voter(description))).collect();
    members.insert(id, voter(own.clone()));
    // Any function of the ids that no other cluster is likely to share, positive as a signed number.
    let mixed = members.keys().fold(0_u64, |mix, id| stdx::Rng::new(mix ^ id.0).next_u64());
    Bootstrapped { cluster_id: (mixed >> 1).max(1), members: Membership { members } }
}
