use crate::{field, lines, load, load_web, web};

#[test]
fn all_refusals_are_listed_in_the_order_of_the_file() {
    let cases = [
        ("privileged: true", "privileged: not supported: jobs run without privileges"),
        ("network_mode: host", "network_mode: \"host\" is not supported: jobs cannot use the host network"),
        (
            "volumes: ['/var/run/docker.sock:/s:ro']",
            "volumes[0]: \"/var/run/docker.sock:/s:ro\" is not supported: there is no Docker socket",
        ),
        ("use_api_socket: true", "use_api_socket: not supported: there is no Docker daemon"),
        ("devices: [/dev/dri]", "devices: not supported: jobs have no access to the host's devices"),
        ("pid: host", "pid: \"host\" is not supported"),
        ("ipc: service:db", "ipc: \"service:db\" is not supported"),
        ("cap_add: [chown, CAP_KILL, NET_ADMIN]", "cap_add[2]: \"NET_ADMIN\" is not supported"),
        ("security_opt: [no-new-privileges, 'seccomp:unconfined']", "security_opt[1]: \"seccomp:unconfined\""),
        ("extra_hosts: {db: 192.0.2.1}", "extra_hosts.db: \"192.0.2.1\" is not supported"),
        ("build: https://example.com/shop.git", "build.context: \"https://example.com/shop.git\""),
        (
            "deploy: {resources: {reservations: {devices: [{capabilities: [gpu]}]}}}",
            "deploy.resources.reservations.devices",
        ),
        ("post_start: [{command: a}]", "post_start: not supported"),
    ];
    let refusals = lines(&load_web(&cases.map(|case| case.0).join("\n")).unwrap().refusals);
    assert_eq!(refusals.len(), cases.len(), "{refusals:#?}");
    for ((line, refusal), (_, expected)) in (4..).zip(refusals).zip(cases) {
        assert!(refusal.starts_with(&format!("compose.yaml:{line}: services.web.{expected}")), "{refusal}");
    }
}

#[test]
fn data_directories_outside_the_project_have_names_that_do_not_depend_on_the_machine() {
    for (source, expected) in [
        ("/srv//data/", "/srv/data"),
        ("../Shop2/./a", "../Shop2/a"),
        ("/srv/Shopping", "/srv/Shopping"),
        ("/var/log/app", "/var/log/app"),
    ] {
        let project = load_web(&format!("volumes: ['{source}:/data']")).unwrap();
        let kind = &project.services["web"].volumes[0].kind;
        assert!(matches!(kind, compose::MountKind::Outside { name, .. } if name == expected), "{kind:?}");
        assert_eq!(project.refusals, []);
    }
}

#[test]
fn other_binds_outside_the_project_are_refused() {
    for source in ["/etc/ssl", "/proc", "/var/log", "/var/lib/docker/volumes", "./a/../..", "/srv", "/", "C:\\data"] {
        let refusals = lines(&load_web(&format!("volumes: ['{source}:/data']")).unwrap().refusals);
        assert!(refusals.len() == 1 && refusals[0].contains("outside the project"), "{source}: {refusals:?}");
    }
    assert_eq!(load_web("volumes: ['.:/a', '/srv/Shop/b:/b', '../Shop/c:/c', '$PWD/d:/d']").unwrap().refusals, []);
}

#[test]
fn objects_are_refused_only_if_a_service_uses_them() {
    let objects = "volumes: {nfs: {driver_opts: {type: nfs}}}\n\
                   secrets: {a: {external: true}, b: {file: none.txt}, c: {environment: UNSET}}";
    assert_eq!(load(&[("compose.yaml", &(web("") + objects))]).unwrap().refusals, []);
    let project = load(&[("compose.yaml", &(web("volumes: [nfs:/data]\nsecrets: [a, b, c]") + objects))]).unwrap();
    let keys: Vec<_> = project.refusals.iter().map(|refusal| refusal.key.as_str()).collect();
    assert_eq!(keys, ["volumes.nfs.driver_opts", "secrets.a.external", "secrets.b.file", "secrets.c.environment"]);
}

#[test]
fn default_values_are_not_reported() {
    let text =
        "privileged: ${P:-false}\ndevices: []\nread_only: no\nlabels: {}\nnetwork_mode: bridge\nipc: private\npid:";
    let project = load_web(text).unwrap();
    assert_eq!((project.notes, project.refusals), (vec![], vec![]));
}

#[test]
fn keys_without_effect_have_notes() {
    let text = "logging: {driver: local}\nlabels: [a=b]\nvolumes: ['/etc/localtime:/etc/localtime:ro', './a:/a:z']\n\
                restart: on-failure:3\nextra_hosts: ['host.docker.internal:host-gateway']";
    let project = load(&[("compose.yaml", &format!("version: '3'\n{}", web(text)))]).unwrap();
    let keys: Vec<_> = project.notes.iter().map(|note| note.key.trim_start_matches("services.web.")).collect();
    assert_eq!(keys, ["version", "logging", "labels", "volumes[0]", "volumes[1]", "restart", "extra_hosts[0]"]);
    assert_eq!(field(&project, "volumes").as_array().unwrap().len(), 1);
    assert_eq!(project.refusals, []);
}

#[test]
fn files_of_the_same_repository_are_mounted_from_above_the_project() {
    let file = crate::web("volumes: ['../conf:/a:ro', '../nginx.conf:/b:ro']");
    let files = [("deploy/compose.yaml", file.as_str()), ("conf/a", "a"), ("nginx.conf", "b"), (".git/HEAD", "")];
    let mounted = |files: &[(&str, &str)]| {
        let source = crate::source(files);
        let options = compose::Options { working_directory: "/srv/Shop/deploy".into(), ..Default::default() };
        let project = compose::load(&source, &options).unwrap();
        let request = compose::client::Request::new(&source, &project, &compose::client::Flags::default()).ok()?;
        Some(request.project.services["web"].files.clone()?.paths)
    };
    assert_eq!(mounted(&files).unwrap(), ["/a", "/b"]);
    assert_eq!(mounted(&files[..3]), None);
}
