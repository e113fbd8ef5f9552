//! `heroku.yml`: the Dockerfile, build arguments and commands of an app on Heroku's container stack.

use std::collections::BTreeMap;

use serde_json::Value;
use types::app::Map;
use types::{ApiError, Fault};

pub(crate) const FILE: &str = "heroku.yml";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct HerokuYml {
    /// The path of the Dockerfile from the file's directory.
    pub(crate) dockerfile: Option<String>,
    pub(crate) target: Option<String>,
    pub(crate) arguments: Map,
    /// The command of each process type. `None` is the image's own.
    pub(crate) commands: BTreeMap<String, Option<String>>,
    /// The parts that have no effect.
    pub(crate) warnings: Vec<String>,
}

fn invalid(cause: &str) -> ApiError {
    Fault::DockerfileInvalid.error(format!("{FILE}: {}", os::text::printable(cause, 400)))
}

fn text(value: &Value, key: &str) -> Result<String, ApiError> {
    match value {
        Value::String(text) => Ok(text.clone()),
        Value::Number(_) | Value::Bool(_) => Ok(value.to_string()),
        _ => Err(invalid(&format!("{key} must be text"))),
    }
}

fn entries<'a>(value: &'a Value, key: &str) -> Result<impl Iterator<Item = (&'a String, &'a Value)>, ApiError> {
    match value {
        Value::Object(_) | Value::Null => Ok(value.as_object().into_iter().flatten()),
        _ => Err(invalid(&format!("{key} must be a mapping"))),
    }
}

/// A command, written as text, or under `command` as text or a list of words.
fn command(value: &Value, key: &str) -> Result<Option<String>, ApiError> {
    match value.get("command").unwrap_or(value) {
        Value::Null | Value::Object(_) => Ok(None),
        Value::Array(words) => {
            let words = words.iter().map(|word| text(word, key)).collect::<Result<Vec<_>, _>>()?;
            Ok(Some(if let [line] = words.as_slice() { line.clone() } else { types::process::quoted(&words) }))
        }
        other => text(other, key).map(Some),
    }
}

/// Whether the file names a Dockerfile. One that cannot be read may.
pub(crate) fn names_dockerfile(bytes: &[u8]) -> bool {
    compose::parse_yaml(FILE, bytes)
        .map_or(bytes.windows(7).any(|word| word == b"docker:"), |top| !top["build"]["docker"].is_null())
}

pub(crate) fn parse(bytes: &[u8]) -> Result<HerokuYml, ApiError> {
    let top = compose::parse_yaml(FILE, bytes).map_err(|error| Fault::DockerfileInvalid.error(error.to_string()))?;
    let mut file = HerokuYml::default();
    for (key, _) in entries(&top, "the file")?.filter(|(key, _)| !["build", "release", "run"].contains(&key.as_str())) {
        let instead = if key == "setup" { "; app.json can declare add-ons and config variables" } else { "" };
        file.warnings.push(format!("{:.60} in {FILE} is not used{instead}", os::text::plain(key)));
    }
    for (kind, image) in entries(&top["build"]["docker"], "build.docker")? {
        let key = format!("build.docker.{kind}");
        let dockerfile = Some(text(image.get("dockerfile").unwrap_or(image), &key)?);
        let target = image.get("target").map(|target| text(target, &key)).transpose()?;
        if file.dockerfile.is_some() && (&file.dockerfile, &file.target) != (&dockerfile, &target) {
            let error = invalid("build.docker lists several images, and an app runs one");
            return Err(error.hint(
                "build one image and give each process type its command under `run`, or use an app for each image",
            ));
        }
        file.dockerfile = dockerfile;
        file.target = target;
        file.commands.insert(kind.clone(), None);
    }
    for (name, value) in entries(&top["build"]["config"], "build.config")? {
        file.arguments.insert(name.clone(), text(value, &format!("build.config.{name}"))?);
    }
    for (kind, value) in entries(&top["run"], "run")? {
        file.commands.insert(kind.clone(), command(value, &format!("run.{kind}"))?);
    }
    if let Some(line) = command(&top["release"], "release")? {
        file.commands.insert("release".to_owned(), Some(line));
    }
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_and_arguments_are_read_in_each_form() {
        let text = "setup: {addons: []}\nbuild:\n  docker: {web: a/Dockerfile}\n  config: {N: 1}\nrelease:\n  image: web\n  \
                    command: [./migrate now]\nrun:\n  one: x $Y\n  two: {command: [x, 'y z'], image: web}";
        let file = parse(text.as_bytes()).unwrap();
        let commands = Vec::from_iter(file.commands.iter().map(|(kind, line)| (kind.as_str(), line.as_deref())));
        assert_eq!(
            commands,
            [("one", Some("x $Y")), ("release", Some("./migrate now")), ("two", Some("x 'y z'")), ("web", None)]
        );
        assert_eq!((file.dockerfile.unwrap().as_str(), file.arguments["N"].as_str()), ("a/Dockerfile", "1"));
        assert!(file.warnings[0].starts_with("setup") && names_dockerfile(text.as_bytes()));
    }

    #[test]
    fn invalid_files_are_refused() {
        for (text, cause) in
            [("build: {docker: {web: A, w: B}}", "several images"), ("run: [a]", "run must"), ("a: [", FILE)]
        {
            assert!(parse(text.as_bytes()).unwrap_err().message.contains(cause), "{text}");
        }
    }
}
