//! Commands for builds, releases and deployments.

pub(crate) mod builds;
pub(crate) mod deploy;
pub(crate) mod deployments;
pub(crate) mod history;
mod hold;
pub(crate) mod images;
pub(crate) mod patch;
pub(crate) mod previews;
pub(crate) mod promote;
pub(crate) mod release;
pub(crate) mod repo;
pub(crate) mod stack;
pub(crate) mod verdict;
