use types::datastore::{ClusterState, Datastore, Kind, Member, MemberId, MemberSlot, Report, Status};

use super::*;

const NOW_MS: u64 = 1_800_000_000_000;

fn hosts(letters: &str) -> Vec<HostId> {
    letters.chars().map(|letter| HostId::parse(&letter.to_string()).unwrap()).collect()
}

fn cluster(count: usize, voters: &str, has_backups: bool) -> Cluster {
    Cluster { hosts: count, absent: Vec::new(), voters: hosts(voters), has_backups, now_ms: NOW_MS }
}

fn part(kind: PartKind, on: &str) -> Part {
    Part::new("x".to_string(), kind, hosts(on), None)
}

/// A settled datastore whose primary, sync and further members are on these hosts.
fn view(kind: Kind, on: &str) -> View {
    let mut wanted = Datastore::new("d".parse().unwrap(), "db".parse().unwrap(), kind);
    let mut members = alloc::collections::BTreeMap::new();
    for (seat, host) in (1..).zip(hosts(on)) {
        let status = if seat == 1 { Status::Serving } else { Status::Following };
        let report = Report { id: MemberId { seat, copy: 0 }, status, streams: Some(1), ..Report::default() };
        members.insert(seat, Member { job: "j".parse().unwrap(), address: String::new(), report });
        wanted.seats.insert(seat, MemberSlot { host, leaving: false });
        wanted.members = seat;
    }
    let ids = Vec::from_iter(members.values().map(|member| member.report.id));
    let state = ClusterState {
        primary: ids[0],
        sync: ids.get(1).copied(),
        asyncs: ids.iter().skip(2).copied().collect(),
        singleton: ids.len() == 1,
        ..ClusterState::default()
    };
    View { revision: 1, wanted, wanted_revision: 1, state: Some(state), state_revision: 1, members }
}

fn datastore(kind: Kind, on: &str) -> PartKind {
    PartKind::Datastore(Box::new(view(kind, on)))
}

fn told(cluster: &Cluster, parts: &[Part]) -> String {
    let loss = of_app(cluster, &AppName::parse("shop").unwrap(), parts).unwrap();
    format!(
        "{}: {}{}",
        loss.host,
        loss.summary,
        String::from_iter(loss.risks.iter().map(|risk| format!("; {}", risk.command)))
    )
}

#[test]
fn each_part_has_its_cost_and_its_command() {
    let web = PartKind::Jobs { is_service: true };
    let copy = |lag_s, max_loss_s| PartKind::Volume(Some(StandbyCopy { lag_s, lag_max_s: 15, max_loss_s }));
    for (kind, on, expected) in [
        (web.clone(), "ab", "no downtime, no data lost"),
        (web, "a", "down for about 8 s, no data lost; slipway scale x=2 --app shop"),
        (
            PartKind::Volume(None),
            "a",
            "down until an operator acts, up to 6 h of writes lost; slipway volume standby x --max-loss 1m --app shop",
        ),
        (copy(Some(2), Some(25)), "a", "down for about 15 s, up to 17 s of writes lost"),
        (
            copy(Some(300), Some(25)),
            "a",
            "down until an operator acts, up to 6 min of writes lost; slipway volume --app shop",
        ),
        (copy(None, Some(25)), "a", "down until an operator acts, up to 6 h of writes lost; slipway volume --app shop"),
        (datastore(Kind::Mysql, "abc"), "abc", "down for about 8 s, no data lost"),
        (datastore(Kind::Redis, "abc"), "abc", "down for about 8 s, up to 1 s of writes lost"),
        (datastore(Kind::Mysql, "aba"), "aba", "down until an operator acts, no data lost"),
        (
            datastore(Kind::Postgres, "a"),
            "a",
            "down until an operator acts, up to 5 s of writes lost; slipway pg set plan=standard --resource x --app shop",
        ),
    ] {
        let part = Part { saved_ms: Some(NOW_MS - 21_600_000), ..part(kind, on) };
        assert_eq!(told(&cluster(3, "abc", true), &[part]), format!("a: {expected}"));
    }
}

#[test]
fn worst_host_is_that_of_the_data_and_a_small_cluster_needs_hosts_or_backups() {
    let parts = [part(PartKind::Jobs { is_service: false }, "a"), part(PartKind::Volume(None), "b")];
    assert!(
        told(&cluster(3, "abc", false), &parts)
            .starts_with("b: down until an operator acts, all data on it lost; slipway volume standby")
    );
    assert!(told(&cluster(2, "a", false), &parts).ends_with("; slipway backups setup URL; slipway invite"));
    assert_eq!(told(&cluster(2, "b", false), &parts[..1]), "a: down for about 8 s, no data lost");
}

#[test]
fn second_lost_host_ends_the_failovers_and_an_unused_volume_stops_nothing() {
    let copy = PartKind::Volume(Some(StandbyCopy { lag_s: Some(1), lag_max_s: 15, max_loss_s: Some(25) }));
    let without_c = |count, voters| Cluster { absent: hosts("c"), ..cluster(count, voters, false) };
    assert!(told(&without_c(3, "abc"), &[part(copy.clone(), "a")]).starts_with("a: down until an operator acts"));
    assert!(told(&without_c(5, "abcde"), &[part(copy, "a")]).starts_with("a: down for about 15 s"));
    let mysql = part(datastore(Kind::Mysql, "abc"), "abc");
    assert!(told(&without_c(5, "abcde"), &[mysql]).starts_with("a: down until an operator acts"));
    let spare = Part { is_in_use: false, ..part(PartKind::Volume(None), "a") };
    assert!(told(&cluster(1, "a", true), core::slice::from_ref(&spare)).ends_with("; slipway invite"));
    assert!(told(&cluster(3, "abc", false), &[spare]).starts_with("a: no downtime, all data on it lost"));
}

#[test]
fn host_with_most_to_lose_does_not_hide_a_longer_outage() {
    let copy = PartKind::Volume(Some(StandbyCopy { lag_s: Some(3), lag_max_s: 15, max_loss_s: Some(60) }));
    let spare = Part { is_in_use: false, saved_ms: Some(NOW_MS - 180_000), ..part(PartKind::Volume(None), "a") };
    let parts = [part(copy, "c"), part(datastore(Kind::Mysql, "abc"), "abc"), spare];
    let loss = |parts| of_app(&cluster(3, "abc", true), &AppName::parse("shop").unwrap(), parts).unwrap();
    assert_eq!(loss(&parts).summary, "down for about 8 s, up to 3 min of writes lost");
    let outage = loss(&parts).longest_outage.unwrap();
    assert_eq!((outage.host.as_str(), &*outage.summary), ("c", "down for about 15 s, up to 18 s of writes lost"));
    assert_eq!(loss(&parts[..2]).longest_outage, None);
}

#[test]
fn two_voters_and_members_on_one_host_are_warned_of() {
    assert_eq!(["a", "ab", "abc"].map(|voters| two_voters(&cluster(3, voters, false)).is_some()), [false, true, false]);
    let warning = |on| {
        shared_host(&cluster(2, "a", false), &AppName::parse("shop").unwrap(), &part(datastore(Kind::Redis, on), on))
    };
    assert_eq!(warning("abc"), None);
    let codes =
        [two_voters(&cluster(2, "ab", false)), warning("aaa")].map(|found| testkit::codes::record(found.unwrap().code));
    assert_eq!(codes, [Fault::TwoVoters, Fault::MembersShareHost]);
    assert!(warning("abb").unwrap().message.contains("2 of its 3 members on b"));
}

#[test]
fn datastore_counts_only_the_members_that_could_take_over_now() {
    fn report(view: &mut View, slot: u8) -> &mut Report {
        &mut view.members.get_mut(&slot).unwrap().report
    }
    fn grow(view: &mut View) {
        let state = view.state.as_mut().unwrap();
        (state.singleton, state.sync, state.asyncs) = (true, None, Vec::new());
        report(view, 1).backup_ms = Some(NOW_MS - 7_200_000);
    }
    const WAITS: &str = "down until an operator acts, no data lost";
    type Change = fn(&mut View);
    let cases: [(Change, &str, &str); 8] = [
        (grow, "down until an operator acts, up to 2 h of writes lost", "no standby has caught up yet"),
        (|view| report(view, 2).backlog_s = Some(40), "down for about 48 s, no data lost", "m2 needs about 40 s"),
        (|view| report(view, 3).backlog_s = Some(3), "down for about 11 s, no data lost", "m3 needs about 3 s"),
        (|view| report(view, 2).full = true, WAITS, "m2 has a full disk"),
        (|view| *report(view, 3) = Report { status: Status::Failed, ..Report::default() }, WAITS, "m3 has failed"),
        (|view| drop(view.members.remove(&3)), WAITS, "m3 is not running"),
        (|view| report(view, 1).status = Status::Starting, WAITS, "it takes no writes now"),
        (|view| view.wanted.frozen = true, WAITS, "it is frozen"),
    ];
    for (change, summary, cause) in cases {
        let mut view = view(Kind::Mysql, "abc");
        change(&mut view);
        let parts = [part(PartKind::Datastore(Box::new(view)), "abc")];
        let loss = of_app(&cluster(3, "abc", false), &AppName::parse("shop").unwrap(), &parts).unwrap();
        assert_eq!(loss.summary, summary, "{cause}");
        assert!(loss.risks[0].cause.as_ref().unwrap().starts_with(cause), "{:?}", loss.risks);
    }
}

#[test]
fn remedies_need_three_hosts_and_count_the_memory_of_the_plan() {
    let parts = [Part { memory_bytes: 512 << 20, ..part(datastore(Kind::Postgres, "a"), "a") }];
    let remedy = |hosts, voters| {
        let loss = of_app(&cluster(hosts, voters, false), &AppName::parse("shop").unwrap(), &parts).unwrap();
        loss.risks[0].remedy.as_ref().map(|remedy| (remedy.action, remedy.memory_bytes >> 20))
    };
    assert_eq!([remedy(2, "a"), remedy(3, "abc")], [None, Some((RemedyAction::Replicate, 2_560))]);
}

#[test]
fn jobs_stay_down_without_another_eligible_host_or_without_their_scheduler() {
    let downtime = |eligible: Option<&str>, scheduler: Option<&str>| {
        let scheduler = scheduler.map(|on| (AppName::parse("placer").unwrap(), hosts(on)));
        let parts =
            [Part { eligible: eligible.map(hosts), scheduler, ..part(PartKind::Jobs { is_service: true }, "a") }];
        of_app(&cluster(3, "abc", false), &AppName::parse("shop").unwrap(), &parts).unwrap().cost.downtime_s
    };
    let usual = downtime(None, None);
    assert_eq!([downtime(Some("ab"), None), downtime(None, Some("b"))], [usual; 2]);
    assert_eq!([downtime(Some("a"), None), downtime(None, Some(""))], [None; 2]);
    assert!(downtime(None, Some("a")) > usual);
}

#[test]
fn files_outside_a_volume_need_a_volume_on_any_number_of_hosts() {
    let stray = Stray { what: "uploads".to_string(), command: "volume attach".to_string(), then: "" };
    let parts = [part(PartKind::Files(stray), "a")];
    for cluster in [cluster(1, "a", false), cluster(2, "a", true), cluster(3, "abc", true)] {
        assert!(told(&cluster, &parts).ends_with("; slipway volume attach --app shop"), "{cluster:?}");
    }
}
