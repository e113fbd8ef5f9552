use serde_json::{Value, json};
use store_client::wire::Bytes;

use super::request::{Decision, Failure, Kind, decide, failure};
use super::*;
use crate::Permissions;
use crate::serve::Denial;

const ROLE: Permissions = Permissions { readable: &["routes/"], writable: &["cell/"], leases: 3 };

fn bytes(text: &str) -> Value {
    json!(Bytes::from(text))
}

fn sent(path: &str, body: &Value, permissions: Option<Permissions>) -> Result<(Kind, Value), Denial> {
    match decide(&format!("/v3/{path}"), body.to_string().as_bytes(), permissions, &Prefix::new("/a/".into()))? {
        Decision::Forward(kind, body) => Ok((kind, serde_json::from_slice(&body).unwrap())),
        Decision::Respond(body) => Ok((Kind::Report, serde_json::from_slice(&body).unwrap())),
    }
}

#[test]
fn url_has_a_prefix_that_no_other_key_shares_and_files_that_can_move() {
    let etcd = Etcd::parse("etcd+http://a:1,b:2?prefix=/prod&compact=false").unwrap();
    assert_eq!((etcd.prefix(), etcd.compacts(), etcd.has_credentials()), ("/prod/", false, false));
    for wrong in [
        "http://a:1",
        "etcd+http://a:1?prefix=cell",
        "etcd+http://a:1?prefix=/prod/eu",
        "etcd+http://a:1?prefix=/",
        "etcd+http://a:1?compact=no",
        "etcd+http://a:1?x=1",
    ] {
        assert!(Etcd::parse(wrong).is_err(), "{wrong}");
    }
    let moved = with_files_in("etcd+https://a:1?ca=/x/ca.pem&prefix=/p&login=/y", Path::new("/d"));
    assert_eq!(moved, "etcd+https://a:1?ca=/d/ca&prefix=/p&login=/d/login");
}

#[test]
fn no_range_leaves_the_prefix() {
    let everything = json!({ "key": bytes("\0"), "range_end": bytes("\0") });
    let expected = json!({ "key": bytes("/a/\0"), "range_end": bytes("/a0") });
    for path in ["kv/range", "kv/deleterange"] {
        assert_eq!(sent(path, &everything, None).unwrap().1, expected);
    }
    let watch = json!({ "create_request": { "range_end": bytes("\0") } });
    assert_eq!(sent("watch", &watch, None).unwrap().1["create_request"], expected);
    let nested = json!({ "compare": [everything], "failure": [{ "requestTxn": { "success": [{ "requestDeleteRange": everything }] } }] });
    let txn = sent("kv/txn", &nested, None).unwrap().1;
    assert_eq!(
        [&txn["compare"][0], &txn["failure"][0]["request_txn"]["success"][0]["request_delete_range"]],
        [&expected; 2]
    );
    assert!(sent("lock/lock", &json!({}), None).is_err());
}

#[test]
fn role_sends_only_what_was_checked() {
    // etcd's parser might take the field that ours ignores.
    let put = json!({ "key": bytes("cell/x"), "Key": bytes("trust/x") });
    assert_eq!(sent("kv/put", &put, Some(ROLE)).unwrap().1, json!({ "key": bytes("/a/cell/x") }));
    let alarm = json!({ "action": "ACTIVATE", "alarm": "NOSPACE" });
    assert_eq!(sent("maintenance/alarm", &alarm, Some(ROLE)).unwrap().1, json!({}));
    let foreign = json!({ "key": bytes("trust/x") });
    for path in [
        "kv/put",
        "kv/range",
        "kv/compaction",
        "lease/revoke",
        "maintenance/snapshot",
        "maintenance/defragment",
        "auth/authenticate",
        "cluster/member/remove",
    ] {
        assert_eq!(sent(path, &foreign, Some(ROLE)).unwrap_err(), Denial::forbidden(), "{path}");
    }
    assert!(sent("auth/disable", &json!({}), Some(ROLE)).is_err());
}

#[test]
fn role_renews_only_its_own_leases_and_takes_others_for_expired() {
    let own = sent("lease/grant", &json!({ "TTL": 5 }), Some(ROLE)).unwrap().1["ID"].clone();
    assert_eq!(sent("lease/keepalive", &json!({ "ID": own }), Some(ROLE)).unwrap().0, Kind::KeepAlive);
    let of_root = sent("lease/grant", &json!({ "TTL": 5 }), None).unwrap().1["ID"].clone();
    assert_eq!(
        sent("lease/keepalive", &json!({ "ID": of_root }), Some(ROLE)).unwrap().1,
        json!({ "result": { "ID": of_root } })
    );
}

#[test]
fn only_a_refusal_before_any_effect_is_not_done() {
    let meaning = |status, body: Value| failure(status, body.to_string().as_bytes()).1;
    assert_eq!(meaning(503, json!({ "message": "etcdserver: no leader" })), Failure::NotDone);
    assert_eq!(meaning(503, json!({ "error": { "message": "etcdserver: no leader" } })), Failure::NotDone);
    assert_eq!(meaning(401, json!({ "message": "etcdserver: invalid auth token" })), Failure::TokenExpired);
    assert_eq!(meaning(503, json!({ "message": "etcdserver: request timed out" })), Failure::Unknown);
    assert_eq!(meaning(500, json!({ "message": "context deadline exceeded" })), Failure::Unknown);
    assert_eq!(meaning(429, json!({ "message": "etcdserver: mvcc: database space exceeded" })), Failure::Final);
}

#[test]
fn election_does_not_send_requests_back_to_a_member_that_has_missed_one_check() {
    let members = Members::new(&Remote::parse("http://127.0.0.1:1,127.0.0.1:2,127.0.0.1:3").unwrap());
    members.state().failing = (0..3).map(|member| (member, String::new())).collect();
    members.state().silences.insert(0, 1);
    for (left, next) in [(0, 1), (1, 2), (2, 1)] {
        members.leave(left);
        assert_eq!(members.state().current, next);
    }
}

#[test]
fn login_that_outlasts_a_quick_call_leaves_its_token_for_the_next() {
    use std::io::{Read as _, Write as _};
    let dir = testkit::TempDir::new("login");
    std::fs::write(dir.path().join("login"), "name password\n").unwrap();
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}?login={}/login", listener.local_addr().unwrap(), dir.path().display());
    let members = Members::new(&Remote::parse(&url).unwrap());
    let connect = || members.connect(0, Some(std::time::Duration::from_millis(100))).map(drop);
    assert_eq!(connect().unwrap_err().kind(), io::ErrorKind::TimedOut);
    let (mut first, _) = listener.accept().unwrap();
    assert!(first.read(&mut [0; 1024]).unwrap() > 0);
    first.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 13\r\n\r\n{\"token\":\"t\"}").unwrap();
    // No later login is answered.
    testkit::wait_until("a connection", std::time::Duration::from_secs(20), || connect().ok());
}
