//! Values of config variables: for jobs and for whoever may see them, and nowhere else.

use std::path::Path;

use api::cell::{CLAIMS, FORMATIONS};
use api::controller::{self as endpoints, NewJob, NewPlan, NewRelease, NewSink, NewTask};
use api::objects::{RELEASES, SETTINGS, SINKS};
use rpc::CallError;
use testkit::wait_until;
use types::Code;
use types::app::{DeploymentStatus, Release};
use types::secret::{HIDDEN, is_sealed, key_of};
use types::sink::SinkConfig;

use crate::keyring::{add_key, environment, ring};
use crate::world::{LIMIT, World, map, refusal};

const SECRET: &str = "correct-horse-battery";

/// Files below `dir` that have a text.
fn found(dir: &Path, text: &str) -> Vec<String> {
    let mut files = Vec::new();
    for path in std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()) {
        if path.is_dir() {
            files.extend(found(&path, text));
        } else if std::fs::read(&path).is_ok_and(|bytes| bytes.windows(text.len()).any(|part| part == text.as_bytes()))
        {
            files.push(path.display().to_string());
        }
    }
    files
}

fn changed(release: &Release, env: &[(&str, &str)]) -> NewRelease {
    NewRelease {
        app_id: release.app_id.to_string(),
        artifacts: release.artifacts.iter().map(ToString::to_string).collect(),
        env: map(env),
        processes: release.processes.clone(),
        ..NewRelease::default()
    }
}

fn make(world: &World, new: &NewRelease) -> Result<Release, CallError> {
    world.client.call(&endpoints::RELEASE_CREATE, &[], new)
}

/// A release as it is stored.
fn stored(world: &World, release: &Release) -> Release {
    RELEASES.get(&world.store, &[release.id.as_str()]).unwrap().unwrap().value
}

#[test]
fn store_never_has_a_value_in_plain() {
    let world = World::new();
    world.app("blog");
    let release =
        world.release("blog", &["web", "worker"], &[("PASSWORD", SECRET), ("URL", "db://u:correct-horse@h/x")]);
    assert_eq!(release.env["PASSWORD"], SECRET);
    let done = world.ended(&world.deploy("blog", &release).unwrap());
    assert_eq!(done.status, DeploymentStatus::Complete);
    let task = NewTask { args: vec!["true".into()], now: true, ..NewTask::default() };
    world.client.call(&endpoints::TASK_SET, &["blog", "nightly"], &task).unwrap();
    let job = NewJob { args: vec!["true".into()], env: map(&[("MORE", SECRET)]), ..NewJob::default() };
    let job = world.client.call(&endpoints::JOB_RUN, &["blog"], &job).unwrap();
    wait_until("the job and the task have run", LIMIT, || {
        let jobs = world.client.call(&endpoints::JOBS, &["blog"], &()).ok()?;
        let ended = |kind: &str| jobs.iter().any(|job| job.process_type.as_str() == kind && job.state == "down");
        (ended("run") && ended("task-nightly")).then_some(())
    });
    // The host says these words of every job that fails, and the controller keeps them.
    let bad = changed(&release, &[("PASSWORD", SECRET), ("BEHAVE", "crash"), ("SAID", "words 1")]);
    let failed = world.ended(&world.deploy("blog", &make(&world, &bad).unwrap()).unwrap());
    let error = failed.error.unwrap();
    assert!(error.contains("last words 0\n  last [SAID]\n  last words 2"), "{error}");
    for text in [SECRET, "correct-horse"] {
        assert_eq!(found(&world.dir.path().join("store"), text), [] as [&str; 0]);
    }
    assert!(!found(&world.dir.path().join("store"), job.uuid.as_str()).is_empty(), "the search finds what is there");
    let claims = CLAIMS.select(&world.store, Some).unwrap();
    let claim = claims.iter().find(|row| row.value.spec.process_type.as_str() == "web").unwrap();
    assert_eq!(environment(world.dir.path(), &claim.value.spec)["PASSWORD"], SECRET);
}

#[test]
fn where_logs_are_sent_is_told_and_not_kept_in_plain() {
    let world = World::new();
    world.app("blog");
    let url = format!("https://logs.example.com/{SECRET}");
    let config = SinkConfig { url, template: format!("{SECRET} "), ..SinkConfig::default() };
    let new = NewSink { app: "blog".into(), config: config.clone(), ..NewSink::default() };
    let made = world.client.call(&endpoints::SINK_CREATE, &[], &new).unwrap();
    let listed = world.client.call(&endpoints::SINKS, &[], &()).unwrap();
    assert_eq!((&made.sink.config, &listed[0].sink.config), (&config, &config));
    let mut kept = SINKS.get(&world.store, &[made.sink.id.as_str()]).unwrap().unwrap().value;
    assert!(kept.config.secrets().iter().all(|text| is_sealed(text)), "{kept:?}");
    let removed = world.client.call(&endpoints::SINK_DELETE, &[made.sink.id.as_str()], &()).unwrap();
    assert_eq!(removed.sink.config, config);
    assert_eq!(found(&world.dir.path().join("store"), SECRET), [] as [&str; 0]);
}

#[test]
fn value_is_what_was_typed_whatever_it_looks_like() {
    let world = World::new();
    world.app("blog");
    let first = world.release("blog", &["web"], &[("A", "x")]);
    // A text that was copied from the store, but for the character that no client can send.
    let copied = stored(&world, &first).env["A"][1..].to_owned();
    let large = "ü\n".repeat(21 * 1024);
    let typed = [("A", copied.as_str()), ("B", "two\nlines\n"), ("C", ""), ("D", &large), ("E", "\u{1}\u{7f}\"\\")];
    let release = make(&world, &changed(&first, &typed)).unwrap();
    assert_eq!(release.env, map(&typed));
    let kept = stored(&world, &release);
    assert!(kept.env.values().all(|text| is_sealed(text)), "{:?}", kept.env);
    let read = world.client.call(&endpoints::RELEASE, &[release.id.as_str()], &()).unwrap();
    assert_eq!(read.env, map(&typed));
    for wrong in ["\0", "a\0b", &stored(&world, &first).env["A"]] {
        let refused = refusal(make(&world, &changed(&first, &[("A", wrong)])));
        assert!(refused.code == Code::Validation && refused.message == "env.A contains a NUL byte", "{refused}");
    }
}

#[test]
fn value_that_is_not_shown_can_be_given_back_and_one_that_did_not_change_stays() {
    let world = World::new();
    world.app("blog");
    let first = world.release("blog", &["web"], &[("A", "one"), ("B", "two")]);
    world.ended(&world.deploy("blog", &first).unwrap());
    let names = world.client.call_query(&endpoints::APP_RELEASE, &["blog"], &[("values", "no")], &()).unwrap();
    assert_eq!(names.env, map(&[("A", HIDDEN), ("B", HIDDEN)]));
    assert_eq!(world.client.call(&endpoints::APP_RELEASES, &["blog"], &()).unwrap()[0].env, names.env);
    let second = make(&world, &changed(&first, &[("A", HIDDEN), ("B", "three")])).unwrap();
    assert_eq!(second.env, map(&[("A", "one"), ("B", "three")]));
    let third = make(&world, &changed(&first, &[("A", "one"), ("B", "three")])).unwrap();
    let (old, new) = (stored(&world, &first), stored(&world, &third));
    assert!(old.env["A"] == new.env["A"] && old.env["B"] != new.env["B"]);
    let refused = refusal(make(&world, &changed(&first, &[("C", HIDDEN)])));
    assert!(refused.code == Code::Validation && refused.message.starts_with("env.C is [hidden]"), "{refused}");
    // After another key came, what is given anew is sealed with that.
    add_key(world.dir.path());
    let fourth = stored(&world, &make(&world, &changed(&first, &[("A", "one")])).unwrap());
    assert_eq!(key_of(&fourth.env["A"]), Some(ring(world.dir.path()).keys()[1].id()));
    // What cannot be read any more is not shown, and can be set anew.
    std::fs::write(world.dir.path().join("ring"), "slipway key ring 1\n").unwrap();
    add_key(world.dir.path());
    let lost = world.client.call(&endpoints::APP_RELEASE, &["blog"], &()).unwrap();
    assert_eq!(lost.env["A"], HIDDEN);
    let half = make(&world, &changed(&lost, &[("A", "again"), ("B", HIDDEN)])).unwrap();
    assert_eq!(half.env, map(&[("A", "again"), ("B", HIDDEN)]));
    let refused = refusal(world.deploy("blog", &half));
    assert!(refused.code == Code::SecretKeyMissing && refused.hint.unwrap().ends_with("slipway env set B=..."));
    let mended = make(&world, &changed(&lost, &[("A", "again"), ("B", "anew")])).unwrap();
    assert_eq!(world.ended(&world.deploy("blog", &mended).unwrap()).status, DeploymentStatus::Complete);
}

#[test]
fn history_tells_who_changed_what_and_when() {
    let world = World::new();
    world.app("blog");
    let first = world.release("blog", &["web"], &[("A", "one"), ("B", "two")]);
    world.ended(&world.deploy("blog", &first).unwrap());
    let mut new = changed(&first, &[("A", "one"), ("B", "other"), ("KEY", "pem")]);
    new.files = Some(map(&[("KEY", "/run/secrets/key")]));
    new.deploy = true;
    let anna = world.client.clone().header(endpoints::BY, "anna".into());
    let second = anna.call(&endpoints::RELEASE_CREATE, &[], &new).unwrap();
    world.wait_up("blog", &second, 1);
    let variables = wait_until("it is current", LIMIT, || {
        let all = world.client.call(&endpoints::VARIABLES, &["blog"], &()).unwrap();
        (all.len() == 3).then_some(all)
    });
    let told: Vec<_> = variables.iter().map(|one| (one.name.as_str(), one.since, one.set_by.as_str())).collect();
    assert_eq!(told, [("A", 1, "root"), ("B", 2, "anna"), ("KEY", 2, "anna")]);
    assert_eq!(variables[2].file.as_deref(), Some("/run/secrets/key"));
    let changes = |query: &[(&str, &str)]| {
        let changes = world.client.call_query(&endpoints::CHANGES, &["blog"], query, &()).unwrap();
        let lines = changes.differences.iter().map(|one| format!("{} {:?} {:?}", one.what, one.before, one.after));
        (changes.from, changes.to, lines.collect::<Vec<_>>().join("\n"))
    };
    let hidden = "env.B Some(\"[hidden]\") Some(\"[hidden]\")\nenv.KEY None Some(\"[hidden]\")\nfiles.KEY None Some(\"/run/secrets/key\")";
    assert_eq!(changes(&[]), (Some(1), 2, hidden.to_owned()));
    assert!(changes(&[("from", "v2"), ("to", "v1"), ("values", "")]).2.contains("env.B Some(\"other\") Some(\"two\")"));
    // Where files are asked for, jobs find no variable.
    let spec = FORMATIONS.get(&world.store, &[second.app_id.as_str(), second.id.as_str()]).unwrap().unwrap().value;
    let job = &spec.processes.values().next().unwrap().template.spec;
    assert!(!job.env.contains_key("KEY") && job.files[0].path == "/run/secrets/key" && job.files[0].private);
    // A client that knows of no files does not take them away.
    let third = make(&world, &changed(&second, &[("KEY", "pem2"), ("B", "x")])).unwrap();
    assert_eq!(third.files, second.files);
    let refused = refusal(make(&world, &NewRelease { files: Some(map(&[("NONE", "/x")])), ..changed(&second, &[]) }));
    assert!(refused.message.contains("files.NONE names a variable that is not set"), "{refused}");
}

#[test]
fn plan_checks_everything_and_changes_nothing() {
    let world = World::new();
    world.app("blog");
    let first = world.release("blog", &["web"], &[("A", "one")]);
    world.ended(&world.deploy("blog", &first).unwrap());
    world.scale("blog", &first, &[("web", 3)]);
    world.wait_up("blog", &first, 3);
    // Every change of the controller's counts events.
    let quiet = || SETTINGS.get(&world.store, &["events"]).unwrap().unwrap().revision;
    wait_until("the scale is complete", LIMIT, || {
        api::objects::SCALES.select(&world.store, Some).unwrap().is_empty().then_some(())
    });
    let before = quiet();
    let plan = |new: &NewPlan| world.client.call(&endpoints::PLAN, &["blog"], new);
    let release = Some(changed(&first, &[("A", "two")]));
    let told = plan(&NewPlan { release, ..NewPlan::default() }).unwrap();
    assert_eq!((told.changes.from, told.changes.to), (Some(1), 2));
    assert_eq!(told.changes.differences.iter().map(|one| one.what.as_str()).collect::<Vec<_>>(), ["env.A"]);
    let counts: Vec<(u32, u32)> =
        told.steps.iter().map(|step| (step.old.values().sum(), step.new.values().sum())).collect();
    assert_eq!(counts, [(3, 0), (3, 3), (0, 3)]);
    let scale = plan(&NewPlan { scale: [("web".parse().unwrap(), 5)].into(), ..NewPlan::default() }).unwrap();
    assert_eq!(scale.steps.iter().map(|step| step.old.values().sum::<u32>()).collect::<Vec<_>>(), [3, 5]);
    for (wrong, why) in [
        (NewPlan { release: Some(changed(&first, &[("A", "\0")])), ..NewPlan::default() }, "env.A"),
        (NewPlan { scale: [("cron".parse().unwrap(), 5)].into(), ..NewPlan::default() }, "processes.cron"),
        (NewPlan { deploy: "v9".into(), ..NewPlan::default() }, "v9"),
        (NewPlan::default(), "release is required"),
    ] {
        let refused = refusal(plan(&wrong));
        assert!(refused.message.contains(why), "{refused}");
    }
    assert_eq!(quiet(), before);
}
