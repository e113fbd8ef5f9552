//! The places of logs on a host.
//!
//! ```text
//! DATA_DIR/jobs/<job>/log/                 while the job has a directory
//!          logs/<app id>/<job>.<type>/     the archive, afterwards
//!          logs/<app id>/router            present if the app's jobs are routers
//!          request-logs/<app id>/<job>/     the app's requests at the router with that job id
//!          log-retention.json              a copy of the cluster's setting, which shims read too
//! ```
//!
//! Much of the agent reads every directory in `jobs`, so those stay few. The archive is read only for one app at a time.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use data_dir::jobdir::{self, JobDir};
use host_types::job::{Isolation, JobSpec};
use host_types::{AppId, JobId};

use crate::segments::{self, Position, Reader, SegmentError, failed};

const ROUTER_MARK: &str = "router";

/// A file in a router's log, present if the apps' request logs cover that log from its start.
const COPIED_MARK: &str = "requests-copied";

/// The logs of a host.
#[derive(Clone, Debug)]
pub struct Logs {
    pub(super) data_dir: PathBuf,
}

/// The log of one job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobLog {
    /// The job.
    pub job: JobId,
    /// Its app.
    pub app: AppId,
    /// The app's name when the job was placed. The archive does not record it.
    pub app_name: Option<String>,
    /// Its process type.
    pub process_type: String,
    /// Whether the job is a router, whose log has the requests of all apps.
    pub is_router: bool,
    /// Whether this is a request log: the requests of `app` at the router `job`.
    pub(super) is_request_log: bool,
    job_dir: PathBuf,
    current: PathBuf,
    archived: PathBuf,
}

impl JobLog {
    /// The directory that holds the log at the moment.
    #[must_use]
    pub fn dir(&self) -> &Path {
        if !self.current.exists() && self.archived.exists() { &self.archived } else { &self.current }
    }

    /// Both directories that may hold the log, in the order in which it passes through them.
    pub(super) fn dirs(&self) -> [&Path; 2] {
        [&self.current, &self.archived]
    }

    /// Whether the log gets no more lines.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.is_archived() || JobDir::at(&self.job_dir).state().ok().flatten().is_some_and(|state| state.forgotten)
    }

    /// Whether the job's directory is gone.
    pub(super) fn is_archived(&self) -> bool {
        !self.job_dir.exists()
    }

    /// Whether the requests in this log of a router are also in the apps' request logs.
    pub(super) fn has_copied_requests(&self) -> bool {
        self.dirs().iter().any(|dir| dir.join(COPIED_MARK).exists())
    }

    pub(super) fn mark_requests_copied(&self) -> Result<(), SegmentError> {
        let mark = self.current.join(COPIED_MARK);
        fs::write(&mark, "").map_err(failed("create", &mark))
    }
}

impl Logs {
    /// The logs below a data directory.
    #[must_use]
    pub fn of(data_dir: &Path) -> Logs {
        Logs { data_dir: data_dir.to_path_buf() }
    }

    /// The logs of the host that has this job directory.
    #[must_use]
    pub fn of_job_dir(dir: &Path) -> Logs {
        Logs::of(dir.ancestors().nth(2).unwrap_or(dir))
    }

    fn jobs_dir(&self) -> PathBuf {
        self.data_dir.join("jobs")
    }

    pub(super) fn app_dir(&self, app: &AppId) -> PathBuf {
        self.data_dir.join("logs").join(app.as_str())
    }

    fn log(&self, job: JobId, app: AppId, process_type: &str, is_router: bool) -> JobLog {
        let job_dir = JobDir::of(&self.jobs_dir(), &job);
        JobLog {
            current: job_dir.log(),
            job_dir: job_dir.path().to_path_buf(),
            archived: self.app_dir(&app).join(format!("{job}.{process_type}")),
            job,
            app,
            app_name: None,
            process_type: process_type.to_owned(),
            is_router,
            is_request_log: false,
        }
    }

    pub(super) fn requests_dir(&self) -> PathBuf {
        self.data_dir.join("request-logs")
    }

    /// The log of an app's requests at one router. It need not exist.
    pub(super) fn request_log(&self, router: &JobId, app: &AppId) -> JobLog {
        let dir = self.requests_dir().join(app.as_str()).join(router.as_str());
        let log = self.log(router.clone(), app.clone(), host_api::services::ROUTER, false);
        JobLog { is_request_log: true, current: dir.clone(), archived: dir, ..log }
    }

    /// The apps that have request logs.
    pub(super) fn apps_with_requests(&self) -> Result<Vec<AppId>, SegmentError> {
        Ok(names(&self.requests_dir())?.iter().filter_map(|name| AppId::parse(name).ok()).collect())
    }

    /// The request logs of an app, at current and earlier routers.
    pub(super) fn request_logs(&self, app: &AppId) -> Result<Vec<JobLog>, SegmentError> {
        let routers = names(&self.requests_dir().join(app.as_str()))?;
        Ok(routers.iter().filter_map(|name| JobId::parse(name).ok()).map(|job| self.request_log(&job, app)).collect())
    }

    /// The jobs that have a directory, in order.
    ///
    /// # Errors
    /// If the directory cannot be read.
    pub fn jobs(&self) -> Result<Vec<JobId>, SegmentError> {
        let dir = self.jobs_dir();
        jobdir::all(&dir).map_err(|error| failed("list", &dir)(io::Error::other(error)))
    }

    /// The log of a job that has a directory. A job that is being created has no claim yet, and so no log.
    #[must_use]
    pub fn of_job(&self, job: &JobId) -> Option<JobLog> {
        let spec = JobDir::of(&self.jobs_dir(), job).claim().ok()??.spec;
        let is_router = is_router(&spec);
        let log = self.log(job.clone(), spec.app, spec.process_type.as_str(), is_router);
        Some(JobLog { app_name: Some(spec.app_name.to_string()), ..log })
    }

    /// The apps that have archived logs.
    ///
    /// # Errors
    /// If the directory cannot be read.
    pub fn archived_apps(&self) -> Result<Vec<AppId>, SegmentError> {
        Ok(names(&self.data_dir.join("logs"))?.iter().filter_map(|name| AppId::parse(name).ok()).collect())
    }

    /// Whether the archived logs of an app are those of routers.
    pub(super) fn is_router(&self, app: &AppId) -> bool {
        self.app_dir(app).join(ROUTER_MARK).exists()
    }

    /// The archived logs of an app.
    ///
    /// # Errors
    /// If the directory cannot be read.
    pub fn archived(&self, app: &AppId) -> Result<Vec<JobLog>, SegmentError> {
        let is_router = self.is_router(app);
        let log = |name: &String| {
            let (job, process_type) = name.split_once('.')?;
            Some(self.log(JobId::parse(job).ok()?, app.clone(), process_type, is_router))
        };
        Ok(names(&self.app_dir(app))?.iter().filter_map(log).collect())
    }

    /// Move the log of an ended job into the archive, unless it is empty.
    pub fn archive(&self, job: &JobId) -> io::Result<()> {
        let Some(log) = self.of_job(job) else { return Ok(()) };
        if Reader::end(&log.current).map_err(io::Error::other)? == (Position { number: 1, offset: 0 }) {
            return Ok(());
        }
        let app_dir = self.app_dir(&log.app);
        let attempt = || {
            for dir in [&self.data_dir.join("logs"), &app_dir] {
                os::file::make_dir_unsynced(dir, 0o700).map_err(io::Error::other)?;
            }
            if log.is_router {
                fs::write(app_dir.join(ROUTER_MARK), "")?;
            }
            fs::rename(&log.current, &log.archived)
        };
        // The retention may have removed the app's empty directory in between.
        attempt().or_else(|_| attempt())
    }

    /// Remove an archived log that has no segment left, and its app's directory if that was the last.
    pub(super) fn remove_if_empty(log: &JobLog) {
        let is_being_created = log.is_request_log && !log.has_ended();
        if is_being_created || !segments::numbers(&log.archived).is_ok_and(|numbers| numbers.is_empty()) {
            return;
        }
        let _ = fs::remove_file(log.archived.join(COPIED_MARK));
        let _ = fs::remove_dir(&log.archived);
        if let Some(app_dir) = log.archived.parent() {
            let _ = fs::remove_dir(app_dir);
        }
    }
}

/// Whether a job is a router, whose log has the requests of all apps.
#[must_use]
pub fn is_router(spec: &JobSpec) -> bool {
    matches!(spec.isolation, Isolation::Platform) && spec.app_name.as_str() == host_api::services::ROUTER
}

/// The entries of a directory; none if it does not exist.
fn names(dir: &Path) -> Result<Vec<String>, SegmentError> {
    match fs::read_dir(dir) {
        Ok(entries) => Ok(entries.flatten().filter_map(|entry| entry.file_name().into_string().ok()).collect()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(failed("list", dir)(error)),
    }
}
