//! The output of a push: its notes, its signs of life, its steps and its advice.

use testbed::App;
use testbed::shared::Shared;

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is not in {text}");
    }
}

#[track_caller]
fn pushed(app: &App<'_>) -> String {
    let output = app.push();
    assert_eq!(output.code, 0, "{output}");
    output.stderr
}

#[test]
fn shared_push_prints_a_note_once_and_a_warning_always() {
    let cluster = Shared::take();
    let files = [("index.html", "one"), ("fly.toml", ""), ("api/Procfile", "web: serve\n"), ("aptfile", "")];
    let app = App::from_files(&cluster, "noted", &files);
    let notes = ["fly.toml is not used", "api/Procfile is not used", "web is ready"];
    let warning = "aptfile is ignored";
    assert_has(&pushed(&app), &notes);
    for page in ["two", "three"] {
        app.change(&[("index.html", page)]);
        let said = pushed(&app);
        assert!(said.contains(warning) && notes.iter().all(|note| !said.contains(note)), "{said}");
    }
    assert_has(&app.slipway_here(&["builds", "log"]).ok(), &notes);
    assert_has(&app.slipway_here(&["rebuild"]).to_string(), &notes);

    app.change(&[("Procfile", "Release: ./migrate\nworker: sleep 600 # nightly\n")]);
    assert_has(&pushed(&app), &["Release does not run before a deployment: it must be called release"]);
    let listed = app.slipway_here(&["process"]).ok();
    assert!(listed.contains("sleep 600 # nightly") && !listed.contains("default"), "{listed}");
    assert_eq!(cluster.json(&["process", "--app", "noted"])["Release"]["command_line"], "./migrate");
    assert_has(&app.slipway_here(&["releases", "show"]).ok(), &["worker: sleep 600 # nightly"]);
    let _ = app.slipway_here(&["delete", "--yes"]).ok();
}

#[test]
fn shared_failed_push_names_the_missing_program_and_masks_only_secrets() {
    let cluster = Shared::take();
    let app = App::from_files(&cluster, "unmasked", &[("index.html", "one")]);
    let build = "SLIPWAY_BUILD_COMMAND=echo building for $APP_ENV with $TOKEN";
    let variables = ["SLIPWAY_START_COMMAND=notesserver", "APP_ENV=production", "TOKEN=swordfish", build];
    let _ = app.slipway_here(&[&["env", "set"], &variables[..]].concat()).ok();
    assert_has(&app.push().failed(), &["notesserver: command not found", "notesserver is missing"]);
    let log = app.slipway_here(&["builds", "log"]).ok();
    assert_has(&log, &["building for production with [TOKEN]", "web: notesserver"]);
    let _ = app.slipway_here(&["delete", "--yes"]).ok();
}

#[test]
fn shared_silent_step_shows_signs_of_life_and_keeps_its_time_after_a_restart() {
    let cluster = Shared::take();
    // The first pass is silent for longer than the first reminder takes, and then asks for compilers.
    let compile = "#!/bin/sh\necho '-----> Thinking'\ncommand -v cc || { sleep 18; cc --version; }\n";
    let app = App::from_files(&cluster, "silent", &[("index.html", "one"), ("Procfile", "worker: sleep 600\n")]);
    let command = "SLIPWAY_BUILD_COMMAND=sh think";
    app.change(&[("think", compile)]);
    let _ = app.slipway_here(&["env", "set", command]).ok();
    assert_has(&pushed(&app), &["still working; no output for ", "Thinking (before the restart)"]);
    let _ = app.slipway_here(&["delete", "--yes"]).ok();
}

#[test]
fn cluster_push_that_changes_no_service_is_not_called_deployed() {
    let cluster = crate::single_host();
    let compose =
        "services:\n  web: {build: web, ports: [8080], ulimits: {nproc: 100}, x-slipway: {builder: buildpacks}}\n";
    let app = App::from_files(&cluster, "steady", &[("compose.yaml", compose), ("web/index.html", "one")]);
    let key = cluster.path("home/.ssh/id_ed25519.pub");
    let _ = cluster.slipway(&["key", "add", key.to_str().unwrap(), "--role", "app-admin"]).ok();
    let note = "only nofile can be set";
    assert_has(&pushed(&app), &["steady deployed in", note]);
    app.change(&[("README", "words")]);
    assert_has(&pushed(&app), &["steady found up to date in"]);
    app.change(&[("web/index.html", "two")]);
    let said = pushed(&app);
    assert!(said.contains("steady deployed in") && !said.contains(note), "{said}");
}
