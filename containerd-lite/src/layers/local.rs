//! Image layers that are made on this host. Their digest is known only once they are unpacked.

use std::fs;
use std::io::{self, Read};
use std::path::PathBuf;
use std::sync::atomic::Ordering;

use data_dir::disk;
use host_types::job::LayerForm;
use host_types::{ApiError, Code, Digest};

use super::needs::Needs;
use super::{LayerError, Layers, UnpackError, failed, unpack};

/// An unpacked layer without a name. It is removed unless it gets one.
pub(crate) struct Unnamed<'a> {
    layers: &'a Layers,
    dir: PathBuf,
    needs: Needs,
}

impl Layers {
    /// Unpack the tar of an image layer, and read `content` to its end.
    pub(crate) fn receive(&self, content: &mut dyn Read) -> Result<Unnamed<'_>, ApiError> {
        disk::check_space(&self.dir)?;
        let dir = self.dir.join(format!("tmp-local-{}", self.serial.fetch_add(1, Ordering::Relaxed)));
        fs::create_dir(&dir).map_err(failed("make", &dir))?;
        let mut layer = Unnamed { layers: self, dir, needs: Needs::default() };
        match unpack::unpack(content, &layer.dir, LayerForm::Image, self.limits, &|| disk::check_space(&self.dir)) {
            Ok(needs) => layer.needs = needs,
            Err(UnpackError::Disk(full)) => return Err(full.into()),
            Err(error) => return Err(ApiError::new(Code::LayerFailed, os::text::chain(&error))),
        }
        io::copy(content, &mut io::sink()).map_err(failed("read", &layer.dir))?;
        Ok(layer)
    }
}

impl Unnamed<'_> {
    /// Store it as the layer with this digest, unless the host has that already.
    pub(crate) fn name(self, digest: &Digest) -> Result<(), LayerError> {
        let layers = self.layers;
        let path = layers.path(digest, LayerForm::Image);
        layers.recent().insert(digest.clone());
        if path.is_dir() {
            return Ok(());
        }
        disk::sync_filesystem(&self.dir).map_err(failed("sync", &self.dir))?;
        self.needs.save(&path).map_err(failed("describe", &path))?;
        match fs::rename(&self.dir, &path) {
            Err(_) if path.is_dir() => Ok(()),
            // The blob store gets the layer too, so the new name need not survive a power failure.
            renamed => renamed.map_err(failed("name", &path)),
        }
    }
}

impl Drop for Unnamed<'_> {
    fn drop(&mut self) {
        if let Err(error) = disk::remove_tree(&self.dir) {
            log::warn!(path:% = self.dir.display(), error:% = error; "cannot remove a partly unpacked layer");
        }
    }
}
