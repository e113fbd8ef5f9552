use std::collections::BTreeSet;

use super::*;
use crate::core::procfile;

mod inferred;

type Pairs<'a> = &'a [(&'a str, &'a str)];

/// Names in capitals without a dot are config variables; the others are files.
fn plan_with(entries: Pairs<'_>, deployed: &Deployed, pins: &Map) -> Result<Plan, PlanError> {
    plan_on(entries, deployed, pins, (&[], &[]))
}

fn plan_on(
    entries: Pairs<'_>,
    deployed: &Deployed,
    pins: &Map,
    (layers, unavailable): (&[Layer], &[Layer]),
) -> Result<Plan, PlanError> {
    let is_variable = |name: &str| name.chars().all(|c| c.is_ascii_uppercase() || c == '_');
    let owned = entries.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned()));
    let (env, files): (Map, Map) = owned.partition(|(name, _)| is_variable(name));
    let read = |path: &str| types::text::decode(files[path].as_bytes()).map_err(|error| error.to_string());
    let (paths, dir) = (BTreeSet::from_iter(files.keys().cloned()), types::stack::app_dir(&env).unwrap());
    let project = Project { paths: &paths, dir: &dir, env: &env, read: &read };
    let declared = procfile::parse(&project.source("Procfile")).unwrap_or_default();
    let has_node_mirror = env.contains_key("NODE_MIRROR");
    plan(
        &project,
        &Context {
            manifest: &Manifest::default(),
            declared: &declared,
            deployed,
            pins,
            has_node_mirror,
            progress: None,
            layers,
            unavailable,
            published: &[],
        },
    )
}

fn planned(entries: Pairs<'_>) -> Result<Plan, PlanError> {
    plan_with(entries, &Deployed::default(), &Map::new())
}

fn versions(plan: &Plan) -> String {
    Layer::join(&Vec::from_iter(plan.runtimes()))
}

fn deployed(runtime: &str, ignored_versions: bool) -> Deployed {
    Deployed {
        runtimes: vec![Runtime::parse(runtime).unwrap()],
        ignored_versions,
        has_web: Some(true),
        ..Deployed::default()
    }
}

const WEB: (&str, &str) = ("Procfile", "web: true\n");
const PYTHON: (&str, &str) = ("requirements.txt", "");
const NODE: (&str, &str) = ("package.json", "{}");
const RUBY: (&str, &str) = ("Gemfile", "");
const JAVA: (&str, &str) = ("pom.xml", "");
const GO: (&str, &str) = ("go.mod", "module a\n");
const RUST: (&str, &str) = ("Cargo.toml", "");

const VERSION_FILES: &[((&str, &str), &str, &str, &str)] = &[
    (PYTHON, "README.md", "", "python-3.13"),
    (PYTHON, ".python-version", "# ours\n3.12\n3.11\n", "python-3.12"),
    (PYTHON, ".python-version", "\"3.12.4\" # exact", "python-3.12.4"),
    (PYTHON, ".python-version", "cpython@3.15", "python-3.15"),
    (PYTHON, "runtime.txt", "Python-3.10.4", "python-3.10.4"),
    (PYTHON, "pyproject.toml", "[project]\nrequires-python = \">=3.14\"\n", "python-3.14"),
    (PYTHON, "pyproject.toml", "[project]\nrequires-python = '>= 3.8, < 3.12'\n", "python-3.11"),
    (PYTHON, "pyproject.toml", "[tool.poetry.dependencies]\npython = \"~3.10\"\n", "python-3.10"),
    (PYTHON, "Pipfile", "[requires]\npython_version = \"3.11\"\n", "python-3.11"),
    (PYTHON, ".tool-versions", "nodejs 20\npython 3.12.1 3.11.0\n", "python-3.12.1"),
    (PYTHON, "mise.toml", "[tools]\npython = { version = \"3.10\" }\n", "python-3.10"),
    (PYTHON, "requirements.txt", "Django==5.0\npsycopg2_binary[pool] == 2.9.9 # db\n", "python-3.12"),
    (PYTHON, "requirements.txt", "Django==3.2.1\npsycopg2==2.9.9\n", "python-3.11"),
    (PYTHON, "requirements.txt", "Django==4.1\nnumpy>=1\n", "python-3.13"),
    (
        ("pyproject.toml", "project.requires-python = '>=3.9'"),
        "uv.lock",
        "[[package]]\nname = 'uvloop'\nversion = '0.19.0'\n",
        "python-3.12",
    ),
    (NODE, "README.md", "", "nodejs-26"),
    (NODE, ".nvmrc", "lts/*\n", "nodejs-26"),
    (NODE, ".nvmrc", "lts/Iron\n", "nodejs-20"),
    (NODE, ".node-version", "v22.11.0\n", "nodejs-22.11.0"),
    (NODE, "package.json", r#"{"engines": {"node": "20.x || 22.x"}}"#, "nodejs-22"),
    (NODE, "package.json", r#"{"engines": {"node": 18}}"#, "nodejs-18"),
    (NODE, "package.json", r#"{"volta": {"node": "24.3.0"}}"#, "nodejs-24.3.0"),
    (NODE, ".mise.toml", "[tools]\nnode = [\"22\", \"20\"]\n", "nodejs-22"),
    (NODE, "bun.lock", "", "nodejs-26,bun-1"),
    (("main.ts", "Deno.serve()"), ".dvmrc", "2.4", "deno-2.4"),
    (RUBY, ".ruby-version", "ruby-3.3.6\n", "ruby-3.3.6"),
    (RUBY, "Gemfile", "ruby('>= 3.1', '< 3.4') # why\ngem 'ruby-vips'\n", "ruby-3.3"),
    (RUBY, "Gemfile", "ruby \"~> 4.0\"\n", "ruby-4.0"),
    (RUBY, "Gemfile.lock", "RUBY VERSION\n   ruby 3.2.2p53\n", "ruby-3.2.2"),
    (JAVA, "system.properties", "maven.version=3.9\njava.runtime.version = 17\n", "java-17"),
    (JAVA, "system.properties", "java.runtime.version=zulu-1.8.0_392", "java-8"),
    (JAVA, ".tool-versions", "java temurin-25.0.1+8\n", "java-25"),
    (JAVA, "pom.xml", "<java.version>24</java.version>", "java-25"),
    (GO, "go.mod", "module a\n\ngo 1.21.3\n", "go-1.26"),
    (GO, "go.mod", "module a\ngo 1.99rc1\n", "go-1.26"),
    (GO, "go.mod", "module a\n// +heroku goVersion go1.24\ngo 1.22\n", "go-1.24"),
    (RUST, "rust-toolchain", "stable\n", "rust-1.96"),
    (RUST, "rust-toolchain.toml", "[toolchain]\nchannel = \"1.85.1\"\n", "rust-1.85.1"),
];

#[test]
fn every_version_file_is_read_also_when_it_comes_from_windows() {
    for (mark, name, text, runtime) in VERSION_FILES {
        for text in [(*text).to_owned(), format!("\u{feff}{}", text.replace('\n', "\r\n"))] {
            assert_eq!(versions(&planned(&[WEB, *mark, (name, &text)]).unwrap()), *runtime, "{name}: {text}");
        }
    }
}

#[test]
fn fuzz_version_files() {
    testkit::sweep("fuzz_version_files", |seed| {
        let mut rng = stdx::Rng::new(seed);
        let (mark, name, text, _) = VERSION_FILES[rng.index(VERSION_FILES.len())];
        let mut chars: Vec<char> = text.chars().collect();
        for _ in 0..=rng.below(4) {
            let at = rng.index(chars.len() + 1);
            let new = "0129.<>=~^*|,- \"'[{é\n".chars().nth(rng.index(21));
            drop(chars.splice(at..chars.len().min(at + rng.index(2)), new));
        }
        let Ok(plan) = planned(&[WEB, mark, (name, &String::from_iter(chars))]) else { return Ok(()) };
        let is_named = |layer: &Layer| Layer::parse(&layer.to_string()).as_ref() == Some(layer);
        if plan.layers_build.iter().all(is_named) { Ok(()) } else { Err(format!("{:?}", plan.layers_build)) }
    });
}

#[test]
fn what_is_not_a_release_is_refused_with_those_that_are() {
    for (mark, name, text) in [
        (PYTHON, ".python-version", "pypy3.10"),
        (PYTHON, ".python-version", "my-virtualenv"),
        (NODE, "package.json", r#"{"engines": {"node": ">22 <20"}}"#),
        (RUBY, "Gemfile", "ruby '3.1.4', engine: 'jruby', engine_version: '9.4'"),
        (RUST, "rust-toolchain", "nightly"),
    ] {
        let error = planned(&[WEB, mark, (name, text)]).unwrap_err();
        assert!(
            matches!(&error, PlanError::Version(why) if why.starts_with(name) && why.contains("common versions")),
            "{error}"
        );
    }
    let error = planned(&[WEB, PYTHON, ("mise.toml", "[tools]\npython = 3.12.1\n")]).unwrap_err();
    assert!(error.to_string().starts_with("mise.toml, line 2"), "{error}");
}

#[test]
fn version_file_chooses_within_the_range_of_the_project() {
    let engines = ("package.json", r#"{"engines": {"node": ">=22"}}"#);
    assert_eq!(versions(&planned(&[WEB, engines, (".nvmrc", "22")]).unwrap()), "nodejs-22");
    let plan = planned(&[WEB, engines, (".nvmrc", "20")]).unwrap();
    assert!(versions(&plan) == "nodejs-26" && plan.choices[0].warning.as_ref().unwrap().contains(".nvmrc"));
    let plan = planned(&[WEB, engines, ("NODE_MIRROR", "http://mirror.test")]).unwrap();
    assert_eq!(plan.variables["NODE_RANGE"], ">=22");
}

#[test]
fn deployed_app_keeps_its_version_until_it_asks_for_another() {
    let next = |more: Pairs<'_>| {
        versions(&plan_with(&[&[WEB, PYTHON], more].concat(), &deployed("python-3.11.4", false), &Map::new()).unwrap())
    };
    assert_eq!(next(&[]), "python-3.11");
    assert_eq!(next(&[("pyproject.toml", "project.requires-python = '>=3.9'")]), "python-3.11");
    assert_eq!(next(&[("pyproject.toml", "project.requires-python = '>=3.12'")]), "python-3.13");
    assert_eq!(next(&[(".python-version", "3.7")]), "python-3.7");
}

#[test]
fn app_whose_version_file_was_ignored_is_not_refused_for_it() {
    let files = |version| [WEB, PYTHON, ("runtime.txt", version)];
    let first = plan_with(&files("python-2.7.18"), &deployed("python-3.11", true), &Map::new()).unwrap();
    assert!(versions(&first) == "python-3.11" && first.choices[0].warning.is_some());
    let later = |version| versions(&plan_with(&files(version), &deployed("python-3.11", false), &first.pins).unwrap());
    assert_eq!([later("python-2.7.18"), later("python-3.9")], ["python-3.11", "python-3.9"]);
    assert_eq!(
        versions(&plan_with(&files("python-3.14"), &deployed("python-3.11", true), &Map::new()).unwrap()),
        "python-3.14"
    );
}

#[test]
fn other_wishes_that_were_ignored_do_not_refuse_a_deployed_app() {
    let old = deployed("nodejs-18", true);
    let next =
        |files: Pairs<'_>, deployed: &Deployed| plan_with(&[&[WEB], files].concat(), deployed, &Map::new()).unwrap();
    assert_eq!(versions(&next(&[RUST, ("rust-toolchain", "nightly")], &old)), "rust-1.96");
    let odd = [NODE, (".nvmrc", "23")];
    assert_eq!(versions(&next(&odd, &old)), "nodejs-23");
    assert_eq!(versions(&next(&odd, &Deployed { lacks_version: true, ..old.clone() })), "nodejs-26");
    assert_eq!(next(&[("package.json", r#"{"engines": {"npm": "6"}}"#)], &old).variables["NODE_TOOL_VERSION"], "");
    let layers = |aptfile, deployed: &Deployed| Layer::join(&next(&[NODE, ("Aptfile", aptfile)], deployed).layers_run);
    assert_eq!([layers("zip", &old), layers(":repo:deb x", &old)], ["run,nodejs-18,run:zip", "run,nodejs-18"]);
    assert_eq!(layers("libicu72", &Deployed { lacks_package: true, ..old.clone() }), "run,nodejs-18");
}

fn web(entries: Pairs<'_>) -> String {
    match planned(entries).unwrap().start.map(|start| start.web) {
        Some(Web::Command(line)) => line,
        Some(Web::Site(site)) => if site.is_single_page { "page" } else { "site" }.to_owned(),
        other => format!("{other:?}"),
    }
}

#[test]
fn python_frameworks_start_as_their_guides_say() {
    let (wsgi, asgi) = ("gunicorn --bind 0.0.0.0:$PORT", "uvicorn --host 0.0.0.0 --port $PORT");
    let manage = "os.environ.setdefault('DJANGO_SETTINGS_MODULE', 'blog.settings')\nimport django";
    let flask = "from flask import Flask\napp = Flask(__name__)\n";
    let cases: [(Pairs<'_>, &str, &str); 12] = [
        (&[("manage.py", manage), ("blog/wsgi.py", ""), ("blog/asgi.py", "")], wsgi, " blog.wsgi:application"),
        (&[("src/manage.py", manage), ("src/blog/wsgi.py", "")], wsgi, " --pythonpath src blog.wsgi:application"),
        (
            &[("manage.py", manage), ("blog/asgi.py", ""), ("requirements.txt", "uvicorn")],
            asgi,
            " blog.asgi:application",
        ),
        (&[("app.py", flask), ("tests/app.py", flask)], wsgi, " app:app"),
        (&[("shop/__init__.py", "import flask\ndef create_app(config=None):")], wsgi, " 'shop:create_app()'"),
        (&[("app/__init__.py", ""), ("app/main.py", "api: FastAPI = FastAPI()")], asgi, " app.main:api"),
        (&[("src/main.py", "app = fastapi.FastAPI()")], asgi, " --app-dir src main:app"),
        (&[("app.py", "async def app(scope, receive, send):"), ("requirements.txt", "uvicorn")], asgi, " app:app"),
        (
            &[("a b;.py", "import streamlit as st")],
            "streamlit run 'a b;.py'",
            " --server.port $PORT --server.address 0.0.0.0 --server.headless true",
        ),
        (
            &[("app.py", &format!("{flask}if __name__ == '__main__':\n  app.run(port=os.environ['PORT'])"))],
            "python app.py",
            "",
        ),
        (&[("main.py", "import http.server")], "python main.py", ""),
        (
            &[("main.py", "import gradio"), ("mock/api.py", flask), ("board.py", "import streamlit")],
            "python main.py",
            "",
        ),
    ];
    for (files, program, rest) in cases {
        assert_eq!(web(&[&[PYTHON], files].concat()), format!("{program}{rest}"));
    }
    assert!(
        web(&[PYTHON, ("manage.py", manage)])
            .starts_with("DJANGO_SETTINGS_MODULE=${DJANGO_SETTINGS_MODULE:-blog.settings} gunicorn")
    );
}

#[test]
fn javascript_frameworks_start_as_their_guides_say() {
    for (packages, start, file, wanted) in [
        ("next", "next start", ("README.md", ""), "npm start"),
        ("next", "next dev", ("README.md", ""), "next start"),
        ("next", "next start", ("next.config.ts", "export default { output: 'export' }"), "site"),
        ("nuxt", "", ("README.md", ""), "node .output/server/index.mjs"),
        ("vite @sveltejs/kit @sveltejs/adapter-auto", "", ("README.md", ""), "node build/index.js"),
        ("@sveltejs/kit @sveltejs/adapter-static", "", ("README.md", ""), "site"),
        ("astro", "astro dev", ("README.md", ""), "site"),
        ("astro @astrojs/node", "", ("README.md", ""), "node dist/server/entry.mjs"),
        (
            "@react-router/dev vite",
            "",
            ("react-router.config.ts", "// ssr: false\nssr: true"),
            "react-router-serve build/server/index.js",
        ),
        ("@react-router/dev vite", "", ("react-router.config.ts", "ssr: false,"), "page"),
        ("@nestjs/core", "nest start", ("README.md", ""), "node dist/main"),
        ("hono tsx", "", ("src/index.ts", ""), "tsx src/index.ts"),
        ("vite", "BROWSER=none vite --host", ("index.html", ""), "page"),
        ("vite express", "", ("server.js", ""), "npm start"),
        ("react-scripts", "react-scripts start", ("README.md", ""), "page"),
        ("express", "", ("index.js", ""), "node index.js"),
        ("express", "bun index.js", ("bun.lock", ""), "bun run start"),
    ] {
        let packages = Map::from_iter(packages.split(' ').map(|name| (name.to_owned(), "1".to_owned())));
        let package =
            serde_json::json!({ "dependencies": packages, "scripts": { "build": "x", "start": start } }).to_string();
        assert_eq!(web(&[("package.json", &package), file]), wanted, "{package}");
    }
}

#[test]
fn rails_laravel_and_spring_boot_are_recognized() {
    let rails = planned(&[RUBY, NODE, ("config/application.rb", "")]).unwrap();
    assert_eq!(
        (rails.buildpacks.join(" "), rails.start.unwrap().source),
        ("nodejs ruby".to_owned(), "Rails".to_owned())
    );
    let assets = ("package.json", r#"{"scripts": {"build": "vite build"}, "devDependencies": {"vite": "1"}}"#);
    let laravel = [("composer.json", "{}"), ("artisan", ""), ("public/index.php", ""), assets];
    assert_eq!(
        (planned(&laravel).unwrap().buildpacks.join(" "), web(&laravel)),
        ("php nodejs".to_owned(), "heroku-php-apache2 public".to_owned())
    );
    assert_eq!(planned(&[("pom.xml", "org.springframework.boot")]).unwrap().start.unwrap().source, "Spring Boot");
    assert_eq!(web(&[("Gemfile", "gem 'puma'"), ("config.ru", "")]), "bundle exec puma -b tcp://0.0.0.0:$PORT");
}

#[test]
fn unused_rules_of_a_php_app_s_server_are_noted() {
    let notes = |more: Pairs<'_>| planned(&[&[("index.php", "")], more].concat()).unwrap().notes.join("\n");
    assert!(notes(&[("nginx.conf", "")]).starts_with("nginx.conf is not used"));
    assert!(notes(&[("docker/apache/site.conf", "")]).contains("heroku-php-apache2 -C FILE"));
    assert!(notes(&[(".htaccess", ""), ("Procfile", "web: heroku-php-nginx")]).starts_with(".htaccess is not used"));
    assert_eq!(notes(&[("nginx.conf", ""), ("Procfile", "web: heroku-php-nginx -C nginx.conf")]), "");
    assert_eq!(notes(&[(".htaccess", ""), ("vendor/a/nginx.conf", "")]), "");
}

#[test]
fn app_without_a_start_command_is_refused_unless_it_has_workers() {
    let server = ("package.json", r#"{"dependencies": {"express": "5"}}"#);
    assert!(
        matches!(planned(&[server, ("index.html", ""), ("server/run.js", "")]), Err(PlanError::NoStart(_))),
        "its sources stay private"
    );
    for mark in [PYTHON, NODE, RUBY] {
        assert!(matches!(planned(&[mark]), Err(PlanError::NoStart(_))), "{mark:?}");
        assert!(planned(&[mark, ("SLIPWAY_START_COMMAND", "serve")]).is_ok());
        assert!(planned(&[mark, ("Procfile", "worker: work")]).is_ok());
    }
    let bot = [PYTHON, ("main.py", ""), ("Procfile", "worker: python main.py")];
    assert!(planned(&bot).unwrap().is_without_web);
    assert!(plan_with(&bot, &deployed("python-3.11", true), &Map::new()).unwrap().start.is_some(), "it serves already");
    let start = ("package.json", r#"{"scripts": {"start": "node web.js"}}"#);
    let is_without_web = |worker| planned(&[start, ("Procfile", worker)]).unwrap().is_without_web;
    assert_eq!(
        ["worker: npm start", "worker: node web.js", "worker: node jobs.js"].map(is_without_web),
        [true, true, false]
    );
}

#[test]
fn layers_follow_the_languages_and_the_packages() {
    let layers = |entries: Pairs<'_>| {
        let plan = planned(entries).unwrap();
        assert!(plan.fits(&plan.with_compilers()) && !plan.fits(&[LayerName::Static.into()]));
        format!("{} / {}", Layer::join(&plan.layers_build), Layer::join(&plan.layers_run))
    };
    assert_eq!(layers(&[WEB, PYTHON, NODE]), "run,python-3.13 / run,python-3.13");
    assert_eq!(layers(&[RUST]), "run,build,rust-1.96 / run");
    assert_eq!(layers(&[("package.json", r#"{"scripts": {"build": "x"}}"#)]), "run,static,nodejs-26 / run,static");
    assert_eq!(layers(&[PYTHON, (".buildpacks", "# first\n./own\n")]), "run,build,python-3.13 / run,python-3.13");
    let apt = [
        GO,
        ("Aptfile", "# video\nFFmpeg, zip # too\n"),
        ("SLIPWAY_LOCALES", "de_DE.UTF-8"),
        ("BUILDPACK_URL", "heroku-community/apt heroku/go"),
    ];
    assert_eq!(layers(&apt), "run,go-1.26,run:ffmpeg:zip:@de_DE / run,run:ffmpeg:zip:@de_DE");
    let php = [
        ("composer.json", r#"{"require": {"ext-gd": "*", "ext-Redis": "*"}}"#),
        ("composer.lock", r#"{"packages": [{"require": {"ext-gmp": "*"}}]}"#),
    ];
    assert!(layers(&php).ends_with("/ run,static,php,php:php-gmp:php-redis"));
    let error = planned(&[GO, ("Aptfile", "zip\nhttps://a.test/b.deb\n")]).unwrap_err().to_string();
    assert!(error.starts_with("Aptfile, line 2") && error.contains("heroku-community/apt"), "{error}");
}

#[test]
fn app_in_a_monorepo_finds_its_workspace_and_its_version() {
    let files = [
        ("package.json", r#"{"packageManager": "pnpm@10.1.0+sha512.0"}"#),
        ("pnpm-workspace.yaml", ""),
        ("pnpm-lock.yaml", ""),
        (".nvmrc", "22"),
        ("apps/api/package.json", "{}"),
        ("apps/api/server.js", ""),
        ("SLIPWAY_APP_DIR", "apps/api"),
    ];
    let plan = planned(&files).unwrap();
    let tool = ["NODE_TOOL", "NODE_TOOL_VERSION", "NODE_LOCK", "NODE_DIR"].map(|name| plan.variables[name].as_str());
    assert_eq!((tool, versions(&plan).as_str()), (["pnpm", "10.1.0", "pnpm-lock.yaml", ""], "nodejs-22"));
}

#[test]
fn undetected_app_is_told_what_was_looked_for_and_what_to_do() {
    let told = |names: &[&str]| planned(&Vec::from_iter(names.iter().map(|name| (*name, "")))).unwrap_err().to_string();
    let message = told(&["README.md", "backend/package.json", "backend/server.js"]);
    for words in ["Node.js      package.json", "found: README.md backend/", "SLIPWAY_APP_DIR=backend"] {
        assert!(message.contains(words), "{message}");
    }
    assert!(told(&["mix.exs"]).contains("looks like Elixir"));
    assert!(told(&[]).contains("the commit contains no files"));
    assert!(told(&["app.py"]).contains("requirements.txt"));
    assert_eq!(Pack::parse("https://github.com/heroku/heroku-buildpack-gradle.git#v30"), Some(Pack::Java));
    assert_eq!(Pack::parse("https://github.com/heroku/heroku-buildpack-apt"), None);
}
