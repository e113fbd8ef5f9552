//! Looks up a service's `user` in the layers of its image.

use std::io::{self, Read};

use api::blobs::BlobClient;
use image::Accounts;
use types::app::Artifact;
use types::container::RunAs;
use types::{ApiError, Code};

use crate::records::state::Controller;

/// Longest `/etc/passwd` or `/etc/group` that is read.
const FILE_BYTES_MAX: u64 = 1 << 20;

pub(super) fn resolve(controller: &Controller, artifact: &Artifact, name: &str) -> Result<RunAs, ApiError> {
    let blobs = BlobClient::service(&controller.run_dir);
    let known = artifact.image.as_ref().and_then(|image| image.account_layers.as_ref());
    let mut files = [None, None];
    for layer in artifact.layers.iter().rev().filter(|layer| known.is_none_or(|known| known.contains(layer))) {
        if files.iter().all(Option::is_some) {
            break;
        }
        scan(blobs.get(layer)?, &mut files).map_err(|error| {
            ApiError::new(Code::ImageInvalid, format!("cannot read the users in layer {}: {error}", layer.short()))
        })?;
    }
    let [passwd, group] = files;
    let user = Accounts::of_files(passwd, group).find(name).map_err(|error| {
        let text =
            format!("names the {} {:.80}, which the image's {} does not have", error.kind, error.name, error.file);
        ApiError::invalid("user", &text).hint("give the user as numbers, such as 1000:1000")
    })?;
    let home = if user.home.is_empty() { "/".to_owned() } else { user.home };
    Ok(RunAs { name: name.to_owned(), uid: user.uid, gid: user.gid, groups: user.groups, home })
}

/// Read the files that no higher layer has.
fn scan(layer: impl Read, files: &mut [Option<Vec<u8>>; 2]) -> io::Result<()> {
    for entry in tar::Archive::new(layer).entries()? {
        let entry = entry?;
        let path = types::process::normal_path(&String::from_utf8_lossy(&entry.path_bytes()));
        let index = ["/etc/passwd", "/etc/group"].iter().position(|name| *name == path);
        if let Some(index) = index.filter(|index| files[*index].is_none()) {
            entry.take(FILE_BYTES_MAX).read_to_end(files[index].insert(Vec::new()))?;
        }
        if files.iter().all(Option::is_some) {
            break;
        }
    }
    Ok(())
}
