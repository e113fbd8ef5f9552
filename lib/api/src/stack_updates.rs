//! The tables of stack updates. The controller writes them, and each has one row, [`LATEST`].

use store_client::table::Table;
use store_client::{StoreClient, StoreError};
use types::stack_update::{CodeAge, StackCheck, StackUpdate, UpdateSettings};

use crate::objects::LATEST;

/// The settings.
pub const SETTINGS: Table<UpdateSettings> = Table::new("objects/stack-updates/settings/");
/// The latest check of the mirrors.
pub const CHECKS: Table<StackCheck> = Table::new("objects/stack-updates/checks/");
/// The apps with a language past its end of life, or with an image that is older than [`IMAGE_DAYS_MAX`].
pub const OLD_CODE: Table<Vec<CodeAge>> = Table::new("objects/stack-updates/code/");
/// The latest update.
pub const UPDATES: Table<StackUpdate> = Table::new("objects/stack-updates/runs/");

/// The age from which an image is a condition.
pub const IMAGE_DAYS_MAX: u64 = 90;

/// The settings, or the defaults.
///
/// # Errors
/// If the store cannot be read.
pub fn settings(store: &StoreClient) -> Result<UpdateSettings, StoreError> {
    Ok(SETTINGS.get(store, &[LATEST])?.map(|row| row.value).unwrap_or_default())
}

/// The latest check, which is empty before the first one.
///
/// # Errors
/// If the store cannot be read.
pub fn check(store: &StoreClient) -> Result<StackCheck, StoreError> {
    Ok(CHECKS.get(store, &[LATEST])?.map(|row| row.value).unwrap_or_default())
}

/// The latest update.
///
/// # Errors
/// If the store cannot be read.
pub fn latest(store: &StoreClient) -> Result<Option<StackUpdate>, StoreError> {
    Ok(UPDATES.get(store, &[LATEST])?.map(|row| row.value))
}
