//! `slipway store` compared with the etcd on the PATH: three members each, on one disk. Puts and reads use each store's best
//! protocol: JSON for ours, and gRPC for etcd.
//!
//! Each round restarts both stores and runs them in turn; the order alternates between rounds.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use nix::sys::signal::Signal;

use self::grpc::Grpc;
use self::http::Json;
use self::load::{Load, Outcome};
use self::report::{Bar, Report};
use self::requests::{Requests, VALUE_BYTES};
use self::servers::{Cluster, Contestant, MEMBERS};
use crate::quantile;

mod failover;
mod grpc;
mod http;
mod load;
mod million;
mod report;
mod requests;
mod servers;
mod watch;

/// Keys that are written and read again and again.
const HOT_KEYS: usize = 10_000;
const CLIENTS: [usize; 3] = [1, 64, 256];
const WATCHERS: usize = 500;
const WATCHED_PUTS_A_SECOND: u32 = 20;
const LEADER_KILLS: usize = 10;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Scenario {
    Puts,
    Reads,
    Watch,
    Failover,
    Million,
    Idle,
}

impl Scenario {
    const ALL: [(&'static str, Scenario); 6] = [
        ("puts", Scenario::Puts),
        ("reads", Scenario::Reads),
        ("watch", Scenario::Watch),
        ("failover", Scenario::Failover),
        ("million", Scenario::Million),
        ("idle", Scenario::Idle),
    ];

    /// Long ones are not repeated unless that is asked for.
    fn rounds(self) -> usize {
        match self {
            Scenario::Puts | Scenario::Reads | Scenario::Watch => 3,
            Scenario::Failover => 2,
            Scenario::Million | Scenario::Idle => 1,
        }
    }
}

/// Which members the clients talk to.
#[derive(Clone, Copy)]
enum Spread {
    /// The others would have to ask it anyway, so this is best for both.
    Leader,
    All,
}

struct Options {
    scenarios: Vec<(&'static str, Scenario)>,
    rounds: Option<usize>,
    lasts: Option<Duration>,
    contestants: Vec<Contestant>,
    spread: Spread,
    keys: Option<usize>,
}

impl Options {
    fn parse(args: &[String]) -> Result<Options> {
        let mut options = Options {
            scenarios: Scenario::ALL.to_vec(),
            rounds: None,
            lasts: None,
            contestants: Contestant::ALL.to_vec(),
            spread: Spread::Leader,
            keys: None,
        };
        let mut args = args.iter().map(String::as_str);
        while let Some(arg) = args.next() {
            let mut number = || -> Result<usize> {
                let number = args.next().with_context(|| format!("{arg} wants a number"))?.parse()?;
                ensure!(number > 0, "{arg} wants a number above zero");
                Ok(number)
            };
            match arg {
                "all" => {}
                "--rounds" => options.rounds = Some(number()?),
                "--seconds" => options.lasts = Some(Duration::from_secs(number()? as u64)),
                "--keys" => options.keys = Some(number()?),
                "--spread" => options.spread = Spread::All,
                "--only" => {
                    let name = args.next().unwrap_or_default();
                    options.contestants.retain(|who| who.name() == name);
                    ensure!(!options.contestants.is_empty(), "--only wants `ours` or `etcd`");
                }
                name => {
                    options.scenarios.retain(|(known, _)| *known == name);
                    if options.scenarios.is_empty() {
                        bail!("there is no {name:?}; `cargo xtask bench help` lists what there is");
                    }
                }
            }
        }
        Ok(options)
    }

    fn seconds(&self, usual: Duration) -> Duration {
        self.lasts.unwrap_or(usual)
    }

    fn hot_keys(&self) -> usize {
        self.keys.unwrap_or(HOT_KEYS).min(HOT_KEYS)
    }

    /// The members that clients take in turn.
    fn targets(&self, cluster: &Cluster) -> Result<Vec<SocketAddr>> {
        Ok(match self.spread {
            Spread::Leader => vec![cluster.client_address(cluster.leader()?)],
            Spread::All => (0..MEMBERS).map(|at| cluster.client_address(at)).collect(),
        })
    }
}

pub(crate) fn run(args: &[String]) -> Result<()> {
    let options = Options::parse(args)?;
    servers::remove_leftovers();
    if options.contestants.contains(&Contestant::Etcd) {
        say(&crate::version("etcd", "--version")?);
    }
    let mut failed = 0;
    for (name, scenario) in &options.scenarios {
        let mut report = Report::default();
        // One that fails does not take the figures of the others, nor those that it had itself.
        if let Err(error) = run_rounds(name, *scenario, &options, &mut report) {
            say(&format!("{name}: {error:#}"));
            failed += 1;
        }
        println!("\n{name}\n{}", report.text());
    }
    ensure!(failed == 0, "{failed} scenarios did not come to their end");
    Ok(())
}

fn run_rounds(name: &str, scenario: Scenario, options: &Options, report: &mut Report) -> Result<()> {
    let rounds = options.rounds.unwrap_or(scenario.rounds());
    let mut order = options.contestants.clone();
    for round in 1..=rounds {
        for who in &order {
            // Others who compute on this machine take from rates and add to p99; who reads the figures has to know.
            let load = std::fs::read_to_string("/proc/loadavg")?;
            let load = load.split(' ').next().unwrap_or_default();
            say(&format!("{name}, round {round} of {rounds}: {} (load average {load})", who.name()));
            let done = match scenario {
                Scenario::Puts => puts(*who, options, report),
                Scenario::Reads => reads(*who, options, report),
                Scenario::Watch => watch(*who, options, report),
                Scenario::Failover => failover(*who, LEADER_KILLS.div_ceil(rounds), report),
                Scenario::Million => million::million(*who, options, report),
                Scenario::Idle => million::idle(*who, report),
            };
            done.with_context(|| format!("round {round} of {}", who.name()))?;
        }
        order.reverse();
    }
    Ok(())
}

/// Bars of one kind of request, beside etcd's.
struct Bars {
    rate: Bar,
    p99: Bar,
    cpu: Bar,
}

/// Run `ask` and note what it cost the members and us.
fn measure(
    (who, report): (Contestant, &mut Report),
    cluster: &Cluster,
    name: &str,
    bars: &Bars,
    ask: impl FnOnce() -> Result<Outcome>,
) -> Result<()> {
    let cpu = cluster.cpu();
    let outcome = ask().with_context(|| name.to_owned())?;
    let cpu = cluster.cpu().saturating_sub(cpu);
    #[expect(clippy::cast_precision_loss, reason = "a few seconds of answers")]
    let each = |time: Duration| in_ms(time) * 1_000.0 / outcome.answers as f64;
    report.add(who, &format!("{name}, rate /s"), bars.rate, outcome.rate);
    report.add(who, &format!("{name}, p50 ms"), Bar::None, quantile(&outcome.latencies_ms, 0.5));
    report.add(who, &format!("{name}, p99 ms"), bars.p99, quantile(&outcome.latencies_ms, 0.99));
    report.add(who, &format!("{name}, CPU us each, all members"), bars.cpu, each(cpu));
    report.add(who, &format!("{name}, CPU us each, generator"), Bar::None, each(outcome.own_cpu));
    Ok(())
}

/// Puts to keys that are there already.
fn hot_puts(cluster: &Cluster, options: &Options, clients: usize, lasts: Duration) -> Result<Outcome> {
    let mut requests = Requests::puts(options.hot_keys());
    let load = Load { clients, lasts, requests_max: usize::MAX };
    load.run(&options.targets(cluster)?, &Json { expected: r#""revision""# }, |out| requests.write_any(out))
}

fn puts(who: Contestant, options: &Options, report: &mut Report) -> Result<()> {
    let bars = Bars { rate: Bar::RatioAtLeast(3.0), p99: Bar::RatioAtMost(1.0), cpu: Bar::RatioAtMost(0.4) };
    let lasts = options.seconds(Duration::from_secs(3));
    let cluster = Cluster::start(who)?;
    million::fill(&cluster, options, options.hot_keys())?;
    for clients in CLIENTS {
        let ask = || match who {
            Contestant::Ours => hot_puts(&cluster, options, clients, lasts),
            Contestant::Etcd => {
                let mut requests = Requests::put_messages(options.hot_keys());
                let (load, grpc) =
                    (Load { clients, lasts, requests_max: usize::MAX }, Grpc::new("/etcdserverpb.KV/Put", 6));
                load.run(&options.targets(&cluster)?, &grpc, |out| requests.write_any(out))
            }
        };
        measure((who, &mut *report), &cluster, &format!("clients: {clients}"), &bars, ask)?;
    }
    Ok(())
}

fn reads(who: Contestant, options: &Options, report: &mut Report) -> Result<()> {
    let bars = Bars { rate: Bar::RatioAtLeast(3.0), p99: Bar::None, cpu: Bar::None };
    let lasts = options.seconds(Duration::from_secs(3));
    let cluster = Cluster::start(who)?;
    million::fill(&cluster, options, options.hot_keys())?;
    let encode = if who == Contestant::Ours { Requests::reads } else { Requests::read_messages };
    let mut requests = encode(options.hot_keys());
    for clients in CLIENTS {
        let load = Load { clients, lasts, requests_max: usize::MAX };
        let targets = options.targets(&cluster)?;
        let write = |out: &mut Vec<u8>| requests.write_any(out);
        let ask = || match who {
            Contestant::Ours => load.run(&targets, &Json { expected: r#""kvs""# }, write),
            Contestant::Etcd => load.run(&targets, &Grpc::new("/etcdserverpb.KV/Range", VALUE_BYTES), write),
        };
        measure((who, &mut *report), &cluster, &format!("clients: {clients}"), &bars, ask)?;
    }
    Ok(())
}

fn watch(who: Contestant, options: &Options, report: &mut Report) -> Result<()> {
    let cluster = Cluster::start(who)?;
    // Over all members, whatever is asked for: the leader alone has no CPU for so many of etcd's streams.
    let targets: Vec<SocketAddr> = (0..MEMBERS).map(|at| cluster.client_address(at)).collect();
    let leader = cluster.client_address(cluster.leader()?);
    let seconds = options.seconds(Duration::from_secs(5)).as_secs();
    let puts = usize::try_from(seconds)? * WATCHED_PUTS_A_SECOND as usize;
    let cpu = cluster.cpu();
    let delays = watch::run(&targets, leader, WATCHERS, puts, Duration::from_secs(1) / WATCHED_PUTS_A_SECOND)?;
    let cpu = cluster.cpu().saturating_sub(cpu);
    let bar = Bar::RatioAtMost(0.3);
    for (name, delays) in [("every event", &delays.every), ("last watcher", &delays.last)] {
        report.add(who, &format!("{WATCHERS} watchers, {name}: p50 ms"), bar, quantile(delays, 0.5));
        report.add(who, &format!("{WATCHERS} watchers, {name}: p99 ms"), bar, quantile(delays, 0.99));
    }
    #[expect(clippy::cast_precision_loss, reason = "a few seconds of events")]
    let each = in_ms(cpu) * 1_000.0 / delays.every.len() as f64;
    report.add(who, &format!("{WATCHERS} watchers: CPU us per event, all members"), Bar::None, each);
    Ok(())
}

fn failover(who: Contestant, kills: usize, report: &mut Report) -> Result<()> {
    let mut cluster = Cluster::start(who)?;
    for (signal, name) in [(Signal::SIGKILL, "killed"), (Signal::SIGSTOP, "frozen")] {
        for _ in 0..kills {
            let took = failover::lose_leader(&mut cluster, signal)?;
            report.add(who, &format!("leader {name}: s until the next write"), Bar::None, took);
        }
    }
    for _ in 0..kills {
        let longest = failover::stop_leader(&mut cluster)?;
        report.add(who, "leader told to end: longest gap in writes, ms", Bar::AtMost(50.0), longest);
    }
    Ok(())
}

fn in_ms(time: Duration) -> f64 {
    time.as_secs_f64() * 1_000.0
}

/// Tell what goes on, apart from results.
fn say(line: &str) {
    eprintln!("bench: {line}");
}
