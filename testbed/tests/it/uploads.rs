//! Builds through the API, from an upload or a stored commit, and the build output that each role may read.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use serde_json::Value;
use testbed::shell::{self, Output};
use testbed::{App, Cluster};
use types::Fault;

use crate::{ANSWER, single_host};

/// A user without root who reaches the cluster over TLS with a token, and works in their own directory.
struct User<'a> {
    cluster: &'a Cluster,
    app: String,
    home: String,
}

impl<'a> User<'a> {
    fn new(cluster: &'a Cluster, app: &str, role: &str) -> User<'a> {
        let name = format!("{app}-{role}");
        let created = cluster.json(&["token", "create", &name, "--role", role, "--for", app]);
        let [secret, address, pin] =
            [&created["token"]["secret"], &created["address"], &created["pin"]].map(|value| value.as_str().unwrap());
        let home = cluster.path(&name).display().to_string();
        let script =
            r#"mkdir -p "$0/bin" "$0/site"; ln "$1" "$0/bin/" || cp "$1" "$0/bin/"; chown 65534 "$0" "$0/site""#;
        let _ = cluster.inside("sh", &["-ec", script, &home, shell::binary().to_str().unwrap()]).ok();
        let user = User { cluster, app: app.to_owned(), home };
        let _ = user.sh(&format!("echo {secret} | slipway cluster add test {address} --pin {pin}")).ok();
        user
    }

    fn command(&self, script: &str) -> Command {
        let mut command = self.cluster.command("setpriv".as_ref());
        command.args(["--reuid=65534", "--regid=65534", "--clear-groups", "env", "-i"]);
        command.args([format!("HOME={}", self.home), format!("PATH={}/bin:/usr/bin:/bin", self.home)]);
        command.arg(format!("SLIPWAY_APP={}", self.app)).args(["sh", "-ec", &format!("cd ~/site; {script}")]);
        command
    }

    fn sh(&self, script: &str) -> Output {
        shell::run(&mut self.command(script))
    }

    fn json(&self, script: &str) -> Value {
        serde_json::from_str(&self.sh(&format!("{script} --json")).ok()).unwrap()
    }

    #[track_caller]
    fn fails(&self, script: &str, fault: Fault, cause: &str) {
        let text = self.sh(script).failed();
        assert!(text.contains(&format!("({fault})")) && text.contains(cause), "{script}: {text}");
    }
}

/// Standard error of a command that must succeed.
#[track_caller]
fn progress(output: Output) -> String {
    assert_eq!(output.code, 0, "{output}");
    output.stderr
}

#[track_caller]
fn assert_serves(cluster: &Cluster, app: &str, page: &str) {
    let _ = cluster.wait_answer(app, ANSWER);
    assert_eq!(cluster.get(app).unwrap().body.trim(), page);
}

fn delete(cluster: &Cluster, app: &str) {
    let _ = cluster.slipway(&["delete", app, "--yes"]).ok();
}

#[test]
fn cluster_secret_in_build_output_is_hidden_from_app_read() {
    let cluster = single_host();
    let script = "#!/bin/sh\necho \"whole $API_KEY\"\necho \"-----> step $API_KEY\"\n\
                  printf 'split %.6s' \"$API_KEY\"; /bin/echo \"${API_KEY#??????}\"\n\
                  printf 'wrapped %.6s\\n' \"$API_KEY\"; echo \"${API_KEY#??????}\"\n";
    let files = [
        ("index.html", "one"),
        ("Procfile", "release: echo \"own $RELEASE_KEY\"\n"),
        ("print.sh", script),
        ("app.json", r#"{"scripts": {"dokku": {"predeploy": "./print.sh"}}}"#),
    ];
    let app = App::from_files(&cluster, "masked", &files);
    let _ = app.slipway_here(&["env", "set", "API_KEY=qzjxkv-first-wvkxjzq"]).ok();
    assert!(app.deploy(&[]).contains("whole qzjxkv-first-wvkxjzq"));
    let _ = app.slipway_here(&["env", "set", "-t", "release", "RELEASE_KEY=second-of-a-type"]).ok();
    app.change(&[("index.html", "two")]);
    assert!(app.deploy(&[]).contains("own second-of-a-type"));
    // The stored log must not depend on the values that are current when it is read.
    let _ = app.slipway_here(&["env", "set", "API_KEY=replaced"]).ok();
    let _ = app.slipway_here(&["env", "set", "-t", "release", "RELEASE_KEY=replaced"]).ok();

    let reader = User::new(&cluster, "masked", "app-read");
    let log = reader.sh("slipway builds log").ok();
    for masked in ["whole [API_KEY]", "split [API_KEY]", "wrapped [API_KEY]", "own [release.RELEASE_KEY]"] {
        assert!(log.contains(masked), "{masked}: {log}");
    }
    let developer = User::new(&cluster, "masked", "app-deploy");
    assert!(developer.sh("slipway log -t build").ok().contains("whole qzjxkv-first-wvkxjzq"));
    for command in ["builds log", "builds --json", "ps --all --json", "log -t build", "log -n 1000"] {
        let text = reader.sh(&format!("slipway {command}")).ok();
        assert!(!text.contains("qzjxkv") && !text.contains("wvkxjzq"), "{command}: {text}");
    }
    delete(&cluster, "masked");
}

#[test]
fn cluster_directory_is_deployed_and_rebuilt_by_a_remote_user() {
    let cluster = single_host();
    let _ = cluster.slipway(&["create", "uploaded", "--no-remote"]).ok();
    let user = User::new(&cluster, "uploaded", "app-deploy");
    user.fails("slipway rebuild", Fault::NothingToRun, "no source");
    let setup = "echo one > index.html; echo .env > .gitignore; echo KEY=1 > .env; ln -s index.html link; \
                 printf '#!/bin/sh\\necho ran' > tool; chmod +x tool";
    let output = progress(user.sh(&format!("{setup}; slipway deploy .")));
    assert!(output.contains("Uploading 4 files") && output.contains("v1 released"), "{output}");
    assert_serves(&cluster, "uploaded", "one");
    assert_eq!(user.sh("slipway run 'test ! -e .env && readlink link && ./tool'").ok(), "index.html\nran\n");

    assert!(progress(user.sh("slipway deploy .")).contains("has the same files"));
    let first = user.json("slipway rebuild --no-cache");
    assert_eq!((&first["status"], &first["version"]), (&"deployed".into(), &3.into()));
    assert!(user.sh("slipway builds log").ok().contains("app detected"));

    let archive = user.json("echo two > index.html; git init -q; tar czf ../site.tgz .; slipway deploy ../site.tgz");
    assert_serves(&cluster, "uploaded", "two");
    assert_eq!(user.sh("slipway run 'test ! -e .git && cat .env'").ok(), "KEY=1\n");

    // A failed build leaves the running upload as the source to rebuild.
    let broken = r#"echo '{"scripts": {"dokku": {"predeploy": "exit 3"}}}' > app.json; slipway deploy . --json"#;
    let failed = user.sh(broken);
    assert_eq!(serde_json::from_str::<Value>(&failed.stdout).unwrap()["status"], "failed", "{failed}");
    assert_eq!(failed.failed().matches("(compile_failed)").count(), 1);
    assert_eq!(user.json("slipway rebuild")["commit"], archive["commit"]);
    let _ = user.sh(&format!("slipway rebuild {:.8}", first["commit"].as_str().unwrap())).ok();
    assert_serves(&cluster, "uploaded", "one");

    let reader = User::new(&cluster, "uploaded", "app-read");
    reader.fails("echo x > index.html; slipway deploy .", Fault::RoleTooSmall, "app-deploy");
    reader.fails("slipway rebuild", Fault::RoleTooSmall, "app-deploy");
    assert_eq!(reader.json("slipway builds")[0]["created_by"], "token uploaded-app-deploy");
    let audit = cluster.slipway(&["audit", "--app", "uploaded", "--json"]).ok();
    assert!(audit.contains("/builds/upload") && audit.contains("build of the current source"), "{audit}");
    delete(&cluster, "uploaded");
}

#[test]
fn cluster_branch_follows_pushes_uploads_and_rebuilds() {
    let cluster = single_host();
    let app = App::from_files(&cluster, "mixed", &[("index.html", "pushed")]);
    let branch = || app.git(&["ls-remote", "--heads", "slipway"]).ok();
    let head = app.git(&["rev-parse", "HEAD"]).ok().trim().to_owned();
    let pushed = format!("{head}\trefs/heads/main\n");
    app.deploy(&[]);
    assert!(progress(app.slipway_here(&["deploy", "."])).contains("has the same files"));

    std::fs::write(app.dir.join("index.html"), "uploaded").unwrap();
    let _ = app.slipway_here(&["deploy", "."]).ok();
    assert_serves(&cluster, "mixed", "uploaded");
    assert_eq!(branch(), "");
    // The same commit deploys again, without --force.
    assert!(app.deploy(&[]).contains("released"));
    assert_serves(&cluster, "mixed", "pushed");
    assert_eq!(branch(), pushed);

    let _ = app.slipway_here(&["rollback"]).ok();
    let _ = app.slipway_here(&["rebuild"]).ok();
    assert_serves(&cluster, "mixed", "uploaded");
    assert_eq!(branch(), "");
    assert!(progress(app.slipway_here(&["rebuild", &head[..7]])).contains("app detected"));
    assert_serves(&cluster, "mixed", "pushed");
    assert_eq!((branch(), app.clone_back().trim()), (pushed, head.as_str()));
    delete(&cluster, "mixed");
}

#[test]
fn cluster_invalid_upload_is_rejected_with_its_cause() {
    let cluster = single_host();
    let _ = cluster.slipway(&["create", "rejected", "--no-remote"]).ok();
    let user = User::new(&cluster, "rejected", "app-deploy");
    let _ = user.sh("seq 100000 > index.html; mkfifo pipe; ln -s /etc link; echo x > 'git~1'").ok();
    for (create, cause) in [
        ("cp index.html ../a", "not a valid tar"),
        ("tar cz index.html | head -c 9000 > ../a", "truncated"),
        ("tar cPf ../a ../site/index.html", "`..`"),
        ("tar cPf ../a $PWD/index.html", "absolute"),
        ("tar cf ../a pipe", "named pipe"),
        ("tar cf ../a --transform s,index.html,link/passwd, link index.html", "not a directory"),
        ("tar cf ../a -T /dev/null", "no files"),
        ("tar cf ../a git~1", "hasDotgit"),
    ] {
        user.fails(&format!("{create}; slipway deploy ../a"), Fault::ArchiveInvalid, cause);
    }
    user.fails("truncate -s 5G big; tar cSf ../a big; rm big; slipway deploy ../a", Fault::SourceTooLarge, "4 GiB");
    user.fails("slipway deploy . --strategy one-by-one", Fault::Validation, "--strategy");
    user.fails("slipway deploy nginx --no-cache", Fault::Validation, "--no-cache");
    user.fails("slipway rebuild 0123abcd", Fault::NotFound, "0123abcd");
    assert_eq!(user.json("slipway builds"), serde_json::json!([]));
    delete(&cluster, "rejected");
}

#[test]
fn cluster_upload_holds_the_build_lock_and_a_disconnect_cancels_it() {
    let cluster = single_host();
    let app = App::from_files(&cluster, "leaving", &[("index.html", "one")]);
    app.deploy(&[]);
    let user = User::new(&cluster, "leaving", "app-deploy");
    let script = "echo two > index.html; echo 'release: echo slow; sleep 600' > Procfile; \
                  slipway deploy . & read -r _ || kill -9 $!";
    let mut deploy = user.command(script).stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(deploy.stderr.take().unwrap()).lines();
    assert!(lines.any(|line| line.unwrap().trim() == "slow"));
    user.fails("slipway rebuild", Fault::PushUnderWay, "in progress");
    app.change(&[("index.html", "three")]);
    assert!(app.push().failed().contains("(push_under_way)"));

    // `wait` closes standard input, on which the script kills the CLI.
    deploy.wait().unwrap();
    testkit::wait_until("the cancellation", ANSWER, || {
        (user.json("slipway builds")[0]["status"] == "cancelled").then_some(())
    });
    assert_serves(&cluster, "leaving", "one");
    app.deploy(&[]);
    assert_serves(&cluster, "leaving", "three");
    delete(&cluster, "leaving");
}
