//! The names of volumes.

use types::app::App;
use types::{ApiError, VolumeName};

/// The name of an app's volume in the cell.
pub(crate) fn full(app: &App, name: &str) -> Result<VolumeName, ApiError> {
    VolumeName::of_app(&app.id, name).map_err(|error| ApiError::invalid("the volume's name", error.rule))
}

pub(crate) fn missing(name: &str) -> ApiError {
    ApiError::not_found("volume", name).hint("`slipway volume` lists them")
}
