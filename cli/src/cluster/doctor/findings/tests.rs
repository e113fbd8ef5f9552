use std::collections::BTreeMap;

use api::overview::StoreStatus;

use super::*;

fn cluster(conditions: Option<Vec<Condition>>) -> ClusterStatus {
    ClusterStatus {
        store: StoreStatus {
            leader: Some("one".to_owned()),
            voters: vec!["one".to_owned()],
            awaited: Vec::new(),
            bytes: 0,
            external: None,
        },
        hosts: Vec::new(),
        draining: BTreeSet::new(),
        trouble: BTreeMap::new(),
        backups: Vec::new(),
        conditions,
        encryption: None,
    }
}

fn condition(code: Fault, severity: Severity) -> Condition {
    let subject = Subject {
        kind: "host".to_owned(),
        name: "one".to_owned(),
        app: None,
        app_name: None,
        other_apps: Vec::new(),
        is_muted: false,
    };
    let next = "`slipway status`".to_owned();
    Condition {
        id: "id".to_owned(),
        code,
        subject,
        severity,
        since_ms: 7,
        evidence: "seen".to_owned(),
        next,
        cause: None,
    }
}

fn well() -> Seen {
    Seen {
        kernel: "6.1.0-31-amd64".to_owned(),
        disk: Some((100 << 30, 200 << 30)),
        daemon: Some(true),
        certificate_days: Some(9),
        cluster: Some(cluster(Some(Vec::new()))),
        router: Some(Ok(())),
        domain: Some(("example.com".to_owned(), Ok(()))),
        version: "1.0.0".to_owned(),
        ..Seen::default()
    }
}

#[test]
fn doctor_finds_nothing_where_all_is_well() {
    let seen = well();
    assert!(judge(&seen).is_empty(), "{:?}", judge(&seen));
    assert_eq!(fine(&seen).len(), 5, "{:?}", fine(&seen));
    let behind_a_proxy = fine(&Seen { trusted_headers: Some(vec!["X-Forwarded-Port".to_owned()]), ..well() }).concat();
    assert!(behind_a_proxy.contains("X-Forwarded-Port; the others are dropped"), "{behind_a_proxy}");
}

#[test]
fn other_version_is_a_problem_only_on_a_host() {
    for (daemon, weight) in [(Some(true), Weight::Wrong), (None, Weight::Note)] {
        let host = r#"{"id": "one", "ahead_ms": 0, "status": {
            "host": {"id": "one", "state": "up", "capacity": {"memory_bytes": 1, "cpu_milli": 1, "jobs": 1}, "version": "2.0.0"},
            "status": "healthy", "pid": 1, "jobs_up": 1, "jobs_not_up": 0, "disk_free_bytes": 1, "disk_bytes": 1}}"#;
        let cluster = ClusterStatus { hosts: vec![serde_json::from_str(host).unwrap()], ..cluster(Some(Vec::new())) };
        let found = judge(&Seen { cluster: Some(cluster), daemon, ..well() });
        assert_eq!((found[0].code, found[0].weight), (Fault::VersionsDiffer, weight));
    }
}

#[test]
fn doctor_finds_each_trouble_by_its_code() {
    let with = |code| Some(cluster(Some(vec![condition(code, Severity::Warning)])));
    let crashing = types::cell::ProcessCondition { crashes: 4, backoff_ms: 1, ..Default::default() };
    let of_old_controller = ClusterStatus { trouble: [("shop/web".to_owned(), crashing)].into(), ..cluster(None) };
    let cases = [
        (Fault::KernelUnfit, Seen { kernel: "5.10.0".to_owned(), ..well() }),
        (Fault::KernelUnfit, Seen { lacks: vec!["overlayfs".to_owned()], ..well() }),
        (Fault::DiskLow, Seen { disk: Some((4 << 30, 200 << 30)), ..well() }),
        (Fault::DiskLow, Seen { disk: Some((4 << 30, 200 << 30)), cluster: with(Fault::DiskLow), ..well() }),
        (Fault::NoCluster, Seen { no_cluster: Some("/etc/slipway/host.json".to_owned()), ..well() }),
        (Fault::HostNotRunning, Seen { daemon: Some(false), ..well() }),
        (Fault::PortInUse, Seen { taken: vec![(80, "nginx (pid 7)".to_owned())], ..well() }),
        (Fault::CertificateExpired, Seen { certificate_days: Some(30), ..well() }),
        (Fault::StoreUnavailable, Seen { cluster: None, cluster_error: Some("timeout".to_owned()), ..well() }),
        (Fault::RouterSilent, Seen { router: Some(Err("connection refused".to_owned())), ..well() }),
        (Fault::RouterBehind, Seen { routers_behind: vec!["one-abc".to_owned()], ..well() }),
        (Fault::DomainNotResolved, Seen { domain: Some(("example.com".to_owned(), Err("no".to_owned()))), ..well() }),
        (Fault::TaskFailing, Seen { cluster: with(Fault::TaskFailing), ..well() }),
        (Fault::CrashLoop, Seen { cluster: Some(of_old_controller), ..well() }),
    ];
    for (code, seen) in cases {
        let all = judge(&seen);
        assert_eq!(
            all.iter().map(|finding| (finding.code, finding.weight)).collect::<Vec<_>>(),
            [(code, Weight::Wrong)]
        );
        assert!(!all[0].todo.is_empty());
    }
}

#[test]
fn daemon_that_times_out_is_neither_down_nor_fine() {
    let unknown = vec![("this host's daemon", "no response".to_owned())];
    let all = judge(&Seen { daemon: None, cluster: None, unknown, ..well() });
    let found = Vec::from_iter(all.iter().map(|finding| (finding.code, finding.weight)));
    assert_eq!(found, [(Fault::CheckUnknown, Weight::Unknown)]);
}

#[test]
fn condition_keeps_its_fields_and_info_is_only_a_note() {
    let finding = serde_json::json!(Finding::from(condition(Fault::HostDraining, Severity::Info)));
    let expected = serde_json::json!({
        "code": "host_draining", "weight": "note", "what": "seen", "do": ["`slipway status`"],
        "id": "id", "subject": { "kind": "host", "name": "one" }, "severity": "info", "since_ms": 7,
    });
    assert_eq!(finding, expected);
}

#[test]
fn failed_probes_are_findings_with_their_commands_once_and_skipped_ones_are_not() {
    let probe = |name: &str, outcome| Probe {
        name: name.to_owned(),
        outcome,
        detail: "why".to_owned(),
        commands: vec!["nft 'insert rule'".to_owned()],
    };
    let probes = vec![
        probe("dns", ProbeOutcome::Failed),
        probe("host-to-job", ProbeOutcome::Failed),
        probe("outbound", ProbeOutcome::Skipped),
    ];
    let seen =
        Seen { probes: vec![HostProbes { host: HostId::parse("one").unwrap(), probes, public_ports: None }], ..well() };
    let found: Vec<_> = judge(&seen).into_iter().map(|finding| (finding.code, finding.commands.len())).collect();
    assert_eq!(found, [(Fault::JobNetworkBlocked, 1), (Fault::JobNetworkBlocked, 0)]);
    assert_eq!(skipped(&seen), ["one: outbound: why"]);
}

#[test]
fn probes_that_time_out_are_unknown_and_leave_a_known_problem_standing() {
    let findings = |outcome| {
        let probe = Probe { name: api::probes::SETUP.to_owned(), outcome, detail: String::new(), commands: Vec::new() };
        let mut seen = well();
        seen.probes = vec![HostProbes { host: HostId::parse("one").unwrap(), probes: vec![probe], public_ports: None }];
        seen.cluster.as_mut().unwrap().conditions = Some(vec![condition(Fault::JobNetworkBlocked, Severity::Critical)]);
        Vec::from_iter(judge(&seen).iter().map(|finding| (finding.code, finding.weight)))
    };
    assert_eq!(findings(ProbeOutcome::Passed), []);
    let expected = [(Fault::JobNetworkBlocked, Weight::Wrong), (Fault::CheckUnknown, Weight::Unknown)];
    assert_eq!(findings(ProbeOutcome::Skipped), expected);
    assert_eq!(Finding::from(condition(Fault::CheckUnknown, Severity::Warning)).weight, Weight::Unknown);
}

#[test]
fn gaps_in_guards_and_doubtful_links_are_notes_with_their_remedies() {
    let access = api::controller::AccessReview {
        apps: vec!["open; guard it".into()],
        users: vec!["linked; reset it".into()],
        strict: true,
    };
    let found = judge(&Seen { access: Some(access), ..well() });
    let found =
        Vec::from_iter(found.iter().map(|one| (testkit::codes::record(one.code), one.weight, one.todo[0].as_str())));
    assert_eq!(
        found,
        [(Fault::GuardIncomplete, Weight::Note, "guard it"), (Fault::SignInDoubtful, Weight::Note, "reset it")]
    );
}
