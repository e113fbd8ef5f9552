//! Several members with real disks, sockets and certificates.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use consensus::probe::{Probed, probe};
use consensus::recover::MemberCopy;
use consensus::{Access, Options, PeerAuthorizer, Replica};
use http1::Method;
use rpc::Client;
use rpc::client::Body;
use rpc::remote::Remote;
use rpc::tls::TlsFiles;
use store_client::maintenance::{self, MemberInfo};
use store_client::wire::Int;
use store_client::{StoreClient, StoreError};
use testkit::TempDir;

const SOON: Duration = Duration::from_secs(30);

fn addresses(count: usize) -> Vec<SocketAddr> {
    (0..count).map(|_| testkit::unused_address()).collect()
}

struct Group {
    dir: TempDir,
    peers: Vec<SocketAddr>,
    tls: Option<TlsFiles>,
    running: Vec<Option<Replica>>,
}

impl Group {
    fn start(tls: impl FnOnce(&Path) -> Option<TlsFiles>) -> Group {
        let dir = TempDir::new("stores");
        let tls = tls(dir.path());
        let mut group = Group { dir, peers: addresses(3), tls, running: vec![None, None, None] };
        group.open(&[0, 1, 2]);
        group
    }

    fn plain() -> Group {
        Group::start(|_| None)
    }

    fn data_dir(&self, at: usize) -> PathBuf {
        self.dir.path().join(format!("n{at}"))
    }

    fn options(&self, at: usize) -> Options {
        let mut options = Options::new(&self.data_dir(at), &format!("n{at}"));
        options.peer_listen = Some(self.peers[at]);
        options.peers = (0..3).filter(|other| *other != at).map(|other| self.peers[other].to_string()).collect();
        options.peer_tls = self.tls.clone();
        options.settings.election = Duration::from_millis(300);
        options.settings.heartbeat = Duration::from_millis(30);
        options
    }

    /// Start members that may have to wait for one another.
    fn open(&mut self, which: &[usize]) {
        let started: Vec<_> = which
            .iter()
            .map(|at| {
                let options = self.options(*at);
                (*at, os::thread::spawn("opens", move || Replica::open(options).unwrap()).unwrap())
            })
            .collect();
        for (at, thread) in started {
            let replica = thread.join().unwrap();
            drop(replica.serve(&self.socket(at)).unwrap());
            self.running[at] = Some(replica);
        }
    }

    fn socket(&self, at: usize) -> PathBuf {
        self.dir.path().join(format!("s{at}"))
    }

    fn close(&mut self, at: usize) {
        self.running[at].take().unwrap().close();
    }

    fn client(&self, at: usize) -> StoreClient {
        StoreClient::new(&self.socket(at)).retry_timeout(SOON)
    }

    fn members(&self, at: usize) -> Vec<MemberInfo> {
        maintenance::members(&Client::socket(&self.socket(at))).unwrap().members
    }

    fn leader(&self) -> usize {
        testkit::wait_until("a leader", SOON, || {
            (0..3).find(|at| {
                let status = maintenance::status(&Client::socket(&self.socket(*at)));
                self.running[*at].is_some() && status.is_ok_and(|status| status.leader == status.header.member_id)
            })
        })
    }

    /// Close a member, alter its directory, and restart it. It must have all data under a new id, and vote.
    fn comes_back_after(&mut self, at: usize, harm: impl FnOnce(&Path)) {
        let old = self.running[at].as_ref().unwrap().member_id();
        self.close(at);
        harm(&self.data_dir(at));
        self.client((at + 1) % 3).put("meanwhile", b"yes", None).unwrap();
        self.open(&[at]);
        assert_ne!(self.running[at].as_ref().unwrap().member_id(), old);
        assert_eq!(self.client(at).get("before").unwrap().unwrap().value, b"yes");
        assert_eq!(self.client(at).get("meanwhile").unwrap().unwrap().value, b"yes");
        self.all_vote();
    }

    fn hears_of_its_removal(&self, at: usize) {
        let impatient = StoreClient::new(&self.socket(at)).retry_timeout(Duration::ZERO);
        testkit::wait_until("the removed member to know", SOON, || {
            let error = impatient.put("a", b"1", None).err()?;
            error.to_string().contains("permanently removed").then_some(())
        });
    }

    fn all_vote(&self) {
        testkit::wait_until("three voters", SOON, || {
            let members = self.members(0);
            let names: BTreeSet<&str> = members.iter().map(|member| member.name.as_str()).collect();
            (names.len() == 3 && members.iter().all(|member| !member.is_learner)).then_some(())
        });
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.running.drain(..).flatten().for_each(Replica::close);
    }
}

#[test]
fn several_members_are_one_store() {
    let group = Group::plain();
    for at in 0..3 {
        let _ = group.client(at).put(&format!("k/{at}"), b"x", None).unwrap();
    }
    for at in 0..3 {
        assert_eq!(group.client(at).count("k/").unwrap(), 3);
    }
    let clusters: BTreeSet<u64> = group.running.iter().flatten().map(Replica::cluster_id).collect();
    assert_eq!(clusters.len(), 1);
}

#[test]
fn several_members_take_one_back_that_has_lost_its_data() {
    let mut group = Group::plain();
    group.client(0).put("before", b"yes", None).unwrap();
    group.comes_back_after(1, |dir| std::fs::remove_dir_all(dir).unwrap());
    let leader = group.leader();
    group.comes_back_after(leader, |dir| {
        let log = dir.join("wal-0000000000000001.log");
        let mut bytes = std::fs::read(&log).unwrap();
        bytes[100] ^= 1;
        std::fs::write(&log, bytes).unwrap();
    });
    assert!(group.data_dir(leader).join("damaged").exists());
}

#[test]
fn several_members_leave_every_acknowledged_write_in_a_recovered_copy() {
    let mut group = Group::plain();
    let leader = group.leader();
    let survivor = (leader + 1) % 3;
    group.close((leader + 2) % 3);
    let lease = group.client(leader).lease_grant(SOON).unwrap();
    group.client(leader).put("k/gone", b"", None).unwrap();
    // A follower records a commit only with its next write, so the survivor's log does not show this one as committed.
    let revision = group.client(leader).put("k/last", b"yes", Some(lease)).unwrap();
    group.close(survivor);
    group.close(leader);
    group.open(&[survivor]);
    let client = group.client(survivor);
    assert!(client.lacks_quorum() && client.is_in_outage());
    assert_eq!(client.clone().stale().get("k/last").unwrap(), None);
    let Probed::State(state) = probe(&group.peers[survivor].to_string(), None, &|_| true) else { panic!("no state") };
    assert!(matches!(probe(&group.peers[leader].to_string(), None, &|_| true), Probed::Unreachable(_)));
    group.close(survivor);

    let copy = MemberCopy::read(&group.data_dir(survivor)).unwrap();
    assert_eq!(
        (copy.cluster_id, copy.last_term, copy.last_index),
        (state.cluster_id, state.last_term, state.last_index)
    );
    assert_eq!((copy.voters.len(), state.has_leader), (3, false));
    let dir = group.dir.path().join("recovered");
    copy.write(&dir, "alone", 77, vec![("k/gone".to_owned(), None)]).unwrap();
    let replica = Replica::open(Options::new(&dir, "alone")).unwrap();
    drop(replica.serve(&group.socket(survivor)).unwrap());
    assert_eq!(replica.cluster_id(), 77);
    group.running[survivor] = Some(replica);
    let (records, read_at) = client.select("k/", |record| Ok(Some(record))).unwrap();
    assert_eq!(Vec::from_iter(records.iter().map(|record| record.key.as_str())), ["k/last"]);
    assert!(read_at > revision + consensus::limits::RECOVERY_REVISION_GAP && !client.is_in_outage());
    assert!(client.lease_keepalive(lease).unwrap());
    let event = client.watch("k/", &os::signal::Shutdown::new()).after(revision).next();
    assert!(
        matches!(&event, Some(store_client::WatchEvent::Changes { changes, .. }) if changes.len() == 1),
        "{event:?}"
    );
}

#[test]
fn several_members_go_on_when_their_leader_stops() {
    let mut group = Group::plain();
    let leader = group.leader();
    let other = (leader + 1) % 3;
    group.client(other).put("a", b"1", None).unwrap();
    group.close(leader);
    // Not repeated: a refusal would be seen.
    let impatient = StoreClient::new(&group.socket(other)).retry_timeout(Duration::ZERO);
    impatient.put("a", b"2", None).unwrap();
    assert_eq!(group.client((leader + 2) % 3).get("a").unwrap().unwrap().value, b"2");
}

const CURVE: [&str; 5] = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"];

fn openssl(args: &[&str]) {
    let done = Command::new("openssl").args(args).output().unwrap();
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
}

fn text(path: &Path) -> String {
    path.to_str().unwrap().to_owned()
}

/// An authority, and a certificate by it for members and clients.
fn certificates(dir: &Path, name: &str) -> TlsFiles {
    let (ca, ca_key) = (dir.join(format!("{name}.ca")), dir.join(format!("{name}.ca-key")));
    let authority = ["req", "-x509", "-subj", "/CN=authority", "-days", "2", "-keyout"];
    openssl(&[&authority[..], &[&text(&ca_key), "-out", &text(&ca)], &CURVE].concat());
    certificate(dir, name, name)
}

/// A certificate by that authority, with a name of its own.
fn certificate(dir: &Path, authority: &str, name: &str) -> TlsFiles {
    let path = |kind: &str| dir.join(format!("{name}.{kind}"));
    let (ca, ca_key) = (dir.join(format!("{authority}.ca")), dir.join(format!("{authority}.ca-key")));
    let (key, request, certificate, extensions) = (path("key"), path("csr"), path("crt"), path("ext"));
    let asks = ["req", "-subj", "/CN=member", "-keyout"];
    openssl(&[&asks[..], &[&text(&key), "-out", &text(&request)], &CURVE].concat());
    std::fs::write(&extensions, format!("subjectAltName=DNS:{name}.test,IP:127.0.0.1")).unwrap();
    let sign = ["x509", "-req", "-days", "2", "-CAcreateserial", "-in"];
    let files = [&text(&request), "-CA", &text(&ca), "-CAkey", &text(&ca_key), "-out", &text(&certificate)];
    openssl(&[&sign[..], &files.map(|file| file as &str), &["-extfile", &text(&extensions)]].concat());
    TlsFiles { certificate, key, authority: Some(ca), name: None }
}

#[test]
fn several_members_talk_by_certificates_and_with_nobody_else() {
    let group = Group::start(|dir| Some(certificates(dir, "members")));
    group.client(0).put("a", b"secret", None).unwrap();
    // Clients by certificate at one member, by token at another.
    let ours = group.tls.clone().unwrap();
    let places = addresses(2);
    let listen = |place: SocketAddr| TcpListener::bind(place).unwrap();
    let first = group.running[0].as_ref().unwrap();
    first.serve_tcp(listen(places[0]), Some(ours.server().unwrap()), None).unwrap();
    let tokens = group.dir.path().join("tokens");
    std::fs::write(&tokens, "reader 0123456789abcdef0123456789abcdef\n").unwrap();
    let access = Access::read(&tokens).unwrap();
    group.running[1].as_ref().unwrap().serve_tcp(listen(places[1]), None, Some(access)).unwrap();

    let strangers = certificates(group.dir.path(), "strangers");
    let get = |files: &TlsFiles| -> Result<Vec<u8>, StoreError> {
        let ca = ours.authority.as_ref().unwrap().display();
        let (certificate, key) = (files.certificate.display(), files.key.display());
        let url = format!("https://{}?cert={certificate}&key={key}&ca={ca}", places[0]);
        let client = StoreClient::remote(&Remote::parse(&url).unwrap()).retry_timeout(Duration::ZERO);
        Ok(client.get("a")?.unwrap().value)
    };
    assert_eq!(get(&ours).unwrap(), b"secret");
    assert!(get(&strangers).is_err());

    let remote = Remote::parse(&format!("http://{}", places[1])).unwrap();
    let refused = StoreClient::remote(&remote).retry_timeout(Duration::ZERO).get("a").unwrap_err();
    assert!(refused.to_string().contains("user name is empty"), "{refused}");
    let logged_in = |line: &str| {
        let file = group.dir.path().join("login");
        std::fs::write(&file, line).unwrap();
        let remote = Remote::parse(&format!("http://{}?login={}", places[1], file.display())).unwrap();
        StoreClient::remote(&remote).retry_timeout(Duration::ZERO)
    };
    let reader = logged_in("reader 0123456789abcdef0123456789abcdef\n");
    assert_eq!(reader.get("a").unwrap().unwrap().value, b"secret");
    reader.put("b", &[7; 100_000], None).unwrap();
    assert_eq!(reader.get("b").unwrap().unwrap().value.len(), 100_000);
    let wrong = os::text::chain(&logged_in("reader 0123456789abcdef").get("a").unwrap_err());
    assert!(wrong.contains("invalid user ID or password"), "{wrong}");

    // A member with a certificate of another authority is not taken in, whatever it knows.
    let mut stranger = group.options(2);
    (stranger.data_dir, stranger.name) = (group.dir.path().join("stranger"), "stranger".to_owned());
    (stranger.peer_listen, stranger.peer_tls) = (Some(testkit::unused_address()), Some(strangers));
    let end = os::clock::now().after(Duration::from_secs(1));
    let started = Replica::open_until(stranger, &|| os::clock::now() > end);
    assert!(matches!(started, Err(consensus::StartError::Stopped)), "{started:?}");
    assert_eq!(group.members(0).len(), 3);
}

#[test]
fn several_members_grow_out_of_a_snapshot() {
    let mut old = Group::plain();
    for key in 0..500 {
        old.client(0).put(&format!("k/{key}"), &[7; 300], None).unwrap();
    }
    // A follower's snapshot has only what it has applied, which a read brings up to date.
    assert_eq!(old.client(1).count("k/").unwrap(), 500);
    let client = Client::socket(&old.socket(1));
    let bytes: Vec<u8> = maintenance::snapshot(&client).unwrap().flat_map(Result::unwrap).collect();
    // A client that sends `Connection: close` waits for the end of the connection.
    let mut last = std::os::unix::net::UnixStream::connect(old.socket(1)).unwrap();
    last.set_read_timeout(Some(SOON)).unwrap();
    let head = "POST /v3/maintenance/snapshot HTTP/1.1\r\nHost: s\r\nConnection: close\r\nContent-Length: 2\r\n\r\n{}";
    last.write_all(head.as_bytes()).unwrap();
    assert!(last.read_to_end(&mut Vec::new()).unwrap() > bytes.len());
    let file = old.dir.path().join("backup");
    std::fs::write(&file, &bytes).unwrap();
    let cluster = old.running[0].as_ref().unwrap().cluster_id();
    (0..3).for_each(|at| old.close(at));
    (0..3).for_each(|at| std::fs::remove_dir_all(old.data_dir(at)).unwrap());
    let revision = consensus::restore::restore(&file, &old.data_dir(0), "n0").unwrap();
    assert_eq!(revision, 501);
    assert!(consensus::restore::restore(&file, &old.data_dir(0), "n0").is_err(), "into a folder that is used");
    old.open(&[0, 1, 2]);
    assert_ne!(old.running[0].as_ref().unwrap().cluster_id(), cluster);
    for at in 0..3 {
        assert_eq!(old.client(at).count("k/").unwrap(), 500, "at {at}");
    }
    // A joining member starts from the snapshot, whose membership lacks the current leader.
    old.client(0).put("before", b"yes", None).unwrap();
    old.all_vote();
    for at in 0..3 {
        old.comes_back_after(at, |dir| std::fs::remove_dir_all(dir).unwrap());
    }
}

/// The last to come in a [`Strict`] group.
const NEWEST: usize = 4;

/// Members whose certificates bear their names; the newest lets in nobody whose name it does not hear from the store.
struct Strict {
    dir: TempDir,
    places: Vec<SocketAddr>,
    running: BTreeMap<usize, Replica>,
}

impl Strict {
    /// Start a member, or some that wait for one another. They know where the others are that run or start.
    fn open(&mut self, which: &[usize]) {
        let there: Vec<usize> = self.running.keys().chain(which).copied().collect();
        let starts = which.iter().map(|at| {
            let name = format!("n{at}");
            let mut options = Options::new(&self.dir.path().join(&name), &name);
            options.peer_listen = Some(self.places[*at]);
            options.peers = there.iter().filter(|one| *one != at).map(|one| self.places[*one].to_string()).collect();
            options.peer_tls = Some(certificate(self.dir.path(), "members", &name));
            options.settings.tail_bytes = 64 << 20;
            // An established member knows all admitted hosts; a joining one knows only the store's members.
            let is_new = *at == NEWEST;
            options.peer_authorizer = Some(PeerAuthorizer::new(move |caller, names| {
                !is_new || names.iter().any(|name| caller.has_name(&format!("{name}.test")))
            }));
            options.settings.election = Duration::from_millis(300);
            options.settings.heartbeat = Duration::from_millis(30);
            (*at, os::thread::spawn("opens", move || Replica::open(options).unwrap()).unwrap())
        });
        for (at, thread) in starts.collect::<Vec<_>>() {
            let replica = thread.join().unwrap();
            drop(replica.serve(&self.socket(at)).unwrap());
            self.running.insert(at, replica);
        }
    }

    fn socket(&self, at: usize) -> PathBuf {
        self.dir.path().join(format!("s{at}"))
    }

    fn id(&self, at: usize) -> Int {
        Int(self.running[&at].member_id().cast_signed())
    }
}

impl Drop for Strict {
    fn drop(&mut self) {
        std::mem::take(&mut self.running).into_values().for_each(Replica::close);
    }
}

/// Its log begins with members of long ago. Read in parts, it names for a while nobody who leads now.
#[test]
fn several_members_take_in_one_that_reads_an_old_log() {
    let dir = TempDir::new("strict");
    let _ = certificates(dir.path(), "members");
    let mut group = Strict { dir, places: addresses(NEWEST + 1), running: BTreeMap::new() };
    group.open(&[0, 1, 2]);
    let (client, ask) = (StoreClient::new(&group.socket(0)).retry_timeout(SOON), Client::socket(&group.socket(0)));
    client.put("first", b"yes", None).unwrap();
    maintenance::remove(&ask, group.id(1)).unwrap();
    group.running.remove(&1).unwrap().close();
    for key in 0..200 {
        client.put(&format!("k/{key}"), &[7; 100_000], None).unwrap();
    }
    group.open(&[3]);
    testkit::wait_until("the new one to vote and lead", SOON, || {
        let members = maintenance::members(&ask).ok()?.members;
        let votes = members.iter().any(|member| member.id == group.id(3) && !member.is_learner);
        let _ = votes.then(|| maintenance::move_leader(&ask, Some(group.id(3))));
        (maintenance::status(&ask).ok()?.leader == group.id(3)).then_some(())
    });
    group.open(&[NEWEST]);
    let newest = StoreClient::new(&group.socket(NEWEST)).retry_timeout(SOON);
    assert_eq!(newest.get("first").unwrap().unwrap().value, b"yes");
    assert_eq!(newest.count("k/").unwrap(), 200);
}

#[test]
fn several_members_tell_one_that_it_was_removed() {
    let mut group = Group::plain();
    group.all_vote();
    let gone = (group.leader() + 1) % 3;
    let id = group.running[gone].as_ref().unwrap().member_id();
    let member = group.members(gone).into_iter().find(|member| member.id.0.cast_unsigned() == id).unwrap();
    maintenance::remove(&Client::socket(&group.socket((gone + 1) % 3)), member.id).unwrap();
    group.hears_of_its_removal(gone);
    let status = maintenance::status(&Client::socket(&group.socket(gone))).unwrap();
    assert_eq!(status.errors, ["removed from the cluster"]);
    // With an empty directory it is a new member.
    group.close(gone);
    std::fs::remove_dir_all(group.data_dir(gone)).unwrap();
    group.open(&[gone]);
    group.all_vote();
}

#[test]
fn several_members_take_in_one_that_was_announced_and_none_with_the_name_of_another() {
    let group = Group::plain();
    group.all_vote();
    let place = testkit::unused_address();
    let joiner = |name: &str| {
        let mut options = group.options(0);
        (options.data_dir, options.name) = (group.dir.path().join("new"), name.to_owned());
        (options.peer_listen, options.peers) = (Some(place), group.peers.iter().map(SocketAddr::to_string).collect());
        options
    };
    let end = os::clock::now().after(Duration::from_secs(1));
    let refused = Replica::open_until(joiner("n1"), &|| os::clock::now() > end);
    assert!(matches!(refused, Err(consensus::StartError::Stopped)), "{refused:?}");
    assert_eq!(group.members(0).len(), 3);

    // As etcd's tools do it: add the address first, then start the member.
    let body = format!(r#"{{"peerURLs":["http://{place}"]}}"#);
    let client = Client::socket(&group.socket(0));
    let json = [("Content-Type", "application/json")];
    client.request(&Method::Post, "/v3/cluster/member/add", &json, Body::Bytes(body.as_bytes())).unwrap();
    assert_eq!(group.members(0).len(), 4);
    let fourth = Replica::open(joiner("n3")).unwrap();
    let names: BTreeSet<String> = group.members(0).into_iter().map(|member| member.name).collect();
    assert_eq!(names, ["n0", "n1", "n2", "n3"].map(str::to_owned).into());

    // One that never votes is told as well that it was removed.
    drop(fourth.serve(&group.socket(3)).unwrap());
    group.client(3).put("a", b"1", None).unwrap();
    let spare = group.members(0).into_iter().find(|member| member.name == "n3").unwrap();
    assert!(spare.is_learner);
    maintenance::remove(&client, spare.id).unwrap();
    group.hears_of_its_removal(3);
    fourth.close();
}

/// If all members find damage at once, none can admit the others, and they must not start an empty store.
#[test]
fn several_members_that_are_all_damaged_found_nothing() {
    let mut group = Group::plain();
    group.client(0).put("before", b"yes", None).unwrap();
    (0..3).for_each(|at| group.close(at));
    for at in 0..3 {
        let log = group.data_dir(at).join("wal-0000000000000001.log");
        let mut bytes = std::fs::read(&log).unwrap();
        bytes[100] ^= 1;
        std::fs::write(&log, bytes).unwrap();
    }
    let end = os::clock::now().after(Duration::from_secs(3));
    let open = |at| {
        let options = group.options(at);
        os::thread::spawn("opens", move || Replica::open_until(options, &|| os::clock::now() > end)).unwrap()
    };
    for thread in [0, 1, 2].map(open) {
        let opened = thread.join().unwrap();
        assert!(matches!(opened, Err(consensus::StartError::Stopped)), "{opened:?}");
    }
    assert!((0..3).all(|at| group.data_dir(at).join("damaged/wal-0000000000000001.log").exists()));
}

/// Of three, one dies and another is to be removed in the same moment: that would leave one that nobody follows.
#[test]
fn several_members_refuse_to_become_too_few() {
    let mut group = Group::plain();
    group.all_vote();
    let leader = group.leader();
    let (dead, wanted) = ((leader + 1) % 3, (leader + 2) % 3);
    let id = group.running[wanted].as_ref().unwrap().member_id();
    let member = group.members(leader).into_iter().find(|member| member.id.0.cast_unsigned() == id).unwrap();
    group.close(dead);
    let refused = maintenance::remove(&Client::socket(&group.socket(leader)), member.id).unwrap_err();
    assert!(refused.to_string().contains("not enough started members"), "{refused}");
    group.client(wanted).put("after", b"yes", None).unwrap();
}
