//! Runs one step of a Dockerfile as a job, and receives the layer that its host makes of its changes.

use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Write};
use std::os::unix::net::UnixStream;

use api::controller::{Account, NewJob, NewStep};
use api::host::{self as host_api, BuildSettings};
use dockerfile::request::{CA_BUNDLE, HOST_CA_BUNDLE, JOB_ARGS, Reply, Request, Task};
use rpc::attach::{Stream, write_bytes};
use types::app::Map;
use types::job::{FileMount, FileSource, Resources, VolumeMount};
use types::step::{PLATFORM_DIR, StepLayer};
use types::{ApiError, Code, Fault, VolumeName};

use crate::compile::BUILD_CPU_WEIGHT;
use crate::context::Context;
use crate::deadline::timeout;
use crate::error::failed;
use crate::job::AttachedJob;
use crate::limits::{COPY_MEMORY_BYTES, LAYER_IDLE_TIMEOUT, STEP_REPLY_BYTES_MAX};
use crate::output::Output;
use crate::spool;

/// The settings that all steps of a build share.
pub(crate) struct Runner<'a> {
    context: &'a Context<'a>,
    output: &'a Output<'a>,
    /// The host's variables for package clients.
    pub(crate) host_env: Map,
    files: Vec<FileMount>,
    memory_bytes: u64,
}

/// The result of a step that succeeded.
pub(crate) struct Performed {
    pub(crate) account: Option<Account>,
    pub(crate) layer: StepLayer,
    /// The layer's compressed tar.
    pub(crate) file: File,
}

/// Writes the input of a step after its request.
pub(crate) type Feed<'a> = &'a (dyn Fn(&mut dyn Write) -> io::Result<()> + Sync);

impl<'a> Runner<'a> {
    pub(crate) fn new(context: &'a Context<'a>, output: &'a Output<'a>) -> Result<Runner<'a>, ApiError> {
        let host = &context.builder.host;
        let settings = host.call(&host_api::BUILD_SETTINGS, &[], &())?;
        let memory_bytes = crate::compile::memory_bytes(host, &settings)?;
        let (host_env, files) = outside_the_image(settings);
        Ok(Runner { context, output, host_env, files, memory_bytes })
    }

    /// Describes an exceeded disk limit in terms of the whole build, whose limit it is.
    pub(crate) fn explain(&self, error: ApiError) -> ApiError {
        let limit = types::units::format_binary_size(self.context.builder.options.limits.disk_bytes);
        let cause = match error.fault() {
            Fault::SlugTooLarge if error.message.ends_with(" files") => error.message,
            Fault::SlugTooLarge => {
                format!("the build's layers exceed its disk limit of {limit}, or this layer exceeds 8 GiB")
            }
            _ if error.message.contains("out of disk: it has written") => {
                format!("the step and its cache mounts exceed the build's disk limit of {limit}")
            }
            _ => return error,
        };
        Fault::LimitReached
            .error(cause)
            .hint("remove files in the step that writes them; docs/push.md has the limits and their settings")
    }

    /// Runs a step whose layer may have `bytes_max` of files.
    pub(crate) fn run(
        &self,
        step: NewStep,
        request: &Request,
        feed: Feed<'_>,
        bytes_max: u64,
    ) -> Result<Performed, ApiError> {
        let Context { builder, app, .. } = self.context;
        let is_command = matches!(request.task, Task::Run(_));
        let cache =
            VolumeName::build_cache(&app.id).map_err(|error| ApiError::new(Code::Internal, error.to_string()))?;
        let new = NewJob {
            args: JOB_ARGS.map(str::to_owned).into(),
            process_type: "build".to_owned(),
            step: Some(step),
            // It has the cache mounts. It also draws all steps of the app to one host, which then has their layers.
            volumes: vec![VolumeMount { volume: cache, path: types::stack::CACHE_DIR.to_owned(), each_host: true }],
            files: self.files.clone(),
            resources: Some(Resources {
                memory_bytes: Some(if is_command {
                    self.memory_bytes
                } else {
                    self.memory_bytes.min(COPY_MEMORY_BYTES)
                }),
                cpu_weight: Some(BUILD_CPU_WEIGHT),
                scratch_bytes: Some(builder.options.limits.disk_bytes),
                ..Resources::default()
            }),
            ..NewJob::default()
        };
        // A command that runs as root can stop the program that enforces the timeout.
        let timeout_of_job = std::time::Duration::from_secs(request.seconds + 3);
        let mut job = AttachedJob::start_with_timeout(self.context, new, "step", self.output, timeout_of_job)?;
        let host = builder.host_client(&job.host).timeout(Some(LAYER_IDLE_TIMEOUT));
        let path = host_api::STEP_LAYER.fill(&[job.id.as_str()]) + &format!("?limit={bytes_max}");
        let input = job.input()?;
        let account = std::thread::scope(|scope| {
            // If the job ends early, its reply has the reason.
            os::thread::scoped(scope, "step-input", move || send(&input, request, feed))
                .map_err(failed("start a thread"))?;
            let reply = read_reply(&mut job);
            // This closes the connection, which ends the other thread.
            let ended = reply.is_ok().then_some(job).map_or(Ok(()), AttachedJob::finish);
            match reply? {
                Reply::Done(account) => ended.and(Ok(account)),
                Reply::Failed(cause) => Err(Fault::StepFailed.error(os::text::printable(&cause, 600))),
                Reply::TimedOut => Err(timeout(builder.options.limits.seconds)),
            }
        })?;
        let response = host.request(&host_api::STEP_LAYER.method, &path, &[], rpc::client::Body::None)?;
        let mut response = BufReader::new(response);
        // The margin is for tar headers.
        let file = spool::part(&builder.options.spool_dir, &mut response, bytes_max.saturating_add(1 << 30))?;
        let layer: Result<StepLayer, ApiError> =
            serde_json::from_reader(response).map_err(|error| failed("receive the step's layer")(error.into()))?;
        Ok(Performed { account, layer: layer?, file })
    }
}

fn read_reply(job: &mut AttachedJob<'_>) -> Result<Reply, ApiError> {
    let mut line = Vec::new();
    job.take(STEP_REPLY_BYTES_MAX).read_until(b'\n', &mut line).map_err(failed("read the step's reply"))?;
    serde_json::from_slice(&line).map_err(|_| Fault::StepFailed.error("the step's reply is not valid"))
}

fn send(input: &UnixStream, request: &Request, feed: Feed<'_>) -> io::Result<()> {
    let mut out = BufWriter::with_capacity(256 << 10, Frames(input));
    let line = serde_json::to_string(request)? + "\n";
    let sent = out.write_all(line.as_bytes()).and_then(|()| feed(&mut out)).and_then(|()| out.flush());
    match sent {
        Ok(()) => write_bytes(&mut &*input, Stream::Stdin, &[]),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Err(error),
        // A part of the files must not become a layer.
        Err(_) => input.shutdown(std::net::Shutdown::Both),
    }
}

/// A job's standard input.
struct Frames<'a>(&'a UnixStream);

impl Write for Frames<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if !bytes.is_empty() {
            write_bytes(&mut self.0, Stream::Stdin, bytes).map_err(|_| io::ErrorKind::BrokenPipe)?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Moves the host's files for package clients out of the image's paths, where a package may have to replace them.
fn outside_the_image(settings: BuildSettings) -> (Map, Vec<FileMount>) {
    let BuildSettings { mut env, files, has_local_cas, .. } = settings;
    let mut moved = Vec::new();
    for file in files {
        let (path, seen) = match (&file.source, file.path.rsplit('/').next()) {
            (FileSource::CaBundle, _) => (HOST_CA_BUNDLE.to_owned(), CA_BUNDLE.to_owned()),
            (_, Some(name @ ("pip.conf" | "npmrc"))) => {
                (format!("{PLATFORM_DIR}/{name}"), format!("{PLATFORM_DIR}/{name}"))
            }
            // The host's apt sources are those of another distribution.
            _ => continue,
        };
        env.values_mut().filter(|value| **value == file.path).for_each(|value| value.clone_from(&seen));
        env.extend(path.ends_with("pip.conf").then(|| ("PIP_CONFIG_FILE".to_owned(), seen)));
        moved.push(FileMount { path, ..file });
    }
    // They would hide a CA that the command itself installs.
    env.retain(|_, value| has_local_cas || value != CA_BUNDLE);
    (env, moved)
}
