//! Looks up a service's `user` in the layers of its image.

use api::blobs::BlobClient;
use image::Accounts;
use image::accounts::Traces;
use types::app::Artifact;
use types::container::RunAs;
use types::{ApiError, Code};

use crate::records::state::Controller;

pub(crate) fn resolve(controller: &Controller, artifact: &Artifact, name: &str) -> Result<RunAs, ApiError> {
    let blobs = BlobClient::service(&controller.run_dir);
    let known = artifact.image.as_ref().and_then(|image| image.account_layers.as_ref());
    let mut accounts = Accounts::default();
    for layer in artifact.layers.iter().filter(|layer| known.is_none_or(|known| known.contains(layer))) {
        accounts.add(Traces::of_layer(&mut blobs.get(layer)?).map_err(|error| {
            ApiError::new(Code::ImageInvalid, format!("cannot read the users in layer {}: {error}", layer.short()))
        })?);
    }
    let user = accounts.find(name).map_err(|error| {
        let text =
            format!("names the {} {:.80}, which the image's {} does not have", error.kind, error.name, error.file);
        ApiError::invalid("user", &text).hint("give the user as numbers, such as 1000:1000")
    })?;
    Ok(RunAs { name: name.to_owned(), uid: user.uid, gid: user.gid, groups: user.groups, home: user.home })
}
