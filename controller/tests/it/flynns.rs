//! Endpoints that only Flynn's clients use: streams of formations and volumes, and garbage collection.

use std::io::{BufRead, BufReader};

use api::cell::{CLAIMS, VOLUMES};
use api::controller::{
    self as endpoints, ExpandedFormation, MetaUpdate, NewApp, NewArtifact, NewRelease, WrittenJob, WrittenVolume,
};
use http1::Method;
use rpc::Client;
use rpc::client::{Body, Response};
use serde_json::Value;
use testkit::wait_until;
use types::access::Role;
use types::app::{ArtifactKind, Map, ProcessVolume, Release};
use types::retention::{ClusterRetention, Retention};
use types::{Code, Fault, ProcessType};

use crate::images::start_blobs;
use crate::permissions::{outside, token};
use crate::world::{LIMIT, World, digest, refusal};

/// A stream of events, read from its beginning.
struct Events(BufReader<Response>);

impl Events {
    fn open(client: &Client, path: &str) -> Events {
        let headers = [("Accept", "text/event-stream")];
        let answer = client.request(&Method::Get, path, &headers, Body::None).unwrap();
        assert_eq!(answer.head.headers.get_str("content-type"), Some("text/event-stream"));
        Events(BufReader::new(answer))
    }

    fn next(&mut self) -> Value {
        loop {
            let mut line = String::new();
            assert!(self.0.read_line(&mut line).unwrap() > 0, "the stream ended");
            if let Some(json) = line.strip_prefix("data: ") {
                return serde_json::from_str(json).unwrap();
            }
        }
    }

    /// The initial objects, up to the empty one.
    fn all(&mut self) -> Vec<Value> {
        std::iter::from_fn(|| Some(self.next()).filter(|value| *value != serde_json::json!({}))).collect()
    }

    fn until(&mut self, is_it: impl Fn(&Value) -> bool) -> Value {
        loop {
            let value = self.next();
            if is_it(&value) {
                return value;
            }
        }
    }
}

#[test]
fn formations_are_told_as_they_change_to_those_who_may_see_their_app() {
    let world = World::new();
    for name in ["blog", "shop"] {
        world.app(name);
        let release = world.release(name, &["web"], &[("TOKEN", "s3cr3t")]);
        world.ended(&world.deploy(name, &release).unwrap());
    }
    let release = world.client.call(&endpoints::APP_RELEASE, &["blog"], &()).unwrap();
    let all = world.client.call_query(&endpoints::ALL_FORMATIONS, &[], &[("active", "true")], &()).unwrap();
    let mut names: Vec<&str> = all.iter().map(|one| one.app.name.as_str()).collect();
    names.sort_unstable();
    assert_eq!(names, ["blog", "shop"]);
    assert!(all.iter().all(|one| one.release.env["TOKEN"] == "[hidden]" && one.artifacts.len() == 1 && !one.deleted));
    let one: ExpandedFormation = {
        let path = format!("/apps/blog/formations/{}?expand=true", release.id);
        serde_json::from_reader(world.client.request(&Method::Get, &path, &[], Body::None).unwrap()).unwrap()
    };
    assert_eq!((one.release.env["TOKEN"].as_str(), one.processes.values().sum::<u32>()), ("s3cr3t", 1));

    let mine = outside(world.dir.path(), &token(&world, "mine", Role::AppRead, &["blog"]));
    let (mut every, mut own) = (Events::open(&world.client, "/formations"), Events::open(&mine, "/formations"));
    assert_eq!((every.all().len(), own.all().len()), (2, 1));
    let mut late = Events::open(&world.client, "/formations?since=2999-01-01T00:00:00Z");
    assert!(late.all().is_empty(), "nothing has changed since");
    world.scale("shop", &world.client.call(&endpoints::APP_RELEASE, &["shop"], &()).unwrap(), &[("web", 2)]);
    let asked = every.until(|told| told["processes"]["web"] == 2);
    assert_eq!(asked["app"]["name"], "shop");
    every.until(|told| told["app"]["name"] == "shop" && told["pending_scale_request"].is_null());
    world.client.call(&endpoints::FORMATION_DELETE, &["blog", release.id.as_str()], &()).unwrap();
    for stream in [&mut every, &mut own, &mut late] {
        let gone = stream.until(|told| told["deleted"] == true);
        assert_eq!(gone["app"]["name"], "blog");
    }
    let wrong = world.client.request(
        &Method::Get,
        "/formations?since=yesterday",
        &[("Accept", "text/event-stream")],
        Body::None,
    );
    assert_eq!(refusal(wrong.map(drop)).code, Code::Validation);
}

/// An app whose web jobs have a volume of their own and one that somebody named.
fn with_volumes(world: &World) -> Release {
    world.app("blog");
    let mut release = world.release("blog", &["web"], &[]);
    let volume = |path: &str, name: Option<&str>| ProcessVolume {
        path: path.into(),
        name: name.map(str::to_owned),
        each_host: false,
    };
    let web: ProcessType = "web".parse().unwrap();
    release.processes.get_mut(&web).unwrap().volumes = vec![volume("/data", None), volume("/notes", Some("notes"))];
    let new = NewRelease {
        app_id: "blog".into(),
        artifacts: release.artifacts.iter().map(ToString::to_string).collect(),
        processes: release.processes,
        ..NewRelease::default()
    };
    let release = world.client.call(&endpoints::RELEASE_CREATE, &[], &new).unwrap();
    world.ended(&world.deploy("blog", &release).unwrap());
    release
}

/// The names of the volumes that the app's only job has.
fn mounted(world: &World, but: &str) -> Option<Vec<String>> {
    let app = world.app_id("blog");
    let claims = CLAIMS.select(&world.store, |row| Some(row.value)).unwrap().into_iter();
    let mut claims = claims.filter(|claim| claim.spec.app == app && claim.stop.is_none() && claim.job.uuid() != but);
    let claim = claims.next()?;
    Some(claim.spec.volumes.iter().map(|mount| mount.volume.within(&app).to_owned()).collect())
}

#[test]
fn decommissioned_volume_stays_and_the_next_job_gets_another() {
    let world = World::new();
    let release = with_volumes(&world);
    let job = world.wait_up("blog", &release, 1).remove(0);
    assert_eq!(mounted(&world, "").unwrap(), ["web-0", "notes"]);
    let mut stream = Events::open(&world.client, "/volumes");
    assert_eq!(stream.all().len(), 2);

    let volume = world.client.call(&endpoints::VOLUME_DECOMMISSION, &["blog", "web-0"], &()).unwrap();
    assert!(volume.decommissioned_at.is_some() && volume.job.as_deref() == Some(job.uuid.as_str()));
    let again = world.client.call(&endpoints::VOLUME_DECOMMISSION, &["blog", "web-0"], &()).unwrap();
    assert_eq!(again, volume, "asked again, nothing more happens");
    stream.until(|told| told["decommissioned_at"].is_string());
    assert_eq!(mounted(&world, "").unwrap(), ["web-0", "notes"], "the job that runs keeps what it has");
    world.client.call(&endpoints::JOB_STOP, &["blog", &job.uuid], &()).unwrap();
    let now = wait_until("another job", LIMIT, || mounted(&world, &job.uuid));
    assert_eq!(now, ["web-0_2", "notes"]);
    let volumes = world.client.call(&endpoints::VOLUMES, &["blog"], &()).unwrap();
    let names: Vec<&str> = volumes.iter().map(|volume| volume.id.as_str()).collect();
    assert_eq!(names, ["notes", "web-0", "web-0_2"], "nothing is lost");
    // A next release goes on with the new one.
    let next = world.release("blog", &["web"], &[]);
    assert!(next.version > release.version);
    world.client.call(&endpoints::VOLUME_DECOMMISSION, &["blog", "notes"], &()).unwrap();
    let app = world.client.call(&endpoints::APP, &["blog"], &()).unwrap();
    assert_eq!((app.volume_for("web-0"), app.volume_for("notes")), ("web-0_2", "notes_2"));
    assert!(VOLUMES.select(&world.store, Some).unwrap().iter().all(|row| !row.value.unwanted));
}

#[test]
fn what_hosts_and_schedulers_say_is_not_written_by_others() {
    let world = World::new();
    let release = with_volumes(&world);
    let job = world.wait_up("blog", &release, 1).remove(0);
    let said = |state: &str| WrittenJob { state: state.into(), process_type: "web".into(), ..WrittenJob::default() };
    let same = world.client.call(&endpoints::JOB_SET, &["blog", &job.uuid], &said("up")).unwrap();
    assert_eq!(same.uuid, job.uuid);
    let other = refusal(world.client.call(&endpoints::JOB_SET, &["blog", &job.uuid], &said("down")));
    assert_eq!(other.fault(), Fault::NotSupported);

    let all = world.client.call(&endpoints::ALL_VOLUMES, &[], &()).unwrap();
    let volume = all.iter().find(|volume| volume.id.ends_with("web-0")).unwrap();
    let said = |host: &str| WrittenVolume { host_id: host.into(), ..WrittenVolume::default() };
    assert_eq!(world.client.call(&endpoints::VOLUME_SET, &[&volume.id], &said("h1")).unwrap(), *volume);
    let named = WrittenVolume { app: volume.app.to_string(), ..said("h1") };
    assert_eq!(world.client.call(&endpoints::VOLUME_SET, &["web-0"], &named).unwrap(), *volume);
    let moved = refusal(world.client.call(&endpoints::VOLUME_SET, &[&volume.id], &said("h2")));
    assert_eq!(moved.fault(), Fault::NotSupported);
    assert_eq!(refusal(world.client.call(&endpoints::SINK, &["one"], &())).code, Code::NotFound);
}

#[test]
fn app_keeps_as_many_releases_as_it_was_told() {
    let world = World::new();
    world.app("blog");
    let made: Vec<Release> = (0..6).map(|_| world.release("blog", &["web"], &[])).collect();
    world.ended(&world.deploy("blog", &made[5]).unwrap());
    let keep = |keep: Retention| {
        let change = NewApp { keep: Some(keep), ..NewApp::default() };
        world.client.call(&endpoints::APP_UPDATE, &["blog"], &change)
    };
    let collect = || {
        let gone = world.client.call(&endpoints::APP_COLLECT, &["blog"], &()).unwrap();
        gone.deleted_releases.len()
    };
    assert_eq!(collect(), 0, "as many as usual");
    let many = Retention { releases: Some(501), ..Retention::default() };
    assert_eq!(refusal(keep(many)).message, "releases must be at most 500");
    keep(Retention { releases: Some(4), ..Retention::default() }).unwrap();
    assert_eq!(collect(), 2);
    // Flynn's setting counts those beside the current one; each of these releases is a build of its own.
    let meta = |text: &str| {
        let change = Some([("gc.max_inactive_slug_releases".to_owned(), Some(text.to_owned()))].into());
        world.client.call(&endpoints::APP_META, &["blog"], &MetaUpdate { change, ..MetaUpdate::default() })
    };
    assert_eq!(refusal(meta("many")).code, Code::Validation);
    meta("2").unwrap();
    assert_eq!(collect(), 1);
    let change = ClusterRetention {
        events: Some(100),
        apps: Retention { builds: Some(1), releases: None },
        ..Default::default()
    };
    let kept = world.client.call(&endpoints::KEEP_SET, &[], &change).unwrap();
    assert_eq!((kept.releases, kept.builds, kept.events, kept.event_days), (50, 1, 100, 30));
    assert_eq!(world.client.call(&endpoints::KEEP, &[], &()).unwrap(), kept);
    assert_eq!(collect(), 0, "what an app says itself comes first");
    let none =
        MetaUpdate { change: Some([("gc.max_inactive_slug_releases".into(), None)].into()), ..MetaUpdate::default() };
    world.client.call(&endpoints::APP_META, &["blog"], &none).unwrap();
    assert_eq!(collect(), 2);
    let left = world.client.call(&endpoints::APP_RELEASES, &["blog"], &()).unwrap();
    assert_eq!(left.iter().map(|release| release.version).collect::<Vec<_>>(), [6]);

    let query = [("object_types", "app_garbage_collection")];
    let client = world.client.clone().header("Accept", "application/json".into());
    let events = client.call_query(&endpoints::EVENT_LIST, &[], &query, &()).unwrap();
    let told: Value = serde_json::from_str(&events[0].data).unwrap();
    assert_eq!(told["app_garbage_collection"]["deleted_releases"].as_array().unwrap().len(), 2);
}

#[test]
fn log_is_a_stream_of_events_for_those_who_want_one() {
    let world = World::new();
    world.app("blog");
    for path in ["/apps/blog/log?follow=true", "/apps/blog/log"] {
        let mut log = Events::open(&world.client, path);
        for number in 0..3 {
            let (line, said) = (log.next(), format!("last words {number}"));
            assert_eq!((line["event"].as_str(), line["data"]["msg"].as_str()), (Some("message"), Some(said.as_str())));
        }
        if !path.contains("follow") {
            assert_eq!(log.next(), serde_json::json!({ "event": "eof" }));
        }
    }
}

#[test]
fn layers_are_given_to_those_who_may_deploy_an_app_that_has_them() {
    let world = World::new();
    let stop = os::signal::Shutdown::new();
    let blobs = start_blobs(&world, &stop);
    world.app("blog");
    world.app("shop");
    world.release("blog", &["web"], &[]);
    // An empty one is the content of an empty body.
    let empty = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
    let send = |path: &str, body: Body<'_>| world.client.request(&Method::Post, path, &[], body).map(drop);
    send(&format!("/layer/{empty}"), Body::None).unwrap();
    let wrong = send(&format!("/layer/{}", digest('c')), Body::Bytes(b"something else"));
    assert_eq!(refusal(wrong).code, Code::Validation);
    let artifact = NewArtifact {
        id: String::new(),
        kind: ArtifactKind::Slug,
        layers: vec![empty.parse().unwrap()],
        size: 0,
        meta: Map::new(),
        image: None,
        app: String::new(),
    };
    let artifact = world.client.call(&endpoints::ARTIFACT_CREATE, &[], &artifact).unwrap();
    let new = NewRelease { app_id: "blog".into(), artifacts: vec![artifact.id.to_string()], ..NewRelease::default() };
    world.client.call(&endpoints::RELEASE_CREATE, &[], &new).unwrap();
    let get = |client: &Client, app: &str, layer: &str| {
        let answer = client.request(&Method::Get, &format!("/apps/{app}/layers/{layer}"), &[], Body::None)?;
        Ok::<_, rpc::CallError>(std::io::read_to_string(answer).unwrap())
    };
    assert_eq!(get(&world.client, "blog", empty).unwrap(), "");
    for (app, layer) in [("shop", empty), ("blog", digest('c').as_str()), ("blog", digest('b').as_str())] {
        assert_eq!(refusal(get(&world.client, app, layer)).code, Code::NotFound, "{app} {layer}");
    }
    let reader = outside(world.dir.path(), &token(&world, "reader", Role::AppRead, &["blog"]));
    assert_eq!(refusal(get(&reader, "blog", empty)).code, Code::Forbidden);
    assert_eq!(refusal(send("/stack/nosuch", Body::None)).code, Code::NotFound);
    stop.ask();
    blobs.join().unwrap();
}
