//! Decisions about previews: their names, their settings, the config that they inherit, and their end.

use alloc::borrow::ToOwned;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use stdx::IntoTree as _;
use types::app::{App, Map, Port, ProcessSpec, Release};
use types::preview::{Preview, PreviewSettings};
use types::process::Overrides;
use types::stack::{APP_DIR_SETTING, BUILD_CONTEXT, BUILD_TARGET, BUILDER, DOCKERFILE, NO_PROCFILE};
use types::{AppName, ProcessType};

use crate::build_variables::{affects_build, is_instruction, may_hold_secret};
use crate::validate::{self, Invalid};

/// The most that an app's `max` can be. Each preview takes about 30 rows of the store.
pub const PREVIEWS_MAX: u32 = 100;

/// The longest time limit: a year.
const LIFETIME_S_MAX: u32 = 366 * 24 * 3_600;

/// Inherited variables, and the length of a command. Each preview has a copy of the settings.
const INHERITED_MAX: usize = 200;
const COMMAND_BYTES_MAX: usize = 2_000;

/// The length of a branch's name, as for any ref that is pushed.
const BRANCH_BYTES_MAX: usize = 200;

/// The automatic certificates that previews get in a week. Let's Encrypt allows 50 new names, which all apps share.
pub const CERTIFICATES_PER_WEEK_MAX: usize = 20;
const WEEK_MS: u64 = 7 * 24 * 3_600 * 1_000;

/// The variables that choose how the source is built and started. Every preview gets them, since none holds a command or a URL.
const BUILD_SETTINGS: [&str; 15] = [
    types::compose::ENVIRONMENT,
    "COMPOSE_FILE",
    "COMPOSE_PROFILES",
    APP_DIR_SETTING,
    BUILDER,
    DOCKERFILE,
    BUILD_CONTEXT,
    BUILD_TARGET,
    NO_PROCFILE,
    "SLIPWAY_LOCALES",
    "SLIPWAY_NO_WEB",
    "SLIPWAY_PACKAGES",
    "SLIPWAY_SIGTERM",
    "SLIPWAY_STACK",
    "SLIPWAY_START_TIMEOUT",
];

/// Whether a variable says how the source is built and started.
pub(crate) fn is_setting(name: &str) -> bool {
    BUILD_SETTINGS.contains(&name) || is_instruction(name)
}

/// A name for a preview: the parent's name, the branch in lower case, and a hash that keeps branches apart. Each `attempt` gives
/// another hash.
#[must_use]
pub fn name(parent: &App, branch: &str, pull_request: Option<u64>, attempt: u32) -> AppName {
    let label = pull_request.map_or_else(|| branch.to_ascii_lowercase(), |number| format!("pr-{number}"));
    let text = format!("{:.20}-{label}", parent.name.as_str());
    let words = text.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let start = format!("{:.34}", Vec::from_iter(words).join("-"));
    let key = pull_request.map_or_else(|| format!("branch {branch}"), |number| format!("pull request {number}"));
    let hash = stdx::Rng::new(stdx::hash(format!("{} {key} {attempt}", parent.id).bytes())).below(1 << 20);
    AppName::parse(&format!("{}-{hash:05x}", start.trim_end_matches('-')))
        .expect("the parent's name starts with a letter")
}

/// The name of the app of a service, in the preview of a project whose own app is `group`.
#[must_use]
pub fn service_name(group: &App, service: &str) -> AppName {
    let start = group.name.as_str().rsplit_once('-').map_or("", |(start, _)| start);
    let text = format!("{start:.21}-{:.12}", service.to_ascii_lowercase());
    let words = text.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let hash = stdx::Rng::new(stdx::hash(format!("{} {service}", group.name).bytes())).below(1 << 20);
    AppName::parse(&format!("{}-{hash:05x}", Vec::from_iter(words).join("-")))
        .expect("the group's name starts with a letter")
}

/// The variables that previews inherit, each with the parent's variable that has its value.
fn marked(settings: &PreviewSettings) -> impl Iterator<Item = (&str, &str)> {
    settings.inherit.iter().map(|entry| entry.split_once('=').unwrap_or((entry, entry)))
}

/// Validates the name of a branch.
///
/// # Errors
/// If it is empty, too long, or has a control character.
pub fn check_branch(branch: &str) -> Result<(), Invalid> {
    match (1..=BRANCH_BYTES_MAX).contains(&branch.len()) && !branch.contains(char::is_control) {
        true => Ok(()),
        false => Err(Invalid::new("branch", format!("must be one line of 1 to {BRANCH_BYTES_MAX} bytes"))),
    }
}

/// Validates an app's settings.
///
/// # Errors
/// Names the first invalid field.
pub fn check(settings: &PreviewSettings) -> Result<(), Invalid> {
    validate::idle("idle_s", settings.idle_s)?;
    if !(1..=PREVIEWS_MAX).contains(&settings.max) {
        return Err(Invalid::new("max", format!("must be from 1 to {PREVIEWS_MAX}")));
    }
    if !(1..=LIFETIME_S_MAX).contains(&settings.lifetime_s) {
        return Err(Invalid::new("lifetime_s", "must be from one second to a year"));
    }
    if settings.inherit.len() > INHERITED_MAX {
        return Err(Invalid::new("inherit", format!("may name at most {INHERITED_MAX} variables")));
    }
    let names = marked(settings).flat_map(|(name, source)| [name, source]);
    validate::env("inherit", &names.map(|name| (name.into(), String::new())).into_map())?;
    if settings.references.len() > INHERITED_MAX {
        return Err(Invalid::new("references", format!("may name at most {INHERITED_MAX} variables")));
    }
    validate::env("references", &settings.references.keys().map(|name| (name.clone(), String::new())).into_map())?;
    for (field, command) in [("scrub", &settings.scrub), ("seed", &settings.seed)] {
        if command.len() > COMMAND_BYTES_MAX || command.contains('\0') {
            return Err(Invalid::new(field, format!("must be text of at most {COMMAND_BYTES_MAX} bytes")));
        }
    }
    Ok(())
}

/// The settings of a new preview. Code from a fork or a bot gets no variables and no data.
#[must_use]
pub fn settings_of(parent: &PreviewSettings, is_untrusted: bool) -> PreviewSettings {
    match is_untrusted {
        true => PreviewSettings {
            inherit: [].into(),
            references: [].into(),
            source: None,
            scrub: String::new(),
            ..parent.clone()
        },
        false => parent.clone(),
    }
}

/// The settings of an existing preview after those of its parent have changed.
#[must_use]
pub fn follow(own: &PreviewSettings, parent: &PreviewSettings) -> PreviewSettings {
    let PreviewSettings { inherit, references, source, scrub, domain, .. } = own.clone();
    PreviewSettings { inherit, references, source, scrub, domain, ..parent.clone() }
}

/// The variables that a preview inherits from `parent`, with notes on those that it does not get although they are marked or
/// affect the build. `resources` has the variables of the parent's resources, which would lead to its data.
#[must_use]
pub fn inherited(settings: &PreviewSettings, is_untrusted: bool, parent: &Map, resources: &Map) -> (Map, Vec<String>) {
    let is_wanted = |name: &String| {
        settings.inherit.contains(name)
            || BUILD_SETTINGS.contains(&name.as_str())
            || (is_instruction(name) && !is_untrusted && !may_hold_secret(&parent[name], parent))
    };
    let passwords = Vec::from_iter(resources.values().filter_map(|value| types::secret::password(value)));
    let servers = resources.values().filter_map(|url| url.rsplit_once('@')?.1.split([':', '/']).next());
    let servers = Vec::from_iter(servers.filter(|server| server.ends_with(".internal")));
    let mut env = Map::new();
    let mut notes = Vec::new();
    let renamed = marked(settings).filter(|(name, source)| name != source);
    let renamed = renamed.filter_map(|(name, source)| Some((name, parent.get(source)?)));
    for (name, value) in
        parent.iter().filter(|(name, _)| is_wanted(name)).map(|(name, value)| (name.as_str(), value)).chain(renamed)
    {
        if resources.contains_key(name)
            || passwords.iter().any(|password| !password.is_empty() && value.contains(password))
            || servers.iter().any(|server| value.contains(server))
        {
            notes.push(format!("{name} is not inherited, because it leads to a resource of the parent"));
        } else {
            env.insert(name.into(), value.clone());
        }
    }
    let unset = marked(settings).map(|(_, source)| source).filter(|name| !parent.contains_key(*name));
    notes.extend(unset.map(|name| format!("{name} is not inherited, because the parent does not have it")));
    let is_given = |name: &String| is_wanted(name) || env.contains_key(name) || settings.references.contains_key(name);
    let lacking = parent.keys().filter(|name| affects_build(name) && !is_given(name) && !resources.contains_key(*name));
    notes.extend(note_on_build(settings, is_untrusted, &Vec::from_iter(lacking.map(String::as_str))));
    (env, notes)
}

fn note_on_build(settings: &PreviewSettings, is_untrusted: bool, lacking: &[&str]) -> Option<String> {
    let lacking = Some(&lacking[..lacking.len().min(INHERITED_MAX)]).filter(|names| !names.is_empty())?;
    let start = format!("it is built without the parent's {}", lacking.join(", "));
    if is_untrusted {
        return Some(format!("{start}, because its code is from a fork or a bot"));
    }
    // The flag replaces the whole list.
    let all = Vec::from_iter(settings.inherit.iter().map(String::as_str).chain(lacking.iter().copied())).join(",");
    Some(format!(
        "{start}, which may be secret or specific to the parent; `slipway previews on --inherit {all}` passes them to new previews"
    ))
}

/// The variables for a preview's copy of a resource: the copy's own, and every variable of `app` that repeats a URL of the original.
#[must_use]
pub fn with_aliases(app: &Map, original: &Map, copy: &Map) -> Map {
    let alias = |(name, value): (&String, &String)| {
        let (url, _) = original.iter().find(|(name, url)| name.ends_with("_URL") && *url == value)?;
        Some((name.clone(), copy.get(url)?.clone()))
    };
    app.iter().filter_map(alias).chain(copy.clone()).into_map()
}

/// The process types of a new preview: those of its parent, with one job of each that runs, and without variables or host ports.
/// Commands that were set by hand may have a secret, and are left out for `is_untrusted` code.
#[must_use]
pub fn processes(
    parent: &App,
    release: &Release,
    counts: &BTreeMap<ProcessType, u32>,
    is_untrusted: bool,
) -> BTreeMap<ProcessType, ProcessSpec> {
    let copy = |(kind, spec): (&ProcessType, &ProcessSpec)| {
        let runs = counts.get(kind).is_some_and(|count| *count > 0) || parent.wake.contains_key(kind);
        let spec = ProcessSpec {
            initial_count: runs.then_some(1),
            env: Map::new(),
            ports: spec.ports.iter().map(|port| Port { host_port: None, ..port.clone() }).collect(),
            service: None,
            overrides: if is_untrusted { Overrides::default() } else { spec.overrides.clone() },
            args: if is_untrusted { Vec::new() } else { spec.args.clone() },
            omni: false,
            container: None,
            ..spec.clone()
        };
        (kind.clone(), spec)
    };
    release.processes.iter().map(copy).into_map()
}

/// The reason why a preview must end now, if there is one. `is_connected` is whether its parent has a connected repository.
#[must_use]
pub fn reason_to_end(preview: &Preview, parent: Option<&App>, is_connected: bool, now_ms: u64) -> Option<&'static str> {
    match parent {
        None => Some("its parent was deleted"),
        Some(parent) if parent.previews.is_none() => Some("previews were turned off"),
        Some(_) if preview.pull_request.is_some() && !is_connected => Some("the repository was disconnected"),
        Some(_) => (now_ms >= preview.expires_ms()).then_some("its time limit has passed"),
    }
}

/// Takes one of the week's automatic certificates. `ledger` has the times of those taken; the result is its next text.
#[must_use]
pub fn take_certificate(ledger: &str, now_ms: u64) -> Option<String> {
    let is_recent = |time: &&str| time.parse::<u64>().is_ok_and(|time| now_ms.saturating_sub(time) < WEEK_MS);
    let mut times = Vec::from_iter(ledger.split(' ').filter(is_recent).map(ToOwned::to_owned));
    times.push(format!("{now_ms}"));
    (times.len() <= CERTIFICATES_PER_WEEK_MAX).then(|| times.join(" "))
}

#[cfg(test)]
mod tests;
