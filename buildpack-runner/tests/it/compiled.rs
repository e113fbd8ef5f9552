//! Code that the build compiles, so that no start has to.

use crate::job::Bench;
use crate::refusals::app;
use crate::root::request;

#[test]
fn root_python_starts_from_bytecode_of_the_present_source() {
    if !testkit::root::granted("root_python_starts_from_bytecode_of_the_present_source") {
        return;
    }
    let bench = Bench::new();
    // The third build finds the bytecode in the cache.
    for word in ["one", "two", "two"] {
        let module = format!("print('said {word}')");
        let files = [
            ("requirements.txt", ""),
            ("Procfile", "worker: sleep 1"),
            ("shop/orders.py", module.as_str()),
            ("template.py", "{% not python %}"),
        ];
        let built = bench.build(app(&files).path(), &request(&[]));
        let (said, _) =
            bench.command(&built, &["python -Bv -c 'import shop.orders' 2>&1 | grep -E '^said|from.*orders'"]);
        assert!(said.contains("code object from '/app/shop/__pycache__/orders."), "{said}");
        assert!(said.contains(&format!("said {word}")), "{said}");
    }
}

#[test]
fn root_node_starts_from_compiled_packages_and_the_build_runs_nothing_of_the_app() {
    if !testkit::root::granted("root_node_starts_from_compiled_packages_and_the_build_runs_nothing_of_the_app") {
        return;
    }
    let files = [
        ("package.json", r#"{"dependencies": {"ms": "2.1.3"}}"#),
        ("server.js", "require('ms'); require('fs').writeFileSync('/app/started', '')"),
    ];
    let bench = Bench::new();
    for _ in ["installed", "restored"] {
        let built = bench.build(app(&files).path(), &request(&[]));
        let line = "test ! -e started && NODE_DEBUG_NATIVE=COMPILE_CACHE node server.js 2>&1 | grep 'ms/index.js was accepted'";
        assert_eq!(bench.command(&built, &[line]).1, Some(0), "{}", built.told);
    }
}

/// A gem of that name stands in for bootsnap, whose registry the tests do not reach.
#[test]
fn root_bootsnap_compiles_the_gems_into_the_directory_that_the_app_reads() {
    if !testkit::root::granted("root_bootsnap_compiles_the_gems_into_the_directory_that_the_app_reads") {
        return;
    }
    let files = [
        ("Gemfile", "gem 'bootsnap', path: 'own'"),
        (
            "own/bootsnap.gemspec",
            "Gem::Specification.new('bootsnap', '1') { it.summary = it.author = 'a'; it.bindir = '.'; it.executables = ['bootsnap'] }",
        ),
        ("own/bootsnap", "Dir.mkdir(dir = ENV['BOOTSNAP_CACHE_DIR']); File.write(dir + '/asked', ARGV.join(' '))"),
        ("Procfile", "worker: sleep 1"),
        ("Rakefile", "raise 'broken'"),
    ];
    let bench = Bench::new();
    let built = bench.build(app(&files).path(), &request(&[]));
    assert!(built.told.contains("no assets are compiled, because the Rakefile does not load"), "{}", built.told);
    assert_eq!(bench.command(&built, &["cat $BOOTSNAP_CACHE_DIR/asked"]).0, "precompile --gemfile");
}

#[test]
fn root_java_starts_from_archived_classes_unless_it_has_options_of_its_own() {
    if !testkit::root::granted("root_java_starts_from_archived_classes_unless_it_has_options_of_its_own") {
        return;
    }
    let parts = String::from_iter((0..400).map(|number| format!("static class Part{number} {{}}")));
    let source = format!(
        r#"class App {{ {parts} static {{ new java.io.File("/app/started").mkdir(); }} public static void main(String[] args) {{}} }}"#
    );
    let files = [
        ("build.gradle", ""),
        ("gradlew", "javac App.java && mkdir -p build/libs && jar cfe build/libs/app.jar App *.class"),
        ("App.java", &source),
    ];
    let bench = Bench::new();
    let built = bench.build(app(&files).path(), &request(&[]));
    for (variables, origin) in [
        ("", "shared objects file"),
        ("JAVA_OPTS=-Xshare:auto", "file:/app/build"),
        ("SLIPWAY_START_COMMAND=own", "file:/app/build"),
    ] {
        let line = format!(
            "test ! -e started && export SLIPWAY_PROCESS_TYPE=web {variables} && . .profile.d/zzz-* && \
             java -Xlog:class+load -jar build/libs/app.jar | grep ' App source'"
        );
        let (said, _) = bench.command(&built, &[&line]);
        assert!(said.contains(&format!("App source: {origin}")), "{said}\n{}", built.told);
    }
}
