//! Routes from the command line to the client: certificates, sticky clients, TCP, maintenance.

use std::collections::BTreeSet;

use testbed::cluster::{AfterCut, Options};
use testbed::scenario::previews::push_branch;
use testbed::{App, Cluster};

use crate::{ANSWER, single_host};

/// Answers with the name of its job.
const SERVER: &str = "web: echo job $SLIPWAY_JOB > /tmp/index.html; exec python3 -m http.server -d /tmp $PORT\n";

/// The response of this host, or curl's error.
fn fetch(cluster: &Cluster, args: &[&str]) -> String {
    let args = [&["-sS", "-m", "10", "--noproxy", "*", "--connect-to", "::127.0.0.1:"], args].concat();
    let output = cluster.inside("curl", &args);
    if output.code == 0 { output.ok() } else { output.failed() }
}

/// Send one request, whose outcome must have `wanted` in it.
#[track_caller]
fn curl(cluster: &Cluster, args: &[&str], wanted: &str) -> String {
    let outcome = fetch(cluster, args);
    assert!(outcome.contains(wanted), "{wanted:?} is not in {outcome}");
    outcome
}

/// The same for work that no command waits for: the start of Pebble, and its certificates.
#[track_caller]
fn curl_until(cluster: &Cluster, args: &[&str], wanted: &str) -> String {
    let _ = testkit::wait_for(ANSWER, || fetch(cluster, args).contains(wanted).then_some(()));
    curl(cluster, args, wanted)
}

#[test]
fn cluster_serves_https_sticky_clients_and_tcp() {
    let cluster = single_host();
    let app = App::from_files(&cluster, "routed", &[("requirements.txt", ""), ("Procfile", SERVER)]);
    let _ = app.push().ok();
    let slipway = |line: &str| app.slipway_here(&line.split(' ').collect::<Vec<_>>()).ok();
    slipway("scale web=2");
    let (url, other) = ("https://own.example.org", "https://routed.slipway.localhost");
    let [chain, key] = cluster.certificate(&["own.example.org", "routed.slipway.localhost"]);
    assert!(slipway(&format!("route add own.example.org -c {chain} -k {key} --sticky")).contains(url));
    let jar = cluster.path("cookies").display().to_string();
    let ask = || curl(&cluster, &["--cacert", &chain, "-b", &jar, "-c", &jar, url], "job ");
    let jobs = || (0..25).map(|_| ask()).collect::<BTreeSet<_>>().len();
    assert_eq!(jobs(), 1);
    curl(&cluster, &["--cacert", &chain, other], "(60)");
    curl(&cluster, &["--insecure", other], "job ");

    staples(&cluster, &chain, &key);

    // The same files, with another certificate in them.
    let _ = cluster.certificate(&["own.example.org"]);
    slipway(&format!("route update own.example.org -c {chain} -k {key} --no-sticky pages.maintenance=later"));
    assert_eq!(jobs(), 2);
    curl(&cluster, &["--cacert", &chain, "--cert-status", url], "No OCSP response");
    let stale = ["route", "update", "own.example.org", "--ocsp", &format!("{chain}.ocsp")];
    assert!(app.slipway_here(&stale).failed().contains("for this certificate"));
    let shown = slipway("route show own.example.org");
    assert!(shown.contains("uploaded, expires") && shown.contains("pages.maintenance"), "{shown}");
    slipway("maintenance on");
    curl(&cluster, &["--cacert", &chain, "-H", "Accept: text/html", url], "later");
    slipway("maintenance off");
    ask();

    let top = slipway("route top");
    let all =
        top.lines().find(|line| line.starts_with("own.example.org/")).and_then(|line| line.split_whitespace().last());
    assert!(all.is_some_and(|all| all.parse::<u32>().unwrap() > 50), "{top}");
    let logged = slipway("log --requests --raw");
    assert!(logged.contains("host=own.example.org status=503") && !logged.contains("level=info"), "{logged}");
    let watch =
        format!("timeout 30 {} route watch own.example.org -n 1 --app routed", testbed::shell::binary().display());
    let asking = "while kill -0 $! 2>/dev/null; do curl -so /dev/null --noproxy '*' -H Host:own.example.org 127.0.0.1/seen; done";
    assert!(
        cluster.inside("sh", &["-c", &format!("{watch} & {asking}")]).ok().contains("GET own.example.org/seen 404")
    );

    assert!(slipway("route add tcp").contains("tcp:3000"));
    curl(&cluster, &["http://any:3000"], "job ");
    slipway("route remove tcp:3000");
    curl(&cluster, &["http://any:3000"], "(7)");
    orders_certificates(&cluster);
    assert!(slipway("route show own.example.org").contains("uploaded"));
    slipway("delete --yes");
}

/// The certificate is its own authority, and says of itself that it does not know.
fn staples(cluster: &Cluster, chain: &str, key: &str) {
    let respond = format!(
        "openssl ocsp -index /dev/null -CA {chain} -rsigner {chain} -rkey {key} -issuer {chain} -cert {chain} -noverify -respout {chain}.ocsp"
    );
    let _ = cluster.inside("sh", &["-c", &respond]).ok();
    let _ = cluster
        .slipway(&["route", "update", "own.example.org", "--ocsp", &format!("{chain}.ocsp"), "--app", "routed"])
        .ok();
    let ask = ["-c", "openssl s_client -status -servername own.example.org -connect 127.0.0.1:443 </dev/null"];
    assert!(cluster.inside("sh", &ask).ok().contains("Cert Status: unknown"));
}

/// From Pebble, on ports of the cluster's own network.
fn orders_certificates(cluster: &Cluster) {
    let [chain, key] = cluster.certificate(&["localhost"]);
    let [config, root, binding] =
        ["pebble.json", "root.pem", "binding"].map(|name| cluster.path(name).display().to_string());
    let secret = "abcd".repeat(12);
    std::fs::write(&binding, &secret).unwrap();
    let settings = serde_json::json!({"pebble": {"certificate": chain, "privateKey": key, "httpPort": 80,
        "externalAccountBindingRequired": true, "externalAccountMACKeys": {"customer": secret},
        "listenAddress": "127.0.0.1:14000", "managementListenAddress": "127.0.0.1:15000"}});
    std::fs::write(&config, settings.to_string()).unwrap();
    let _names = cluster.hold(&["pebble-challtestsrv", "-dns01=127.0.0.1:8053", "-defaultIPv6="]);
    let _server =
        cluster.hold(&["env", "PEBBLE_VA_NOSLEEP=1", "pebble", "-config", &config, "-dnsserver=127.0.0.1:8053"]);
    std::fs::write(&root, curl_until(cluster, &["--cacert", &chain, "https://localhost:15000/roots/0"], "BEGIN"))
        .unwrap();
    let slipway = |line: &str| cluster.slipway(&line.split(' ').collect::<Vec<_>>()).ok();
    slipway(&format!(
        "acme on --agree-terms --directory https://localhost:14000/dir --ca {chain} --eab-id customer --eab-key {binding}"
    ));
    assert_eq!(
        cluster.json(&["acme", "retry"])["settings"]["binding"],
        serde_json::json!({"id": "customer", "key": ""})
    );
    slipway("route add auto.example.org https_only=on --app routed");
    curl_until(cluster, &["--cacert", &root, "https://auto.example.org"], "job ");
    assert!(slipway("route show auto.example.org --app routed").contains("automatic"));
    slipway("route add *.try.example.org --app routed");
    slipway("previews on --domain try.example.org --app routed");
    let (_, preview) = push_branch(cluster, &App::again(cluster, "routed"), "new", &[]);
    curl_until(cluster, &["--cacert", &root, &format!("https://{preview}.try.example.org")], "job ");
    slipway("previews off --yes --app routed");
    slipway("acme off");
}

/// Answers with the client's address as the router gave it.
const ECHO_CLIENT: &str = r#"
import http.server, os
class Echo(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(f"client={self.headers['X-Forwarded-For']};".encode())
http.server.ThreadingHTTPServer(("", int(os.environ["PORT"])), Echo).serve_forever()
"#;

/// A host on which IPv6 sockets take no IPv4 clients unless they ask for them.
fn host_with_bindv6only(options: Options) -> Cluster {
    let mut host = Cluster::make(options);
    let _ = host.inside("sh", &["-c", "echo 1 >/proc/sys/net/ipv6/bindv6only"]).ok();
    host.boot();
    let _ = host.slipway(&["host", "start", "--wait"]).ok();
    host
}

/// Use every listener of a host from one of its loopback addresses.
fn every_listener_answers(host: &Cluster, address: &str, token: &serde_json::Value) {
    let literal = if address.contains(':') { format!("[{address}]") } else { address.to_owned() };
    let connect_to = format!("::{literal}:");
    let answers = |args: &[&str], wanted: &str| {
        let args = [&["-sSk", "-m", "10", "--noproxy", "*", "--connect-to", &connect_to], args].concat();
        let said = testkit::wait_for(ANSWER, || host.inside("curl", &args).stdout.contains(wanted).then_some(()));
        assert!(said.is_some(), "{wanted:?} is not in {}", host.inside("curl", &args));
    };
    answers(&["http://six.slipway.localhost/"], &format!("client={address};"));
    answers(&["https://six.slipway.localhost/"], &format!("client={address};"));
    answers(&["http://tcp-route:3000/"], "client=None;");
    let secret = token["token"]["secret"].as_str().unwrap();
    let refs = "https://git.slipway.localhost/six.git/info/refs?service=git-upload-pack";
    answers(&["--user", &format!("git:{secret}"), refs], "refs/heads/main");
    let add = r#"echo "$1" | "$0" cluster add --force here "$2" --pin "$3" && "$0" --cluster here apps"#;
    let binary = testbed::shell::binary();
    let apps =
        host.inside("sh", &["-c", add, binary.to_str().unwrap(), secret, address, token["pin"].as_str().unwrap()]);
    assert!(apps.ok().contains("six"));
    let _ = host.slipway(&["cluster", "remove", "here"]).ok();
    // The host key is recorded under the name `localhost`.
    let remote = format!("ssh://git@{literal}:2222/six.git");
    let list = r#"GIT_SSH_COMMAND="$GIT_SSH_COMMAND -o HostKeyAlias=[localhost]:2222" git ls-remote "$0""#;
    testkit::wait_until(&format!("{remote} to answer"), ANSWER, || {
        host.inside("sh", &["-c", list, &remote]).stdout.contains("refs/heads/main").then_some(())
    });
}

#[test]
fn cluster_listeners_take_ipv6_clients_and_start_without_ipv6() {
    let first = host_with_bindv6only(Options { is_open: true, ..Options::default() });
    first.make_key();
    let files = [("requirements.txt", ""), ("echo.py", ECHO_CLIENT), ("Procfile", "web: python3 echo.py\n")];
    let app = App::from_files(&first, "six", &files);
    let _ = app.push().ok();
    assert!(app.slipway_here(&["route", "add", "tcp"]).ok().contains("tcp:3000"));
    let token = first.json(&["token", "create", "laptop", "--role", "cluster-admin"]);
    // The git receiver stays on the first host; the second relays to it.
    let joins = Some(first.slipway(&["invite"]).ok().trim().to_owned());
    let mut second = host_with_bindv6only(Options { joins, ..Options::default() });
    for file in ["home/.ssh/id_ed25519", "home/.ssh/known_hosts"] {
        std::fs::copy(first.path(file), second.path(file)).unwrap();
    }
    for host in [&first, &second] {
        every_listener_answers(host, "::1", &token);
        every_listener_answers(host, "127.0.0.1", &token);
    }
    let requests = app.slipway_here(&["log", "--requests", "--raw"]).ok();
    assert!(requests.contains("::1") && !requests.contains("::ffff:"), "{requests}");

    second.power_cut(AfterCut::NothingButDisk);
    let _ = second.inside("sh", &["-c", "echo 1 >/proc/sys/net/ipv6/conf/all/disable_ipv6"]).ok();
    second.boot();
    let _ = second.slipway(&["host", "start", "--wait"]).ok();
    every_listener_answers(&second, "127.0.0.1", &token);
}
