//! The decisions that follow from an app's dependencies, and from files that name no buildpack.

use super::*;

const ASSETS: (&str, &str) = ("package.json", r#"{"scripts": {"build": "vite build"}}"#);

fn with_web<'a>(entries: Pairs<'a>) -> Vec<(&'a str, &'a str)> {
    [&[WEB], entries].concat()
}

/// The names of the layers of packages, for the build and for jobs.
fn packages(plan: &Plan) -> [String; 2] {
    [&plan.layers_build, &plan.layers_run]
        .map(|layers| Layer::join(&Vec::from_iter(layers.iter().filter(|layer| matches!(layer, Layer::Packages(_))))))
}

fn remarks(plan: &Plan) -> String {
    plan.notes.join("\n") + "\n" + &plan.warnings.join("\n")
}

#[test]
fn dependencies_and_commands_bring_their_packages() {
    let (magic, mysql) = ("run:libmagic1t64", ["run:libmariadb-dev-compat:libmariadb3", "run:libmariadb3"]);
    let cases: [(Pairs<'_>, [&str; 2]); 11] = [
        (&[("requirements.txt", "flask\n# python-magic\n")], ["", ""]),
        (&[("requirements.txt", "Python_Magic>=0.4 ; os_name == 'posix'")], [magic, magic]),
        (&[("requirements.txt", "-r requirements.txt\nmysqlclient==2.2.7")], mysql),
        (
            &[("requirements.txt", "-r r/live.txt"), ("r/live.txt", "-r base.txt"), ("r/base.txt", "python-magic")],
            [magic, magic],
        ),
        (&[("pyproject.toml", "project.dependencies = ['python-magic[a]']")], [magic, magic]),
        (&[("Pipfile", "[packages]\nmysqlclient = '*'")], mysql),
        (&[("Gemfile", "group :production do\n  gem \"mysql2\"\nend")], mysql),
        (&[RUBY, ("Gemfile.lock", "GEM\n  specs:\n    ruby-vips (2.2.1)\n      mysql2\n")], ["run:libvips42t64"; 2]),
        (&[PYTHON, ("bin/post_compile", "set -e\nmsgfmt -o a b\ngit log")], ["run:gettext", ""]),
        (&[PYTHON, ("SLIPWAY_BUILD_COMMAND", "python manage.py compilemessages")], ["run:gettext", ""]),
        (
            &[GO, ("Procfile", "web: ./go.sh"), ("go.sh", "psql -f a; exec b"), ("Aptfile", "zip")],
            ["run:postgresql-client:zip"; 2],
        ),
    ];
    for (files, wanted) in cases {
        assert_eq!(packages(&planned(&with_web(files)).unwrap()), wanted, "{files:?}");
    }
}

#[test]
fn build_goes_on_with_the_listed_packages_if_the_implied_are_unavailable() {
    let files = [WEB, ("requirements.txt", "python-magic"), ("Aptfile", "zip")];
    let optional = planned(&files).unwrap().optional;
    assert_eq!(Layer::join(&optional), "run:libmagic1t64:zip");
    let plan = plan_on(&files, &Deployed::default(), &Map::new(), (&[], &optional)).unwrap();
    assert!(packages(&plan) == ["run:zip"; 2] && plan.optional.is_empty());
}

#[test]
fn missing_program_restarts_the_build_once() {
    let files = [WEB, PYTHON, ("Aptfile", "ffmpeg")];
    for (program, wanted) in
        [("msgfmt", "run,python-3.13,run:ffmpeg:gettext"), ("git", "run,build,python-3.13,run:ffmpeg")]
    {
        let mut plan = planned(&files).unwrap();
        let first = plan.layers_build.clone();
        assert_eq!(plan.with_program("frobnicate", &first, &[]), None);
        let layers = plan.with_program(program, &first, &[]).unwrap();
        assert_eq!(Layer::join(&layers), wanted);
        let mut next = plan_on(&files, &Deployed::default(), &Map::new(), (&layers, &[])).unwrap();
        assert!(next.fits(&layers) && packages(&next)[1] == "run:ffmpeg");
        assert_eq!(next.with_program(program, &layers, &[]), None);
    }
}

#[test]
fn new_app_gets_nodejs_for_its_assets() {
    let cases: [(Pairs<'_>, &str); 8] = [
        (&[PYTHON, ASSETS], "nodejs python"),
        (&[GO, ASSETS], "nodejs go"),
        (&[("composer.json", "{}"), ASSETS], "php nodejs"),
        (&[PYTHON, NODE, ("bin/post_compile", "npm run css")], "nodejs python"),
        (&[PYTHON, ("package.json", r#"{"devDependencies": {"prettier": "3"}}"#)], "python"),
        (&[("pom.xml", "<artifactId>frontend-maven-plugin</artifactId>"), ASSETS], "java"),
        (&[PYTHON, ASSETS, ("BUILDPACK_URL", "python")], "python"),
        (&[PYTHON, ASSETS, (".nvmrc", "nonsense")], "python"),
    ];
    for (files, wanted) in cases {
        assert_eq!(planned(&with_web(files)).unwrap().buildpacks.join(" "), wanted, "{files:?}");
    }
    assert_eq!(web(&[("composer.json", "{}"), ("public/index.php", ""), ASSETS]), "heroku-php-apache2 public");
}

#[test]
fn assets_are_required_only_once_they_have_been_built() {
    let (files, running) = ([WEB, PYTHON, ASSETS], deployed("python-3.13", false));
    let next = |pins: &Map| plan_with(&files, &running, pins).unwrap();
    let mut first = planned(&files).unwrap();
    assert_eq!((first.assets, next(&first.pins).assets), (Some(Assets::Optional), Some(Assets::Required)));
    let offline = plan_on(&files, &Deployed::default(), &Map::new(), (&[], &first.optional)).unwrap();
    assert_eq!(offline.buildpacks, ["python"]);
    first.record_missing_assets();
    assert_eq!(next(&first.pins).assets, Some(Assets::Optional));
    assert_eq!(next(&planned(&[WEB, PYTHON]).unwrap().pins).assets, Some(Assets::Optional), "package.json is new");
    let older = next(&Map::new());
    assert!(
        older.assets.is_none() && older.pins.is_empty() && remarks(&older).contains("BUILDPACK_URL='nodejs python'")
    );
}

#[test]
fn variable_chooses_the_version_unless_the_app_was_deployed_without_its_effect() {
    let files = |version| [WEB, PYTHON, (".python-version", "3.12"), ("PYTHON_VERSION", version)];
    assert_eq!(versions(&planned(&files("3.11.4")).unwrap()), "python-3.11.4");
    assert_eq!(versions(&planned(&[WEB, NODE, ("NODE_VERSION", "v22")]).unwrap()), "nodejs-22");
    assert_eq!(versions(&planned(&[WEB, GO, ("GOVERSION", "go1.24")]).unwrap()), "go-1.24");
    let odd = planned(&files("blue")).unwrap();
    assert!(versions(&odd) == "python-3.12" && remarks(&odd).contains("PYTHON_VERSION is ignored"));
    let running = deployed("python-3.12", false);
    let older = Deployed { ignored_settings: vec!["PYTHON_VERSION".to_owned()], ..running.clone() };
    let first = plan_with(&files("3.7"), &older, &Map::new()).unwrap();
    let later = |version| versions(&plan_with(&files(version), &running, &first.pins).unwrap());
    assert_eq!([versions(&first), later("3.7"), later("3.14")], ["python-3.12", "python-3.12", "python-3.14"]);
}

#[test]
fn old_lock_file_gets_the_version_of_its_time() {
    let yarn = |count| format!("caniuse-lite@^1.0.1, caniuse-lite@^1.0.2:\n  version \"1.0.{count}\"\n");
    let pnpm = "lockfileVersion: '9.0'\npackages:\n  '@types/node@20.1.0':\n    engines: {node: ^18.1 || >=22}\n";
    for (mark, name, text, wanted) in [
        (
            NODE,
            "package-lock.json",
            r#"{"lockfileVersion": 3, "packages": {"a": {"engines": {"node": ">=18"}}}}"#,
            "nodejs-26",
        ),
        (NODE, "package-lock.json", r#"{"lockfileVersion": 1}"#, "nodejs-20"),
        (
            NODE,
            "package-lock.json",
            r#"{"lockfileVersion": 1, "dependencies": {"webpack": {"version": "4.44.2"}}}"#,
            "nodejs-16",
        ),
        (
            NODE,
            "package-lock.json",
            r#"{"lockfileVersion": 2, "packages": {"a": {"engines": {"node": "22 || >=24"}}}}"#,
            "nodejs-26",
        ),
        (
            ("package.json", r#"{"engines": {"node": ">=21"}}"#),
            "package-lock.json",
            r#"{"lockfileVersion": 1}"#,
            "nodejs-22",
        ),
        (NODE, "yarn.lock", yarn(30_001_600).as_str(), "nodejs-20"),
        (NODE, "yarn.lock", yarn(30_001_750).as_str(), "nodejs-26"),
        (NODE, "pnpm-lock.yaml", pnpm, "nodejs-22"),
        (RUBY, "Gemfile.lock", "BUNDLED WITH\n   2.3.26\n", "ruby-3.2"),
        (RUBY, "Gemfile.lock", "BUNDLED WITH\n   2.5.3\n", "ruby-3.3"),
        (RUBY, "Gemfile.lock", "BUNDLED WITH\n   2.6.2\n", "ruby-3.4"),
    ] {
        assert_eq!(versions(&planned(&[WEB, mark, (name, text)]).unwrap()), wanted, "{text}");
    }
    let files = [WEB, NODE, ("package-lock.json", r#"{"lockfileVersion": 1}"#)];
    let kept = plan_with(&files, &deployed("nodejs-26", false), &Map::new()).unwrap();
    assert!(versions(&kept) == "nodejs-26" && kept.alternatives[0].0.to_string() == "nodejs-20");
}

#[test]
fn ruby_without_security_releases_gets_a_warning() {
    let warns = |version| remarks(&planned(&[WEB, RUBY, (".ruby-version", version)]).unwrap()).contains("security");
    assert_eq!(["3.3.6", "3.4", "4.0.1"].map(warns), [true, true, false]);
}

#[test]
fn files_that_are_passed_over_are_named() {
    let cases: [(Pairs<'_>, &str); 3] = [
        (
            &[WEB, RUBY, PYTHON],
            "requirements.txt is not used; to install Python too: slipway env set BUILDPACK_URL='python ruby'",
        ),
        (&[GO, ("deploy/Procfile", "")], "deploy/Procfile is not used"),
        (&[WEB, GO, ("SLIPWAY_START_COMMAND", "serve")], "The Procfile's web is not used"),
    ];
    for (files, wanted) in cases {
        assert!(remarks(&planned(files).unwrap()).contains(wanted), "{wanted}");
    }
    assert_eq!(remarks(&planned(&[WEB, GO]).unwrap()).trim(), "");
}

#[test]
fn rails_gets_its_secondary_databases() {
    let databases =
        "production:\n  primary: &p\n    password: <%= ENV['A_DATABASE_PASSWORD'] %>\n  cache:\n    <<: *p\n";
    let plan = planned(&[RUBY, ("config/application.rb", ""), ("config/database.yml", databases)]).unwrap();
    assert_eq!(plan.variables["RUBY_DATABASES"], "A_DATABASE_PASSWORD cache");
    assert!(["resource add postgres", "rails db:prepare"].iter().all(|words| remarks(&plan).contains(words)));
}

#[test]
fn laravel_gets_the_attached_database_unless_it_has_its_own() {
    let app: Pairs<'_> = &[("composer.json", "{}"), ("artisan", ""), ("public/index.php", "")];
    let url = ("DATABASE_URL", "postgresql://db/app");
    let standard = ("config/database.php", "'default' => env('DB_CONNECTION', 'sqlite'), 'url' => env('DB_URL'),");
    let cases: [(Pairs<'_>, &str, &str); 5] = [
        (&[standard], "yes", "Laravel has no database"),
        (&[standard, url], "yes", "Derived from DATABASE_URL"),
        (&[url, ("database/database.sqlite", "")], "", "DB_URL is not derived"),
        (&[url, (".env", "DB_HOST=elsewhere")], "", "DB_URL is not derived"),
        (&[url, ("config/database.php", "'default' => 'own'")], "", ""),
    ];
    for (files, derives, remark) in cases {
        let plan = planned(&[app, files].concat()).unwrap();
        assert!(plan.variables["PHP_LARAVEL_DATABASE"] == derives && remarks(&plan).contains(remark), "{files:?}");
    }
}

#[test]
fn symfony_gets_the_settings_that_it_lacks() {
    let app: Pairs<'_> =
        &[("composer.json", r#"{"require": {"symfony/framework-bundle": "7"}}"#), ("config/bundles.php", "")];
    let cases: [(Pairs<'_>, [&str; 3]); 3] = [
        (&[(".env", "APP_ENV=dev\nAPP_SECRET=\n"), (".env.dev", "APP_SECRET=a")], ["yes", "yes", "yes"]),
        (&[(".env", "APP_ENV=staging\nAPP_SECRET='a'\n")], ["", "", "yes"]),
        (&[("config/secrets/prod/prod.APP_SECRET.1a.php", "")], ["yes", "", "yes"]),
    ];
    for (files, wanted) in cases {
        let plan = planned(&[app, files].concat()).unwrap();
        assert_eq!(
            ["PHP_SYMFONY_PRODUCTION", "PHP_SYMFONY_SECRET", "PHP_ROUTER"].map(|name| plan.variables[name].as_str()),
            wanted
        );
    }
}

#[test]
fn composer_gets_git_and_patch_where_it_will_run_them() {
    let has_tools = |own, lock| {
        planned(&[("composer.json", own), ("composer.lock", lock)])
            .unwrap()
            .layers_build
            .contains(&LayerName::Build.into())
    };
    assert!(!has_tools("{}", r#"{"packages": [{"name": "a/b", "dist": {}}]}"#));
    assert!(has_tools("{}", r#"{"packages": [{"name": "a/b", "source": {}}]}"#));
    assert!(has_tools(r#"{"extra": {"patches": {}}}"#, ""));
}
