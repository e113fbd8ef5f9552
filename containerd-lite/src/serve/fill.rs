//! Creates a volume from an uploaded tar.

use std::{fs, io};

use data_dir::disk;
use host_types::{ApiError, Code, VolumeName};
use rpc_server::serve::{Call, Exchange};
use volumes::homes;

use super::volumes::{claim_home, must_be_free, volume_name};
use crate::agent::Agent;
use crate::layers::{UnpackError, unpack_volume};

/// The files are unpacked beside the volumes, and take the volume's name only when the whole body has arrived.
pub(super) fn volume(agent: &Agent, call: &Call, exchange: &mut Exchange<'_>) -> Result<(), ApiError> {
    let name = volume_name(call)?;
    let (options, volumes) = (&agent.shared.options, &agent.shared.tools.volumes);
    let set_present = || homes::update(&options.store, &options.host, &name, homes::set_present).map(drop);
    if let Err(error) = must_be_empty(agent, &name) {
        // The record of an earlier upload may have been lost to a power cut.
        return set_present().and(Err(error));
    }
    let may_fill = || must_be_empty(agent, &name).and_then(|()| must_be_free(agent, &name));
    may_fill()?;
    let staged = volumes.stage(0)?;
    let tree = staged.tree();
    fs::create_dir(&tree).map_err(|source| refusal(UnpackError::Make { name: ".".to_owned(), source }))?;
    {
        let mut body = exchange.body();
        unpack_volume(&mut body, &tree, &|| disk::check_tenant_reserve(&tree)).map_err(refusal)?;
        // A client that fails to read its files ends the connection, perhaps after the end of a shortened tar.
        io::copy(&mut body, &mut io::sink())
            .map_err(|error| ApiError::new(Code::Unavailable, format!("the upload was interrupted: {error}")))?;
    }
    claim_home(agent, &name)?;
    volumes.exchange(&name, &tree, "before-upload-", &may_fill)?;
    set_present()?;
    log::info!(volume:% = name; "volume filled from an upload");
    exchange.json(200, &serde_json::json!({}))
}

fn must_be_empty(agent: &Agent, name: &VolumeName) -> Result<(), ApiError> {
    if fs::read_dir(agent.shared.tools.volumes.path(name)).is_ok_and(|mut entries| entries.next().is_some()) {
        let error = ApiError::new(Code::ObjectExists, "the volume has files already");
        return Err(error.hint("choose another name, or delete the volume first"));
    }
    Ok(())
}

fn refusal(error: UnpackError) -> ApiError {
    let text = format!("cannot unpack the files: {}", os::text::chain(&error));
    match error {
        UnpackError::Disk(full) => full.into(),
        UnpackError::Make { source, .. } if source.kind() == io::ErrorKind::StorageFull => {
            ApiError::new(Code::DiskFull, text)
        }
        UnpackError::Archive(_) | UnpackError::Make { .. } => ApiError::new(Code::Validation, text)
            .hint("give a directory, or a tar archive with relative names and without devices or pipes"),
    }
}
