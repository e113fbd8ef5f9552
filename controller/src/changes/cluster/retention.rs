//! The cluster's retention settings. An app's overrides are in its record.

use api::objects::{KEEP_SETTING, SETTINGS, Setting};
use controller_core::retention;
use types::ApiError;
use types::retention::{ClusterRetention, EffectiveRetention};

use crate::records;
use crate::records::change::Caller;
use crate::records::change::{Change, json};
use crate::records::state::Controller;

pub(crate) fn set(
    controller: &Controller,
    caller: &Caller,
    change: &ClusterRetention,
) -> Result<EffectiveRetention, ApiError> {
    retention::check(change)?;
    let (kept, _) = controller.writer.commit(caller, || {
        let now = change.over(&records::cluster::retention::told(&controller.store)?);
        let kept = retention::of_cluster(&now);
        let before = records::cluster::retention::of_cluster(&controller.store)?;
        let row = Setting { value: json(&now) };
        let change = Change::new().compared(&before, &kept).with(|txn| SETTINGS.put_in(txn, &[KEEP_SETTING], &row));
        Ok((change.tell(None, KEEP_SETTING, KEEP_SETTING, json(&kept)), kept))
    })?;
    Ok(kept)
}
