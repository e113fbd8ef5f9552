//! A differential test: real clients call real servers through Slipway, HAProxy and nginx.
//!
//! The programs in `differential/` follow one contract. As a server, a program listens on the port in its last argument:
//!
//! - `/echo` responds with the decoded query and the request's body, and `/NUMBER` with that status, without reading the body.
//! - Every other path responds with `done`: `/stream` in two parts, `/cookies` with 150 cookies, `/twice` with its length twice and
//!   `/interim` after 20 interim responses, as far as the server's API allows.
//!
//! As a client, it reads lines of `METHOD URL BODY_BYTES FRAMING`, and prints `STATUS BODY_BYTES` or an error for each.

use std::fs::{self, File};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde_json::json;
use testkit::TempDir;

use super::load::Protocol;
use super::proxies::{Proxy, Running, Who};

/// Each request, as a client reads it, with the line that it should print.
const CASES: [(&str, &str); 18] = [
    ("GET /plain 0 length", "200 4"),
    ("HEAD /plain 0 length", "200 0"),
    ("OPTIONS /plain 0 length", "200 4"),
    ("GET /stream 0 length", "200 4"),
    ("GET /cookies 0 length", "200 4"),
    ("GET /twice 0 length", "200 4"),
    ("GET /interim 0 length", "200 4"),
    ("GET /204 0 length", "204 0"),
    ("GET /304 0 length", "304 0"),
    ("GET /999 0 length", "999 0"),
    ("GET /echo?city=Z\u{fc}rich 0 length", "200 12"),
    ("GET /echo?a[]={b|c}^ 0 length", "200 10"),
    ("DELETE /echo 10 length", "200 10"),
    ("POST /echo 3000000 length", "200 3000000"),
    ("POST /echo 100000 chunked", "200 100000"),
    ("POST /echo 100000 expect", "200 100000"),
    ("POST /401 20000000 length", "401 0"),
    ("POST /413 8000000 chunked", "413 0"),
];

/// Command lines, which the port completes. `@` is the directory of the compiled programs.
const SERVERS: [&str; 7] = [
    "node peer.js ",
    "gunicorn peer:app --bind 127.0.0.1:",
    "gunicorn peer:app --threads 4 --bind 127.0.0.1:",
    "python3 peer.py ",
    "php -d post_max_size=0 -d enable_post_data_reading=0 -S 127.0.0.1:",
    "@/peer ",
    "java -cp @ Peer ",
];

/// Command lines, with the port of the proxy that they use. Over TLS, these clients choose HTTP/2.
const CLIENTS: [(&str, Protocol); 10] = [
    ("bash curl.sh", Protocol::Http),
    ("bash curl.sh --http1.0", Protocol::Http),
    ("bash curl.sh --http2", Protocol::Https),
    ("php peer.php", Protocol::Http),
    ("node peer.js", Protocol::Http),
    ("node peer.js fetch", Protocol::Http),
    ("python3 peer.py", Protocol::Http),
    ("@/peer", Protocol::Http),
    ("@/peer", Protocol::Https),
    ("java -cp @ Peer", Protocol::Http),
];

pub(super) fn run() -> Result<()> {
    let built = TempDir::new("bench-differential");
    for build in ["go build -o @/peer peer.go", "javac -d @ Peer.java"] {
        ensure!(command(build, built.path()).status().with_context(|| build)?.success(), "{build} failed");
    }
    println!("cases that fail with Slipway and pass with a peer, with the results of Slipway, HAProxy and nginx:");
    let (mut passed, mut alone) = ([0; 3], 0);
    for server in SERVERS {
        let (_running, port) = serve(server, built.path())?;
        let start = |who| Proxy::start_with(who, port, |plan| plan["routes"][0]["domain"] = json!("*"));
        let proxies = Who::PROXIES.into_iter().map(start).collect::<Result<Vec<_>>>()?;
        for (client, protocol) in CLIENTS {
            let ask =
                |proxy| ask(client, protocol, proxy, built.path()).with_context(|| format!("{client} to {server}"));
            let outputs = proxies.iter().map(ask).collect::<Result<Vec<_>>>()?;
            for (nth, (request, expected)) in CASES.iter().enumerate() {
                let results = [0, 1, 2].map(|proxy| outputs[proxy][nth].as_str());
                let passes = results.map(|result| result == *expected);
                passed.iter_mut().zip(passes).for_each(|(count, passes)| *count += usize::from(passes));
                if !passes[0] && passes.contains(&true) {
                    println!("{client} ({protocol:?}) to {server}: {request}: {results:?}");
                    alone += usize::from(passes[1] && passes[2]);
                }
            }
        }
    }
    for (who, count) in Who::PROXIES.into_iter().zip(passed) {
        println!("{} passes {count} of {} cases", who.version()?, SERVERS.len() * CLIENTS.len() * CASES.len());
    }
    ensure!(alone == 0, "{alone} cases fail with Slipway alone");
    ensure!(passed[0] > 0, "no case passes");
    println!("no case fails with Slipway alone");
    Ok(())
}

fn command(line: &str, built: &Path) -> Command {
    let line = line.replace('@', &built.to_string_lossy());
    let mut words = line.split(' ');
    let mut command = Command::new(words.next().unwrap());
    command.args(words).env("PYTHONDONTWRITEBYTECODE", "1").env("LC_ALL", "C.UTF-8");
    command.current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("bench/router/differential"));
    command
}

fn serve(server: &str, built: &Path) -> Result<(Running, u16)> {
    let address = testkit::unused_address();
    let mut command = command(&format!("{server}{}", address.port()), built);
    // PHP's server takes its script after the address.
    command.args(server.starts_with("php").then_some("peer.php")).stdout(Stdio::null()).stderr(Stdio::null());
    let running = Running(command.spawn().with_context(|| format!("start {server}"))?);
    os::clock::wait_for(Duration::from_secs(30), || TcpStream::connect(address).ok())
        .with_context(|| format!("{server} does not listen"))?;
    Ok((running, address.port()))
}

/// Returns a client's output for each case.
fn ask(client: &str, protocol: Protocol, proxy: &Proxy, built: &Path) -> Result<Vec<String>> {
    let scheme = if protocol == Protocol::Https { "https" } else { "http" };
    let origin = format!(" {scheme}://{}/", proxy.addr(protocol));
    let input = built.join("requests");
    fs::write(&input, CASES.map(|(request, _)| request.replacen(" /", &origin, 1) + "\n").concat())?;
    let output = command(client, built).stdin(File::open(input)?).output()?;
    let lines = Vec::from_iter(String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned));
    ensure!(lines.len() == CASES.len(), "{output:?}");
    Ok(lines)
}
