//! Sessions and sign-in links of the dashboard, and its address.

use api::controller::{self as endpoints, BackupObject, LinkSignIn, NewSession};
use api::dashboard::{APP, SESSIONS};
use api::keyring::Confidential;
use controller::{SystemApp, install_dashboard_route, install_system_app};
use rpc::{CallError, Client};
use types::Code;
use types::access::Role;

use crate::permissions::{outside, token};
use crate::world::{World, refusal};

pub(crate) fn install(world: &World) {
    let app = SystemApp { name: APP.parse().unwrap(), ..crate::system::router(&["slipway", APP]) };
    install_system_app(&world.store, &app).unwrap();
    let domain = world.client.call(&endpoints::STATUS, &[], &()).unwrap().data.domain;
    install_dashboard_route(&world.store, &domain).unwrap();
}

fn host_label(world: &World) -> String {
    let routes = world.client.call(&endpoints::ROUTES, &[APP], &()).unwrap();
    assert_eq!(routes.len(), 1);
    routes[0].domain.split('.').next().unwrap().to_owned()
}

fn client(world: &World, secret: &str) -> Client {
    outside(world.dir.path(), secret)
}

pub(crate) fn sign_in(world: &World, parent: &Client) -> Result<Client, CallError> {
    Ok(client(world, &parent.call(&endpoints::SESSION_CREATE, &[], &NewSession::default())?.secret.0))
}

pub(crate) fn works(session: &Client) -> bool {
    match session.call(&endpoints::WHOAMI, &[], &()) {
        Err(CallError::Refused(error)) if error.code == Code::Unauthorized => false,
        result => !result.unwrap().name.is_empty(),
    }
}

fn expire_all(world: &World) {
    for mut row in SESSIONS.list(&world.store, &[]).unwrap().0 {
        row.value.expires_ms = os::clock::wall().unix_millis();
        SESSIONS.put(&world.store, &[&row.id], &row.value, None).unwrap();
    }
}

#[test]
fn session_has_its_tokens_role_and_ends_with_it_or_in_time() {
    let world = World::new();
    world.app("blog");
    let reader = client(&world, &token(&world, "reader", Role::AppRead, &["blog"]));
    let session = sign_in(&world, &reader).unwrap();
    assert_eq!(session.call(&endpoints::WHOAMI, &[], &()).unwrap(), reader.call(&endpoints::WHOAMI, &[], &()).unwrap());
    assert_eq!(refusal(session.call(&endpoints::APP_DELETE, &["blog"], &())).code, Code::Forbidden);
    assert_eq!(refusal(sign_in(&world, &session).map(drop)).code, Code::Forbidden);
    assert_eq!(refusal(session.call(&endpoints::SIGN_IN_LINK_CREATE, &[], &())).code, Code::Forbidden);

    let root = sign_in(&world, &world.client).unwrap();
    let all = root.call(&endpoints::SESSIONS, &[], &()).unwrap();
    assert_eq!((all.len(), session.call(&endpoints::SESSIONS, &[], &()).unwrap().len()), (2, 1));
    assert_eq!(refusal(session.call(&endpoints::SESSION_DELETE, &[all[0].id.as_str()], &())).code, Code::NotFound);

    world.client.call(&endpoints::TOKEN_DELETE, &["reader"], &()).unwrap();
    assert!(!works(&session) && works(&root));
    expire_all(&world);
    assert!(!works(&root));
}

#[test]
fn link_works_once_within_its_time_and_is_no_session() {
    let world = World::new();
    install(&world);
    let link = || {
        let url = world.client.call(&endpoints::SIGN_IN_LINK_CREATE, &[], &()).unwrap().url.0;
        LinkSignIn { code: Confidential(url.split_once('#').unwrap().1.to_owned()), client: String::new() }
    };
    let redeem = |link: &LinkSignIn| client(&world, "").call(&endpoints::SIGN_IN_LINK, &[], link);
    let [first, second] = [link(), link()];
    assert!(!works(&client(&world, &first.code.0)));
    let secret = redeem(&first).unwrap().secret;
    assert!(works(&client(&world, &secret.0)));
    assert_eq!(refusal(redeem(&first)).code, Code::Unauthorized);
    assert_eq!(refusal(redeem(&LinkSignIn { code: secret, client: String::new() })).code, Code::Unauthorized);
    expire_all(&world);
    assert_eq!(refusal(redeem(&second)).code, Code::Unauthorized);
}

#[test]
fn sign_ins_and_sessions_of_one_user_are_limited() {
    let world = World::new();
    let reader = client(&world, &token(&world, "reader", Role::AppRead, &[]));
    // The count starts again with each minute.
    let refused = (0..100).map(|_| sign_in(&world, &reader).map(drop)).find(Result::is_err);
    assert_eq!(refusal(refused.unwrap()).code, Code::RateLimited);
    let oldest = sign_in(&world, &world.client).unwrap();
    let newer = Vec::from_iter((0..20).map(|_| sign_in(&world, &world.client).unwrap()));
    assert!(!works(&oldest) && newer.iter().all(works));
}

#[test]
fn sessions_of_one_app_displace_only_each_other() {
    let world = World::new();
    let (_, _) = (world.app("busy"), world.app("other"));
    let user = |name: &str, role, app| client(&world, &token(&world, name, role, &[app]));
    let other = sign_in(&world, &user("other", Role::AppRead, "other")).unwrap();
    let admins = Vec::from_iter((0..21).map(|number| user(&format!("admin{number}"), Role::AppAdmin, "busy")));
    let sessions = Vec::from_iter((0..201).map(|number| sign_in(&world, &admins[number / 10]).unwrap()));
    assert_eq!([&sessions[0], &sessions[1], &other].map(works), [false, true, true]);
    assert_eq!(refusal(sign_in(&world, &user("reader", Role::AppRead, "busy")).map(drop)).code, Code::OverLimit);
}

#[test]
fn app_named_dashboard_keeps_its_address_also_from_a_backup() {
    let old = World::new();
    let app = old.app("dashboard");
    install(&old);
    assert_eq!(host_label(&old), APP);

    let new = World::new();
    install(&new);
    assert_eq!(host_label(&new), "dashboard");
    let session = sign_in(&new, &new.client).unwrap();
    let route = old.client.call(&endpoints::ROUTES, &["dashboard"], &()).unwrap().remove(0);
    for object in [BackupObject::App(Box::new(app)), BackupObject::Route(Box::new(route.clone()))] {
        new.client.call_query(&endpoints::RESTORE_OBJECT, &["one"], &[("partial", "1")], &object).unwrap();
    }
    assert_eq!(new.client.call(&endpoints::ROUTES, &["dashboard"], &()).unwrap()[0].domain, route.domain);
    assert_eq!(host_label(&new), APP);
    assert!(!works(&session), "the app would get the cookie of a valid session");
}
