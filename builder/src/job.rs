//! A one-off job that the pipeline starts and attaches to. It is stopped when its handle is dropped.
//!
//! The pipeline attaches directly on the job's host. A connection through the controller would end when the controller is replaced.

use std::collections::VecDeque;
use std::io::{self, BufRead, Chain, Cursor, Read};
use std::os::unix::net::UnixStream;
use std::sync::mpsc::{self, RecvTimeoutError, SyncSender};
use std::time::Duration;

use api::controller::{self as controller_api, Job, NewJob};
use api::host as host_api;
use os::clock;
use rpc::attach::{Frame, PROTOCOL, Stream, read_frame, write_bytes};
use types::{ApiError, Code, HostId, JobId};

use crate::context::Context;
use crate::error::{disk_full, failed};
use crate::limits;
use crate::output::Output;

/// Added to the build timeout. A job that enforces the timeout itself reports a better error, and needs time to send its slug.
const OVERTIME: Duration = Duration::from_secs(300);

/// Timeout for the controller to learn why a job ended.
const REASON_TIMEOUT: Duration = Duration::from_secs(2);

/// Poll interval for a job that has no host yet.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Poll interval for a job that waits for capacity, and for cancellation.
const SLOW_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A running job. Reads return its standard output, and end with an error that says why the job ended.
/// Its standard error goes to the build output.
pub(crate) struct AttachedJob<'a> {
    job: JobGuard<'a>,
    pub(crate) id: JobId,
    pub(crate) host: HostId,
    output: &'a Output<'a>,
    frames: Chain<Cursor<Vec<u8>>, UnixStream>,
    unread: VecDeque<u8>,
    watch: SyncSender<()>,
}

/// A job that is stopped when this is dropped, unless it has ended.
struct JobGuard<'a> {
    context: &'a Context<'a>,
    uuid: String,
    /// The name in error messages, such as "build".
    name: &'static str,
    status: Option<u32>,
}

impl JobGuard<'_> {
    fn poll(&self) -> Result<Job, ApiError> {
        Ok(self.context.builder.controller.call(
            &controller_api::JOB,
            &[self.context.app.id.as_str(), &self.uuid],
            &(),
        )?)
    }

    /// The reason for which the job is down, from its host.
    fn reason(&self) -> Option<String> {
        clock::wait_for(REASON_TIMEOUT, || self.poll().ok().filter(|job| job.state == "down")?.reason)
    }

    /// The error for a job that ended.
    fn exit_error(&self, status: u32) -> ApiError {
        let reason = self.reason().unwrap_or_else(|| format!("it ended with status {status}"));
        ApiError::new(Code::BuildFailed, format!("the {} did not finish: {reason}", self.name))
    }
}

impl Drop for JobGuard<'_> {
    fn drop(&mut self) {
        let Context { builder, app, .. } = self.context;
        if self.status.is_none()
            && let Err(error) = builder.controller.call_query(
                &controller_api::JOB_STOP,
                &[app.id.as_str(), &self.uuid],
                &[("now", "1")],
                &(),
            )
        {
            log::debug!(job:% = self.uuid, error:% = error; "job not stopped");
        }
    }
}

impl<'a> AttachedJob<'a> {
    /// Runs a job of the app, and returns once it has started.
    pub(crate) fn start(
        context: &'a Context<'a>,
        job: NewJob,
        name: &'static str,
        output: &'a Output<'a>,
    ) -> Result<AttachedJob<'a>, ApiError> {
        let timeout = Duration::from_secs(context.builder.options.limits.seconds) + OVERTIME;
        AttachedJob::start_with_timeout(context, job, name, output, timeout)
    }

    /// Like [`AttachedJob::start`]. The connection is closed when the job has run for `timeout`.
    pub(crate) fn start_with_timeout(
        context: &'a Context<'a>,
        job: NewJob,
        name: &'static str,
        output: &'a Output<'a>,
        timeout: Duration,
    ) -> Result<AttachedJob<'a>, ApiError> {
        let wait_s = u32::try_from(limits::PLACEMENT_TIMEOUT.as_secs()).unwrap_or(u32::MAX);
        let job = NewJob { id: os::entropy::uuid(), attach: true, wait_s, ..job };
        let uuid = context.builder.controller.call(&controller_api::JOB_RUN, &[context.app.id.as_str()], &job)?.uuid;
        let job = JobGuard { context, uuid, name, status: None };
        let (id, host, stream, early) = connect(&job, output)?;
        let watch = watch(context, &stream, timeout).map_err(failed("watch a job"))?;
        let mut terminal = AttachedJob {
            job,
            id,
            host,
            output,
            frames: Cursor::new(early).chain(stream),
            unread: VecDeque::new(),
            watch,
        };
        while terminal.receive()? != Frame::Attached {}
        Ok(terminal)
    }

    /// The connection for the job's input frames.
    pub(crate) fn input(&self) -> Result<UnixStream, ApiError> {
        self.frames.get_ref().1.try_clone().map_err(failed("connect to a job"))
    }

    /// Lets the job outlast its build. Returns its connection, and the rest of its standard output.
    pub(crate) fn detach(mut self) -> Result<(UnixStream, impl Read + Send + use<>), ApiError> {
        let connection = self.input()?;
        // Neither this handle nor the build's client ends the job from here on.
        let _ = self.watch.send(());
        self.job.status = Some(0);
        Ok((connection, Stdout { frames: self.frames, unread: self.unread }))
    }

    /// Closes the job's input, and prints all of its output.
    pub(crate) fn run(self) -> Result<(), ApiError> {
        // It may have ended already.
        let _ = write_bytes(&mut self.input()?, Stream::Stdin, &[]);
        self.finish()
    }

    /// Prints the remaining output. Fails if the job does.
    pub(crate) fn finish(mut self) -> Result<(), ApiError> {
        loop {
            match self.receive()? {
                Frame::Bytes(Stream::Stdout, text) => self.output.text(&text),
                Frame::Exit(0) => return Ok(()),
                Frame::Exit(status) => return Err(self.job.exit_error(status)),
                _ => {}
            }
        }
    }

    /// The next frame from the host. The exit status is the last one.
    fn receive(&mut self) -> Result<Frame, ApiError> {
        let name = self.job.name;
        let frame = read_frame(&mut self.frames).ok().flatten().ok_or_else(|| {
            let reason = format!(
                "the {name} was interrupted: its host became unreachable, its source could not be read, or it timed out"
            );
            ApiError::retryable(Code::BuildFailed, reason).hint("deploy again")
        })?;
        match &frame {
            Frame::Error(reason) if reason.contains("disk_full") => return Err(disk_full(name)),
            Frame::Error(reason) => {
                // The host may have forgotten a job that failed at once, and then says only that.
                let reason = self.job.reason().unwrap_or_else(|| reason.clone());
                return Err(ApiError::new(Code::StartFailed, format!("the {name} could not be started: {reason}")));
            }
            Frame::Bytes(Stream::Stderr, text) => self.output.text(text),
            Frame::Exit(status) => self.job.status = Some(*status),
            _ => {}
        }
        Ok(frame)
    }
}

impl BufRead for AttachedJob<'_> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.unread.is_empty() {
            match self.receive().map_err(io::Error::other)? {
                Frame::Bytes(Stream::Stdout, bytes) => self.unread = bytes.into(),
                Frame::Exit(status) => return Err(io::Error::other(self.job.exit_error(status))),
                _ => {}
            }
        }
        self.unread.fill_buf()
    }

    fn consume(&mut self, count: usize) {
        self.unread.consume(count);
    }
}

impl Read for AttachedJob<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        self.fill_buf()?;
        self.unread.read(out)
    }
}

/// The standard output of a job that no build follows.
struct Stdout {
    frames: Chain<Cursor<Vec<u8>>, UnixStream>,
    unread: VecDeque<u8>,
}

impl Read for Stdout {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.unread.is_empty() {
            match read_frame(&mut self.frames).ok().flatten() {
                Some(Frame::Bytes(Stream::Stdout, bytes)) => self.unread = bytes.into(),
                Some(Frame::Exit(_) | Frame::Error(_)) | None => break,
                Some(_) => {}
            }
        }
        self.unread.read(out)
    }
}

/// Closes the connection on cancellation, on timeout, or when the returned sender is dropped. This unblocks its users. A message
/// ends the watch without that.
fn watch(context: &Context<'_>, stream: &UnixStream, timeout: Duration) -> io::Result<SyncSender<()>> {
    let stream = stream.try_clone()?;
    let cancel = context.cancel.clone();
    let (end, ended) = mpsc::sync_channel(0);
    let deadline = clock::now().after(timeout);
    os::thread::spawn("job-watch", move || {
        loop {
            match ended.recv_timeout(SLOW_POLL_INTERVAL) {
                Ok(()) => return Ok(()),
                Err(RecvTimeoutError::Timeout) if !cancel.is_cancelled() && clock::now() < deadline => {}
                Err(_) => return stream.shutdown(std::net::Shutdown::Both),
            }
        }
    })?;
    Ok(end)
}

/// Waits until the job is placed, and attaches to it on its host.
fn connect(job: &JobGuard<'_>, output: &Output<'_>) -> Result<(JobId, HostId, UnixStream, Vec<u8>), ApiError> {
    let JobGuard { context: Context { builder, cancel, .. }, name, .. } = job;
    // The scheduler times out first, and reports the reason.
    let deadline = clock::now().after(limits::PLACEMENT_TIMEOUT + limits::CONTROLLER_TIMEOUT);
    let mut is_reported = false;
    loop {
        cancel.check()?;
        let now = job.poll()?;
        let reason = now.reason.as_deref().unwrap_or("the host has not started it");
        match now.state.as_str() {
            "down" => {
                return Err(ApiError::new(Code::StartFailed, format!("the {name} did not start: {reason}")));
            }
            "blocked" if !std::mem::replace(&mut is_reported, true) => {
                output.detail(&format!("waiting for a host with capacity: {reason}"));
            }
            _ => {}
        }
        if let Some(host) = &now.host_id {
            let client = builder.host_client(host);
            match client.upgrade(&host_api::ATTACH, &[now.id.as_str()], &[], PROTOCOL, &()) {
                Ok((stream, early)) => return Ok((now.id, host.clone(), stream, early)),
                Err(error) if error.is_not_found() || error.is_retryable() => {}
                Err(error) => return Err(error.into()),
            }
        }
        if clock::now() >= deadline {
            return Err(ApiError::retryable(Code::NoCapacity, format!("no host started the {name}: {reason}")));
        }
        clock::pause(if is_reported { SLOW_POLL_INTERVAL } else { POLL_INTERVAL });
    }
}
