//! Summaries of the tables that are too large to read for each evaluation: jobs, ended jobs and deployments.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use api::cell::{CLAIMS, ENDED, STATUS};
use api::objects::DEPLOYMENTS;
use os::clock::WallTime;
use os::signal::Shutdown;
use stdx::IntoTree as _;
use store_client::StoreClient;
use store_client::table::{Row, RowChange, TableEvent, TableWatch};
use types::app::Deployment;
use types::host::{EndCause, EndedJob};
use types::job::{DownReason, JobState};
use types::verdict::Outcome;
use types::{AppId, ProcessType};

use crate::core::observation::{Crash, LastDeployment, Observation};

/// The summaries of a table's rows, by id; `None` until the table has been read.
type Mirror<T> = Arc<Mutex<Option<BTreeMap<String, T>>>>;

/// Follows the jobs, crashes and deployments of all apps.
#[derive(Debug)]
pub struct History {
    claims: Mirror<(AppId, ProcessType)>,
    /// The jobs that are up, by the ids of their claims.
    up: Mirror<()>,
    crashes: Mirror<Crash>,
    deployments: Mirror<(AppId, LastDeployment)>,
}

impl History {
    /// Follow the tables until `shutdown`.
    ///
    /// # Errors
    /// If a thread cannot be started.
    pub fn follow(store: &StoreClient, shutdown: &Shutdown) -> io::Result<History> {
        Ok(History {
            claims: mirror(CLAIMS.watch(store, &[], shutdown), |row, _| {
                Some((row.value.spec.app, row.value.spec.process_type))
            })?,
            up: mirror(STATUS.watch(store, &[], shutdown), |row, _| (row.value.state == JobState::Up).then_some(()))?,
            crashes: mirror(ENDED.watch(store, &[], shutdown), |row, _| crash(row.value))?,
            deployments: mirror(DEPLOYMENTS.watch(store, &[], shutdown), deployment)?,
        })
    }

    /// Add the history to an observation.
    pub fn complete(&self, seen: &mut Observation) {
        seen.jobs_up = self.jobs_up();
        seen.crashes = self.crashes.lock().unwrap_or_else(PoisonError::into_inner).as_ref().map(|rows| {
            let mut crashes = Vec::from_iter(rows.values().cloned());
            crashes.sort_by_key(|crash| crash.ended_ms);
            crashes
        });
        seen.deployments = self.deployments.lock().unwrap_or_else(PoisonError::into_inner).as_ref().map(|rows| {
            let mut all = Vec::from_iter(rows.values());
            all.sort_by_key(|(_, last)| last.revision);
            // The last value of a key stays.
            let mut latest: BTreeMap<&AppId, &LastDeployment> = all.iter().map(|(app, last)| (app, last)).into_map();
            // A release that is watched again after a rollback has its verdict in its own deployment.
            for (app, own) in all.into_iter().filter(|(_, one)| one.worse.is_some()) {
                if latest[app].undone.is_some() && own.is_watched_again && own.release == latest[app].release {
                    latest.insert(app, own);
                }
            }
            latest.into_iter().map(|(app, last)| (app.clone(), last.clone())).into_map()
        });
    }

    fn jobs_up(&self) -> Option<BTreeMap<(AppId, ProcessType), u32>> {
        let claims = self.claims.lock().unwrap_or_else(PoisonError::into_inner);
        let up = self.up.lock().unwrap_or_else(PoisonError::into_inner);
        let claims = claims.as_ref()?;
        let mut counts = BTreeMap::new();
        for process in up.as_ref()?.keys().filter_map(|id| claims.get(id)) {
            *counts.entry(process.clone()).or_default() += 1;
        }
        Some(counts)
    }
}

/// `summarise` receives the time of a change that was seen as it happened.
fn mirror<T: 'static, S: Send + 'static>(
    watch: TableWatch<T>,
    summarise: fn(Row<T>, Option<u64>) -> Option<S>,
) -> io::Result<Mirror<S>> {
    // Rows are summarised as they are read. Those up to the last delivered revision are not news.
    let loaded = Arc::new(AtomicU64::new(u64::MAX));
    let since = Arc::clone(&loaded);
    let events = watch.keeping(move |row| {
        let is_live = row.revision > since.load(Ordering::Relaxed);
        summarise(row, is_live.then(|| os::clock::wall().unix_millis()))
    });
    let mirror = Mirror::default();
    let shared = Arc::clone(&mirror);
    os::thread::spawn("health-watch", move || {
        for event in events {
            let mut rows = shared.lock().unwrap_or_else(PoisonError::into_inner);
            let changes = match event {
                TableEvent::Reset { rows: all, revision } => {
                    *rows = Some(all.into_iter().map(|(id, row)| (id, row.value)).into_map());
                    loaded.store(revision, Ordering::Relaxed);
                    continue;
                }
                TableEvent::Changes { changes, revision } => {
                    loaded.store(revision, Ordering::Relaxed);
                    changes
                }
            };
            let rows = rows.get_or_insert_default();
            for change in changes {
                let (id, summary) = match change {
                    RowChange::Put(row) => (row.id, Some(row.value)),
                    RowChange::Deleted { id, .. } => (id, None),
                };
                rows.remove(&id);
                rows.extend(summary.map(|summary| (id, summary)));
            }
        }
    })?;
    Ok(mirror)
}

fn crash(job: EndedJob) -> Option<Crash> {
    let EndedJob { app, release, process_type, reason, cause, started_ms, ended_ms, .. } = job;
    // Tasks have checks of their own.
    let is_crash =
        cause == EndCause::Unasked && reason != DownReason::Lost && !process_type.as_str().starts_with("task-");
    let ran_ms = if started_ms == 0 { 0 } else { ended_ms.saturating_sub(started_ms) };
    Some(Crash { app, release: release.filter(|_| is_crash)?, process_type, reason, ran_ms, ended_ms })
}

fn deployment(row: Row<Deployment>, changed_ms: Option<u64>) -> Option<(AppId, LastDeployment)> {
    let Deployment { app, new_release, status, progress, error, deploy_timeout, created_at, finished_at, .. } =
        row.value;
    if progress.queued && !status.is_final() {
        return None;
    }
    let time = |text: Option<String>| Some(WallTime::parse(&text?)?.unix_millis());
    let recorded_ms = || progress.phases.last().map(|phase| phase.began_ms).or_else(|| time(created_at));
    let has_own_timer = progress.paused_by.is_some() || progress.share.is_some() || progress.command.is_some();
    let last = LastDeployment {
        revision: row.created,
        release: new_release,
        is_watched_again: progress.is_watched_again,
        has_rollback_warning: progress.verdict.as_ref().is_some_and(|verdict| verdict.rollback_warning.is_some()),
        status,
        undone: progress.undoes.as_ref().map(|failed| {
            // The first note is the cause. Of the others, only warnings are about the release that failed.
            let notes = progress.notes.iter().enumerate().filter(|(at, note)| *at == 0 || note.starts_with("warning"));
            let cause = os::text::printable(&Vec::from_iter(notes.map(|(_, note)| note.as_str())).join("; "), 500);
            format!("{cause}; the failed deployment is {:.8}", failed.as_str())
        }),
        worse: match &progress.verdict {
            Some(verdict) if verdict.outcome == Outcome::Worse => Some(format!(
                "v{} does worse than earlier: {}",
                verdict.version,
                os::text::printable(&verdict.summary, 500)
            )),
            _ => None,
        },
        changed_ms: time(finished_at).or(changed_ms).or_else(recorded_ms)?,
        timeout_ms: (!has_own_timer).then_some(u64::from(deploy_timeout) * 1_000),
        detail: os::text::printable(
            error.or(progress.waiting).unwrap_or_default().lines().next().unwrap_or_default(),
            500,
        ),
    };
    Some((app, last))
}
