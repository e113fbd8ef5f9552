//! Runs the job that contacts an app's connected repository, with the app's network policy.
//!
//! The credentials reach it on standard input, so they are in no job specification.

use std::io::BufRead;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use api::controller::{FORGE_JOB_ARGS, NewJob};
use api::phases::Phases;
use os::clock;
use rpc::attach::{Stream, write_bytes};
use stdx::Instant;
use types::ApiError;
use types::job::{FORGE_TYPE, FileSource, Resources};
use types::stack::{APP_UID, LayerName};

use crate::context::Context;
use crate::job::AttachedJob;
use crate::output::Output;
use crate::stack::Stack;

/// git needs most of it, to index a fetched pack.
const MEMORY_BYTES: u64 = 256 << 20;

/// The time for which the artifact of a job is used again. An artifact without a release is collected after an hour.
const REUSE: Duration = Duration::from_mins(50);

/// Starts the jobs of one app. They share an artifact, so that polling creates few objects and events.
#[derive(Default)]
pub struct ForgeJobs(Mutex<Option<(Instant, NewJob)>>);

impl ForgeJobs {
    /// Runs a job with this input, and passes its standard output to `read`.
    ///
    /// # Errors
    /// If the job does not start or takes longer than `timeout`, or if `read` fails.
    pub fn run<'a, T>(
        &self,
        context: &'a Context<'a>,
        output: &'a Output<'a>,
        (input, timeout): (&[u8], Duration),
        read: impl FnOnce(&mut dyn BufRead) -> Result<T, ApiError>,
    ) -> Result<T, ApiError> {
        let started = AttachedJob::start_with_timeout(context, self.spec(context, output)?, "sync", output, timeout);
        let mut job = started.inspect_err(|_| *self.0.lock().unwrap_or_else(PoisonError::into_inner) = None)?;
        for bytes in input.chunks(64 << 10).chain([&[][..]]) {
            // If the job has ended, its output has the reason.
            let _ = write_bytes(&mut job.input()?, Stream::Stdin, bytes);
        }
        let result = read(&mut job)?;
        job.finish().and(Ok(result))
    }

    fn spec(&self, context: &Context<'_>, output: &Output<'_>) -> Result<NewJob, ApiError> {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, job)) = known.as_ref().filter(|(time, _)| clock::now().since(*time) < REUSE) {
            return Ok(job.clone());
        }
        let stack = Stack::current(context)?;
        let mut phases = Phases::begin(clock::now(), "Starting");
        let layers = [LayerName::Run, LayerName::Git].into_iter();
        let layers = layers.map(|layer| stack.layer(&layer.into(), context, output, &mut phases));
        let mut job = context.new_job(layers.collect::<Result<_, _>>()?, stack)?;
        job.env.retain(|name, _| name.contains("SSL_") || name.to_ascii_lowercase().ends_with("_proxy"));
        job.files.retain(|file| file.source == FileSource::CaBundle);
        let resources =
            Resources { memory_bytes: Some(MEMORY_BYTES), cpu_weight: None, ..job.resources.unwrap_or_default() };
        let job = NewJob {
            args: FORGE_JOB_ARGS.map(str::to_owned).into(),
            process_type: FORGE_TYPE.to_owned(),
            uid: APP_UID,
            volumes: Vec::new(),
            resources: Some(resources),
            ..job
        };
        Ok(known.insert((clock::now(), job)).1.clone())
    }
}
