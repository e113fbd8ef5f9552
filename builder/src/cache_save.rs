//! Stores a build's cache for other hosts, without keeping the client waiting for it.
//!
//! A cache that is stored by the end of the deployment is recorded with the build. Any other is recorded later, under the app's
//! lock. The next build of the app abandons a save in progress, whose job would keep it from the cache, and saves its own.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use api::controller::{self as endpoints, BuildCache};
use types::{ApiError, AppId, HostId, JobId};

use crate::context::{Builder, Context};
use crate::error::failed;
use crate::job::AttachedJob;
use crate::spool;

/// Timeout for a job that sends nothing more of its cache.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);

/// Poll interval for the lock, which the build holds until its deployment has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The saves in progress, at most one for each app.
#[derive(Clone, Default)]
pub(crate) struct CacheSaves(Arc<Mutex<BTreeMap<AppId, Save>>>);

struct Save {
    job: JobId,
    connection: UnixStream,
    /// The result, once it is in the blob store.
    stored: Option<BuildCache>,
}

impl CacheSaves {
    fn saves(&self) -> MutexGuard<'_, BTreeMap<AppId, Save>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Receive the cache of a job that has sent its slug.
    pub(crate) fn start(&self, context: &Context<'_>, job: AttachedJob<'_>, mark: String) -> Result<(), ApiError> {
        let (builder, app) = (context.builder.clone(), context.app.id.clone());
        let (id, host) = (job.id.clone(), job.host.clone());
        let (connection, mut content) = job.detach()?;
        connection.set_read_timeout(Some(IDLE_TIMEOUT)).map_err(failed("set a timeout"))?;
        self.saves().insert(app.clone(), Save { job: id.clone(), connection, stored: None });
        let save = move || {
            let saves = &builder.cache_saves;
            let saved = store(&builder, &app, &mut content, (host, mark));
            if let Err(error) = saved.and_then(|cache| saves.record(&builder, (&app, &id), cache)) {
                log::info!(app:% = app, error:% = error; "build cache not saved for other hosts");
                stop(&builder, &app, &id);
            }
            saves.saves().retain(|_, save| save.job != id);
        };
        os::thread::spawn("cache", save).map(drop).map_err(failed("start a thread"))
    }

    /// The cache of the app's latest build, if it is stored and not recorded. The caller has the lock, and records it.
    pub(crate) fn take(&self, app: &AppId) -> Option<BuildCache> {
        let mut saves = self.saves();
        saves.get(app)?.stored.as_ref()?;
        saves.remove(app)?.stored
    }

    /// End the save of an earlier build. Returns its cache if that is stored.
    pub(crate) fn abandon(&self, builder: &Builder, app: &AppId) -> Option<BuildCache> {
        let save = self.saves().remove(app)?;
        if save.stored.is_none() {
            let _ = save.connection.shutdown(std::net::Shutdown::Both);
            stop(builder, app, &save.job);
        }
        save.stored
    }

    /// Offer a stored cache to the build that has the lock, and record it if none takes it.
    fn record(&self, builder: &Builder, (app, job): (&AppId, &JobId), cache: BuildCache) -> Result<(), ApiError> {
        let _lock = loop {
            let mut saves = self.saves();
            let Some(save) = saves.get_mut(app).filter(|save| save.job == *job) else { return Ok(()) };
            save.stored = Some(cache.clone());
            if let Some(lock) = builder.locks.try_acquire(app, &crate::cancel::Cancel::default()) {
                saves.remove(app);
                break lock;
            }
            drop(saves);
            os::clock::pause(POLL_INTERVAL);
        };
        let mut record = builder.controller.call(&endpoints::REPOSITORY, &[app.as_str()], &())?;
        record.cache = Some(cache);
        builder.controller.call(&endpoints::REPOSITORY_SET, &[app.as_str()], &record)?;
        Ok(())
    }
}

fn store(
    builder: &Builder,
    app: &AppId,
    content: &mut impl Read,
    (host, mark): (HostId, String),
) -> Result<BuildCache, ApiError> {
    let mut file = spool::part(&builder.options.spool_dir, content, builder.options.limits.disk_bytes / 3)?;
    // The job's exit.
    let _ = io::copy(&mut content.take(1), &mut io::sink());
    Ok(BuildCache { content: builder.store(app, &mut file)?, mark, hosts: [host].into() })
}

fn stop(builder: &Builder, app: &AppId, job: &JobId) {
    let _ = builder.controller.call_query(&endpoints::JOB_STOP, &[app.as_str(), job.uuid()], &[("now", "1")], &());
}
