//! The values of a project's variables: stored secrets, and references to services.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use types::ApiError;
use types::app::Map;
use types::compose::{ComposeProject, ComposeService, ProjectVariable, SecretFormat, reference};

use super::state::{Cluster, Member};
use crate::limits::ENV_VALUE_BYTES_MAX;
use crate::validate;
use types::project::Reuse;

/// The value of a variable that a step of the plan will create. It may be part of a URL, and is compared with others.
fn planned(name: &str) -> String {
    format!("planned-{name}")
}

const LENGTH: u32 = 32;
const LENGTHS: core::ops::RangeInclusive<u32> = 4..=1_024;

/// The most variables of a project, and the longest chain of references between them.
const VARIABLES_MAX: usize = 500;
const DEPTH_MAX: usize = 8;

/// The bytes that references may add to one text, and to all texts of a project.
const TEXT_BYTES_MAX: usize = 2 * ENV_VALUE_BYTES_MAX;
const BYTES_MAX: usize = 16 << 20;

/// A change to the release of the project's own app.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Secrets {
    /// Variables to set.
    pub values: Map,
    /// Variables to remove.
    pub removed: BTreeSet<String>,
    /// Variables to generate, each with its form and length.
    pub generated: BTreeMap<String, (SecretFormat, u32)>,
    /// The release's metadata, if it changes.
    pub meta: Option<Map>,
}

/// A project whose references are replaced with their values.
#[derive(Default)]
pub(super) struct Resolved {
    pub(super) project: ComposeProject,
    pub(super) secrets: Secrets,
    /// The change of a rollback, which waits until all services have gone back.
    pub(super) rolled_back: Secrets,
    /// The variables that somebody must set.
    pub(super) missing: Vec<String>,
    /// The variables that each service uses.
    pub(super) used: BTreeMap<String, BTreeSet<String>>,
    /// The secrets that each service has in a command.
    pub(super) exposed: BTreeMap<String, BTreeSet<String>>,
}

pub(super) fn is_secret(variable: &ProjectVariable) -> bool {
    variable.generate.is_some() || variable.stored || !variable.command.is_empty()
}

/// Whether a text of the file has one of the project's variables.
pub(super) fn has_reference(project: &ComposeProject, text: &str) -> bool {
    project.variables.keys().any(|name| text.contains(&reference(name)))
}

/// Whether a project needs an app of its own.
#[must_use]
pub fn needs_home(project: &ComposeProject) -> bool {
    project.variables.values().any(is_secret) || project.previews.is_some() || !project.revision.is_empty()
}

fn check(name: &str, variable: &ProjectVariable, project: &ComposeProject) -> Result<(), ApiError> {
    let invalid = |rule: &str| Err(ApiError::invalid(&format!("x-slipway.variables.{name:.80}"), rule));
    let services = [&variable.url, &variable.host, &variable.service];
    let origins = [variable.generate.is_some(), variable.stored, !variable.command.is_empty()];
    let options = [
        (variable.length.is_some(), variable.generate.is_some(), "has a `length`, which needs `generate`"),
        (variable.default.is_some(), variable.stored, "has a `default`, which needs `stored`"),
        (variable.variable.is_some(), variable.service.is_some(), "has a `variable`, which needs `service`"),
    ];
    if origins.into_iter().chain(services.map(Option::is_some)).filter(|is_set| *is_set).count() != 1 {
        return invalid("needs exactly one of generate, stored, command, url, host and service");
    }
    if let Some((.., rule)) = options.into_iter().find(|(is_set, is_allowed, _)| *is_set && !is_allowed) {
        return invalid(rule);
    }
    if variable.length.is_some_and(|length| !LENGTHS.contains(&length)) {
        return invalid(&format!("must have a length from {} to {}", LENGTHS.start(), LENGTHS.end()));
    }
    let is_unknown =
        |service: &&String| !project.services.contains_key(*service) && !project.disabled.contains(*service);
    match services.into_iter().flatten().find(is_unknown) {
        Some(unknown) => invalid(&format!("names {unknown:.80}, which is not a service of the project")),
        None => Ok(validate::env("x-slipway.variables", &[(name.into(), String::new())].into())?),
    }
}

struct Resolver<'a> {
    project: &'a ComposeProject,
    cluster: &'a Cluster,
    values: Map,
    bytes: usize,
}

impl Resolver<'_> {
    /// Replace the references in a text. `used` gets their names.
    fn expand(&mut self, text: &str, depth: usize, used: &mut BTreeSet<String>) -> Result<String, ApiError> {
        let (mut result, mut rest) = (String::new(), text);
        while let Some((before, after)) = rest.split_once("${{") {
            result.push_str(before);
            let end = after.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(after.len());
            let name = &after[..end];
            let Some(after) = after[end..].strip_prefix("}}").filter(|_| self.project.variables.contains_key(name))
            else {
                result.push_str("${{");
                rest = after;
                continue;
            };
            let value = self.value(name, depth)?;
            self.bytes += value.len();
            if result.len() + value.len() > text.len() + TEXT_BYTES_MAX || self.bytes > BYTES_MAX {
                return Err(ApiError::invalid(&reference(name), "makes the project's variables too large"));
            }
            result.push_str(&value);
            used.insert(name.into());
            rest = after;
        }
        Ok(result + rest)
    }

    fn value(&mut self, name: &str, depth: usize) -> Result<String, ApiError> {
        if let Some(value) = self.values.get(name) {
            return Ok(value.clone());
        }
        let invalid = |rule: String| ApiError::invalid(&format!("x-slipway.variables.{name}"), &rule);
        let variable = &self.project.variables[name];
        let value = if let Some(service) = variable.url.as_ref().or(variable.host.as_ref()) {
            let url = self.cluster.urls.get(service).ok_or_else(|| {
                invalid(format!("needs the URL of {service}, which has none"))
                    .hint("give that service an HTTP port or a route")
            })?;
            let host = url.split(['/', ':']).nth(3).unwrap_or_default();
            if variable.url.is_some() { url.clone() } else { host.into() }
        } else {
            let (service, wanted) =
                (variable.service.as_deref().unwrap_or_default(), variable.variable.as_deref().unwrap_or(name));
            let lacks = || invalid(format!("needs the variable {wanted:.80} of {service}, which does not have it"));
            let spec = self.project.services.get(service).ok_or_else(lacks)?;
            let member = self.cluster.members.get(service);
            let is_managed = spec.settings.managed.is_some() || self.project.managed.contains(service);
            let of_resources =
                member.into_iter().flat_map(|member| &member.resources).find_map(|one| one.env.get(wanted));
            let of_release = || member?.release.as_ref()?.env.get(wanted);
            let is_coming = member.map_or(0, |member| member.resources.len()) < spec.settings.datastores.len();
            match (of_resources, spec.environment.get(wanted)) {
                (Some(value), _) => value.clone(),
                _ if member.and_then(Member::database).is_some() => return Err(lacks()),
                _ if is_managed => planned(name),
                (None, Some(_)) if depth >= DEPTH_MAX => return Err(invalid("refers to itself".into())),
                (None, Some(text)) => self.expand(text, depth + 1, &mut BTreeSet::new())?,
                (None, None) => of_release().cloned().or(is_coming.then(|| planned(name))).ok_or_else(lacks)?,
            }
        };
        self.values.insert(name.into(), value.clone());
        Ok(value)
    }
}

/// The services whose variables a service uses.
pub(super) fn sources<'a>(resolved: &'a Resolved, service: &str) -> impl Iterator<Item = &'a String> {
    resolved
        .used
        .get(service)
        .into_iter()
        .flatten()
        .filter_map(|name| resolved.project.variables[name].service.as_ref())
}

/// The other services whose URLs or variables a service uses, separated by spaces.
pub(super) fn references(resolved: &Resolved, service: &str) -> String {
    let used = resolved.used.get(service).into_iter().flatten().map(|name| &resolved.project.variables[name]);
    let others = used.flat_map(|one| [&one.url, &one.host, &one.service]).flatten().map(String::as_str);
    Vec::from_iter(BTreeSet::from_iter(others.filter(|other| *other != service))).join(" ")
}

/// The variables of the project's own app after a rollback. One that had its default in the revision is unset again.
pub(super) fn rolled_back(request: &ComposeProject, stored: &Map) -> Map {
    let mut values = stored.clone();
    for (name, variable) in request.variables.iter().filter(|(_, variable)| variable.generate.is_none()) {
        match request.values.get(name) {
            Some(value) => drop(values.insert(name.clone(), value.clone())),
            None if variable.default.is_some() => drop(values.remove(name)),
            None => {}
        }
    }
    values
}

pub(super) fn resolve(project: &ComposeProject, cluster: &Cluster) -> Result<Resolved, ApiError> {
    if project.variables.len() > VARIABLES_MAX {
        return Err(ApiError::invalid("x-slipway.variables", &format!("has more than {VARIABLES_MAX} entries")));
    }
    let mut resolved = Resolved { project: project.clone(), ..Resolved::default() };
    let mut resolver = Resolver { project, cluster, values: Map::new(), bytes: 0 };
    let home = cluster.home().and_then(|home| home.release.as_ref());
    let mut stored = home.map(|release| release.env.clone()).unwrap_or_default();
    if let Some(Reuse::Rollback(_)) = project.reuses {
        let wanted = rolled_back(project, &stored);
        let back = &mut resolved.rolled_back;
        back.removed = stored.keys().filter(|name| !wanted.contains_key(*name)).cloned().collect();
        back.values.clone_from(&wanted);
        back.values.retain(|name, value| stored.get(name) != Some(value));
        stored = wanted;
    }
    for (name, variable) in &project.variables {
        check(name, variable, project)?;
        let known = stored.get(name);
        let given = if variable.command.is_empty() { None } else { project.values.get(name) };
        let (is_deferred, given) = (given.is_some_and(String::is_empty), given.filter(|value| !value.is_empty()));
        resolved
            .secrets
            .values
            .extend(given.filter(|given| known != Some(given)).map(|value| (name.clone(), value.clone())));
        let value = match (given.or(known).or(variable.default.as_ref()), variable.generate) {
            _ if !is_secret(variable) => continue,
            (Some(value), _) => value.clone(),
            (None, Some(format)) => {
                resolved.secrets.generated.insert(name.clone(), (format, variable.length.unwrap_or(LENGTH)));
                planned(name)
            }
            (None, None) if is_deferred => planned(name),
            (None, None) => {
                resolved.missing.push(name.clone());
                String::new()
            }
        };
        resolver.values.insert(name.clone(), value);
    }
    for (service, spec) in resolved.project.services.iter_mut().filter(|_| !project.variables.is_empty()) {
        let mut used = [BTreeSet::new(), BTreeSet::new()];
        for (texts, used) in ComposeService::texts(spec).into_iter().zip(&mut used) {
            for text in texts {
                *text = resolver.expand(text, 0, used)?;
            }
        }
        let [sealed, mut plain] = used;
        resolved.used.insert(service.clone(), &sealed | &plain);
        plain.retain(|name| project.variables[name].url.is_none() && project.variables[name].host.is_none());
        resolved.exposed.insert(service.clone(), plain);
    }
    resolved.missing.retain(|name| resolved.used.values().any(|used| used.contains(name)));
    Ok(resolved)
}

/// The variables that a preview must generate, each with its form and length.
#[must_use]
pub fn generated(file: &ComposeProject) -> BTreeMap<&String, (SecretFormat, u32)> {
    let form = |variable: &ProjectVariable| Some((variable.generate?, variable.length.unwrap_or(LENGTH)));
    file.variables.iter().filter_map(|(name, variable)| Some((name, form(variable)?))).collect()
}

/// The variables that a deployed file gives a service in a preview, whose own app has `values` and whose services have `urls`. One that
/// refers to a datastore is left out.
#[must_use]
pub fn preview_environment(file: &ComposeProject, service: &str, values: &Map, urls: Map) -> Map {
    let mut project = file.clone();
    for (name, spec) in &mut project.services {
        spec.environment = file.preview_environments.get(name).cloned().unwrap_or_default();
        (spec.settings.managed, spec.settings.datastores) = (None, Vec::new());
    }
    project.variables.retain(|_, variable| {
        let other = variable.service.as_ref().and_then(|other| file.services.get(other));
        other.is_none_or(|spec| spec.settings.managed.is_none())
    });
    let inherited =
        file.previews.iter().flat_map(|previews| &previews.inherit).filter_map(|entry| entry.split('=').next());
    for name in inherited {
        project
            .variables
            .entry(name.into())
            .or_insert_with(|| ProjectVariable { stored: true, ..ProjectVariable::default() });
    }
    let cluster = Cluster { urls, ..Cluster::default() };
    let mut resolver = Resolver { project: &project, cluster: &cluster, values: Map::new(), bytes: 0 };
    for (name, variable) in project.variables.iter().filter(|(_, variable)| is_secret(variable)) {
        resolver
            .values
            .insert(name.clone(), values.get(name).or(variable.default.as_ref()).cloned().unwrap_or_default());
    }
    let mut environment = Map::new();
    for (name, text) in file.preview_environments.get(service).into_iter().flatten() {
        if let Ok(value) = resolver.expand(text, 0, &mut BTreeSet::new())
            && !has_reference(file, &value)
        {
            environment.insert(name.clone(), value);
        }
    }
    environment
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn scrub_gets_the_values_of_the_preview_and_none_of_the_project() {
        let file: ComposeProject = from_value(json!({
            "services": { "web": { "environment": { "BUCKET": "live" } }, "db": { "settings": { "managed": {} } } },
            "variables": {
                "KEY": { "generate": "hex" }, "PAY": { "stored": true }, "URL": { "url": "web" },
                "DB": { "service": "db", "variable": "DATABASE_URL" }, "SAME": { "service": "web", "variable": "BUCKET" },
            },
            "values": { "PAY": "live" },
            "previews": { "inherit": ["MAIL=MAIL_TEST"] },
            "preview_environments": { "web": {
                "BUCKET": "test", "KEY": "${{KEY}}", "PAY": "${{PAY}}", "URL": "${{URL}}/x", "DB": "${{DB}}", "MAIL": "${{MAIL}}", "SAME": "${{SAME}}",
            } },
        }))
        .unwrap();
        let values = from_value(json!({ "KEY": "new", "MAIL": "test" })).unwrap();
        let found = preview_environment(&file, "web", &values, from_value(json!({ "web": "http://try" })).unwrap());
        assert_eq!(
            json!(found),
            json!({ "BUCKET": "test", "KEY": "new", "PAY": "", "URL": "http://try/x", "MAIL": "test", "SAME": "test" })
        );
    }
}
