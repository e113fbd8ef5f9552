//! Apps written for other platforms: their lock files, hooks and comments have the same meaning here.

use crate::job::Bench;
use crate::refusals::{app, refused};
use crate::root::request;

/// A path and its content.
type File<'a> = (&'a str, &'a str);

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn root_python_projects_are_installed_by_their_own_tools() {
    if !testkit::root::granted("root_python_projects_are_installed_by_their_own_tools") {
        return;
    }
    let member = "[project]\nname = 'api'\nversion = '1'\ndependencies = ['six==1.15.0']\n";
    let poetry = "[tool.poetry]\nname = 'blog'\nversion = '1'\ndependencies = { python = '^3.9', six = '~1.12' }\n"
        .replace('\'', "\"");
    let cases: [(&[File<'_>], &str, &str, &str); 3] = [
        (
            &[("pyproject.toml", "[tool.uv.workspace]\nmembers = ['api']\n"), ("api/pyproject.toml", member)],
            "uv",
            "uv.lock",
            "1.15.0",
        ),
        (&[("pyproject.toml", &poetry)], "poetry", "poetry.lock", "1.12.0"),
        (&[("Pipfile", "[packages]\nsix = '<1.12'\n")], "pipenv", "Pipfile.lock", "1.11.0"),
    ];
    for (files, tool, lock, version) in cases {
        let bench = Bench::new();
        let web = format!("web: {tool} run python -c 'import six; print(six.__version__)'\n");
        let source = app(&[files, &[("Procfile", &web)]].concat());
        // The first build has the tool write its lock file, with which the second is pushed.
        let first = bench.build(source.path(), &request(&[("SLIPWAY_BUILD_COMMAND", &format!("{tool} lock"))]));
        let _ = first.built();
        std::fs::copy(first.slug.path().join("app").join(lock), source.path().join(lock)).unwrap();
        let outcome = bench.build(source.path(), &request(&[]));
        assert!(outcome.told.contains(&format!("installing from {lock} with {tool}")), "{}", outcome.told);
        assert_eq!(bench.command(&outcome, &[&web["web: ".len()..]]).0, format!("{version}\n"), "{tool}");
        if tool == "uv" {
            std::fs::write(source.path().join("api/pyproject.toml"), member.replace("15", "16")).unwrap();
            refused(&bench.build(source.path(), &request(&[])), "compile-failed", 69, &["is out of sync", "uv lock"]);
        }
    }
}

#[test]
fn root_python_installs_what_was_asked_for_and_from_there() {
    if !testkit::root::granted("root_python_installs_what_was_asked_for_and_from_there") {
        return;
    }
    let bench = Bench::new();
    let build =
        |files: &[File<'_>]| bench.build(app(&[files, &[("Procfile", "web: true\n")]].concat()).path(), &request(&[]));
    let version = |files: &[File<'_>]| {
        let outcome = build(files);
        let _ = outcome.built();
        bench.command(&outcome, &["python -c 'import six; print(six.__version__)'"]).0
    };
    // The third comes from the cache, into a directory that is there already.
    for wanted in ["1.15.0", "1.16.0", "1.16.0"] {
        let files = [
            ("requirements.txt", "-r deps/live.txt\r\n"),
            ("deps/live.txt", "-r base.txt"),
            ("deps/base.txt", &format!("six=={wanted}\n")),
            ("bin/pre_compile", "#!/bin/sh\nmkdir -p $PYTHONUSERBASE\n"),
        ];
        assert_eq!(version(&files), format!("{wanted}\n"));
    }
    // The public index has a package of that name, too.
    let project = "[project]\nname = \"blog\"\nversion = \"1\"\ndependencies = [\"six\"]\n";
    let files = [
        ("pyproject.toml", &*format!("{project}[tool.uv.sources]\nsix = {{ path = \"own\" }}\n")),
        ("own/setup.py", "import setuptools; setuptools.setup(name='six', version='0.1', py_modules=['six'])"),
        ("own/six.py", "__version__ = 'own'"),
    ];
    assert_eq!(version(&files), "own\n");
}

#[test]
fn root_node_installs_with_the_config_variables() {
    if !testkit::root::granted("root_node_installs_with_the_config_variables") {
        return;
    }
    let files = [("package.json", r#"{"scripts": {"postinstall": "echo for $WORD; exit 3", "start": "true"}}"#)];
    let outcome = Bench::new().build(app(&files).path(), &request(&[("WORD", "word")]));
    refused(&outcome, "compile-failed", 69, &["for word", "npm install failed"]);
}

#[test]
fn root_python_hooks_run_with_the_config_variables() {
    if !testkit::root::granted("root_python_hooks_run_with_the_config_variables") {
        return;
    }
    let files = [
        ("requirements.txt", ""),
        ("Procfile", "web: true\n"),
        ("bin/pre_compile", "#!/bin/bash\necho \"before $WORD\"\n"),
        ("bin/post_compile", "#!/bin/bash\necho \"after $(python --version)\"; exit 3\n"),
    ];
    let outcome = Bench::new().build(app(&files).path(), &request(&[("WORD", "word")]));
    refused(&outcome, "compile-failed", 69, &["before word", "after Python 3", "bin/post_compile failed"]);
}

const SCRIPTS: &str =
    "\"scripts\": {\"heroku-prebuild\": \"echo first\", \"build\": \"echo built by $npm_config_user_agent\"}";

/// A pnpm-lock.yaml in which the last of these importers has one package.
fn pnpm_lock(importers: &str) -> String {
    format!(
        "lockfileVersion: '9.0'\n\nimporters:\n\n  {importers}:\n    dependencies:\n      ms:\n        specifier: ^2.0.0\n        \
         version: 2.1.2\n\npackages:\n\n  ms@2.1.2:\n    resolution: {{integrity: \
         sha512-sGkPx+VjMtmA6MX27oA4FBFELFCZZ4S4XqeGOXCv68tT+jb3vk/RyaKWP0PTKyWtmLSM0b+adUTEvbs1PEaH2w==}}\n\n\
         snapshots:\n\n  ms@2.1.2: {{}}\n"
    )
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn root_packages_of_a_pnpm_workspace_keep_their_dependencies() {
    if !testkit::root::granted("root_packages_of_a_pnpm_workspace_keep_their_dependencies") {
        return;
    }
    let bench = Bench::new();
    let files = [
        ("package.json", "{\"scripts\": {\"build\": \"touch site/node_modules/ms/compiled\"}}"),
        ("pnpm-workspace.yaml", "packages: [site]\n"),
        ("pnpm-lock.yaml", &pnpm_lock(".: {}\n\n  site")),
        ("site/package.json", "{\"name\": \"site\", \"dependencies\": {\"ms\": \"^2.0.0\"}}"),
        ("Procfile", "web: true\n"),
    ];
    for round in ["without a cache", "with one"] {
        let outcome = bench.build(app(&files).path(), &request(&[]));
        let said = bench.command(
            &outcome,
            &["cd site && test -e node_modules/ms/compiled && node -p 'require(\"ms/package.json\").version'"],
        );
        assert_eq!(said.0, "2.1.2\n", "{round}: {}", outcome.told);
    }
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn root_node_lock_files_choose_the_tool_and_the_versions() {
    if !testkit::root::granted("root_node_lock_files_choose_the_tool_and_the_versions") {
        return;
    }
    let bench = Bench::new();
    let package = format!("{{\"dependencies\": {{\"ms\": \"^2.0.0\"}}, {SCRIPTS}}}");
    let yarn = "# yarn lockfile v1\n\n\nms@^2.0.0:\n  version \"2.1.1\"\n  \
                resolved \"https://registry.npmjs.org/ms/-/ms-2.1.1.tgz\"\n";
    let pnpm = &pnpm_lock(".");
    for (tool, lock, text, version) in [("yarn", "yarn.lock", yarn, "2.1.1"), ("pnpm", "pnpm-lock.yaml", pnpm, "2.1.2")]
    {
        let web = format!("web: {tool} --version && true\n");
        let files = [("package.json", package.as_str()), (lock, text), ("Procfile", &web)];
        let outcome = bench.build(app(&files).path(), &request(&[]));
        let _ = outcome.built();
        for words in ["first", &format!("built by {tool}/"), &format!(", for {lock}")] {
            assert!(outcome.told.contains(words), "{words:?} is not in {}", outcome.told);
        }
        let said = bench.command(&outcome, &["node -p 'require(\"ms/package.json\").version' && $0 -c true"]);
        assert_eq!(said.0, format!("{version}\n"), "{tool}");
        assert_eq!(bench.command(&outcome, &[&format!("{tool} --version")]).1, Some(0), "a Procfile may use {tool}");
    }
    let other = package.replace("^2.0.0", "^1.0.0");
    let outcome = bench.build(app(&[("package.json", &other), ("yarn.lock", yarn)]).path(), &request(&[]));
    refused(&outcome, "compile-failed", 69, &["yarn.lock is out of sync with package.json", "yarn install"]);
}

#[test]
fn root_go_that_is_newer_than_the_stack_is_named() {
    if !testkit::root::granted("root_go_that_is_newer_than_the_stack_is_named") {
        return;
    }
    let bench = Bench::new();
    let go = "package main\n\nimport \"from/tomorrow\"\n\nfunc main() { tomorrow.Now() }\n";
    let files = [("go.mod", "module a.test/b\n\ngo 9.9.1\n\ntoolchain go9.9.9\n"), ("main.go", go)];
    let outcome = bench.build(app(&files).path(), &request(&[("GOPROXY", "off")]));
    refused(&outcome, "version-unavailable", 81, &["go.mod requires Go 9.9.1, but the stack has 1.", "go mod edit"]);
    let program = "package main\n\nfunc main() {}\n";
    let files = [
        ("go.mod", "// +heroku install ./one\nmodule a.test/b\n\ngo 1.16\n"),
        ("one/x.go", program),
        ("two/x.go", program),
    ];
    let outcome = bench.build(app(&files).path(), &request(&[]));
    assert_eq!(outcome.built().process_types["web"], "bin/one");
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn root_package_in_the_repository_is_installed_again_when_it_changes_under_one_version() {
    if !testkit::root::granted("root_package_in_the_repository_is_installed_again_when_it_changes_under_one_version") {
        return;
    }
    let wheel = r#"mkdir -p wheels own-1.dist-info; echo "print('$0')" >own.py; : >own-1.dist-info/RECORD
        printf 'Metadata-Version: 2.1\nName: own\nVersion: 1\n' >own-1.dist-info/METADATA
        printf 'Wheel-Version: 1.0\nRoot-Is-Purelib: true\n' >own-1.dist-info/WHEEL
        python3 -m zipfile -c wheels/own-1-py3-none-any.whl own.py own-1.dist-info; rm -r own*"#;
    let gem = r#"mkdir -p vendor/cache lib; echo "puts '$0'" >lib/own.rb; tar czf data.tar.gz lib
        printf '%s\n' '--- !ruby/object:Gem::Specification' 'name: own' 'version: !ruby/object:Gem::Version {version: "1"}' \
            'summary: a' 'authors: [a]' 'files: [lib/own.rb]' 'specification_version: 4' 'date: 2026-01-01' | gzip >metadata.gz
        tar cf vendor/cache/own-1.gem metadata.gz data.tar.gz; rm -r lib *.gz"#;
    for (list, pack, load) in [
        (("requirements.txt", "--no-index\n--find-links wheels\nown==1\n"), wheel, "python -c 'import own'"),
        (("Gemfile", "source 'http://127.0.0.1:1'\ngem 'own'\n"), gem, "bundle exec ruby -e 'require %(own)'"),
    ] {
        let (bench, source) = (Bench::new(), app(&[list, ("Procfile", "worker: sleep 1")]));
        for word in ["first", "second"] {
            let packed = std::process::Command::new("sh").args(["-ec", pack, word]).current_dir(source.path()).status();
            assert!(packed.unwrap().success());
            let built = bench.build(source.path(), &request(&[]));
            assert_eq!(bench.command(&built, &[load]).0.trim(), word, "{}", built.told);
        }
    }
}
