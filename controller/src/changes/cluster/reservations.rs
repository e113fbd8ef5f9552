//! The reservations of hosts in backups. Other tags describe a machine, and are not restored to another.

use api::cell::HOSTS;
use api::controller::{BackupObject, Restored};
use store_client::StoreClient;
use types::app::Map;
use types::host::Host;
use types::reservation::{FALLBACK, RESERVED_FOR, Reservation};
use types::{ApiError, HostId};

use crate::records::change::{Caller, Change};
use crate::records::state::Controller;

fn is_own(name: &str) -> bool {
    [RESERVED_FOR, FALLBACK].contains(&name)
}

pub(crate) fn backup(store: &StoreClient) -> Result<Vec<BackupObject>, ApiError> {
    let mut objects = Vec::new();
    for mut host in HOSTS.list(store, &[])?.0.into_iter().map(|row| row.value) {
        if Reservation::of(&host.tags).is_some() {
            host.tags.retain(|name, _| is_own(name));
            objects.push(BackupObject::Reservation { host: host.id, tags: host.tags });
        }
    }
    Ok(objects)
}

/// Reserve the host of the same name, unless it has a reservation, or the restored apps would have no host.
pub(crate) fn restore(
    controller: &Controller,
    caller: &Caller,
    host: &HostId,
    tags: &Map,
) -> Result<Restored, ApiError> {
    let (store, id) = (&controller.store, [host.as_str()]);
    let step = || {
        let left_out = |why: &str| {
            let purposes = tags.get(RESERVED_FOR).map_or("", String::as_str);
            let warning = format!(
                "{host} was reserved, and {why}; `slipway host tags HOST {RESERVED_FOR}={purposes}` reserves another"
            );
            Ok((Change::new(), Restored { warning: Some(warning) }))
        };
        let Some(row) = HOSTS.get(store, &id)? else { return left_out("is not in this cluster") };
        let mut record = row.value;
        if Reservation::of(&record.tags).is_some() {
            return Ok((Change::new(), Restored::default()));
        }
        let is_free = |other: &Host| other.id != *host && Reservation::of(&other.tags).is_none();
        if !HOSTS.list(store, &[])?.0.iter().any(|row| is_free(&row.value)) {
            return left_out("is now the only host for other work");
        }
        record.tags.extend(tags.clone().into_iter().filter(|(name, _)| is_own(name)));
        let change =
            Change::new().with(|txn| HOSTS.put_in(txn.if_unchanged(&HOSTS.key(&id), row.revision), &id, &record));
        Ok((change, Restored::default()))
    };
    Ok(controller.writer.commit(caller, step)?.0)
}
