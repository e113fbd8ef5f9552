//! Images as real builders write them, run as Docker runs them.

use serde_json::{Value, json};
use testbed::Cluster;
use testbed::images::{self, Entry, WEB, busybox, directory, file, hard_link, symlink};
use testbed::shared::Shared;

use crate::ANSWER;

const SERVE: &str = "exec httpd -f -p 8080 -h /www";

/// An app and the images that were deployed to it. All are removed at the end.
struct Trial<'a> {
    cluster: &'a Cluster,
    app: &'a str,
    images: Vec<String>,
}

impl<'a> Trial<'a> {
    fn new(cluster: &'a Cluster, app: &'a str) -> Trial<'a> {
        let _ = cluster.slipway(&["create", "--no-remote", app]).ok();
        Trial { cluster, app, images: Vec::new() }
    }

    fn slipway(&self, args: &[&str]) -> testbed::shell::Output {
        self.cluster.slipway(&[&["--app", self.app], args].concat())
    }

    /// Import an image of `layers` on top of busybox.
    fn import(&mut self, name: &str, layers: &[Vec<Entry>], config: &Value) -> String {
        let name = format!("{}-{name}:1", self.app);
        images::import(self.cluster, &name, &[&[busybox()], layers].concat(), config);
        self.images.push(name.clone());
        name
    }

    /// Deploy such an image, require that it responds, and return the command's output.
    fn deploy(&mut self, name: &str, layers: &[Vec<Entry>], config: &Value) -> String {
        let image = self.import(name, layers, config);
        let out = self.slipway(&["deploy", &image]);
        assert_eq!(out.code, 0, "{name}: {out}");
        let _ = self.cluster.wait_answer(self.app, ANSWER);
        assert_eq!(self.cluster.get(self.app).unwrap().body, "hello\n", "{name}");
        out.to_string()
    }

    /// The output of a script in the web job.
    fn exec(&self, script: &str) -> String {
        self.wait("the previous job to end", || self.web_jobs().len() == 1);
        // By its id, because an unhealthy job is not found by its process type.
        self.slipway(&["exec", self.web_jobs()[0]["id"].as_str().unwrap(), "--", "sh", "-c", script]).ok()
    }

    fn web_jobs(&self) -> Vec<Value> {
        let jobs = self.cluster.json(&["ps", "--app", self.app]);
        jobs.as_array().unwrap().iter().filter(|job| job["type"] == "web" && job["state"] != "down").cloned().collect()
    }

    fn wait_for_log(&self, line: &str) {
        self.wait(line, || self.slipway(&["log"]).ok().contains(line));
    }

    fn wait(&self, event: &str, has_happened: impl Fn() -> bool) {
        let seen = testkit::wait_for(ANSWER, || has_happened().then_some(()));
        assert!(seen.is_some(), "waited for {event}:\n{}\n{}", self.slipway(&["ps"]), self.slipway(&["log"]));
    }

    fn remove(self) {
        let _ = self.cluster.slipway(&["delete", "--yes", "--purge", self.app]).ok();
        for image in &self.images {
            self.wait(image, || self.cluster.slipway(&["image", "rm", image]).code == 0);
        }
    }
}

fn script(line: &str) -> Value {
    json!(["sh", "-c", line])
}

#[test]
fn shared_images_of_other_builders_run() {
    let cluster = Shared::take();
    let mut trial = Trial::new(&cluster, "builders");
    let ko = vec![directory("ko-app"), file("/ko-app/app", format!("#!/bin/sh\n{SERVE}\n"))];
    trial.deploy("ko", &[ko], &json!({ "Entrypoint": ["/ko-app/app"] }));

    // As from Nix: the most layers, each without entries for its parents.
    let mut layers = vec![
        vec![
            directory("/"),
            directory("/srv").owner(1000, 1000).mode(0o2770),
            directory("usr/lib"),
            symlink("lib", "usr/lib"),
        ],
        vec![directory("bin"), hard_link("bin/other", "/bin/busybox"), file("lib/through", "link\n")],
    ];
    layers.extend((0..125).map(|number| vec![file(&format!("/srv/{number}"), "n")]));
    trial.deploy("nix", &layers, &json!({ "Cmd": WEB, "WorkingDir": "/opt/app" }));
    let seen = trial
        .exec("pwd; ls /srv | wc -l; stat -c '%u %a' /srv; cat /usr/lib/through; readlink /lib; test -x /bin/other");
    assert_eq!(seen, "/opt/app\n125\n1000 2770\nlink\nusr/lib\n");

    let broken = trial.import("broken", &[vec![hard_link("a", "missing")]], &json!({}));
    let error = trial.slipway(&["run", "--image", &broken, "--", "true"]).failed();
    assert!(error.contains(r#""a" is a hard link to "missing""#), "{error}");

    let layout = cluster.path("builders-layout");
    let saved = cluster.path("builders.tar");
    images::write_layout(&layout, &[busybox()], &json!({ "Cmd": script("echo saved $$") }));
    let target = format!("docker-archive:{}:builders-saved:1", saved.display());
    let _ = cluster.inside("skopeo", &["copy", &format!("oci:{}:1", layout.display()), &target]).ok();
    let _ = cluster.inside("gzip", &[saved.to_str().unwrap()]).ok();
    let _ = cluster.slipway(&["image", "import", saved.with_extension("tar.gz").to_str().unwrap()]).ok();
    trial.images.push("builders-saved:1".to_owned());
    assert_eq!(trial.slipway(&["run", "--image", "builders-saved:1"]).ok(), "saved 1\n");
    trial.remove();
}

#[test]
fn shared_entry_point_is_pid_1_unless_an_init_is_asked_for() {
    let cluster = Shared::take();
    let mut trial = Trial::new(&cluster, "first");
    let init =
        format!("#!/bin/sh\n[ $$ = 1 ] || {{ echo \"can only run as pid 1, and is $$\" >&2; exit 100; }}\n{SERVE}\n");
    trial.deploy(
        "s6",
        &[vec![file("init", init)]],
        &json!({ "Entrypoint": ["/init"], "Env": ["HOSTNAME=0.0.0.0", "HOME=/home"] }),
    );
    let seen = trial.exec(
        "echo $HOSTNAME $HOME; echo '192.0.2.1 added' >>/etc/hosts; grep -c added /etc/hosts; ulimit -n $(ulimit -Hn) && echo raised
         cat /proc/sys/net/ipv4/ping_group_range; cat /sys/fs/cgroup/memory.max /sys/fs/cgroup/memory/memory.limit_in_bytes 2>/dev/null
         echo $SLIPWAY_MEMORY_BYTES; find /sys/fs/cgroup -mindepth 2 -type d | wc -l; [ $(ulimit -n) -gt 16384 ]",
    );
    let lines = Vec::from_iter(seen.lines());
    assert_eq!(lines, ["0.0.0.0 /home", "1", "raised", "0\t65535", lines[5], lines[5], "0"]);

    // With an hour's grace, this job ends only if its signal is not dropped.
    let _ = trial.slipway(&["limit", "set", "web", "grace=1h"]).ok();
    let cron = script(&format!("echo from-cron >/proc/1/fd/1; echo from-stdout >/dev/stdout; {SERVE}"));
    trial.deploy("cron", &[], &json!({ "Cmd": cron, "User": "app" }));
    trial.wait_for_log("from-cron");
    trial.wait_for_log("from-stdout");
    assert_eq!(trial.exec("cat /proc/1/comm"), "httpd\n");
    assert_eq!(trial.slipway(&["run", "--", "sh", "-c", "exit $(($$ + 6))"]).code, 7);

    let _ = trial.slipway(&["deploy", "first-cron:1", "--init"]).ok();
    assert_eq!(trial.exec("cat /proc/2/comm"), "httpd\n");
    trial.remove();
}

#[test]
fn shared_new_volume_starts_with_the_files_of_the_image() {
    let cluster = Shared::take();
    let mut trial = Trial::new(&cluster, "seeded");
    let data = vec![
        directory("data").owner(1000, 1000).mode(0o750),
        file("data/app.conf", "conf\n").mode(0o644).owner(1000, 1000),
    ];
    let command = script(&format!("touch /cache/x && cat /data/app.conf && {SERVE}"));
    trial.deploy("data", &[data], &json!({ "Cmd": command, "User": "app", "Volumes": { "/data": {}, "/cache": {} } }));
    let _ = trial.slipway(&["volume", "create", "store"]).ok();
    let _ = trial.slipway(&["volume", "attach", "store", "web", "/data"]).ok();
    let seen =
        trial.exec("stat -c '%u %a' /data /data/app.conf; grep -c ' /data ' /proc/mounts; echo mine >/data/app.conf");
    assert_eq!(seen, "1000 750\n1000 644\n1\n");
    let _ = trial.slipway(&["env", "set", "AGAIN=1"]).ok();
    assert_eq!(trial.exec("cat /data/app.conf"), "mine\n");
    trial.remove();
}

#[test]
fn shared_port_and_health_check_come_from_the_image() {
    let cluster = Shared::take();
    let mut trial = Trial::new(&cluster, "habits");
    let two = |other: u16, web: u16| {
        let command = format!("nc -ll -p {other} -e echo SSH-2.0 & exec httpd -f -p {web} -h /www");
        json!({ "Cmd": script(&command), "ExposedPorts": { format!("{other}/tcp"): {}, format!("{web}/tcp"): {} } })
    };
    for (name, config, port) in [
        ("ssh", two(22, 3000), 3000),
        ("unusual", two(2222, 4567), 4567),
        ("unexposed", json!({ "Cmd": script("exec httpd -f -p 3001 -h /www") }), 3001),
        ("variable", json!({ "Cmd": script("exec httpd -f -p $PORT -h /www"), "Env": ["PORT=5001"] }), 5001),
    ] {
        let output = trial.deploy(name, &[], &config);
        assert!(output.contains(&format!("port {port}")), "{name}: {output}");
    }

    // The check passes at its third attempt, long before its interval ends.
    let test = json!(["CMD-SHELL", "echo >>/tmp/attempts; [ $(wc -l </tmp/attempts) -ge 3 ]"]);
    trial.deploy(
        "slow",
        &[],
        &json!({ "Cmd": WEB, "Healthcheck": { "Test": test, "Interval": 3_600_000_000_000_u64 } }),
    );
    assert_eq!(trial.exec("wc -l </tmp/attempts"), "3\n");

    let check = json!({ "Test": ["CMD", "test", "!", "-e", "/tmp/ill"], "Interval": 100_000_000, "Retries": 1 });
    trial.deploy("frail", &[], &json!({ "Cmd": WEB, "Healthcheck": check }));
    for (change, state) in [("touch /tmp/ill", "starting"), ("rm /tmp/ill", "up")] {
        trial.exec(change);
        trial.wait(state, || trial.web_jobs()[0]["state"] == state);
    }
    trial.remove();
}
