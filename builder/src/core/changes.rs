//! The changes that come with an upload. They take effect together with its code, so a failed build changes nothing.

use std::collections::BTreeMap;

use appspec::next_release::{Processes, Settings};
use types::app::{Map, Release};

/// The value of each config variable to set, and `None` for each to remove.
pub(crate) type Variables = BTreeMap<String, Option<String>>;

/// The changes that the user asked for.
#[derive(Clone, Debug, Default)]
pub struct Changes {
    /// The changes to process types.
    pub settings: Settings,
    /// The changes to config variables.
    pub variables: Variables,
    /// The ID of a release of the app, whose variables and process types replace the current ones first.
    pub from: Option<String>,
    /// The arguments of `slipway deploy` that select the same files, if they are not just `.`.
    pub arguments: Option<String>,
    /// Whether the build has no client that could interrupt it.
    pub is_detached: bool,
}

impl Changes {
    pub(crate) fn is_empty(&self) -> bool {
        self.settings == Settings::default() && self.variables.is_empty() && self.from.is_none()
    }

    /// Makes the commands in a hint upload the same files.
    pub(crate) fn adapt(&self, hint: &str) -> String {
        hint.replace("`slipway deploy . ", &format!("`slipway deploy {} ", self.arguments.as_deref().unwrap_or(".")))
    }
}

/// The differences between the current release and the one that a build starts from.
#[derive(Debug, Default)]
pub(crate) struct Base {
    variables: Variables,
    processes: Option<Processes>,
}

impl Base {
    /// Keeps only the differences from `current`, so that other changes during the build survive.
    pub(crate) fn new(current: Option<&Release>, from: Option<Release>, given: &Variables) -> Base {
        let before = current.map(|release| release.env.clone()).unwrap_or_default();
        let mut variables = Variables::new();
        if let Some(from) = &from {
            variables.extend(before.keys().map(|name| (name.clone(), None)));
            variables.extend(from.env.iter().map(|(name, value)| (name.clone(), Some(value.clone()))));
            variables.retain(|name, value| before.get(name) != value.as_ref());
        }
        variables.extend(given.clone());
        Base { variables, processes: from.map(|from| from.processes) }
    }

    pub(crate) fn env(&self, current: Option<&Release>) -> Map {
        let mut env = current.map(|release| release.env.clone()).unwrap_or_default();
        for (name, value) in &self.variables {
            match value {
                Some(value) => env.insert(name.clone(), value.clone()),
                None => env.remove(name),
            };
        }
        env
    }

    /// The current release with the changes.
    pub(crate) fn release(&self, current: &Release) -> Release {
        let processes = self.processes.as_ref().unwrap_or(&current.processes).clone();
        Release { env: self.env(Some(current)), processes, ..current.clone() }
    }

    /// Whether the release stays as it is.
    pub(crate) fn keeps(&self, current: &Release) -> bool {
        self.processes.is_none() && self.env(Some(current)) == current.env
    }
}
