//! Reads `app.json` into a [`Manifest`].

use serde_json::{Value, json};
use types::manifest::{FILE, Manifest};
use types::{text, units};

use crate::settings_json::{self, lowercase_fields};

/// The fields that have an effect. Expo and other tools have files of the same name, without them.
const FIELDS: [&str; 7] = ["buildpacks", "env", "formation", "cron", "scripts", "addons", "healthchecks"];

/// Why there is no manifest.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ManifestError {
    /// The file is JSON of another kind, or names none of the fields, so nothing is lost without it.
    #[error("{FILE} is not used: {0}")]
    Unrelated(String),
    /// The file has settings that would be lost.
    #[error("{FILE} cannot be read: {0}")]
    Invalid(String),
}

/// The kind of app for which the file is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Environment {
    /// Any app but a preview.
    Base,
    /// A preview. Each field of `environments.review` replaces the one at the top.
    Review,
    /// A preview with forked data, which the `postdeploy` script at the top must not seed again.
    ForkedReview,
}

/// Parse the file.
///
/// # Errors
/// Names the line or the field.
pub fn parse(bytes: &[u8]) -> Result<Manifest, ManifestError> {
    parse_for(Environment::Base, bytes)
}

/// Parse the file for a kind of app.
///
/// # Errors
/// Names the line or the field.
pub fn parse_for(environment: Environment, bytes: &[u8]) -> Result<Manifest, ManifestError> {
    let unreadable = |why: String| {
        let lossy = String::from_utf8_lossy(bytes).replace('\0', "").to_ascii_lowercase();
        let is_ours = lossy.split(|c: char| !c.is_ascii_alphanumeric()).any(|word| FIELDS.contains(&word));
        if is_ours { ManifestError::Invalid(why) } else { ManifestError::Unrelated(why) }
    };
    let text = text::decode(bytes).map_err(|error| unreadable(error.to_string()))?;
    let mut value = settings_json::parse(&text).map_err(unreadable)?;
    if !value.is_object() {
        return Err(ManifestError::Unrelated("it is not a JSON object".to_owned()));
    }
    let normalized = normalize(&mut value).and_then(|()| apply_review(environment, &mut value));
    normalized.and_then(|()| settings_json::typed(value)).map_err(ManifestError::Invalid)
}

fn apply_review(environment: Environment, manifest: &mut Value) -> Result<(), String> {
    if environment == Environment::Base {
        return Ok(());
    }
    // The counts at the top are those of production.
    for process in
        manifest.get_mut("formation").and_then(Value::as_object_mut).into_iter().flat_map(|all| all.values_mut())
    {
        process
            .get_mut("quantity")
            .into_iter()
            .for_each(|count| *count = count.as_u64().map(|count| count.min(1)).into());
    }
    if environment == Environment::ForkedReview {
        manifest.get_mut("scripts").and_then(Value::as_object_mut).and_then(|scripts| scripts.remove("postdeploy"));
    }
    manifest.get_mut("environments").into_iter().for_each(lowercase_fields);
    let mut review = manifest.pointer_mut("/environments/review").map(Value::take).unwrap_or_default();
    normalize(&mut review).map_err(|why| format!("environments.review.{why}"))?;
    match review {
        Value::Null => {}
        Value::Object(fields) => {
            // Checked alone, so that an error names the right place.
            let alone = settings_json::typed::<Manifest>(fields.clone().into());
            alone.map_err(|why| format!("environments.review.{why}"))?;
            fields.into_iter().for_each(|(name, value)| manifest[name] = value);
        }
        _ => return Err("environments.review: it must be an object".to_owned()),
    }
    Ok(())
}

/// Normalize the alternative forms that Heroku and Dokku accept to the one that [`Manifest`] has.
fn normalize(manifest: &mut Value) -> Result<(), String> {
    lowercase_fields(manifest);
    for buildpack in manifest.get_mut("buildpacks").and_then(Value::as_array_mut).into_iter().flatten() {
        if buildpack.is_string() {
            *buildpack = json!({ "url": buildpack });
        }
        lowercase_fields(buildpack);
    }
    for (name, variable) in manifest.get_mut("env").and_then(Value::as_object_mut).into_iter().flatten() {
        lowercase_fields(variable);
        let path = format!("env.{name}");
        convert(variable, &path, "required", |text| units::switch(text).map_err(|error| error.to_string()))?;
        convert(variable, &path, "value", |text| Ok(text.to_owned()))?;
        convert(variable, &path, "generator", |text| Ok(text.to_owned()))?;
        if variable.is_array() {
            return Err(format!("{path}: a list is not a value; write it as a string"));
        }
    }
    if let Some(formation) = manifest.get_mut("formation") {
        normalize_formation(formation)?;
    }
    for (index, task) in manifest.get_mut("cron").and_then(Value::as_array_mut).into_iter().flatten().enumerate() {
        lowercase_fields(task);
        convert(task, &format!("cron[{index}]"), "maintenance", |text| {
            units::switch(text).map_err(|error| error.to_string())
        })?;
    }
    for addon in manifest.get_mut("addons").and_then(Value::as_array_mut).into_iter().flatten() {
        if addon.is_string() {
            *addon = json!({ "plan": addon });
        }
        lowercase_fields(addon);
        if let Some(options) = addon.get_mut("options") {
            lowercase_fields(options);
            convert(options, "addons.options", "postgis", |text| {
                units::switch(text).map_err(|error| error.to_string())
            })?;
        }
    }
    for (name, checks) in manifest.get_mut("healthchecks").and_then(Value::as_object_mut).into_iter().flatten() {
        for (index, check) in checks.as_array_mut().into_iter().flatten().enumerate() {
            lowercase_fields(check);
            check.get_mut("httpheaders").and_then(Value::as_array_mut).into_iter().flatten().for_each(lowercase_fields);
            let path = format!("healthchecks.{name}[{index}]");
            convert(check, &path, "attempts", |text| {
                count(text).ok_or_else(|| format!("{text:?} is not a whole number"))
            })?;
            for field in ["timeout", "wait", "initialdelay"] {
                convert(check, &path, field, |text| units::seconds(text).map_err(|error| error.to_string()))?;
            }
        }
    }
    if let Some(scripts) = manifest.get_mut("scripts") {
        lowercase_fields(scripts);
        scripts.get_mut("dokku").into_iter().for_each(lowercase_fields);
    }
    Ok(())
}

fn normalize_formation(formation: &mut Value) -> Result<(), String> {
    // Heroku's first form was a list.
    if let Value::Array(list) = formation {
        let named = |process: Value| Some((process.get("process")?.as_str()?.to_owned(), process));
        let processes = list.drain(..).map(named).collect::<Option<_>>();
        *formation = Value::Object(processes.ok_or("formation: an entry of the list has no \"process\"")?);
    }
    for (name, process) in formation.as_object_mut().into_iter().flatten() {
        lowercase_fields(process);
        let jobs = |text: &str| count(text).ok_or_else(|| format!("{text:?} is not a number of jobs"));
        convert(process, &format!("formation.{name}"), "quantity", jobs)?;
    }
    Ok(())
}

/// A whole number. Some JSON writers add `.0`.
fn count(text: &str) -> Option<u32> {
    let text = text.trim();
    text.strip_suffix(".0").unwrap_or(text).parse().ok()
}

/// Replace the text of a field, if it is there, by its parsed value.
fn convert<T: Into<Value>>(
    object: &mut Value,
    path: &str,
    field: &str,
    parse: impl Fn(&str) -> Result<T, String>,
) -> Result<(), String> {
    let Some(value) = object.get_mut(field) else { return Ok(()) };
    let parsed = value.as_str().ok_or_else(|| "it must be a single value".to_owned()).and_then(parse);
    *value = parsed.map_err(|why| format!("{path}.{field}: {why}"))?.into();
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn review_environment_replaces_fields_only_in_previews() {
        let text = br#"{"env": {"A": "top"}, "formation": {"web": {"quantity": 9}}, "scripts": {"postdeploy": "seed"},
            "environments": {"test": 1, "review": {"env": {"A": "review"}}}}"#;
        let has = |environment| {
            ["review", "Some(9)", "seed"]
                .map(|word| format!("{:?}", parse_for(environment, text).unwrap()).contains(word))
        };
        assert_eq!(has(Environment::Base), [false, true, true]);
        assert_eq!(has(Environment::Review), [true, false, true]);
        assert_eq!(has(Environment::ForkedReview), [true, false, false]);
        let invalid = br#"{"environments": {"review": []}}"#;
        assert!(parse(invalid).is_ok() && parse_for(Environment::Review, invalid).is_err());
        let error = parse_for(Environment::Review, br#"{"environments": {"review": {"cron": {}}}}"#).unwrap_err();
        assert!(error.to_string().contains("environments.review.cron: "), "{error}");
    }

    #[test]
    fn every_usual_form_gives_the_same_manifest() {
        let clean = r#"{"buildpacks": [{"url": "python"}], "env": {"A": {"value": "3.10", "required": false}, "B": "false"},
            "formation": {"web": {"quantity": 2}}, "cron": [{"command": "true", "schedule": "@daily"}],
            "scripts": {"dokku": {"predeploy": "migrate"}}}"#;
        let read = |text: &str| format!("{:?}", parse(text.as_bytes()).unwrap());
        assert!(["python", "3.10", "Some(2)", "@daily", "migrate"].iter().all(|word| read(clean).contains(word)));
        for (from, to) in [
            ("{\"buildpacks\"", "\u{feff}// ours\r\n{\"Buildpacks\""),
            ("{\"url\": \"python\"}", "\"python\","),
            ("\"3.10\"", "3.10"),
            ("\"false\"", "false"),
            ("\"required\": false", "\"Required\": \"False\", \"generator\": null"),
            ("2}", "2.0}"),
            ("2}", "\"2\", \"size\": \"eco\"}"),
            ("{\"web\": {\"quantity\": 2}}", "[{\"process\": \"web\", \"quantity\": 2}]"),
        ] {
            assert!(clean.contains(from));
            assert_eq!(read(&clean.replace(from, to)), read(clean), "{to}");
        }
    }

    #[test]
    fn settings_that_cannot_be_read_are_named_and_other_files_are_left_alone() {
        for (text, cause) in [
            (r#"{"env": {"A": {"value": []}}}"#, "env.A.value: "),
            (r#"{"env": {"A": []}}"#, "env.A: "),
            (r#"{"formation": {"web": {"quantity": "two"}}}"#, "formation.web.quantity: "),
            (r#"{"cron": [{"command": "true"}]}"#, "cron[0]: missing field `schedule`"),
            ("{\n\"env\": {\"A\" \"b\"}}", "line 2"),
        ] {
            let error = parse(text.as_bytes()).unwrap_err();
            assert!(matches!(&error, ManifestError::Invalid(why) if why.contains(cause)), "{error}");
        }
        assert!(parse(br#"{"expo": {"name": "x"}}"#).is_ok());
        assert!(matches!(parse(br#"[{"script": "pm2.js", "env": {}}]"#), Err(ManifestError::Unrelated(_))));
    }
}
