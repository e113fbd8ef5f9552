//! Fetches a git URL, or the submodules of a Dockerfile's build context. A build job does it, since the URLs are the tenant's.

use std::fs::File;
use std::io::{BufReader, Seek};

use api::controller::{self as endpoints, NewJob};
use api::phases::Phases;
use rpc::attach::{Stream, write_bytes};
use types::app::Map;
use types::git_url::GitUrl;
use types::stack::{BuildReply, BuildRequest, Built, GIT_LOGINS, GIT_ORIGIN, LayerName};
use types::{ApiError, Digest};

use crate::archive::Archive;
use crate::context::Context;
use crate::error::failed;
use crate::job::AttachedJob;
use crate::output::Output;
use crate::pipeline::Pipeline;
use crate::spool;
use crate::stack::Stack;

/// Fetches `URL[#NAME]` with its submodules. Returns a tar.gz of its files, and the commit that the job reported.
///
/// # Errors
/// If the URL is invalid, or cannot be fetched with the app's network policy.
pub fn fetch_repository<'a>(
    context: &'a Context<'a>,
    output: &'a Output<'a>,
    phases: &mut Phases,
    url: &str,
) -> Result<(File, String), ApiError> {
    output.step(&format!("Fetching {}", GitUrl::parse(url)?));
    let stack = Stack::current(context)?;
    let layers = [LayerName::Run, LayerName::Git].into_iter();
    let layers = layers.map(|layer| stack.layer(&layer.into(), context, output, phases)).collect::<Result<_, _>>()?;
    let request = BuildRequest { only_fetch: Some(url.to_owned()), ..BuildRequest::default() };
    let (mut built, file) = run(context, output, (layers, stack), request, &[])?;
    Ok((file, built.pins.remove("commit").unwrap_or_default()))
}

impl Pipeline<'_> {
    /// The URL of the repository that the app or its parent is connected to, if the source has submodules.
    pub(crate) fn origin(&self) -> Result<Option<String>, ApiError> {
        let Context { builder, app, .. } = self.context;
        if self.revision.submodules.is_empty() {
            return Ok(None);
        }
        let owner = app.preview.as_ref().map_or(&app.id, |preview| &preview.parent);
        match builder.controller.call(&endpoints::CONNECTION, &[owner.as_str()], &()) {
            Ok(connection) => Ok(Some(connection.settings.url)),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Adds the files of these submodules to the archive.
    pub(crate) fn fetch_submodules(
        &mut self,
        archive: &mut Archive,
        submodules: Map,
        env: &Map,
    ) -> Result<(), ApiError> {
        let Pipeline { context, output, .. } = *self;
        let stack = Stack::current(context)?;
        let layers = self.stack_layers(&[LayerName::Run.into(), LayerName::Build.into()], stack)?;
        self.enter("Fetching submodules");
        let mut tar = tar::Builder::new(Vec::new());
        let list = archive.read(".gitmodules")?.unwrap_or_default();
        let mut header = tar::Header::new_gnu();
        header.set_size(list.len() as u64);
        header.set_mode(0o644);
        let source = tar.append_data(&mut header, ".gitmodules", list.as_slice()).and_then(|()| tar.into_inner());
        let source = source.map_err(failed("pack .gitmodules"))?;
        let request = BuildRequest {
            env: env
                .clone()
                .into_iter()
                .filter(|(name, _)| [GIT_LOGINS, GIT_ORIGIN].contains(&name.as_str()))
                .collect(),
            submodules: submodules.clone(),
            origin: self.origin()?,
            only_submodules: true,
            ..BuildRequest::default()
        };
        let mut file = BufReader::new(run(context, output, (layers, stack), request, &source)?.1);
        let mut tar = image::decode::decoded(&mut file).map_err(failed("read the submodules"))?;
        archive.add_submodules(&context.builder.options.spool_dir, &mut tar, &submodules)
    }
}

/// Runs a build job that only fetches. Returns its reply and its one archive.
fn run<'a>(
    context: &'a Context<'a>,
    output: &'a Output<'a>,
    (layers, stack): (Vec<Digest>, Stack),
    request: BuildRequest,
    source: &[u8],
) -> Result<(Built, File), ApiError> {
    let options = &context.builder.options;
    // Without the cache volume, the job leaves the app's cache mounts alone.
    let new = NewJob { volumes: Vec::new(), ..context.new_job(layers, stack)? };
    let request = BuildRequest { limits: options.limits, ..request };
    let line = serde_json::to_string(&request).expect("a request is plain JSON") + "\n";
    let mut job = AttachedJob::start(context, new, "fetch", output)?;
    for bytes in [[line.as_bytes(), source].concat(), Vec::new()] {
        // If the job has ended, its reply has the reason.
        let _ = write_bytes(&mut job.input()?, Stream::Stdin, &bytes);
    }
    let built = match api::build::read_reply(&mut job).map_err(failed("read the job's reply"))? {
        BuildReply::Built(built) => built,
        BuildReply::Failed(failure) => return Err(failure.into()),
    };
    let mut file = spool::part(&options.spool_dir, &mut job, options.limits.slug_bytes)?;
    job.finish()?;
    file.rewind().map_err(failed("read the fetched files"))?;
    Ok((built, file))
}
