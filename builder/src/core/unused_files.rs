//! Notes about deployment settings in the repository that a build passes over.

use types::app::Map;
use types::stack::{APP_DIR_SETTING, BUILD_COMMAND, NO_PROCFILE, START_COMMAND};

use super::choice::Method;

/// The files of other platforms, with commands, variables and services.
const FOREIGN: [&str; 9] = [
    "render.yaml",
    "render.yml",
    "fly.toml",
    "railway.json",
    "railway.toml",
    "railpack.json",
    "nixpacks.toml",
    "netlify.toml",
    "vercel.json",
];

/// The notes for an app with these files in its directory. `above` has those at the top of the repository, if that is another.
pub(crate) fn notes(names: &[String], above: &[String], method: Method, env: &Map) -> Vec<String> {
    let has = |names: &[String], name: &str| names.iter().any(|other| other == name);
    let mut notes = Vec::new();
    let foreign = Vec::from_iter(FOREIGN.into_iter().filter(|name| has(names, name) || has(above, name)));
    if !foreign.is_empty() {
        let commands = match method {
            Method::Buildpacks => format!("a Procfile, or in {START_COMMAND} and {BUILD_COMMAND}"),
            Method::Dockerfile => "a Procfile".to_owned(),
        };
        notes.push(format!(
            "{} {} not used: put commands in {commands};\n  set variables with `slipway env set`, and add databases with `slipway resource add`",
            foreign.join(" and "),
            if foreign.len() == 1 { "is" } else { "are" }
        ));
    }
    let is_off =
        env.get(NO_PROCFILE).is_some_and(|value| !value.is_empty() && types::units::switch(value) != Ok(false));
    if has(names, "Procfile") && is_off && method == Method::Dockerfile {
        notes.push(format!("The Procfile is not used; to use it: slipway env unset {NO_PROCFILE}"));
    } else if !has(names, "Procfile") && has(above, "Procfile") {
        notes.push(format!("The Procfile at the top of the repository is not used: it must be in {APP_DIR_SETTING}"));
    }
    notes
}

#[cfg(test)]
mod tests {
    use super::Method::{Buildpacks, Dockerfile};
    use super::*;

    #[test]
    fn files_without_an_effect_are_named() {
        for (names, above, method, variable, start) in [
            ("Procfile go.mod", "", Buildpacks, NO_PROCFILE, ""),
            ("fly.toml", "render.yaml", Buildpacks, "", "render.yaml and fly.toml are not used"),
            ("fly.toml Dockerfile", "", Dockerfile, "", "fly.toml is not used"),
            ("Procfile Dockerfile", "", Dockerfile, NO_PROCFILE, "The Procfile is not used"),
            ("go.mod", "Procfile", Buildpacks, "", "The Procfile at the top"),
            ("Procfile", "Procfile", Dockerfile, "", ""),
        ] {
            let [names, above] = [names, above].map(|list| Vec::from_iter(list.split(' ').map(str::to_owned)));
            let text = notes(&names, &above, method, &[(variable.to_owned(), "1".to_owned())].into()).concat();
            assert!(text.starts_with(start) && text.is_empty() == start.is_empty(), "{names:?}: {text}");
        }
    }
}
