//! Concurrent, cancelled and malformed pushes.

use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::process::{Child, Stdio};

use testbed::shared::Shared;
use testbed::{App, Cluster};

use crate::ANSWER;

const SLOW: (&str, &str) = ("Procfile", "release: echo slow; sleep 600\n");

/// `git push` that has come as far as its release command, which takes longer than any test.
fn begin(cluster: &Cluster, app: &App<'_>) -> Child {
    app.change(&[SLOW]);
    let mut command = cluster.command("git".as_ref());
    command.args(["push", "slipway", "main"]).current_dir(&app.dir).stdin(Stdio::null()).stderr(Stdio::piped());
    command.process_group(0);
    let mut push = command.spawn().unwrap();
    let mut said = Vec::new();
    for line in BufReader::new(push.stderr.as_mut().unwrap()).lines() {
        said.push(line.unwrap());
        if said.last().unwrap().trim_end().ends_with("slow") {
            return push;
        }
    }
    panic!("the push ended, {}: {said:?}", push.wait().unwrap());
}

#[test]
fn shared_release_command_runs_before_anything_serves() {
    let cluster = Shared::take();
    let app = App::from_files(&cluster, "migrates", &[("index.html", "one\n")]);
    app.change(&[("Procfile", "release: echo moving $WORD from $PWD; [ -f index.html ]\n")]);
    let _ = app.slipway_here(&["env", "set", "WORD=tables"]).ok();
    let out = app.push();
    assert!(out.code == 0 && out.stderr.contains("moving tables from /app"), "{out}");
    let _ = cluster.wait_answer("migrates", ANSWER);
    app.change(&[("index.html", "two\n"), ("Procfile", "release: echo no such table; exit 3\n")]);
    let said = app.push().failed();
    for words in ["no such table", "the release command failed: exited with code 3", "still serves", "rejected"] {
        assert!(said.contains(words), "{words:?} is not in {said}");
    }
    assert_eq!(said.matches("no such table").count(), 1, "{said}");
    assert!(cluster.get(&app.name).unwrap().body.contains("one"));
    // Nothing has moved, so the same commit is not "up-to-date".
    assert!(app.push().failed().contains("no such table"));
    let _ = app.slipway_here(&["delete", "--yes"]).ok();
}

#[test]
fn shared_second_push_is_refused_and_a_cancelled_one_is_not_in_the_way() {
    let cluster = Shared::take();
    let app = App::from_files(&cluster, "twice", &[("index.html", "x\n")]);
    let mut first = begin(&cluster, &app);
    let said = app.push().failed();
    assert!(said.contains("another push or build of this app is in progress"), "{said}");
    // As Ctrl-C does: git and its ssh. Those in the background of a script ignore SIGINT itself.
    let _ = testbed::shell::sh("kill", &["-TERM", "--", &format!("-{}", first.id())]).ok();
    let _ = first.wait().unwrap();
    app.change(&[("Procfile", "# nothing\n")]);
    let out = app.push();
    assert_eq!(out.code, 0, "{out}");
    let _ = cluster.wait_answer("twice", ANSWER);
    let _ = app.slipway_here(&["delete", "--yes"]).ok();
}

#[test]
fn shared_branch_and_what_runs_stay_the_same() {
    let cluster = Shared::take();
    let app = App::from_files(&cluster, "oneness", &[("index.html", "main\n")]);
    let who = ["-c", "user.name=testbed", "-c", "user.email=testbed@localhost"];
    let _ = app.git(&[&who[..], &["tag", "-a", "v1", "-m", "one"]].concat()).ok();
    let said = app.git(&["push", "slipway", "v1:refs/heads/main"]).failed();
    assert!(said.contains("a tag was pushed to main") && said.contains("TAG^{}:refs/heads/main"), "{said}");
    let _ = app.git(&["push", "slipway", "v1^{}:refs/heads/main"]).ok();
    // A push to the other branch takes its place, so that pushing the first again deploys it again.
    let _ = app.git(&["checkout", "--quiet", "-b", "master"]).ok();
    app.change(&[("index.html", "master\n")]);
    let _ = app.git(&["push", "slipway", "master"]).ok();
    assert!(cluster.get(&app.name).unwrap().body.contains("master"));
    let _ = app.git(&["push", "slipway", "main"]).ok();
    assert!(cluster.get(&app.name).unwrap().body.contains("main"));
    // What was rolled back can be pushed again.
    let _ = app.git(&["checkout", "--quiet", "main"]).ok();
    app.change(&[("index.html", "newer\n")]);
    for _ in 0..2 {
        let _ = app.push().ok();
        assert!(cluster.get(&app.name).unwrap().body.contains("newer"));
        let _ = app.slipway_here(&["rollback"]).ok();
        assert!(cluster.get(&app.name).unwrap().body.contains("main"));
    }
    // History that was written anew.
    let _ = app.git(&["checkout", "--quiet", "--orphan", "new"]).ok();
    app.change(&[("index.html", "forced\n")]);
    assert!(app.git(&["push", "slipway", "new:main"]).failed().contains("rejected"));
    let _ = app.git(&["push", "--force", "slipway", "new:main"]).ok();
    assert!(cluster.get(&app.name).unwrap().body.contains("forced"));
    let _ = app.slipway_here(&["delete", "--yes"]).ok();
}
