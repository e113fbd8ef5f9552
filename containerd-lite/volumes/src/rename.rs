//! Renames a volume, which is how it enters and leaves the trash.

use std::fs;

use host_types::{ApiError, Code, VolumeName};

use super::{VolumeError, Volumes};

impl Volumes {
    /// Give a volume a free name if `may_rename` allows it; no job can start using either name in between. Snapshots keep the
    /// old name.
    ///
    /// # Errors
    /// The error of `may_rename`, a missing volume, a name that is taken, or a failure of the file system.
    pub fn rename(
        &self,
        from: &VolumeName,
        to: &VolumeName,
        may_rename: &dyn Fn() -> Result<(), ApiError>,
    ) -> Result<(), ApiError> {
        let failed = |source| {
            let error = VolumeError { action: "rename", name: from.to_string(), source };
            ApiError::new(Code::Internal, os::text::chain(&error))
        };
        let _nobody_new = self.still.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        if !self.path(from).is_dir() {
            return Err(ApiError::not_found("volume", from.as_str()));
        }
        if self.path(to).exists() {
            return Err(ApiError::new(Code::ObjectExists, format!("volume {to} exists")));
        }
        may_rename()?;
        fs::rename(self.path(from), self.path(to)).map_err(failed)?;
        os::file::sync_dir(&self.dir).map_err(|error| failed(error.source))
    }
}
