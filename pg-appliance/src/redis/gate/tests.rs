use std::io::Read as _;
use std::net::TcpStream;
use std::time::Duration;

use pg_appliance_core::Commits;
use pg_appliance_core::window::LOSS_MAX;
use types::datastore::{Lsn, MemberId};

use super::*;
use crate::program::Program;
use crate::redis::client::{Connection, number};

const PATIENCE: Duration = Duration::from_secs(30);
const SYNC: MemberId = MemberId { seat: 2, copy: 0 };

/// A real server behind a gate.
struct Server {
    gate: Gate,
    apps_port: u16,
    /// A connection to its own port, which the gate leaves alone.
    admin: Connection,
    _program: Program,
    _dir: testkit::TempDir,
}

fn command(dir: &testkit::TempDir, port: u16) -> Option<Command> {
    let mut command = Command::new(testkit::program("redis-server")?);
    command.current_dir(dir.path()).args(["--save", "", "--port", &port.to_string()]);
    command.args(["--user", "admin", "on", ">secret", "~*", "+@all"]);
    Some(command)
}

impl Server {
    fn start() -> Option<Server> {
        let dir = testkit::TempDir::new("gate");
        let own_port = testkit::unused_port();
        let apps_port = testkit::unused_port();
        let gate = Gate::new(apps_port).unwrap();
        let mut command = command(&dir, own_port)?;
        gate.install(&mut command);
        assert!(gate.check().is_err());
        let mut program = Program::start(&mut command).unwrap();
        let admin = testkit::wait_until("the server", PATIENCE, || {
            program.check().unwrap();
            Connection::new(TcpStream::connect(("127.0.0.1", own_port)), "secret", PATIENCE).ok()
        });
        gate.check().unwrap();
        Some(Server { gate, apps_port, admin, _program: program, _dir: dir })
    }

    fn primary() -> Option<Server> {
        let server = Server::start()?;
        server.gate.open(Window::new(None));
        server.set(Commits::Alone);
        Some(server)
    }

    fn set(&self, commits: Commits) {
        self.gate.change(|window| window.set(commits));
    }

    fn connect(&self) -> TcpStream {
        let app = TcpStream::connect(("127.0.0.1", self.apps_port)).unwrap();
        app.set_read_timeout(Some(PATIENCE)).unwrap();
        app
    }

    /// Assert that an app has got nothing, although the server has had the loops in which to reply.
    fn assert_silent(&mut self, app: &TcpStream) {
        for _ in 0..3 {
            self.admin.call("PING").unwrap();
        }
        app.set_nonblocking(true).unwrap();
        assert_eq!(app.peek(&mut [0]).unwrap_err().kind(), io::ErrorKind::WouldBlock);
        app.set_nonblocking(false).unwrap();
    }
}

fn send(mut app: &TcpStream, command: &str) {
    app.write_all(format!("{command}\r\n").as_bytes()).unwrap();
}

fn expect(mut app: &TcpStream, reply: &str) {
    let mut received = vec![0; reply.len()];
    app.read_exact(&mut received).unwrap();
    assert!(received == reply.as_bytes(), "{:.100}", String::from_utf8_lossy(&received));
}

fn assert_ends_without_a_reply(mut app: &TcpStream) {
    let read = app.read(&mut [0]).map_err(|error| error.kind());
    assert!(matches!(read, Ok(0) | Err(io::ErrorKind::ConnectionReset)), "{read:?}");
}

#[test]
fn requests_and_new_clients_wait_while_commits_are_held() {
    let Some(mut server) = Server::primary() else { return };
    let old = server.connect();
    send(&old, "INCR count");
    expect(&old, ":1\r\n");
    server.set(Commits::Held);
    let new = server.connect();
    send(&old, "INCR count");
    send(&new, "PING");
    server.assert_silent(&old);
    server.assert_silent(&new);
    assert_eq!(server.admin.call("GET count").unwrap(), "1");
    assert_eq!(number(&server.admin.call("INFO clients").unwrap(), "connected_clients"), 2);
    server.set(Commits::Alone);
    expect(&old, ":2\r\n");
    expect(&new, "+PONG\r\n");
}

#[test]
fn reply_to_an_earlier_request_waits_too_whether_it_is_small_or_large() {
    let Some(mut server) = Server::primary() else { return };
    // Redis sends a large reply with `writev`.
    for value in ["x".to_owned(), "0123456789".repeat(5_000)] {
        let app = server.connect();
        send(&app, "BLPOP queue 0");
        testkit::wait_until("the request", PATIENCE, || {
            (number(&server.admin.call("INFO clients").unwrap(), "blocked_clients") == 1).then_some(())
        });
        server.set(Commits::Held);
        server.admin.call(&format!("RPUSH queue {value}")).unwrap();
        server.assert_silent(&app);
        server.set(Commits::Alone);
        expect(&app, &format!("*2\r\n$5\r\nqueue\r\n${}\r\n{value}\r\n", value.len()));
    }
}

#[test]
fn gate_closes_when_the_confirmation_is_old_though_the_member_does_nothing() {
    let Some(mut server) = Server::primary() else { return };
    let app = server.connect();
    send(&app, "PING");
    expect(&app, "+PONG\r\n");
    let confirmed_at = os::clock::now();
    server.gate.change(|window| {
        window.confirm(SYNC, confirmed_at, Lsn(1));
        window.set(Commits::Confirmed(SYNC));
    });
    testkit::wait_until("the end of the window", PATIENCE, || {
        (os::clock::now().since(confirmed_at) > LOSS_MAX).then_some(())
    });
    send(&app, "PING");
    server.assert_silent(&app);
    testkit::wait_until("the reply", PATIENCE, || {
        server.gate.change(|window| window.confirm(SYNC, os::clock::now(), Lsn(2)));
        app.set_nonblocking(true).unwrap();
        app.peek(&mut [0]).ok()
    });
    expect(&app, "+PONG\r\n");
}

#[test]
fn standby_and_deposed_primary_end_connections_without_a_reply() {
    let Some(mut server) = Server::start() else { return };
    assert_ends_without_a_reply(&server.connect());
    server.gate.open(Window::new(None));
    server.set(Commits::Alone);
    let app = server.connect();
    send(&app, "INCR count");
    expect(&app, ":1\r\n");
    server.gate.close();
    // A check of a follower may end later.
    server.set(Commits::Alone);
    send(&app, "INCR count");
    assert_ends_without_a_reply(&app);
    assert_ends_without_a_reply(&server.connect());
    assert_eq!(server.admin.call("GET count").unwrap(), "1");
}

#[test]
fn server_without_the_library_exits_and_the_error_names_the_cause() {
    let dir = testkit::TempDir::new("gate");
    let Some(mut command) = command(&dir, testkit::unused_port()) else { return };
    let gate = Gate::new(testkit::unused_port()).unwrap();
    gate.install(&mut command);
    let mut program = Program::start(command.env_remove("LD_PRELOAD")).unwrap();
    let error = testkit::wait_until("its exit", PATIENCE, || program.check().err());
    assert!(gate.explain(error).to_string().contains("must be linked dynamically"));
}
