//! The catalog of ready-made apps, which is kept between requests.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use api::controller::{self as endpoints, Registries};
use compose::catalog::Catalog;
use stdx::Instant;
use types::ApiError;

use crate::request::Request;

/// The age at which it is downloaded again.
const REUSE: Duration = Duration::from_mins(10);

/// A catalog with its location, and the time of its download.
type Kept = (Option<String>, Instant, Arc<Catalog>);

static KEPT: Mutex<Option<Kept>> = Mutex::new(None);

/// The cluster's catalog, and its settings for registries.
pub(crate) fn read(request: &Request<'_>) -> Result<(Arc<Catalog>, Registries), ApiError> {
    let registries = request.api.call(&endpoints::REGISTRIES, &[], &())?;
    let mut kept = KEPT.lock().unwrap_or_else(PoisonError::into_inner);
    let fresh = kept
        .take()
        .filter(|(location, time, _)| *location == registries.catalog && os::clock::now().since(*time) < REUSE);
    let download = || {
        Catalog::download(registries.catalog.as_deref())
            .map(|new| (registries.catalog.clone(), os::clock::now(), Arc::new(new)))
    };
    let catalog = Arc::clone(&kept.insert(fresh.map_or_else(download, Ok)?).2);
    Ok((catalog, registries))
}
