//! The login in front of a route. The tests of the controller cover the rows, and those of `testbed` a real browser.

use std::io::Read as _;
use std::sync::Arc;
use std::time::Duration;

use data_encoding::{BASE64URL_NOPAD, HEXLOWER};
use ring::digest::{SHA256, digest};
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use router::{Change, Engine};
use router_core::Logins;
use types::access::{Grant, Role};
use types::audience::Audience;
use types::login::{LoginCredential, LoginProof, LoginRow, RETURN_PATH, signed_text};
use types::route::{Policy, Route};

use crate::toy::{Client, Toy, engine, instance, route, tell, wait};

const HOST: &str = "tools.localhost";
const SIBLING: &str = "sibling.localhost";
const COOKIE: &str = "__Host-slipway-login";
const TOKEN: &str = "slipway_t1_secret";

struct Guarded {
    engine: Engine,
    _toy: Toy,
}

fn key() -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[7; 32]).unwrap()
}

/// Sessions of Kim, of an admin of another app, and one that has expired; and a token.
fn rows() -> Vec<LoginRow> {
    let session = || LoginProof::PublicKey(BASE64URL_NOPAD.encode(key().public_key().as_ref()));
    let token = LoginProof::Digest(HEXLOWER.encode(digest(&SHA256, b"secret").as_ref()));
    let row = |id: &str, name: &str, app: &str, expires_ms, proof| {
        let grant = Grant::new(Role::AppDeploy, [app.parse().unwrap()]);
        LoginRow::Credential(LoginCredential { id: id.into(), name: name.into(), grant, expires_ms, proof })
    };
    vec![
        row("kim", "kim@example.org", "tools", None, session()),
        row("lee", "lee", "other", None, session()),
        row("old", "kim@example.org", "tools", Some(1), session()),
        row("t1", "token ci", "tools", None, token),
        LoginRow::Dashboard("https://dashboard.example".into()),
    ]
}

fn signature(session: &str, host: &str, nonce: &str) -> String {
    let nonce = BASE64URL_NOPAD.encode(digest(&SHA256, nonce.as_bytes()).as_ref());
    BASE64URL_NOPAD.encode(key().sign(&signed_text(host, session, &nonce)).as_ref())
}

fn cookie(session: &str, host: &str) -> String {
    format!("{COOKIE}={session}.{}.nonce", signature(session, host, "nonce"))
}

impl Guarded {
    fn start() -> Guarded {
        let (engine, toy) = (engine(1), Toy::start("toy"));
        let policy = Policy { login: true, login_exempt: vec!["/open".into()], ..Policy::default() };
        let closed =
            |id, host| Route { parent_ref: "controller/apps/tools".into(), policy: policy.clone(), ..route(id, host) };
        engine.apply([closed("a", HOST), closed("b", "tools.example"), route("c", SIBLING)].map(Change::route).into());
        tell(&engine, instance(&toy, false), 1);
        let guarded = Guarded { engine, _toy: toy };
        guarded.publish(rows());
        wait("the logins", || guarded.ask("GET /", &format!("Cookie: {}|", cookie("kim", HOST))).ends_with("toy"));
        guarded
    }

    fn publish(&self, rows: Vec<LoginRow>) {
        self.engine.apply(vec![Change::Logins(Arc::new(Logins::new(rows, [1; 32])))]);
    }

    fn ask_at(&self, host: &str, request: &str, fields: &str) -> String {
        testkit::codes::record_in(
            Client::new(self.engine.addrs()[0]).say(&format!("{request} HTTP/1.1|Host: {host}|{fields}|")),
        )
    }

    fn ask(&self, request: &str, fields: &str) -> String {
        self.ask_at(HOST, request, fields)
    }
}

impl Drop for Guarded {
    fn drop(&mut self) {
        self.engine.finish(Duration::ZERO);
    }
}

fn status(answer: &str) -> &str {
    &answer[9..12]
}

fn field<'a>(answer: &'a str, start: &str) -> &'a str {
    answer.split_once(start).unwrap_or_else(|| panic!("no {start} in {answer}")).1.split(['|', ';']).next().unwrap()
}

#[test]
fn browser_gets_its_cookie_only_with_its_own_nonce() {
    let router = Guarded::start();
    let first = router.ask("GET /a?b", "Accept: text/html|");
    let nonce = field(&first, &format!("{COOKIE}-nonce="));
    let url = BASE64URL_NOPAD.encode(format!("http://{HOST}/a?b").as_bytes());
    assert!(
        field(&first, "Location: ").starts_with(&format!("https://dashboard.example/app-login?url={url}&nonce=")),
        "{first}"
    );
    assert!(!field(&first, "Location: ").contains(nonce) && !router.ask("GET /", "Accept: text/html|").contains(nonce));

    let back = |target: &str, own: &str| {
        let query = format!("kim.{}.{}", signature("kim", HOST, nonce), BASE64URL_NOPAD.encode(target.as_bytes()));
        router.ask(&format!("GET {RETURN_PATH}?{query}"), &format!("Cookie: {COOKIE}-nonce={own}|"))
    };
    let stolen = back("/a?b", "another");
    assert!(field(&stolen, "Location: ") == RETURN_PATH && !stolen.contains("Set-Cookie"), "{stolen}");
    assert!(router.ask(&format!("GET {RETURN_PATH}"), "").contains("did not start in this browser"));
    for target in ["//example.com", "/\\example.com", "https://example.com", "/\t/example.com", ""] {
        assert_eq!(field(&back(target, nonce), "Location: "), "/");
    }
    let own = back("/a?b", nonce);
    assert!(
        field(&own, "Location: ") == "/a?b" && own.contains("Path=/; Secure; HttpOnly") && !own.contains("Domain"),
        "{own}"
    );

    let forged = "X-Slipway-User: root|x_slipway_role: cluster-admin|X-Original-URL: /admin|";
    let seen = router.ask(
        "GET /head",
        &format!("Cookie: a=1; {}; b=2|Cookie: {COOKIE}-nonce={nonce}|{forged}", field(&own, "Set-Cookie: ")),
    );
    let expected = [
        "Cookie: a=1; b=2|",
        "X-Slipway-User: kim@example.org|",
        "X-Slipway-Role: app-deploy|",
        "Cache-Control: private|",
    ];
    assert!(expected.iter().all(|part| seen.contains(part)), "{seen}");
    assert!(!["root", "cluster-admin", "/admin", COOKIE].iter().any(|part| seen.contains(part)), "{seen}");
}

#[test]
fn nothing_else_passes_for_a_login() {
    let router = Guarded::start();
    let own = cookie("kim", HOST);
    let cookies = [
        cookie("kim", SIBLING),
        cookie("old", HOST),
        cookie("t1", HOST),
        own.replace(".nonce", ".other"),
        own.replace("=kim", "=lee"),
        own.replace("__Host-", "__host-"),
        own.replace("__Host-", ""),
        format!("={own}"),
        format!("{own}; {own}"),
    ];
    let tokens = ["slipway_t1_wrong", "slipway_kim_secret", "slipway_t1_", "slipway_"];
    let others = [
        "X-Slipway-User: kim@example.org|",
        "X-Forwarded-Host: sibling.localhost|",
        "Connection: Upgrade|Upgrade: toy|",
        "",
    ];
    let all = cookies
        .map(|cookie| format!("Cookie: {cookie}|"))
        .into_iter()
        .chain(tokens.map(|token| format!("Authorization: Bearer {token}|")));
    for fields in all.chain(others.map(str::to_owned)) {
        for method in ["GET", "POST", "OPTIONS"] {
            let answer = router.ask(&format!("{method} /upgrade"), &fields);
            assert!(status(&answer) == "401" && answer.contains("code login_required,"), "{fields}: {answer}");
        }
    }
    assert!(router.ask("GET /", &format!("Cookie: {}|", cookie("lee", HOST))).contains("code login_refused,"));

    for (from, expected) in [
        ("Origin: http://sibling.localhost|", "403"),
        ("Origin: null|", "403"),
        ("Sec-Fetch-Site: same-site|Origin: http://tools.localhost|", "403"),
        ("Origin: http://tools.localhost|", "200"),
        ("Sec-Fetch-Site: same-origin|", "200"),
    ] {
        for (request, more) in [("POST /", ""), ("GET /", "Connection: Upgrade|Upgrade: toy|")] {
            assert_eq!(
                status(&router.ask(request, &format!("Cookie: {own}|{from}{more}"))),
                expected,
                "{request} {from}"
            );
        }
    }
    // A secret is never accepted in clear text.
    let plain = router.ask_at("tools.example", "GET /", &format!("Cookie: {}|", cookie("kim", "tools.example")));
    assert_eq!(status(&plain), "308");
}

#[test]
fn token_passes_and_reaches_no_app() {
    let router = Guarded::start();
    let bearer = router.ask("GET /head", &format!("Authorization: Bearer {TOKEN}|"));
    let beside = router.ask("GET /head", &format!("X-Slipway-Token: {TOKEN}|Authorization: Bearer own|"));
    assert!(
        [&bearer, &beside].iter().all(|seen| seen.contains("X-Slipway-User: token ci|") && !seen.contains(TOKEN)),
        "{bearer}{beside}"
    );
    assert!(beside.contains("Bearer own"));
    let open = router.ask_at(
        SIBLING,
        "GET /head",
        &format!("X-Slipway-Token: {TOKEN}|X-Slipway-User: root|Cookie: {}|", cookie("kim", HOST)),
    );
    assert!(status(&open) == "200" && !open.to_lowercase().contains("slipway-"), "{open}");
}

/// One connection, so that the worker that remembers the token gets every request.
#[test]
fn remembered_token_is_no_cookie_and_ends_with_its_row() {
    let router = Guarded::start();
    let mut client = Client::new(router.engine.addrs()[0]);
    let mut ask = |login: &str| status(&client.say(&format!("GET /head HTTP/1.1|Host: {HOST}|{login}||"))).to_owned();
    let token = format!("X-Slipway-Token: {TOKEN}");
    let session = cookie("kim", HOST);
    let (name, value) = session.split_once('=').unwrap();
    for _ in 0..2 {
        assert_eq!([ask(&token), ask(&format!("Cookie: {session}"))], ["200", "200"]);
    }
    for other in [format!("Cookie: {name}={TOKEN}"), format!("X-Slipway-Token: {value}"), format!("{token}x")] {
        assert_eq!(ask(&other), "401", "{other}");
    }
    let mut rows = rows();
    rows.retain(|row| !matches!(row, LoginRow::Credential(one) if one.id == "t1"));
    router.publish(rows);
    testkit::wait_until("the token's end", Duration::from_secs(20), || (ask(&token) == "401").then_some(()));
}

/// A path is exempt only if it is below `/open` however a server decodes it.
#[test]
fn fuzz_no_odd_path_is_exempt() {
    let router = Guarded::start();
    assert_eq!(
        ["/open", "/open/a?b=..", "/opened", "/Open"]
            .map(|path| router.ask(&format!("GET {path}"), "").ends_with("toy")),
        [true, true, false, false]
    );
    let parts = ["/", "/", "..", ".", "%2e", "%2E%2e", "%2f", "%5c", "\\", ";", "%00", "%252e", "a", "open", "#"];
    let mut rng = stdx::Rng::new(50);
    let mut passed = 0;
    for _ in 0..1_500 {
        let path = String::from_iter(
            ["/open"].into_iter().chain((0..1 + rng.index(5)).map(|_| parts[rng.index(parts.len())])),
        );
        if router.ask(&format!("GET {path}"), "").ends_with("toy") {
            let is_plain = !path.contains(['%', ';', '\\', '#']) && !path.split('/').any(|segment| segment == "..");
            assert!(path.starts_with("/open/") && is_plain, "{path}");
            passed += 1;
        }
    }
    assert!(passed > 10, "{passed}");
}

#[test]
fn open_connection_ends_with_its_login() {
    let router = Guarded::start();
    let [mut kim, mut program] = [format!("Cookie: {}|", cookie("kim", HOST)), format!("X-Slipway-Token: {TOKEN}|")]
        .map(|login| {
            let mut client = Client::new(router.engine.addrs()[0]);
            assert_eq!(
                status(
                    &client
                        .say(&format!("GET /upgrade HTTP/1.1|Host: {HOST}|Connection: Upgrade|Upgrade: toy|{login}|"))
                ),
                "101"
            );
            client
        });
    router.publish(rows().split_off(1));
    assert!(
        kim.stream()
            .read(&mut [0])
            .map_or_else(|error| error.kind() == std::io::ErrorKind::ConnectionReset, |count| count == 0)
    );
    assert_eq!(status(&router.ask("GET /", &format!("Cookie: {}|", cookie("kim", HOST)))), "401");
    std::io::Write::write_all(program.stream(), b"x").unwrap();
    assert_eq!(program.stream().read(&mut [0]).unwrap(), 1);
}

#[test]
fn higher_role_of_the_app_ends_open_connections_and_refuses_new_ones() {
    let router = Guarded::start();
    let login = format!("X-Slipway-Token: {TOKEN}|");
    let require = |role| {
        let visitors = Audience { login_role: Some(role), ..Audience::default() };
        router.engine.apply(vec![Change::Audience(Arc::new([("tools".into(), visitors)].into()))]);
    };
    require(Role::AppDeploy);
    let mut client = Client::new(router.engine.addrs()[0]);
    let upgrade = format!("GET /upgrade HTTP/1.1|Host: {HOST}|Connection: Upgrade|Upgrade: toy|{login}|");
    assert_eq!(status(&client.say(&upgrade)), "101");
    require(Role::AppAdmin);
    let read = client.stream().read(&mut [0]);
    assert!(read.map_or_else(|error| error.kind() == std::io::ErrorKind::ConnectionReset, |count| count == 0));
    assert_eq!(status(&router.ask("GET /", &login)), "403");
    assert_eq!(status(&router.ask("GET /", &format!("Cookie: {}|", cookie("kim", HOST)))), "403");
    assert_eq!(status(&router.ask("GET /open", &login)), "200");
}
