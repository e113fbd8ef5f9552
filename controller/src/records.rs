//! Typed access to the store: lookups, the change transaction, and the views that are kept in memory.
//!
//! This is the lowest layer. It imports none of the others.

pub(crate) mod apps;
pub(crate) mod audience;
pub(crate) mod audit;
pub(crate) mod change;
pub(crate) mod cluster;
pub(crate) mod connections;
pub(crate) mod credentials;
pub(crate) mod dashboard;
pub(crate) mod deployments;
pub(crate) mod events;
pub(crate) mod flynn;
pub(crate) mod formations;
pub(crate) mod github;
pub(crate) mod harms;
pub(crate) mod ids;
pub(crate) mod index;
pub(crate) mod inputs;
pub(crate) mod jobs;
pub(crate) mod logins;
pub(crate) mod lookup;
pub(crate) mod permissions;
pub(crate) mod previews;
pub(crate) mod projects;
pub(crate) mod protection;
pub(crate) mod releases;
pub(crate) mod resources;
pub(crate) mod routes;
pub(crate) mod sealed_json;
pub(crate) mod secrets;
pub(crate) mod sessions;
pub(crate) mod state;
pub(crate) mod traces;
pub(crate) mod trash;
pub(crate) mod users;
pub(crate) mod verdicts;
pub(crate) mod volumes;
pub(crate) mod watch;
