//! The config variables and cron entries that `app.json` declares.

use types::app::Map;
use types::manifest::{Cron, Manifest, Variable};

/// The default values of the variables that `env` lacks, and the names of required variables that have no default.
pub(crate) fn default_env(manifest: &Manifest, env: &Map, generate: impl Fn() -> String) -> (Map, Vec<String>) {
    let mut defaults = Map::new();
    let mut missing = Vec::new();
    for (name, variable) in manifest.env.iter().filter(|(name, _)| !env.contains_key(*name)) {
        match variable {
            Variable::Described { generator: Some(_), .. } => drop(defaults.insert(name.clone(), generate())),
            Variable::Value(value) | Variable::Described { value: Some(value), .. } => {
                defaults.insert(name.clone(), value.clone());
            }
            Variable::Described { required: Some(false), .. } => {}
            Variable::Described { .. } => missing.push(name.clone()),
        }
    }
    (defaults, missing)
}

/// Whether a manifest has this cron entry. An import from Dokku repeats the entries of the app's own file.
pub(crate) fn declares(manifest: &Manifest, entry: &Cron) -> bool {
    manifest.cron.iter().any(|other| other.command == entry.command && other.schedule == entry.schedule)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(json: &str) -> Manifest {
        appspec::manifest::parse(json.as_bytes()).unwrap()
    }

    #[test]
    fn defaults_fill_only_unset_variables() {
        let manifest = parse(
            r#"{"env": {"SET": "new", "PLAIN": "x", "KEY": {"generator": "secret"}, "NEEDED": {}, "FREE": {"required": false}}}"#,
        );
        let (defaults, missing) = default_env(&manifest, &[("SET".into(), "old".into())].into(), || "random".into());
        assert_eq!(defaults, [("KEY".into(), "random".into()), ("PLAIN".into(), "x".into())].into());
        assert_eq!(missing, ["NEEDED"]);
    }
}
