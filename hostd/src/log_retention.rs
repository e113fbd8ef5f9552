//! Follows the retention setting of logs, and deletes the logs that exceed it. A copy on disk keeps it in force without the store.

use std::collections::BTreeMap;
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::time::Duration;

use anyhow::Result;
use api::logs::{LogRetention, RETENTION_SETTING};
use api::objects::SETTINGS;
use containerd_lite::logs::Logs;
use os::signal::Shutdown;
use store_client::StoreClient;

use crate::config::Config;

/// Interval of the checks of free space.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The shortest and the longest interval between passes over all logs while the disk has space.
const PASS_INTERVAL_MIN: Duration = Duration::from_secs(30);
const PASS_INTERVAL_MAX: Duration = Duration::from_secs(600);

/// The pause after a pass, as a multiple of its duration: normally, and on a nearly full disk.
const PAUSE_FACTOR: u32 = 2_000;
const PAUSE_FACTOR_SHORT: u32 = 50;

/// Runs until `shutdown`.
pub(crate) fn follow(config: &Config, store: &StoreClient, shutdown: &Shutdown) -> Result<()> {
    let (sender, changes) = sync_channel(1);
    let events = SETTINGS.watch(store, &[], shutdown).acknowledged("log retention");
    os::thread::spawn("log-setting", move || {
        let mut rows = BTreeMap::new();
        let mut sent = None;
        for (event, pending) in events.with_pending() {
            event.apply(&mut rows);
            let stored = rows.get(RETENTION_SETTING).and_then(|row| serde_json::from_str(&row.value.value).ok());
            let retention: LogRetention = stored.unwrap_or_default();
            // Other settings do not wait for a pass that is running.
            if sent == Some(retention) {
                continue;
            }
            sent = Some(retention);
            if sender.send((retention, pending)).is_err() {
                return;
            }
        }
    })?;
    let logs = Logs::of(&config.data_dir);
    os::thread::spawn("log-retention", move || {
        // A missing copy must not delete what the cluster's setting keeps, so the first pass waits for the store or a full disk.
        let mut retention: Option<LogRetention> = None;
        let mut passed_at = os::clock::now();
        let mut took = Duration::ZERO;
        loop {
            let is_changed = match changes.recv_timeout(os::clock::until_turn(CHECK_INTERVAL)) {
                Ok((new, _pending)) => {
                    retention = Some(new);
                    save(&logs, &new);
                    true
                }
                Err(RecvTimeoutError::Timeout) => false,
                Err(RecvTimeoutError::Disconnected) => return,
            };
            let pause = os::clock::now().since(passed_at);
            let is_due =
                retention.is_some() && pause >= (took * PAUSE_FACTOR).clamp(PASS_INTERVAL_MIN, PASS_INTERVAL_MAX);
            if is_changed || is_due || (pause >= took * PAUSE_FACTOR_SHORT && logs.is_disk_short()) {
                let started = os::clock::now();
                pass(&logs, retention);
                passed_at = os::clock::now();
                took = passed_at.since(started);
            }
        }
    })?;
    Ok(())
}

fn save(logs: &Logs, retention: &LogRetention) {
    if let Err(error) = logs.set_retention(retention) {
        log::warn!(error:% = os::text::chain(&error); "cannot save the retention of logs");
    }
}

fn pass(logs: &Logs, retention: Option<LogRetention>) {
    // A full disk may have refused it before.
    if let Some(retention) = &retention {
        save(logs, retention);
    }
    if let Err(error) = logs.trim(&retention.unwrap_or_else(|| logs.retention()), os::clock::wall().unix_millis()) {
        log::warn!(error:% = os::text::chain(&error); "cannot delete old logs");
    }
}
