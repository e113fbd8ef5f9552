//! Connections between members. A member sends on those that it has opened, and receives on its peers'. A voter opens one
//! to every peer, and a learner only to those that may lead, so that their number grows with the cluster and not with its square.
//!
//! A member that has just joined, or was offline for long, may not know its leader's address or identity yet. It
//! replies on the incoming connection.
//!
//! Messages may be lost with a connection, but are never duplicated or reordered. Connecting blocks, so a separate
//! thread does it.

pub(crate) mod frame;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use consensus_core::raft::{MemberId, Membership};
use mio::{Registry, Token};
use rpc::tls::Connector;
use slab::Slab;
use stdx::{Instant, IntoTree as _};

use self::frame::{Frame, PREFACE};
use crate::limits::PEER_BACKLOG_BYTES_MAX;
use crate::member::{LeaderRequest, PeerMessage};
use crate::permissions::PeerAuthorizer;
use crate::stream::{Got, Stream};
use crate::wal::Identity;

/// How long connecting may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The time between the first two tries.
const RETRY_MIN: Duration = Duration::from_millis(20);

/// The longest time between two.
const RETRY_MAX: Duration = Duration::from_millis(500);

/// Clock skew in milliseconds above which a warning is logged. Certificates and logs depend on clocks; the store does
/// not.
const CLOCK_DIFFERENCE: u64 = 5_000;

/// The learners that other learners connect to. They are promoted first, so a member whose voters have all been replaced can
/// still ask somebody whether it belongs to the cluster.
const NEXT_VOTERS: usize = 4;

/// A connection that a thread has made.
pub(crate) type Dialed = io::Result<(TcpStream, Option<rustls::ClientConnection>)>;

#[derive(Debug)]
enum State {
    Away { retry_at: Instant },
    Dialing,
    Up(Box<Stream>),
}

/// The outgoing connection to one member.
#[derive(Debug)]
struct Link {
    address: String,
    state: State,
    /// Consecutive attempts that failed, or whose connection closed at once.
    failures: u32,
    /// Whether the last attempt was refused.
    is_refused: bool,
    /// Its place among the poll's tokens, new for each connection.
    serial: usize,
    up_at: Instant,
    input: Vec<u8>,
}

impl Link {
    /// Schedule a reconnect, with backoff for a peer that closes each connection at once.
    fn lost(&mut self, now: Instant) {
        if matches!(self.state, State::Up(_)) && now.since(self.up_at) > RETRY_MAX {
            (self.state, self.failures) = (State::Away { retry_at: now }, 0);
            return;
        }
        let wait = (RETRY_MIN * (1 << self.failures.min(5))).min(RETRY_MAX);
        self.state = State::Away { retry_at: now.after(wait) };
        self.failures += 1;
    }
}

/// A connection of another member.
#[derive(Debug)]
pub(crate) struct Incoming {
    stream: Stream,
    input: Vec<u8>,
    greeted: bool,
    from: Option<MemberId>,
    /// Whether the peer has a valid certificate but is not authorized. It may only probe and request the
    /// membership, to learn that it is not in it.
    is_unauthorized: bool,
}

/// All connections to and from peers.
#[derive(Debug)]
pub(crate) struct Peers {
    identity: Identity,
    /// The other members.
    members: BTreeSet<MemberId>,
    links: BTreeMap<MemberId, Link>,
    /// The member of each link that is up, by the link's serial number.
    by_serial: BTreeMap<usize, MemberId>,
    /// The earliest time at which a link is to be dialed.
    dial_at: Option<Instant>,
    incoming: Slab<Incoming>,
    /// The connections with something to write.
    unflushed: (BTreeSet<MemberId>, BTreeSet<usize>),
    next_serial: usize,
    peer_authorizer: Option<PeerAuthorizer>,
    /// The members' names.
    names: Vec<String>,
    /// The last peer error that was logged.
    told: Option<String>,
    /// Buffers for sending and reading.
    out: Vec<u8>,
    scratch: Vec<u8>,
}

/// A peer to connect to.
#[derive(Debug)]
pub(crate) struct Dial {
    pub(crate) to: MemberId,
    pub(crate) address: String,
}

impl Peers {
    pub(crate) fn new(identity: Identity, peer_authorizer: Option<PeerAuthorizer>) -> Peers {
        Peers {
            identity,
            peer_authorizer,
            names: Vec::new(),
            members: BTreeSet::new(),
            links: BTreeMap::new(),
            by_serial: BTreeMap::new(),
            dial_at: None,
            unflushed: Default::default(),
            incoming: Slab::new(),
            next_serial: 0,
            told: None,
            out: Vec::new(),
            scratch: Vec::new(),
        }
    }

    /// Follow a change of the membership. Members that appear only in `told` are admitted
    /// too: an old log holds an old membership, which would lock out a leader that joined later.
    pub(crate) fn set_members(&mut self, now: Instant, members: &Membership, told: &Membership) {
        if self.peer_authorizer.is_some() {
            let all = members.members.values().chain(told.members.values());
            self.names = all.map(|member| member.name.clone()).collect();
        }
        let own = MemberId(self.identity.member_id);
        self.members = members.members.keys().copied().filter(|id| *id != own).into_set();
        let wanted = dialed_by(own, members);
        self.links.retain(|id, _| wanted.contains(id));
        self.by_serial.retain(|_, id| wanted.contains(id));
        for (id, member) in members.members.iter().filter(|(id, _)| wanted.contains(id)) {
            let Some(address) = member.peer_urls.first() else { continue };
            let address = address.rsplit_once("://").map_or(address.as_str(), |(_, address)| address);
            let away = || State::Away { retry_at: now };
            let link = self.links.entry(*id).or_insert_with(|| Link {
                address: address.to_owned(),
                state: away(),
                failures: 0,
                is_refused: false,
                serial: 0,
                up_at: now,
                input: Vec::new(),
            });
            if link.address != address {
                address.clone_into(&mut link.address);
                link.state = away();
            }
        }
        self.plan_dials();
    }

    /// The peers to connect to now.
    pub(crate) fn due(&mut self, now: Instant) -> Vec<Dial> {
        if self.dial_at.is_none_or(|at| at > now) {
            return Vec::new();
        }
        let is_due = |link: &Link| matches!(link.state, State::Away { retry_at } if retry_at <= now);
        let start = |(id, link): (&MemberId, &mut Link)| {
            link.state = State::Dialing;
            Dial { to: *id, address: link.address.clone() }
        };
        let due = self.links.iter_mut().filter(|(_, link)| is_due(link)).map(start).collect();
        self.plan_dials();
        due
    }

    fn plan_dials(&mut self) {
        let due = self.links.values().filter_map(|link| match link.state {
            State::Away { retry_at } => Some(retry_at),
            _ => None,
        });
        self.dial_at = due.min();
    }

    fn lose(&mut self, now: Instant, member: MemberId) {
        if let Some(link) = self.links.get_mut(&member) {
            link.lost(now);
            self.plan_dials();
        }
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.dial_at
    }

    /// Handle the result of a connection attempt. Returns true if the peer has stopped listening. An exiting process
    /// may still accept one connection after it has closed the others.
    pub(crate) fn dialed(
        &mut self,
        now: Instant,
        to: MemberId,
        dialed: Dialed,
        registry: &Registry,
        token: impl Fn(usize) -> Token,
    ) -> bool {
        let Some(link) = self.links.get_mut(&to) else { return false };
        let hello = Frame::Hello {
            cluster_id: self.identity.cluster_id,
            from: MemberId(self.identity.member_id),
            to,
            unix_millis: os::clock::wall().unix_millis(),
        };
        self.next_serial += 1;
        self.by_serial.remove(&std::mem::replace(&mut link.serial, self.next_serial));
        self.by_serial.insert(link.serial, to);
        let up = dialed.and_then(|(socket, tls)| {
            let mut stream = Stream::tcp(socket, tls.map(Into::into))?;
            stream.set_user_timeout()?;
            stream.register(registry, token(link.serial))?;
            let mut bytes = PREFACE.to_vec();
            frame::encode(&hello, &mut bytes);
            stream.send(&bytes)?;
            Ok(stream)
        });
        match up {
            Ok(stream) => {
                log::debug!(peer:% = to, address:% = link.address; "connected to a member of the store");
                (link.state, link.up_at) = (State::Up(Box::new(stream)), now);
                link.is_refused = false;
                link.input.clear();
                false
            }
            Err(error) => {
                log::debug!(peer:% = to, address:% = link.address, error:% = error; "failed to connect to a member of the store");
                let is_refused = error.kind() == ErrorKind::ConnectionRefused;
                let was_refused = std::mem::replace(&mut link.is_refused, is_refused);
                self.lose(now, to);
                is_refused && !was_refused
            }
        }
    }

    /// Queue a message for the next flush, or drop it. The sender detects the loss.
    pub(crate) fn send(&mut self, now: Instant, to: MemberId, frame: &Frame) {
        self.out.clear();
        frame::encode(frame, &mut self.out);
        let out = &self.out;
        let takes = |stream: &mut Stream| stream.backlog() <= PEER_BACKLOG_BYTES_MAX && stream.queue(out).is_ok();
        if let Some(link) = self.links.get_mut(&to)
            && let State::Up(stream) = &mut link.state
        {
            self.unflushed.0.insert(to);
            if !takes(stream) {
                log::warn!(peer:% = to; "a member is not reading; closing its connection");
                self.lose(now, to);
            }
        } else if let Some((key, theirs)) = self.incoming.iter_mut().find(|(_, theirs)| theirs.from == Some(to)) {
            self.unflushed.1.insert(key);
            if !takes(&mut theirs.stream) {
                self.incoming.remove(key);
            }
        }
    }

    /// Send the queued messages. The rest of one that does not fit follows when its connection is ready.
    pub(crate) fn flush(&mut self, now: Instant) {
        while let Some(member) = self.unflushed.0.pop_first() {
            if let Some(Link { state: State::Up(stream), .. }) = self.links.get_mut(&member)
                && stream.flush().is_err()
            {
                self.lose(now, member);
            }
        }
        while let Some(key) = self.unflushed.1.pop_first() {
            if self.incoming.get_mut(key).is_some_and(|theirs| theirs.stream.flush().is_err()) {
                self.incoming.remove(key);
            }
        }
    }

    /// Handle readiness of an outgoing connection: a reply from a peer without its own connection, writability, or a
    /// close.
    pub(crate) fn link_ready(&mut self, now: Instant, serial: usize, frames: &mut Vec<Frame>) {
        let Some(&member) = self.by_serial.get(&serial) else { return };
        let Some(link) = self.links.get_mut(&member) else { return };
        let State::Up(stream) = &mut link.state else { return };
        let got = loop {
            match stream.read(&mut link.input, &mut self.scratch) {
                Ok(Got::Some) => {}
                got => break got,
            }
        };
        let heard = take_messages(&mut link.input, frames);
        if heard.is_err() || !matches!(got, Ok(Got::All)) || stream.flush().is_err() {
            self.lose(now, member);
        }
    }

    /// A member has connected.
    pub(crate) fn accept(
        &mut self,
        mut stream: Stream,
        registry: &Registry,
        token: impl Fn(usize) -> Token,
    ) -> io::Result<()> {
        stream.set_user_timeout()?;
        let place = self.incoming.vacant_entry();
        stream.register(registry, token(place.key()))?;
        place.insert(Incoming { stream, input: Vec::new(), greeted: false, from: None, is_unauthorized: false });
        Ok(())
    }

    /// Read the frames from an incoming connection, and close it if it has ended.
    pub(crate) fn incoming_ready(&mut self, key: usize, frames: &mut Vec<Frame>) {
        let Some(incoming) = self.incoming.get_mut(key) else { return };
        let got = loop {
            match incoming.stream.read(&mut incoming.input, &mut self.scratch) {
                Ok(Got::Some) => {}
                got => break got,
            }
        };
        self.unflushed.1.insert(key);
        let known = incoming.from;
        // A peer that is not a current member is authorized again on each input.
        let is_member = incoming.from.is_some_and(|from| self.members.contains(&from));
        if !is_member && !incoming.input.is_empty() {
            let names: Vec<&str> = self.names.iter().map(String::as_str).collect();
            let admits = |peer_authorizer: &PeerAuthorizer| peer_authorizer.admits(&incoming.stream.caller(), &names);
            incoming.is_unauthorized =
                self.peer_authorizer.as_ref().is_some_and(|peer_authorizer| !admits(peer_authorizer));
        }
        let members = &self.members;
        let taken = incoming.take(&self.identity, |id| members.contains(&id), frames);
        let from = incoming.from;
        if let Err(error) = &taken
            && self.told.as_ref() != Some(error)
        {
            log::warn!(error:% = error; "closed a member's connection; repeats of this error are not logged");
            self.told = Some(error.clone());
        }
        if taken.is_err() || !matches!(got, Ok(Got::All)) {
            self.incoming.remove(key);
        } else if from != known {
            // A peer has only one connection to this member, so its earlier ones are finished.
            self.incoming.retain(|other, theirs| other == key || theirs.from != from);
        }
    }

    /// Answer on a connection of a member.
    pub(crate) fn reply(&mut self, key: usize, frame: &Frame) {
        let Some(incoming) = self.incoming.get_mut(key) else { return };
        let mut bytes = Vec::new();
        frame::encode(frame, &mut bytes);
        if incoming.stream.send(&bytes).is_err() {
            self.incoming.remove(key);
        }
    }
}

impl Incoming {
    fn take(
        &mut self,
        own: &Identity,
        is_member: impl Fn(MemberId) -> bool,
        frames: &mut Vec<Frame>,
    ) -> Result<(), String> {
        let mut start = 0;
        if !self.greeted {
            match frame::preface(&self.input).map_err(|error| error.to_string())? {
                None => return Ok(()),
                Some(length) => start = length,
            }
            self.greeted = true;
        }
        while let Some((frame, length)) = frame::decode(&self.input[start..]).map_err(|error| error.to_string())? {
            start += length;
            let is_fit = match &frame {
                Frame::Hello { from, .. } => from.0 != own.member_id && !is_member(*from),
                Frame::Message(PeerMessage::Request { from, ask: LeaderRequest::Members, .. }) => {
                    self.from == Some(*from)
                }
                Frame::Probe => true,
                _ => false,
            };
            if self.is_unauthorized && !is_fit {
                return Err("its certificate belongs to no host of the cluster".to_owned());
            }
            match &frame {
                Frame::Hello { cluster_id, from, to, unix_millis } => {
                    if (*cluster_id, to.0) != (own.cluster_id, own.member_id) {
                        return Err(format!(
                            "it expects member {to} of cluster {cluster_id:x}; if it belongs to this cluster, it \
                             has the data of another cluster and must be started with an empty directory"
                        ));
                    }
                    let difference = unix_millis.abs_diff(os::clock::wall().unix_millis());
                    if difference > CLOCK_DIFFERENCE {
                        log::warn!(peer:% = from, seconds = difference / 1000; "the clocks of two members differ");
                    }
                    self.from = Some(*from);
                }
                Frame::Message(_) if self.from.is_none() => {
                    return Err("it sent a message before identifying itself".to_owned());
                }
                _ => frames.push(frame),
            }
        }
        self.input.drain(..start);
        Ok(())
    }
}

/// The members to which `own` keeps a connection.
fn dialed_by(own: MemberId, members: &Membership) -> BTreeSet<MemberId> {
    let (voters, learners): (Vec<_>, Vec<_>) = members.members.keys().copied().partition(|id| members.is_voter(*id));
    let most = if members.is_voter(own) { usize::MAX } else { NEXT_VOTERS };
    voters.into_iter().chain(learners.into_iter().take(most)).filter(|id| *id != own).into_set()
}

/// Decode the messages that a peer sent on this member's outgoing connection.
fn take_messages(input: &mut Vec<u8>, frames: &mut Vec<Frame>) -> Result<(), frame::FrameError> {
    let mut start = 0;
    while let Some((frame, length)) = frame::decode(&input[start..])? {
        start += length;
        if matches!(frame, Frame::Message(_)) {
            frames.push(frame);
        }
    }
    input.drain(..start);
    Ok(())
}

/// Connect to a member. This blocks, so it needs its own thread.
pub(crate) fn dial(address: &str, tls: Option<&Connector>) -> Dialed {
    let mut last = io::Error::new(ErrorKind::NotFound, "the address resolves to no host");
    for socket in address.to_socket_addrs()? {
        match TcpStream::connect_timeout(&socket, CONNECT_TIMEOUT) {
            Err(error) => last = error,
            Ok(mut stream) => {
                let Some(connector) = tls else { return Ok((stream, None)) };
                stream.set_read_timeout(Some(CONNECT_TIMEOUT))?;
                stream.set_write_timeout(Some(CONNECT_TIMEOUT))?;
                let mut session = connector.connect(address)?;
                while session.is_handshaking() {
                    session.complete_io(&mut stream)?;
                }
                return Ok((stream, Some(session)));
            }
        }
    }
    Err(last)
}

#[cfg(test)]
mod tests {
    use consensus_core::raft::{Member as Description, MemberRole};

    use super::*;

    /// Deliver one frame from a peer that has presented its certificate.
    fn hear(is_unauthorized: bool, said: &Frame) -> Result<usize, String> {
        let (near, _far) = std::os::unix::net::UnixStream::pair().unwrap();
        let mut input = PREFACE.to_vec();
        frame::encode(said, &mut input);
        let stream = Stream::unix(near).unwrap();
        let mut peer = Incoming { stream, input, greeted: false, from: None, is_unauthorized };
        let mut frames = Vec::new();
        let own = Identity { cluster_id: 7, member_id: 1 };
        peer.take(&own, |id| id == MemberId(2), &mut frames).map(|()| frames.len())
    }

    #[test]
    fn learner_dials_a_fixed_number_of_members_and_a_voter_all() {
        let member = |number| {
            let role = if number > 95 { MemberRole::Voter } else { MemberRole::Learner };
            (
                MemberId(number),
                Description { role, name: String::new(), peer_urls: Vec::new(), client_urls: Vec::new() },
            )
        };
        let members = Membership { members: (1..=100).map(member).collect() };
        let dialed = |own| Vec::from_iter(dialed_by(MemberId(own), &members).into_iter().map(|id| id.0));
        assert_eq!(dialed(50), [1, 2, 3, 4, 96, 97, 98, 99, 100]);
        assert_eq!(dialed(100), Vec::from_iter(1..100));
    }

    #[test]
    fn unauthorized_peer_cannot_join_or_pose_as_a_member() {
        let hello = |from| Frame::Hello { cluster_id: 7, from: MemberId(from), to: MemberId(1), unix_millis: 0 };
        let member = Description {
            role: MemberRole::Learner,
            name: "gone".into(),
            peer_urls: Vec::new(),
            client_urls: Vec::new(),
        };
        let who = Frame::Who { id: MemberId(3), member: member.clone() };
        let join = Frame::Join { cluster_id: 7, id: MemberId(3), member };
        for frame in [&who, &join] {
            assert_eq!(hear(false, frame), Ok(1));
            assert!(hear(true, frame).is_err());
        }
        // A former member may connect to learn of its removal.
        assert_eq!(hear(true, &hello(3)), Ok(0));
        assert_eq!(hear(true, &Frame::Probe), Ok(1));
        assert!(hear(true, &hello(2)).is_err() && hear(true, &hello(1)).is_err() && hear(false, &hello(2)).is_ok());
    }
}
