//! A member's event loop: poll, read, run the member, sync and send.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::time::Duration;

use consensus_core::raft::{Change, Member as Description, MemberId, Membership};
use mio::{Events, Poll, Token, Waker};
use stdx::Instant;

use super::start::{Started, remember_peers};
use super::{Acceptor, Input, Queue};
use crate::bootstrap::PeerTls;
use crate::disk::Disk;
use crate::limits::{BACKGROUND_REST, BATCH_BYTES_MAX, QUEUE_MAX, SNAPSHOT_QUEUE_MAX};
use crate::member::{
    ClientRequest, ClientResponse, LeaderRequest, Member, Output, ResponseHeader, SnapshotStep, Ticket,
};
use crate::metrics::Metrics;
use crate::probe::PeerState;
use crate::serve::Clients;
use crate::snapshot::{SnapshotError, SnapshotWriter};
use crate::stream::Listener;
use crate::transport::frame::Frame;
use crate::transport::{Peers, dial};
use crate::wal::Identity;

/// How long the thread sleeps when nothing is due.
const IDLE: Duration = Duration::from_secs(3600);

/// A slower sync is logged, at most once in the interval below.
const SLOW_SYNC: Duration = Duration::from_millis(500);
const SLOW_SYNC_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// How long a stopping leader waits for a successor.
const HAND_OVER: Duration = Duration::from_millis(500);

/// Poll tokens: the lowest two bits are the kind, and the others the index.
const WAKE: Token = Token(0);
const CLIENT: usize = 1;
const INCOMING: usize = 2;
const LINK: usize = 3;

fn token(kind: usize) -> impl Fn(usize) -> Token {
    move |key| Token(key << 2 | kind)
}

/// The origin of a request: another thread, or a joining member.
#[derive(Debug)]
enum Origin {
    Thread(SyncSender<(ResponseHeader, ClientResponse)>),
    Joiner(usize),
}

/// The thread that writes a snapshot.
#[derive(Debug)]
struct Writing {
    steps: SyncSender<SnapshotStep>,
    /// A step that did not fit into the writer's queue yet.
    held: Option<SnapshotStep>,
}

#[derive(Debug)]
pub(super) struct Run {
    started: Shell,
    member: Member,
    poll: Poll,
    inputs: Receiver<Input>,
    queue: Queue,
    acceptors: Vec<Acceptor>,
    clients: Clients,
    peers: Peers,
    origins: BTreeMap<Ticket, Origin>,
    next_ticket: Ticket,
    writing: Option<Writing>,
    metrics: Metrics,
    frames: Vec<Frame>,
    members: Arc<Membership>,
    /// The membership that peers have reported, as `peers` knows it.
    reported: Membership,
    log_slow_at: Instant,
}

/// The state that is fixed at startup.
#[derive(Debug)]
struct Shell {
    identity: Identity,
    disk: Arc<dyn Disk>,
    dir: std::path::PathBuf,
    description: Description,
    peer_tls: Option<PeerTls>,
    announcement: Vec<u8>,
    _lock: std::fs::File,
}

impl Run {
    pub(super) fn new(started: Started) -> io::Result<Run> {
        let Started {
            identity,
            member,
            disk,
            dir,
            description,
            peer_listener,
            peer_tls,
            peer_authorizer,
            announcement,
            lock,
        } = started;
        let poll = Poll::new()?;
        let waker = Arc::new(Waker::new(poll.registry(), WAKE)?);
        let (inputs, received) = sync_channel(QUEUE_MAX);
        let mut run = Run {
            member,
            inputs: received,
            queue: Queue { inputs, waker },
            acceptors: Vec::new(),
            clients: Clients::new(poll.registry().try_clone()?),
            peers: Peers::new(identity, peer_authorizer),
            origins: BTreeMap::new(),
            next_ticket: 1,
            writing: None,
            metrics: Metrics::default(),
            frames: Vec::new(),
            members: Arc::default(),
            reported: Membership::default(),
            log_slow_at: Instant::START,
            started: Shell { identity, disk, dir, description, peer_tls, announcement, _lock: lock },
            poll,
        };
        if let Some(listener) = peer_listener {
            let tls = run.started.peer_tls.as_ref().map(|tls| Arc::clone(&tls.server));
            let listener = Listener::tcp(listener)?;
            run.open(Acceptor { tls, for_peers: true, ..Acceptor::new(listener) })?;
        }
        Ok(run)
    }

    pub(super) fn queue(&self) -> Queue {
        self.queue.clone()
    }

    fn open(&mut self, mut acceptor: Acceptor) -> io::Result<()> {
        self.acceptors.push({
            acceptor.listener.register(self.poll.registry(), Token((self.acceptors.len() + 1) << 2))?;
            acceptor
        });
        Ok(())
    }

    /// Run until a stop is requested.
    pub(super) fn run(mut self) {
        let mut events = Events::with_capacity(1024);
        // A standalone member leads before it takes the first request.
        self.settle(os::clock::now());
        loop {
            let wait = self.wait(os::clock::now());
            if let Err(error) = self.poll.poll(&mut events, Some(wait))
                && error.kind() != ErrorKind::Interrupted
            {
                panic!("wait for events: {error}");
            }
            let now = os::clock::now();
            for event in &events {
                self.take(now, event.token());
                if self.member.unsynced_bytes() >= BATCH_BYTES_MAX {
                    self.settle(now);
                }
            }
            if self.take_inputs(now) {
                break;
            }
            self.settle(os::clock::now());
        }
        self.stop();
    }

    /// The poll timeout: the time until the next scheduled work.
    fn wait(&self, now: Instant) -> Duration {
        let writes = match &self.writing {
            // The writer's queue drains soon.
            Some(Writing { held: Some(_), .. }) => Some(now.after(Duration::from_millis(1))),
            _ if self.member.has_snapshot_step(now) => Some(now),
            _ => None,
        };
        let due = [self.member.deadline(now), self.peers.deadline(), self.clients.deadline(), writes];
        due.into_iter().flatten().min().map_or(IDLE, |at| at.since(now))
    }

    fn take(&mut self, now: Instant, Token(token): Token) {
        let (kind, key) = (token & 3, token >> 2);
        match kind {
            CLIENT => self.clients.ready(now, key, &mut self.member, &mut self.metrics),
            LINK | INCOMING => {
                let mut frames = std::mem::take(&mut self.frames);
                if kind == LINK {
                    self.peers.link_ready(now, key, &mut frames);
                } else {
                    self.peers.incoming_ready(key, &mut frames);
                }
                frames.drain(..).for_each(|frame| self.hear(now, key, frame));
                self.frames = frames;
            }
            _ if key == 0 => {}
            _ => self.accept(now, key - 1),
        }
    }

    fn accept(&mut self, now: Instant, acceptor: usize) {
        let Some(acceptor) = self.acceptors.get(acceptor) else { return };
        loop {
            let accepted = acceptor.listener.accept(acceptor.tls.as_ref()).and_then(|stream| {
                if acceptor.for_peers {
                    self.peers.accept(stream, self.poll.registry(), token(INCOMING))
                } else {
                    let permissions =
                        acceptor.authorizer.as_ref().and_then(|authorizer| authorizer.permissions(stream.peer_pid()));
                    self.clients.accept(now, stream, acceptor.access.clone(), permissions, token(CLIENT))
                }
            });
            match accepted {
                Ok(()) => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                Err(error) => {
                    log::warn!(error:% = error; "failed to accept a connection");
                    return;
                }
            }
        }
    }

    /// Handle a frame from the peer connection `key`.
    fn hear(&mut self, now: Instant, key: usize, frame: Frame) {
        match frame {
            Frame::Message(message) => self.member.hear(now, message),
            Frame::Who { .. } => {
                let Identity { cluster_id, member_id } = self.started.identity;
                let members = self.member.members();
                self.peers.reply(key, &Frame::Here { cluster_id, id: MemberId(member_id), members });
            }
            Frame::Probe => {
                let raft = self.member.raft();
                let status = raft.status();
                let state = PeerState {
                    cluster_id: self.started.identity.cluster_id,
                    last_term: raft.term_at(status.last_index).unwrap_or(0),
                    last_index: status.last_index,
                    has_leader: status.leader.is_some(),
                    announcement: self.started.announcement.clone(),
                };
                self.peers.reply(key, &Frame::State(state));
            }
            // A joiner could never reply to this member unless the membership has its address.
            Frame::Join { .. } if !self.is_found() => {
                self.peers.reply(key, &Frame::Refused { why: "this member is not ready yet".to_owned() });
            }
            Frame::Join { cluster_id, id, member } if cluster_id == self.started.identity.cluster_id => {
                let ask = ClientRequest::Lead(LeaderRequest::Join { id, member });
                self.ask(now, Origin::Joiner(key), ask);
            }
            _ => self.peers.reply(key, &Frame::Refused { why: "the request is not for this cluster".to_owned() }),
        }
    }

    fn ask(&mut self, now: Instant, origin: Origin, ask: ClientRequest) {
        // Odd, as those of connections are even.
        self.next_ticket += 2;
        self.origins.insert(self.next_ticket, origin);
        self.member.ask(now, self.next_ticket, ask);
    }

    /// Handle the input from other threads. Returns true on a stop request.
    fn take_inputs(&mut self, now: Instant) -> bool {
        while let Ok(input) = self.inputs.try_recv() {
            match input {
                Input::ClientRequest { ask, reply } => self.ask(now, Origin::Thread(reply), ask),
                Input::Listen(acceptor) => {
                    if let Err(error) = self.open(acceptor) {
                        log::error!(error:% = error; "the store failed to listen");
                    }
                }
                Input::Dialed { to, dialed } => {
                    if self.peers.dialed(now, to, *dialed, self.poll.registry(), token(LINK)) {
                        self.member.gone(now, to);
                    }
                }
                Input::SnapshotWritten(result) => {
                    self.writing = None;
                    self.member.snapshot_written(now, result);
                    self.clients.snapshot_made(&self.member);
                }
                Input::Stop => return true,
            }
        }
        false
    }

    /// Process all pending input: send to peers, sync and respond.
    fn settle(&mut self, mut now: Instant) {
        self.member.maintain(now);
        self.follow_members(now);
        loop {
            self.member.flush(now);
            self.deliver(now);
            let before = os::clock::now();
            // The disk's content is unknown until it is read again, so exit and be restarted.
            let wrote = self.member.sync().unwrap_or_else(|error| panic!("{}", os::text::chain(&error)));
            if !wrote {
                break;
            }
            now = os::clock::now();
            self.note_sync(now, now.since(before));
            self.member.synced(now);
        }
        self.member.notify_watchers();
        self.deliver(now);
        self.clients.sweep(now, &mut self.member);
        self.write_snapshot(now);
    }

    fn note_sync(&mut self, now: Instant, took: Duration) {
        self.metrics.synced(took);
        if took > SLOW_SYNC && now >= self.log_slow_at {
            self.log_slow_at = now.after(SLOW_SYNC_LOG_INTERVAL);
            log::warn!(seconds = took.as_secs_f32(); "the disk of the store is slow; writes wait for it");
        }
    }

    /// Send the member's outputs.
    fn deliver(&mut self, now: Instant) {
        while !self.member.outputs().is_empty() {
            for output in std::mem::take(self.member.outputs()) {
                match output {
                    Output::Response { to, heading, answer } if to & 1 == 0 => {
                        let (member, metrics) = (&mut self.member, &mut self.metrics);
                        self.clients.answered(now, to, &heading, answer, member, metrics);
                    }
                    Output::Response { to, heading, answer } => self.answered(to, heading, answer),
                    Output::Watch { to, heading, reply } => {
                        self.clients.send_events(&to, &heading, reply, &mut self.member)
                    }
                    Output::Send(message) => {
                        let to = message.to();
                        self.peers.send(now, to, &Frame::Message(message));
                    }
                }
            }
        }
        self.peers.flush(now);
    }

    fn answered(&mut self, to: Ticket, heading: ResponseHeader, answer: ClientResponse) {
        match self.origins.remove(&to) {
            // The requester may have given up.
            Some(Origin::Thread(reply)) => {
                let _ = reply.try_send((heading, answer));
            }
            Some(Origin::Joiner(key)) => {
                let reply = match answer {
                    ClientResponse::Members(members) => Frame::Joined { members },
                    ClientResponse::Refused(refusal) => Frame::Refused { why: refusal.to_string() },
                    _ => Frame::Refused { why: "the join cannot be served now".to_owned() },
                };
                self.peers.reply(key, &reply);
            }
            None => {}
        }
    }

    /// Keep the connections to other members, and remember those.
    fn follow_members(&mut self, now: Instant) {
        if self.member.is_removed() {
            self.peers.set_members(now, &Membership::default(), &Membership::default());
            self.clients.end_watches(&mut self.member);
            return;
        }
        let (members, reported) = (self.member.raft().membership(), self.member.reported_members());
        let own = self.member.id();
        let is_new = !Arc::ptr_eq(members, &self.members);
        // A report is rare, and empty until then.
        if is_new || *reported != self.reported {
            self.peers.set_members(now, members, reported);
            self.reported = reported.clone();
        }
        if is_new && std::mem::replace(&mut self.members, Arc::clone(members)) != self.members {
            if self.started.peer_tls.is_some() || members.members.len() > 1 {
                remember_peers(&self.started.dir, own, members);
            }
            self.correct_description(now, own);
        }
        for dialing in self.peers.due(now) {
            let (queue, tls) = (self.queue.clone(), self.started.peer_tls.as_ref().map(|tls| tls.client.clone()));
            let started = os::thread::spawn("store-dial", move || {
                let dialed = dial(&dialing.address, tls.as_ref());
                // A member that has stopped needs no connection.
                let _ = queue.push(Input::Dialed { to: dialing.to, dialed: Box::new(dialed) });
            });
            if let Err(error) = started {
                log::warn!(error:% = error; "failed to start a thread to connect to a member");
            }
        }
    }

    /// Whether the membership has this member's current address.
    fn is_found(&self) -> bool {
        let known = self.members.members.get(&self.member.id());
        known.is_some_and(|known| known.peer_urls == self.started.description.peer_urls)
    }

    /// Update the membership if this member's name or addresses have changed.
    fn correct_description(&mut self, now: Instant, own: MemberId) {
        let Some(known) = self.members.members.get(&own) else { return };
        let told = Description { role: known.role, ..self.started.description.clone() };
        if *known != told {
            let (reply, _) = sync_channel(1);
            let change = Change::Update { id: own, member: told };
            self.ask(now, Origin::Thread(reply), ClientRequest::Lead(LeaderRequest::Change(change)));
        }
    }

    /// Hand the next steps of a snapshot to the thread that writes it.
    fn write_snapshot(&mut self, now: Instant) {
        loop {
            let held = self.writing.as_mut().and_then(|writing| writing.held.take());
            let Some(step) = held.or_else(|| self.member.snapshot_step(now)) else { return };
            if let SnapshotStep::Begin(_) = &step {
                let (steps, received) = sync_channel(SNAPSHOT_QUEUE_MAX);
                let (disk, cluster_id) = (Arc::clone(&self.started.disk), self.started.identity.cluster_id);
                let queue = self.queue.clone();
                let started = os::thread::spawn("store-snapshot", move || {
                    if let Some(written) = write(&disk, cluster_id, &received).transpose() {
                        // The member may have stopped: then nobody needs to know.
                        let _ = queue.push(Input::SnapshotWritten(written));
                    }
                });
                if let Err(source) = started {
                    let path = self.started.dir.clone();
                    let error = SnapshotError::Io { action: "start a thread for", path, source };
                    return self.member.snapshot_written(now, Err(error));
                }
                self.writing = Some(Writing { steps, held: None });
            }
            let Some(writing) = &mut self.writing else { return };
            match writing.steps.try_send(step) {
                Ok(()) => {}
                Err(TrySendError::Full(step)) => {
                    writing.held = Some(step);
                    return;
                }
                // The writer has failed and reports the error.
                Err(TrySendError::Disconnected(_)) => return,
            }
        }
    }

    /// Hand over leadership, so that clients need not wait for an election, then end.
    fn stop(mut self) {
        if self.member.leads() && self.members.members.len() > 1 {
            let (reply, _) = sync_channel(1);
            let until = os::clock::now().after(HAND_OVER);
            self.ask(os::clock::now(), Origin::Thread(reply), ClientRequest::Lead(LeaderRequest::MoveLeader(None)));
            let mut events = Events::with_capacity(1024);
            while self.member.leads() && os::clock::now() < until {
                self.settle(os::clock::now());
                let wait = self.wait(os::clock::now()).min(Duration::from_millis(10));
                let _ = self.poll.poll(&mut events, Some(wait));
                let now = os::clock::now();
                events.iter().for_each(|event| self.take(now, event.token()));
                self.take_inputs(now);
            }
        }
        self.settle(os::clock::now());
        self.clients.stop();
    }
}

/// Write the member's snapshot steps. Returns `None` if they stop before the end.
fn write(disk: &Arc<dyn Disk>, cluster_id: u64, steps: &Receiver<SnapshotStep>) -> Result<Option<u64>, SnapshotError> {
    let mut open: Option<(u64, SnapshotWriter)> = None;
    let mut rest = Duration::ZERO;
    for step in steps {
        os::clock::pause(rest);
        let begun = os::clock::now();
        match (step, &mut open) {
            (SnapshotStep::Begin(meta), _) => {
                open = Some((meta.index, SnapshotWriter::begin(disk, cluster_id, &meta)?));
            }
            (SnapshotStep::Piece(bytes), Some((_, writer))) => {
                if let Err(error) = writer.piece(&bytes) {
                    if let Some((_, writer)) = open.take() {
                        writer.discard();
                    }
                    return Err(error);
                }
            }
            (SnapshotStep::End, _) => {
                let Some((index, writer)) = open.take() else { return Ok(None) };
                return writer.finish().map(|()| Some(index));
            }
            (SnapshotStep::Piece(_), None) => {}
        }
        rest = os::clock::now().since(begun) * BACKGROUND_REST;
    }
    if let Some((_, writer)) = open {
        writer.discard();
    }
    Ok(None)
}
