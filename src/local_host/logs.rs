//! Reads the logs of jobs from this host's disk, for a daemon that waits for a quorum and serves no API yet.

use anyhow::{Result, ensure};
use api::controller::LogMessage;
use api::logs::SearchEvent;
use containerd_lite::limits::LOG_LINES_MAX;
use containerd_lite::logs::{self, LogQuery, Logs};
use hostd::config::Config;
use rpc::client::Query;
use types::AppId;

/// The retained lines of an app's jobs. `query` is that of the host API.
pub(super) fn read(config: &Config, app: &AppId, query: Query<'_>) -> Result<Vec<LogMessage>> {
    let value = |name: &str| query.iter().find(|(key, _)| *key == name).map(|(_, value)| *value);
    let mut query = LogQuery::parse(Some(app.clone()), value)?;
    query.follow = false;
    let mut lines = Vec::new();
    logs::read(&Logs::of(&config.data_dir), &config.host, &query, &mut |event| {
        if let SearchEvent::Line(line) = event {
            lines.push(*line);
        }
        lines.len() <= LOG_LINES_MAX
    })?;
    ensure!(
        lines.len() <= LOG_LINES_MAX,
        "more than {LOG_LINES_MAX} lines match; without the daemon, narrow the search or give --lines"
    );
    Ok(lines)
}
