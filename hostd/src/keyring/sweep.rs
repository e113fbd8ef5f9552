//! Scans every table that holds sealed values, and reseals the values that are not sealed with the active key.
//!
//! Each row is written with compare-and-swap, so no concurrent change is lost; a row that was missed is found by the next sweep.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use api::acme::{ACCOUNTS, ORDERS, OWNER, SETTINGS};
use api::backup_tables;
use api::cell::{CLAIMS, FORMATIONS, ONEOFFS, TASKS};
use api::certificates::CERTIFICATES;
use api::controller::TrashPart;
use api::keyring::ROUTERS;
use api::objects::{APPS, HOST_KEYS, REGISTRIES, RELEASES, RESOURCE_OPERATIONS, RESOURCES, SINKS, TRASH, TRASH_PARTS};
use api::releases::{RELEASE_BASES, RELEASE_ROWS, StoredRelease};
use api::trust::{AUTHORITY, OUTSIDE};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use stdx::IntoTree as _;
use store_client::table::Table;
use store_client::{Repeat, StoreClient, StoreError, Txn};
use trust::Keyring;
use types::ReleaseId;
use types::app::{META_SYSTEM_APP, Map, Release};
use types::job::{FileSource, Isolation, JobSpec};
use types::secret::{is_sealed, key_of};

use crate::core::keyring::CLUSTER_OWNER;

/// Whether a sweep changes values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    Count,
    Reseal,
}

/// The result of a sweep.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Found {
    /// Number of values for each key, after the sweep.
    pub(super) values: BTreeMap<String, u64>,
    /// Values of apps that are not sealed.
    pub(super) plain: u64,
    /// Rows that were written.
    pub(super) changed: u64,
}

struct Sweep<'a> {
    store: &'a StoreClient,
    ring: &'a Keyring,
    seals: &'a str,
    mode: Mode,
    found: Found,
    /// Resealed texts by their old text, so that a value has the same text in every row.
    renewed: BTreeMap<String, String>,
    /// The variable names of the last job's release. A job's other plain variables are set by the platform and stay plain.
    names: Option<(ReleaseId, BTreeSet<String>)>,
    /// The first failure to read a release.
    failure: Option<StoreError>,
}

/// Scans all tables.
///
/// # Errors
/// When the store does not respond.
pub(super) fn sweep(store: &StoreClient, ring: &Keyring, seals: &str, mode: Mode) -> Result<Found> {
    let mut sweep = Sweep {
        store,
        ring,
        seals,
        mode,
        found: Found::default(),
        renewed: BTreeMap::new(),
        names: None,
        failure: None,
    };
    let is_platform = |meta: &Map| meta.get(META_SYSTEM_APP).is_some_and(|value| value == "true");
    let platform = APPS.select(store, |app| is_platform(&app.value.meta).then_some(app.id))?.into_iter().into_set();
    // Values move into and out of the trash and the bases of releases during a sweep, so those are scanned before and after.
    // Only the last scan counts the values that need no work.
    sweep.trash()?;
    sweep.rows(&RELEASE_BASES, Sweep::release)?;
    sweep.found.values.remove(seals);
    sweep.found.plain = 0;
    sweep.rows(&RELEASE_ROWS, |sweep, StoredRelease { own, .. }| {
        if !platform.contains(own.app_id.as_str()) {
            sweep.release(own);
        }
    })?;
    sweep.rows(&RELEASE_BASES, Sweep::release)?;
    // Releases come first, so that specs derived from them from now on have the new seals.
    sweep.rows(&FORMATIONS, |sweep, spec| {
        spec.processes.values_mut().for_each(|want| sweep.job(&mut want.template.spec))
    })?;
    sweep.rows(&TASKS, |sweep, task| sweep.job(&mut task.template.spec))?;
    sweep.rows(&ONEOFFS, |sweep, request| sweep.job(&mut request.spec))?;
    sweep.rows(&CLAIMS, |sweep, claim| sweep.job(&mut claim.spec))?;
    sweep.rows(&RESOURCES, |sweep, resource| {
        let owner = resource.id.to_string();
        resource.env.values_mut().for_each(|value| sweep.text(&owner, value));
    })?;
    sweep.rows(&RESOURCE_OPERATIONS, |sweep, record| {
        let source = record.moving.iter_mut().flat_map(|moving| &mut moving.source);
        record.config.iter_mut().chain(source).for_each(|secret| sweep.text(&record.operation.id, &mut secret.0));
    })?;
    sweep.rows(&SINKS, |sweep, sink| {
        let owner = sink.id.to_string();
        sink.config.secrets().into_iter().for_each(|text| sweep.text(&owner, text));
    })?;
    sweep.rows(&api::alerts::DESTINATIONS, |sweep, record| {
        let owner = record.owner();
        record.secrets().for_each(|text| sweep.text(&owner, text));
    })?;
    sweep.rows(&REGISTRIES, |sweep, record| {
        let owner = record.owner();
        record.passwords().for_each(|text| sweep.text(&owner, text));
    })?;
    sweep.rows(&api::objects::CONNECTIONS, |sweep, record| {
        let owner = record.owner();
        record.secrets().for_each(|text| sweep.text(&owner, text));
    })?;
    sweep.rows(&api::objects::GITHUB_APP, |sweep, record| {
        record.secrets().for_each(|text| sweep.text(api::controller::GithubAppRecord::OWNER, text));
    })?;
    sweep.rows(&api::objects::REVISION_FILES, |sweep, part| {
        sweep.text(api::objects::REVISION_FILES_OWNER, &mut part.0.0);
    })?;
    sweep.rows(&api::dashboard::OIDC, |sweep, record| {
        sweep.text(api::dashboard::OIDC_OWNER, &mut record.settings.client_secret.0);
    })?;
    sweep.rows(&CERTIFICATES, |sweep, certificate| sweep.text(ROUTERS, &mut certificate.key.0))?;
    sweep.rows(&SETTINGS, |sweep, settings| {
        settings.binding.iter_mut().for_each(|binding| sweep.text(OWNER, &mut binding.key.0))
    })?;
    sweep.rows(&ACCOUNTS, |sweep, account| sweep.text(OWNER, &mut account.key.0))?;
    sweep.rows(&ORDERS, |sweep, order| order.open.iter_mut().for_each(|open| sweep.text(OWNER, &mut open.key.0)))?;
    sweep.rows(&backup_tables::SETTINGS, |sweep, settings| sweep.destination(&mut settings.destination))?;
    sweep.rows(&backup_tables::OPERATIONS, |sweep, record| {
        record.destination.iter_mut().for_each(|one| sweep.destination(one))
    })?;
    sweep.rows(&HOST_KEYS, |sweep, key| sweep.text(api::receiver::SERVICE, &mut key.0))?;
    sweep.rows(&AUTHORITY, |sweep, authority| sweep.text(CLUSTER_OWNER, &mut authority.key))?;
    sweep.rows(&OUTSIDE, |sweep, outside| sweep.text(CLUSTER_OWNER, &mut outside.key))?;
    sweep.trash()?;
    Ok(sweep.found)
}

/// Copies the changed texts into a row and leaves the rest: a newer version may have written fields unknown to this one.
fn carry(row: &mut Value, before: &Value, after: &Value) {
    match (row, before, after) {
        (Value::Object(row), Value::Object(before), Value::Object(after)) => {
            for (name, after) in after {
                if let (Some(row), Some(before)) = (row.get_mut(name), before.get(name)) {
                    carry(row, before, after);
                }
            }
        }
        (Value::Array(row), Value::Array(before), Value::Array(after)) => {
            row.iter_mut().zip(before.iter().zip(after)).for_each(|(row, (before, after))| carry(row, before, after));
        }
        (row, before, after) if before != after => row.clone_from(after),
        _ => {}
    }
}

impl Sweep<'_> {
    fn rows<T>(&mut self, table: &Table<T>, visit: impl Fn(&mut Self, &mut T)) -> Result<()>
    where
        T: Clone + PartialEq + Serialize + DeserializeOwned,
    {
        for record in self.store.scan(table.prefix()) {
            let record = record?;
            let before = table.decode(&record)?.value;
            let mut after = before.clone();
            visit(self, &mut after);
            self.failure.take().map_or(Ok(()), Err)?;
            if after == before {
                continue;
            }
            let mut row: Value = serde_json::from_slice(&record.value)?;
            carry(&mut row["value"], &serde_json::to_value(&before)?, &serde_json::to_value(&after)?);
            let txn = Txn::new().if_unchanged(&record.key, record.revision);
            self.store.txn(txn.put(&record.key, serde_json::to_vec(&row)?), Repeat::Harmless)?;
            self.found.changed += 1;
        }
        Ok(())
    }

    /// Scans the trash. The releases of deleted apps are in their usual table.
    fn trash(&mut self) -> Result<()> {
        self.rows(&TRASH, |sweep, record| {
            if let Some(resource) = &mut record.resource {
                let owner = resource.id.to_string();
                resource.env.values_mut().for_each(|value| sweep.text(&owner, value));
            }
        })?;
        self.rows(&TRASH_PARTS, |sweep, part| match part {
            TrashPart::Route { certificate: Some(certificate), .. } => sweep.text(ROUTERS, &mut certificate.key.0),
            TrashPart::Sink(sink) => {
                let owner = sink.id.to_string();
                sink.config.secrets().into_iter().for_each(|text| sweep.text(&owner, text));
            }
            TrashPart::Route { .. } | TrashPart::Attachment { .. } | TrashPart::Task(_) => {}
        })
    }

    fn release(&mut self, release: &mut Release) {
        let owner = release.app_id.to_string();
        let processes = release.processes.values_mut().map(|process| &mut process.env);
        for value in processes.chain([&mut release.env]).flat_map(BTreeMap::values_mut) {
            self.text(&owner, value);
        }
    }

    fn names_of(&mut self, id: &ReleaseId) -> BTreeSet<String> {
        if self.names.as_ref().is_none_or(|(known, _)| known != id) {
            let release =
                RELEASES.get(self.store, &[id.as_str()]).map_err(|error| self.failure = Some(error)).ok().flatten();
            let envs = release
                .iter()
                .flat_map(|row| row.value.processes.values().map(|process| &process.env).chain([&row.value.env]));
            self.names = Some((id.clone(), envs.flat_map(|env| env.keys().cloned()).into_set()));
        }
        self.names.as_ref().map(|(_, names)| names.clone()).unwrap_or_default()
    }

    fn destination(&mut self, destination: &mut api::controller::BackupDestination) {
        self.text(backup_tables::OWNER, &mut destination.url.0);
        self.text(backup_tables::OWNER, &mut destination.key.0);
    }

    fn job(&mut self, spec: &mut JobSpec) {
        if spec.isolation == Isolation::Platform {
            return;
        }
        let owner = spec.app.to_string();
        let of_release = spec.release.as_ref().map(|release| self.names_of(release));
        let is_set = |name: &String| of_release.as_ref().is_some_and(|names| names.contains(name));
        for (name, value) in &mut spec.env {
            if is_sealed(value) || is_set(name) {
                self.text(&owner, value);
            }
        }
        for file in &mut spec.files {
            if let FileSource::Text(text) = &mut file.source
                && (file.private || is_sealed(text))
            {
                self.text(&owner, text);
            }
        }
    }

    fn text(&mut self, owner: &str, text: &mut String) {
        let is_right = key_of(text).is_some_and(|key| key == self.seals);
        if self.mode == Mode::Reseal && !is_right {
            let renewed = match self.renewed.get(text.as_str()) {
                Some(renewed) => Some(renewed.clone()),
                // A value that does not open is left as it is: its key may be restored.
                None => self.ring.open(owner, text).and_then(|value| self.ring.seal(self.seals, owner, &value)).ok(),
            };
            if let Some(renewed) = renewed {
                let before = std::mem::replace(text, renewed);
                // The same plain text may be another app's, too.
                if is_sealed(&before) {
                    self.renewed.insert(before, text.clone());
                }
            }
        }
        match key_of(text) {
            Some(key) => *self.found.values.entry(key.to_owned()).or_default() += 1,
            None => self.found.plain += 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn row_of_a_newer_version_keeps_what_this_one_does_not_know() {
        let mut row =
            json!({"env": {"A": "old"}, "new": {"A": "old"}, "files": [{"text": "old", "new": 1}], "count": 1});
        let before = json!({"env": {"A": "old"}, "files": [{"text": "old"}], "count": 1, "absent": []});
        let after = json!({"env": {"A": "other"}, "files": [{"text": "other"}], "count": 1, "absent": []});
        carry(&mut row, &before, &after);
        let wanted =
            json!({"env": {"A": "other"}, "new": {"A": "old"}, "files": [{"text": "other", "new": 1}], "count": 1});
        assert_eq!(row, wanted);
    }
}
