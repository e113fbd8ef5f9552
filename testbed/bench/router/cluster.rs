//! The router as users get it, in a one-host cluster with its access log on, alternating with a standalone router without a log.
//!
//! Both run in the host's network namespace, with the same number of workers on one core, and use the same backend.

use std::fs::{self, File};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use api::controller as endpoints;
use api::discovery::{INSTANCES, Instance};
use nix::sched::{CloneFlags, setns};
use serde_json::json;
use sha2::{Digest as _, Sha256};
use store_client::StoreClient;
use testbed::cluster::{Cluster, HTTP_PORT, Options};
use testbed::shell;

use super::load::{Bench, Row, pin};
use super::proxies::{Proxy, Who, cpu_micros};
use crate::quantile;

const TURN: Duration = Duration::from_secs(1);

/// A cluster's router, with the backend of its app `bench`.
pub(super) struct Setup<'a> {
    cluster: &'a Cluster,
    bench: Bench,
    router: u32,
    /// The processes that store its access log.
    log_path: [u32; 2],
    workers: usize,
}

pub(super) fn run(measure: fn(Setup<'_>, usize) -> Result<()>, rounds: usize) -> Result<()> {
    let workers = std::thread::available_parallelism()?.get();
    let mut cluster = Cluster::start(Options::default());
    // On a thread of its own, because it leaves this network namespace.
    let measured =
        std::thread::scope(|scope| scope.spawn(|| measure(set_up(&cluster, workers)?, rounds)).join().unwrap());
    cluster.purge();
    measured
}

fn set_up(cluster: &Cluster, workers: usize) -> Result<Setup<'_>> {
    let _ = cluster.slipway(&["create", "bench", "--no-remote"]).ok();
    let _ = cluster.slipway(&["route", "add", "r0.example", "--app", "bench"]).ok();
    let router = process("router")?;
    let shim = ancestors(router).find(|pid| has_role(*pid, "shim")).context("the router has no shim")?;
    let log_path = [shim, process("host")?];
    for pid in [router].iter().chain(&log_path) {
        let _ = shell::sh("taskset", &["-apc", "0", &pid.to_string()]).ok();
    }
    setns(File::open(format!("/run/netns/{}", cluster.net.name))?, CloneFlags::CLONE_NEWNET)?;
    pin(1)?;
    let bench = Bench::new()?;
    let instance = Instance::up("bench-web".parse()?, "bench-00000000".parse()?, format!("127.0.0.1:{}", bench.port()));
    // Only the requests of a release are counted for its verdict.
    let instance = Instance { release: Some(os::entropy::uuid().parse()?), ..instance };
    let store = StoreClient::new(&api::paths::store_socket(&cluster.path("run")));
    INSTANCES.put(&store, &["bench-web", "bench-00000000"], &instance, None)?;
    Ok(Setup { cluster, bench, router, log_path, workers })
}

/// The cost of a login: the same requests to an open route, and with a cookie or a token to one that has a login.
pub(super) fn with_login(Setup { cluster, mut bench, router, .. }: Setup<'_>, rounds: usize) -> Result<()> {
    let _ = cluster.slipway(&["route", "add", "closed.localhost", "login=on", "--app", "bench"]).ok();
    let token = cluster.token("app-read", Some("bench"));
    let api = |secret: &str| {
        rpc::Client::service(&cluster.path("run"), endpoints::OUTSIDE)
            .header("Authorization", format!("Bearer {secret}"))
    };
    let session = api(&token).call(&endpoints::SESSION_CREATE, &[], &endpoints::NewSession::default())?.secret.0;
    let nonce = "n".repeat(24);
    let nonce_digest = data_encoding::BASE64URL_NOPAD.encode(&Sha256::digest(&nonce));
    let url = api(&session)
        .call(
            &endpoints::APP_LOGIN_CREATE,
            &[],
            &endpoints::NewAppLogin { url: "http://closed.localhost/".into(), nonce_digest },
        )?
        .0;
    let (signed, _) = url.split_once('?').and_then(|(_, query)| query.rsplit_once('.')).context("no signature")?;
    let logins = [format!("Cookie: __Host-slipway-login={signed}.{nonce}"), format!("Authorization: Bearer {token}")];
    for login in &logins {
        let args = ["-fsS", "--noproxy", "*", "-m", "1", "-H", login, "http://closed.localhost/1"];
        // Nothing answers before the first round, so a request that has passed runs into curl's limit.
        testkit::wait_until("the login", Duration::from_secs(30), || {
            (cluster.inside("curl", &args).code == 28).then_some(())
        });
    }
    let closed =
        logins.map(|login| Row { fields: Some(format!("Host: closed.localhost\r\n{login}\r\n").leak()), ..Row::KEPT });
    let (member, rows) =
        (Proxy::attach(router, ([127, 0, 0, 1], HTTP_PORT).into())?, [Row::KEPT, closed[0], closed[1]]);
    let mut ratios = [Vec::new(), Vec::new()];
    for round in 0..rounds {
        let mut costs = [0.0; 3];
        for turn in (0..3).map(|turn| (round + turn) % 3) {
            costs[turn] = bench.run(&rows[turn..=turn], &member, TURN)?.cpu_micros;
        }
        ratios.iter_mut().zip(&costs[1..]).for_each(|(ratios, cost)| ratios.push(cost / costs[0]));
    }
    println!("CPU time of the router for 1 KiB in {rounds} rounds; medians of login / open route:");
    println!("  with a cookie   {:.2}\n  with a token    {:.2}", quantile(&ratios[0], 0.5), quantile(&ratios[1], 0.5));
    Ok(())
}

pub(super) fn against_standalone(
    Setup { cluster, mut bench, router, log_path, workers }: Setup<'_>,
    rounds: usize,
) -> Result<()> {
    let alone = Proxy::start_with(Who::Slipway, bench.port(), |plan| plan["workers"] = json!(workers))?;
    let member = Proxy::attach(router, ([127, 0, 0, 1], HTTP_PORT).into())?;
    let (mut own, mut whole, mut rates, mut requests) = (Vec::new(), Vec::new(), Vec::new(), 0);
    for round in 0..rounds {
        let mut turn = |proxy| -> Result<_> {
            let used = || [cpu_micros(router), log_path.map(cpu_micros).iter().sum()];
            let before = used();
            let outcome = bench.run(&[Row::KEPT], proxy, TURN)?;
            let after = used();
            Ok((outcome, (after[1] - before[1]) / (after[0] - before[0])))
        };
        let first = (round % 2 == 0).then(|| turn(&alone)).transpose()?;
        let (inside, log_share) = turn(&member)?;
        let (outside, _) = first.map_or_else(|| turn(&alone), Ok)?;
        own.push(inside.cpu_micros / outside.cpu_micros);
        whole.push(inside.cpu_micros * (1.0 + log_share) / outside.cpu_micros);
        rates.push(inside.rate / outside.rate);
        requests += inside.requests;
    }
    let log = cluster.slipway(&["log", "--app", "bench", "--requests", "-n", "1"]).ok();
    ensure!(log.contains("status=200"), "the requests were not logged: {log}");
    let admin = rpc::Client::service(&cluster.path("run"), "router");
    let metrics =
        std::io::read_to_string(admin.request(&http1::Method::Get, "/metrics", &[], rpc::client::Body::None)?)?;
    ensure!(metrics.contains("log_lines_lost_total 0\n"), "the router dropped log lines");
    println!("{requests} requests of 1 KiB in {rounds} rounds; medians of cluster / standalone:");
    println!("  CPU time of the router                {:.2}", quantile(&own, 0.5));
    println!("  with its shim and the host's daemon   {:.2}", quantile(&whole, 0.5));
    println!("  requests per second                   {:.2}", quantile(&rates, 0.5));
    Ok(())
}

fn has_role(pid: u32, role: &str) -> bool {
    fs::read_to_string(format!("/proc/{pid}/cmdline")).is_ok_and(|words| words.split('\0').nth(1) == Some(role))
}

fn parent(pid: u32) -> Result<u32> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    Ok(status.lines().find_map(|line| line.strip_prefix("PPid:")).context("no parent")?.trim().parse()?)
}

fn ancestors(pid: u32) -> impl Iterator<Item = u32> {
    std::iter::successors(parent(pid).ok(), |pid| parent(*pid).ok())
}

/// The process with this role among this program's descendants.
fn process(role: &str) -> Result<u32> {
    let pids = fs::read_dir("/proc")?.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let is_ours = |pid| ancestors(pid).any(|pid| pid == std::process::id());
    pids.filter(|pid| has_role(*pid, role)).find(|pid| is_ours(*pid)).with_context(|| format!("no {role} runs"))
}
