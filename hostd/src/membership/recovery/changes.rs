//! The changes that a recovery makes to the survivor's copy of the store, and the data that is lost with the other hosts.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use api::datastore::{LIVE_MEMBERS, STATE_ID, STATES, WANTED, WANTED_ID};
use api::{cell, objects, trust};
use consensus::recover::MemberCopy;
use serde::Serialize;
use serde::de::DeserializeOwned;
use store_client::Record;
use store_client::table::{Row, Table};
use types::datastore::{Datastore, Kind};
use types::host::{Host, HostState};
use types::{AppName, HostId, VolumeName};

use crate::core::membership::recovery::Contact;
use crate::core::membership::recovery::datastores::{Remains, shrink};
use crate::membership::members::store_address;

/// Quarantine of a lost host's subnet in milliseconds. It is long, because that host may return and use the subnet until
/// it learns of the recovery.
const QUARANTINE_MS: u64 = 7 * 24 * 3_600_000;

/// Keys with their new values; a key without a value is deleted.
type Changes = Vec<(String, Option<Vec<u8>>)>;

/// The data on the lost hosts.
#[derive(Debug, Default)]
pub struct Losses {
    /// The datastores that had members there.
    pub datastores: Vec<AffectedDatastore>,
    /// The volumes of apps that were there.
    pub volumes: Vec<AffectedVolume>,
    /// The number of volumes there that are in the trash.
    pub deleted_volumes: usize,
}

/// A volume that was on a lost host.
#[derive(Debug)]
pub struct AffectedVolume {
    /// Its name, app and host.
    pub title: String,
    /// The remaining host that has its standby.
    pub standby: Option<HostId>,
}

/// A datastore that had members on lost hosts.
#[derive(Debug)]
pub struct AffectedDatastore {
    /// Its name.
    pub name: AppName,
    /// Its engine.
    pub kind: Kind,
    /// The apps that use it.
    pub apps: Vec<AppName>,
    /// The data that the survivors have.
    pub remains: Remains,
    /// Its member count before and after the recovery.
    pub members: (u8, u8),
    /// Whether its failover was disabled, which the recovery undoes.
    pub was_frozen: bool,
}

/// The rows of `table` whose keys pass `filter`.
fn select<T: Serialize + DeserializeOwned>(
    copy: &MemberCopy,
    table: &Table<T>,
    filter: impl Fn(&str) -> bool,
) -> Result<Vec<Row<T>>> {
    let records = copy.list(table.prefix()).into_iter().filter(|(key, _)| filter(key));
    records.map(|(key, value)| Ok(table.decode(&Record { key, value, created: 0, revision: 0 })?)).collect()
}

fn rows<T: Serialize + DeserializeOwned>(copy: &MemberCopy, table: &Table<T>) -> Result<Vec<Row<T>>> {
    select(copy, table, |_| true)
}

fn row<T: Serialize + DeserializeOwned>(copy: &MemberCopy, table: &Table<T>, id: &[&str]) -> Result<Option<T>> {
    let wanted = table.key(id);
    Ok(select(copy, table, |key| key == wanted)?.pop().map(|row| row.value))
}

/// The cluster's hosts according to the copy.
pub(super) fn contacts(copy: &MemberCopy) -> Result<BTreeMap<HostId, Contact>> {
    let mut contacts = BTreeMap::<HostId, Contact>::new();
    for row in rows(copy, &trust::HOSTS)? {
        contacts.entry(HostId::parse(&row.id)?).or_default().key = row.value.key;
    }
    for row in rows(copy, &cell::HOSTS)? {
        contacts.entry(row.value.id.clone()).or_default().address = store_address(&row.value);
    }
    Ok(contacts)
}

/// Removes every host that is not `kept`. The scheduler then replaces the jobs of those hosts.
pub(super) fn plan(copy: &MemberCopy, own: &HostId, kept: &BTreeSet<HostId>, now_ms: u64) -> Result<(Changes, Losses)> {
    let mut changes = Changes::new();
    for host in contacts(copy)?.keys().filter(|host| *host != own) {
        let id = [host.as_str()];
        // A host that stays is absent too, until it has followed.
        changes.push((cell::PRESENCE.key(&id), None));
        if !kept.contains(host) {
            changes.extend(
                [trust::HOSTS.key(&id), cell::HOSTS.key(&id), api::encryption::REPORTS.key(&id)].map(|key| (key, None)),
            );
        }
    }
    for subnet in rows(copy, &trust::SUBNETS)?.iter().filter(|row| !kept.contains(&row.value)) {
        changes.push((trust::SUBNETS.key(&[&subnet.id]), None));
        changes.push((trust::RESTING.key(&[&subnet.id]), Some(trust::RESTING.encode(&(now_ms + QUARANTINE_MS)))));
    }
    // A drained survivor could not run the system apps.
    if let Some(record) = row(copy, &cell::HOSTS, &[own.as_str()])? {
        let record = Host { state: HostState::Up, restarting: false, ..record };
        changes.push((cell::HOSTS.key(&[own.as_str()]), Some(cell::HOSTS.encode(&record))));
    }
    let mut losses = Losses::default();
    let datastores = select(copy, &WANTED, |key| key.rsplit('/').next() == Some(WANTED_ID))?;
    for Row { value: wanted, .. } in &datastores {
        let state = row(copy, &STATES, &[wanted.app.as_str(), STATE_ID])?;
        let Some((shrunk, remains)) = shrink(wanted, state.as_ref(), kept) else { continue };
        changes.push((WANTED.key(&[wanted.app.as_str(), WANTED_ID]), Some(WANTED.encode(&shrunk))));
        // Leases are kept, so a lost member would seem to be alive for a while.
        let lost = wanted.seats.keys().filter(|seat| !shrunk.seats.contains_key(seat));
        changes.extend(lost.map(|seat| (LIVE_MEMBERS.key(&[wanted.app.as_str(), &seat.to_string()]), None)));
        losses.datastores.push(AffectedDatastore {
            name: wanted.name.clone(),
            kind: wanted.kind,
            apps: users(copy, wanted)?,
            remains,
            members: (wanted.members, shrunk.members),
            was_frozen: wanted.frozen,
        });
    }
    let apps = rows(copy, &objects::APPS)?;
    let standbys = rows(copy, &api::standbys::STANDBYS)?;
    for volume in rows(copy, &cell::VOLUMES)?.iter().filter(|row| !kept.contains(&row.value.host)) {
        let name = VolumeName::parse(&volume.id)?;
        let is_slot = datastores.iter().any(|row| name.is_of(&row.value.app));
        if is_slot || volume.value.is_disposable(&volume.id) {
            changes.push((cell::VOLUMES.key(&[&volume.id]), None));
        } else if !volume.value.blank {
            // The record stays, so that its jobs wait instead of starting with an empty volume.
            let host = &volume.value.host;
            match apps.iter().map(|row| &row.value).find(|app| name.is_of(&app.id)) {
                Some(app) => {
                    let copies = standbys.iter().filter(|row| row.value.volumes.contains(&name));
                    let standby = copies.filter_map(|row| row.value.to.clone()).find(|to| kept.contains(to));
                    let title = format!("{} of {}, on {host}", name.within(&app.id), app.name);
                    losses.volumes.push(AffectedVolume { title, standby });
                }
                None => losses.deleted_volumes += 1,
            }
        }
    }
    Ok((changes, losses))
}

/// The names of the apps that use a datastore.
fn users(copy: &MemberCopy, datastore: &Datastore) -> Result<Vec<AppName>> {
    let resource = row(copy, &objects::RESOURCES, &[datastore.app.as_str()])?;
    let mut names = Vec::new();
    for app in resource.map(|resource| resource.apps).unwrap_or_default() {
        names.extend(row(copy, &objects::APPS, &[app.as_str()])?.map(|app| app.name));
    }
    Ok(names)
}
