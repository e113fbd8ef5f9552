//! The names of the system apps.

/// The system apps, in the order in which they are installed.
pub const SYSTEM_APPS: [&str; 5] = ["scheduler", "controller", "blobs", "router", "gitd"];

/// The system apps and the dashboard, which a cluster need not have.
pub fn all_roles() -> impl Iterator<Item = &'static str> {
    SYSTEM_APPS.into_iter().chain([api::dashboard::APP])
}

/// System apps whose instance on a particular host can be addressed.
pub(crate) const BY_HOST: [&str; 2] = ["blobs", "router"];
