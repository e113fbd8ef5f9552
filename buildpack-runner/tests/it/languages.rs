//! Downloads of buildpacks other than packages of PyPI, npm and crates. A server on loopback stands in for the registries.

use std::process::Command;

use testkit::TempDir;

use crate::job::Bench;
use crate::refusals::{app, refused};
use crate::root::{example, request};
use crate::static_site::answers;
use crate::web::Web;

/// A server for the files that a script writes to its directory.
pub(crate) fn mirror(script: &str) -> (Web, TempDir) {
    let dir = TempDir::new("mirror");
    assert!(Command::new("bash").args(["-ec", script]).current_dir(dir.path()).status().unwrap().success());
    (Web::new(dir.path()), dir)
}

#[test]
fn root_java_is_built_by_maven_or_by_its_wrapper() {
    if !testkit::root::granted("root_java_is_built_by_maven_or_by_its_wrapper") {
        return;
    }
    // The distribution's own repository, which has these two plugins.
    let (bench, (web, _dir)) = (Bench::new(), mirror("ln -s /usr/share/maven-repo maven"));
    let goals = "org.apache.maven.plugins:maven-compiler-plugin:compile org.apache.maven.plugins:maven-jar-plugin:jar";
    let asked = request(&[
        ("MAVEN_MIRROR", &web.url("maven")),
        ("MAVEN_CUSTOM_GOALS", goals),
        ("MAVEN_CUSTOM_OPTS", "--quiet"),
    ]);
    let _ = bench.build(&example("java"), &asked).built();
    drop(web);
    assert!(bench.get(&bench.build(&example("java"), &asked), "/").contains("Hello from Java"));

    let gradle = ("build.gradle", "task stage {}");
    refused(&bench.build(app(&[gradle]).path(), &request(&[])), "compile-failed", 69, &["gradle wrapper"]);
    let wrapper = (
        "gradlew",
        "echo \"$GRADLE_USER_HOME $3\"; mkdir -p build/libs; touch build/libs/a.jar build/libs/a-plain.jar",
    );
    let built = bench.build(app(&[gradle, wrapper]).path(), &request(&[]));
    assert!(
        built.told.contains("/cache/first-party/java/gradle stage")
            && built.built().process_types["web"].ends_with("build/libs/a.jar")
    );
    let told = "DATABASE_URL=postgres://me:word@db/app; . .profile.d/*java.sh; echo $JDBC_DATABASE_URL $SPRING_DATASOURCE_USERNAME";
    assert_eq!(bench.command(&built, &[told]).0, "jdbc:postgresql://db/app?user=me&password=word& me\n");
    let own =
        "DATABASE_URL=mysql://me:word@leader.a.internal:3306/app; . .profile.d/*java.sh; echo $SPRING_DATASOURCE_URL";
    assert!(bench.command(&built, &[own]).0.ends_with("3306/app?useInformationSchema=false\n"));
    let derived = |variables: &str, names: &str| {
        bench.command(&built, &[&format!("export {variables}; . .profile.d/*java.sh; echo \"{names}\"")]).0
    };
    let spring = "$SPRING_DATASOURCE_URL $SPRING_DATASOURCE_USERNAME $SPRING_DATASOURCE_PASSWORD";
    assert_eq!(derived("DATABASE_URL=postgres://me:word@db/app", spring), "jdbc:postgresql://db/app me word\n");
    assert_eq!(
        derived("DATABASE_URL='postgres://m%40e:w*%2F%25d@db/app?sslmode=require'", spring),
        "jdbc:postgresql://db/app?sslmode=require m@e w*/%d\n"
    );
    let redis = "$SPRING_DATA_REDIS_URL $SPRING_REDIS_URL";
    assert_eq!(derived("REDIS_URL=redis://:word@cache", redis), "redis://:word@cache redis://:word@cache\n");
    assert_eq!(derived("REDIS_URL=redis://:word@cache SPRING_DATA_REDIS_HOST=own", redis), " \n");
}

#[test]
fn root_node_and_go_come_in_the_version_that_the_app_names() {
    if !testkit::root::granted("root_node_and_go_come_in_the_version_that_the_app_names") {
        return;
    }
    // Releases that are the stack's programs under another version.
    let (web, _dir) = mirror(
        r#"release() { mkdir -p $1/bin $1/pkg/tool; touch $1/pkg/tool/x
            printf '#!/bin/sh\ncase $1 in *version) echo %s ;; *) sed -i s/1.99/1.20/ go.mod 2>/dev/null; exec /usr/local/bin/%s "$@" ;; esac\n' $3 $2 >$1/bin/$2; chmod +x $1/bin/$2; }
        arch=$(dpkg --print-architecture)
        echo '[{"version": "v99.0.0"}, {"version": "v98.1.0", "lts": "A"}]' >index.json
        release v98.1.0/n node v98.1.0
        (cd v98.1.0; tar -czf node-v98.1.0-linux-${arch/amd/x}.tar.gz n; sha256sum *.gz >SHASUMS256.txt)
        v=v0.0.1-go1.99.0.linux-$arch to=$PWD/golang.org/toolchain/@v; mkdir -p $to; release zip/golang.org/toolchain@$v go go1.99.0
        echo "{\"Version\": \"$v\"}" >$to/$v.info; echo 'module golang.org/toolchain' >$to/$v.mod
        cd zip; python3 -c 'import sys, zipfile; z = zipfile.ZipFile(sys.argv[1], "w"); list(map(z.write, sys.argv[2:])); z.close()' $to/$v.zip $(find * -type f)"#,
    );
    let (bench, url) = (Bench::new(), web.url(""));
    let asked = request(&[("NODE_MIRROR", &url), ("GOPROXY", &url), ("GOSUMDB", "off")]);
    let node = |range| {
        bench.build(
            app(&[("package.json", &format!(r#"{{"engines": {{"node": "{range}"}}}}"#)), ("server.js", "")]).path(),
            &asked,
        )
    };
    assert_eq!(bench.command(&node(">=98"), &["node --version"]).0, "v98.1.0\n");
    refused(&node("97"), "version-unavailable", 81, &["no matching version found; available major versions: 99, 98"]);
    let go = bench
        .build(app(&[("go.mod", "module a\ngo 1.99\n"), ("main.go", "package main\nfunc main() {}\n")]).path(), &asked);
    assert!(
        go.told.contains("go1.99.0 from the module proxy") && go.built().process_types["web"] == "bin/a",
        "{}",
        go.told
    );
}

#[test]
fn root_php_is_served_with_the_rules_of_either_server() {
    if !testkit::root::granted("root_php_is_served_with_the_rules_of_either_server") {
        return;
    }
    let bench = Bench::new();
    let database = format!("{:\0<512}", "SQLite format 3");
    for web in ["web: vendor/bin/heroku-php-apache2", "web: heroku-php-nginx -C rules.conf ."] {
        let rules = [
            (".htaccess", "FallbackResource /index.php"),
            ("rules.conf", "location / { try_files $uri /index.php; include fastcgi_params; }"),
        ];
        let files = [
            ("index.php", "<?php echo 'at ', $_SERVER['REQUEST_URI'];"),
            (".env", "A=1"),
            ("Procfile", web),
            rules[0],
            rules[1],
            ("db/app.db", "rows"),
            ("db/app.db-wal", "rows"),
            ("Shop.SQLITE3", "rows"),
            ("dump.sql.gz", "rows"),
            ("data/my store (1)", &database),
            ("data/my store (1)-journal", "rows"),
            ("db.js", "script"),
        ];
        let built = bench.build(app(&files).path(), &request(&[]));
        let site = bench.start(&built);
        answers(&site, "/a/b", "", 200, &["at /a/b"]);
        ["/.env", "/Procfile", "/vendor/bin/heroku-php-nginx"]
            .iter()
            .for_each(|path| drop(answers(&site, path, "", 403, &[])));
        let databases = "/db/app.db /db/app.db?a /db//app.%64b /db/app.db-wal /Shop.SQLITE3 /dump.sql.gz /data/my%20store%20(1) \
                         /data/my%20store%20(1)-journal";
        for path in databases.split_whitespace() {
            answers(&site, path, "", 403, &[]);
        }
        answers(&site, "/db.js", "", 200, &["script"]);
        answers(&site, "/export/report.sql", "", 200, &["at /export/report.sql"]);
    }
}

#[test]
fn root_frozen_bundler_accepts_a_gemfile_with_a_ruby_line() {
    if !testkit::root::granted("root_frozen_bundler_accepts_a_gemfile_with_a_ruby_line") {
        return;
    }
    let lock = "PATH\n  remote: own\n  specs:\n    own (1.0)\n\nGEM\n  specs:\n\nPLATFORMS\n  aarch64-linux\n  ruby\n  x86_64-linux\n\n\
                DEPENDENCIES\n  own!\n\nRUBY VERSION\n   ruby 3.4.1p0\n";
    let bench = Bench::new();
    for (variable, end) in [("BUNDLE_DEPLOYMENT", "\nBUNDLED WITH\n   2.6.9\n"), ("BUNDLE_FROZEN", "")] {
        let lock = format!("{lock}{end}");
        let files = [
            ("Gemfile", "ruby '~> 3.4'\ngem 'own', path: 'own'\n"),
            ("Gemfile.lock", lock.as_str()),
            ("own/own.gemspec", "Gem::Specification.new('own', '1.0') { |s| s.summary = s.author = 'a' }\n"),
            ("own/lib/own.rb", "puts 'loaded'\n"),
            ("Procfile", "worker: sleep 1\n"),
        ];
        let built = bench.build(app(&files).path(), &request(&[(variable, "1")]));
        let (said, _) = bench.command(&built, &[&format!("{variable}=1 bundle exec ruby -e 'require \"own\"'")]);
        assert_eq!(said, "loaded\n");
    }
}

#[test]
fn root_go_gets_its_build_variables() {
    if !testkit::root::granted("root_go_gets_its_build_variables") {
        return;
    }
    let main = "package main\n\n// int answer(void) { return ANSWER; }\nimport \"C\"\nimport (\"fmt\"; \"encoding/json/v2\")\n\n\
                func main() { text, _ := json.Marshal(int(C.answer())); fmt.Println(string(text)) }\n";
    let files = [("go.mod", "module a\ngo 1.25\n"), ("main.go", main)];
    let bench = Bench::new();
    let built = bench.build(app(&files).path(), &request(&[("GOEXPERIMENT", "jsonv2"), ("CGO_CFLAGS", "-DANSWER=42")]));
    assert_eq!(bench.command(&built, &["bin/a"]).0, "42\n");
}
