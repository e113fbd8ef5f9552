//! Writes releases so that they share a base, and deletes the bases that no release names. See `api::releases`.

use std::collections::BTreeSet;

use api::objects::LATEST;
use api::releases::sharing::pack;
use api::releases::{Format, RELEASE_BASES, RELEASE_FORMAT, RELEASE_ROWS, RELEASES};
use store_client::StoreClient;
use types::app::Release;
use types::{ApiError, AppId, Fault, ReleaseId};

use crate::limits::RELEASE_BASES_BYTES_MAX;
use crate::records::apps::system;
use crate::records::change::{Change, json};
use crate::records::previews;

/// Bases deleted in one transaction.
const BASES_PER_TXN: usize = 15;

/// Add a release's row to a change, with a new base if that of the `previous` release does not serve.
pub(crate) fn write(
    store: &StoreClient,
    change: Change,
    release: &Release,
    previous: Option<&ReleaseId>,
) -> Result<Change, ApiError> {
    let (app, id) = (release.app_id.as_str(), [release.id.as_str()]);
    let format = RELEASE_FORMAT.get(store, &[LATEST])?.filter(|row| row.value == Format::Shared);
    // A daemon of any version must be able to install the system apps.
    let Some(format) = format.filter(|_| !system::is_system_id(&release.app_id)) else {
        return Ok(change.with(|txn| RELEASES.put_in(txn, &id, release)));
    };
    let previous = previous.map(|id| RELEASE_ROWS.get(store, &[id.as_str()])).transpose()?.flatten();
    let relation = previous.and_then(|row| row.value.base);
    let base = relation.as_ref().map(|base| RELEASE_BASES.get(store, &[app, &base.id])).transpose()?.flatten();
    // The id has the size, so that an app's total is known without reading its bases.
    let bytes = json(release).len();
    let new_id = &format!("{:.12}-{bytes}", os::entropy::secret());
    let packed = pack(release, relation.as_ref().zip(base.as_ref().map(|row| &row.value)), new_id);
    let change = match (&packed.base, base) {
        (Some(new), _) => {
            check_room(store, &new.app_id, bytes)?;
            change.with(|txn| RELEASE_BASES.put_in(txn, &[app, new_id], new))
        }
        (None, Some(base)) => change.with(|txn| txn.if_unchanged(&RELEASE_BASES.key(&[&base.id]), base.revision)),
        (None, None) => change,
    };
    let change = change.with(|txn| txn.if_unchanged(&RELEASE_FORMAT.key(&[LATEST]), format.revision));
    Ok(change.with(|txn| RELEASE_ROWS.put_in(txn, &id, &packed.row)))
}

fn check_room(store: &StoreClient, app: &AppId, mut bytes: usize) -> Result<(), ApiError> {
    let apps = previews::with_siblings(store, app)?;
    for record in apps.iter().flat_map(|app| store.scan(&RELEASE_BASES.key(&[app.as_str(), ""])).keys_only()) {
        bytes += record?.key.rsplit('-').next().and_then(|size| size.parse::<usize>().ok()).unwrap_or(0);
    }
    if bytes <= RELEASE_BASES_BYTES_MAX {
        return Ok(());
    }
    let (others, most) = (previews::and_siblings(apps.len() > 1), RELEASE_BASES_BYTES_MAX >> 20);
    let text = format!("the releases of this app{others} hold more than {most} MiB of settings");
    Err(Fault::OverLimit
        .error(text)
        .hint("delete old ones with `slipway releases delete`, or keep fewer: `slipway releases keep releases=10`"))
}

/// Add the deletion of some bases of an app that are not among `named`, the ids of the bases that its releases name.
pub(crate) fn remove_others(
    store: &StoreClient,
    change: Change,
    app: &AppId,
    named: &BTreeSet<String>,
) -> Result<Change, ApiError> {
    let records = store.scan(&RELEASE_BASES.key(&[app.as_str(), ""])).keys_only().collect::<Result<Vec<_>, _>>()?;
    let keys = records.iter().map(|record| &record.key);
    let unnamed = keys.filter(|key| key.strip_prefix(RELEASE_BASES.prefix()).is_some_and(|id| !named.contains(id)));
    Ok(unnamed.take(BASES_PER_TXN).fold(change, |change, key| change.with(|txn| txn.delete(key))))
}
