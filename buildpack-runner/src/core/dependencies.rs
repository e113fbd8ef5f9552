//! The dependencies that an app's files list, as far as they can be read without the language's own tools.

use std::collections::BTreeSet;

use serde_json::Value;

use super::pack::Pack;
use super::project::Project;

/// Requirements files that are followed through `-r`. The limit also ends a cycle.
const REQUIREMENTS_FILES_MAX: usize = 30;

/// A dependency of a Python app.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Requirement {
    /// The name, in the normal form of PEP 503.
    pub name: String,
    /// The version, if exactly one is allowed.
    pub version: Option<String>,
}

impl Requirement {
    fn new(name: &str, version: Option<&str>) -> Requirement {
        let is_exact = |text: &&str| !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '.');
        let version = version.map(|text| text.trim_start_matches('=')).filter(is_exact).map(str::to_owned);
        Requirement { name: name.to_ascii_lowercase().replace(['_', '.'], "-"), version }
    }

    /// Parse `name[extra] == version; marker`. An option, a path or a URL gives nothing.
    fn parse(line: &str) -> Option<Requirement> {
        let (line, marker) = line.split_once(';').unwrap_or((line, ""));
        let line = line.trim();
        let end = line.find(|c: char| !c.is_ascii_alphanumeric() && !"._-".contains(c)).unwrap_or(line.len());
        let (name, rest) = line.split_at(end);
        let is_name = name.starts_with(|c: char| c.is_ascii_alphanumeric()) && !rest.starts_with([':', '/', '+']);
        // A line with such a marker is for an older Python.
        let exact = rest.split_once("==").filter(|_| !marker.contains("version <"));
        is_name.then(|| Requirement::new(name, exact.and_then(|(_, version)| version.split_whitespace().next())))
    }
}

fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn keys(value: &Value) -> impl Iterator<Item = &str> {
    value.as_object().into_iter().flatten().map(|(name, _)| name.as_str())
}

/// The dependencies in the file that a Python app is installed from.
#[must_use]
pub fn python(project: &Project<'_>) -> Vec<Requirement> {
    let files = ["requirements.txt", "uv.lock", "poetry.lock", "pdm.lock", "Pipfile.lock", "Pipfile", "pyproject.toml"];
    let toml = |file| project.toml(file).unwrap_or_default();
    match project.first(&files) {
        Some("requirements.txt") => requirements_files(project),
        Some("Pipfile.lock") => {
            let lock = project.json("Pipfile.lock").unwrap_or_default();
            let packages = lock["default"].as_object().into_iter().flatten();
            packages.map(|(name, package)| Requirement::new(name, package["version"].as_str())).collect()
        }
        Some("Pipfile") => keys(&toml("Pipfile")["packages"]).map(|name| Requirement::new(name, None)).collect(),
        Some("pyproject.toml") | None => {
            let (settings, script) = (toml("pyproject.toml"), project.source("setup.py"));
            let listed = items(&settings["project"]["dependencies"]).filter_map(Value::as_str);
            let of_script = script.split_once("install_requires").map_or("", |(_, rest)| rest);
            let of_script = of_script.split(['"', '\'']).skip(1).step_by(2);
            let all = listed.chain(keys(&settings["tool"]["poetry"]["dependencies"])).chain(of_script);
            all.filter_map(Requirement::parse).collect()
        }
        Some(lock) => {
            // Packages from directories and repositories, such as the app itself, are in no index.
            let is_local = |package: &&Value| {
                keys(&package["source"])
                    .any(|kind| ["editable", "virtual", "directory", "git", "reference"].contains(&kind))
            };
            items(&toml(lock)["package"])
                .filter(|package| !is_local(package))
                .filter_map(|package| Some(Requirement::new(package["name"].as_str()?, package["version"].as_str())))
                .collect()
        }
    }
}

fn requirements_files(project: &Project<'_>) -> Vec<Requirement> {
    let mut files = vec!["requirements.txt".to_owned()];
    let mut found = Vec::new();
    for _ in 0..REQUIREMENTS_FILES_MAX {
        let Some(file) = files.pop() else { break };
        for (_, line) in project.lines(&file).unwrap_or_default() {
            let Some(other) = line.strip_prefix("--requirement").or(line.strip_prefix("-r")) else {
                found.extend(Requirement::parse(&line));
                continue;
            };
            let other = types::text::unquote(other.trim_start_matches(['=', ' ', '\t']));
            files.push(types::process::normal_path(&format!("{file}/../{other}"))[1..].to_owned());
        }
    }
    found
}

/// The names of an app's dependencies in one language, in lower case. A lock file adds the indirect ones.
#[must_use]
pub fn names(project: &Project<'_>, pack: Pack) -> BTreeSet<String> {
    let json = |file| project.json(file).unwrap_or_default();
    let all: Vec<String> = match pack {
        Pack::Python => python(project).into_iter().map(|requirement| requirement.name).collect(),
        Pack::Ruby => {
            let (lock, gemfile) = (project.source("Gemfile.lock"), project.source("Gemfile"));
            let locked = lock.lines().filter_map(|line| line.strip_prefix("    ")?.split(' ').next());
            let declared =
                gemfile.lines().filter_map(|line| line.trim_start().strip_prefix("gem")?.split(['"', '\'']).nth(1));
            locked.chain(declared).map(str::to_owned).collect()
        }
        Pack::Php => {
            let (own, lock) = (json("composer.json"), json("composer.lock"));
            let locked = items(&lock["packages"]).filter_map(|package| package["name"].as_str());
            keys(&own["require"]).chain(locked).map(str::to_owned).collect()
        }
        Pack::Nodejs => keys(&json("package.json")["dependencies"]).map(str::to_owned).collect(),
        Pack::Go => project.source("go.mod").split_whitespace().map(str::to_owned).collect(),
        Pack::Rust => {
            let lock = project.source("Cargo.lock");
            lock.lines().filter_map(|line| line.strip_prefix("name = ")).map(|name| name.replace('"', "")).collect()
        }
        Pack::Java | Pack::Deno | Pack::Static => Vec::new(),
    };
    all.iter().map(|name| name.to_ascii_lowercase()).collect()
}
