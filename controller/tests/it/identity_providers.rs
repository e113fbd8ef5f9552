//! OpenID Connect against imitations of the ways in which providers differ. `testbed` has two real ones.

use std::path::Path;

use api::controller::{self as endpoints, OidcSignIn};
use api::dashboard::OIDC_PATH;
use api::keyring::Confidential;
use api::operator::{Fetch, Fetched};
use api::users::USERS;
use data_encoding::BASE64URL_NOPAD;
use rpc::Client;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use testkit::wait_until;
use types::access::Role;
use types::{ApiError, Fault};

use crate::people::{self, ORIGIN, log_in, send};
use crate::permissions::outside;
use crate::sessions::works;
use crate::world::{LIMIT, World, refusal};

const ISSUER: &str = "https://id.example.org";
const GOOGLE: &str = "https://accounts.google.com";

/// The file with the provider's next responses: `claims` of the ID token, user `info`, and whether it `wants_basic`.
const SCRIPT: &str = "provider.json";

/// The provider, as the test host's daemon reaches it.
pub(crate) fn respond(run_dir: &Path, request: &Fetch) -> Fetched {
    let script: Value =
        serde_json::from_slice(&std::fs::read(run_dir.join(SCRIPT)).unwrap_or_default()).unwrap_or_default();
    let issuer = if request.url.starts_with(GOOGLE) { GOOGLE } else { ISSUER };
    let (status, body) = match request.url.strip_prefix(issuer).unwrap_or_default() {
        "/.well-known/openid-configuration" => (
            200,
            json!({
                "issuer": issuer, "authorization_endpoint": format!("{issuer}/auth"), "token_endpoint": format!("{issuer}/token"),
                "userinfo_endpoint": format!("{issuer}/info"), "token_endpoint_auth_methods_supported": ["client_secret_basic", "client_secret_post"],
            }),
        ),
        "/token" if script["wants_basic"] == true && request.authorization.is_none() => {
            (401, json!({ "error": "invalid_client" }))
        }
        "/token" => {
            let nonce = BASE64URL_NOPAD.encode(&Sha256::digest("verifier"));
            let mut claims = json!({ "iss": issuer, "aud": "slipway", "nonce": nonce, "exp": os::clock::wall().unix_millis() / 1_000 + 600 });
            claims.as_object_mut().unwrap().extend(script["claims"].as_object().unwrap().clone());
            (
                200,
                json!({ "access_token": "a", "id_token": format!("e30.{}.c2ln", BASE64URL_NOPAD.encode(claims.to_string().as_bytes())) }),
            )
        }
        "/info" if script["info"].is_object() => (200, script["info"].clone()),
        "/info" => (200, json!({ "sub": script["claims"]["sub"] })),
        _ => (404, Value::Null),
    };
    Fetched { status, body: Confidential(body.to_string()) }
}

/// A cluster whose controller reaches the provider through the daemon of its own host.
fn world(apps: &[&str]) -> World {
    let world = people::world(apps);
    let daemon = api::paths::host_socket_of(world.dir.path(), &crate::host::HOST.parse().unwrap());
    std::os::unix::fs::symlink(daemon, world.dir.path().join("host.sock")).unwrap();
    world
}

fn set_up(world: &World, issuer: &str, trust_addresses: bool) {
    let rules = json!([{ "users": "*@example.org", "role": "app-deploy" }]);
    let settings = json!({ "issuer": issuer, "client_id": "slipway", "client_secret": "s", "trust_addresses": trust_addresses, "rules": rules });
    send(&world.client, "PUT /oidc", &settings).unwrap();
}

/// The return of a browser from the provider.
fn returning(world: &World, script: &Value) -> OidcSignIn {
    std::fs::write(world.dir.path().join(SCRIPT), script.to_string()).unwrap();
    let [code, verifier] = ["code", "verifier"].map(|text| Confidential(text.into()));
    OidcSignIn { redirect_uri: format!("{ORIGIN}{OIDC_PATH}"), code, verifier, client: String::new(), invitation: None }
}

fn sign_in(world: &World, script: &Value) -> Result<Client, ApiError> {
    sign_in_with(world, script, None)
}

fn sign_in_with(world: &World, script: &Value, invitation: Option<&str>) -> Result<Client, ApiError> {
    let request =
        OidcSignIn { invitation: invitation.map(|code| Confidential(code.into())), ..returning(world, script) };
    let session = outside(world.dir.path(), "").call(&endpoints::SIGN_IN_OIDC, &[], &request)?;
    Ok(outside(world.dir.path(), &session.secret.0))
}

fn account(subject: &str, address: &str) -> Value {
    json!({ "claims": { "sub": subject, "email": address, "email_verified": true } })
}

fn claims(name: &str, more: &Value) -> Value {
    let mut claims = json!({ "sub": name, "email": format!("{name}@example.org") });
    claims.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    claims
}

#[test]
fn address_rule_follows_what_each_provider_says_about_verification() {
    let world = &world(&[]);
    set_up(world, ISSUER, false);
    let verified = json!({ "email_verified": true });
    // Okta has the flag only in the user info. It must be about the same address.
    sign_in(world, &json!({ "claims": claims("okta", &json!({})), "info": claims("okta", &verified) })).unwrap();
    let other = json!({ "sub": "mixed", "email": "private@example.net", "email_verified": true });
    assert!(sign_in(world, &json!({ "claims": claims("mixed", &json!({})), "info": other })).is_err());
    // Authelia's clients are registered for one way to send the secret.
    sign_in(world, &json!({ "claims": claims("authelia", &verified), "wants_basic": true })).unwrap();

    // Entra sends no flag, and authentik sends false.
    let unverified = [claims("entra", &json!({})), claims("authentik", &json!({ "email_verified": false }))]
        .map(|claims| json!({ "claims": claims }));
    for script in &unverified {
        let error = sign_in(world, script).unwrap_err();
        assert!(error.message.contains("verified"), "{error}");
    }
    set_up(world, ISSUER, true);
    assert!(unverified.iter().all(|script| works(&sign_in(world, script).unwrap())));

    set_up(world, GOOGLE, false);
    assert!(sign_in(world, &json!({ "claims": claims("private", &verified) })).is_err());
    sign_in(world, &json!({ "claims": claims("managed", &json!({ "email_verified": true, "hd": "example.org" })) }))
        .unwrap();
}

#[test]
fn access_from_a_provider_follows_its_rules_and_lapses() {
    let world = &world(&["blog"]);
    set_up(world, ISSUER, false);
    let kim = json!({ "claims": claims("kim", &json!({ "email_verified": true, "groups": ["ops"] })) });
    let terminal = log_in(world, &sign_in(world, &kim).unwrap());
    let role = || terminal.call(&endpoints::WHOAMI, &[], &()).map(|who| who.grant.role.as_str());
    assert_eq!(role().unwrap(), "app-deploy");
    send(
        &world.client,
        "PUT /oidc/rules",
        &json!({ "add": { "users": "group:ops", "role": "app-admin", "apps": ["blog"] } }),
    )
    .unwrap();
    assert_eq!(role().unwrap(), "app-admin");

    let mut user = USERS.select(&world.store, Some).unwrap().remove(0);
    user.value.identity.as_mut().unwrap().confirmed_ms -= 400 * 86_400_000;
    USERS.put(&world.store, &[&user.id], &user.value, None).unwrap();
    assert_eq!(testkit::codes::record(refusal(role()).fault()), Fault::AccessLapsed);
    // The provider has taken the group away.
    sign_in(world, &json!({ "claims": claims("kim", &json!({ "email_verified": true, "groups": [] })) })).unwrap();
    assert_eq!(role().unwrap(), "app-deploy");

    world.client.call(&endpoints::USER_DELETE, &["kim@example.org"], &()).unwrap();
    assert!(sign_in(world, &kim).is_err() && !works(&terminal), "the provider admits nobody who was removed");
}

fn allow(world: &World, users: &str, role: &str, apps: &[&str]) {
    send(&world.client, "PUT /oidc/rules", &json!({ "add": { "users": users, "role": role, "apps": apps } })).unwrap();
}

#[test]
fn user_without_a_verified_address_gets_a_readable_name_of_their_own() {
    let world = &world(&[]);
    set_up(world, ISSUER, false);
    allow(world, "group:staff", "app-read", &[]);
    let name = |subject: &str| {
        let claims = json!({ "sub": subject, "preferred_username": "ann@example.org", "groups": ["staff"] });
        sign_in(world, &json!({ "claims": claims })).unwrap().call(&endpoints::WHOAMI, &[], &()).unwrap().name
    };
    assert_eq!(name("AAAAAkzqFVr"), "user ann");
    assert!(name("AAAAAIkzq2").starts_with("user ann-"));
}

#[test]
fn invitation_that_has_ended_gives_nothing_through_the_provider() {
    let world = &world(&[]);
    set_up(world, ISSUER, false);
    let admin = people::join(world, "admin", Role::ClusterAdmin, &[]).browser;
    let invite = |by, name: &str| people::invite(by, &format!("{name}@example.org"), Role::ClusterAdmin, &[]).unwrap();
    let enter = |name, code: &str| sign_in_with(world, &account(name, &format!("{name}@example.org")), Some(code));
    let codes = [("friend", invite(&admin, "friend")), ("late", invite(&world.client, "late"))];
    world.client.call(&endpoints::USER_DELETE, &["admin"], &()).unwrap();
    let mut late =
        USERS.select(&world.store, |row| row.value.name.starts_with("late").then_some(row)).unwrap().remove(0);
    late.value.invitation.as_mut().unwrap().expires_ms = 1;
    USERS.put(&world.store, &[&late.id], &late.value, None).unwrap();

    for (name, code) in codes {
        assert!(enter(name, &code).unwrap_err().message.contains("invitation"));
        let session = enter(name, &invite(&world.client, name)).unwrap();
        assert_eq!(session.call(&endpoints::WHOAMI, &[], &()).unwrap().grant.role, Role::ClusterAdmin);
    }
}

#[test]
fn account_joins_an_existing_user_only_with_the_secret_of_an_invitation() {
    let world = &world(&[]);
    set_up(world, ISSUER, false);
    let is_refused =
        |script: &Value| sign_in(world, script).is_err_and(|error| error.message.contains("is not linked"));
    let audit = || send(&world.client, "GET /audit", &Value::Null).unwrap();

    // A rule matches the second address, and none the first.
    for address in ["ops@example.net", "ops@example.org"] {
        let ops = people::join(world, address, Role::ClusterAdmin, &[]);
        assert!(is_refused(&account("stranger", address)), "{address}");
        assert!(is_refused(&account("stranger", &address.to_uppercase())), "{address}");
        assert!(works(&people::sign_in(world, &ops.passkey.answer(world, ORIGIN)).unwrap()));
    }
    assert!(USERS.select(&world.store, |row| row.value.identity).unwrap().is_empty());
    assert!(audit().contains("is not linked") && !audit().contains("linked the account"), "{}", audit());

    let code = people::invite(&world.client, "ops@example.net", Role::ClusterAdmin, &[]).unwrap();
    assert!(is_refused(&account("stranger", "ops@example.net")), "an open invitation is not enough");
    sign_in_with(world, &account("ops", "private@example.com"), Some(&code)).unwrap();
    let linked = sign_in(world, &account("ops", "private@example.com")).unwrap();
    assert_eq!(linked.call(&endpoints::WHOAMI, &[], &()).unwrap().grant.role, Role::ClusterAdmin);
    assert!(audit().contains(&format!("linked the account ops (private@example.com) at {ISSUER}")), "{}", audit());
    assert!(people::accept(world, &code).is_err());

    // An account that came first would get the role of a later invitation.
    sign_in(world, &account("first", "boss@example.org")).unwrap();
    let invite = || send(&world.client, "POST /users", &json!({ "name": "boss@example.org", "role": "cluster-admin" }));
    assert!(invite().unwrap().contains("already signs in through"));
    send(&world.client, "PUT /strictness", &json!({ "strict": true })).unwrap();
    assert!(invite().unwrap_err().message.contains("only its address says that it is theirs"));

    set_up(world, GOOGLE, false);
    assert!(is_refused(&account("stranger", "ops@example.net")), "the user of an earlier provider is not open");
}

#[test]
fn user_links_an_account_while_signed_in_and_a_link_by_address_is_reported() {
    let world = &world(&[]);
    set_up(world, ISSUER, false);
    let browser = people::join(world, "ops@example.net", Role::ClusterAdmin, &[]).browser;
    let own = account("ops", "ops@example.net");
    let link = |by: &Client| by.call(&endpoints::IDENTITY_LINK, &[], &returning(world, &own));
    let doubts = || world.client.call(&endpoints::ACCESS_REVIEW, &[], &()).unwrap().users;
    assert!(link(&log_in(world, &browser)).is_err() && sign_in(world, &own).is_err());
    link(&browser).unwrap();
    assert!(
        send(&world.client, "GET /audit", &Value::Null).unwrap().contains("while signed in") && doubts().is_empty()
    );

    // The record as 6c580d1d has written it.
    let mut user = USERS.select(&world.store, Some).unwrap().remove(0);
    user.value.is_link_proven = false;
    USERS.put(&world.store, &[&user.id], &user.value, None).unwrap();
    assert!(link(&sign_in(world, &own).unwrap()).is_err(), "the account does not vouch for itself");
    assert!(doubts()[0].contains("by their address alone"));
    link(&browser).unwrap();
    assert!(doubts().is_empty());
}

#[test]
fn removal_of_a_rule_ends_the_streams_of_its_users_alone() {
    let world = &world(&["blog"]);
    set_up(world, ISSUER, false);
    allow(world, "ann@example.org", "cluster-admin", &[]);
    // Bob's is the older one, and so is checked first.
    let [mut bob, mut ann] = ["bob", "ann"].map(|name| {
        let browser = sign_in(world, &json!({ "claims": claims(name, &json!({ "email_verified": true })) })).unwrap();
        browser.lines(&endpoints::EVENT_LINES, &[], &[("stream", "lines")], &()).unwrap()
    });
    send(&world.client, "PUT /oidc/rules", &json!({ "remove": "ann@example.org" })).unwrap();
    wait_until("the end of Ann's stream", LIMIT, || {
        matches!(ann.next_within(std::time::Duration::from_millis(100)), Ok(rpc::client::Polled::End) | Err(_))
            .then_some(())
    });
    let later = world.app("later").id;
    assert!(bob.any(|event| event.unwrap().app.as_ref() == Some(&later)));
}

#[test]
fn rule_stays_with_its_app_through_a_rename_and_a_new_secret() {
    let world = &world(&["blog"]);
    set_up(world, ISSUER, false);
    allow(world, "kim@example.org", "app-admin", &["blog"]);
    send(&world.client, "POST /apps/blog/rename", &json!({ "name": "news" })).unwrap();
    let other = world.app("blog");
    let mut settings = world.client.call(&endpoints::OIDC, &[], &()).unwrap().settings.unwrap();
    settings.client_secret = Confidential("new".into());
    world.client.call(&endpoints::OIDC_SET, &[], &settings).unwrap();

    let kim = sign_in(world, &json!({ "claims": claims("kim", &json!({ "email_verified": true })) })).unwrap();
    let grant = kim.call(&endpoints::WHOAMI, &[], &()).unwrap().grant;
    let own = world.client.call(&endpoints::APP, &["news"], &()).unwrap();
    assert_eq!([grant.role_for(&own), grant.role_for(&other)], [Some(Role::AppAdmin), Some(Role::AppDeploy)]);
}

#[test]
fn rule_stays_with_its_deleted_app_when_the_settings_are_sent_back() {
    let world = &world(&["shop", "admin"]);
    set_up(world, ISSUER, false);
    allow(world, "group:dev", "app-deploy", &["shop", "admin"]);
    let root = world.cli();
    let original = root.json("apps");
    let apps_of_ann = || {
        root.sh(&format!("echo s | slipway dashboard oidc set {ISSUER} --client-id slipway")).ok();
        let ann = sign_in(world, &json!({ "claims": { "sub": "ann", "groups": ["dev"] } })).unwrap();
        let apps = ann.call(&endpoints::APPS, &[], &()).unwrap();
        assert!(apps.iter().all(|app| original.to_string().contains(app.id.as_str())));
        apps.len()
    };
    root.ok("delete admin --yes");
    assert_eq!(apps_of_ann(), 1);
    world.app("admin");
    assert_eq!(apps_of_ann(), 1);
    root.ok("delete admin --yes --purge");
    root.ok("undelete admin");
    assert_eq!(apps_of_ann(), 2);
}

#[test]
fn removed_account_stays_out_when_its_address_is_invited_for_another() {
    let world = &world(&[]);
    set_up(world, ISSUER, false);
    sign_in(world, &account("first", "ann@example.org")).unwrap();
    world.cli().ok("user remove ann@example.org");
    let invite = |name| people::invite(&world.client, name, Role::AppRead, &[]).unwrap();
    let code = invite("ann@example.org");
    let renamed = account("first", "ann.old@example.org");
    assert!(sign_in(world, &renamed).unwrap_err().message.contains("was removed"));
    sign_in_with(world, &account("second", "ann@example.org"), Some(&code)).unwrap();
    assert!(sign_in(world, &renamed).is_err());
    sign_in_with(world, &renamed, Some(&invite("ann.old@example.org"))).unwrap();
    sign_in(world, &renamed).unwrap();
}
