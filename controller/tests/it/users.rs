//! Users: joining, their credentials, their removal, their trail in the audit log, and the rows for the login of apps.

use api::controller::{self as endpoints, Assignment, NewAppLogin, NewSshKey, NewToken, RoleChange};
use api::dashboard::LOGINS;
use rpc::Client;
use serde_json::{Value, json};
use testkit::wait_until;
use types::Code;
use types::access::Role;
use types::login::LoginRow;

use crate::people::{self, ORIGIN, accept, invite, join, log_in, send};
use crate::permissions::{KEY, outside, token};
use crate::sessions::works;
use crate::world::{LIMIT, World, refusal};

fn new_token(world: &World, by: &Client, name: &str, role: Role, service: bool) -> Client {
    let new = NewToken { name: name.into(), role, apps: Vec::new(), expires_in_s: None, service };
    outside(world.dir.path(), &by.call(&endpoints::TOKEN_CREATE, &[], &new).unwrap().secret)
}

/// The client by which the git receiver acts for a new key.
fn new_key(world: &World, by: &Client) -> Client {
    let key = by.call(&endpoints::KEY_CREATE, &[], &NewSshKey { key: KEY.into(), ..NewSshKey::default() }).unwrap();
    world.client.clone().header(endpoints::FOR_KEY, key.id.to_string())
}

fn set_role(by: &Client, user: &str, role: Option<Role>, scope: &str) -> Result<(), rpc::CallError> {
    by.call(&endpoints::USER_ROLE_SET, &[user], &RoleChange { role, apps: vec![scope.into()] }).map(drop)
}

fn role_for(world: &World, client: &Client, app: &str) -> Option<Role> {
    let app = world.client.call(&endpoints::APP, &[app], &()).unwrap();
    client.call(&endpoints::WHOAMI, &[], &()).unwrap().grant.role_for(&app)
}

#[test]
fn invitation_and_each_answer_of_a_passkey_work_once_and_only_at_the_dashboard() {
    let world = &people::world(&["blog"]);
    let code = invite(&world.client, "kim@example.org", Role::AppDeploy, &["blog"]).unwrap();
    assert_eq!(refusal(accept(world, &format!("{code}0")).map(drop)).code, Code::Unauthorized);
    let kim = accept(world, &code).unwrap();
    assert_eq!(refusal(accept(world, &code).map(drop)).code, Code::Unauthorized);
    assert_eq!(kim.browser.call(&endpoints::WHOAMI, &[], &()).unwrap().name, "user kim@example.org");

    let phished = kim.passkey.answer(world, "https://blog.example.org");
    assert_eq!(refusal(people::sign_in(world, &phished).map(drop)).code, Code::Unauthorized);
    let answer = kim.passkey.answer(world, ORIGIN);
    assert!(works(&people::sign_in(world, &answer).unwrap()));
    assert_eq!(refusal(people::sign_in(world, &answer).map(drop)).code, Code::Unauthorized);
}

#[test]
fn credentials_never_have_more_than_their_user_has_now() {
    let world = &people::world(&["blog", "shop"]);
    let kim = join(world, "kim", Role::AppDeploy, &["blog"]);
    let terminal = log_in(world, &kim.browser);
    let all = [
        new_token(world, &terminal, "script", Role::AppDeploy, false),
        new_key(world, &terminal),
        terminal,
        kim.browser,
    ];
    let roles = |app| all.each_ref().map(|client| role_for(world, client, app));
    assert_eq!((roles("blog"), roles("shop")), ([Some(Role::AppDeploy); 4], [None; 4]));

    let more = json!({ "name": "more", "role": "app-admin", "apps": ["blog"] });
    assert_eq!(send(&all[2], "POST /tokens", &more).unwrap_err().code, Code::Forbidden);
    assert_eq!(refusal(set_role(&all[3], "kim", Some(Role::AppAdmin), "blog")).code, Code::Forbidden);
    set_role(&world.client, "kim", Some(Role::AppRead), "blog").unwrap();
    assert_eq!(roles("blog"), [Some(Role::AppRead); 4]);
    set_role(&world.client, "kim", Some(Role::AppAdmin), "shop").unwrap();
    assert_eq!(roles("shop")[2..], [Some(Role::AppAdmin); 2]);
    assert_eq!(roles("blog"), [Some(Role::AppRead); 4]);
}

#[test]
fn removal_ends_all_that_descends_from_a_user_and_lists_what_remains() {
    let world = &people::world(&["blog"]);
    let release = world.release("blog", &["web"], &[("TOKEN", "s3cret")]);
    let kim = join(world, "kim", Role::ClusterAdmin, &[]);
    let terminal = log_in(world, &kim.browser);
    let child = new_token(world, &terminal, "ci", Role::AppAdmin, false);
    let grandchild = new_token(world, &child, "nightly", Role::AppRead, false);
    let session = crate::sessions::sign_in(world, &grandchild).unwrap();
    let (key, service) = (new_key(world, &terminal), new_token(world, &terminal, "deploys", Role::AppDeploy, true));
    let unused = invite(&terminal, "friend", Role::AppRead, &[]).unwrap();
    crate::logs::add_sink(&child, "blog", "syslog://127.0.0.1").unwrap();
    terminal.call(&endpoints::ALERT_DESTINATION_CREATE, &[], &crate::alerts::webhook("blog")).unwrap();
    send(&terminal, "PUT /apps/blog/connection", &json!({ "url": "git@example.test:team/blog.git" })).unwrap();
    child.call(&endpoints::RELEASE, &[release.id.as_str()], &()).unwrap();
    let mut stream = grandchild.lines(&endpoints::EVENT_LINES, &[], &[("stream", "lines")], &()).unwrap();

    let gone = world.client.call(&endpoints::USER_DELETE, &["kim"], &()).unwrap().holdings;
    assert_eq!(
        [&kim.browser, &terminal, &child, &grandchild, &session, &service].map(works),
        [false, false, false, false, false, true]
    );
    assert!(key.call(&endpoints::WHOAMI, &[], &()).is_err() && accept(world, &unused).is_err());
    assert!(people::sign_in(world, &kim.passkey.answer(world, ORIGIN)).is_err());
    wait_until("the end of the stream", LIMIT, || {
        matches!(stream.next_within(std::time::Duration::from_millis(100)), Ok(rpc::client::Polled::End) | Err(_))
            .then_some(())
    });
    assert_eq!(
        (gone.tokens.len(), gone.keys.len(), gone.sessions.len(), &gone.invited[..]),
        (3, 1, 2, &["friend".to_owned()][..])
    );
    assert!(gone.service_tokens[0].created_by.starts_with("user kim"), "{gone:?}");
    let kinds = std::collections::BTreeSet::from_iter(gone.traces.iter().map(|trace| trace.kind.as_str()));
    assert_eq!(kinds, ["alert_destination", "connection", "secret", "sink"].into());

    // The same name is another person.
    join(world, "kim", Role::AppRead, &[]);
    assert!(!works(&terminal));
}

#[test]
fn removal_lists_what_a_service_token_has_made_also_after_its_own_end() {
    let world = &people::world(&[]);
    let terminal = log_in(world, &join(world, "kim", Role::AppAdmin, &[]).browser);
    let service = new_token(world, &terminal, "ci", Role::AppAdmin, true);
    new_key(world, &new_token(world, &service, "spare", Role::AppAdmin, false));
    terminal.call(&endpoints::TOKEN_DELETE, &["ci"], &()).unwrap();
    let left = world.client.call(&endpoints::USER_DELETE, &["kim"], &()).unwrap().holdings;
    assert_eq!(Vec::from_iter(left.service_tokens.iter().map(|token| token.name.as_str())), ["spare"]);
    assert_eq!(left.service_keys[0].created_by, "token spare (from user kim)");
}

#[test]
fn no_request_gets_a_secret_without_a_trace() {
    let world = &people::world(&["blog", "shop"]);
    let release = world.release("blog", &["web"], &[("TOKEN", "s3cret")]);
    send(&world.client, "POST /providers", &json!({ "name": "pg", "url": "http://shop-web.internal/" })).unwrap();
    let resource = json!({ "external_id": "db1", "env": { "URL": "s3cret" }, "apps": ["blog", "shop"] });
    send(&world.client, "PUT /providers/pg/resources/r1", &resource).unwrap();
    let cases = [
        (format!("GET /releases/{}", release.id), 1),
        ("GET /providers/pg/resources/r1".to_owned(), 2),
        ("PUT /providers/pg/resources/r1/apps/blog".to_owned(), 2),
    ];
    for (number, (request, apps)) in cases.iter().enumerate() {
        let name = format!("user{number}");
        let terminal = log_in(world, &join(world, &name, Role::AppAdmin, &[]).browser);
        let as_a_build = terminal.header(endpoints::FOR_APP, "x".to_owned());
        assert!(send(&as_a_build, request, &Value::Null).unwrap().contains("s3cret"));
        let traces = world.client.call(&endpoints::USER, &[&name], &()).unwrap().holdings.traces;
        assert_eq!(traces.len(), *apps, "{request}");
    }
}

#[test]
fn client_that_knows_no_login_cannot_remove_one() {
    let world = &people::world(&["blog"]);
    let route = json!({ "domain": "www.example.com", "policy": { "login": true } });
    let route: Value = serde_json::from_str(&send(&world.client, "POST /apps/blog/routes", &route).unwrap()).unwrap();
    let update = |query: &str| {
        let request = format!("PUT /apps/blog/routes/http/{}{query}", route["id"].as_str().unwrap());
        send(&world.client, &request, &json!({ "policy": { "rate": 5 } }))
    };
    assert_eq!(update("").unwrap_err().code, Code::Validation);
    assert!(!update("?open=1").unwrap().contains("login"));
}

#[test]
fn traces_stay_while_their_app_can_come_back() {
    let names = ["kept", "trashed", "purged"];
    let mut world = people::world(&names);
    let terminal = log_in(&world, &join(&world, "kim", Role::AppDeploy, &[]).browser);
    let ids = names.map(|name| {
        terminal.call(&endpoints::RELEASE, &[world.release(name, &["web"], &[("A", "b")]).id.as_str()], &()).unwrap();
        world.app_id(name)
    });
    world.client.call(&endpoints::APP_DELETE, &["trashed"], &()).unwrap();
    let apps = |world: &World| api::users::TRACES.select(&world.store, |row| row.value.app).unwrap();
    assert_eq!(apps(&world).len(), 3);
    world.purge("purged");
    world.stop(0);
    let _controller = world.spawn_in("h1-00000000-c1", Some(1));
    world.run_loop(controller::Loop::Garbage);
    let left = apps(&world);
    assert!(left.len() == 2 && !left.contains(&ids[2]), "{left:?}");
}

#[test]
fn token_of_the_team_names_its_descendants_and_takes_them_to_a_user() {
    let world = &people::world(&["blog"]);
    let family = |name: &str| {
        let parent = outside(world.dir.path(), &token(world, name, Role::AppAdmin, &[]));
        let child = new_token(world, &parent, &format!("{name}-ci"), Role::AppAdmin, false);
        [new_token(world, &child, &format!("{name}-nightly"), Role::AppRead, false), child, parent]
    };
    let [kept, revoked, assigned] = ["kept", "revoked", "assigned"].map(family);
    assert_eq!(world.client.call(&endpoints::TOKEN_DELETE, &["kept"], &()).unwrap().remaining.tokens.len(), 2);
    world.client.call_query(&endpoints::TOKEN_DELETE, &["revoked"], &[("descendants", "1")], &()).unwrap();
    assert_eq!([kept.each_ref().map(works), revoked.each_ref().map(works)], [[true, true, false], [false; 3]]);

    let assign = || {
        world.client.call(
            &endpoints::USER_ASSIGN,
            &["kim"],
            &Assignment { tokens: vec!["assigned".into()], keys: Vec::new() },
        )
    };
    invite(&world.client, "kim", Role::AppRead, &[]).unwrap();
    assert_eq!(refusal(assign()).code, Code::Conflict, "the tokens would lose their role");
    invite(&world.client, "kim", Role::AppAdmin, &[]).unwrap();
    assert_eq!(assign().unwrap().tokens.len(), 3);
    assert_eq!(assigned.each_ref().map(works), [true; 3]);
    world.client.call(&endpoints::USER_DELETE, &["kim"], &()).unwrap();
    assert_eq!(assigned.each_ref().map(works), [false; 3]);
}

#[test]
fn role_for_a_project_or_an_environment_covers_its_later_apps() {
    let world = &people::world(&["other"]);
    let member = |name: &str, project: &str, environment: Option<&str>| {
        let mut meta = json!({ types::compose::META_PROJECT: project });
        environment.into_iter().for_each(|name| meta[types::compose::META_ENVIRONMENT] = json!(name));
        send(&world.client, "POST /apps", &json!({ "name": name, "meta": meta })).unwrap();
    };
    member("shop-web", "shop", None);
    member("shop-staging-web", "shop-staging", Some("staging"));
    let kim = join(world, "kim", Role::AppRead, &["project:shop"]).browser;
    set_role(&world.client, "kim", Some(Role::AppAdmin), "project:shop/staging").unwrap();
    member("shop-staging-api", "shop-staging", Some("staging"));
    member("shop-two-web", "shop-two", None);
    let roles = ["shop-web", "shop-staging-api", "shop-two-web", "other"].map(|app| role_for(world, &kim, app));
    assert_eq!(roles, [Some(Role::AppRead), Some(Role::AppAdmin), None, None]);

    // The role outlasts the last app of its environment, for as long as that is in the trash.
    for app in ["shop-web", "shop-two-web", "shop-staging-web", "shop-staging-api"] {
        world.client.call(&endpoints::APP_DELETE, &[app], &()).unwrap();
    }
    let entries = kim.call(&endpoints::TRASH, &[], &()).unwrap();
    assert_eq!(Vec::from_iter(entries.iter().map(|one| one.name.as_str())), ["shop-staging-api", "shop-staging-web"]);
    send(&kim, &format!("POST /trash/{}/undelete", entries[0].id), &json!({})).unwrap();
    assert_eq!(role_for(world, &kim, "shop-staging-api"), Some(Role::AppAdmin));
}

#[test]
fn audit_log_of_an_app_has_reads_tokens_and_ended_previews_in_words() {
    let world = &people::world(&["blog"]);
    world.ended(&world.deploy("blog", &world.release("blog", &["web"], &[("TOKEN", "s3cret")])).unwrap());
    let kim = log_in(world, &join(world, "kim", Role::AppAdmin, &["blog"]).browser);
    for (request, body) in [
        ("POST /tokens", json!({ "name": "ci", "role": "app-deploy", "apps": ["blog"] })),
        ("GET /apps/blog/release?values=no", Value::Null),
        ("GET /apps/blog/release?purpose=export", Value::Null),
        ("POST /apps/blog/routes", json!({ "domain": "www.example.com" })),
        ("PUT /apps/blog/preview-settings", json!({})),
    ] {
        send(&kim, request, &body).unwrap();
    }
    let preview: Value =
        serde_json::from_str(&send(&kim, "POST /apps/blog/previews", &json!({ "branch": "try" })).unwrap()).unwrap();
    let name = preview["name"].as_str().unwrap();
    send(&kim, &format!("DELETE /apps/blog/previews/{}", preview["id"].as_str().unwrap()), &Value::Null).unwrap();

    let log = kim.call_query(&endpoints::AUDIT, &[], &[("app", "blog")], &()).unwrap();
    let own = Vec::from_iter(
        log.iter().rev().filter(|entry| entry.user.as_deref() == Some("kim")).map(|entry| entry.action.as_str()),
    );
    let expected = [
        "created the token ci",
        "exported",
        "added the route www.example.com to blog",
        "changed the preview settings of blog",
    ];
    let expected = Vec::from_iter(
        expected
            .map(str::to_owned)
            .into_iter()
            .chain(["opened", "ended"].map(|verb| format!("{verb} the preview {name}"))),
    );
    assert!(
        own.len() == expected.len() && own.iter().zip(&expected).all(|(action, start)| action.starts_with(start)),
        "{own:#?}"
    );
}

#[test]
fn routers_get_the_credentials_of_logins_only_while_those_work() {
    let world = &people::world(&["blog", "shop"]);
    let (kim, lee) =
        (join(world, "kim", Role::AppRead, &["blog"]).browser, join(world, "lee", Role::AppAdmin, &["shop"]).browser);
    let terminal = log_in(world, &kim);
    let sign_in = |client: &Client, url: &str| {
        client.call(&endpoints::APP_LOGIN_CREATE, &[], &NewAppLogin { url: url.into(), nonce_digest: "n".into() })
    };
    assert_eq!(refusal(sign_in(&kim, "https://tools.example.com/")).code, Code::Forbidden);
    let route = send(
        &world.client,
        "POST /apps/blog/routes",
        &json!({ "domain": "tools.example.com", "policy": { "login": true } }),
    )
    .unwrap();

    let url = sign_in(&kim, "https://tools.example.com/a?b").unwrap().0;
    assert!(url.starts_with("https://tools.example.com/.well-known/slipway-login?"), "{url}");
    assert!(
        sign_in(&lee, "https://tools.example.com/").is_err()
            && sign_in(&terminal, "https://tools.example.com/").is_err()
    );
    let elsewhere = "https://blog.example.org/ https://tools.example.com:3000/ http://tools.example.com/ https://tools.example.com@a.test/ \
        https://tools.example.com.a.test/ //tools.example.com/";
    elsewhere.split(' ').for_each(|url| assert!(sign_in(&kim, url).is_err(), "{url}"));
    for (app, domain) in [("blog", "*"), (api::dashboard::APP, "admin.example.com")] {
        let new = json!({ "domain": domain, "service": if domain == "*" { "blog-web" } else { app }, "policy": { "login": true } });
        assert!(
            send(&world.client, &format!("POST /apps/{app}/routes"), &new)
                .unwrap_err()
                .message
                .contains("policy.login")
        );
    }

    let published = || {
        assert!(api::barrier::wait(&world.client).is_empty());
        let of_kim = |row| {
            if let LoginRow::Credential(one) = row { (one.name == "kim").then_some(one.grant.role) } else { None }
        };
        LOGINS.select(&world.store, |row| of_kim(row.value)).unwrap()
    };
    assert_eq!(published(), [Role::AppRead; 2], "the token and the session");
    set_role(&world.client, "kim", Some(Role::AppDeploy), "blog").unwrap();
    assert_eq!(published(), [Role::AppDeploy; 2]);
    kim.call(&endpoints::SESSION_DELETE, &[endpoints::CURRENT], &()).unwrap();
    assert_eq!(published().len(), 1);
    let id = serde_json::from_str::<types::route::Route>(&route).unwrap().id;
    world.client.call(&endpoints::ROUTE_DELETE, &["blog", "http", id.as_str()], &()).unwrap();
    // The barrier removes the app's row, and the leader then removes the credentials, which no router uses any more.
    assert!(api::barrier::wait(&world.client).is_empty());
    wait_until("no rows", LIMIT, || (LOGINS.count(&world.store, &[]).unwrap() == 0).then_some(()));
}

#[test]
fn role_login_and_protection_follow_an_app_through_a_rename_and_the_trash() {
    let world = &people::world(&["blog"]);
    let kim = join(world, "kim", Role::AppAdmin, &["blog"]).browser;
    let terminal = log_in(world, &kim);
    let route = json!({ "domain": "tools.example.com", "policy": { "login": true } });
    send(&terminal, "POST /apps/blog/routes", &route).unwrap();
    send(&terminal, "PUT /apps/blog/protection", &json!({ "protected": true })).unwrap();
    let id = world.app_id("blog");
    let is_whole = || {
        assert_eq!(
            [role_for(world, &terminal, "news"), role_for(world, &terminal, "blog")],
            [Some(Role::AppAdmin), None]
        );
        let refusal = send(&terminal, "DELETE /apps/news", &Value::Null).unwrap_err();
        assert_eq!(refusal.fault(), types::Fault::ConfirmationRequired);
        let login = NewAppLogin { url: "https://tools.example.com/".into(), nonce_digest: "n".into() };
        kim.call(&endpoints::APP_LOGIN_CREATE, &[], &login).unwrap();
        assert!(LOGINS.get(&world.store, &["apps", id.as_str()]).unwrap().is_some(), "routers would admit nobody");
    };

    send(&world.client, "POST /apps/blog/rename", &json!({ "name": "news" })).unwrap();
    world.app("blog");
    is_whole();

    send(&kim, "DELETE /apps/news", &Value::Null).unwrap();
    // The barrier removes the app's row, and the leader then removes the credentials, which no router uses any more.
    assert!(api::barrier::wait(&world.client).is_empty());
    wait_until("no rows", LIMIT, || (LOGINS.count(&world.store, &[]).unwrap() == 0).then_some(()));
    crate::trash::undelete(&terminal, id.as_str(), "", "").unwrap();
    is_whole();
}

#[test]
fn audit_log_has_a_refusal_that_depends_on_the_body() {
    let world = &people::world(&["blog"]);
    let terminal = log_in(world, &join(world, "kim", Role::AppAdmin, &["blog"]).browser);
    let refusal = send(&terminal, "POST /apps/blog/routes", &json!({ "domain": "*" })).unwrap_err();
    let entry = terminal.call_query(&endpoints::AUDIT, &[], &[("app", "blog")], &()).unwrap().remove(0);
    assert_eq!((entry.user.as_deref(), entry.refused), (Some("kim"), Some(refusal.message)));
}
