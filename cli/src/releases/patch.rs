//! `releases update`: applies a JSON merge patch to the current release.

use std::path::Path;

use anyhow::{Result, bail};
use api::controller::NewRelease;
use serde_json::Value;
use types::{ApiError, Fault};

use crate::releases::deployments::DeployOptions;
use crate::releases::release::change;
use crate::support::context::Context;

/// The fields of a release that a patch may change.
const FIELDS: [&str; 4] = ["env", "files", "meta", "processes"];

pub(crate) fn update(context: &Context, file: &Path, options: &DeployOptions) -> Result<()> {
    let text = crate::support::input::text(file)?;
    let patch: Value = serde_json::from_str(&text)
        .map_err(|error| Fault::Validation.error(format!("{} is not JSON: {error}", file.display())))?;
    let known = |name: &String| FIELDS.contains(&name.as_str());
    match patch.as_object() {
        Some(fields) if fields.keys().all(known) => {}
        Some(fields) => {
            let other: Vec<&str> = fields.keys().filter(|name| !known(name)).map(String::as_str).collect();
            let text = format!("{} has {}, which cannot be changed", file.display(), other.join(", "));
            bail!(Fault::Validation.error(text).hint(format!("it may have {}", FIELDS.join(", "))))
        }
        None => bail!(Fault::Validation.error(format!("{} holds no JSON object", file.display()))),
    }
    let controller = context.controller()?;
    let app = context.app(&controller)?;
    change(context, &controller, &app, options, "update", |new| {
        if new.artifacts.is_empty() && patch.get("processes").is_some() {
            appspec::next_release::add_default_type(&mut new.processes);
        }
        patched(new, &patch)
    })
}

fn patched(new: &mut NewRelease, patch: &Value) -> Result<(), ApiError> {
    let mut whole = serde_json::to_value(&*new).expect("a release is plain JSON");
    merge(&mut whole, patch);
    *new = serde_json::from_value(whole)
        .map_err(|error| ApiError::invalid("the file", &format!("makes no release: {error}")))?;
    Ok(())
}

/// RFC 7396: objects are merged, `null` takes away, anything else replaces.
fn merge(into: &mut Value, patch: &Value) {
    let Value::Object(fields) = patch else {
        into.clone_from(patch);
        return;
    };
    if !into.is_object() {
        *into = Value::Object(serde_json::Map::new());
    }
    let into = into.as_object_mut().expect("it was made one");
    for (name, value) in fields {
        match value {
            Value::Null => drop(into.remove(name)),
            _ => merge(into.entry(name).or_insert(Value::Null), value),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn patch_changes_what_it_names_and_nothing_else() {
        let mut new = NewRelease { app_id: "blog".into(), ..NewRelease::default() };
        new.env.extend([("A".to_owned(), "1".to_owned()), ("B".to_owned(), "2".to_owned())]);
        let patch = json!({ "env": { "A": null, "C": "3" }, "processes": { "web": { "args": ["serve"] } } });
        patched(&mut new, &patch).unwrap();
        assert_eq!(new.env.into_iter().map(|(name, value)| name + &value).collect::<String>(), "B2C3");
        assert_eq!(
            (new.app_id.as_str(), &new.processes.values().next().unwrap().args[0]),
            ("blog", &"serve".to_owned())
        );
        let error = patched(&mut NewRelease::default(), &json!({ "env": [] })).unwrap_err();
        assert!(error.message.contains("makes no release"), "{error}");
    }
}
