//! Packages, programs, languages and versions that a build provides although the app does not name them.

use crate::job::Bench;
use crate::languages::mirror;
use crate::refusals::{app, refused};
use crate::root::request;

const WEB: (&str, &str) = ("Procfile", "web: true\n");
const PYTHON: (&str, &str) = ("requirements.txt", "");

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn root_dependencies_bring_their_libraries() {
    if !testkit::root::granted("root_dependencies_bring_their_libraries") {
        return;
    }
    let bench = Bench::new();
    let files = [WEB, ("requirements.txt", "python-magic\nmysqlclient\npython-ldap\n")];
    let outcome = bench.build(app(&files).path(), &request(&[]));
    let line = "[ ! -e /usr/include/mariadb ] && python -c 'import MySQLdb, ldap, magic; print(magic.from_buffer(b\"%PDF-1.4\", mime=True))'";
    assert_eq!(bench.command(&outcome, &[line]).0, "application/pdf\n");
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn root_hook_gets_the_programs_of_herokus_stack() {
    if !testkit::root::granted("root_hook_gets_the_programs_of_herokus_stack") {
        return;
    }
    let bench = Bench::new();
    // The plan finds the first in the hook's text. The second shows only when it fails.
    let hidden = "python -c 'import subprocess; subprocess.run([\"msgfmt\", \"-o\", \"de.mo\", \"de.po\"])'";
    for (line, restarts) in [(hidden, true), ("msgfmt -o de.mo de.po", false)] {
        let hook = format!("#!/bin/sh\n{line}\n");
        let files =
            [WEB, PYTHON, ("de.po", "msgid \"Hello\"\nmsgstr \"Hallo\"\n"), ("bin/post_compile", hook.as_str())];
        let outcome = bench.build(app(&files).path(), &request(&[]));
        assert_eq!(bench.command(&outcome, &["grep -ac Hallo de.mo"]).0, "1\n");
        assert_eq!(outcome.told.contains("For msgfmt: gettext"), !restarts, "{}", outcome.told);
    }
}

#[test]
fn root_python_app_gets_its_assets_or_a_warning() {
    if !testkit::root::granted("root_python_app_gets_its_assets_or_a_warning") {
        return;
    }
    let bench = Bench::new();
    let source = |script: &str| {
        let package = format!(r#"{{"scripts": {{"build": "{script}"}}}}"#);
        app(&[PYTHON, ("Procfile", "web: python -m http.server $PORT"), ("package.json", &package)])
    };
    let broken = source("false");
    let first = bench.build(broken.path(), &request(&[]));
    assert!(first.told.contains("continuing without the assets"), "{}", first.told);
    let built = bench.build(source("echo bundled >bundle.js").path(), &request(&[]));
    assert_eq!(bench.command(&built, &["cat bundle.js"]).0, "bundled\n");
    let next = types::stack::BuildRequest { pins: built.built().pins.clone(), ..request(&[]) };
    refused(&bench.build(broken.path(), &next), "compile-failed", 69, &["npm run build failed"]);
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn root_pins_choose_the_python_and_a_failure_names_it() {
    if !testkit::root::granted("root_pins_choose_the_python_and_a_failure_names_it") {
        return;
    }
    let (web, _dir) = mirror(
        r#"mkdir -p simple/old old-1.0.dist-info; wheel=old-1.0-cp311-cp311-manylinux2014_$(uname -m).whl
        printf 'Metadata-Version: 2.1\nName: old\nVersion: 1.0\n' >old-1.0.dist-info/METADATA
        printf 'Wheel-Version: 1.0\nRoot-Is-Purelib: false\n' >old-1.0.dist-info/WHEEL; : >old-1.0.dist-info/RECORD
        python3 -m zipfile -c $wheel old-1.0.dist-info; echo "<a href=\"/$wheel\">$wheel</a>" >simple/old/index.html"#,
    );
    let (bench, source, index) = (Bench::new(), app(&[WEB, ("requirements.txt", "old==1.0\n")]), web.url("simple"));
    let chosen = bench.build(source.path(), &request(&[("PIP_INDEX_URL", &index)]));
    assert!(bench.command(&chosen, &["python -V"]).0.starts_with("Python 3.11."), "{}", chosen.told);
    let forced = bench.build(source.path(), &request(&[("PIP_INDEX_URL", &index), ("PYTHON_VERSION", "3.13")]));
    refused(&forced, "compile-failed", 69, &["slipway env set PYTHON_VERSION=3.11"]);
}

/// A repository with a Go module and a Composer package, as `git/lib.git`.
const LIBRARY: &str = r#"git init -q -b main lib; cd lib; echo 'module git.test/lib.git' >go.mod
    echo 'package lib; const Word = "private"' >lib.go; echo '{"name": "own/lib"}' >composer.json
    git add .; git -c user.name=a -c user.email=a@localhost commit -qm one; git tag v1.0.0; git clone -q --bare . ../git/lib.git"#;

#[test]
fn root_private_go_module_is_fetched_with_a_login_after_the_hook() {
    if !testkit::root::granted("root_private_go_module_is_fetched_with_a_login_after_the_hook") {
        return;
    }
    let (bench, (web, _dir)) = (Bench::new(), mirror(LIBRARY));
    // A module's path cannot have a port.
    let hook = format!("#!/bin/sh\ngit config --global url.{}.insteadOf https://git.test/\n", web.url("private/"));
    let source = app(&[
        ("go.mod", "module a\ngo 1.24\nrequire git.test/lib.git v1.0.0\n"),
        ("main.go", "package main\nimport lib \"git.test/lib.git\"\nfunc main() { println(lib.Word) }\n"),
        ("bin/go-pre-compile", &hook),
    ]);
    let login = format!("{}@127.0.0.1", crate::web::LOGIN);
    let env = [("GOPRIVATE", "git.test"), ("GOFLAGS", "-mod=mod"), ("SLIPWAY_GIT_LOGINS", login.as_str())];
    assert_eq!(bench.command(&bench.build(source.path(), &request(&env)), &["bin/a"]).0, "private\n");
}

#[test]
fn root_composer_gets_git_for_a_package_without_an_archive() {
    if !testkit::root::granted("root_composer_gets_git_for_a_package_without_an_archive") {
        return;
    }
    let (bench, (web, _dir)) = (Bench::new(), mirror(LIBRARY));
    let source = serde_json::json!({"type": "git", "url": web.url("git/lib.git"), "reference": "v1.0.0"});
    let composer = serde_json::json!({
        "require": {"own/lib": "1.0.0"},
        "config": {"secure-http": false},
        "repositories": [{"packagist.org": false}, {"type": "package", "package": {"name": "own/lib", "version": "1.0.0", "source": source}}],
    });
    let outcome = bench.build(app(&[("composer.json", &composer.to_string())]).path(), &request(&[]));
    assert_eq!(bench.command(&outcome, &["ls vendor/own/lib/lib.go"]).0, "vendor/own/lib/lib.go\n");
}
