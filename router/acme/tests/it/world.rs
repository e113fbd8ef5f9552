//! Pebble, its name server, a store, a router, and hosts that order.

use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::process::{Child, Command};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use acme::Seals;
use api::acme::{AcmeSettings, ChallengeKind, ORDERS, OWN, SETTINGS};
use api::barrier::{APPLY, Applied, apply_on_host};
use api::cell::{HOSTS, PRESENCE};
use api::keyring::{Confidential, OPEN_ROUTE_KEYS, ROUTERS};
use api::objects::ROUTES;
use api::paths;
use os::signal::Shutdown;
use rpc::{Client, Endpoint};
use rpc_server::Service;
use serde_json::{Value, json};
use store_client::StoreClient;
use testkit::{TempDir, wait_until};
use trust::{Key, Keyring, Secret};
use types::host::{Capacity, HostState};
use types::route::Route;

pub(crate) const LIMIT: Duration = Duration::from_secs(60);

#[derive(Clone)]
struct Keys(Arc<Keyring>);

impl Seals for Keys {
    fn seal(&self, owner: &str, text: &str) -> Option<String> {
        self.0.seal(self.0.keys()[0].id(), owner, text).ok()
    }

    fn open(&self, owner: &str, text: &str) -> Option<String> {
        self.0.open(owner, text).ok()
    }
}

pub(crate) struct World {
    pub(crate) dir: TempDir,
    pub(crate) store: StoreClient,
    /// Where the name server is told what to answer.
    pub(crate) dns: SocketAddr,
    server: SocketAddr,
    https_port: u16,
    keys: Keys,
    threads: Vec<(Shutdown, JoinHandle<()>)>,
    children: Vec<Child>,
}

impl World {
    pub(crate) fn start() -> World {
        let dir = TempDir::new("acme");
        let mut options = consensus::Options::new(&dir.path().join("store"), "one");
        (options.settings.election, options.settings.heartbeat) =
            (Duration::from_millis(50), Duration::from_millis(10));
        let (replica, socket) = (consensus::Replica::open(options).unwrap(), paths::store_socket(dir.path()));
        let name = replica.serve(&socket).unwrap();
        let mut ring = Keyring::default();
        ring.add(&[Key::new(os::clock::wall())]);
        let [dns, names, server, roots] = [(); 4].map(|()| testkit::unused_address());
        let (store, keys) = (StoreClient::new(&socket), Keys(Arc::new(ring)));
        let mut world =
            World { dir, store, dns, server, https_port: 0, keys, threads: Vec::new(), children: Vec::new() };
        world.thread(move |until| {
            until.wait();
            replica.close();
            name.remove();
        });
        let [http_port, https_port] = world.router();
        world.https_port = https_port;
        let run_dir = world.dir.path().to_owned();
        world.daemon("h1", move |revision| apply_on_host(&run_dir, revision, Applied::default));
        let key = Secret::new().unwrap();
        world.write("own.pem", &key.self_signed(&["127.0.0.1"], os::clock::wall(), 10 * LIMIT).unwrap());
        world.write("own.key", &key.pem());
        let config = json!({"listenAddress": server, "managementListenAddress": roots, "certificate": "own.pem",
            "privateKey": "own.key", "httpPort": http_port, "tlsPort": https_port});
        world.write("pebble.json", &json!({ "pebble": config }).to_string());
        let only_dns = format!("-dns01={names} -management={dns} -defaultIPv6= -http01= -https01= -tlsalpn01=");
        world.child("pebble-challtestsrv", &only_dns);
        world.child("pebble", &format!("-strict -config=pebble.json -dnsserver={names}"));
        world.dns("set-default-ipv4", r#"{"ip": "127.0.0.1"}"#);
        world.curl(&["-f", "--cacert", "own.pem", "-o", "root.pem", &format!("https://{roots}/roots/0")]);
        world.curl(&["-f", "--cacert", "own.pem", &format!("https://{server}/dir")]);
        world
    }

    /// Put a proxy in front of Pebble that offers renewal information.
    pub(crate) fn add_renewal_info(&mut self) {
        self.write("ari_proxy.py", include_str!("ari_proxy.py"));
        let proxy = testkit::unused_address();
        self.child("python3", &format!("ari_proxy.py {} {}", proxy.port(), self.server.port()));
        self.server = proxy;
        self.curl(&["-f", "--cacert", "own.pem", &format!("https://{proxy}/dir")]);
    }

    /// Gives its ports for HTTP and HTTPS.
    fn router(&mut self) -> [u16; 2] {
        let any = SocketAddr::from(([127, 0, 0, 1], 0));
        let options = router::Options {
            listen: vec![any],
            listen_tls: Some(any),
            run_dir: self.dir.path().into(),
            job: "h1-11111111".parse().unwrap(),
            workers: 1,
            settings: router::Settings::STANDARD,
            access_log: router::AccessLog::Off,
            memory_bytes: None,
            drain_wait: Duration::ZERO,
        };
        let ring = Service::new(Arc::new(self.keys.clone())).on(&OPEN_ROUTE_KEYS, |keys, _, sealed| {
            Ok(sealed.iter().map(|text| keys.open(ROUTERS, text).map(Confidential)).collect())
        });
        self.thread(move |until| {
            let listening = ring.listen(&paths::route_keys_socket(&options.run_dir), until).unwrap();
            router::run(&options, until).unwrap();
            listening.finish();
        });
        let (api, status) =
            (Client::service(self.dir.path(), "router"), Endpoint::<(), Value>::get("/.well-known/status"));
        let told =
            wait_until("a router", LIMIT, || api.call(&status, &[], &()).ok().filter(|it| it["status"] == "healthy"));
        [0, 1].map(|at| told["listen"][at].as_str().unwrap().parse::<SocketAddr>().unwrap().port())
    }

    /// Add a host whose daemon responds to the barrier with `apply`.
    pub(crate) fn daemon(&mut self, name: &str, apply: impl Fn(u64) -> Applied + Send + Sync + 'static) {
        let host = json!({"id": name, "state": HostState::Up, "capacity": Capacity::default()});
        HOSTS.put(&self.store, &[name], &serde_json::from_value(host).unwrap(), None).unwrap();
        PRESENCE.put(&self.store, &[name], &serde_json::from_value(json!({ "host": name })).unwrap(), None).unwrap();
        let socket = paths::host_socket_of(self.dir.path(), &name.parse().unwrap());
        fs::create_dir_all(socket.parent().unwrap()).unwrap();
        let service = Service::new(Arc::new(())).on(&APPLY, move |(), _, revision| Ok(apply(revision)));
        let shutdown = Shutdown::new();
        let listening = service.listen(&socket, &shutdown).unwrap();
        self.thread(move |until| {
            until.wait();
            shutdown.ask();
            listening.finish();
        });
    }

    fn thread(&mut self, body: impl FnOnce(&Shutdown) + Send + 'static) -> Shutdown {
        let shutdown = Shutdown::new();
        let until = shutdown.clone();
        self.threads.push((shutdown.clone(), os::thread::spawn("part", move || body(&until)).unwrap()));
        shutdown
    }

    fn child(&mut self, program: &str, args: &str) {
        let log = fs::File::create(self.dir.path().join(format!("{program}.log"))).unwrap();
        let mut command = Command::new(program);
        command.args(args.split(' ')).current_dir(self.dir.path()).stdout(log.try_clone().unwrap()).stderr(log);
        command.envs([("PEBBLE_VA_NOSLEEP", "1"), ("PEBBLE_WFE_NONCEREJECT", "15")]);
        self.children.push(command.spawn().expect("script/test installs pebble"));
    }

    pub(crate) fn write(&self, name: &str, text: &str) {
        fs::write(self.dir.path().join(name), text).unwrap();
    }

    /// Until it succeeds.
    fn curl(&self, args: &[&str]) {
        let mut curl = Command::new("curl");
        curl.args(["-sS", "--noproxy", "*"]).args(args).current_dir(self.dir.path());
        let done = os::clock::wait_for(LIMIT, || curl.output().unwrap().status.success().then_some(()));
        assert!(done.is_some(), "{:?}\n{:?}", curl.output(), ORDERS.select(&self.store, Some));
    }

    pub(crate) fn dns(&self, verb: &str, body: &str) {
        self.curl(&["-f", "-d", body, &format!("http://{}/{verb}", self.dns)]);
    }

    /// Until the router shows a certificate for this host that leads to Pebble's root.
    pub(crate) fn wait_trusted(&self, host: &str) {
        let place = format!("{host}:{}", self.https_port);
        self.curl(&["--cacert", "root.pem", "--resolve", &format!("{place}:127.0.0.1"), &format!("https://{place}/")]);
    }

    /// Close the account, as its holder can (RFC 8555, 7.3.6).
    pub(crate) fn deactivate(&self) {
        let account = api::acme::ACCOUNTS.list(&self.store, &[]).unwrap().0.remove(0).value;
        let key = Secret::from_pem(&self.keys.open(api::acme::OWNER, &account.key.0).unwrap()).unwrap();
        let (url, mut nonce) = (account.url.unwrap(), String::new());
        // The refusal of a nonce brings the next one.
        testkit::wait_until("the account is closed", LIMIT, || {
            let header = json!({"alg": "ES256", "kid": url, "url": url, "nonce": nonce});
            let signed = key.jws(&header.to_string(), r#"{"status": "deactivated"}"#).unwrap();
            self.curl(&[
                "--cacert",
                "own.pem",
                "-io",
                "answer",
                "-HContent-Type: application/jose+json",
                "-d",
                &signed,
                &url,
            ]);
            let answer = fs::read_to_string(self.dir.path().join("answer")).unwrap();
            nonce = answer.lines().find_map(|line| line.strip_prefix("replay-nonce: ")).unwrap().to_owned();
            answer.contains("deactivated").then_some(())
        });
    }

    /// How many Pebble has taken.
    pub(crate) fn orders(&self) -> usize {
        fs::read_to_string(self.dir.path().join("pebble.log")).unwrap().matches("Added order").count()
    }

    pub(crate) fn route(&self, domain: &str) {
        let route = Route::http(os::entropy::uuid().parse().unwrap(), "web".parse().unwrap(), domain);
        ROUTES.put(&self.store, &[route.id.as_str()], &route, None).unwrap();
    }

    pub(crate) fn turn_on(&self, challenge: ChallengeKind) {
        let settings = AcmeSettings {
            directory: format!("https://{}/dir", self.server),
            agree_terms: true,
            redirect: false,
            email: "ops@example.org".into(),
            challenge,
            binding: None,
            authorities: fs::read_to_string(self.dir.path().join("own.pem")).unwrap(),
        };
        SETTINGS.put(&self.store, &[OWN], &settings, None).unwrap();
    }

    pub(crate) fn hook(&self, host: &str, script: &str) {
        self.write(host, &format!("#!/bin/sh\ncd \"${{0%/*}}\"\n{script}\n"));
        fs::set_permissions(self.dir.path().join(host), fs::Permissions::from_mode(0o700)).unwrap();
    }

    /// Gives what stops it.
    pub(crate) fn host(&mut self, name: &str) -> Shutdown {
        let options = acme::Options {
            store: self.store.clone(),
            host: name.parse().unwrap(),
            run_dir: self.dir.path().into(),
            seals: Box::new(self.keys.clone()),
            dns_hook: self.dir.path().join(name),
        };
        self.thread(move |until| acme::run(&options, until))
    }
}

impl Drop for World {
    fn drop(&mut self) {
        for child in &mut self.children {
            let _ = child.kill();
            let _ = child.wait();
        }
        for (shutdown, thread) in self.threads.drain(..).rev() {
            shutdown.ask();
            let _ = thread.join();
        }
    }
}
