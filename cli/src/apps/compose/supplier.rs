//! The part of a deployment that runs on this machine: pulls, the uploads of builds and volumes, and the output.

use std::io::{self, BufRead, BufReader, Write};

use anyhow::{Context as _, Result};
use api::controller::{self as endpoints, BuildEvent, BuildResult, PullPolicy};
use compose::client::{BuildRequest, Supplier, first_files};
use compose::{Disk, Project};
use flate2::Compression;
use flate2::write::GzEncoder;
use image::Reference;
use rpc::client::{Body, with_query};
use rpc::{CallError, Client};
use serde::Deserialize;
use types::app::{App, Artifact};
use types::compose::{ComposeFilesOrder, ComposePlan};
use types::units::format_size;
use types::{ApiError, AppName, ArtifactId, Fault};

use super::hints;
use super::stored::follower;
use crate::releases::images::{self, Access};
use crate::support::context::Context;
use crate::support::failure::invalid;
use crate::support::{term, terminal};

pub(super) struct Terminal<'a> {
    pub(super) context: &'a Context,
    pub(super) controller: Client,
    pub(super) project: &'a Project,
}

impl Supplier for Terminal<'_> {
    type Error = anyhow::Error;

    fn controller(&self) -> &Client {
        &self.controller
    }

    fn note(&self, line: &str) {
        term::note(line);
    }

    fn context(error: anyhow::Error, text: String) -> anyhow::Error {
        error.context(text)
    }

    fn pull(&self, app: &AppName, name: &Reference, policy: PullPolicy) -> Result<ArtifactId> {
        let app = self.controller.call(&endpoints::APP, &[app.as_str()], &())?;
        let pulled = images::obtain(self.context, &self.controller, &app, name, &Access::default(), policy);
        Ok(pulled.map_err(|error| hints::rewrite(error, |error| hints::of_pull(error, name, &app.name)))?.id)
    }

    fn build(&self, request: &BuildRequest<'_>) -> Result<BuildResult> {
        term::step(&format!("Building {} from {} of files", request.service, format_size(request.archive.bytes())));
        let text = format!(
            "the build of {} is cancelled, and no service was deployed; run the command again",
            request.service
        );
        let _farewell = terminal::on_interrupt(Box::new(move || text.clone()));
        build(&self.controller, request)
            .map_err(|error| hints::rewrite(error, |error| Some(compose::client::build_hint(error, request.app))))
    }

    fn fill(&self, order: &ComposeFilesOrder) -> Result<()> {
        let path = first_files(self.project, &order.source);
        let path = path.context("the controller asks for files that the project lacks")?;
        term::note(&format!("copying {} to the volume {} of {}", path.display(), order.volume, order.app));
        let host = order.host.as_ref().map_or("", types::HostId::as_str);
        crate::data::volume::upload::fill(&self.controller, order.app.as_str(), &order.volume, host, &path)
    }

    fn stored(&self, app: &App, name: &Reference) -> Result<Option<Artifact>> {
        images::stored(&self.controller, app, name)
    }

    fn await_end<T>(&self, plan: &ComposePlan, run: &str, follow: impl FnMut() -> Result<T, CallError>) -> Result<T> {
        follower("up", plan, run).await_end(follow)
    }
}

fn lost() -> anyhow::Error {
    Fault::Unavailable.error("the connection was lost before the build ended").hint("run the command again").into()
}

/// A line of a build's response stream.
#[derive(Deserialize)]
#[serde(untagged)]
enum Line {
    Event(BuildEvent),
    Failed { error: ApiError },
}

fn build(
    controller: &Client,
    &BuildRequest { app, release, archive, no_cache, .. }: &BuildRequest<'_>,
) -> Result<BuildResult> {
    let no_cache = no_cache.then_some(("no_cache", "1"));
    let query = Vec::from_iter([("subject", "compose up"), ("release", release.as_str())].into_iter().chain(no_cache));
    let path = with_query(endpoints::BUILD_UPLOAD.fill(&[app.as_str()]), &query);
    let (mut reader, writer) = io::pipe()?;
    let archive = archive.clone();
    let packer = os::thread::spawn("pack", move || {
        // After an error the stream must lack its end, so that the builder rejects it.
        let mut out = Interruptible { writer: Some(writer) };
        let mut encoder = GzEncoder::new(&mut out, Compression::fast());
        let written = archive.write(&Disk, &mut encoder);
        if written.is_err() {
            encoder.get_mut().writer = None;
        }
        written.and_then(|()| encoder.try_finish())
    })?;
    let headers = [("Content-Type", "application/octet-stream")];
    let response = controller.request(&endpoints::BUILD_UPLOAD.method, &path, &headers, Body::Reader(&mut reader));
    drop(reader);
    if let Ok(Err(error)) = packer.join()
        && error.kind() != io::ErrorKind::BrokenPipe
    {
        return Err(invalid(format!("the upload was cancelled: {error}"))
            .hint("make the file readable, or exclude it in .dockerignore")
            .into());
    }
    for line in BufReader::new(response?).lines().map_while(Result::ok) {
        match serde_json::from_str(&line) {
            Ok(Line::Event(BuildEvent::Output(text))) => drop(io::stderr().write_all(text.as_bytes())),
            Ok(Line::Event(BuildEvent::Result(result))) => match result.error {
                Some(error) => return Err(error.into()),
                None => return Some(*result).filter(|result| result.artifact.is_some()).ok_or_else(lost),
            },
            Ok(Line::Failed { error }) => return Err(error.into()),
            // An event from a newer version, or a line that was cut off.
            Err(_) => {}
        }
    }
    Err(lost())
}

/// A pipe that can be closed before its encoder is dropped, which would finish the stream.
struct Interruptible {
    writer: Option<io::PipeWriter>,
}

impl Write for Interruptible {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.writer.as_mut().ok_or(io::ErrorKind::BrokenPipe)?.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
