//! An app's lists of addresses in every protocol: directly, through nginx as a trusted proxy, and with forged headers.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::process::{Command, Stdio};
use std::sync::atomic::Ordering;
use std::time::Duration;

use api::acme::{CHALLENGES, Challenge, ChallengeKind};
use api::discovery::{INSTANCES, Instance, LOADS, WANTED};
use api::objects::ROUTES;
use api::router::{PROXIES, TIMEOUTS_ROW, VISITORS};
use os::signal::Shutdown;
use router::{AccessLog, Options, Settings};
use serde_json::{Value, from_value, json};
use store_client::StoreClient;
use testkit::TempDir;
use types::route::{APP_PARENT, Route, RouteKind};

use crate::peers::Running;
use crate::toy::{Client, Toy, route, service, wait};

const JOB: &str = "h1-11111111";
const FRIEND: &str = "127.0.1.1";
/// One is denied within the allowed range, and one is outside it.
const STRANGERS: [&str; 2] = ["127.0.1.66", "127.0.2.1"];

/// Its own addresses are within the allowed range, so a router that took them for the client's would admit everybody.
const NGINX: &str = "
load_module /usr/lib/nginx/modules/ngx_stream_module.so;
daemon off; master_process off; pid pid; error_log stderr crit; events {}
http {
  access_log off;
  client_body_temp_path a; proxy_temp_path b; fastcgi_temp_path c; uwsgi_temp_path d; scgi_temp_path e;
  server {
    listen @H1; listen @H2 http2;
    location / {
      proxy_pass http://@HTTP; proxy_bind 127.0.1.200; proxy_http_version 1.1;
      proxy_set_header Host $host; proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;
      proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection $http_connection;
    }
  }
}
stream { server { listen @STREAM; proxy_pass @TCP; proxy_bind 127.0.1.201; proxy_protocol on; } }";

/// A router whose app has an HTTP route, a TCP route and no job yet.
struct Site {
    store: StoreClient,
    http: SocketAddr,
    tcp: SocketAddr,
    shutdown: Shutdown,
    _server: (os::socket::SocketName, consensus::Replica),
    dir: TempDir,
}

impl Site {
    fn start() -> Site {
        let dir = TempDir::new("addresses");
        let socket = api::paths::store_socket(dir.path());
        let replica = consensus::Replica::open(consensus::Options::new(&dir.path().join("store"), "one")).unwrap();
        let server = (replica.serve(&socket).unwrap(), replica);
        let [http, tcp] = [(); 2].map(|()| testkit::unused_address());
        let site =
            Site { store: StoreClient::new(&socket), http, tcp, shutdown: Shutdown::new(), _server: server, dir };
        for one in [route("r1", "toy.example"), Route { kind: RouteKind::Tcp, port: tcp.port(), ..route("r2", "") }] {
            let one = Route { parent_ref: format!("{APP_PARENT}a"), ..one };
            ROUTES.put(&site.store, &[one.id.as_str()], &one, None).unwrap();
        }
        WANTED.put(&site.store, &["a", "r"], &[service()].into_iter().collect(), None).unwrap();
        let options = Options {
            listen: vec![http],
            listen_tls: None,
            run_dir: site.dir.path().to_path_buf(),
            job: JOB.parse().unwrap(),
            workers: 2,
            settings: Settings::STANDARD,
            access_log: AccessLog::Off,
            memory_bytes: None,
            drain_wait: Duration::from_secs(5),
        };
        let ended = site.shutdown.clone();
        os::thread::spawn("router", move || router::run(&options, &ended)).unwrap();
        site.admit(json!({ "allow": ["127.0.1.0/24", "2001:db8::/32"], "deny": [STRANGERS[0], "2001:db8::66"] }));
        wait("the ports are open", || [http, tcp].iter().all(|address| TcpStream::connect(address).is_ok()));
        site
    }

    fn await_router(&self, revision: u64) {
        let router = rpc::Client::socket(&api::paths::service_socket(self.dir.path(), "router", &JOB.parse().unwrap()));
        wait("the router has the change", || {
            router.call(&api::barrier::APPLY, &[], &revision).is_ok_and(|applied| applied.behind.is_empty())
        });
    }

    fn admit(&self, visitors: Value) {
        self.await_router(VISITORS.put(&self.store, &["a"], &from_value(visitors).unwrap(), None).unwrap());
    }

    fn trust(&self, proxies: Value) {
        self.await_router(PROXIES.put(&self.store, &[TIMEOUTS_ROW], &from_value(proxies).unwrap(), None).unwrap());
    }

    fn start_job(&self) -> Toy {
        let toy = Toy::start("toy");
        let instance = Instance::up(service(), "toy".parse().unwrap(), toy.addr.to_string());
        self.await_router(INSTANCES.put(&self.store, &[service().as_str(), "toy"], &instance, None).unwrap());
        toy
    }

    /// Returns its addresses for HTTP/1.1, HTTP/2 and TCP.
    fn start_nginx(&self) -> (Running, [SocketAddr; 3]) {
        let own = [(); 3].map(|()| testkit::unused_address());
        let words =
            ["@H1", "@H2", "@STREAM", "@HTTP", "@TCP"].into_iter().zip(own.into_iter().chain([self.http, self.tcp]));
        let config = words.fold(NGINX.to_owned(), |text, (word, address)| text.replace(word, &address.to_string()));
        std::fs::write(self.dir.path().join("nginx.conf"), config).unwrap();
        let nginx =
            Running::start(Command::new("nginx").args(["-e", "stderr", "-c", "nginx.conf", "-p"]).arg(self.dir.path()));
        wait("nginx listens", || own.iter().all(|address| TcpStream::connect(address).is_ok()));
        (nginx, own)
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        self.shutdown.ask();
    }
}

/// The status of the first response, or 0 if the connection ends without one.
fn status(from: &str, url: &str, flags: &[&str]) -> u16 {
    let mut curl = Command::new("curl");
    curl.args(["-sNi", "-m", "20", "--noproxy", "*", "--interface", from, "-H", "Host: toy.example", url]);
    let mut child = curl.args(flags).stdout(Stdio::piped()).spawn().unwrap();
    let mut start = String::new();
    child.stdout.take().unwrap().take(12).read_to_string(&mut start).unwrap();
    // A WebSocket would stay open.
    child.kill().and_then(|()| child.wait()).unwrap();
    start.split(' ').nth(1).map_or(0, |code| code.parse().unwrap())
}

/// The statuses over HTTP/1.1, HTTP/2, a WebSocket and TCP.
fn statuses(from: &str, [h1, h2, tcp]: [SocketAddr; 3], forged: &[&str]) -> [u16; 4] {
    let socket = [
        "-HConnection: Upgrade",
        "-HUpgrade: websocket",
        "-HSec-WebSocket-Version: 13",
        "-HSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==",
    ];
    [(h1, "", &[][..]), (h2, "", &["--http2-prior-knowledge"]), (h1, "socket", &socket), (tcp, "", &[])]
        .map(|(address, path, flags)| status(from, &format!("http://{address}/{path}"), &[flags, forged].concat()))
}

#[test]
fn refused_address_reaches_no_job_in_any_protocol_whatever_it_claims() {
    let (Some(_), Some(_)) = (testkit::program("curl"), testkit::program("nginx")) else { return };
    let site = Site::start();
    let toy = site.start_job();
    site.trust(json!({ "trusted_proxies": ["127.0.1.200"], "proxy_protocol_from": ["127.0.1.201"] }));
    let (_nginx, proxied) = site.start_nginx();
    let forgeries: [&[&str]; 5] = [
        &[],
        &["-HX-Forwarded-For: 127.0.1.1"],
        &["-HX-Forwarded-For: 127.0.1.1, 127.0.1.200", "-HX-Forwarded-For: 2001:db8::1"],
        &["-HX-Forwarded-For: nonsense", "-HX_Forwarded_For: 127.0.1.1"],
        &["-HForwarded: for=127.0.1.1", "-HX-Real-IP: 127.0.1.1", "-HCF-Connecting-IP: 127.0.1.1"],
    ];
    let entries = [[site.http, site.http, site.tcp], proxied];
    for (entry, forged) in entries.into_iter().flat_map(|entry| forgeries.map(|forged| (entry, forged))) {
        for stranger in STRANGERS {
            assert_eq!(statuses(stranger, entry, forged), [403, 403, 403, 0], "{stranger} {entry:?} {forged:?}");
        }
    }
    for address in [site.http, site.tcp, proxied[2]] {
        let mut stream = TcpStream::connect(address).unwrap();
        let _ = stream.write_all(b"PROXY TCP4 127.0.1.1 127.0.0.1 1 1\r\nGET / HTTP/1.0\r\nHost: toy.example\r\n\r\n");
        let _ = stream.read_to_end(&mut Vec::new());
    }
    assert_eq!(toy.connections(), 0);
    for entry in entries {
        assert_eq!(statuses(FRIEND, entry, &["-HX-Forwarded-For: 127.0.2.1"]), [200, 200, 101, 200], "{entry:?}");
    }
    assert_eq!(toy.served.load(Ordering::Relaxed), 8);

    let stated =
        |client| status("127.0.1.200", &format!("http://{}", site.http), &[&format!("-HX-Forwarded-For: {client}")]);
    let clients = ["2001:db8::1", "[2001:db8::1]:9", "2001:db8::66", "2001:db9::1", "::ffff:127.0.1.66", "unknown"];
    assert_eq!(clients.map(stated), [200, 200, 403, 403, 403, 403]);
}

#[test]
fn refused_address_wakes_nothing_and_gets_the_proof_for_a_certificate() {
    let site = Site::start();
    let challenge = Challenge { kind: ChallengeKind::Http, token: "t".into(), key_authorization: "t.proof".into() };
    CHALLENGES.put(&site.store, &["toy.example"], &challenge, None).unwrap();
    let get = |path| Client::new(site.http).get(path).unwrap();
    wait("the proof is served", || get("/.well-known/acme-challenge/t").1 == b"t.proof");
    for path in ["/", "/.well-known/acme-challenge/other"] {
        let code = get(path).0.headers.get_str("x-slipway-error").map(str::to_owned);
        assert_eq!(code.as_deref(), Some(testkit::codes::record(types::Fault::AddressRefused).as_str()));
    }
    assert_eq!(Client::new(site.tcp).stream().read(&mut [0]).unwrap_or(0), 0);

    // The first report is that of the one visitor who is admitted.
    let loads = || LOADS.select(&site.store, |row| Some(row.value.waiting)).unwrap();
    assert!(loads().iter().all(|waiting| *waiting == 0));
    site.admit(json!({ "allow": ["127.0.0.1"] }));
    let _waiting = TcpStream::connect(site.tcp).unwrap();
    wait("one visitor waits", || loads() == [1]);
}

#[test]
fn open_connections_end_when_their_address_is_denied() {
    let site = Site::start();
    let _toy = site.start_job();
    site.admit(json!({}));
    let mut clients = [site.http, site.tcp].map(Client::new);
    assert!(clients[0].ask("GET /upgrade", "Connection: Upgrade|Upgrade: toy|", "").contains(" 101 "));
    assert_eq!(clients[1].get("/").unwrap().1, b"toy");
    site.admit(json!({ "deny": ["127.0.0.1"] }));
    for client in &mut clients {
        let end = client.stream().read(&mut [0]).map_err(|error| error.kind());
        assert!(matches!(end, Ok(0) | Err(std::io::ErrorKind::ConnectionReset)), "{end:?}");
    }
}
