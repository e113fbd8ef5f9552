//! The agent's volumes, for backups and restores in the same process.

use std::path::Path;

use host_types::{ApiError, SnapshotName, VolumeName};
use volumes::staging::{Staged, Survey};

use super::volumes::{hold, must_be_free};
use crate::agent::Agent;

impl Agent {
    /// Measure a volume.
    ///
    /// # Errors
    /// If it has no directory.
    pub fn survey_volume(&self, volume: &VolumeName) -> Result<Survey, ApiError> {
        Ok(self.shared.tools.volumes.survey(volume)?)
    }

    /// Make a crash-consistent copy of a volume, freezing its jobs for the last changes.
    ///
    /// # Errors
    /// Those of a snapshot.
    pub fn copy_volume(&self, volume: &VolumeName) -> Result<Staged, ApiError> {
        self.shared.tools.volumes.stage_copy(volume, &|| hold(self, volume))
    }

    /// Create a directory in which `bytes` of files can be prepared for [`Agent::replace_volume`].
    ///
    /// # Errors
    /// If the disk has no space for them.
    pub fn stage_volume(&self, bytes: u64) -> Result<Staged, ApiError> {
        self.shared.tools.volumes.stage(bytes)
    }

    /// Replace or create a volume with a staged tree. Returns the snapshot that has the previous contents, if there were any.
    ///
    /// # Errors
    /// If a job uses the volume.
    pub fn replace_volume(&self, volume: &VolumeName, tree: &Path) -> Result<Option<SnapshotName>, ApiError> {
        Ok(self.shared.tools.volumes.exchange(volume, tree, "before-restore-", &|| must_be_free(self, volume))?)
    }
}
