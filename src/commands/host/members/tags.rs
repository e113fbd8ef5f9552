//! `host tags`: a host's zone, placement tags and reservation.

use std::collections::BTreeMap;

use anyhow::{Result, bail};
use api::cell::{CLAIMS, HOSTS};
use api::objects::{APP_NAMES, APPS};
use cli::Context;
use cli::support::barrier::await_hosts;
use cli::support::term::{self, Format};
use hostd::config::Config;
use hostd::drain::{change, known};
use stdx::IntoTree as _;
use store_client::StoreClient;
use types::host::{Host, PLACEMENT_FORMAT};
use types::job::Lifecycle;
use types::reservation::{APP_PREFIX, BUILDS, DATASTORES, FALLBACK, RESERVED_FOR, Reservation, Reservations, Work};
use types::{AppId, Fault, HostId};

use super::{holdings, is_pinned};

/// Every scheduling decision reads the purposes of all reserved hosts.
const PURPOSES_MAX: usize = 50;

/// Shows or sets a host's placement tags.
pub(in crate::commands::host) fn run(context: &Context, config: &Config, host: &str, tags: &[String]) -> Result<()> {
    let store = super::store(config);
    let wanted = tags.iter().map(|tag| parse(&store, tag)).collect::<Result<Vec<_>>>()?;
    let mut record = known(&store, host)?.value;
    if !wanted.is_empty() {
        record = change(&store, host, |record| {
            for (name, value) in &wanted {
                record.tags.remove(name);
                if name == "zone" {
                    record.zone.clone_from(value);
                } else if !value.is_empty() {
                    record.tags.insert(name.clone(), value.clone());
                }
            }
        })?;
        await_hosts(&store, &config.run_dir);
    }
    let all = shown(&store, &record);
    if context.format == Format::Json {
        return term::json(&all);
    }
    all.iter().for_each(|(name, value)| term::out(&format!("{name}={value}")));
    if wanted.is_empty() || wanted.iter().any(|(name, _)| [RESERVED_FOR, FALLBACK].contains(&name.as_str())) {
        note_effects(&store, &record)?;
    }
    Ok(())
}

/// A host's tags with its zone, and with the names of the apps that it is reserved for.
pub(super) fn shown(store: &StoreClient, host: &Host) -> BTreeMap<String, String> {
    let mut all = host.tags.clone();
    if !host.zone.is_empty() {
        all.insert("zone".to_owned(), host.zone.clone());
    }
    let named = |word: &str| {
        let app = word.strip_prefix(APP_PREFIX).and_then(|id| APPS.get(store, &[id]).ok()?);
        app.map_or_else(|| word.to_owned(), |row| format!("{APP_PREFIX}{}", row.value.name))
    };
    if let Some(purposes) = all.get_mut(RESERVED_FOR) {
        *purposes = Vec::from_iter(purposes.split(',').map(named)).join(",");
    }
    all
}

fn parse(store: &StoreClient, tag: &str) -> Result<(String, String)> {
    let (name, value) = cli::support::context::pair(tag)?;
    if name == RESERVED_FOR && !value.is_empty() {
        return Ok((name.to_owned(), purposes(store, value)?));
    }
    if name == FALLBACK && !["", "true", "false"].contains(&value) {
        bail!(Fault::Validation.error(format!("{FALLBACK} must be true or false, not {value:?}")));
    }
    let is_name = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./".contains(&byte);
    if name.is_empty() || name.len() > 63 || value.len() > 255 || !name.bytes().all(is_name) {
        let rule = "a name has 1 to 63 letters, digits, -, _, . and /, a value at most 255 bytes";
        bail!(Fault::Validation.error(format!("{tag:?} is not valid: {rule}")).hint("NAME= removes a tag"));
    }
    Ok((name.to_owned(), value.to_owned()))
}

/// The stored form of a reservation. It has the ids of apps, so that it follows a rename and not a name's next owner.
fn purposes(store: &StoreClient, value: &str) -> Result<String> {
    if let Some(row) = HOSTS.list(store, &[])?.0.iter().find(|row| row.value.store_format < PLACEMENT_FORMAT) {
        let error =
            Fault::VersionsDiffer.error(format!("host {} has a version that would ignore a reservation", row.id));
        bail!(error.hint("finish the upgrade of the cluster first"));
    }
    let words = value.split(',').map(str::trim).into_set();
    if words.len() > PURPOSES_MAX {
        bail!(Fault::OverLimit.error(format!("a host can be reserved for at most {PURPOSES_MAX} purposes")));
    }
    let mut stored = Vec::new();
    for word in words {
        match word.strip_prefix(APP_PREFIX) {
            Some(name) => stored.push(format!("{APP_PREFIX}{}", app_id(store, name)?)),
            None if [BUILDS, DATASTORES].contains(&word) => stored.push(word.to_owned()),
            None => {
                let error = Fault::Validation.error(format!("a host cannot be reserved for {word:?}"));
                bail!(error.hint(format!("list {BUILDS}, {DATASTORES} or {APP_PREFIX}NAME, separated by commas")));
            }
        }
    }
    Ok(stored.join(","))
}

fn app_id(store: &StoreClient, name: &str) -> Result<AppId> {
    let named = APP_NAMES.get(store, &[name])?.map(|row| row.value);
    let Some(row) = APPS.get(store, &[named.as_ref().map_or(name, AppId::as_str)])? else {
        bail!(Fault::AppNotFound.error(format!("there is no app {name:?}")));
    };
    if row.value.is_system() || row.value.datastore().is_some() {
        let error = Fault::Validation.error(format!("a host cannot be reserved for {name}"));
        bail!(error.hint(format!("system apps run on every host, and `{DATASTORES}` stands for all datastores")));
    }
    Ok(row.value.id)
}

/// Say what a host's reservation does, and what does not follow it.
fn note_effects(store: &StoreClient, record: &Host) -> Result<()> {
    let (host, reservations) = (&record.id, api::cell::reservations(store)?);
    let Some(own) = Reservation::of(&record.tags) else { return Ok(()) };
    let hosts = Vec::from_iter(HOSTS.list(store, &[])?.0.into_iter().map(|row| row.value));
    for (work, purpose) in [(Work::Build, BUILDS), (Work::Datastore, DATASTORES)] {
        let reserved = Vec::from_iter(hosts.iter().filter(|other| reservations.is_for(&other.id, work)));
        if !own.is_for(work) {
            continue;
        }
        let names = Vec::from_iter(reserved.iter().map(|other| other.id.as_str())).join(", ");
        let waits = |other: &&&Host| Reservation::of(&other.tags).is_some_and(|one| !one.falls_back);
        term::note(&match reserved.iter().find(waits) {
            None => format!("new {purpose} go to {names}, or to the unreserved hosts while none of those is up"),
            Some(other) => format!(
                "new {purpose} go only to {names}; `slipway host tags {} {FALLBACK}=true` allows others while none of those is up",
                other.id
            ),
        });
        if work == Work::Datastore && reserved.len() < 3 {
            term::note("with fewer than three hosts for datastores, a new one has no failover");
        }
    }
    if !own.apps.is_empty() {
        term::note(
            "its apps can also use the unreserved hosts; `slipway process set TYPE --tag NAME=VALUE` confines them",
        );
    }
    if hosts.iter().all(|other| Reservation::of(&other.tags).is_some()) {
        term::note("every host is reserved now, so no job of any other app can start");
    }
    note_others(store, host, &reservations)
}

/// List the jobs and data on a host that it is not reserved for.
fn note_others(store: &StoreClient, host: &HostId, reservations: &Reservations) -> Result<()> {
    let mut leaving = Vec::new();
    for claim in CLAIMS.list(store, &[host.as_str()])?.0.into_iter().map(|row| row.value) {
        let is_service = claim.spec.lifecycle != Lifecycle::Batch && claim.stop.is_none();
        if is_service && !is_pinned(&claim) && !reservations.admits(host, Work::of(&claim.spec)) {
            leaving.push(format!("{}/{}", claim.spec.app_name, claim.spec.process_type));
        }
    }
    if !leaving.is_empty() {
        let leaving = Vec::from_iter(leaving.into_iter().into_set()).join(", ");
        term::note(&format!("these jobs leave {host} as soon as their successors are up elsewhere: {leaving}"));
    }
    let mut staying = Vec::new();
    let datastores = api::datastore::views(store)?;
    for holding in holdings::of_host(store, host.as_str())? {
        let is_admitted = match datastores.iter().any(|view| holding.volume.is_of(&view.wanted.app)) {
            true => reservations.admits(host, Work::Datastore),
            false => reservations.admits_volume(host, &holding.volume),
        };
        if !is_admitted {
            staying.push(holding.name);
        }
    }
    if !staying.is_empty() {
        let staying = Vec::from_iter(staying.into_iter().into_set()).join(", ");
        term::note(&format!(
            "this data is still on {host}, and its jobs run there: {staying}; `slipway host drain {host}` and then `undrain` move it"
        ));
    }
    Ok(())
}
