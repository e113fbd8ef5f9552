//! Runtime versions, system packages, and the base environment of every job.

use types::stack::Layer;

use crate::habits::{build, says};
use crate::job::Bench;
use crate::refusals::{app, refused};
use crate::root::request;
use ::stack::StackError;

#[test]
fn root_python_has_its_version_and_what_wheels_and_apps_take_for_granted() {
    if !testkit::root::granted("root_python_has_its_version_and_what_wheels_and_apps_take_for_granted") {
        return;
    }
    let bench = Bench::new();
    let outcome = build(&bench, &[("requirements.txt", "greenlet\n"), (".python-version", "3.13.999\n")]);
    assert!(outcome.told.contains("Python 3.13.999 is not available; 3.13."), "{}", outcome.told);
    let python = |code: &str, wanted| says(&bench, &outcome, &format!("python -c '{code}'"), wanted);
    python("import greenlet, sys; print(sys.version_info[:2])", "(3, 13)");
    python(
        "import locale; locale.setlocale(locale.LC_ALL, \"en_US.UTF-8\"); print(locale.currency(1234.5, grouping=True))",
        "$1,234.50",
    );
    let libraries = "stdc++.so.6 atomic.so.1 GL.so.1 X11.so.6 Xext.so.6 Xrender.so.1 ICE.so.6 SM.so.6 gobject-2.0.so.0 gthread-2.0.so.0 pq.so.5";
    python(
        &format!("import ctypes; print(len([ctypes.CDLL(\"lib\" + name) for name in \"{libraries}\".split()]))"),
        "11",
    );
    let system = ". /etc/os-release; curl --version >/dev/null && ps >/dev/null && echo $VERSION_ID $(readlink -f /opt/runtimes/python/ssl/cert.pem)";
    says(&bench, &outcome, system, "13 /etc/ssl/certs/ca-certificates.crt");
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn root_version_or_package_that_does_not_exist_is_refused() {
    if !testkit::root::granted("root_version_or_package_that_does_not_exist_is_refused") {
        return;
    }
    let bench = Bench::new();
    let error = |name: &str| bench.try_layer(&Layer::parse(name).unwrap()).unwrap_err();
    assert!(
        matches!(error("python-3.99.1"), StackError::Version { available, .. } if available.contains("3.13, 3.14"))
    );
    assert_eq!(error("run:zip:no-such.thing").to_string(), "Debian trixie has no package called no-such.thing");
    assert_eq!(error("run:@xx_XX").to_string(), "Debian has no locale called xx_XX");
    assert!(error("run:texlive-full").to_string().contains("an app may have 3072 MiB"));
    let php = [("composer.json", r#"{"require": {"php": "^7.4"}}"#), ("index.php", "")];
    refused(&bench.build(app(&php).path(), &request(&[])), "version-unavailable", 81, &["PHP ^7.4", "only PHP 8."]);
}

#[test]
fn root_aptfile_gives_weasyprint_libvips_ffmpeg_and_locales_to_build_and_run() {
    if !testkit::root::granted("root_aptfile_gives_weasyprint_libvips_ffmpeg_and_locales_to_build_and_run") {
        return;
    }
    let bench = Bench::new();
    let files = [
        ("pyproject.toml", "project = { name = 'a', version = '1', dependencies = ['weasyprint'] }"),
        (
            "Aptfile",
            "ffmpeg\r\n# images\r\nlibvips-tools\r\nlibpangoft2-1.0-0 libharfbuzz-subset0 fonts-dejavu-core\r\n",
        ),
        (".locales", "de_DE\n"),
        ("bin/post_compile", "#!/bin/sh\nffmpeg -v error -f lavfi -i testsrc=size=64x48 -frames:v 1 frame.png\n"),
    ];
    let outcome = build(&bench, &files);
    says(&bench, &outcome, "vips resize frame.png /tmp/half.jpg 0.5 && vipsheader -f width /tmp/half.jpg", "32");
    says(
        &bench,
        &outcome,
        "echo '<p>text' | weasyprint --uncompressed-pdf - /tmp/a.pdf && grep -acm1 DejaVu /tmp/a.pdf",
        "1",
    );
    says(&bench, &outcome, "LC_ALL=de_DE.UTF-8 date -d 2026-03-01 +%B", "März");
}

#[test]
fn root_php_gets_the_extensions_that_it_requires_and_knows_of_https() {
    if !testkit::root::granted("root_php_gets_the_extensions_that_it_requires_and_knows_of_https") {
        return;
    }
    let bench = Bench::new();
    for web in ["web: heroku-php-nginx", "web: heroku-php-apache2 -C apache.conf"] {
        let files = [
            ("composer.json", r#"{"require": {"ext-gmp": "*"}, "repositories": {"packagist.org": false}}"#),
            ("index.php", "<?php echo 'sum ', gmp_add(1, 2), ' https ', $_SERVER['HTTPS'];"),
            ("apache.conf", "<Location /closed>\nRequire all denied\n</Location>\n"),
            ("Procfile", web),
        ];
        let built = bench.build(app(&files).path(), &request(&[]));
        crate::static_site::answers(
            &bench.start(&built),
            "/",
            "X-Forwarded-Proto: https\r\n",
            200,
            &["sum 3 https on"],
        );
    }
}

#[test]
fn root_ruby_compiles_extensions_with_the_stack_s_compilers() {
    if !testkit::root::granted("root_ruby_compiles_extensions_with_the_stack_s_compilers") {
        return;
    }
    let files = [
        ("Gemfile", ""),
        ("extconf.rb", "require 'mkmf'\nhave_library('pq') or abort\ncreate_makefile('fast')\n"),
        ("fast.c", "#include <ruby.h>\nvoid Init_fast(void) { rb_define_global_const(\"FAST\", INT2FIX(7)); }\n"),
        ("Procfile", "web: true\n"),
    ];
    let bench = Bench::new();
    let outcome = bench.build(app(&files).path(), &request(&[("SLIPWAY_BUILD_COMMAND", "ruby extconf.rb && make")]));
    says(&bench, &outcome, "ruby -I. -rfast -ropenssl -ryaml -e 'p FAST'", "7");
}

#[test]
fn root_app_in_a_monorepo_is_built_where_it_runs() {
    if !testkit::root::granted("root_app_in_a_monorepo_is_built_where_it_runs") {
        return;
    }
    let files = [
        ("package.json", r#"{"workspaces": ["apps/*", "shared"], "engines": {"npm": "10.x"}}"#),
        ("shared/package.json", r#"{"name": "shared"}"#),
        ("shared/index.js", "module.exports = 'word'"),
        ("apps/api/package.json", r#"{"name": "api", "dependencies": {"shared": "*"}, "scripts": {"build": "false"}}"#),
        ("apps/api/server.js", ""),
    ];
    let bench = Bench::new();
    let env = [("SLIPWAY_APP_DIR", "apps/api"), ("SLIPWAY_BUILD_COMMAND", "pwd >built-at")];
    let outcome = bench.build(app(&files).path(), &request(&env));
    let line = "echo $(cat built-at) $PWD $(node -p 'require(\"shared\")') $(npm -v | cut -d . -f 1) $WEB_CONCURRENCY";
    says(&bench, &outcome, line, "/app/apps/api /app/apps/api word 10 1");
    refused(
        &bench.build(app(&files).path(), &request(&[("SLIPWAY_APP_DIR", "api")])),
        "source-invalid",
        80,
        &["SLIPWAY_APP_DIR is api/"],
    );
}

#[test]
fn root_foreign_buildpack_between_ours_has_the_layout_of_heroku() {
    if !testkit::root::granted("root_foreign_buildpack_between_ours_has_the_layout_of_heroku") {
        return;
    }
    let files = [
        (".buildpacks", "python\n./own\nnodejs\n"),
        ("requirements.txt", "six==1.16.0"),
        (
            "own/bin/compile",
            "#!/bin/bash\nset -e\nmkdir /app/.own\necho $1 $(pip list 2>/dev/null | grep ^six) >$1/seen\n",
        ),
        ("package.json", r#"{"scripts": {"build": "python -c 'import os, six; print(os.getcwd())' >>seen"}}"#),
    ];
    let bench = Bench::new();
    says(&bench, &build(&bench, &files), "test ! -e .own && cat seen", "/build/source six 1.16.0\n/app");
}

#[test]
fn root_foreign_buildpack_may_move_the_app_before_ours_runs() {
    if !testkit::root::granted("root_foreign_buildpack_may_move_the_app_before_ours_runs") {
        return;
    }
    let files = [
        (".buildpacks", "./own\npython\n"),
        ("own/bin/compile", "#!/bin/bash\necho secret >~/.netrc; cp -aT $1/api $1\n"),
        ("api/requirements.txt", "six"),
        ("api/.python-version", "3.14"),
        ("api/bin/pre_compile", "#!/bin/sh\ngrep -q secret ~/.netrc\n"),
        ("api/main.py", "#!/usr/bin/python3\nimport six, sys; print(sys.version_info.minor)"),
    ];
    let bench = Bench::new();
    let outcome = bench.build(app(&files).path(), &request(&[]));
    assert_eq!(outcome.built().process_types["web"], "python main.py");
    says(&bench, &outcome, "test ! -e .netrc && ./main.py", "14");
}

#[test]
fn root_node_addon_is_compiled_without_a_download() {
    if !testkit::root::granted("root_node_addon_is_compiled_without_a_download") {
        return;
    }
    let files = [
        ("package.json", r#"{"scripts": {"install": "node-gyp rebuild"}}"#),
        ("binding.gyp", r#"{"targets": [{"target_name": "fast", "sources": ["fast.c"]}]}"#),
        (
            "fast.c",
            "#include <uv.h>\n#include <node_api.h>\nNAPI_MODULE_INIT() { napi_create_int32(env, 7, &exports); return exports; }\n",
        ),
    ];
    let bench = Bench::new();
    says(&bench, &build(&bench, &files), "node -p 'require(\"./build/Release/fast\")'", "7");
}
