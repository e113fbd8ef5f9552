//! Whole members, each on a disk that forgets, under everything that goes wrong, with clients that check every answer.
//!
//! `cargo xtask sim store --seeds N` sweeps for longer; a failure prints the line that replays it.
#![expect(clippy::unwrap_used, reason = "tests")]

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use consensus::member::{Canary, ClientRequest, LeaderRequest};
use consensus_core::raft::{Canary as RaftCanary, Change, MemberId, MemberRole};
use testkit::Faults;

mod clients;
mod cluster;
mod disk;
mod history;

use clients::Clients;
use cluster::Cluster;

/// One seeded run of a cluster. Returns the clients' history and the run's duration.
fn life(seed: u64, steps: u64, canary: Option<Canary>) -> Result<(u64, Duration), String> {
    let voters = [1, 3, 3, 3, 5][usize::try_from(seed % 5).unwrap()];
    let spares = if voters == 3 { seed / 5 % 3 } else { 0 };
    let mut cluster = Cluster::new(seed, voters, spares, canary);
    let mut clients = Clients::new(&mut cluster);
    for _ in 0..steps {
        disturb(&mut cluster);
        advance(&mut cluster, &mut clients)?;
    }
    heal(&mut cluster, &mut clients)?;
    clients.history.check()?;
    Ok((clients.done, cluster.world.now().since(stdx::Instant::START)))
}

fn advance(cluster: &mut Cluster, clients: &mut Clients) -> Result<(), String> {
    if let Some(client) = cluster.step() {
        clients.act(cluster, client);
    }
    clients.hear(cluster)?;
    cluster.failure.take().map_or(Ok(()), Err)
}

fn disturb(cluster: &mut Cluster) {
    let ids = cluster.ids();
    let pick = ids[cluster.rng.index(ids.len())];
    match cluster.rng.below(6_000) {
        0..5 => cluster.crash(pick),
        // A power failure of all machines.
        5 => ids.iter().for_each(|id| cluster.crash(*id)),
        6..40 if !cluster.is_up(pick) => cluster.start(pick),
        40..46 => {
            let other = ids[cluster.rng.index(ids.len())];
            cluster.world.heal();
            cluster.world.part(&ids, &[pick, other]);
        }
        46..50 => {
            let other = ids[cluster.rng.index(ids.len())];
            cluster.world.cut(pick, other);
        }
        50..70 => cluster.world.heal(),
        70..76 => {
            let slow = cluster.rng.below(300) + 1;
            let faults = Faults {
                lose: [0, 0, 30, 200][cluster.rng.index(4)],
                double: [0, 100][cluster.rng.index(2)],
                delay_min: Duration::from_micros(200),
                delay_max: Duration::from_millis(slow),
            };
            cluster.world.set_faults(faults);
        }
        76..80 => {
            cluster.ask(pick, 0, ClientRequest::Lead(LeaderRequest::MoveLeader(None)));
        }
        80..82 => damage(cluster, pick),
        82..86 => {
            let space = [usize::MAX, 20_000][cluster.rng.index(2)];
            cluster.disk(pick).set_space(space);
        }
        86..88 => change_members(cluster, pick),
        _ => {}
    }
}

/// Bytes that were synced go bad, or all of them: the member must find out and be taken in anew. One at a time: a cluster
/// that loses most of its disks has lost its data.
fn damage(cluster: &mut Cluster, pick: u64) {
    let ids = cluster.ids();
    let all: Vec<_> = ids.iter().filter_map(|id| cluster.member(*id)).collect();
    let agreed = |members: &&std::sync::Arc<consensus_core::raft::Membership>| {
        all.iter().all(|member| member.raft().membership() == *members)
    };
    let well = all.first().map(|member| member.raft().membership()).filter(agreed);
    // All members are up and have the same data.
    let level = all.iter().all(|member| member.raft().status().commit + 5 > all[0].raft().status().last_index);
    if all.len() < ids.len() || !level || well.is_none_or(|members| members.voters().count() < 3) {
        return;
    }
    cluster.crash(pick);
    if cluster.rng.chance(1, 2) || !cluster.flip(pick) {
        cluster.lose_disk(pick);
    }
}

fn change_members(cluster: &mut Cluster, pick: u64) {
    let removes = cluster.rng.chance(1, 4);
    let Some(member) = cluster.leader().and_then(|leader| cluster.member(leader)) else { return };
    let Some(id) = cluster.member(pick).map(consensus::member::Member::id) else { return };
    let members = member.raft().membership();
    let change = match members.members.get(&id).map(|member| member.role) {
        // Fewer than three voters would not survive the other faults.
        Some(role) if removes && (role == MemberRole::Learner || members.voters().count() > 3) => Change::Remove(id),
        Some(MemberRole::Voter) if members.voters().count() > 3 => Change::Demote(id),
        Some(MemberRole::Learner) => Change::Promote(id),
        _ => return,
    };
    cluster.ask(pick, 0, ClientRequest::Lead(LeaderRequest::Change(change)));
}

/// All faults end: everyone must come back, agree, and answer.
fn heal(cluster: &mut Cluster, clients: &mut Clients) -> Result<(), String> {
    cluster.world.heal();
    cluster.world.set_faults(Faults::none());
    for id in cluster.ids() {
        cluster.disk(id).set_space(usize::MAX);
        cluster.start(id);
    }
    let end = cluster.world.now().after(Duration::from_secs(120));
    while cluster.world.now() < end {
        let (done, until) = (clients.done, cluster.world.now().after(Duration::from_secs(2)));
        while cluster.world.now() < until {
            advance(cluster, clients)?;
        }
        if cluster.newcomers.is_empty() && clients.done > done && agrees(cluster, clients) {
            return Ok(());
        }
    }
    Err(format!("no agreement 120 s after the last fault; newcomers {:?}\n{}", cluster.newcomers, cluster.describe()))
}

fn agrees(cluster: &Cluster, clients: &Clients) -> bool {
    let Some(leader) = cluster.leader().and_then(|id| cluster.member(id)) else { return false };
    let reached = leader.raft().status().applied.saturating_sub(20);
    let known = |id: &MemberId| {
        let member = cluster.ids().into_iter().filter_map(|place| cluster.member(place)).find(|one| one.id() == *id);
        member.is_some_and(|member| member.raft().status().applied >= reached)
    };
    leader.raft().membership().members.keys().all(known) && clients.watched_up_to() > clients.history.floor
}

#[test]
fn sim_store_keeps_its_promises() {
    let (done, lived) = (AtomicU64::new(0), AtomicU64::new(0));
    let before = testkit::cpu();
    testkit::sweep_wide("sim_store_keeps_its_promises", 64, |seed| {
        let (clients, time) = life(seed, testkit::steps(6_000), None)?;
        done.fetch_add(clients, Ordering::Relaxed);
        lived.fetch_add(time.as_secs(), Ordering::Relaxed);
        Ok::<(), String>(())
    });
    let (done, lived) = (done.into_inner(), lived.into_inner());
    let spent = (testkit::cpu() - before).as_secs().max(1);
    println!("{done} answers checked; {} hours simulated, {} in an hour of CPU", lived / 3600, lived / spent);
    assert!(done > 0, "the sweep did nothing");
}

/// Every bug that was put in on purpose must be found: by a wrong answer or by a broken invariant.
#[test]
fn sim_store_finds_every_canary() {
    for canary in [
        Canary::KeepAliveUnproved,
        Canary::Raft(RaftCanary::AckUnsynced),
        Canary::Raft(RaftCanary::VoteForStaleLog),
        Canary::Raft(RaftCanary::AppendUnchecked),
        Canary::Raft(RaftCanary::ReadUnproved),
        Canary::Raft(RaftCanary::HalfIsMajority),
        Canary::ApplyTwice,
        Canary::Raft(RaftCanary::VoteUnsaved),
        Canary::RetryUnknown,
        Canary::LeaseTimeKept,
        Canary::WatchSkips,
        Canary::SnapshotUnsynced,
    ] {
        let found = testkit::find(2_000, |seed| {
            let run = AssertUnwindSafe(|| life(seed, 6_000, Some(canary)).map(drop));
            catch_unwind(run).unwrap_or_else(|_| Err("an invariant broke".to_owned()))
        });
        let (seed, why) = found.unwrap_or_else(|| panic!("{canary:?} was not found"));
        life(seed, 6_000, None).unwrap_or_else(|why| panic!("seed {seed:#x} fails without {canary:?}: {why}"));
        println!("{canary:?}: seed {seed:#x}: {why}");
    }
}
