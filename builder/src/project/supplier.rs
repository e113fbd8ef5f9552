//! The git receiver's part of a project's deployment: the pulls and builds of its services.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io::{BufWriter, Seek, Write};

use api::controller::{self as endpoints, BuildResult, PullPolicy};
use compose::client::{BuildRequest, Supplier};
use image::Reference;
use rpc::Client;
use types::app::Map;
use types::{ApiError, AppName, ArtifactId};

use super::files::Files;
use crate::context::Context;
use crate::error::failed;
use crate::output::{Output, Sink};
use crate::source::{BuildOption, ServiceBuild, Source};
use crate::{pull, spool};

pub(super) struct Receiver<'a> {
    /// That of the project's own app.
    pub(super) context: &'a Context<'a>,
    pub(super) output: &'a Output<'a>,
    pub(super) source: &'a dyn Source,
    pub(super) files: &'a Files,
    pub(super) controller: Client,
    pub(super) uploader: Client,
    /// The subject of the services' builds.
    pub(super) subject: String,
    pub(super) options: &'a BTreeSet<BuildOption>,
    /// The variables of those builds, which their output may show.
    pub(super) seen: RefCell<Vec<Map>>,
}

/// Copies the output of a service's build. The project's build shows the error at its own end.
struct Within<'a>(&'a Output<'a>);

impl Sink for Within<'_> {
    fn send(&self, text: &[u8]) {
        self.0.text(text);
    }

    fn send_failure(&self, _: &[u8]) {}

    fn send_reminder(&self, _: &[u8]) {}
}

impl<'a> Receiver<'a> {
    pub(super) fn context_of(&self, app: &AppName) -> Result<Context<'a>, ApiError> {
        let Context { builder, user, cancel, .. } = self.context;
        let app = self.controller.call(&endpoints::APP, &[app.as_str()], &())?;
        Ok(Context {
            builder,
            app,
            user: user.clone(),
            user_controller: self.controller.clone(),
            cancel: cancel.clone(),
        })
    }
}

impl Supplier for Receiver<'_> {
    type Error = ApiError;

    fn controller(&self) -> &Client {
        &self.controller
    }

    fn uploader(&self) -> &Client {
        &self.uploader
    }

    fn note(&self, line: &str) {
        self.output.detail(&os::text::plain(line));
    }

    fn context(error: ApiError, text: String) -> ApiError {
        ApiError { message: format!("{text}: {}", error.message), ..error }
    }

    fn pull(&self, app: &AppName, name: &Reference, policy: PullPolicy) -> Result<ArtifactId, ApiError> {
        Ok(pull::resolve_image(&self.context_of(app)?, self.output, name, policy)?.id)
    }

    fn build(&self, request: &BuildRequest<'_>) -> Result<BuildResult, ApiError> {
        let builder = self.context.builder;
        self.output.headline(&format!("Building {}", os::text::plain(request.service)));
        self.seen
            .borrow_mut()
            .push(builder.controller.call(&endpoints::RELEASE, &[request.release.as_str()], &())?.env);
        spool::free_bytes(&builder.options.spool_dir)?;
        let mut archive = spool::temp_file(&builder.options.spool_dir)?;
        let mut writer = BufWriter::new(&mut archive);
        let written = request.archive.write(self.files, &mut writer).and_then(|()| writer.flush());
        drop(writer);
        written.and_then(|()| archive.rewind()).map_err(failed("pack the files of a service"))?;
        let mut options = self.options.clone();
        options.remove(&BuildOption::EndHolds);
        options.remove(&BuildOption::AcceptWorse);
        options.extend(request.no_cache.then_some(BuildOption::NoCache));
        let build = ServiceBuild {
            app: request.app.clone(),
            controller: self.controller.clone(),
            archive,
            subject: &self.subject,
            release: request.release.as_str(),
            options,
        };
        let mut result = self.source.build_service(build, &Output::new(&Within(self.output)))?;
        let in_app = |error: ApiError| {
            let hint = compose::client::build_hint(&error, request.app);
            error.hint(hint.replace("run the command again", "push again"))
        };
        result.error.take().map(in_app).map_or(Ok(result), Err)
    }

    fn tick(&self, run: &str) -> Result<(), ApiError> {
        let Context { builder, app, cancel, .. } = self.context;
        cancel.check().inspect_err(|_| {
            // It may have just ended.
            let _ = builder.controller.call(&endpoints::OPERATION_CANCEL, &[app.id.as_str(), run], &());
        })
    }
}
