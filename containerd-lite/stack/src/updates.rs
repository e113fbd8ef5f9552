//! Compares layers with their mirrors, without building anything.
//!
//! Debian's packages are looked up in lists of their own, which are fetched for each check. A source that does not answer is an
//! error here, although a build goes on without it.

mod debian;

use std::collections::BTreeMap;

use host_types::Digest;
use host_types::stack::{Distribution, Layer, LayerUpdates, PackageUpdate};

use super::error::StackError;
use super::manifest::{self, Manifest, Package};
use super::{StackOptions, make, recipe};

/// The length of an error, which goes into conditions.
const ERROR_CHARS_MAX: usize = 300;

/// Compare those of these layers that this host has.
#[must_use]
pub fn check(options: &StackOptions, digests: &[Digest]) -> Vec<LayerUpdates> {
    let mut manifests = Vec::from_iter(manifest::all(&options.dir).into_iter().map(|layer| layer.manifest));
    manifests.retain(|manifest| digests.contains(&manifest.digest));
    let (of_conda, of_debian): (Vec<_>, Vec<_>) =
        manifests.iter().partition(|manifest| matches!(manifest.name, Layer::Runtime(_) | Layer::Postgres(_)));
    let mut found = Vec::new();
    for distribution in [Distribution::CURRENT, Distribution::Host] {
        let is_of =
            |manifest: &&Manifest| Distribution::parse(&manifest.distribution).unwrap_or_default() == distribution;
        let manifests = Vec::from_iter(of_debian.iter().copied().filter(is_of));
        if !manifests.is_empty() {
            found.extend(from_debian(&StackOptions { distribution, ..options.clone() }, &manifests));
        }
    }
    let options = StackOptions { distribution: Distribution::CURRENT, ..options.clone() };
    let mut channel = Channel { options, resolved: BTreeMap::new() };
    found.extend(of_conda.into_iter().map(|manifest| channel.compare(manifest)));
    found
}

fn result(manifest: &Manifest, updates: Result<Vec<PackageUpdate>, String>) -> LayerUpdates {
    let (mut updates, error) = match updates {
        Ok(updates) => (updates, None),
        Err(error) => (Vec::new(), Some(os::text::printable(&without_secrets(&error), ERROR_CHARS_MAX))),
    };
    updates.sort_by_key(|update| !update.is_security);
    let (digest, name) = (manifest.digest.clone(), manifest.name.clone());
    LayerUpdates { digest, name, generation: manifest.generation, updates, newer_release: None, error }
}

/// An error with only the host of each URL. A mirror's address may have a password, or a token in its path.
fn without_secrets(error: &str) -> String {
    let plain = |word: &str| {
        let Some((scheme, rest)) = word.split_once("://") else { return word.to_owned() };
        let after_login = rest.rsplit('@').next().unwrap_or_default();
        format!("{scheme}://{}", after_login.split('/').next().unwrap_or_default())
    };
    Vec::from_iter(error.split_whitespace().map(plain)).join(" ")
}

fn from_debian(options: &StackOptions, manifests: &[&Manifest]) -> Vec<LayerUpdates> {
    let installed = Vec::from_iter(manifests.iter().flat_map(|manifest| &manifest.packages));
    let newer = debian::updates(options, &installed);
    let system = options.system().unwrap_or_default();
    let of_layer = |manifest: &Manifest| {
        if manifest.system != system {
            return Err(format!(
                "it is from {}, for which the host has no mirror; a push replaces it",
                manifest.system
            ));
        }
        let newer = newer.as_ref().map_err(String::clone)?;
        Ok(manifest.packages.iter().filter_map(|package| newer.get(package).cloned()).collect())
    };
    manifests.iter().map(|manifest| result(manifest, of_layer(manifest))).collect()
}

/// conda-forge, which is asked once for each name of a layer.
struct Channel {
    options: StackOptions,
    resolved: BTreeMap<Layer, Result<Vec<Package>, String>>,
}

impl Channel {
    fn resolve(&mut self, layer: &Layer) -> Result<Vec<Package>, String> {
        let ask = || {
            make::resolve(&self.options, layer).map_err(|error| match error {
                StackError::Step { tail, .. } => {
                    format!("conda-forge cannot be read: {}", tail.lines().last().unwrap_or_default())
                }
                other => os::text::chain(&other),
            })
        };
        self.resolved.entry(layer.clone()).or_insert_with(ask).clone()
    }

    fn compare(&mut self, manifest: &Manifest) -> LayerUpdates {
        let main = match manifest.name {
            Layer::Runtime(runtime) => recipe::runtime(runtime.language).package,
            _ => "postgresql",
        };
        let updates = self.resolve(&manifest.name).map(|now| changes(&manifest.packages, &now, main));
        let mut found = result(manifest, updates);
        if let Layer::Runtime(runtime) = manifest.name
            && runtime.series() != runtime
            && let Ok(newest) = self.resolve(&Layer::Runtime(runtime.series()))
        {
            let is_pinned = found.updates.iter().all(|update| update.package != main);
            let newer = changes(&manifest.packages, &newest, main).into_iter().find(|update| update.package == main);
            if is_pinned {
                found.newer_release = newer.map(|update| update.available);
            }
        }
        found
    }
}

/// Whether a version of conda-forge follows another, by its numbers and then by its letters, as in `2025b`. A mirror may lag.
fn is_newer(version: &str, other: &str) -> bool {
    let key = |text: &str| {
        let numbers = text.split(|character: char| !character.is_ascii_digit()).filter_map(|part| part.parse().ok());
        (Vec::<u64>::from_iter(numbers), text.to_owned())
    };
    key(version) > key(other)
}

fn changes(installed: &[Package], now: &[Package], main: &str) -> Vec<PackageUpdate> {
    let change = |old: &Package| {
        let new = now.iter().find(|new| new.name == old.name && is_newer(&new.version, &old.version))?;
        Some(PackageUpdate {
            package: old.name.clone(),
            installed: old.version.clone(),
            available: new.version.clone(),
            is_security: old.name == main || old.name == "openssl",
        })
    };
    installed.iter().filter_map(change).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn older_version_on_the_mirror_is_no_update() {
        for (newer, older) in [("3.13.10", "3.13.9"), ("2025b", "2025a"), ("18.1", "18"), ("3.0.0", "1.1.1w")] {
            assert!(is_newer(newer, older) && !is_newer(older, newer) && !is_newer(older, older), "{newer} {older}");
        }
    }
}
