use std::path::PathBuf;

use host_types::JobId;
use host_types::job::{Isolation, PlatformAccess};
use runtime::{MountKind, UserNamespace};

use super::{RunResources, SocketView, cgroup, container_spec, environment};
use crate::test_spec;

fn place() -> RunResources {
    RunResources {
        layers: vec![PathBuf::from("/layers/a")],
        upper: PathBuf::from("/scratch/upper"),
        work: PathBuf::from("/scratch/work"),
        binary: PathBuf::from("/bin/slipway"),
        run_dir: PathBuf::from("/run/x"),
        sight: SocketView { services: &["blobs"], offers: &["outside"], hosts: false },
        user_base: 0x4000_0000,
        volumes: vec![("/cache".to_owned(), PathBuf::from("/volumes/cache"))],
        files: vec![("/etc/hosts".to_owned(), PathBuf::from("/files/hosts"))],
        writable_files: Vec::new(),
        cgroup_root: "slipway".to_owned(),
        ring: PathBuf::from("/data/trust/ring"),
        daemon_env: [("https_proxy", "http://proxy.test"), ("OTHER", "x")]
            .map(|(name, value)| (name.into(), value.into()))
            .into(),
    }
}

fn job() -> JobId {
    JobId::parse("h-0123456789abcdef").unwrap()
}

#[test]
fn tenant_sees_nothing_of_the_platform_and_is_nobody_outside() {
    let spec = container_spec(&job(), &test_spec(), &place());
    assert_eq!(spec.user_namespace, UserNamespace::Private { host_base: 0x4000_0000, size: 65_536 });
    let sources: Vec<_> = spec
        .mounts
        .iter()
        .filter_map(|mount| match &mount.kind {
            MountKind::Bind { source, .. } => Some(source.to_str().unwrap()),
            _ => None,
        })
        .collect();
    assert_eq!(sources, ["/volumes/cache", "/files/hosts"]);
    assert!(spec.cgroup.unwrap().limits.memory_bytes.is_some());
    assert!(spec.program.capabilities.inheritable.is_empty());
}

#[test]
fn platform_job_has_the_binary_the_sockets_and_only_what_it_asked_for() {
    let mut wanted = test_spec();
    wanted.isolation = Isolation::Platform;
    wanted.platform = PlatformAccess::Sockets;
    wanted.capabilities = vec!["CAP_NET_BIND_SERVICE".to_owned()];
    let spec = container_spec(&job(), &wanted, &place());
    assert_eq!(spec.user_namespace, UserNamespace::Host);
    let binary = spec.mounts.iter().find(|mount| mount.target.ends_with("slipway") && mount.flags.read_only);
    assert!(binary.is_some());
    let sockets = spec.mounts.iter().filter(|mount| mount.target.starts_with("/run/slipway"));
    let sockets = sockets.map(|mount| {
        let shown = matches!(&mount.kind, MountKind::Bind { .. });
        format!("{} {} {}", mount.target.display(), if shown { "shown" } else { "hidden" }, mount.flags.read_only)
    });
    let own = format!("/run/slipway/services/{} shown false", wanted.app_name);
    let wanted = [
        "/run/slipway shown true",
        "/run/slipway/services hidden false",
        "/run/slipway/services/blobs shown true",
        "/run/slipway/services/outside shown false",
        own.as_str(),
        "/run/slipway/hosts hidden false",
    ];
    assert_eq!(sockets.collect::<Vec<_>>(), wanted);
    assert_eq!(spec.program.capabilities.effective, ["CAP_NET_BIND_SERVICE"]);
}

#[test]
fn only_datastore_members_inherit_the_proxy() {
    let mut spec = test_spec();
    assert!(!environment(&job(), &spec, &place().daemon_env).contains_key("https_proxy"));
    spec.platform = PlatformAccess::MemberApi;
    let env = environment(&job(), &spec, &place().daemon_env);
    assert_eq!(env["https_proxy"], "http://proxy.test");
    assert!(!env.contains_key("OTHER"));
}

#[test]
fn image_keeps_its_variables_and_is_pid_1_unless_it_needs_an_init() {
    use host_types::job::{FirstProcess, ImageRun, Stdio};
    use runtime::Init;
    let mut spec = test_spec();
    spec.env.insert("HOSTNAME".to_owned(), "0.0.0.0".to_owned());
    let hostname = |spec: &_| environment(&job(), spec, &place().daemon_env).remove("HOSTNAME").unwrap();
    assert_eq!(
        (hostname(&spec).as_str(), container_spec(&job(), &spec, &place()).init),
        ("web-01234567", Init::Runtime)
    );
    for (first_process, wanted) in [
        (FirstProcess::Init, [Init::Runtime, Init::Runtime]),
        (FirstProcess::Program, [Init::None, Init::None]),
        (FirstProcess::InitWithTerminal, [Init::None, Init::Runtime]),
    ] {
        spec.image = Some(ImageRun { first_process, ..ImageRun::default() });
        let init = |stdio| container_spec(&job(), &host_types::job::JobSpec { stdio, ..spec.clone() }, &place()).init;
        assert_eq!([Stdio::Attached, Stdio::Terminal { rows: 1, columns: 1 }].map(init), wanted);
        assert_eq!(hostname(&spec), "0.0.0.0");
    }
}

#[test]
fn host_has_the_last_word_in_the_environment() {
    let mut spec = test_spec();
    spec.env.insert("SLIPWAY_JOB".to_owned(), "forged".to_owned());
    spec.env.insert("PATH".to_owned(), "/app/bin".to_owned());
    let env = environment(&job(), &spec, &place().daemon_env);
    assert_eq!(env["SLIPWAY_JOB"], "h-0123456789abcdef");
    assert_eq!(env["PATH"], "/app/bin");
    assert_eq!(env["HOSTNAME"], "web-01234567");
    let limit = cgroup("", &job(), &spec).limits.memory_bytes.unwrap();
    assert_eq!(env["SLIPWAY_MEMORY_BYTES"], limit.to_string());
}
