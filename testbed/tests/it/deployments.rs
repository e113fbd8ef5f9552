//! Deployments as users see them: queued, conflicting and canary deployments.

use std::time::Duration;

use testbed::scenario::deploys::release_app;
use testbed::shared::Shared;

use crate::ANSWER;

#[test]
fn shared_deployment_that_waits_for_a_host_can_be_taken_back() {
    let cluster = Shared::take();
    let app = release_app(&cluster, "waits");
    let _ = app.slipway_here(&["place", "web", "disk=ssd", "--no-wait"]).ok();
    // No host has that. Changes are told so, instead of being compared with what still runs.
    let said = testkit::wait_until("the reason", ANSWER, || {
        let said = app.slipway_here(&["deployments", "show"]).ok();
        said.contains("without the required tags").then_some(said)
    });
    assert!(said.contains("Waits for") && said.contains("v1 -> v2"), "{said}");
    for again in [["place", "web", "disk="].as_slice(), &["env", "set", "A=1"]] {
        let refused = app.slipway_here(again).failed();
        assert!(refused.contains("is in progress") && refused.contains("slipway deployments abort"), "{refused}");
    }
    let _ = app.slipway_here(&["env", "set", "RELEASE=queued", "--queue", "--no-wait"]).ok();
    assert!(app.slipway_here(&["deployments"]).ok().contains("queued"));
    let out = app.slipway_here(&["place", "web", "disk=", "--replace"]);
    assert_eq!(out.code, 0, "{out}");
    // What was made before it is in it.
    assert_eq!(cluster.get("waits").unwrap().body, "release queued\n");
    let _ = app.slipway_here(&["place", "web", "disk=ssd", "--no-wait"]).ok();
    let _ = app.slipway_here(&["deployments", "abort"]).ok();
    let out = app.slipway_here(&["env", "set", "RELEASE=after", "--queue"]);
    assert_eq!(out.code, 0, "{out}");
    assert_eq!(cluster.get("waits").unwrap().body, "release after\n");
    let _ = app.slipway_here(&["delete", "--yes"]).ok();
}

#[test]
fn shared_canary_gets_its_part_of_the_requests() {
    let cluster = Shared::take();
    let app = release_app(&cluster, "canary");
    let _ = app.slipway_here(&["deployments", "set", "canary=10%:600s"]).ok();
    let _ = app.slipway_here(&["env", "set", "RELEASE=tried", "--no-wait"]).ok();
    let asked = |count: u32| (0..count).filter(|_| cluster.get("canary").unwrap().body == "release tried\n").count();
    testkit::wait_until("the first request", ANSWER, || (asked(20) > 0).then_some(()));
    // One old job and one new: were they alike, it would be half.
    let part = asked(400);
    assert!((10..100).contains(&part), "{part} of 400 requests for a tenth");
    let _ = app.slipway_here(&["deployments", "abort"]).ok();
    testkit::wait_until("no more requests", Duration::from_secs(10), || (asked(50) == 0).then_some(()));
    let _ = app.slipway_here(&["delete", "--yes"]).ok();
}
