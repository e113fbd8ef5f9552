//! Whole clusters, driven from outside. Needs root and the package registries.
#![expect(clippy::unwrap_used, reason = "a test stops at what it did not expect")]

mod afar;
mod alerts;
mod backups;
mod bad_input;
mod builds;
mod client;
mod clients;
mod comforts;
mod compose;
mod conditions;
mod dashboard;
mod datastores;
mod deployments;
mod disk_full;
mod dockerfile_corpus;
mod dockerfiles;
mod elsewhere;
mod engines;
mod explained;
mod firewalls;
mod first_run;
mod first_settings;
mod heroku_apps;
mod host_health;
mod hosts;
mod image_habits;
mod images;
mod journey;
mod limits;
mod manual;
mod metrics;
mod moving;
mod network_policy;
mod permissions;
mod postgres;
mod preview_data;
mod previews;
mod promotion;
mod providers;
mod pushes;
mod quorum;
mod registries;
mod released;
mod repositories;
mod restarts;
mod rollouts;
mod routes;
mod secrets;
mod server;
mod services;
mod sinks;
mod store;
mod survive;
mod tasks;
mod undelete;
mod uploads;
mod user_input;
mod volumes;

use std::time::Duration;

use testbed::cluster::{Cluster, Options};

/// How long an app may take from its push to its answer.
const ANSWER: Duration = Duration::from_secs(30);

/// A cluster of one host, with the stack layers of all languages that earlier tests have built.
fn single_host() -> Cluster {
    let cluster = Cluster::start(Options::default());
    cluster.load_layers(&testbed::cluster::COMMON_LAYERS);
    cluster
}
