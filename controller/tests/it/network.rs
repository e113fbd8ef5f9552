//! Network policy: validation, audit, and removal with the app.

use api::controller as endpoints;
use types::network::{AppNetwork, NetworkPolicy};

use crate::world::{World, refusal};

fn list(entries: &[&str]) -> Vec<String> {
    entries.iter().map(|entry| (*entry).to_owned()).collect()
}

#[test]
fn network_policy_is_normalized_audited_and_refused_when_invalid() {
    let world = World::new();
    let set = |policy: &NetworkPolicy| world.client.call(&endpoints::NETWORK_SET, &[], policy);
    let policy = NetworkPolicy { deny: list(&["private", "private"]), allow: list(&["10.0.0.5/32:80"]), probe: None };
    let stored = set(&policy).unwrap();
    assert_eq!((&stored.deny, &stored.allow), (&list(&["private"]), &list(&["10.0.0.5:80"])));
    let many = (1..=200).map(|n| format!("10.0.0.{n}")).collect();
    for (policy, words) in [
        (NetworkPolicy { deny: list(&["10.0.0.1/8"]), ..stored.clone() }, "bits set after its prefix"),
        (NetworkPolicy { allow: list(&["169.254.169.254"]), ..stored.clone() }, "metadata"),
        (NetworkPolicy { allow: many, ..stored.clone() }, "more than 128"),
        (NetworkPolicy { probe: Some("example.test".to_owned()), ..stored.clone() }, "HOST:PORT"),
    ] {
        let message = refusal(set(&policy)).message;
        assert!(message.contains(words), "{message}");
    }
    assert_eq!(world.client.call(&endpoints::NETWORK, &[], &()).unwrap(), stored);
    assert_eq!(world.client.call(&endpoints::AUDIT, &[], &()).unwrap()[0].request, "PUT /network");
}

#[test]
fn network_access_goes_with_its_app() {
    let world = World::new();
    let app = world.app("blog");
    let network = AppNetwork { allow: list(&["10.0.0.5"]), host_ports: list(&["5432/tcp"]) };
    world.client.call(&endpoints::APP_NETWORK_SET, &["blog"], &network).unwrap();
    assert_eq!(world.client.call(&endpoints::APP_NETWORKS, &[], &()).unwrap(), [("blog".to_owned(), network)].into());
    world.client.call(&endpoints::APP_DELETE, &["blog"], &()).unwrap();
    assert_eq!(api::objects::APP_NETWORKS.get(&world.store, &[app.id.as_str()]).unwrap(), None);
}
