//! The first-party buildpacks, and their selection for an app.

use std::fmt;

use types::manifest::Manifest;
use types::stack::Language;
use types::text;

use super::project::{PlanError, Project, string};
use super::start;

/// A first-party buildpack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pack {
    /// Python with pip, uv, Poetry, Pipenv or PDM.
    Python,
    /// Go modules.
    Go,
    /// Rust with Cargo.
    Rust,
    /// Ruby with Bundler.
    Ruby,
    /// Java with Maven or Gradle.
    Java,
    /// PHP with Composer.
    Php,
    /// Node.js with npm, Yarn or pnpm, and Bun.
    Nodejs,
    /// Deno.
    Deno,
    /// Files served as they are.
    Static,
}

impl Pack {
    /// All buildpacks, in detection order. Other languages come before Node.js, because their apps often have a
    /// `package.json` for assets, whereas a Node.js app has none of their files, except Rust's.
    pub const ALL: [Pack; 9] =
        [Pack::Ruby, Pack::Python, Pack::Go, Pack::Java, Pack::Php, Pack::Deno, Pack::Nodejs, Pack::Rust, Pack::Static];

    /// Its name in `.buildpacks`, `BUILDPACK_URL` and directories.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Pack::Python => "python",
            Pack::Go => "go",
            Pack::Rust => "rust",
            Pack::Ruby => "ruby",
            Pack::Java => "java",
            Pack::Php => "php",
            Pack::Nodejs => "nodejs",
            Pack::Deno => "deno",
            Pack::Static => "static",
        }
    }

    /// Its display name.
    #[must_use]
    pub const fn title(self) -> &'static str {
        match self {
            Pack::Python => "Python",
            Pack::Go => "Go",
            Pack::Rust => "Rust",
            Pack::Ruby => "Ruby",
            Pack::Java => "Java",
            Pack::Php => "PHP",
            Pack::Nodejs => "Node.js",
            Pack::Deno => "Deno",
            Pack::Static => "Static site",
        }
    }

    /// The buildpack with this name. Heroku's official buildpacks, by short name or URL, map to ours, because they download programs that
    /// run only on Heroku's stacks.
    #[must_use]
    pub fn parse(text: &str) -> Option<Pack> {
        let prefixes = ["heroku/", "heroku-community/", "slipway/", "https://github.com/heroku/heroku-buildpack-"];
        let short = match prefixes.iter().find_map(|prefix| text.strip_prefix(prefix)) {
            Some(rest) => rest.split('#').next().unwrap_or(rest).trim_end_matches(".git"),
            None => text,
        };
        let short = match short {
            "gradle" | "jvm" | "jvm-common" => "java",
            "bun" => "nodejs",
            other => other,
        };
        Pack::ALL.into_iter().find(|pack| pack.as_str().eq_ignore_ascii_case(short))
    }

    /// The top-level files that select this buildpack; one is enough.
    #[must_use]
    pub const fn marks(self) -> &'static [&'static str] {
        match self {
            Pack::Python => &["requirements.txt", "Pipfile", "pyproject.toml", "setup.py"],
            Pack::Go => &["go.mod"],
            Pack::Rust => &["Cargo.toml"],
            Pack::Ruby => &["Gemfile"],
            Pack::Java => &["pom.xml", "gradlew", "build.gradle", "build.gradle.kts"],
            Pack::Php => &["composer.json", "index.php"],
            Pack::Nodejs => &["package.json"],
            Pack::Deno => &["deno.json", "deno.jsonc", "deno.lock"],
            Pack::Static => &["Staticfile", "static.json", ".static", "index.html", "public/index.html"],
        }
    }

    /// Whether the app's files select this buildpack.
    #[must_use]
    pub fn matches(self, project: &Project<'_>) -> bool {
        let is_marked = project.first(self.marks()).is_some();
        match self {
            // A package for several runtimes has both files; its lock file decides.
            Pack::Deno if project.has("package.json") => {
                project.has("deno.lock") && project.first(&NODE_LOCKS).is_none()
            }
            // Sites and programs in other languages have these files too, for Deno's formatter.
            Pack::Deno if is_marked => {
                start::deno_entry(project).is_some()
                    || start::deno_settings(project).pointer("/tasks/start").is_some()
                    || (project.has("Procfile") && project.first(&["Cargo.toml", "index.html"]).is_none())
            }
            Pack::Deno => ["Deno.", "\"npm:", "\"jsr:", "'npm:", "'jsr:"]
                .iter()
                .any(|sign| project.source("main.ts").contains(sign)),
            _ => is_marked,
        }
    }

    /// The language of its runtime layer.
    #[must_use]
    pub const fn language(self) -> Option<Language> {
        match self {
            Pack::Python => Some(Language::Python),
            Pack::Go => Some(Language::Go),
            Pack::Rust => Some(Language::Rust),
            Pack::Ruby => Some(Language::Ruby),
            Pack::Java => Some(Language::Java),
            Pack::Nodejs => Some(Language::Nodejs),
            Pack::Deno => Some(Language::Deno),
            Pack::Php | Pack::Static => None,
        }
    }
}

/// The lock files of JavaScript package managers, in order of precedence.
pub const NODE_LOCKS: [&str; 6] =
    ["npm-shrinkwrap.json", "package-lock.json", "yarn.lock", "pnpm-lock.yaml", "bun.lock", "bun.lockb"];

/// The buildpacks of an app, in order: those that it names, or else the detected ones.
///
/// # Errors
/// If none matches; the error lists the expected files, the files found and a hint.
pub fn choose(project: &Project<'_>, manifest: &Manifest) -> Result<Vec<String>, PlanError> {
    let named = named(project, manifest)?;
    if !named.is_empty() {
        return Ok(named);
    }
    let Some(pack) =
        Pack::ALL.into_iter().find(|pack| pack.matches(project)).or(project.has("main.go").then_some(Pack::Go))
    else {
        return Err(PlanError::Undetected(Undetected::of(&Vec::from_iter(project.names())).to_string()));
    };
    // Rails and Laravel have Node.js compile their assets.
    let has_assets = match pack {
        Pack::Ruby => project.has("config/application.rb") && project.has("package.json"),
        Pack::Php => project.has("artisan") && string(&project.json("package.json")?, "/scripts/build").is_some(),
        _ => false,
    };
    let packs = match pack {
        // Laravel's stylesheets import from Composer's packages.
        Pack::Php if has_assets => vec![pack, Pack::Nodejs],
        _ if has_assets => vec![Pack::Nodejs, pack],
        _ => vec![pack],
    };
    Ok(packs.into_iter().map(|pack| pack.as_str().to_owned()).collect())
}

/// The buildpacks that the app names.
///
/// # Errors
/// If `.buildpacks` cannot be read.
pub fn named(project: &Project<'_>, manifest: &Manifest) -> Result<Vec<String>, PlanError> {
    // All that the multi buildpack does is to run those of `.buildpacks`.
    let is_multi = |url: &str| url.trim_end_matches(".git").ends_with("/heroku-buildpack-multi");
    let urls = project.setting("BUILDPACK_URL").unwrap_or_default().split_whitespace().filter(|url| !is_multi(url));
    let mut named: Vec<String> = urls.map(str::to_owned).collect();
    if named.is_empty() {
        named.extend(project.lines(".buildpacks")?.iter().map(|(_, line)| text::unquote(line).to_owned()));
    }
    if named.is_empty() {
        named.extend(manifest.buildpacks.iter().map(|one| one.url.clone()));
    }
    Ok(named)
}

/// No buildpack matches the app.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Undetected {
    /// A few of the file names in the app's root directory.
    pub found: Vec<String>,
    /// The number of further names that are not listed.
    pub more: usize,
    /// The likely cause.
    pub hint: Option<String>,
}

/// How many names a message lists.
const FOUND_MAX: usize = 12;

/// Files that tell a language without a first-party buildpack.
const FOREIGN: [(&str, &str); 3] = [("project.clj", "Clojure"), ("mix.exs", "Elixir"), ("build.sbt", "Scala")];

impl Undetected {
    /// The message for an app with these files.
    #[must_use]
    pub fn of(names: &[&str]) -> Undetected {
        let mut top: Vec<String> = Vec::new();
        for name in names.iter().copied().filter(|name| !name.is_empty()) {
            let entry = name.split_once('/').map_or_else(|| name.to_string(), |(folder, _)| format!("{folder}/"));
            if !top.contains(&entry) {
                top.push(entry);
            }
            if top.len() > 10 * FOUND_MAX {
                break;
            }
        }
        top.sort();
        let more = top.len().saturating_sub(FOUND_MAX);
        top.truncate(FOUND_MAX);
        Undetected { hint: hint(names), found: top, more }
    }
}

fn hint(names: &[&str]) -> Option<String> {
    if names.iter().all(|name| name.is_empty()) {
        return Some("the commit contains no files: did you `git add` them?".to_string());
    }
    if let Some((mark, language)) = FOREIGN.iter().find(|(mark, _)| names.contains(mark)) {
        return Some(format!(
            "{mark} looks like {language}, which has no built-in buildpack: set one with \
             `slipway env set BUILDPACK_URL=<git or .tgz URL, or a directory like ./buildpack>`"
        ));
    }
    for pack in Pack::ALL.into_iter().filter(|pack| *pack != Pack::Static) {
        for name in names {
            if let Some((folder, file)) = name.rsplit_once('/')
                && pack.marks().contains(&file)
                && !folder.contains("node_modules")
            {
                return Some(format!(
                    "{name} is not in the repository root: set the app's directory with \
                     `slipway env set SLIPWAY_APP_DIR={folder}`, and push again"
                ));
            }
        }
    }
    if names.contains(&"Dockerfile") {
        return Some("to build the Dockerfile instead: slipway env set SLIPWAY_BUILDER=dockerfile".to_string());
    }
    if let Some(path) = names.iter().find(|name| name.contains("Dockerfile")) {
        let path = types::process::quoted(&[path]);
        return Some(format!("to build a Dockerfile instead: slipway env set SLIPWAY_DOCKERFILE={path}"));
    }
    if names.iter().any(|name| name.ends_with(".py")) {
        return Some("Python files were found: add a requirements.txt (it may be empty)".to_string());
    }
    if names.iter().any(|name| name.ends_with(".go")) {
        return Some("Go files were found: run `go mod init` and commit go.mod".to_string());
    }
    if names.iter().any(|name| name.ends_with(".js")) {
        return Some("JavaScript files were found: run `npm init -y` and commit package.json".to_string());
    }
    None
}

impl fmt::Display for Undetected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "no buildpack matches this app")?;
        writeln!(f, "searched the repository root for:")?;
        for pack in Pack::ALL {
            writeln!(f, "  {:<12} {}", pack.title(), pack.marks().join(" or "))?;
        }
        writeln!(f, "  {:<12} .buildpacks, or the config variable BUILDPACK_URL", "your own")?;
        if self.found.is_empty() {
            write!(f, "found: nothing")?;
        } else {
            write!(f, "found: {}", self.found.join(" "))?;
        }
        if self.more > 0 {
            write!(f, " and {} more", self.more)?;
        }
        if let Some(hint) = &self.hint {
            write!(f, "\nhint: {hint}")?;
        }
        Ok(())
    }
}
