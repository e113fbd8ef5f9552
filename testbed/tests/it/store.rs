//! A short version of `cargo xtask testbed store`, the half-hour fault test of the replicated store.

use std::time::Duration;

use testbed::scenario::store::{Fault, Options, run};
use testbed::store::members::Maker;

#[test]
fn cluster_store_keeps_its_promises_through_faults() {
    if !testkit::root::granted("cluster_store_keeps_its_promises_through_faults") {
        return;
    }
    let only = vec![Fault::Kill, Fault::Part, Fault::Rolling];
    let report = run(Options { maker: Maker::Slipway, members: 3, time: Duration::ZERO, seed: 1, only });
    assert!(report.broken.is_empty(), "{report}");
    assert!(report.faults.len() == 3 && report.revisions > 200, "too little happened: {report}");
}
