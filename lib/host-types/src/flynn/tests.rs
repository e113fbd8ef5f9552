use super::*;

#[test]
fn limits_go_to_flynns_clients_and_come_back() {
    let ours = Resources {
        memory_bytes: Some(512 << 20),
        cpu_milli: Some(1_500),
        cpu_weight: Some(50),
        pids: Some(200),
        open_files: Some(4_096),
        scratch_bytes: Some(1 << 30),
    };
    let told = specs(&ours);
    assert_eq!(told["cpu"].limit, Some(500));
    assert_eq!(Resources::from(back(&told)), ours);
    assert!(specs(&Resources::default()).is_empty());
    // A request without a limit sets no limit.
    let asked = BTreeMap::from([("memory", Spec { request: Some(1), limit: None })]);
    assert_eq!(Resources::from(back(&asked)), Resources::default());
}

/// A client sends back the object that it read.
fn back(told: &BTreeMap<&'static str, Spec>) -> EitherResources {
    let get = |name| told.get(name).copied();
    EitherResources {
        memory: get("memory"),
        cpu: get("cpu"),
        cpu_quota: get("cpu_quota"),
        max_procs: get("max_procs"),
        max_fd: get("max_fd"),
        temp_disk: get("temp_disk"),
        ..EitherResources::default()
    }
}

#[test]
fn health_checks_are_read_in_flynns_form() {
    let check = Check { kind: "https".into(), path: "/up".into(), interval: 500_000, ..Check::default() };
    let check = HealthCheck::from(check);
    assert_eq!(check.kind, CheckKind::Http { path: "/up".into() });
    assert_eq!((check.interval_ms, check.threshold), (1, HealthCheck::new(CheckKind::Tcp).threshold));
}
