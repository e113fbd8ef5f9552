//! The router beside HAProxy and nginx from Debian: each has one worker on one core, and takes its turn with the same clients and the
//! same backend, which share another core.

mod load;
mod proxies;
mod splice;
mod strains;
mod wire;

use std::time::Duration;

use anyhow::{Context as _, Result, bail};

use self::load::{Bench, Outcome, Row, Way};
use self::proxies::{Proxy, Who};
use crate::quantile;

/// One round of one row with one proxy.
const ROUND: Duration = Duration::from_secs(2);

/// What is measured, by its name.
#[rustfmt::skip]
const ROWS: &[Row] = &[
    Row { name: "1 KiB, 64 connections", ..Row::KEPT },
    Row { name: "1 KiB, 1,000 connections", connections: 1_000, ..Row::KEPT },
    Row { name: "1 KiB, new connections", lasts: 1, ..Row::KEPT },
    Row { name: "100 KiB", connections: 32, answer: 100 << 10, ..Row::KEPT },
    Row { name: "10 MiB", connections: 8, answer: 10 << 20, ..Row::KEPT },
    Row { name: "1 MiB up", connections: 16, upload: 1 << 20, ..Row::KEPT },
    Row { name: "TLS, kept", way: Way::Https, ..Row::KEPT },
    Row { name: "TLS, handshakes", way: Way::Https, lasts: 1, ..Row::KEPT },
    Row { name: "TCP, small", way: Way::Tcp, connections: 32, ..Row::KEPT },
    Row { name: "TCP, large", way: Way::Tcp, connections: 8, answer: 10 << 20, ..Row::KEPT },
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
    load::pin(1)?;
    match args.first().copied().filter(|arg| !arg.starts_with("--")) {
        None => compare(given("--row").unwrap_or(""), number("--rounds", 5)?),
        Some("idle") => strains::idle(),
        Some("churn") => strains::churn(),
        Some("slow") => strains::slow(),
        Some("large") => strains::large(),
        Some("soak") => strains::soak(number("--millions", 50)?),
        Some("upgrades") => strains::upgrades(),
        Some(other) => bail!("there is no measurement {other:?}"),
    }
}

fn compare(only: &str, rounds: usize) -> Result<()> {
    println!(
        "medians                        CPU s/10,000     req/s    p50 ms    p99 ms  ours against it, over 1 is better"
    );
    for row in ROWS.iter().filter(|row| row.name.contains(only)) {
        let (mut bench, mut all) = (Bench::new()?, Vec::new());
        for who in Who::PROXIES.into_iter().chain((row.way == Way::Tcp).then_some(Who::Splice)) {
            all.push((Proxy::start(who, bench.port())?, Vec::new()));
        }
        for _ in 0..rounds {
            for (proxy, outcomes) in &mut all {
                outcomes.push(bench.run(&[*row], proxy, ROUND)?);
            }
        }
        println!("{}", row.name);
        let ours = medians(&all[0].1);
        for (proxy, outcomes) in &all {
            let [cpu, rate, p50, p99] = medians(outcomes);
            let ratios = format!(
                "CPU {:.2}, req/s {:.2}, p50 {:.2}, p99 {:.2}",
                cpu / ours[0],
                ours[1] / rate,
                p50 / ours[2],
                p99 / ours[3]
            );
            let ratios = if proxy.who == Who::Slipway { "" } else { &ratios };
            println!("  {:<28} {:>12.4} {rate:>9.0} {p50:>9.2} {p99:>9.2}  {ratios}", proxy.who.name(), cpu / 100.0);
        }
    }
    Ok(())
}

fn medians(outcomes: &[Outcome]) -> [f64; 4] {
    let figures = |one: &Outcome| [one.cpu_micros, one.rate, one.p50_ms, one.p99_ms];
    std::array::from_fn(|nth| quantile(&outcomes.iter().map(|one| figures(one)[nth]).collect::<Vec<_>>(), 0.5))
}
