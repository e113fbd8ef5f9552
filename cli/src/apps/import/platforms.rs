//! The settings in the exports of Heroku, Dokku and Flynn, and a list of those that cannot be imported.

use std::collections::BTreeMap;

use api::controller::NewRoute;
use appspec::settings_json;
use serde_json::Value;
use types::app::Map;
use types::manifest::Cron;
use types::text::{content_lines, uncommented};
use types::{ApiError, ProcessType, dotenv};

use super::files::{Files, unreadable};

#[cfg(test)]
mod tests;

/// The memory of Heroku's dyno types.
const DYNO_MEMORY: [(&str, &str); 8] = [
    ("eco", "512M"),
    ("basic", "512M"),
    ("standard-1x", "512M"),
    ("standard-2x", "1G"),
    ("performance-m", "2.5G"),
    ("performance-l", "14G"),
    ("private-s", "1G"),
    ("private-m", "2.5G"),
];

/// An app of another platform.
#[derive(Debug, Default)]
pub(super) struct Foreign {
    pub(super) name: Option<String>,
    pub(super) env: Map,
    pub(super) counts: BTreeMap<String, u32>,
    pub(super) routes: Vec<NewRoute>,
    pub(super) cron: Vec<Cron>,
    /// Settings that are not imported, each with an alternative.
    pub(super) left: Vec<String>,
}

impl Foreign {
    /// Move the settings that this platform would refuse to the list.
    pub(super) fn without_unusable(mut self) -> Foreign {
        for (name, _) in self.env.extract_if(.., |name, _| !dotenv::is_name(name)) {
            let other = name.replace(|c: char| !c.is_ascii_alphanumeric(), "_").to_ascii_uppercase();
            self.left
                .push(format!("the variable {name}: names have only letters, digits and _; the app may take {other}"));
        }
        for (kind, count) in self.counts.extract_if(.., |kind, _| ProcessType::parse(kind).is_err()) {
            self.left.push(format!("the count {kind}={count}: that is not a valid process type"));
        }
        self.cron.retain(|task| {
            let refused = calendar::timetable::check(&task.schedule).err();
            let note =
                |why| format!("the schedule {:?} of {:?}: {why}; see `slipway task set`", task.schedule, task.command);
            self.left.extend(refused.as_ref().map(note));
            refused.is_none()
        });
        self
    }

    /// Read `config.json`, and `buildpacks.txt` as one more variable.
    fn of_config(files: &Files) -> Result<Foreign, ApiError> {
        let env = settings_json::parse(files.text("config.json")).and_then(settings_json::typed);
        let mut app = Foreign { env: env.map_err(|why| unreadable("config.json", why))?, ..Foreign::default() };
        let mut buildpacks = Vec::new();
        for word in files.text("buildpacks.txt").split_whitespace().filter(|word| word.contains('/')) {
            if word.contains(':') || word.starts_with("heroku/") || word.starts_with("heroku-community/") {
                buildpacks.push(word);
            } else {
                app.left.push(format!("the buildpack {word} of Heroku's registry: add its git URL to BUILDPACK_URL"));
            }
        }
        app.env.extend((!buildpacks.is_empty()).then(|| ("BUILDPACK_URL".to_owned(), buildpacks.join(" "))));
        Ok(app)
    }

    fn add_route(&mut self, domain: &str) {
        self.routes.push(NewRoute { domain: domain.to_owned(), ..NewRoute::default() });
    }
}

pub(super) fn heroku(files: &Files) -> Result<Foreign, ApiError> {
    let mut app = Foreign::of_config(files)?;
    for (number, line) in content_lines(files.text("scale.txt")) {
        // `web=2:Standard-1X worker=1:Eco`
        for word in uncommented(line).split_whitespace() {
            let (count, size) = word.split_once(':').unwrap_or((word, ""));
            let Some((kind, Ok(count))) = count.split_once('=').map(|(kind, count)| (kind, count.parse())) else {
                app.left.push(format!("scale.txt, line {number}: it is not TYPE=COUNT:SIZE"));
                break;
            };
            app.counts.insert(kind.to_owned(), count);
            if count > 0 && !size.is_empty() {
                let known = DYNO_MEMORY.iter().find(|(name, _)| name.eq_ignore_ascii_case(size));
                let memory = known.map_or("SIZE", |(_, memory)| memory);
                app.left.push(format!(
                    "the size {size} of {kind}; after the first push: slipway process set {kind} memory={memory}"
                ));
            }
        }
    }
    let domains: Vec<Value> = files.json("domains.json", "")?;
    app.name = domains.first().and_then(|domain| domain["app"]["name"].as_str()).map(str::to_owned);
    let custom = domains.iter().filter(|domain| domain["kind"] == "custom");
    custom.filter_map(|domain| domain["hostname"].as_str()).for_each(|domain| app.add_route(domain));
    let mut zone = "";
    for (number, line) in content_lines(files.text("crontab")) {
        match line.split_once('=').map(|(name, value)| (name.trim(), types::text::unquote(value.trim()))) {
            Some(("CRON_TZ", name)) => zone = name,
            Some((name, _)) if dotenv::is_name(name) => {
                app.left.push(format!("crontab, line {number}: the variable {name}"))
            }
            _ => match cron(line, zone) {
                Some(task) => app.cron.push(task),
                None => app.left.push(format!("crontab, line {number}: it is not a schedule and a command")),
            },
        }
    }
    Ok(app)
}

fn cron(line: &str, zone: &str) -> Option<Cron> {
    let fields = if line.starts_with('@') { 1 } else { 5 };
    let command = (0..fields).try_fold(line, |rest, _| Some(rest.split_once(char::is_whitespace)?.1.trim_start()))?;
    let schedule = Vec::from_iter(line.split_whitespace().take(fields).chain([zone])).join(" ");
    Some(Cron { schedule: schedule.trim_end().to_owned(), command: command.to_owned(), maintenance: false })
}

pub(super) fn dokku(files: &Files) -> Result<Foreign, ApiError> {
    let mut app = Foreign::of_config(files)?;
    // The URL of a second linked service has a name such as `DOKKU_POSTGRES_AQUA_URL`.
    app.env.retain(|name, _| (!name.starts_with("DOKKU_") || name.ends_with("_URL")) && name != "GIT_REV");
    let after = |name, label| files.text(name).lines().find_map(|line| Some(line.split_once::<&str>(label)?.1.trim()));
    app.name = after("scale.txt", "Scaling for").map(str::to_owned);
    let is_heading = |line: &str| line.starts_with(['-', '=']) || line.starts_with("proctype:");
    for (number, line) in content_lines(files.text("scale.txt")).filter(|(_, line)| !is_heading(line)) {
        // `web:  2`
        match uncommented(line).split_once(':').map(|(kind, count)| (kind.trim(), count.trim().parse())) {
            Some((kind, Ok(count))) => drop(app.counts.insert(kind.to_owned(), count)),
            _ => app.left.push(format!("scale.txt, line {number}: it is not TYPE: COUNT")),
        }
    }
    match after("domains.txt", "Domains app vhosts:") {
        Some(domains) => domains.split_whitespace().for_each(|domain| app.add_route(domain)),
        None if files.text("domains.txt").trim().is_empty() => {}
        None => app.left.push("domains.txt: it is not the output of `dokku domains:report`".to_owned()),
    }
    app.cron = files.json("cron.json", "")?;
    let suspended = app.cron.iter().filter(|task| task.maintenance);
    app.left.extend(
        suspended.map(|task| {
            format!("the schedule of {:?}, which is suspended: its task runs only on request", task.command)
        }),
    );
    Ok(app)
}

pub(super) fn flynn(files: &Files) -> Result<Foreign, ApiError> {
    let name: Option<String> = files.json("app.json", "/name")?;
    let mut app = Foreign {
        name: Some(name.ok_or_else(|| unreadable("app.json", "it is not there"))?),
        env: files.json("release.json", "/env")?,
        counts: files.json("formation.json", "/processes")?,
        routes: files.json("routes.json", "")?,
        ..Foreign::default()
    };
    app.env.retain(|name, _| !name.starts_with("FLYNN_") && name != "SLUG_URL");
    // A path needs the route of its domain.
    app.routes.sort_by_key(|route| route.path.len());
    let dumps = files.0.keys().filter(|name| name.ends_with(".dump"));
    app.left.extend(dumps.map(|name| format!("the database in {name}")));
    let processes: BTreeMap<String, Value> = files.json("release.json", "/processes")?;
    for (kind, process) in processes {
        let limits = flynn_limits(&process["resources"]);
        if !limits.is_empty() {
            app.left.push(format!(
                "the limits of {kind}; after the first push: slipway process set {kind} {}",
                limits.join(" ")
            ));
        }
        for name in process["env"].as_object().into_iter().flat_map(|env| env.keys()) {
            app.left.push(format!(
                "the variable {name} of {kind}; after the first push: slipway env set --type {kind} {name}=-"
            ));
        }
    }
    Ok(app)
}

/// Flynn's limits as the arguments of `process set`.
fn flynn_limits(resources: &Value) -> Vec<String> {
    let limit = |name: &str| resources[name]["limit"].as_u64();
    let limits = [
        limit("memory").map(|bytes| format!("memory={}", types::units::format_limit(bytes))),
        limit("cpu").map(|milli| format!("cpu={milli}m")),
        limit("max_procs").map(|count| format!("processes={count}")),
        limit("max_fd").map(|count| format!("files={count}")),
        limit("temp_disk").map(|bytes| format!("disk={}", types::units::format_limit(bytes))),
    ];
    limits.into_iter().flatten().collect()
}
