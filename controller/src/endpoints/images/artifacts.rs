//! The endpoint that lists artifacts.

use api::objects::ARTIFACTS;
use types::ApiError;
use types::app::Artifact;

use crate::records::state::Controller;

pub(crate) fn list(controller: &Controller) -> Result<Vec<Artifact>, ApiError> {
    let mut rows = ARTIFACTS.select(&controller.store, Some)?;
    rows.sort_by_key(|row| std::cmp::Reverse(row.created));
    Ok(rows.into_iter().map(|row| row.value).collect())
}
