//! Stories of whole clusters. After each block ten seconds pass; its trace has each record, each repair, and how it ends.

use std::time::Duration;

use host_types::datastore::{Action, ClusterState, MemberId, Phase, Source, Topology};
use pg_appliance_core::Event;

use crate::cluster::Cluster;
use crate::postgres::Mode;

#[test]
fn scripts() {
    testkit::script::run_sessions("tests/scripts", |_| {
        let mut cluster = Cluster::new(1);
        move |commands: &str| {
            commands.lines().filter(|line| !line.starts_with('#')).for_each(|line| command(&mut cluster, line));
            command(&mut cluster, "wait 9");
            let before = cluster.acknowledged.len();
            command(&mut cluster, "wait 1");
            let mut end = format!("writes {}", if cluster.acknowledged.len() > before { "go on" } else { "wait" });
            for (seat, job) in &cluster.jobs {
                if let (Mode::Standby(Some(upstream)), Some(_)) = (&job.postgres.mode, job.postgres.streams) {
                    end += &format!(", m{seat} follows m{upstream}");
                }
            }
            if std::mem::take(&mut cluster.destroyed) > 0 {
                end += "; some were on no disk that is left";
            }
            cluster.trace.dedup();
            cluster.trace.drain(..).chain([end]).collect::<Vec<_>>().join("\n")
        }
    });
}

/// The second standby first follows the primary, and then the sync. A command that needs all members must not fail meanwhile.
#[test]
fn new_cluster_stays_settled_while_a_standby_changes_its_upstream() {
    for seed in 0..20 {
        let mut cluster = Cluster::new(seed);
        cluster.order_ms_max = 400;
        cluster.scale(3);
        let mut was_settled = false;
        for _ in 0..2000 {
            cluster.run(Duration::from_millis(10)).unwrap();
            assert!(cluster.view.is_settled() || !was_settled, "seed {seed}: {:?}", cluster.view);
            was_settled = cluster.view.is_settled();
        }
        assert!(was_settled, "seed {seed}");
    }
}

/// The primary is absent from the view while a deposed member rewinds. A second order would cut the rewind short, and lose the copy.
#[test]
fn rewind_outlasts_a_primary_that_has_lost_only_the_store() {
    let mut interrupted = 0;
    for seed in 0..20 {
        let mut cluster = Cluster::new(seed);
        for line in ["given 3", "cut m1 store m2 m3", "wait 20", "freeze", "slow 30", "heal"] {
            command(&mut cluster, line);
        }
        for _ in 0..2_000 {
            if cluster.job(1).postgres.is_rewinding {
                break;
            }
            cluster.run(Duration::from_millis(100)).unwrap();
        }
        let id = cluster.job(1).id;
        command(&mut cluster, "cut m2 store");
        command(&mut cluster, "wait 4");
        interrupted += usize::from(cluster.job(1).postgres.is_rewinding);
        command(&mut cluster, "wait 40");
        assert_eq!(cluster.jobs[&1].id, id, "seed {seed}: {:#?}", cluster.trace);
    }
    assert!(interrupted > 0, "no rewind lasted beyond the primary's lease");
}

pub(crate) fn describe(state: &ClusterState) -> String {
    let mut text = format!("{} {:?}: primary m{}", state.generation, state.cause, state.primary.seat);
    let lists: [(&str, &[MemberId]); 3] =
        [("sync", state.sync.as_slice()), ("asyncs", &state.asyncs), ("deposed", &state.deposed)];
    for (name, ids) in lists.into_iter().filter(|(_, ids)| !ids.is_empty()) {
        text += &format!(", {name} {}", Vec::from_iter(ids.iter().map(|id| format!("m{}", id.seat))).join(" "));
    }
    text.extend(state.singleton.then_some(", singleton"));
    text.extend((state.phase != Phase::Steady).then(|| format!(", {:?}", state.phase)));
    text.extend(state.released.iter().map(|seat| format!(", m{seat} released")));
    text.extend(state.refusal.iter().map(|why| format!(" (refused: {why})")));
    text
}

fn command(cluster: &mut Cluster, line: &str) {
    let mut words = line.split(' ');
    let verb = words.next().unwrap();
    let numbers =
        Vec::from_iter(words.map(|word| word.replace("store", "0").trim_start_matches('m').parse::<u8>().unwrap()));
    let first = numbers.first().copied().unwrap_or(0);
    match verb {
        "given" => {
            for members in 1..=first {
                cluster.scale(members);
                command(cluster, "wait 3");
            }
            cluster.trace.drain(..cluster.trace.len() - 1);
        }
        "wait" => cluster.run(Duration::from_secs(first.into())).unwrap(),
        "scale" => cluster.scale(first),
        "start" => numbers.iter().for_each(|seat| cluster.start(*seat)),
        "kill" => numbers.iter().for_each(|seat| cluster.kill(*seat)),
        "wipe" => numbers.iter().for_each(|seat| cluster.wipe(*seat)),
        "stop" => numbers.iter().for_each(|seat| cluster.feed(*seat, Event::Leave)),
        "cut" => numbers[1..].iter().for_each(|other| cluster.cut(first, *other)),
        "heal" => cluster.heal(),
        "crash" => cluster.crash(first),
        "remove" => cluster.remove(first),
        "corrupt" => cluster.job(first).is_corrupt = true,
        "unchecked" => {
            cluster.job(first).checked_revision = Some(cluster.view.wanted_revision);
            cluster.view.wanted_revision += 1;
        }
        "damaged" => cluster.job(first).is_damaged = true,
        "checked" => cluster.job(first).checked_revision = Some(cluster.view.wanted_revision),
        "fill" => cluster.job(first).postgres.is_full = true,
        "pause" => cluster.job(first).still_until = cluster.world.now().after(Duration::from_secs(numbers[1].into())),
        "retire" => cluster.view.wanted.seats.get_mut(&first).unwrap().leaving = true,
        "beside" => {
            cluster.view.wanted.seats.get_mut(&first).unwrap().host = format!("h{}", numbers[1]).parse().unwrap()
        }
        "timeout" => cluster.view.wanted.host_timeout_s = Some(first.into()),
        "reconnecting" => cluster.reconnects = true,
        "slow" => cluster.order_ms_max = 1_000 * u64::from(first),
        "chain" => cluster.view.wanted.topology = Topology::Chain,
        "freeze" | "thaw" => cluster.view.wanted.frozen = verb == "freeze",
        "switchover" => cluster.ask(Action::Switchover(first)),
        "restore" => cluster.ask(Action::Renew(Source::Backup(Some(first.into())))),
        "upgrade" | "upgrade-badly" => {
            cluster.upgrades_fail = verb != "upgrade";
            cluster.ask(Action::Renew(Source::Upgrade));
        }
        other => panic!("no command {other}"),
    }
}
