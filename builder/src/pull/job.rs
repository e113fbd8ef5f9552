//! The job that connects to a registry for an app. Its root has only this binary and the CA bundle.
//!
//! The registry's login reaches it on standard input, so it is in no job specification, and no other job of the app can read it.

use std::io::{self, BufWriter, Write};
use std::os::unix::net::UnixStream;

use api::controller::{self as endpoints, NewArtifact, NewJob, PULL_JOB_ARGS, RegistrySettings};
use api::host as host_api;
use image::Reference;
use image::registry::{Credentials, Options, PlainHttp};
use image::relay::{self, Relay};
use rpc::attach::{Stream, write_bytes};
use types::ApiError;
use types::app::{ArtifactKind, Map};
use types::job::{FileSource, PlatformAccess, Resources};

use crate::context::Context;
use crate::job::AttachedJob;
use crate::output::Output;

/// The job holds one manifest and a few buffers.
const MEMORY_BYTES: u64 = 64 << 20;

/// A user without privileges, even in the job's own user namespace.
const UID: u32 = 65_534;

/// The standard input of a job.
pub(super) struct Input(UnixStream);

impl Write for Input {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        write_bytes(&mut self.0, Stream::Stdin, bytes).and(Ok(bytes.len()))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Input {
    /// Ends the input, and with it the job.
    fn drop(&mut self) {
        let _ = write_bytes(&mut self.0, Stream::Stdin, &[]);
    }
}

/// Starts a job, and opens the registry of `location` in it.
pub(super) fn start<'a>(
    context: &'a Context<'a>,
    output: &'a Output<'a>,
    location: &Reference,
    settings: RegistrySettings,
) -> Result<Relay<AttachedJob<'a>, Input>, ApiError> {
    let job = AttachedJob::start(context, new_job(context)?, "pull", output)?;
    let input = Input(job.input()?);
    let options = Options {
        credentials: settings
            .login
            .map(|login| Credentials::Password { username: login.username, password: login.password.0 }),
        extra_cas: settings.ca.into_bytes(),
        plain_http: if settings.plain_http { PlainHttp::Registry } else { PlainHttp::Loopback },
    };
    Relay::open(job, input, location, options)
}

fn new_job(context: &Context<'_>) -> Result<NewJob, ApiError> {
    let Context { builder, app, .. } = context;
    let mut settings = builder.host.call(&host_api::BUILD_SETTINGS, &[], &())?;
    settings.env.retain(|name, _| name == "SSL_CERT_FILE" || name.to_ascii_lowercase().ends_with("_proxy"));
    settings.files.retain(|file| file.source == FileSource::CaBundle);
    let root = NewArtifact {
        id: os::entropy::uuid(),
        kind: ArtifactKind::System,
        layers: Vec::new(),
        size: 0,
        meta: Map::new(),
        image: None,
        app: app.id.to_string(),
    };
    Ok(NewJob {
        args: PULL_JOB_ARGS.map(str::to_owned).into(),
        env: settings.env,
        process_type: "pull".to_owned(),
        artifacts: vec![builder.controller.call(&endpoints::ARTIFACT_CREATE, &[], &root)?.id.to_string()],
        uid: UID,
        files: settings.files,
        platform: PlatformAccess::Binary,
        resources: Some(Resources { memory_bytes: Some(MEMORY_BYTES), ..Resources::default() }),
        ..NewJob::default()
    })
}

/// The program of a pull job: answers the requests on standard input.
///
/// # Errors
/// If a request is malformed, or the output is closed.
pub fn serve_pull() -> io::Result<()> {
    // Other processes of the same user must not read the password from this one's memory.
    nix::sys::prctl::set_dumpable(false)?;
    let report = |line: &str| drop(writeln!(io::stderr(), "       {}", os::text::printable(line, 400)));
    relay::serve(&mut io::stdin().lock(), &mut BufWriter::with_capacity(256 << 10, io::stdout().lock()), report)
}
