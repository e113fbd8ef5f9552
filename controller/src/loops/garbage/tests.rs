use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::blobs::BlobClient;
use api::objects::{APP_RELEASES, APPS, ARTIFACTS, GARBAGE, RELEASES, SETTINGS};
use os::signal::Shutdown;
use store_client::{Repeat, StoreClient, Txn};
use testkit::{TempDir, wait_until};
use types::Digest;
use types::app::{Artifact, ArtifactKind, Map, Release};

use super::*;
use crate::changes::garbage::artifacts::{ARTIFACT_GRACE, mark_all as mark};
use crate::changes::garbage::blob_store::{remove_blobs, remove_slugs};
use crate::changes::garbage::trim;
use crate::records::change::{self, By, Change, Writer};
use crate::records::events::EventBus;
use crate::records::{releases, secrets};

const EVENTS_MAX: usize = controller_core::limits::KEPT.events as usize;

/// A store and a blob store in a folder, and a controller that nobody serves.
pub(crate) struct Fixture {
    pub(crate) controller: Controller,
    shutdown: Shutdown,
    blobs: Option<std::thread::JoinHandle<()>>,
    listening: Option<os::socket::SocketName>,
    replica: Option<consensus::Replica>,
    _dir: TempDir,
}

impl Fixture {
    pub(crate) fn new() -> Fixture {
        let dir = TempDir::new("ctl-gc");
        let shutdown = Shutdown::new();
        let replica = consensus::Replica::open(consensus::Options::new(&dir.path().join("store"), "one")).unwrap();
        let socket = api::paths::store_socket(dir.path());
        let listening = replica.serve(&socket).unwrap();
        let options = blobs::Options {
            copies: None,
            dir: dir.path().join("blobs"),
            socket: api::paths::service_socket(dir.path(), api::blobs::SERVICE, &"h1-00000000-b".parse().unwrap()),
        };
        let (stop, limits) = (shutdown.clone(), blobs::Limits { reserve_bytes: 0, ..blobs::Limits::STANDARD });
        let role = os::thread::spawn("blobs", move || blobs::run_within(options, limits, &stop).unwrap()).unwrap();
        let store = StoreClient::new(&socket);
        let controller = Controller {
            writer: Arc::new(Writer::new(store.clone())),
            event_bus: Arc::new(EventBus::default()),
            view: Arc::default(),
            ring: secrets::client(dir.path()),
            store,
            run_dir: dir.path().into(),
            first_domain: "example.org".into(),
            http_port: 80,
            https_port: Some(8443),
            ssh_port: 2222,
            garbage_every: crate::GARBAGE_EVERY,
            used: std::sync::Mutex::default(),
            refused_at: std::sync::Mutex::default(),
            reads: std::sync::Mutex::default(),
            sign_ins: std::sync::Mutex::default(),
            oidc_provider: std::sync::Mutex::default(),
            oidc_requests: 0.into(),
            job: "h1-00000000-c".parse().unwrap(),
            version: String::new(),
            shutdown: shutdown.clone(),
        };
        wait_until("the store", Duration::from_secs(20), || SETTINGS.count(&controller.store, &[]).ok());
        let (view, store, until) = (Arc::clone(&controller.view), controller.store.clone(), shutdown.clone());
        os::thread::spawn("view", move || view.follow(&store, &until)).unwrap();
        wait_until("the blobs", Duration::from_secs(20), || BlobClient::service(&controller.run_dir).list(None).ok());
        Fixture {
            controller,
            shutdown,
            blobs: Some(role),
            listening: Some(listening),
            replica: Some(replica),
            _dir: dir,
        }
    }

    pub(crate) fn store(&self) -> &StoreClient {
        &self.controller.store
    }

    /// An artifact of that age over a stack layer and its own slug, which is in the blob store.
    pub(crate) fn artifact(&self, id: &str, content: &[u8], age: Duration) -> Artifact {
        use sha2::Digest as _;
        let slug = Digest::parse(&data_encoding::HEXLOWER.encode(&sha2::Sha256::digest(content))).unwrap();
        BlobClient::service(&self.controller.run_dir).put(&slug, &mut &*content).unwrap();
        let age = u64::try_from(age.as_millis()).unwrap();
        let artifact = Artifact {
            id: id.parse().unwrap(),
            kind: ArtifactKind::Slug,
            layers: vec![Digest::parse(&"a".repeat(64)).unwrap(), slug],
            size: 1,
            image: None,
            meta: Map::new(),
            apps: BTreeSet::new(),
            created_at: Some(WallTime::from_unix_millis(os::clock::wall().unix_millis() - age).to_string()),
        };
        ARTIFACTS.put(self.store(), &[id], &artifact, None).unwrap();
        artifact
    }

    pub(crate) fn release(&self, artifact: &Artifact) {
        let release = Release {
            id: "r1".parse().unwrap(),
            app_id: "a1".parse().unwrap(),
            artifacts: vec![artifact.id.clone()],
            env: Map::new(),
            meta: Map::new(),
            processes: BTreeMap::new(),
            version: 1,
            description: String::new(),
            copy_of: None,
            created_by: String::new(),
            files: Map::new(),
            created_at: None,
        };
        RELEASES.put(self.store(), &["r1"], &release).unwrap();
        api::objects::APP_RELEASES.put(self.store(), &["a1", "000000000001"], &release.id, None).unwrap();
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        self.shutdown.ask();
        let _ = self.blobs.take().unwrap().join();
        self.listening.take().unwrap().remove();
        self.replica.take().unwrap().close();
    }
}

#[test]
fn mark_spares_what_is_used_young_or_shared() {
    let fixture = Fixture::new();
    let old = ARTIFACT_GRACE * 2;
    let used = fixture.artifact("used", b"used", old);
    fixture.release(&used);
    fixture.artifact("shares", b"used", old);
    fixture.artifact("young", b"young", Duration::ZERO);
    let gone = fixture.artifact("gone", b"gone", old);
    mark(&fixture.controller).unwrap();
    let left: Vec<String> = ARTIFACTS.select(fixture.store(), |row| Some(row.id)).unwrap().into_iter().collect();
    assert_eq!(left, ["used", "young"]);
    let garbage: Vec<String> = GARBAGE.select(fixture.store(), |row| Some(row.id)).unwrap().into_iter().collect();
    assert_eq!(garbage, [gone.layers[1].to_string()], "neither the stack's layer nor the shared slug");
}

#[test]
fn slug_goes_after_its_grace_and_only_when_it_is_as_old() {
    let fixture = Fixture::new();
    let slug = fixture.artifact("gone", b"gone", ARTIFACT_GRACE * 2).layers[1].clone();
    let blobs = BlobClient::service(&fixture.controller.run_dir);
    mark(&fixture.controller).unwrap();
    remove_slugs(&fixture.controller).unwrap();
    assert!(blobs.stat(&slug).unwrap().is_some(), "the grace is not over");
    GARBAGE.put(fixture.store(), &[slug.as_str()], &1, None).unwrap();
    remove_slugs(&fixture.controller).unwrap();
    assert!(blobs.stat(&slug).unwrap().is_some(), "it was stored again since");
    let again = GARBAGE.get(fixture.store(), &[slug.as_str()]).unwrap().expect("nothing has it, so its time comes");
    assert!(again.value > 1);
    blobs.delete(&slug, None).unwrap();
    GARBAGE.put(fixture.store(), &[slug.as_str()], &1, None).unwrap();
    remove_slugs(&fixture.controller).unwrap();
    assert!(GARBAGE.select(fixture.store(), Some).unwrap().is_empty(), "what is not there needs no removal");
}

#[test]
fn events_are_kept_up_to_their_number() {
    let fixture = Fixture::new();
    let total = EVENTS_MAX + EVENTS_SLACK + 1;
    for first in (0..total).step_by(100) {
        let txn = (first..total.min(first + 100)).fold(Txn::new(), |txn, id| {
            let event = types::app::Event {
                id: id as u64,
                app: None,
                object_type: "app".into(),
                object_id: "x".into(),
                data: "{}".into(),
                by: String::new(),
                created_at: None,
            };
            EVENTS.put_in(txn, &[&change::event_key(id as u64)], &event)
        });
        fixture.store().txn(txn, Repeat::Harmless).unwrap();
    }
    trim_events(fixture.store()).unwrap();
    let rows = EVENTS.select(fixture.store(), Some).unwrap();
    assert_eq!((rows.len(), rows[0].value.id), (EVENTS_MAX, (total - EVENTS_MAX) as u64));

    let mut old = rows[0].value.clone();
    old.created_at = Some("2020-01-01T00:00:00Z".to_owned());
    EVENTS.put(fixture.store(), &[&change::event_key(old.id)], &old, None).unwrap();
    trim_events(fixture.store()).unwrap();
    assert_eq!(EVENTS.count(fixture.store(), &[]).unwrap(), EVENTS_MAX - 1, "what is old goes all the same");
}

fn blog() -> types::app::App {
    types::app::App {
        id: "a1".parse().unwrap(),
        name: "blog".parse().unwrap(),
        meta: Map::new(),
        previews: None,
        visitors: types::audience::Audience::default(),
        preview: None,
        strategy: types::app::Strategy::default(),
        release: None,
        deploy_timeout: 1,
        wake: std::collections::BTreeMap::new(),
        autoscale: std::collections::BTreeMap::new(),
        tags: std::collections::BTreeMap::new(),
        rollout: types::rollout::Rollout::default(),
        keep: types::retention::Retention::default(),
        replaced_volumes: std::collections::BTreeMap::new(),
        service_prefix: None,
        protected: false,
        detected_ports: [].into(),
        created_at: None,
        updated_at: None,
    }
}

/// A job leaves its record when it has drained, which is after its app was deleted.
#[test]
fn record_of_a_deleted_apps_last_job_goes_too() {
    let fixture = Fixture::new();
    let store = fixture.store();
    let app = blog();
    DELETING.put(store, &["a1"], &app, None).unwrap();
    let json = serde_json::json!({ "job": "h1-1", "host": "h1", "stop": "drain", "spec": {
        "app": "a1", "app_name": "blog", "process_type": "web", "lifecycle": "service", "args": [] } });
    api::cell::CLAIMS.put(store, &["h1", "h1-1"], &serde_json::from_value(json).unwrap(), None).unwrap();
    end_removals(&fixture.controller).unwrap();
    let json = serde_json::json!({ "job": "h1-1", "app": "a1", "app_name": "blog", "process_type": "web",
        "reason": "lost", "cause": "asked", "ended_ms": 1 });
    api::cell::ENDED.put(store, &["a1", "h1-1"], &serde_json::from_value(json).unwrap(), None).unwrap();
    api::cell::CLAIMS.delete(store, &["h1", "h1-1"]).unwrap();
    end_removals(&fixture.controller).unwrap();
    assert!(api::cell::ENDED.select(store, Some).unwrap().is_empty());
    assert!(DELETING.select(store, Some).unwrap().is_empty());
}

#[test]
fn removal_that_was_cut_off_is_ended() {
    let fixture = Fixture::new();
    let app = blog();
    let store = fixture.store();
    DELETING.put(store, &["a1"], &app, None).unwrap();
    api::objects::APP_NAMES.put(store, &["blog"], &app.id, None).unwrap();
    api::objects::SERVICES.put(store, &["blog-web"], &app.id, None).unwrap();
    fixture.release(&fixture.artifact("used", b"used", Duration::ZERO));
    end_removals(&fixture.controller).unwrap();
    assert!(
        DELETING.select(store, Some).unwrap().is_empty()
            && api::releases::RELEASE_ROWS.select(store, Some).unwrap().is_empty()
    );
    for prefix in ["objects/app-names/", "objects/services/"] {
        assert!(store.select(prefix, |record| Ok(Some(record))).unwrap().0.is_empty(), "{prefix}");
    }
}

#[test]
fn trim_keeps_the_newest_releases_and_what_is_in_use() {
    let fixture = Fixture::new();
    let store = fixture.store();
    let slug = fixture.artifact("used", b"used", Duration::ZERO);
    let release = |version: u64| Release {
        id: format!("r{version}").parse().unwrap(),
        app_id: "a1".parse().unwrap(),
        artifacts: vec![slug.id.clone()],
        env: Map::new(),
        meta: Map::new(),
        processes: BTreeMap::new(),
        version,
        description: String::new(),
        copy_of: None,
        created_by: String::new(),
        files: Map::new(),
        created_at: None,
    };
    let count = u64::from(controller_core::limits::KEPT.releases) + 40;
    for version in 1..=count {
        fixture
            .controller
            .writer
            .commit(By::Platform, || Ok((releases::add(store, Change::new(), &release(version))?, ())))
            .unwrap();
    }
    let mut app: types::app::App =
        serde_json::from_value(serde_json::json!({ "id": "a1", "name": "blog", "release": "r3" })).unwrap();
    APPS.put(store, &["a1"], &app, None).unwrap();
    trim(&fixture.controller, [&app.id]).unwrap();
    let left = releases::outlines(store, &app.id).unwrap();
    let versions: Vec<u64> = left.iter().map(|release| release.version).collect();
    let newest: Vec<u64> = (41..=count).rev().chain([3]).collect();
    assert_eq!(versions, newest);
    assert_eq!(APP_RELEASES.list(store, &["a1"]).unwrap().0.len(), newest.len(), "no number without a release");
    // The last number is never given out again, whatever happened to its release.
    api::releases::RELEASE_ROWS.delete(store, &[&format!("r{count}")]).unwrap();
    trim(&fixture.controller, [&app.id]).unwrap();
    app.release = None;
    assert_eq!(releases::next_version(store, &app).unwrap(), count + 1);
}

#[test]
fn pack_stays_for_as_long_as_a_repository_has_it() {
    use api::controller::{Content, Repository};
    use api::objects::REPOSITORIES;

    let fixture = Fixture::new();
    // Anybody who knows its bytes can have it put on the list.
    let digest = fixture.artifact("same", b"a pack", ARTIFACT_GRACE * 2).layers.remove(1);
    mark(&fixture.controller).unwrap();
    let repository = Repository { packs: vec![Content { digest: digest.clone(), bytes: 6 }], ..Repository::default() };
    REPOSITORIES.put(fixture.store(), &["a1"], &repository, None).unwrap();
    for stays in [true, false] {
        remove_blobs(&fixture.controller, GARBAGE.select(fixture.store(), Some).unwrap(), u64::MAX).unwrap();
        assert_eq!(BlobClient::service(&fixture.controller.run_dir).stat(&digest).unwrap().is_some(), stays);
        REPOSITORIES.delete(fixture.store(), &["a1"]).unwrap();
    }
}

#[test]
fn expired_token_goes_a_week_later() {
    let fixture = Fixture::new();
    let (store, now) = (fixture.store(), os::clock::wall().unix_millis());
    let token = serde_json::json!({"id": "ab", "name": "run", "role": "app-read"});
    let record = serde_json::from_value(serde_json::json!({"token": token, "proof": "", "expires_ms": now})).unwrap();
    api::objects::TOKENS.put(store, &["ab"], &record, None).unwrap();
    for (days, left) in [(6, 1), (8, 0)] {
        let then = os::clock::WallTime::from_unix_millis(now + days * 86_400_000);
        credentials::remove_expired(&fixture.controller, then).unwrap();
        assert_eq!(store.count("objects/tokens/").unwrap() + store.count("objects/index/").unwrap(), 2 * left);
    }
}

#[test]
fn flood_of_one_app_or_of_many_deleted_ones_leaves_the_audit_entries_of_others() {
    for deleted_apps in [0, 300] {
        let fixture = Fixture::new();
        for name in ["quiet", "busy"] {
            let app = App { id: name.parse().unwrap(), ..blog() };
            APPS.put(fixture.store(), &[name], &app, None).unwrap();
        }
        let flood = (0..300).map(|number| if number < deleted_apps { format!("gone{number}") } else { "busy".into() });
        for (id, app) in (1..).zip(vec!["quiet".to_owned(); 5].into_iter().chain(flood)) {
            let entry = serde_json::json!({"id": id, "at": "", "by": "", "request": "", "app": app});
            AUDIT.put(fixture.store(), &[&format!("{id:020}")], &serde_json::from_value(entry).unwrap(), None).unwrap();
        }
        trim_busiest(fixture.store(), 20).unwrap();
        let left = AUDIT.select(fixture.store(), |row| Some(row.value.id)).unwrap();
        assert_eq!(left, Vec::from_iter((1..=5).chain(291..=305)));
    }
}
