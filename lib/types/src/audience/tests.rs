use alloc::string::ToString as _;

use serde_json::{Value, json};
use stdx::Rng;

use super::*;

fn admission(kind: RouteKind, app: Value, policy: Value) -> Admission {
    let route = Route::http("r".parse().unwrap(), "a-web".parse().unwrap(), "a.example");
    let route = Route { kind, policy: serde_json::from_value(policy).unwrap(), ..route };
    Admission::of(&route, &serde_json::from_value(app).unwrap())
}

#[test]
fn route_replaces_only_the_settings_that_it_has() {
    let app = json!({ "login": true, "allow": ["10.0.0.0/8"], "deny": ["10.0.0.1"] });
    for (kind, policy, expected) in [
        (RouteKind::Http, json!({}), "login; only from 10.0.0.0/8; not from 10.0.0.1"),
        (RouteKind::Http, json!({ "allow": ["::1"], "deny": ["::2"] }), "login; only from ::1; not from 10.0.0.1, ::2"),
        (RouteKind::Http, json!({ "public": true }), "everybody; not from 10.0.0.1"),
        (RouteKind::Tcp, json!({}), "nobody"),
        (RouteKind::Tcp, json!({ "allow": ["::1"] }), "only from ::1; not from 10.0.0.1"),
    ] {
        assert_eq!(admission(kind, app.clone(), policy).to_string(), expected);
    }
}

#[test]
fn sim_every_change_that_admits_a_stranger_is_reported() {
    let draw = |rng: &mut Rng| {
        let lists = [json!([]), json!([]), json!(["10.0.0.0/8"]), json!(["10.0.0.1", "::1"])];
        let login = rng.below(3);
        let password = (rng.below(3) == 0).then_some("digest");
        json!({
            "login": login > 0, "login_exempt": if login == 2 { json!(["/up"]) } else { json!([]) }, "password_sha256": password,
            "allow": lists[rng.index(4)], "deny": lists[rng.index(4)], "public": rng.below(4) == 0,
        })
    };
    let passes = |admission: &Admission, address: &str, path: &str| {
        let visitors = &admission.visitors;
        admission.admits(address.parse().ok())
            && visitors.password_sha256.is_none()
            && (!visitors.login || visitors.exempts(path))
    };
    let mut opened = 0;
    for seed in 0..2_000 {
        let mut rng = Rng::new(seed);
        let kind = if seed % 4 == 0 { RouteKind::Tcp } else { RouteKind::Http };
        let [before, after] = [(); 2].map(|()| admission(kind, draw(&mut rng), draw(&mut rng)));
        assert!(before.lost_in(&before).is_empty());
        for address in ["10.0.0.1", "10.0.0.2", "::1", "192.0.2.1"] {
            if ["/", "/up/a"].iter().any(|path| passes(&after, address, path) && !passes(&before, address, path)) {
                assert!(!before.lost_in(&after).is_empty(), "{before} -> {after}");
                opened += 1;
            }
        }
    }
    assert!(opened > 100);
}

#[test]
fn every_login_of_an_app_asks_for_its_role() {
    let app = json!({ "login_role": "app-deploy" });
    for (policy, expected) in [
        (json!({}), "everybody"),
        (json!({ "login": true }), "login as app-deploy or higher"),
        (json!({ "login": true, "public": true }), "login as app-deploy or higher"),
    ] {
        let before = admission(RouteKind::Http, app.clone(), policy.clone());
        assert_eq!(before.to_string(), expected);
        let after = admission(RouteKind::Http, json!({}), policy);
        assert_eq!(before.lost_in(&after), ["lets app-read pass a login"]);
        assert!(after.lost_in(&before).is_empty());
    }
}
