//! Permissions of system jobs: each may call only the host APIs that its role needs.

use api::keyring::ROUTERS;
use testbed::Cluster;
use testbed::shared::Shared;

/// Ask a socket of the platform as a process in the control group of that job, or of none.
fn ask(cluster: &Cluster, job: Option<&str>, socket: &str, path: &str, body: &str) -> String {
    const ENTER: &str = r#"
if [ -n "$1" ]; then
    line=$(grep -m 1 /jobs/ "/proc/$1/cgroup")
    kind=$(echo "$line" | cut -d: -f2); group=$(echo "$line" | cut -d: -f3-)
    [ -d "/sys/fs/cgroup/$kind$group" ] || kind=unified
    echo $$ > "/sys/fs/cgroup/$kind$group/cgroup.procs"
fi
socket=$2 path=$3 body=$4
set --
if [ -n "$body" ]; then set -- --data "$body"; fi
exec curl --silent --unix-socket "$socket" "http://host$path" "$@""#;
    let socket = cluster.path("run").join(socket);
    let words = ["-c", ENTER, "sh", job.unwrap_or(""), socket.to_str().unwrap(), path, body];
    cluster.inside("sh", &words).ok()
}

fn pid(cluster: &Cluster, role: &str) -> String {
    let jobs = cluster.json(&["host", "ps"]);
    jobs.as_array().unwrap().iter().find(|job| job["spec"]["app_name"] == role).unwrap()["status"]["pid"].to_string()
}

#[test]
fn shared_role_may_ask_for_what_it_needs_alone() {
    let cluster = Shared::take();
    let range = |prefix: &str| {
        let end = format!("{}0", prefix.trim_end_matches('/'));
        let text = |text: &str| data_encoding::BASE64.encode(text.as_bytes());
        format!(r#"{{"key":"{}","range_end":"{}","keys_only":true}}"#, text(prefix), text(&end))
    };
    let store = |job: Option<&str>, prefix: &str| ask(&cluster, job, "store.sock", "/v3/kv/range", &range(prefix));
    let (router, controller) = (pid(&cluster, "router"), pid(&cluster, "controller"));
    for (job, prefix) in [(None, "trust/"), (Some(&router), "discovery/instances/"), (Some(&controller), "objects/")] {
        let said = store(job.map(String::as_str), prefix);
        assert!(said.contains("header") && !said.contains("denied"), "{prefix}: {said}");
    }
    for (job, prefix) in [(&router, "trust/"), (&router, "objects/"), (&controller, "trust/"), (&controller, "")] {
        let said = store(Some(job), prefix);
        assert!(said.contains("permission denied"), "{prefix}: {said}");
    }
    // Sockets that roles listen at ask nobody who comes: who has no business there does not see them.
    let sees = |pid: &str, folder: &str| {
        let seen = cluster.inside("ls", &[&format!("/proc/{pid}/root/run/slipway/{folder}")]).ok();
        seen.split_whitespace().map(str::to_owned).collect::<Vec<_>>()
    };
    assert_eq!(sees(&router, "services"), ["router"]);
    assert_eq!(sees(&controller, "services"), ["api", "blobs", "controller", "gitd", "router"]);
    assert_eq!(sees(&router, "hosts"), [] as [&str; 0]);
    assert!(!sees(&controller, "hosts").is_empty());
    // Who has the keys of the cluster can read what every app keeps secret.
    let keys = |job: Option<&str>| ask(&cluster, job, "keys.sock", "/ring/keys", "");
    assert!(keys(None).contains("slipway key ring") && keys(Some(&controller)).contains("forbidden"));
    let ring = |job: &str| ask(&cluster, Some(job), "ring.sock", "/ring", "");
    assert!(ring(&controller).contains("settled") && ring(&router).contains("forbidden"), "{}", ring(&router));
    let host = |job: Option<&str>| ask(&cluster, job, "host.sock", "/host/status", "");
    assert!(host(None).contains("jobs_up") && host(Some(&controller)).contains("jobs_up"));
    assert!(host(Some(&router)).contains("forbidden"), "{}", host(Some(&router)));
}

#[test]
fn shared_router_opens_keys_of_certificates_and_nothing_else() {
    let cluster = Shared::take();
    let (router, controller) = (pid(&cluster, "router"), pid(&cluster, "controller"));
    let ring = |path, body: String| ask(&cluster, Some(&controller), "ring.sock", path, &body);
    let seal = |owner| ring("/ring/seal", format!(r#"{{"owner":"{owner}","values":[{{"value":"secret"}}]}}"#));
    let open = |job: &str, sealed: &str| ask(&cluster, Some(job), "route-keys.sock", "/ring/route-keys", sealed);
    let key = seal(ROUTERS);
    assert_eq!([open(&router, &key), open(&router, &seal("an-app"))], [r#"["secret"]"#, "[null]"]);
    assert!(open(&controller, &key).contains("forbidden"));
    assert!(ring("/ring/open", format!(r#"{{"owner":"the cluster","values":{key}}}"#)).contains("validation"));
}
