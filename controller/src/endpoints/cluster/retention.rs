//! The cluster's retention settings. An app's overrides are in its record.

use api::objects::{KEEP_SETTING, SETTINGS, Setting};
use controller_core::retention;
use rpc_server::serve::Call;
use types::ApiError;
use types::retention::{ClusterRetention, EffectiveRetention};

use crate::records;
use crate::records::change::{Change, json};
use crate::records::state::Controller;

/// `PUT /keep`
pub(crate) fn set(
    controller: &Controller,
    call: &Call,
    change: &ClusterRetention,
) -> Result<EffectiveRetention, ApiError> {
    retention::check(change)?;
    let (kept, _) = controller.writer.commit(call, || {
        let now = change.over(&records::cluster::retention::told(&controller.store)?);
        let kept = retention::of_cluster(&now);
        let before = records::cluster::retention::of_cluster(&controller.store)?;
        let row = Setting { value: json(&now) };
        let change = Change::new().compared(&before, &kept).with(|txn| SETTINGS.put_in(txn, &[KEEP_SETTING], &row));
        Ok((change.tell(None, KEEP_SETTING, KEEP_SETTING, json(&kept)), kept))
    })?;
    Ok(kept)
}
