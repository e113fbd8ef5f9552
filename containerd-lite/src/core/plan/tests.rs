use std::collections::BTreeMap;
use std::fmt::Write as _;

use host_types::host::{Claim, StopOrder};
use host_types::job::{Lifecycle, VolumeMount};
use host_types::{HostId, JobId};

use super::{Observed, plan};
use crate::test_spec;

fn claim(id: &str, priority: u8, stop: Option<StopOrder>) -> (JobId, Claim) {
    let job = JobId::parse(id).unwrap();
    let mut spec = test_spec();
    spec.priority = priority;
    (
        job.clone(),
        Claim { job, host: HostId::parse("h").unwrap(), spec, stop, created_ms: 0, history: Default::default() },
    )
}

fn job(id: &str, stop: Option<StopOrder>) -> (JobId, Observed) {
    (JobId::parse(id).unwrap(), Observed { stop, forgotten: false, writes: Vec::new() })
}

fn planned(claims: &[(JobId, Claim)], jobs: &[(JobId, Observed)]) -> String {
    let claims: BTreeMap<_, _> = claims.iter().cloned().collect();
    let jobs: BTreeMap<_, _> = jobs.iter().cloned().collect();
    plan(&claims, &jobs).iter().fold(String::new(), |mut text, action| {
        write!(text, "{action:?} ").unwrap();
        text
    })
}

#[test]
fn plan_of_equal_sides_is_empty() {
    let stop = Some(StopOrder::Drain);
    assert_eq!(planned(&[claim("h-a", 5, None), claim("h-b", 5, stop)], &[job("h-a", None), job("h-b", stop)]), "");
}

#[test]
fn plan_begins_the_platform_first() {
    let claims = [claim("h-a", 50, None), claim("h-b", 0, None), claim("h-c", 20, None)];
    assert_eq!(planned(&claims, &[]), r#"Create(JobId("h-b")) Create(JobId("h-c")) Create(JobId("h-a")) "#);
}

#[test]
fn plan_ends_before_it_begins() {
    let claims = [claim("h-a", 0, None), claim("h-b", 5, Some(StopOrder::Kill))];
    assert_eq!(
        planned(&claims, &[job("h-b", Some(StopOrder::Drain)), job("h-gone", None)]),
        r#"Stop(JobId("h-b"), Kill) Forget(JobId("h-gone")) Create(JobId("h-a")) "#
    );
}

#[test]
fn plan_gives_a_volume_to_its_only_writer_after_the_previous_one_has_exited() {
    let volume: host_types::VolumeName = "data".parse().unwrap();
    let mounting = |id, lifecycle, stop| {
        let (id, mut claim) = claim(id, 5, stop);
        claim.spec.lifecycle = lifecycle;
        claim.spec.volumes = vec![VolumeMount { volume: volume.clone(), path: "/data".to_owned(), each_host: false }];
        (id, claim)
    };
    let service = |id, stop| mounting(id, Lifecycle::Service, stop);
    let writing = |id, stop| (job(id, stop).0, Observed { stop, forgotten: false, writes: vec![volume.clone()] });
    let starts = |claims: &[(JobId, Claim)], jobs: &[(JobId, Observed)]| {
        planned(&[claims, &[service("h-new", None)]].concat(), jobs).contains(r#"Create(JobId("h-new"))"#)
    };
    let drain = Some(StopOrder::Drain);
    assert!(!starts(&[service("h-old", drain)], &[writing("h-old", None)]), "stopped by the scheduler");
    let mut neighbour = service("h-other", None);
    neighbour.1.spec.container.get_or_insert_default().subpaths.insert("/data".to_owned(), "other".to_owned());
    assert!(!starts(&[service("h-old", drain), neighbour], &[writing("h-old", None)]), "beside another directory");
    assert!(!starts(&[service("h-old", None)], &[writing("h-old", drain)]), "stopped on the host");
    assert!(!starts(&[], &[writing("h-old", None)]), "its claim is gone");
    let one_off = mounting("h-run", Lifecycle::Batch, None);
    assert!(!starts(&[one_off], &[writing("h-old", drain), writing("h-run", None)]), "a one-off job shares nothing");
    assert!(starts(&[service("h-old", drain)], &[job("h-old", drain)]), "it has exited");
    assert!(starts(&[service("h-old", None)], &[writing("h-old", None)]), "a deployment without a gap");
    assert!(starts(&[service("h-other", None)], &[writing("h-old", drain), writing("h-other", None)]), "shared");
}

#[test]
fn plan_never_softens_a_stop() {
    assert_eq!(planned(&[claim("h-a", 5, Some(StopOrder::Drain))], &[job("h-a", Some(StopOrder::Kill))]), "");
}

#[test]
fn plan_of_a_new_claim_that_is_to_stop_creates_it_to_record_its_end() {
    assert_eq!(
        planned(&[claim("h-a", 5, Some(StopOrder::Drain))], &[]),
        r#"Create(JobId("h-a")) Stop(JobId("h-a"), Drain) "#
    );
}
