//! The router beside the HAProxy and nginx on the PATH: each has one worker on one core, and takes its turn with the same clients
//! and the same backend, which share another core.

mod cluster;
mod differential;
mod floods;
mod load;
mod proxies;
mod splice;
mod strains;
mod wire;

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use serde_json::json;

use self::load::{Bench, Outcome, Protocol, Row};
use self::proxies::{Proxy, Who};
use crate::quantile;

/// What one proxy has in one round of a row. Short, so that all meet the machine in the same mood.
const TURN: Duration = Duration::from_millis(500);

/// What is measured, by its name.
#[rustfmt::skip]
const ROWS: &[Row] = &[
    Row { name: "1 KiB, 64 connections", ..Row::KEPT },
    Row { name: "1 KiB, 1,000 connections", connections: 1_000, ..Row::KEPT },
    Row { name: "1 KiB, new connections", lasts: 1, ..Row::KEPT },
    Row { name: "100 KiB", connections: 32, answer: 100 << 10, ..Row::KEPT },
    Row { name: "10 MiB", connections: 8, answer: 10 << 20, ..Row::KEPT },
    Row { name: "1 MiB up", connections: 16, upload: 1 << 20, ..Row::KEPT },
    Row { name: "TLS, kept", protocol: Protocol::Https, ..Row::KEPT },
    Row { name: "TLS, handshakes", protocol: Protocol::Https, lasts: 1, ..Row::KEPT },
    Row { name: "HTTP/2, 8 streams", protocol: Protocol::Https, connections: 8, h2_streams: 8, ..Row::KEPT },
    Row { name: "TCP, small", protocol: Protocol::Tcp, connections: 32, ..Row::KEPT },
    Row { name: "TCP, large", protocol: Protocol::Tcp, connections: 8, answer: 10 << 20, ..Row::KEPT },
    Row { name: "web socket echo", ..Row::SOCKET },
];

pub(crate) fn run(args: &[String]) -> Result<()> {
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    if let ["splice", from, to] = args[..] {
        return splice::forward(from, to);
    }
    let given = |name: &str| args.iter().copied().skip_while(|arg| *arg != name).nth(1);
    let number = |name, usual: usize| {
        given(name).map_or(Ok(usual), |text| text.parse().with_context(|| format!("{name} {text}")))
    };
    let _ = os::file::allow_open();
    match args.first().copied() {
        Some("cluster") => return cluster::run(cluster::against_standalone, number("--rounds", 15)?),
        Some("login") => return cluster::run(cluster::with_login, number("--rounds", 15)?),
        Some("differential") => return differential::run(),
        _ => load::pin(1)?,
    }
    match args.first().copied().filter(|arg| !arg.starts_with("--")) {
        None => compare(given("--row").unwrap_or(""), number("--rounds", 15)?),
        Some("ranges") => ranges(number("--rounds", 60)?),
        Some("idle") => strains::idle(),
        Some("churn") => strains::churn(),
        Some("slow") => strains::slow(),
        Some("floods") => floods::run(),
        Some("large") => strains::large(),
        Some("soak") => strains::soak(number("--millions", 50)?),
        Some("upgrades") => strains::upgrades(),
        Some(other) => bail!("there is no measurement {other:?}"),
    }
}

fn compare(only: &str, rounds: usize) -> Result<()> {
    for who in Who::PROXIES {
        println!("{}", who.version()?);
    }
    println!(
        "medians                        CPU s/10,000     req/s    p50 ms    p99 ms  ours against it, over 1 is better"
    );
    for row in ROWS.iter().filter(|row| row.name.contains(only)) {
        let (mut bench, mut all) = (Bench::new()?, Vec::new());
        let has_floor = row.protocol == Protocol::Tcp || row.answer.max(row.upload) >= 1 << 20;
        for who in Who::PROXIES.into_iter().chain(has_floor.then_some(Who::Splice)) {
            all.push((Proxy::start(who, bench.port())?, Vec::new()));
        }
        for round in 0..rounds {
            for turn in 0..all.len() {
                // Nobody is always the first.
                let nth = (round + turn) % all.len();
                let (proxy, figures) = &mut all[nth];
                let Outcome { cpu_micros, rate, p50_ms, p99_ms, .. } = bench.run(&[*row], proxy, TURN)?;
                figures.push([cpu_micros / 100.0, rate, p50_ms, p99_ms]);
            }
        }
        println!("{}", row.name);
        for (proxy, figures) in &all {
            let [cpu, rate, p50, p99] = medians(figures);
            let against = if proxy.who == Who::Slipway { String::new() } else { ratios(&all[0].1, figures) };
            println!("  {:<28} {cpu:>12.4} {rate:>9.0} {p50:>9.2} {p99:>9.2}  {against}", proxy.who.name());
        }
    }
    Ok(())
}

/// Our router with a thousand ranges on its routes, beside itself without. A second one without shows the noise.
fn ranges(rounds: usize) -> Result<()> {
    // No two touch, so none are merged, and they lie on both sides of the clients' address.
    let list = |first: u32| Vec::from_iter((0..500).map(|nth| format!("{}.{}.1.0/24", 2 + nth / 2, first + nth % 2)));
    let mut allow = list(10);
    allow[0] = "127.0.0.0/24".to_owned();
    let policies = [json!({}), json!({ "allow": allow, "deny": list(20) }), json!({})];
    for row in ROWS
        .iter()
        .filter(|row| ["64 connections", "new connections", "HTTP/2"].iter().any(|part| row.name.contains(part)))
    {
        let (mut bench, mut ratios) = (Bench::new()?, Vec::new());
        for round in 0..rounds {
            let mut cpu = [0.0; 3];
            for nth in (0..3).map(|turn| (round + turn) % 3) {
                // Two processes differ by the places of their memory, so each turn has a new one.
                let proxy = Proxy::start_with(Who::Slipway, bench.port(), |plan| {
                    plan["routes"][0]["policy"] = policies[nth].clone()
                })?;
                cpu[nth] = bench.run(&[*row], &proxy, TURN)?.cpu_micros;
            }
            ratios.push([cpu[1] / cpu[0], cpu[2] / cpu[0], 0.0, 0.0]);
        }
        let [with, without, ..] = medians(&ratios);
        println!("{:<28} CPU with 1,000 ranges {with:.3}, and again without {without:.3}", row.name);
    }
    Ok(())
}

/// Taken within each round: the machine's speed changes by more from one minute to the next than the programs differ.
fn ratios(ours: &[[f64; 4]], theirs: &[[f64; 4]]) -> String {
    let each = ours.iter().zip(theirs).map(|(ours, theirs)| std::array::from_fn(|nth| theirs[nth] / ours[nth]));
    let [cpu, rate, p50, p99] = medians(&each.collect::<Vec<_>>());
    format!("CPU {cpu:.2}, req/s {:.2}, p50 {p50:.2}, p99 {p99:.2}", rate.recip())
}

fn medians(rounds: &[[f64; 4]]) -> [f64; 4] {
    std::array::from_fn(|nth| quantile(&rounds.iter().map(|round| round[nth]).collect::<Vec<_>>(), 0.5))
}
