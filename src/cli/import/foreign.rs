//! An app out of what another platform exports: variables, counts, domains, schedules. Its code comes with the first push, as slugs of
//! other stacks do not run here; counts and schedules wait for that in the app's metadata.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use api::controller::{self as endpoints, NewApp, NewRelease, NewRoute};
use clap::Subcommand;
use serde::de::DeserializeOwned;
use serde_json::Value;
use types::app::Map;
use types::manifest::{Cron, Formation, META_IMPORTED, Manifest};
use types::{ApiError, Fault};

use crate::cli::Context;
use crate::term::{self, Format};

/// What is read of one file.
const FILE_BYTES_MAX: u64 = 4 << 20;

#[derive(Debug, Subcommand)]
pub(super) enum Platform {
    /// From a folder with config.json, and perhaps scale.txt, domains.json, buildpacks.txt and crontab
    Heroku {
        /// The folder
        path: PathBuf,
    },
    /// From a folder with config.json, and perhaps scale.txt, domains.txt, buildpacks.txt and cron.json
    Dokku {
        /// The folder
        path: PathBuf,
    },
    /// From the file of `flynn export`
    Flynn {
        /// The file
        path: PathBuf,
    },
}

/// What was read.
#[derive(Debug, Default)]
struct Foreign {
    name: Option<String>,
    env: Map,
    counts: BTreeMap<String, u32>,
    routes: Vec<NewRoute>,
    cron: Vec<Cron>,
    /// What does not come along.
    left: Vec<String>,
}

/// The texts of an export, by name.
struct Files(Map);

fn unreadable(name: &str, why: impl std::fmt::Display) -> ApiError {
    Fault::Validation
        .error(format!("{name} of the export cannot be read: {why}"))
        .hint("docs/moving.md has the commands that write it")
}

impl Files {
    fn of_folder(path: &Path) -> Result<Files> {
        let mut files = Map::new();
        for name in
            ["config.json", "scale.txt", "domains.json", "domains.txt", "buildpacks.txt", "cron.json", "crontab"]
        {
            match File::open(path.join(name)).and_then(|file| std::io::read_to_string(file.take(FILE_BYTES_MAX))) {
                Err(error) if error.kind() == std::io::ErrorKind::NotFound && name != "config.json" => {}
                text => files.extend([(name.to_owned(), text.map_err(|error| unreadable(name, error))?)]),
            }
        }
        Ok(Files(files))
    }

    fn of_tar(path: &Path) -> Result<Files> {
        let mut archive = tar::Archive::new(File::open(path).with_context(|| format!("read {}", path.display()))?);
        let mut files = Map::new();
        for entry in archive.entries()? {
            let entry = entry.map_err(|_| unreadable("the file", "it is no whole tar"))?;
            let name = entry.path()?.file_name().unwrap_or_default().to_string_lossy().into_owned();
            let wanted = if ["app.json", "routes.json", "release.json", "formation.json"].contains(&name.as_str()) {
                FILE_BYTES_MAX
            } else {
                0
            };
            files.insert(name, std::io::read_to_string(entry.take(wanted))?);
        }
        Ok(Files(files))
    }

    fn text(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    /// What stands at `pointer` in a file of JSON; the default if either is absent.
    fn json<T: DeserializeOwned + Default>(&self, name: &str, pointer: &str) -> Result<T, ApiError> {
        let whole: Value = serde_json::from_str(self.0.get(name).map_or("null", String::as_str))
            .map_err(|error| unreadable(name, error))?;
        let part = whole.pointer(pointer).filter(|part| !part.is_null());
        part.map_or_else(|| Ok(T::default()), |part| T::deserialize(part).map_err(|error| unreadable(name, error)))
    }

    /// `config.json`, with `buildpacks.txt` as one more variable.
    fn env(&self) -> Result<Map, ApiError> {
        let mut env: Map = self.json("config.json", "")?;
        let buildpacks: Vec<&str> =
            self.text("buildpacks.txt").split_whitespace().filter(|word| word.contains('/')).collect();
        env.extend((!buildpacks.is_empty()).then(|| ("BUILDPACK_URL".to_owned(), buildpacks.join(" "))));
        Ok(env)
    }
}

fn route(domain: &str) -> NewRoute {
    NewRoute { domain: domain.to_owned(), ..NewRoute::default() }
}

fn heroku(files: &Files) -> Result<Foreign, ApiError> {
    // `web=2:Standard-1X`
    let count = |word: &str| {
        word.split(':').next()?.split_once('=').and_then(|(kind, count)| Some((kind.to_owned(), count.parse().ok()?)))
    };
    let domains: Vec<Value> = files.json("domains.json", "")?;
    let crontab =
        files.text("crontab").lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    Ok(Foreign {
        name: domains.first().and_then(|domain| domain["app"]["name"].as_str()).map(str::to_owned),
        env: files.env()?,
        counts: files.text("scale.txt").split_whitespace().filter_map(count).collect(),
        routes: domains
            .iter()
            .filter(|domain| domain["kind"] == "custom")
            .filter_map(|domain| domain["hostname"].as_str())
            .map(route)
            .collect(),
        cron: crontab
            .map(|line| cron(line).ok_or_else(|| unreadable("crontab", format!("{line:?} has no command"))))
            .collect::<Result<_, _>>()?,
        left: Vec::new(),
    })
}

fn cron(line: &str) -> Option<Cron> {
    let fields = if line.starts_with('@') { 1 } else { 5 };
    let command = (0..fields).try_fold(line, |rest, _| Some(rest.split_once(char::is_whitespace)?.1.trim_start()))?;
    Some(Cron {
        schedule: Vec::from_iter(line.split_whitespace().take(fields)).join(" "),
        command: command.to_owned(),
        maintenance: false,
    })
}

fn dokku(files: &Files) -> Result<Foreign, ApiError> {
    // `web:  2`
    let count = |line: &str| {
        line.split_once(':').and_then(|(kind, count)| Some((kind.trim().to_owned(), count.trim().parse().ok()?)))
    };
    let after = |name, label| files.text(name).lines().find_map(|line| Some(line.split_once::<&str>(label)?.1.trim()));
    let mut env = files.env()?;
    env.retain(|name, _| !name.starts_with("DOKKU_") && name != "GIT_REV");
    Ok(Foreign {
        name: after("scale.txt", "Scaling for").map(str::to_owned),
        env,
        counts: files.text("scale.txt").lines().filter_map(count).collect(),
        routes: after("domains.txt", "Domains app vhosts:").unwrap_or_default().split_whitespace().map(route).collect(),
        cron: files.json("cron.json", "")?,
        left: Vec::new(),
    })
}

fn flynn(files: &Files) -> Result<Foreign, ApiError> {
    let name: Option<String> = files.json("app.json", "/name")?;
    let name = Some(name.ok_or_else(|| unreadable("app.json", "it is not there"))?);
    let mut env: Map = files.json("release.json", "/env")?;
    env.retain(|name, _| !name.starts_with("FLYNN_") && name != "SLUG_URL");
    let mut routes: Vec<NewRoute> = files.json("routes.json", "")?;
    // A path needs the route of its domain.
    routes.sort_by_key(|route| route.path.len());
    let left = files
        .0
        .keys()
        .filter(|name| name.ends_with(".dump"))
        .map(|name| format!("the database in {}", os::text::plain(name)))
        .collect();
    Ok(Foreign { name, env, counts: files.json("formation.json", "/processes")?, routes, cron: Vec::new(), left })
}

pub(super) fn import(context: &Context, platform: &Platform, name: Option<&str>, variables: Map) -> Result<()> {
    let Foreign { name: old, mut env, counts, routes, cron, mut left } = match platform {
        Platform::Heroku { path } => heroku(&Files::of_folder(path)?)?,
        Platform::Dokku { path } => dokku(&Files::of_folder(path)?)?,
        Platform::Flynn { path } => flynn(&Files::of_tar(path)?)?,
    };
    cron.iter()
        .try_for_each(|one| api::timetable::check(&one.schedule).map_err(|why| unreadable("a schedule", why)))?;
    let name = name
        .or(old.as_deref())
        .ok_or_else(|| Fault::Validation.error("the export does not name the app").hint("give --name"))?;
    env.retain(|name, _| name != "PORT");
    env.extend(variables);
    let told = format!("{} variables, {} counts, {} tasks", env.len(), counts.len(), cron.len());
    let elsewhere = env.keys().filter(|name| ["DATABASE_URL", "REDIS_URL"].contains(&name.as_str()));
    left.extend(elsewhere.map(|name| format!("what {name} leads to; the variable is as it was")));
    let formation = counts.into_iter().map(|(kind, count)| (kind, Formation { quantity: Some(count) })).collect();
    let meta =
        [(META_IMPORTED.to_owned(), serde_json::to_string(&Manifest { formation, cron, ..Manifest::default() })?)];

    let controller = context.controller()?;
    let app = controller.call(
        &endpoints::APP_CREATE,
        &[],
        &NewApp { name: Some(name.to_owned()), meta: Some(meta.into()), ..NewApp::default() },
    )?;
    let id = [app.id.as_str()];
    let release = NewRelease {
        app_id: app.id.to_string(),
        env,
        description: "import".to_owned(),
        deploy: true,
        ..NewRelease::default()
    };
    // Half an app is in the way of the next try.
    controller
        .call(&endpoints::RELEASE_CREATE, &[], &release)
        .inspect_err(|_| drop(controller.call(&endpoints::APP_DELETE, &id, &())))?;
    for mut route in routes {
        if let Some(kind) = old.as_ref().and_then(|old| route.service.strip_prefix(&format!("{old}-"))) {
            route.service = format!("{name}-{kind}");
        }
        if let Err(error) = controller.call(&endpoints::ROUTE_CREATE, &id, &route) {
            left.push(format!("the route {}{}: {}", route.domain, route.path, ApiError::from(error)));
        }
    }
    left.iter().for_each(|what| term::note(&format!("not imported: {what}")));
    match context.format {
        Format::Json => term::json(&app)?,
        Format::Table => term::out(&format!(
            "Imported {name}: {told}, {} routes",
            controller.call(&endpoints::ROUTES, &id, &())?.len()
        )),
    }
    term::note(&format!("next, in the app's repository: slipway remote {name} && git push slipway main"));
    Ok(())
}
