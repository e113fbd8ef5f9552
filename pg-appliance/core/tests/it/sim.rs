//! Seeded faults: no acknowledged write is lost, no two primaries acknowledge, and afterwards all comes back by itself.

use std::time::Duration;

use host_types::datastore::{Action, Source, Topology};
use pg_appliance_core::Event;
use stdx::Rng;
use testkit::Faults;

use crate::cluster::{Bug, Cluster, STORE, Verdict};

fn strike(cluster: &mut Cluster, rng: &mut Rng, disks: &mut u64) {
    let seats = Vec::from_iter(cluster.jobs.keys().copied());
    let state = cluster.view.state.clone().unwrap_or_default();
    let [any, other] = [(); 2].map(|()| seats[rng.index(seats.len())]);
    let chosen = [Some(state.primary), state.sync, None][rng.index(3)];
    let seat = chosen.map(|id| id.seat).filter(|seat| seats.contains(seat)).unwrap_or(any);
    match rng.below(24) {
        0 | 1 => cluster.crash(seat),
        2 | 3 => cluster.kill(seat),
        4 => cluster.start(seat),
        5 => cluster.feed(seat, Event::Leave),
        6 => cluster.cut(seat, STORE),
        7 => cluster.cut(seat, other),
        8 => seats.iter().chain([&STORE]).for_each(|other| cluster.cut(seat, *other)),
        9 => cluster.job(seat).still_until = cluster.world.now().after(Duration::from_millis(rng.below(8_000))),
        10 => cluster.job(seat).lag = rng.below(8),
        11 => cluster.job(seat).postgres.is_full ^= true,
        12 => cluster.ask(Action::Switchover(any)),
        13 if seats.len() < 6 => cluster.scale([1, 2, 3, 3, 4][rng.index(5)]),
        14 if seats.len() < 6 => {
            cluster.view.wanted.seats.get_mut(&seat).unwrap().leaving = true;
            cluster.scale(cluster.view.wanted.members);
        }
        15 if *disks > 0 => {
            *disks -= 1;
            cluster.wipe(seat);
        }
        16 => {
            cluster.upgrades_fail = rng.chance(1, 2);
            cluster.ask(Action::Renew(Source::Upgrade));
        }
        17 => cluster.view.wanted.frozen = rng.chance(1, 3),
        _ => mend(cluster),
    }
}

fn mend(cluster: &mut Cluster) {
    cluster.heal();
    for seat in Vec::from_iter(cluster.jobs.keys().copied()) {
        if cluster.job(seat).peer.is_none() {
            cluster.start(seat);
        }
    }
}

fn story(cluster: &mut Cluster, rng: &mut Rng) -> Verdict {
    let delay_max = Duration::from_millis([5, 50, 300, 1_500][rng.index(4)]);
    cluster.world.set_faults(Faults {
        lose: rng.below(60),
        double: rng.below(60),
        delay_min: Duration::from_millis(1),
        delay_max,
    });
    cluster.order_ms_max = [20, 400, 3_000][rng.index(3)];
    cluster.view.wanted.topology = [Topology::Star, Topology::Chain][rng.index(2)];
    cluster.reconnects = rng.chance(1, 3);
    cluster.scale([2, 3, 3, 3, 5][rng.index(5)]);
    let allowed = [0, 1, 1, 9][rng.index(4)];
    let (mut disks, mut was_alone) = (allowed, false);
    for _ in 0..testkit::steps(40) {
        let longest = [300, 2_000, 8_000][rng.index(3)];
        cluster.run(Duration::from_millis(rng.below(longest)))?;
        strike(cluster, rng, &mut disks);
        was_alone |= cluster.view.wanted.members == 1;
    }
    cluster.world.set_faults(Faults::none());
    (cluster.view.wanted.frozen, cluster.order_ms_max) = (false, 100);
    cluster.jobs.values_mut().for_each(|job| (job.lag, job.postgres.is_full) = (0, false));
    for _ in 0..40 {
        mend(cluster);
        let before = cluster.acknowledged.len();
        cluster.run(Duration::from_secs(4))?;
        if cluster.destroyed > 0 && allowed - disks < if was_alone { 1 } else { 2 } {
            return Err(format!("{} writes went with {} disks", cluster.destroyed, allowed - disks));
        }
        if cluster.view.is_settled() && cluster.acknowledged.len() > before + 15 {
            let logs = Vec::from_iter(
                cluster.jobs.values().filter_map(|job| job.postgres.disk.as_ref()).map(|disk| &disk.log),
            );
            let agree = logs.iter().all(|log| log.iter().zip(logs[0]).all(|(one, other)| one == other));
            return if agree { cluster.check() } else { Err("copies differ".into()) };
        }
    }
    Err(format!("it does not come back: {:?}", cluster.view))
}

fn simulate(seed: u64, bug: Option<Bug>) -> Verdict {
    let mut cluster = Cluster::new(seed);
    cluster.bug = bug;
    story(&mut cluster, &mut Rng::new(!seed))
        .map_err(|why| format!("{why}\n{}", cluster.trace[cluster.trace.len().saturating_sub(20)..].join("\n")))
}

#[test]
fn sim_acknowledged_writes_survive() {
    testkit::sweep_wide("sim_acknowledged_writes_survive", 256, |seed| simulate(seed, None));
}

#[test]
fn sim_canaries_are_found() {
    for bug in [Bug::BlindWrite, Bug::EagerPrimary, Bug::NoHold, Bug::EarlyConfirm, Bug::HastyPromotion, Bug::SameName]
    {
        let loses =
            |seed| simulate(seed, Some(bug)).or_else(|why| if why.contains("acknowledge") { Err(why) } else { Ok(()) });
        let (seed, _) = testkit::find(2_000, loses).unwrap_or_else(|| panic!("{bug:?} is not found"));
        println!("{bug:?} is found by seed {seed}");
    }
}
