//! Alert destinations: their roles, secrets, limits, backup and deletion.

use api::alerts::{
    self, Alert, AlertFailure, AlertKind, AlertSettings, DESTINATIONS, DeliveryState, NewAlertDestination, QUEUE,
    STATES,
};
use api::controller::{self as endpoints, BackupObject};
use api::keyring::Confidential;
use rpc::Client;
use testkit::wait_until;
use types::Code;
use types::access::Role;

use crate::permissions::{outside, token};
use crate::world::{LIMIT, World, refusal};

pub(crate) fn webhook(app: &str) -> NewAlertDestination {
    NewAlertDestination {
        id: os::entropy::uuid(),
        app: app.into(),
        url: Confidential("https://hooks.example/s3cret-path".into()),
        password: Confidential("s3cret-token".into()),
        settings: AlertSettings::new(AlertKind::Webhook),
    }
}

fn ids(client: &Client) -> Vec<String> {
    client.call(&endpoints::ALERT_DESTINATIONS, &[], &()).unwrap().into_iter().map(|one| one.id).collect()
}

fn assert_sealed(world: &World) {
    for row in world.store.scan("objects/").map(Result::unwrap) {
        let text = String::from_utf8_lossy(&row.value);
        assert!(!text.contains("s3cret") && !text.contains("whsec_"), "{} is not sealed", row.key);
    }
}

#[test]
fn admin_of_an_app_manages_only_its_destinations() {
    let world = World::new();
    let root = &world.client;
    world.app("blog");
    world.app("shop");
    let blog = outside(world.dir.path(), &token(&world, "blog", Role::AppAdmin, &["blog"]));
    let create =
        |client: &Client, new: &NewAlertDestination| client.call(&endpoints::ALERT_DESTINATION_CREATE, &[], new);
    let new = webhook("blog");
    let own = create(&blog, &new).unwrap();
    assert!(own.signing_secret.as_ref().unwrap().0.starts_with("whsec_"));
    assert_eq!(create(&blog, &new).unwrap(), own, "a retry");
    assert_eq!(refusal(create(&blog, &webhook(""))).code, Code::Forbidden);
    assert_eq!(refusal(create(&blog, &webhook("shop"))).code, Code::NotFound);
    let heartbeat = NewAlertDestination { settings: AlertSettings::new(AlertKind::Heartbeat), ..webhook("blog") };
    assert_eq!(refusal(create(&blog, &heartbeat)).code, Code::Validation);

    for other in ["", "shop"].map(|app| create(root, &webhook(app)).unwrap().id) {
        assert_eq!(refusal(blog.call(&endpoints::ALERT_TEST, &[&other], &())).code, Code::NotFound);
        assert_eq!(refusal(blog.call(&endpoints::ALERT_DELIVERIES, &[&other], &())).code, Code::NotFound);
        assert_eq!(refusal(blog.call(&endpoints::ALERT_DESTINATION_DELETE, &[&other], &())).code, Code::NotFound);
        assert_eq!(
            refusal(create(&blog, &NewAlertDestination { id: other, ..webhook("blog") })).code,
            Code::ObjectExists
        );
    }
    assert_eq!((ids(&blog), ids(root).len()), (vec![own.id.clone()], 3));
    let listed = serde_json::to_string(&root.call(&endpoints::ALERT_DESTINATIONS, &[], &()).unwrap()).unwrap();
    assert!(!listed.contains("s3cret") && !listed.contains("whsec_"), "{listed}");
    assert_sealed(&world);

    let test = blog.call(&endpoints::ALERT_TEST, &[&own.id[..8]], &()).unwrap();
    assert_eq!(blog.call(&endpoints::ALERT_TEST, &[&own.id], &()).unwrap(), test, "one test waits at a time");
    assert_eq!(blog.call(&endpoints::ALERT_DELIVERIES, &[&own.id], &()).unwrap(), [test]);
    (1..5).for_each(|_| drop(create(&blog, &webhook("blog")).unwrap()));
    assert_eq!(refusal(create(&blog, &webhook("blog"))).code, Code::OverLimit);
    blog.call(&endpoints::ALERT_DESTINATION_DELETE, &[&own.id], &()).unwrap();
    assert!(world.store.scan(alerts::PREFIX).map(Result::unwrap).all(|row| !row.key.contains(&own.id)));
}

#[test]
fn destinations_survive_a_backup_and_the_trash_but_not_a_purge() {
    let old = World::new();
    old.app("blog");
    let created =
        ["", "blog"].map(|app| old.client.call(&endpoints::ALERT_DESTINATION_CREATE, &[], &webhook(app)).unwrap());
    let saved = |world: &World| {
        let objects = world.client.lines(&endpoints::BACKUP_OBJECTS, &[], &[], &()).unwrap().map(Result::unwrap);
        Vec::from_iter(
            objects.filter(|object| matches!(object, BackupObject::App(_) | BackupObject::AlertDestination(_))),
        )
    };
    let objects = saved(&old);
    assert!(serde_json::to_string(&objects).unwrap().contains(&created[1].signing_secret.as_ref().unwrap().0));
    let new = World::new();
    for object in objects.iter().chain(&objects) {
        new.client.call_query(&endpoints::RESTORE_OBJECT, &["none"], &[("partial", "1")], object).unwrap();
    }
    assert_eq!(saved(&new)[1..], objects[1..]);
    assert_sealed(&new);

    let key = format!("{}/{}", old.app_id("blog"), created[1].id);
    let failure = Some(AlertFailure { since_ms: 1, error: "down".into() });
    STATES.put(&old.store, &[&key], &DeliveryState { failure, ..DeliveryState::default() }, None).unwrap();
    QUEUE.put(&old.store, &[&key, "0"], &Alert::default(), None).unwrap();
    assert_eq!(alerts::failing(&old.store).unwrap()[0].id, created[1].id);
    let id = old.client.call(&endpoints::APP_DELETE, &["blog"], &()).unwrap().id;
    assert!(DESTINATIONS.get(&old.store, &[&key]).unwrap().is_some());
    assert_eq!((ids(&old.client).len(), saved(&old).len(), alerts::failing(&old.store).unwrap()), (1, 1, Vec::new()));
    old.client.call(&endpoints::TRASH_PURGE, &[&id], &()).unwrap();
    assert_eq!(old.store.count(alerts::PREFIX).unwrap(), 1, "the cluster's destination");
}

#[test]
fn accepted_test_warns_while_a_rehearsal_keeps_alerts_paused() {
    let world = World::new();
    let id = world.client.call(&endpoints::ALERT_DESTINATION_CREATE, &[], &webhook("")).unwrap().id;
    let deliver = || {
        let row = wait_until("the test", LIMIT, || alerts::TESTS.select(&world.store, Some).unwrap().pop());
        let recent = vec![alerts::AlertDelivery { status: alerts::DeliveryStatus::Delivered, ..row.value }];
        STATES.put(&world.store, &[&row.id], &DeliveryState { recent, ..DeliveryState::default() }, None).unwrap();
        alerts::TESTS.delete(&world.store, &[&row.id]).unwrap();
    };
    let cli = world.cli();
    let warns = || {
        std::thread::scope(|scope| {
            let command = os::thread::scoped(scope, "cli", || cli.ok(&format!("alert test {id}"))).unwrap();
            deliver();
            command.join().unwrap().contains("`slipway backups resume`")
        })
    };
    assert!(!warns());
    let paused = api::objects::Setting { value: "true".to_owned() };
    api::objects::SETTINGS.put(&world.store, &[api::objects::PAUSED_SETTING], &paused, None).unwrap();
    assert!(warns());
}
