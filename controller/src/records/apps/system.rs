//! The marks that identify the platform's own apps.

use types::AppId;
use types::app::App;

use crate::records::jobs::template;

/// The metadata key of an app that must not be scaled to zero.
pub const META_CRITICAL: &str = "slipway-system-critical";

/// The metadata key of a release that the bootstrap created: the fingerprint of its spec.
pub(crate) const META_INSTALLED: &str = "slipway-system-installed";

/// The id prefix of system apps; other apps have UUIDs.
pub(crate) const ID: &str = "system-";

/// Whether an id is that of a part of the platform, also when the app is gone.
pub(crate) fn is_system_id(app: &AppId) -> bool {
    app.as_str().starts_with(ID)
}

/// Whether an id is that of the system app with this name.
pub(crate) fn is_named(app: &AppId, name: &str) -> bool {
    app.as_str().strip_prefix(ID) == Some(name)
}

/// The apps that own a volume or a port of which there is one: a second job would have an empty store of its own,
/// or not come up.
const SINGLE: [&str; 2] = ["gitd", "blobs"];

/// Whether more than one job of an app cannot be.
pub(crate) fn is_single(app: &App) -> bool {
    template::is_system(app) && SINGLE.contains(&app.name.as_str())
}
