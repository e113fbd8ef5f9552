//! A small app for each framework, without a Procfile. Those of Rails, Laravel and Spring Boot stand in for the framework, whose
//! registry the tests do not reach. The test bed runs Debian's copies of Rails, Laravel and Symfony.

use crate::job::Bench;
use crate::refusals::app;
use crate::root::request;
use crate::static_site::answers;

/// The app is recognized as `framework`, and its page says `it works`.
fn serves(framework: &str, files: &[(&str, &str)]) {
    if !testkit::root::granted(framework) {
        return;
    }
    let bench = Bench::new();
    let outcome = bench.build(app(files).path(), &request(&[]));
    let site = bench.start(&outcome);
    assert!(outcome.told.contains(&format!("  from {framework}")), "{}", outcome.told);
    answers(&site, "/", "", 200, &[if framework == "Streamlit" { "<title>Streamlit" } else { "it works" }]);
}

#[test]
fn root_django_answers() {
    let files = [
        ("requirements.txt", "django==6.0.*"),
        (
            "manage.py",
            "import django.core.management as m, os\n\
             os.environ.setdefault(\"DJANGO_SETTINGS_MODULE\", \"blog.settings\")\n\
             m.execute_from_command_line()",
        ),
        ("blog/settings.py", r#"SECRET_KEY, ROOT_URLCONF, ALLOWED_HOSTS = "x", "blog.urls", ["*"]"#),
        (
            "blog/urls.py",
            "from django import http, urls\n\
             urlpatterns = [urls.path(\"\", lambda _: http.HttpResponse(\"it works\"))]",
        ),
    ];
    serves("Django", &files);
}

#[test]
fn root_flask_answers() {
    let files = [
        ("requirements.txt", "flask==3.*"),
        (
            "app.py",
            "import flask\n\
             app = flask.Flask(__name__)\n\
             app.get(\"/\")(lambda: \"it works\")",
        ),
    ];
    serves("Flask", &files);
}

#[test]
fn root_fastapi_answers() {
    let files = [
        ("pyproject.toml", r#"project = { name = "api", version = "1", dependencies = ["fastapi"] }"#),
        (
            "api/main.py",
            "from fastapi import FastAPI\n\
             app = FastAPI()\n\
             app.get(\"/\")(lambda: \"it works\")",
        ),
    ];
    serves("FastAPI", &files);
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn root_streamlit_answers() {
    let files = [
        ("pyproject.toml", r#"project = { name = "board", version = "1", dependencies = ["streamlit==1.*"] }"#),
        (
            "board.py",
            "import streamlit\n\
             streamlit.write(\"it works\")",
        ),
    ];
    serves("Streamlit", &files);
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn root_next_answers() {
    let files = [
        (
            "package.json",
            r#"{"type": "module", "scripts": {"build": "next build"},
            "dependencies": {"next": "16", "react": "19", "react-dom": "19"}}"#,
        ),
        ("pages/index.js", r#"export default function Page() { return "it works" }"#),
    ];
    serves("Next.js", &files);
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn root_nuxt_answers() {
    let files = [
        (
            "package.json",
            r#"{"type": "module", "scripts": {"build": "nuxt build"},
            "dependencies": {"nuxt": "4"}}"#,
        ),
        ("app/app.vue", "<template><p>it works</p></template>"),
    ];
    serves("Nuxt", &files);
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn root_sveltekit_answers() {
    let files = [
        (
            "package.json",
            r#"{"type": "module", "scripts": {"build": "vite build"},
            "dependencies": {},
            "devDependencies": {"@sveltejs/kit": "2", "@sveltejs/adapter-node": "5", "svelte": "5"}}"#,
        ),
        (
            "svelte.config.js",
            r#"import adapter from "@sveltejs/adapter-node"; export default { kit: { adapter: adapter() } }"#,
        ),
        (
            "vite.config.js",
            r#"import { sveltekit } from "@sveltejs/kit/vite"; export default { plugins: [sveltekit()] }"#,
        ),
        ("src/app.html", "%sveltekit.head%<div>%sveltekit.body%</div>"),
        ("src/routes/+page.svelte", "it works"),
    ];
    serves("SvelteKit", &files);
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn root_astro_answers() {
    let files = [
        (
            "package.json",
            r#"{"type": "module", "scripts": {"build": "astro build", "start": "astro dev"},
            "dependencies": {"astro": "5"}}"#,
        ),
        ("src/pages/index.astro", "<p>it works</p>"),
    ];
    serves("Astro", &files);
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn root_react_router_answers() {
    let files = [
        (
            "package.json",
            r#"{"type": "module", "scripts": {"build": "react-router build"},
            "dependencies": {"react-router": "7", "@react-router/node": "7", "@react-router/serve": "7", "isbot": "5", "react": "19", "react-dom": "19"},
            "devDependencies": {"@react-router/dev": "7", "vite": "7"}}"#,
        ),
        (
            "vite.config.js",
            r#"import { reactRouter } from "@react-router/dev/vite"; export default { plugins: [reactRouter()] }"#,
        ),
        ("app/routes.js", "export default []"),
        ("app/root.jsx", r#"export default function Root() { return "it works" }"#),
    ];
    serves("React Router", &files);
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn root_nestjs_answers() {
    let files = [
        (
            "package.json",
            r#"{"type": "module", "scripts": {"build": "cp -r src dist", "start": "nest start"},
            "dependencies": {"@nestjs/core": "11", "@nestjs/common": "11", "@nestjs/platform-express": "11"}}"#,
        ),
        (
            "src/main.js",
            "import { NestFactory } from \"@nestjs/core\";\n\
             const app = await NestFactory.create(class {});\n\
             app.use((_, response) => response.send(\"it works\"));\n\
             await app.listen(process.env.PORT, process.env.HOST);",
        ),
    ];
    serves("NestJS", &files);
}

#[test]
fn root_hono_on_bun_answers() {
    let files = [
        ("package.json", r#"{"scripts": {"dev": "bun --hot src/index.ts"}, "dependencies": {"hono": "4"}}"#),
        (
            "src/index.ts",
            r#"import { Hono } from "hono"; export default new Hono().get("/", (c) => c.text("it works"))"#,
        ),
    ];
    serves("Hono", &files);
}

#[test]
fn root_deno_answers() {
    let files = [
        ("deno.json", r#"{"imports": {"ms": "npm:ms@2"}} // with a comment"#),
        ("main.ts", r#"import "ms"; export default { fetch: () => new Response("it works") }"#),
    ];
    serves("Deno", &files);
}

#[test]
fn root_laravel_answers() {
    let files = [
        ("composer.json", r#"{"repositories": {"packagist.org": false}}"#),
        ("artisan", ""),
        ("public/index.php", r#"<?php echo "it works";"#),
    ];
    serves("Laravel", &files);
}

#[test]
fn root_symfony_runs_in_production_behind_either_server() {
    if !testkit::root::granted("root_symfony_runs_in_production_behind_either_server") {
        return;
    }
    let bench = Bench::new();
    let composer = r#"{"require": {"symfony/framework-bundle": "*"}, "repositories": {"packagist.org": false,
        "own": {"type": "package", "package": {"name": "symfony/framework-bundle", "version": "7.0", "type": "metapackage"}}},
        "scripts": {"post-install-cmd": "test $APP_ENV = prod"}}"#;
    for procfile in ["", "web: heroku-php-nginx public"] {
        let files = [
            ("composer.json", composer),
            ("config/bundles.php", ""),
            (".env", "APP_ENV=dev\nAPP_SECRET=\n"),
            ("public/index.php", "<?php echo getenv('APP_ENV'), ' at ', $_SERVER['REQUEST_URI'];"),
            ("Procfile", procfile),
        ];
        let outcome = bench.build(app(&files).path(), &request(&[]));
        assert_eq!(outcome.built().default_env["APP_SECRET"].len(), 64);
        answers(&bench.start(&outcome), "/posts/1?a=b", "", 200, &["prod at /posts/1?a=b"]);
    }
}

#[test]
fn root_rails_answers() {
    let files = [
        ("Gemfile", r#"gem "rails", path: "own""#),
        ("config/application.rb", ""),
        (
            "own/rails.gemspec",
            r#"Gem::Specification.new("rails", "1") { it.summary = it.author = "a"; it.bindir = "."; it.executables = ["rails"] }"#,
        ),
        (
            "own/rails",
            "require \"socket\"\n\
             server = TCPServer.new(\"127.0.0.1\", ARGV.last)\n\
             loop { client = server.accept; client.gets(\"\\r\\n\\r\\n\") && client.print(\"HTTP/1.1 200 OK\\r\\n\\r\\nit works\"); client.close }",
        ),
    ];
    serves("Rails", &files);
}

#[test]
fn root_spring_boot_answers() {
    let files = [
        ("build.gradle", r#"plugins { id "org.springframework.boot" }"#),
        ("gradlew", "javac App.java && mkdir -p build/libs && jar cfe build/libs/app.jar App App.class"),
        (
            "App.java",
            r#"class App { public static void main(String[] args) throws Exception {
            var server = com.sun.net.httpserver.HttpServer.create(new java.net.InetSocketAddress("127.0.0.1", Integer.getInteger("server.port")), 0);
            server.createContext("/", call -> { call.sendResponseHeaders(200, 8); call.getResponseBody().write("it works".getBytes()); call.close(); });
            server.start(); } }"#,
        ),
    ];
    serves("Spring Boot", &files);
}

#[test]
fn root_vite_is_served_as_a_single_page_without_its_sources() {
    if !testkit::root::granted("root_vite_is_served_as_a_single_page_without_its_sources") {
        return;
    }
    let bench = Bench::new();
    let package = r#"{"scripts": {"build": "vite build"}, "devDependencies": {"vite": "7"}}"#;
    let outcome = bench.build(app(&[("package.json", package), ("index.html", "it works")]).path(), &request(&[]));
    let site = bench.start(&outcome);
    ["/", "/some/route", "/package.json"].iter().for_each(|path| drop(answers(&site, path, "", 200, &["it works"])));
    assert!(!outcome.slug.path().join("app/node_modules").exists());
}
