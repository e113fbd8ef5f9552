//! Counts that follow their load, and tags that are given with counts.

use api::controller::{self as endpoints, NewScale, ScaleState};
use api::discovery::{LOADS, Load};
use types::Code;
use types::app::{Autoscale, ScaleTarget};

use crate::world::{LIMIT, World, map, refusal};

#[test]
fn count_follows_the_requests_that_routers_tell_of() {
    let world = World::new();
    let release = world.blog(1);
    let set = |kind: &str, rule: Autoscale| world.client.call(&endpoints::AUTOSCALE_SET, &["blog", kind], &rule);
    let rule = Autoscale { min: 2, max: 3, target: ScaleTarget::Requests(10) };
    for (kind, wrong, field) in [
        ("web", Autoscale { min: 0, ..rule }, "min"),
        ("web", Autoscale { max: 1, ..rule }, "max"),
        ("web", Autoscale { max: 5_000, ..rule }, "processes.web"),
        ("web", Autoscale { target: ScaleTarget::CpuPercent(101), ..rule }, "cpu_percent"),
        ("wbe", rule, "process_type"),
    ] {
        let refused = refusal(set(kind, wrong));
        assert_eq!(refused.code, Code::Validation);
        assert!(refused.message.starts_with(field), "{refused}");
    }
    let app = set("web", rule).unwrap();
    assert_eq!(app.autoscale.values().copied().collect::<Vec<_>>(), [rule]);
    // Two, since it is never fewer.
    world.wait_up("blog", &release, 2);
    let load = Load { in_flight_milli: 900_000, open: 900, ..Load::default() };
    LOADS.put(&world.store, &["blog-web", "h1-router"], &load, None).unwrap();
    testkit::wait_until("three run, and never more", LIMIT, || (world.jobs("blog").len() == 3).then_some(()));

    let app = world.client.call(&endpoints::AUTOSCALE_DELETE, &["blog", "web"], &()).unwrap();
    assert!(app.autoscale.is_empty());
    let again = refusal(world.client.call(&endpoints::AUTOSCALE_DELETE, &["blog", "web"], &()));
    assert_eq!(again.code, Code::NotFound);
}

#[test]
fn tags_of_a_scale_move_jobs_and_stay_over_deployments() {
    let world = World::new();
    let first = world.blog(2);
    let formation = || world.client.call(&endpoints::FORMATION, &["blog", "current"], &()).unwrap();
    let created_at = formation().created_at.unwrap();
    let scale = |kind: &str, tags: &[(&str, &str)]| {
        let new = NewScale { new_tags: [(kind.parse().unwrap(), map(tags))].into(), ..NewScale::default() };
        world.client.call(&endpoints::SCALE, &["blog", "current"], &new)
    };
    let told = |id: &str| {
        let client = world.client.clone().header("Accept", "application/json".into());
        client.call_query(&endpoints::EVENT_LIST, &[], &[("object_id", id)], &()).unwrap().remove(0)
    };
    for wrong in [scale("wbe", &[("disk", "ssd")]), scale("web", &[("", "ssd")])] {
        assert_eq!(refusal(wrong).code, Code::Validation);
    }
    // No host has this one: the request waits until the next takes its place.
    let stuck = scale("web", &[("disk", "tape")]).unwrap();
    testkit::wait_until("it is blocked", LIMIT, || world.jobs("blog").into_iter().find(|job| job.state == "blocked"));
    crate::host::add(&world.store, "h2", &[("disk", "ssd")]);
    let asked = scale("web", &[("disk", "ssd")]).unwrap();
    assert_eq!((asked.state, &asked.old_tags), (ScaleState::Pending, &stuck.new_tags));
    assert_eq!(told(&stuck.id).object_type, "scale_request_cancelation");
    testkit::wait_until("it is complete", LIMIT, || told(&asked.id).data.contains("complete").then_some(()));
    let on_ssd = |job: &endpoints::Job| job.host_id.as_ref().is_some_and(|host| host.as_str() == "h2");
    assert!(world.wait_up("blog", &first, 2).iter().all(on_ssd));
    assert_eq!(formation().created_at, Some(created_at));

    let second = world.release("blog", &["web"], &[]);
    assert_eq!(world.ended(&world.deploy("blog", &second).unwrap()).tags, asked.new_tags);
    world.scale("blog", &second, &[("web", 3)]);
    assert!(world.wait_up("blog", &second, 3).iter().all(on_ssd));
    assert_eq!(formation().tags, asked.new_tags);
    scale("web", &[]).unwrap();
    assert!(formation().tags.is_empty());
}
