//! The changes that endpoints, operations and loops share, with their validation and permission checks.
//!
//! This layer imports `records`, and nothing from `operations`, `endpoints` or `loops`. Objects are named by arguments, never
//! by the path of a request.

pub(crate) mod apps;
pub(crate) mod audience;
pub(crate) mod cluster;
pub(crate) mod container;
pub(crate) mod credentials;
pub(crate) mod datastores;
pub(crate) mod deployments;
pub(crate) mod exits;
pub(crate) mod formations;
pub(crate) mod garbage;
pub(crate) mod images;
pub(crate) mod imports;
pub(crate) mod jobs;
pub(crate) mod links;
pub(crate) mod log_tail;
pub(crate) mod logins;
pub(crate) mod previews;
pub(crate) mod projects;
pub(crate) mod releases;
pub(crate) mod resources;
pub(crate) mod restore;
pub(crate) mod routes;
pub(crate) mod shared_volumes;
pub(crate) mod stack;
pub(crate) mod standbys;
pub(crate) mod stray_data;
pub(crate) mod system;
pub(crate) mod tasks;
pub(crate) mod traces;
pub(crate) mod trash;
pub(crate) mod volume_moves;
