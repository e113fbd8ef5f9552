//! Differences between releases, and the origin of variables.

use std::collections::BTreeMap;

use api::controller::{Changes, Difference, Variable};
use api::objects::RELEASES;
use rpc_server::serve::Call;
use serde_json::Value;
use types::app::{App, Map, Release};
use types::secret::HIDDEN;
use types::{ApiError, ProcessType};

use crate::records::secrets::{self, Visibility, visibility};
use crate::records::state::Controller;
use crate::records::{audit, releases};

/// The fields that differ in every release.
const OF_ITS_OWN: [&str; 6] = ["id", "app_id", "version", "description", "created_at", "created_by"];

/// Whether the caller requested values and may see them.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Values {
    Shown,
    Hidden,
}

fn flatten(prefix: &str, value: &Value, into: &mut BTreeMap<String, String>) {
    let below = |name: &str| if prefix.is_empty() { name.to_owned() } else { format!("{prefix}.{name}") };
    match value {
        Value::Object(fields) => fields.iter().for_each(|(name, value)| flatten(&below(name), value, into)),
        Value::Array(items) if items.iter().any(Value::is_object) => {
            items.iter().enumerate().for_each(|(at, item)| flatten(&format!("{prefix}[{at}]"), item, into));
        }
        Value::Array(items) => {
            let words: Vec<String> =
                items.iter().map(|item| item.as_str().map_or_else(|| item.to_string(), str::to_owned)).collect();
            if !words.is_empty() {
                into.insert(prefix.to_owned(), words.join(" "));
            }
        }
        Value::Null => {}
        Value::String(text) => drop(into.insert(prefix.to_owned(), text.clone())),
        other => drop(into.insert(prefix.to_owned(), other.to_string())),
    }
}

fn fields(release: &Release) -> BTreeMap<String, String> {
    let mut found = BTreeMap::new();
    if let Ok(Value::Object(mut all)) = serde_json::to_value(release) {
        OF_ITS_OWN.iter().for_each(|name| drop(all.remove(*name)));
        flatten("", &Value::Object(all), &mut found);
    }
    found
}

/// The differences of two releases whose environments are open.
pub(crate) fn between(old: Option<&Release>, new: &Release, values: Values) -> Changes {
    let (before, after) = (old.map(fields).unwrap_or_default(), fields(new));
    let is_value = |what: &str| what.starts_with("env.") || what.split('.').nth(2) == Some("env");
    let shown = |what: &str, value: Option<&String>| {
        value.map(|value| if values == Values::Hidden && is_value(what) { HIDDEN.to_owned() } else { value.clone() })
    };
    let mut names: Vec<&String> =
        before.keys().chain(after.keys().filter(|name| !before.contains_key(*name))).collect();
    names.sort();
    let differences = names.into_iter().filter(|what| before.get(*what) != after.get(*what)).map(|what| Difference {
        what: what.clone(),
        before: shown(what, before.get(what)),
        after: shown(what, after.get(what)),
    });
    Changes { from: old.map(|old| old.version), to: new.version, differences: differences.collect() }
}

pub(crate) fn changes(controller: &Controller, call: &Call) -> Result<Changes, ApiError> {
    let app = controller.app(call.param(0))?.value;
    let named = |name: &str| call.query(name).filter(|text| !text.is_empty());
    let new = match (named("to"), &app.release) {
        (Some(text), _) => controller.release_of(&app, text)?.value,
        (None, Some(id)) => controller.release(id.as_str())?.value,
        (None, None) => return Err(ApiError::not_found("release of app", app.name.as_str())),
    };
    let old = match named("from") {
        Some(text) => Some(controller.release_of(&app, text)?.value),
        // The one before it, as far as it is kept.
        None => releases::find(&controller.store, &app, |one| one.version < new.version)?,
    };
    let old = old.map(|old| secrets::open(controller, old)).transpose()?;
    let values = match call.flag("values") && visibility(call, &app) == Visibility::Values {
        true => {
            audit::read(controller, call, &app.id, "the changed variables");
            Values::Shown
        }
        false => Values::Hidden,
    };
    Ok(between(old.as_ref(), &secrets::open(controller, new)?, values))
}

/// One place of a release where a variable may stand.
fn environment<'a>(release: &'a Release, process_type: Option<&ProcessType>) -> Option<&'a Map> {
    match process_type {
        None => Some(&release.env),
        Some(one) => release.processes.get(one).map(|spec| &spec.env),
    }
}

pub(crate) fn variables(controller: &Controller, call: &Call) -> Result<Vec<Variable>, ApiError> {
    let app: App = controller.app(call.param(0))?.value;
    let Some(current) = &app.release else { return Ok(Vec::new()) };
    let now = controller.release(current.as_str())?.value;
    let set_in = |release: &Release, place: Option<&ProcessType>, name: &String| Variable {
        name: name.clone(),
        process_type: place.cloned(),
        file: now.files.get(name).cloned(),
        since: release.version,
        set_at: release.created_at.clone(),
        set_by: release.created_by.clone(),
    };
    let places = std::iter::once(None).chain(now.processes.keys().map(Some));
    let of_place = |place| environment(&now, place).into_iter().flatten().map(move |(name, text)| (place, name, text));
    let mut open = Vec::from_iter(places.flat_map(of_place).enumerate());
    let mut variables = Vec::from_iter(open.iter().map(|(_, (place, name, _))| set_in(&now, *place, name)));
    for release in releases::of_app(&controller.store, &app) {
        let release = release?;
        if release.version < now.version {
            // A value that did not change has kept its text, sealed or not.
            open.retain(|(_, (place, name, text))| {
                environment(&release, *place).and_then(|env| env.get(*name)) == Some(text)
            });
            open.iter().for_each(|(at, (place, name, _))| variables[*at] = set_in(&release, *place, name));
        }
    }
    Ok(variables)
}

/// `GET /apps/:app/variables/:variable`
pub(crate) fn variable(controller: &Controller, call: &Call) -> Result<String, ApiError> {
    let app: App = controller.app(call.param(0))?.value;
    let name = call.param(1);
    let missing = || ApiError::not_found("variable", name);
    let kind = call.query("type").filter(|kind| !kind.is_empty()).map(ProcessType::parse).transpose();
    let kind = kind.map_err(|error| ApiError::invalid("type", error.rule))?;
    let current = app.release.as_ref().ok_or_else(missing)?;
    let release = RELEASES.get(&controller.store, &[current.as_str()])?.ok_or_else(missing)?.value;
    let release = secrets::open(controller, release)?;
    let value = environment(&release, kind.as_ref()).and_then(|env| env.get(name)).ok_or_else(missing)?;
    audit::note(controller, call, Some(&app.id), format!("read of the variable {name}"));
    Ok(value.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn differences_name_fields_and_keep_values_to_themselves() {
        let release = |text: &str| serde_json::from_str::<Release>(text).unwrap();
        let old = release(
            r#"{"id":"a","app_id":"x","version":1,"artifacts":["s1"],"env":{"A":"1","B":"2"},"meta":{"git.commit":"c1"},
                "processes":{"web":{"args":["run","it"],"env":{"C":"3"},"resources":{"memory_bytes":1024}},"worker":{}}}"#,
        );
        let new = release(
            r#"{"id":"b","app_id":"x","version":2,"artifacts":["s1"],"env":{"A":"1","B":"other"},"meta":{"git.commit":"c2"},
                "processes":{"web":{"args":["run","it","twice"],"env":{"D":"3"},"ports":[{"port":80}]}},"description":"x"}"#,
        );
        let text = |values| {
            let changes = between(Some(&old), &new, values);
            let side = |side: &Option<String>| side.clone().unwrap_or_else(|| "-".into());
            let lines = changes
                .differences
                .iter()
                .map(|one| format!("{}: {} {}", one.what, side(&one.before), side(&one.after)));
            lines.collect::<Vec<_>>()
        };
        let hidden = text(Values::Hidden);
        for line in [
            "env.B: [hidden] [hidden]",
            "meta.git.commit: c1 c2",
            "processes.web.args: run it run it twice",
            "processes.web.env.C: [hidden] -",
            "processes.web.env.D: - [hidden]",
            "processes.web.ports[0].port: - 80",
            "processes.web.resources.memory_bytes: 1024 -",
        ] {
            assert!(hidden.iter().any(|one| one == line), "{line} is not in {hidden:#?}");
        }
        assert!(hidden.iter().any(|line| line.starts_with("processes.worker")), "{hidden:#?}");
        assert!(text(Values::Shown).contains(&"env.B: 2 other".to_owned()));
        assert_eq!(between(Some(&old), &old, Values::Shown).differences, []);
    }
}
