//! The default start command of an app whose Procfile has none, following its framework's deployment guide.

use super::pack::Pack;
use super::project::{PlanError, Project, has_word, quoted, string};

pub mod javascript;
pub mod python;

/// How `web` is served.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Web {
    /// By this command.
    Command(String),
    /// By nginx, from the files that the build writes.
    Site(Site),
    /// By a build product, which the buildpack's `bin/release` names.
    Built,
}

/// The output of a build that is served as a static site.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Site {
    /// Whether the site is a single-page app, whose client-side router handles unknown paths.
    pub is_single_page: bool,
    /// Whether the pages are the app's own files, which no build writes.
    pub is_source: bool,
}

/// The default start command for `web`, and the reason for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Start {
    /// The command or site that serves.
    pub web: Web,
    /// The framework or the file that it comes from.
    pub source: String,
    /// The file or script that the command runs, if only its name suggests that it is a web server.
    pub guess: Option<String>,
}

impl Start {
    pub(super) fn new(web: Web, source: impl Into<String>) -> Start {
        Start { web, source: source.into(), guess: None }
    }

    pub(super) fn command(command: impl Into<String>, source: impl Into<String>) -> Start {
        Start::new(Web::Command(command.into()), source)
    }

    pub(super) fn guessed(self, from: &str) -> Start {
        Start { guess: Some(from.to_owned()), ..self }
    }
}

/// Detect the default start command of an app in this buildpack's language.
///
/// # Errors
/// If a file that decides it cannot be read.
pub fn detect(project: &Project<'_>, pack: Pack) -> Result<Option<Start>, PlanError> {
    Ok(match pack {
        Pack::Python => python::detect(project),
        Pack::Nodejs => javascript::detect(project)?,
        Pack::Deno => deno(project),
        Pack::Ruby => ruby(project),
        Pack::Php => Some(php(project)),
        Pack::Java => {
            let build = ["pom.xml", "build.gradle", "build.gradle.kts"].map(|file| project.source(file)).concat();
            Some(Start::new(
                Web::Built,
                if build.contains("springframework.boot") { "Spring Boot" } else { "the build's only jar" },
            ))
        }
        Pack::Go | Pack::Rust => Some(Start::new(Web::Built, "the build's only program")),
        Pack::Static => Some(Start::new(Web::Built, "a static site")),
    })
}

fn ruby(project: &Project<'_>) -> Option<Start> {
    // Gems in a group, which are indented or name it, may not be installed.
    let gemfile = project.source("Gemfile");
    let gems: String = gemfile
        .lines()
        .filter(|line| line.starts_with("gem") && !line.contains("group"))
        .map(|line| types::text::uncommented(line).to_owned() + "\n")
        .collect();
    if project.has("config/application.rb") {
        return Some(Start::command("bundle exec rails server -b 0.0.0.0 -p $PORT", "Rails"));
    }
    if project.has("config.ru") {
        // Since Rack 3, rackup is a gem of its own.
        let server = if has_word(&gems, "puma") { "puma -b tcp://0.0.0.0:$PORT" } else { "rackup -o 0.0.0.0 -p $PORT" };
        return Some(Start::command(format!("bundle exec {server}"), "Rack, config.ru"));
    }
    let file = project.first(&["app.rb", "server.rb", "main.rb", "web.rb"]).filter(|_| has_word(&gems, "sinatra"))?;
    Some(Start::command(format!("bundle exec ruby {file} -o 0.0.0.0 -p $PORT"), format!("Sinatra, {file}")))
}

fn php(project: &Project<'_>) -> Start {
    if project.has("artisan") && project.has("public/index.php") {
        return Start::command("heroku-php-apache2 public", "Laravel");
    }
    match [("index.php", "."), ("public/index.php", "public"), ("web/index.php", "web")]
        .iter()
        .find(|(file, _)| project.has(file))
    {
        Some((file, root)) => Start::command(format!("heroku-php-apache2 {root}"), *file),
        None => Start::command("heroku-php-apache2", "PHP"),
    }
}

/// Deno's settings, which may have comments.
#[must_use]
pub fn deno_settings(project: &Project<'_>) -> serde_json::Value {
    let text = project.first(&["deno.json", "deno.jsonc"]).map(|file| project.source(file));
    text.and_then(|text| appspec::settings_json::parse(&text).ok()).unwrap_or_default()
}

/// The entry module of a Deno app.
#[must_use]
pub fn deno_entry(project: &Project<'_>) -> Option<&'static str> {
    project.first(&[
        "main.ts",
        "main.tsx",
        "main.js",
        "server.ts",
        "index.ts",
        "app.ts",
        "mod.ts",
        "src/main.ts",
        "src/index.ts",
    ])
}

fn deno(project: &Project<'_>) -> Option<Start> {
    let package = project.json("package.json").unwrap_or_default();
    if deno_settings(project).pointer("/tasks/start").is_some() || string(&package, "/scripts/start").is_some() {
        return Some(Start::command("deno task start", "the start task").guessed("deno task start"));
    }
    let file = deno_entry(project)?;
    let text = project.source(file);
    let command = match text.contains("export default") && !text.contains("Deno.serve") {
        true => format!("deno serve --allow-all --port $PORT {}", quoted(file)),
        false => format!("deno run --allow-all {}", quoted(file)),
    };
    Some(Start::command(command, format!("Deno, {file}")).guessed(file))
}
