//! The tables of the encryption between hosts. [`types::encryption`] has their rows and the steps of a change.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use stdx::IntoTree as _;
use store_client::table::{SmallTable, Table};
use store_client::{StoreClient, StoreError, Txn};
use types::HostId;
use types::encryption::{Encryption, EncryptionAction, EncryptionState, TunnelReport};
use types::host::Host;

use crate::cell;
use crate::objects::LATEST;

/// The cluster's state: one row, [`LATEST`], which is absent if it has never been encrypted. The controller sets its target, and
/// hosts take the steps.
pub const STATE: Table<EncryptionState> = Table::new("objects/encryption/");

/// The public keys and the progress of each host, by its id. Only daemons may write here.
pub const REPORTS: SmallTable<TunnelReport> = SmallTable::new("trust/tunnels/");

/// A change of the encryption between hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct EncryptionChange {
    /// The change.
    pub action: EncryptionAction,
}

/// The state with all hosts, and the revision of its row.
///
/// A host counts from its first start. Until then it has no jobs, and a host that joins and never starts holds up nothing.
///
/// # Errors
/// If the store cannot be read.
pub fn read(store: &StoreClient) -> Result<(Encryption, u64), StoreError> {
    let (state, revision) = STATE.get(store, &[LATEST])?.map(|row| (row.value, row.revision)).unwrap_or_default();
    let hosts = cell::HOSTS.list(store, &[])?.0.into_iter().map(|row| row.value);
    let mut reports = REPORTS.list(store, &[])?.0.into_iter().map(|row| (row.id, row.value)).into_map();
    let mut current = |host: &Host| reports.remove(host.id.as_str()).filter(|report| report.version == host.version);
    let reports = hosts.map(|host| (host.id.clone(), current(&host))).into_map();
    let present = cell::PRESENCE.list(store, &[])?.0.iter().filter_map(|row| HostId::parse(&row.id).ok()).into_set();
    Ok((Encryption { state, reports, present }, revision))
}

/// Add a compare-and-swap of the state that was read at `revision`.
#[must_use]
pub fn replace_in(txn: Txn, revision: u64, state: &EncryptionState) -> Txn {
    STATE.put_in(txn.if_unchanged(&STATE.key(&[LATEST]), revision), &[LATEST], state)
}
