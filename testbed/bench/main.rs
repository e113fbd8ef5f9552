//! Benchmarks against peers: `cargo xtask bench NAME`. Slipway and its peers alternate in one run on one machine. The output is
//! ratios, medians and CPU time, because absolute times mostly reflect the machine. Results are in `docs/benchmarks.md`.
#![expect(
    clippy::unwrap_used,
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a measurement stops at what it did not expect, and its output is for people"
)]
#![forbid(unsafe_code)]

use std::process::ExitCode;

mod h2_frames;
mod pg;
mod replication;
mod router;
mod runtime;
mod store;

const USAGE: &str = "\
cargo xtask bench NAME

  runtime [N] [--serial]
                  create, start, wait and delete of /bin/true, N times (300) each, beside the crun and runc on the PATH;
                  then, without --serial, 100 containers at once
  pg [add|switchover|overhead|pitr|change|restore]...
                  a new Postgres; switchovers under pgbench; route and pool beside none; ten restores to a second;
                  3, 2, 1, 3 members and a major upgrade under writes; a restore of 5 GB beside a plain copy
  redis|mysql [ROUNDS]
                  ROUNDS rounds (15) of reads and writes on three members, beside the same servers with two replicas and nothing of
                  ours, and beside a single member; they need redis-benchmark or sysbench on the PATH
  router [--rounds N] [--row PART]
                  our router, and the HAProxy and nginx on the PATH, one worker each
  router login [--rounds N]
                  our router in a one-host cluster, for a route with a login beside an open one
  router ranges [--rounds N]
                  our router with a thousand ranges of addresses, beside itself without
  router cluster [--rounds N]
                  our router in a one-host cluster with its access log, beside a standalone one without
  router differential
                  curl, PHP, Node.js, gunicorn, Python, Go and Java as clients and servers, through all three proxies
  router idle|churn|slow|floods|large|upgrades|soak [--millions N]
                  memory of idle connections; 10,000 routes that change; slow clients; 2 GiB each way;
                  50 upgrades under load; 50 million requests
  store [puts|reads|watch|failover|million|idle|all] [--rounds N] [--seconds N] [--only ours|etcd] [--spread] [--keys N]
                  three members of our store beside three of etcd; --spread: clients use all members in turn
                  instead of the leader; --keys: fewer than a million
";

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let number = |usual: usize| args.get(1).and_then(|text| text.parse().ok()).unwrap_or(usual);
    match args.first().map(String::as_str) {
        Some("pg") => pg::run(&args[1..]),
        Some(engine @ ("redis" | "mysql")) => replication::run(engine, number(15)),
        Some("runtime") => runtime::run(number(300), !args.iter().any(|arg| arg == "--serial")),
        Some("router") => {
            if let Err(error) = router::run(&args[1..]) {
                eprintln!("bench router: {error:#}");
                return ExitCode::FAILURE;
            }
        }
        Some("store") => {
            if let Err(error) = store::run(&args[1..]) {
                eprintln!("bench store: {error:#}");
                return ExitCode::FAILURE;
            }
        }
        _ => {
            eprint!("{USAGE}");
            return ExitCode::from(2);
        }
    }
    ExitCode::SUCCESS
}

/// The value below which `share` (0 to 1) of `values` lie.
fn quantile(values: &[f64], share: f64) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        clippy::cast_precision_loss,
        reason = "an index from a share of a small count"
    )]
    let at = ((sorted.len() - 1) as f64 * share).round() as usize;
    sorted[at]
}

/// The first line that a peer prints about its version.
fn version(program: &str, flag: &str) -> anyhow::Result<String> {
    use anyhow::Context as _;
    let output = std::process::Command::new(program).arg(flag).output();
    let output = output.with_context(|| format!("{program} is not on the PATH"))?;
    Ok(String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).lines().next().unwrap_or_default().to_owned())
}
