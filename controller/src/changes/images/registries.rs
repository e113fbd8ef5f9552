//! Stores the logins and settings of registries.

pub(crate) mod validate;

use api::controller::RegistryRecord;
use api::objects::REGISTRIES;
use types::ApiError;

use crate::records::change::{Change, json};
use crate::records::secrets;
use crate::records::state::Controller;

/// The change that stores a sealed record. Its event has no settings.
pub(crate) fn put(record: &RegistryRecord, subject: &str) -> Change {
    let id = [RegistryRecord::id_of(record.app.as_ref())];
    let change = Change::new().with(|txn| {
        match record.registries.is_empty() && record.mirror.is_none() && record.catalog.is_none() {
            true => txn.delete(&REGISTRIES.key(&id)),
            false => REGISTRIES.put_in(txn, &id, record),
        }
    });
    change.tell(record.app.as_ref(), "registry", subject, json(&Vec::from_iter(record.registries.keys())))
}

/// The change that restores a record of a backup. A password whose key was lost stays hidden, and fails its pulls.
pub(crate) fn restored(controller: &Controller, record: &RegistryRecord) -> Result<Change, ApiError> {
    let mut checked = RegistryRecord { app: record.app.clone(), ..RegistryRecord::default() };
    for (name, settings) in &record.registries {
        checked.registries.insert(validate::name("registry", name)?, validate::settings(settings)?);
    }
    checked.mirror = record.mirror.as_deref().filter(|_| record.app.is_none()).map(validate::mirror).transpose()?;
    checked.catalog = record.catalog.as_deref().filter(|_| record.app.is_none()).map(validate::catalog).transpose()?;
    secrets::seal_texts(controller, &checked.owner(), checked.passwords())?;
    validate::size(&checked)?;
    Ok(put(&checked, RegistryRecord::id_of(record.app.as_ref())))
}
