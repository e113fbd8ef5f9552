//! Dockerfiles in the build pipeline: the choice of a builder, caches, secrets, process types and failures.

use serde_json::json;
use testbed::hosts::Hosts;
use testbed::shared::Shared;
use testbed::shell::Output;
use testbed::{App, Cluster, images};

use crate::ANSWER;

const WEB: &str = "EXPOSE 3000\nCMD [\"httpd\", \"-f\", \"-p\", \"3000\", \"-h\", \"/srv\"]\n";

fn import_base(cluster: &Cluster, name: &str) {
    let layout = cluster.path("dockerfile-base");
    images::write_layout(&layout, &[images::busybox()], &json!({"Cmd": ["sh"]}));
    let _ = cluster.slipway(&["image", "import", layout.to_str().unwrap(), "--name", name, "--shared"]).ok();
}

#[track_caller]
fn assert_has(output: Output, succeeds: bool, parts: &[&str]) -> String {
    let text = output.to_string();
    assert!((output.code == 0) == succeeds && parts.iter().all(|part| text.contains(part)), "{parts:?}: {text}");
    text
}

#[track_caller]
fn page(cluster: &Cluster, app: &str) -> String {
    let _ = cluster.wait_answer(app, ANSWER);
    cluster.get(app).unwrap().body.trim().to_owned()
}

#[test]
fn shared_dockerfile_is_built_on_push_with_its_caches_and_secrets() {
    let cluster = Shared::take();
    import_base(&cluster, "built-base:1");
    let dockerfile = |last: &str| {
        let count = "RUN --mount=type=cache,target=/c echo x >>/c/n && mkdir /srv && cat /c/n /proc/sys/kernel/random/uuid >/srv/run";
        format!(
            "FROM built-base:1\nARG GREETING\nENV WORD=$GREETING\n{count}\nCOPY page.txt /srv/index.html\n{last}\n{WEB}"
        )
    };
    let secret = "RUN --mount=type=secret,id=token,required cat /run/secrets/token";
    let files = [("Dockerfile", &*dockerfile(secret)), ("page.txt", "one"), ("requirements.txt", "")];
    let app = App::from_files(&cluster, "built", &files);
    let slipway = |args: &[&str]| cluster.slipway(&[&["--app", "built"], args].concat());
    assert_has(app.push(), false, &["Dockerfile:6", "slipway env set TOKEN=-", "(dockerfile_invalid)"]);
    let _ = slipway(&["env", "set", "TOKEN=a-secret-value", "SLIPWAY_BUILD_ARG_GREETING=hi"]).ok();
    assert_has(app.push(), true, &["The buildpack for requirements.txt is not used", "a-secret-value"]);
    assert_eq!(page(&cluster, "built"), "one");
    let inspect = || slipway(&["run", "--", "sh", "-c", "echo $WORD; ls -d /run /c 2>/dev/null; cat /srv/run"]).ok();
    let first = inspect();
    assert!(first.starts_with("hi\nx\n") && first.lines().count() == 3, "{first}");
    let log = slipway(&["builds", "log"]).ok();
    assert!(log.contains("[TOKEN]") && !log.contains("a-secret-value"), "{log}");

    // A preview gets the steps before the one with the secret from the cache, and runs that one with its own value.
    let _ =
        slipway(&["previews", "on", "--inherit", "TOKEN=SLIPWAY_BUILD_ARG_GREETING,SLIPWAY_BUILD_ARG_GREETING"]).ok();
    let text = assert_has(app.git(&["push", "slipway", "main:try"]), true, &[]);
    assert_eq!(text.matches("Cache hit").count(), 2, "{text}");
    let _ = slipway(&["previews", "off", "--yes"]).ok();

    app.change(&[("page.txt", "two"), ("Dockerfile", &dockerfile("RUN echo the-cause; exit 3"))]);
    assert_has(
        app.push(),
        false,
        &["the-cause", "Dockerfile:6", "exited with code 3", "(step_failed)", "still serves"],
    );
    app.change(&[("Dockerfile", &dockerfile("")), ("Procfile", "worker: sleep 1000\nrelease: echo released $WORD")]);
    let text = assert_has(app.push(), true, &["released hi"]);
    assert_eq!(text.matches("Cache hit").count(), 2, "the failed build has cached its COPY: {text}");
    assert_eq!((page(&cluster, "built").as_str(), &inspect()), ("two", &first));
    assert!(slipway(&["process"]).ok().contains("sleep 1000"));

    let _ = slipway(&["env", "set", "SLIPWAY_BUILD_ARG_GREETING=ho"]).ok();
    let _ = slipway(&["rebuild"]).ok();
    assert!(inspect().starts_with("ho\nx\nx\n"), "the step runs again, with its cache mount");
    let _ = slipway(&["rebuild", "--no-cache"]).ok();
    assert_eq!(inspect().lines().count(), 3);
    assert!(!cluster.slipway(&["image", "list"]).ok().contains("localhost/built"));
    let _ = slipway(&["rollback", "v3"]).ok();
}

#[test]
fn shared_app_keeps_its_builder_until_a_setting_changes_it() {
    let cluster = Shared::take();
    import_base(&cluster, "kept-base:1");
    let app = App::from_files(&cluster, "kept", &[("index.html", "buildpack")]);
    assert_has(app.push(), true, &[]);
    let cached =
        "RUN --mount=type=cache,target=/c,uid=7,mode=700 touch /c/x && mkdir /srv && echo image >/srv/index.html";
    app.change(&[("Dockerfile", &format!("FROM kept-base:1\n{cached}\n{WEB}"))]);
    assert_has(app.push(), true, &["Dockerfile is not used", "slipway env set SLIPWAY_BUILDER=dockerfile"]);
    for (builder, expected) in [("dockerfile", "image"), ("buildpacks", "buildpack")] {
        let _ = cluster.slipway(&["--app", "kept", "env", "set", &format!("SLIPWAY_BUILDER={builder}")]).ok();
        // The buildpack makes a static site of what was a server.
        let _ = cluster.slipway(&["--app", "kept", "rebuild", "--accept-worse"]).ok();
        assert_eq!(page(&cluster, "kept"), expected);
    }
}

#[test]
fn shared_context_has_submodules_and_ignored_files_on_request() {
    let cluster = Shared::take();
    import_base(&cluster, "included-base:1");
    let dockerfile = format!("FROM included-base:1\nCOPY dist /srv\n{WEB}");
    let app = App::from_files(
        &cluster,
        "included",
        &[("Dockerfile", &dockerfile), (".gitignore", "dist"), ("dist/index.html", "built")],
    );
    assert_has(app.slipway_here(&["deploy", "."]), false, &["Dockerfile:2", "--include PATH"]);
    let files = [("Dockerfile", ""), (".dockerignore", "target"), ("page", "")];
    let mistaken = App::from_files(&cluster, "mistaken", &files);
    for (source, cause) in [
        ("../x", "outside the build context"),
        ("Page", "the context has page"),
        ("target/app", "excluded by .dockerignore"),
        ("--from=builder page", "the stages are build (line 1)"),
    ] {
        mistaken.change(&[("Dockerfile", &format!("FROM included-base:1 AS build\nCOPY {source} /x"))]);
        assert_has(mistaken.slipway_here(&["deploy", "."]), false, &["Dockerfile:2", cause]);
    }
    assert_has(app.slipway_here(&["deploy", ".", "--include", "../x"]), false, &["not a path inside"]);
    // The app serves the repository of its next version's submodule.
    let library = "git init -q ../library && cd ../library && echo fetched >index.html && git add . \
                   && git -c user.name=a -c user.email=a@localhost commit -qm one && git rev-parse HEAD \
                   && git clone -q --bare . ../included/dist/library.git && git -C ../included/dist/library.git update-server-info";
    let commit = app.inside("sh", &["-c", library]).ok();
    assert_has(app.slipway_here(&["deploy", ".", "--include", "./dist"]), true, &[]);
    assert_eq!(page(&cluster, "included"), "built");

    let modules = "[submodule \"l\"]\npath = vendor/library\nurl = http://included-web.internal:3000/library.git\n";
    std::fs::create_dir_all(app.dir.join("vendor/library")).unwrap();
    let _ =
        app.git(&["update-index", "--add", "--cacheinfo", &format!("160000,{},vendor/library", commit.trim())]).ok();
    app.change(&[(".gitmodules", modules), ("Dockerfile", &dockerfile.replace("dist", "vendor/library"))]);
    cluster.load_layers(&["build"]);
    assert_has(app.push(), true, &["Fetching submodule vendor/library"]);
    assert_eq!(page(&cluster, "included"), "fetched");
}

/// Builds on one host of a cluster, drains it, and continues from the cached layers on another.
pub(crate) fn assert_layer_cache_is_shared(hosts: &Hosts) {
    let cluster = &hosts.hosts[0];
    import_base(cluster, "shared-base:1");
    let dockerfile = |text: &str| {
        format!("FROM shared-base:1\nRUN mkdir /srv && echo first >/srv/a\nRUN cat /srv/a && echo {text}\n{WEB}")
    };
    let app = App::from_files(cluster, "travels", &[("Dockerfile", &dockerfile("one"))]);
    app.deploy(&[]);
    let build_hosts = || {
        let jobs = cluster.json(&["ps", "--app", "travels", "--all"]);
        let steps = jobs.as_array().unwrap().iter().filter(|job| job["type"] == "build");
        std::collections::BTreeSet::from_iter(steps.map(|job| job["host_id"].as_str().unwrap().to_owned()))
    };
    let first = build_hosts().pop_first().unwrap();
    let _ = cluster.slipway(&["host", "drain", &first]).ok();
    app.change(&[("Dockerfile", &dockerfile("two"))]);
    testkit::wait_for(ANSWER, || (app.git(&["ls-remote", "slipway"]).code == 0).then_some(())).unwrap();
    assert_has(app.push(), true, &["Cache hit", " first"]);
    assert_eq!(build_hosts().len(), 2);
    let _ = cluster.slipway(&["host", "undrain", &first]).ok();
    hosts.wait_ready();
}

#[test]
fn shared_procfile_of_a_buildpack_yields_to_the_command_of_the_image() {
    let cluster = Shared::take();
    import_base(&cluster, "yields-base:1");
    let dockerfile = format!("FROM yields-base:1\nCOPY page /srv/index.html\n{WEB}");
    for (name, line) in [("yields", "web: heroku-php-nginx"), ("yields-too", "web: gunicorn -b :$PORT app")] {
        let app = App::from_files(&cluster, name, &[("Dockerfile", &dockerfile), ("page", "one"), ("Procfile", line)]);
        assert_has(app.push(), true, &["setting SLIPWAY_NO_PROCFILE=1"]);
        app.change(&[("page", "two")]);
        let said = assert_has(app.push(), true, &["The Procfile is not used"]);
        assert!(!said.contains("was not found in the image"), "{said}");
        assert_eq!(page(&cluster, name), "two");
    }
}
