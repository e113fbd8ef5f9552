//! The retention of logs. Hosts watch the setting and delete what exceeds it.

use api::controller::Restored;
use api::logs::{LogRetention, LogRetentionChange, RETENTION_SETTING};
use api::objects::{SETTINGS, Setting};
use rpc_server::serve::Call;
use types::ApiError;

use crate::records::change::{Change, json};
use crate::records::state::Controller;

/// `GET /log-retention`
pub(crate) fn get(controller: &Controller) -> Result<LogRetention, ApiError> {
    Ok(LogRetention::stored(&controller.store)?.unwrap_or_default())
}

/// `PUT /log-retention`
pub(crate) fn set(controller: &Controller, call: &Call, change: &LogRetentionChange) -> Result<LogRetention, ApiError> {
    update(controller, call, |before| change.over(before.unwrap_or_default()))
}

/// Take the setting of a backup, unless this cluster has its own.
pub(crate) fn restore(controller: &Controller, call: &Call, retention: LogRetention) -> Result<Restored, ApiError> {
    update(controller, call, |before| before.unwrap_or(retention)).map(|_| Restored::default())
}

fn update(
    controller: &Controller,
    call: &Call,
    new: impl Fn(Option<LogRetention>) -> LogRetention,
) -> Result<LogRetention, ApiError> {
    let (retention, _) = controller.writer.commit(call, || {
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
