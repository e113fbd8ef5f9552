//! Settings with and before the first deployment. The commands that failures and warnings print are run as printed.

use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value, json};
use testbed::cluster::Options;
use testbed::images::{self, Entry, WEB, directory, file};
use testbed::shell::{self, Output};
use testbed::{App, Cluster};

use crate::ANSWER;

const SERVER: &str =
    "#!/bin/sh\n[ \"$1\" = server ] || { echo 'usage: srv server'; exit 1; }\nexec httpd -f -p 8080 -h /www\n";

/// Counts its starts in its volume, and leaves a mark if another job has the volume at that time.
const DATABASE: &str = r#"#!/bin/sh
mkdir /data/lock || touch /data/overlap
echo start >> /data/starts
trap 'sleep 1; rm -r /data/lock; exit' TERM
httpd -f -p 8080 -h /www &
wait
"#;

const WORK: &str = "while :; do echo work; sleep 1; done";

/// A user's shell, without a default app.
struct Shell<'a> {
    cluster: &'a Cluster,
    app: &'a str,
}

impl<'a> Shell<'a> {
    /// Creates an app, and imports the image `APP:1`.
    fn new(cluster: &'a Cluster, app: &'a str, entries: Vec<Entry>, config: &Value) -> Shell<'a> {
        images::import(cluster, &format!("{app}:1"), &[images::busybox(), entries], config);
        let _ = cluster.slipway(&["create", "--no-remote", app]).ok();
        Shell { cluster, app }
    }

    fn run(&self, line: &str) -> Output {
        let script = format!("slipway() {{ \"$0\" \"$@\"; }}; {line}");
        shell::run(self.cluster.command("sh".as_ref()).arg("-c").arg(script).arg(self.cluster.binary()))
    }

    fn slipway(&self, arguments: &str) -> Output {
        self.run(&format!("slipway --app {} {arguments}", self.app))
    }

    /// All output of a command that must succeed.
    #[track_caller]
    fn ok(&self, arguments: &str) -> String {
        succeeded(&self.slipway(arguments), arguments)
    }

    fn json(&self, arguments: &str) -> Value {
        serde_json::from_str(&self.slipway(&format!("--json {arguments}")).ok()).unwrap()
    }

    /// Runs the command after `words` in a message, with its placeholders replaced.
    #[track_caller]
    fn follow(&self, message: &str, words: &str, values: &[(&str, &str)]) -> String {
        let line = message.split_once(words).and_then(|(_, after)| after.split('`').nth(1));
        let line = line.unwrap_or_else(|| panic!("no command after {words:?}:\n{message}"));
        let line = values.iter().fold(line.to_owned(), |line, (name, value)| line.replace(name, value));
        succeeded(&self.run(&line), &line)
    }

    #[track_caller]
    fn assert_serves(&self, page: &str) {
        let _ = self.cluster.wait_answer(self.app, ANSWER);
        assert_eq!(self.cluster.get(self.app).unwrap().body.trim(), page);
    }

    /// The process types of the jobs that are up.
    fn jobs(&self) -> String {
        let jobs = self.json("ps");
        let up = jobs.as_array().unwrap().iter().filter(|job| job["state"] == "up");
        let mut kinds = Vec::from_iter(up.map(|job| job["type"].as_str().unwrap()));
        kinds.sort_unstable();
        kinds.join(" ")
    }
}

#[track_caller]
fn succeeded(output: &Output, line: &str) -> String {
    assert_eq!(output.code, 0, "{line}: {output}");
    format!("{}{}", output.stdout, output.stderr)
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "no {part:?} in:\n{text}");
}

fn arguments(cluster: &Cluster) {
    let config = json!({ "Entrypoint": ["/srv"], "Cmd": ["--help"] });
    let user = Shell::new(cluster, "args", vec![file("srv", SERVER)], &config);
    assert_has(&user.ok("plan deploy args:1 -- server"), "nothing was changed");
    let refusal = user.slipway("deploy args:1 -m 64m -e COLOUR=green --scale web=2").failed();
    assert!(refusal.contains("usage: srv server") && !refusal.contains("still serves"), "{refusal}");
    user.follow(&refusal, "NAME=VALUE`", &[]);
    user.follow(&refusal, "other arguments", &[("ARGS", "server")]);
    user.assert_serves("hello");
    assert_eq!((user.jobs(), &user.json("limit")["web"]["memory_bytes"]), ("web web".to_owned(), &json!(64 << 20)));
    assert_eq!(user.ok("env get COLOUR"), "green\n");
    assert_has(&user.ok("deploy args:1 --scale web=2 -- server"), "nothing to change");

    // The arguments follow a new entry point. The hint after a later failure keeps the flags of the failed deployment.
    let newer = vec![file("newer", SERVER.replace("exec", "[ \"$READY\" ] || exit 1; exec"))];
    images::import(cluster, "args:2", &[images::busybox(), newer], &json!({ "Entrypoint": ["/newer"] }));
    let refusal = user.slipway("deploy args:2 --init --scale web=1").failed();
    assert_has(&refusal, "the old release still serves");
    user.follow(&refusal, "set a variable", &[("NAME=VALUE", "READY=1")]);
    let web = &user.json("process")["web"];
    assert_eq!(
        (&web["command"], &web["init"], user.jobs()),
        (&json!(["/newer", "server"]), &json!(true), "web".to_owned())
    );
}

fn ports(cluster: &Cluster) {
    let user = Shell::new(cluster, "port", Vec::new(), &json!({ "Cmd": ["httpd", "-f", "-p", "3000", "-h", "/www"] }));
    let refusal = user.slipway("deploy port:1 -p 4000 --start-timeout 5s").failed();
    assert_has(&refusal, "(wrong_port)");
    let note = user.ok("port set web 3000");
    user.follow(&note, "still receives requests", &[]);
    assert_eq!(user.json("port")["web"][0]["port"], 3000);
    user.follow(&refusal, "to send requests to port 3000", &[]);
    user.assert_serves("hello");

    let command = "nc -ll -p 22 -e echo SSH-2.0 & httpd -p 3001 -h /www; exec httpd -f -p 3000 -h /www";
    let config = json!({ "Cmd": ["sh", "-c", command], "ExposedPorts": { "22/tcp": {}, "3000/tcp": {} } });
    let user = Shell::new(cluster, "ssh", Vec::new(), &config);
    let output = user.ok("deploy ssh:1");
    user.assert_serves("hello");
    assert_has(&user.ok("port"), "3000 (detected)");
    user.follow(&output, "web receives requests on port 3000", &[("PORT", "3001")]);
    user.assert_serves("hello");

    // The public port opens late if the volume says so: later than a host waits for the better of two ports.
    let command = "mkdir /staff; echo private >/staff/index.html; httpd -p 8080 -h /staff; \
                   if [ -e /data/slow ]; then sleep 14; fi; exec httpd -f -p 80 -h /www";
    let config = json!({ "Cmd": ["sh", "-c", command], "ExposedPorts": { "80/tcp": {}, "8080/tcp": {} } });
    let user = Shell::new(cluster, "late", Vec::new(), &config);
    assert_has(&user.ok("deploy late:1 --init -v data:/data"), "web receives requests on port 80;");
    user.ok("exec web -- touch /data/slow");
    let job = |user: &Shell<'_>| user.json("ps").as_array().unwrap().iter().find(|job| job["state"] == "up").cloned();
    let first = job(&user).unwrap();
    user.ok(&format!("kill {}", first["id"].as_str().unwrap()));
    let next = testkit::wait_until("the next job", ANSWER, || job(&user).filter(|next| next["id"] != first["id"]));
    assert_eq!(next["chosen_port"], 80);
    user.ok("restart");
    user.assert_serves("hello");
    user.ok("exec web -- rm /data/slow");
    assert_has(&user.ok("process set web --port 8080"), "still receives requests on its first port, 80");
    user.assert_serves("hello");
}

fn workers(cluster: &Cluster) {
    let user = Shell::new(cluster, "worker", Vec::new(), &json!({ "Cmd": ["sh", "-c", WORK] }));
    let refusal = user.slipway("deploy worker:1 -p 8080 --start-timeout 2s --cpus 0.1").failed();
    user.follow(&refusal, "run it as a worker", &[]);
    assert_eq!((user.jobs(), &user.json("limit")["worker"]["cpu_milli"]), ("worker".to_owned(), &json!(100)));
    user.ok("deploy worker:1 --scale worker=2");
    assert_eq!(user.jobs(), "worker worker");

    let user = Shell::new(cluster, "crlf", vec![file("start", "#!/bin/sh\r\n")], &json!({ "Cmd": ["/start"] }));
    assert_has(&user.slipway("deploy crlf:1").failed(), "LF line ends");

    let user = Shell::new(cluster, "both", Vec::new(), &json!({}));
    let refusal = user.slipway("deploy both:1").failed();
    user.follow(
        &refusal.replace("deploy both:1", "deploy both:1 --app both"),
        "give one",
        &[("COMMAND", &WEB.join(" "))],
    );
    user.ok(&format!("deploy both:1 --process \"worker=sh -c '{WORK}'\""));
    assert_eq!(user.jobs(), "web worker");
    let refusal = user.slipway("deploy both:1 --type worker --entrypoint /missing").failed();
    user.follow(&refusal, "another program", &[("PROGRAM", "sleep"), ("ARGS", "1000")]);
    assert_eq!(user.json("process")["worker"]["command"], json!(["sleep", "1000"]));
    user.ok("process remove worker");
    assert_eq!(user.jobs(), "web");
    assert_has(&user.slipway("process remove web").failed(), "only process type");
}

fn volumes(cluster: &Cluster) {
    let entries = vec![directory("data"), directory("logs"), file("database", DATABASE)];
    let config = json!({ "Cmd": ["/database"], "Volumes": { "/data": {}, "/logs": {} } });
    let user = Shell::new(cluster, "database", entries, &config);
    let warning = user.ok("deploy database:1 -p 8080");
    assert_has(&warning, "the data of web in /data, /logs is NOT persistent");
    assert_has(&user.follow(&warning, "to attach a new volume", &[]), "the data of web in /logs is NOT persistent");
    let attached = user.follow(&warning, "to attach all", &[]);
    assert!(!attached.contains("NOT persistent"));

    let is_done = AtomicBool::new(false);
    let restarted = std::thread::scope(|scope| {
        scope.spawn(|| {
            for _ in (0..100_000).take_while(|_| !is_done.load(Ordering::Relaxed)) {
                assert_eq!(cluster.get("database").unwrap().status, 200, "requests wait while no job runs");
                os::clock::pause(std::time::Duration::from_millis(20));
            }
        });
        let restart = user.slipway("restart");
        is_done.store(true, Ordering::Relaxed);
        succeeded(&restart, "restart")
    });
    assert_eq!(user.ok("exec web -- sh -c 'ls /data; wc -l < /data/starts'"), "lock\nstarts\n3\n");
    assert!(!restarted.contains("to let them overlap"), "the note is printed once: {restarted}");
    user.follow(&attached, "to let them overlap", &[]);
    user.ok("restart");
    assert_has(&user.ok("exec web -- ls /data"), "overlap");
}

/// Every command that changes a setting, on an app without a release.
fn configure(user: &Shell<'_>) {
    assert_eq!(user.json("scale"), json!({ "web": 1 }));
    for arguments in [
        "port set web 8080 --start-timeout 2m",
        "limit set web memory=200M",
        "volume attach notes web /notes",
        "place web --priority high",
        "process set clock -- sleep 1000",
        "scale clock=2",
        r#"releases update - <<< '{"processes": {"web": {"env": {"ONLY": "web"}}}}'"#,
    ] {
        let output = match arguments.split_once(" <<< ") {
            Some((arguments, input)) => user.run(&format!("echo {input} | slipway --app {} {arguments}", user.app)),
            None => user.slipway(arguments),
        };
        assert_has(&succeeded(&output, arguments), "saved");
    }
    assert_eq!((user.json("scale"), user.jobs()), (json!({ "clock": 2, "web": 1 }), String::new()));
}

fn assert_configured(user: &Shell<'_>) {
    assert_eq!(user.jobs(), "clock clock web");
    assert_eq!(user.json("limit")["web"]["memory_bytes"], 200 << 20);
    assert_eq!(user.json("place")["web"]["priority"], "high");
    assert_eq!(user.ok("exec web -- sh -c 'ls -d /notes; echo $ONLY'"), "/notes\nweb\n");
}

fn before_a_push(cluster: &Cluster) {
    let app = App::from_files(cluster, "pushed", &[("index.html", "static")]);
    let user = Shell { cluster, app: "pushed" };
    configure(&user);
    let _ = app.deploy(&[]);
    user.assert_serves("static");
    assert_configured(&user);
    let _ = app.slipway_here(&["deploy", ".", "--memory", "300M", "--scale", "clock=1"]).ok();
    assert_eq!((user.jobs(), &user.json("limit")["web"]["memory_bytes"]), ("clock web".to_owned(), &json!(300 << 20)));
}

fn with_a_dockerfile(cluster: &Cluster) {
    let dockerfile = "FROM base:1 AS base\nARG PAGE\nRUN echo $PAGE > /www/index.html\nVOLUME /data\n\
                      ENTRYPOINT [\"/srv\"]\nFROM base AS broken\nRUN false\n";
    let app = App::from_files(cluster, "built", &[("docker/Dockerfile", dockerfile)]);
    let layers = [images::busybox(), vec![file("srv", SERVER)]];
    images::import(cluster, "base:1", &layers, &json!({}));
    let user = Shell { cluster, app: "built" };
    let flags = "deploy . -f docker/Dockerfile --target base --build-arg PAGE=built --process worker=server -- wrong";
    let refusal = app.slipway_here(&Vec::from_iter(flags.split(' '))).failed();
    let in_source = |message: &str| message.replace("`slipway", &format!("`cd {}; slipway", app.dir.display()));
    let output = user.follow(&in_source(&refusal), "other arguments", &[("ARGS", "server")]);
    user.assert_serves("built");
    assert_has(&output, "the data of web in /data is NOT persistent");
    app.change(&[("README", "changed")]);
    assert_has(&app.deploy(&[]), "the data of web in /data is NOT persistent");
    let output = succeeded(&app.slipway_here(&["deploy", ".", "--persist"]), "--persist");
    assert!(!output.contains("NOT persistent") && user.jobs() == "web worker", "{output}");

    // Variables take effect with the new code, and not at all if it fails.
    let deploy = |flags: &str| app.slipway_here(&Vec::from_iter(["deploy", "."].into_iter().chain(flags.split(' '))));
    let state = || (user.json("releases").as_array().unwrap().len(), user.json("env"));
    let before = state();
    for flags in ["-e MODE=new --target broken", "--target typo", "-f typo"] {
        let _ = deploy(flags).failed();
        assert_eq!(state(), before, "{flags}");
    }
    let _ = deploy("-e MODE=new --build-arg PAGE=second").ok();
    user.assert_serves("second");
    assert_eq!((state().0, &state().1["MODE"]), (before.0 + 1, &json!("new")));
    let refusal = deploy("-e MODE=newer --build-arg PAGE=third --include README -- wrong").failed();
    assert_has(&refusal, "deploy . --include README --app built --from v");
    let _ = user.follow(&in_source(&refusal), "other arguments", &[("ARGS", "server")]);
    user.assert_serves("third");
    assert_eq!(state().1["MODE"], "newer");
}

fn run_all(scenarios: &[fn(&Cluster)]) {
    let cluster = Cluster::start(Options::default());
    std::thread::scope(|scope| {
        for scenario in scenarios {
            scope.spawn(|| scenario(&cluster));
        }
    });
}

#[test]
fn cluster_hints_of_first_deployments_work_as_printed() {
    run_all(&[arguments, ports, workers, volumes]);
}

#[test]
fn cluster_settings_apply_to_pushed_apps() {
    run_all(&[before_a_push, with_a_dockerfile]);
}
