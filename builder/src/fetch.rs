//! Fetches the submodules of a Dockerfile's build context. A build job does it, since their URLs are the tenant's.

use std::io::{BufReader, Seek};

use rpc::attach::{Stream, write_bytes};
use types::ApiError;
use types::app::Map;
use types::stack::{BuildReply, BuildRequest, Distribution, LayerName};

use crate::archive::Archive;
use crate::error::failed;
use crate::job::AttachedJob;
use crate::pipeline::Pipeline;
use crate::spool;
use crate::stack::Stack;

impl Pipeline<'_> {
    /// Adds the files of these submodules to the archive.
    pub(crate) fn fetch_submodules(&mut self, archive: &mut Archive, submodules: Map) -> Result<(), ApiError> {
        let Pipeline { context, output, .. } = *self;
        let options = &context.builder.options;
        let generation = context.builder.controller.call(&api::controller::STACK, &[], &())?.generation;
        let stack = Stack { generation, distribution: Distribution::CURRENT };
        let layers = self.stack_layers(&[LayerName::Run.into(), LayerName::Build.into()], stack)?;
        self.enter("Fetching submodules");
        // Without the cache volume, the job leaves the app's cache mounts alone.
        let new = api::controller::NewJob { volumes: Vec::new(), ..self.new_job(layers, stack)? };
        let request =
            BuildRequest { submodules, only_submodules: true, limits: options.limits, ..BuildRequest::default() };
        let mut tar =
            tar::Builder::new((serde_json::to_string(&request).expect("a request is plain JSON") + "\n").into_bytes());
        let list = archive.read(".gitmodules")?.unwrap_or_default();
        let mut header = tar::Header::new_gnu();
        header.set_size(list.len() as u64);
        header.set_mode(0o644);
        let input = tar.append_data(&mut header, ".gitmodules", list.as_slice()).and_then(|()| tar.into_inner());
        let input = input.map_err(failed("pack .gitmodules"))?;
        let mut job = AttachedJob::start(context, new, "fetch of submodules", output)?;
        for bytes in [input.as_slice(), &[]] {
            // If the job has ended, its reply has the reason.
            let _ = write_bytes(&mut job.input()?, Stream::Stdin, bytes);
        }
        if let BuildReply::Failed(failure) = api::build::read_reply(&mut job).map_err(failed("read the job's reply"))? {
            return Err(failure.into());
        }
        let mut file = spool::part(&options.spool_dir, &mut job, options.limits.slug_bytes)?;
        job.finish()?;
        file.rewind().map_err(failed("read the submodules"))?;
        let mut file = BufReader::new(file);
        let mut tar = image::decode::decoded(&mut file).map_err(failed("read the submodules"))?;
        archive.add_submodules(&options.spool_dir, &mut tar, &request.submodules)
    }
}
