//! The settings of config.json take effect in the container: config.md and config-linux.md.

use super::*;

#[test]
fn root_oci_process_has_what_its_bundle_says() {
    if !granted("root_oci_process_has_what_its_bundle_says") {
        return;
    }
    let script = "id -u; id -G; pwd; umask; ulimit -n; grep -E 'Cap(Eff|Bnd|Amb)|NoNewPrivs' /proc/self/status; cat /proc/self/oom_score_adj";
    let mut bundle = Bundle::new("oci-process", script);
    let process = &mut bundle.config["process"];
    process["user"] = json!({ "uid": 5, "gid": 6, "additionalGids": [7, 8], "umask": 63 });
    process["cwd"] = json!("/made/for/it");
    process["rlimits"] = json!([{ "type": "RLIMIT_NOFILE", "soft": 100, "hard": 200 }]);
    process["oomScoreAdj"] = json!(500);
    let sets = json!(["CAP_KILL", "CAP_NO_SUCH_THING"]);
    process["capabilities"] =
        json!({ "bounding": sets, "effective": sets, "permitted": sets, "inheritable": sets, "ambient": sets });
    bundle.config["root"]["readonly"] = json!(false);
    let kill = "0000000000000020";
    let expected = format!(
        "5\n6 7 8\n/made/for/it\n0077\n100\nCapEff:\t{kill}\nCapBnd:\t{kill}\nCapAmb:\t{kill}\nNoNewPrivs:\t1\n500\n"
    );
    assert_eq!(bundle.output(), expected);
}

#[test]
fn root_oci_mounts_have_their_options() {
    if !granted("root_oci_mounts_have_their_options") {
        return;
    }
    let script = "grep -E ' (/data|/data/below|/full|/tmp) ' /proc/self/mounts | cut -d ' ' -f 2-4; \
        cat /data/file /tmp/old; echo x > /data/new || echo refused; echo x > /root-file || echo refused; cat /proc/kcore | wc -c";
    let mut bundle = Bundle::new("oci-mounts", script);
    fs::create_dir_all(bundle.path("data/below")).unwrap();
    write_all(&bundle.path("data/file"), "content\n");
    write_all(&bundle.path("root/tmp/old"), "old\n");
    let mounts = bundle.config["mounts"].as_array_mut().unwrap();
    // A source is taken from the bundle.
    mounts.push(json!({ "destination": "/data", "type": "bind", "source": "../data", "options": ["rbind", "ro", "nosuid", "noatime"] }));
    let options = ["size=64k", "mode=1777", "noexec", "tmpcopyup"];
    mounts.push(json!({ "destination": "/tmp", "type": "tmpfs", "source": "tmpfs", "options": options }));
    let output = bundle.output();
    let lines: Vec<&str> = output.lines().collect();
    assert!(lines[0].starts_with("/data ") && lines[0].contains("ro,nosuid,noatime"), "{output}");
    assert!(lines[1].starts_with("/tmp tmpfs rw,noexec") && lines[1].contains("size=64k"), "{output}");
    assert_eq!(lines[2..], ["content", "old", "refused", "refused", "0"]);
    bundle.config["mounts"].as_array_mut().unwrap().push(json!({ "destination": "/x", "type": "nofs" }));
    assert!(bundle.refused().contains("mount nofs on /x"));
}

#[test]
fn root_oci_mounts_are_listed_in_their_order() {
    if !granted("root_oci_mounts_are_listed_in_their_order") {
        return;
    }
    let mut bundle = Bundle::new("oci-order", "grep -o ' /m/[0-9] ' /proc/self/mountinfo | tr -d '\\n'");
    fs::create_dir(bundle.path("data")).unwrap();
    let mounts = bundle.config["mounts"].as_array_mut().unwrap();
    for number in 1..=6 {
        let kind = if number % 3 == 0 { json!(["tmpfs", []]) } else { json!(["bind", ["bind", "unbindable"]]) };
        let place = format!("/m/{number}");
        mounts.push(json!({ "destination": place, "type": kind[0], "source": "../data", "options": kind[1] }));
    }
    assert_eq!(bundle.output(), " /m/1  /m/2  /m/3  /m/4  /m/5  /m/6 ");
}

#[test]
fn root_oci_without_a_mount_namespace_changes_no_mount_of_the_host() {
    if !granted("root_oci_without_a_mount_namespace_changes_no_mount_of_the_host") {
        return;
    }
    let script = "readlink /proc/self/ns/mnt; ls /; test -c /dev/null && echo x > /dev/null && exec sleep 1000";
    let mut bundle = Bundle::new("oci-host-mounts", script);
    let spaces = bundle.config["linux"]["namespaces"].as_array_mut().unwrap();
    spaces.retain(|space| space["type"] != "mount");
    // open_tree(2) of /dev with its mounts, which newer kernels take off when it is closed.
    let probe = "import ctypes, os; tree = ctypes.CDLL(None).syscall(428, -100, b'/dev', 0x8001); \
                 os.fchdir(tree); os.close(tree); print(os.path.exists('pts/ptmx'))";
    if ok(&std::process::Command::new("python3").args(["-c", probe]).output().unwrap()).trim() == "False" {
        bundle.script("true");
        assert!(bundle.refused().contains("add one to linux.namespaces"));
        return;
    }
    bundle.create();
    ok(&bundle.run(&["start", "c"]));
    let said = || fs::read_to_string(bundle.path("out")).unwrap();
    wait_until("what it sees", LONG, || said().contains("tmp").then_some(()));
    let own = fs::read_link("/proc/self/ns/mnt").unwrap();
    assert_eq!(said().lines().collect::<Vec<_>>(), [own.to_str().unwrap(), "bin", "dev", "etc", "proc", "sys", "tmp"]);
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap();
    assert!(!mounts.contains(bundle.path("").to_str().unwrap()), "{mounts}");
    let joined = bundle.run(&["exec", "c", "true"]);
    assert!(String::from_utf8_lossy(&joined.stderr).contains("no mount namespace"), "{joined:?}");
    ok(&bundle.run(&["delete", "--force", "c"]));
}

#[test]
fn root_oci_user_namespace_maps_ids_and_mounts() {
    if !granted("root_oci_user_namespace_maps_ids_and_mounts") {
        return;
    }
    let mut bundle = Bundle::new("oci-user", "id -u; cat /proc/self/uid_map | tr -s ' '; stat -c %u /data /own");
    for name in ["data", "own"] {
        fs::create_dir(bundle.path(name)).unwrap();
        // The root belongs to an id that is not mapped, so nobody inside could make the places.
        fs::create_dir(bundle.path("root").join(name)).unwrap();
    }
    let map = json!([{ "containerID": 0, "hostID": 400_000, "size": 1000 }]);
    let linux = &mut bundle.config["linux"];
    linux["uidMappings"] = map.clone();
    linux["gidMappings"] = map;
    linux["namespaces"].as_array_mut().unwrap().push(json!({ "type": "user" }));
    let mounts = bundle.config["mounts"].as_array_mut().unwrap();
    mounts.push(json!({ "destination": "/data", "source": "../data", "options": ["bind", "idmap"] }));
    mounts.push(json!({ "destination": "/own", "source": "../own", "options": ["bind"] }));
    assert_eq!(bundle.output(), "0\n 0 400000 1000\n0\n65534\n");
}

#[test]
fn root_oci_namespaces_are_joined_by_path() {
    if !granted("root_oci_namespaces_are_joined_by_path") {
        return;
    }
    let script = "for n in net ipc uts pid user; do readlink /proc/self/ns/$n; done; exec sleep 1000";
    let mut first = Bundle::new("oci-join-a", script);
    let map = json!([{ "containerID": 0, "hostID": 400_000, "size": 1000 }]);
    first.config["linux"]["uidMappings"] = map.clone();
    first.config["linux"]["gidMappings"] = map;
    first.config["linux"]["namespaces"].as_array_mut().unwrap().push(json!({ "type": "user" }));
    first.create();
    ok(&first.run(&["start", "c"]));
    let pid = first.state()["pid"].as_i64().unwrap();
    let said = || fs::read_to_string(first.path("out")).unwrap();
    wait_until("five lines", LONG, || (said().lines().count() == 5).then_some(()));
    let wanted = fs::read_to_string(first.path("out")).unwrap();
    let wanted: Vec<&str> = wanted.lines().collect();
    let joins = |kinds: &[&str]| {
        let mut second = Bundle::new("oci-join-b", "for n in net ipc uts pid user; do readlink /proc/self/ns/$n; done");
        second.config.as_object_mut().unwrap().remove("hostname");
        let spaces = second.config["linux"]["namespaces"].as_array_mut().unwrap();
        spaces.retain(|space| !kinds.contains(&space["type"].as_str().unwrap()));
        for kind in kinds {
            let file = if *kind == "network" { "net" } else { kind };
            spaces.push(json!({ "type": kind, "path": format!("/proc/{pid}/ns/{file}") }));
        }
        second.output()
    };
    let joined = joins(&["network", "ipc", "uts", "pid"]);
    let joined: Vec<&str> = joined.lines().collect();
    assert_eq!(joined[..4], wanted[..4]);
    assert_ne!(joined[4], wanted[4]);
    // What is made beside a user namespace that is joined belongs to it.
    let joined = joins(&["user", "network"]);
    let joined: Vec<&str> = joined.lines().collect();
    assert_eq!((joined[0], joined[4]), (wanted[0], wanted[4]));
    assert_ne!(joined[3], wanted[3]);
    ok(&first.run(&["delete", "--force", "c"]));
}

#[test]
fn root_oci_filter_answers_as_listed() {
    if !granted("root_oci_filter_answers_as_listed") {
        return;
    }
    let mut bundle = Bundle::new("oci-seccomp", "mkdir /tmp/x 2>&1; rmdir /tmp 2>&1; echo done");
    bundle.config["linux"]["seccomp"] = json!({
        "defaultAction": "SCMP_ACT_ALLOW",
        "architectures": ["SCMP_ARCH_X86_64"],
        "syscalls": [
            { "names": ["mkdir", "mkdirat"], "action": "SCMP_ACT_ERRNO", "errnoRet": 28 },
            { "names": ["rmdir", "unlinkat"], "action": "SCMP_ACT_ERRNO" },
        ],
    });
    let output = bundle.output();
    assert!(output.contains("No space left on device") && output.contains("not permitted"), "{output}");
    assert!(output.ends_with("done\n"), "{output}");
}

/// The filter applies to the program, and not to the runtime's steps before exec.
#[test]
fn root_oci_filter_binds_no_step_of_the_runtime() {
    if !granted("root_oci_filter_binds_no_step_of_the_runtime") {
        return;
    }
    let mut bundle = Bundle::new("oci-late-filter", "grep -E 'Cap(Prm|Eff)|Seccomp:' /proc/self/status; pwd");
    let ours = ["getcwd", "chdir", "capset", "prctl", "setgroups", "setresuid", "setresgid", "setsid", "close_range"];
    bundle.config["linux"]["seccomp"] = json!({
        "defaultAction": "SCMP_ACT_ALLOW",
        "syscalls": [{ "names": ours, "action": "SCMP_ACT_ERRNO" }],
    });
    bundle.config["process"]["capabilities"] = json!({ "bounding": ["CAP_KILL"], "permitted": ["CAP_KILL"] });
    for denied in [true, false] {
        bundle.config["process"]["noNewPrivileges"] = json!(denied);
        let output = bundle.output();
        let kill = "0000000000000020";
        assert!(output.starts_with(&format!("CapPrm:\t{kill}\nCapEff:\t{kill}\nSeccomp:\t2\n")), "{output}");
    }
}

#[test]
fn root_oci_filter_asks_who_listens() {
    if !granted("root_oci_filter_asks_who_listens") {
        return;
    }
    let mut bundle = Bundle::new("oci-notify", "exec true");
    let socket = bundle.path("listener");
    let listener = UnixListener::bind(&socket).unwrap();
    bundle.config["linux"]["seccomp"] = json!({
        "defaultAction": "SCMP_ACT_ALLOW",
        "listenerPath": socket,
        "listenerMetadata": "for-the-test",
        "syscalls": [{ "names": ["mkdir", "mkdirat"], "action": "SCMP_ACT_NOTIFY" }],
    });
    bundle.create();
    let state = bundle.state();
    let mut starting = bundle.command(&["start", "c"]).spawn().unwrap();
    let (text, _notices) = received(&listener);
    assert!(starting.wait().unwrap().success());
    let told: Value = serde_json::from_str(&text).unwrap();
    assert_eq!((&told["metadata"], &told["pid"]), (&json!("for-the-test"), &state["pid"]));
    assert_eq!((&told["fds"], &told["state"]["id"]), (&json!(["seccompFd"]), &json!("c")));
    bundle.wait_status("stopped");
    ok(&bundle.run(&["delete", "c"]));
    // Who joins is bound by the same filter, and the same listener is asked.
    bundle.script("exec sleep 1000");
    bundle.create();
    let mut starting = bundle.command(&["start", "c"]).spawn().unwrap();
    let _notices = received(&listener);
    assert!(starting.wait().unwrap().success());
    let mut joining = bundle.command(&["exec", "c", "grep", "Seccomp:", "/proc/self/status"]);
    let joining = joining.stdout(Stdio::piped()).spawn().unwrap();
    let (text, _notices) = received(&listener);
    assert!(text.contains("for-the-test"), "{text}");
    assert_eq!(ok(&joining.wait_with_output().unwrap()), "Seccomp:\t2\n");
    ok(&bundle.run(&["delete", "--force", "c"]));
}

/// A program of 32 bits that asks for its pid and ends with the error that it got. Assembled by hand.
#[cfg(target_arch = "x86_64")]
const SMALL_PROGRAM: [u8; 102] = {
    let mut elf = [0; 102];
    let head: [u8; 84] = [
        0x7f, b'E', b'L', b'F', 1, 1, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, // 32 bits, little end first
        2, 0, 3, 0, 1, 0, 0, 0, 84, 0x80, 4, 8, 52, 0, 0, 0, // for i386, begins at 0x08048054
        0, 0, 0, 0, 0, 0, 0, 0, 52, 0, 32, 0, 1, 0, 0, 0, 0, 0, 0, 0, // one segment
        1, 0, 0, 0, 0, 0, 0, 0, 0, 0x80, 4, 8, 0, 0x80, 4, 8, 102, 0, 0, 0, 102, 0, 0, 0, 5, 0, 0, 0, 0, 16, 0, 0,
    ];
    // mov eax, 20; int 0x80; neg eax; mov ebx, eax; mov eax, 1; int 0x80
    let code: [u8; 18] = [0xb8, 20, 0, 0, 0, 0xcd, 0x80, 0xf7, 0xd8, 0x89, 0xc3, 0xb8, 1, 0, 0, 0, 0xcd, 0x80];
    let mut at = 0;
    while at < elf.len() {
        elf[at] = if at < head.len() { head[at] } else { code[at - head.len()] };
        at += 1;
    }
    elf
};

#[test]
#[cfg(target_arch = "x86_64")]
fn root_oci_filter_knows_the_calls_of_32_bits() {
    use std::os::unix::fs::PermissionsExt;
    if !granted("root_oci_filter_knows_the_calls_of_32_bits") {
        return;
    }
    let mut bundle = Bundle::new("oci-small", "");
    let program = bundle.path("root/bin/small");
    fs::write(&program, SMALL_PROGRAM).unwrap();
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
    if Command::new(&program).status().is_err() {
        eprintln!("SKIPPED root_oci_filter_knows_the_calls_of_32_bits: this kernel runs no programs of 32 bits");
        return;
    }
    bundle.config["process"]["args"] = json!(["/bin/small"]);
    let mut ends_with = |architectures: &[&str]| {
        bundle.config["linux"]["seccomp"] = json!({
            "defaultAction": "SCMP_ACT_ALLOW",
            "architectures": architectures,
            "syscalls": [{ "names": ["getpid"], "action": "SCMP_ACT_ERRNO", "errnoRet": 9 }],
        });
        let at = bundle.path("bundle");
        bundle.run(&["run", "--bundle", at.to_str().unwrap(), "c"]).status.code()
    };
    assert_eq!(ends_with(&["SCMP_ARCH_X86_64", "SCMP_ARCH_X86"]), Some(9));
    assert_eq!(ends_with(&["SCMP_ARCH_X86_64"]), Some(128 + 31), "SIGSYS");
}

#[test]
fn root_oci_mistakes_are_named() {
    if !granted("root_oci_mistakes_are_named") {
        return;
    }
    let bundle = Bundle::new("oci-mistakes", "true");
    let refused = |change: fn(&mut Value)| {
        let mut changed = Bundle { bed: Bed::new("oci-mistake"), config: bundle.config.clone() };
        fs::create_dir(changed.path("bundle")).unwrap();
        change(&mut changed.config);
        changed.refused()
    };
    assert!(refused(|config| config["ociVersion"] = json!("2.0.0")).contains("ociVersion 2.0.0"));
    assert!(refused(|config| config["linux"]["intelRdt"] = json!({})).contains("intelRdt"));
    assert!(refused(|config| config["linux"]["sysctl"] = json!({ "kernel.panic": "1" })).contains("kernel.panic"));
    assert!(refused(|config| config["linux"]["namespaces"] = json!([])).contains("uts namespace"));
    let user = |config: &mut Value| config["linux"]["namespaces"] = json!([{ "type": "uts" }, { "type": "user" }]);
    assert!(refused(user).contains("needs a mount namespace"));
    assert!(refused(|config| config["process"]["cwd"] = json!("tmp")).contains("not absolute"));
    assert!(refused(|config| config["process"]["rlimits"][0]["type"] = json!("RLIMIT_X")).contains("RLIMIT_X"));
    assert!(refused(|config| config["linux"]["seccomp"] = json!({ "defaultAction": "X" })).contains("\"X\""));
    let odd = bundle.run(&["state", "../c"]);
    assert!(String::from_utf8_lossy(&odd.stderr).contains("not valid"), "{odd:?}");
}
