//! Scenarios that check the product's guarantees on a whole cluster and report figures.

pub mod backup_faults;
pub mod barrier_cost;
pub mod crowd;
pub mod dashboard;
pub mod density;
pub mod deploys;
pub mod disasters;
pub mod dockerfiles;
pub mod encryption;
pub mod errors;
pub mod examples;
pub mod failover;
pub mod growth;
pub mod hostile;
pub mod idle;
pub mod image_transfer;
pub mod kills;
pub mod large;
pub mod log_search;
pub mod losses;
pub mod machine;
pub mod many_hosts;
pub mod matrix;
pub mod move_faults;
pub mod moves;
pub mod overlay;
pub mod peers;
pub mod pg;
pub mod power;
pub mod previews;
pub mod problems;
pub mod projects;
pub mod propagation;
pub mod released;
pub mod rollbacks;
pub mod rollouts;
pub mod rollovers;
pub mod route_cost;
pub mod samples;
pub mod scan;
pub mod scrapes;
pub mod soak;
pub mod stalls;
pub mod starts;
pub mod store;
pub mod unfit;
pub mod upgrade;
pub mod upgrades;
pub mod wakes;

use std::time::Duration;

/// Seconds with one digit.
pub(crate) fn seconds(span: Duration) -> String {
    format!("{:.1}", span.as_secs_f64())
}

/// The one that so many of a hundred do not exceed.
#[must_use]
pub fn percentile(mut all: Vec<Duration>, percent: usize) -> Duration {
    all.sort();
    all.get(all.len().saturating_sub(1) * percent / 100).copied().unwrap_or_default()
}
