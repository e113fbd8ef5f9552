//! The retention of logs. Hosts watch the setting and delete what exceeds it.

use api::controller::Restored;
use api::logs::{LogRetention, LogRetentionChange, RETENTION_SETTING};
use api::objects::{SETTINGS, Setting};
use types::ApiError;

use crate::records::change::Caller;
use crate::records::change::{Change, json};
use crate::records::state::Controller;

pub(crate) fn get(controller: &Controller) -> Result<LogRetention, ApiError> {
    Ok(LogRetention::stored(&controller.store)?.unwrap_or_default())
}

pub(crate) fn set(
    controller: &Controller,
    caller: &Caller,
    change: &LogRetentionChange,
) -> Result<LogRetention, ApiError> {
    update(controller, caller, |before| change.over(before.unwrap_or_default()))
}

/// Take the setting of a backup, unless this cluster has its own.
pub(crate) fn restore(controller: &Controller, caller: &Caller, retention: LogRetention) -> Result<Restored, ApiError> {
    update(controller, caller, |before| before.unwrap_or(retention)).map(|_| Restored::default())
}

fn update(
    controller: &Controller,
    caller: &Caller,
    new: impl Fn(Option<LogRetention>) -> LogRetention,
) -> Result<LogRetention, ApiError> {
    let (retention, _) = controller.writer.commit(caller, || {
        let retention = new(LogRetention::stored(&controller.store)?);
        retention.check()?;
        let row = Setting { value: json(&retention) };
        let change = Change::new()
            .compared(&get(controller)?, &retention)
            .with(|txn| SETTINGS.put_in(txn, &[RETENTION_SETTING], &row));
        Ok((change.tell(None, "log_retention", RETENTION_SETTING, json(&retention)), retention))
    })?;
    Ok(retention)
}
