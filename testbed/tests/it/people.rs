//! People on a real cluster: in a browser, and their removal on several hosts.

use std::io::{Read as _, Write as _};
use std::process::{Child, Stdio};
use std::time::Duration;

use testbed::cluster::{COMMON_LAYERS, HTTP_PORT, Options};
use testbed::{App, Cluster, Hosts, browser, shell};
use testkit::wait_until;

const LIMIT: Duration = Duration::from_secs(120);

/// An app that tells what it learns of its visitor, and keeps a request for `/socket` open.
const SERVER: &str = r#"
import http.server, os
class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    def do_GET(self):
        if self.path == "/socket":
            self.wfile.write(b"HTTP/1.1 101 Switching\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
            self.rfile.read()
            return
        seen = [self.headers.get(name, "-") for name in ["X-Slipway-User", "X-Slipway-Role", "Cookie"]]
        body = "user {} role {} cookie {}".format(*seen).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)
    do_POST = do_GET
http.server.ThreadingHTTPServer(("", int(os.environ["PORT"])), Handler).serve_forever()
"#;

fn app<'a>(cluster: &'a Cluster, name: &str) -> App<'a> {
    App::from_files(
        cluster,
        name,
        &[("server.py", SERVER), ("requirements.txt", ""), ("Procfile", "web: python3 server.py\n")],
    )
}

#[test]
fn cluster_lets_a_person_in_with_a_passkey_and_out_in_one_step() {
    let cluster = Cluster::start(Options { is_open: true, ..Options::default() });
    cluster.load_layers(&COMMON_LAYERS);
    let site = app(&cluster, "site");
    app(&cluster, "sibling").deploy(&[]);
    let mut node = browser::script(&cluster, "people.js");
    let said = shell::run(node.env("CLIENT_BIN", shell::client_binary()).env("SITE_DIR", &site.dir)).ok();
    testbed::say(said.lines().last().unwrap_or_default());
}

/// A command of a user, through the API of one host. It has printed `mark`, and goes on.
fn start(host: &Cluster, login: &[(&str, String)], line: &str, mark: &str) -> Child {
    let output = host.path(&format!("out-{:.8}", os::entropy::uuid()));
    let file = std::fs::File::create(&output).unwrap();
    let mut command = host.command("sh".as_ref());
    command.args(["-c", line]).env("CLIENT", shell::client_binary()).envs(login.iter().cloned());
    command.env("SLIPWAY_API_ADDRESS", host.address(api::paths::PORT).to_string()).env("SLIPWAY_APP", "site");
    let child = command.stdin(Stdio::piped()).stdout(file.try_clone().unwrap()).stderr(file).spawn().unwrap();
    let said = || std::fs::read_to_string(&output).unwrap();
    assert!(testkit::wait_for(LIMIT, || said().contains(mark).then_some(())).is_some(), "{line}: {}", said());
    child
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_ends_every_open_connection_of_a_removed_user_on_every_host() {
    let mut hosts = Hosts::start(3);
    let first = &hosts.hosts[0];
    testbed::scenario::pg::prepare(&hosts.hosts);
    let site = app(first, "site");
    site.deploy(&[]);
    let slipway = |line: &str| site.slipway_here(&Vec::from_iter(line.split(' '))).ok();
    let login = first.login(&["kim", "--role", "app-admin", "--for", "site"]);
    for line in [
        "resource add postgres",
        "route update site.slipway.localhost login=on",
        "user invite kim --role app-admin --for site",
        "user assign kim --token kim",
    ] {
        slipway(line);
    }
    let request = format!(
        "GET /socket HTTP/1.1\r\nHost: site.slipway.localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nX-Slipway-Token: {}\r\n\r\n",
        login[2].1
    );
    let open_socket = |host: &Cluster| {
        let mut stream = host.net.connect(host.address(HTTP_PORT), LIMIT).unwrap();
        let mut head = [0; 4_096];
        stream.write_all(request.as_bytes()).and_then(|()| stream.read(&mut head)).unwrap();
        head.starts_with(b"HTTP/1.1 101").then_some(stream)
    };
    for host in &hosts.hosts {
        assert_eq!(host.get("site").unwrap().status, 401);
    }
    let sockets = Vec::from_iter(hosts.hosts.iter().map(|host| open_socket(host).unwrap()));
    // psql is the client's own here, so it ends only when its tunnel does.
    let tunnel = r#"url=$("$CLIENT" env get DATABASE_URL | sed 's|@[^/]*|@127.0.0.1:15432|; s|?.*||'); "$CLIENT" pg proxy & proxy=$!
        for _ in $(seq 300); do psql "$url" -c '' 2>/dev/null && break; sleep 0.2; done
        psql "$url" -Atc "select 'con' || 'nected'" -c 'select pg_sleep(600)'; kill $proxy"#;
    let lines = [
        (r#"exec "$CLIENT" log --follow --requests --init"#, "web"),
        (r#"exec "$CLIENT" exec web -- sh -c 'echo started; sleep 600'"#, "started"),
        (r#"exec "$CLIENT" run -- sh -c 'echo started; sleep 600'"#, "started"),
        (tunnel, "connected"),
    ];
    let mut commands = Vec::from_iter(
        hosts.hosts.iter().flat_map(|host| lines.map(|(line, mark)| (line, start(host, &login, line, mark)))),
    );
    assert!(commands.iter_mut().all(|(_, child)| child.try_wait().unwrap().is_none()));

    let began = os::clock::now();
    slipway("user remove kim --yes");
    for mut socket in sockets {
        socket.set_read_timeout(Some(LIMIT)).unwrap();
        assert!(
            !socket.read_to_end(&mut Vec::new()).is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock)
        );
    }
    for (line, child) in &mut commands {
        wait_until(line, LIMIT, || child.try_wait().unwrap());
    }
    testbed::say(&format!(
        "{} commands and 3 WebSockets ended within {:.1?}",
        commands.len(),
        os::clock::now().since(began)
    ));
    assert!(hosts.hosts.iter().all(|host| open_socket(host).is_none()));
    drop(site);
    removes_a_user_after_the_loss_of_a_host(&mut hosts);
}

fn removes_a_user_after_the_loss_of_a_host(hosts: &mut Hosts) {
    let slipway = |host: &Cluster, line: &str| host.slipway(&Vec::from_iter(line.split(' ')));
    let token = hosts.hosts[0].login(&["lee", "--role", "app-read", "--for", "site"])[2].1.clone();
    for line in ["user invite lee --role app-read --for site", "user assign lee --token lee"] {
        let _ = slipway(&hosts.hosts[0], line).ok();
    }
    let status = |host: &Cluster| {
        let (header, url) =
            (format!("X-Slipway-Token: {token}"), format!("http://site.slipway.localhost:{HTTP_PORT}/"));
        host.inside(
            "curl",
            &["-so", "/dev/null", "--noproxy", "*", "-m", "5", "-w", "%{http_code}", "-H", &header, &url],
        )
        .stdout
    };
    hosts.unplug(0);
    let left = &hosts.hosts[1..];
    wait_until("the login on the other hosts", LIMIT, || left.iter().all(|host| status(host) == "200").then_some(()));
    let _ = slipway(&left[0], "user remove lee --yes").ok();
    assert_eq!(Vec::from_iter(left.iter().map(status)), ["401"; 2]);
}
