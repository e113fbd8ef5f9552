use api::controller::{ConnectionSettings, Head};
use serde_json::{Value, json};

use super::*;

fn change(old: &ConnectionRecord, fields: Value) -> Result<ConnectionRecord, ApiError> {
    apply(old, &serde_json::from_value(fields).unwrap())
}

/// A connection to GitHub with a token.
pub(crate) fn connected() -> ConnectionRecord {
    let secret = || Confidential(String::new());
    let blank = ConnectionRecord {
        app: "a1".parse().unwrap(),
        id: String::new(),
        settings: ConnectionSettings::default(),
        token: None,
        user: None,
        private_key: secret(),
        public_key: String::new(),
        webhook_secret: secret(),
        known_hosts: String::new(),
        approved: BTreeMap::new(),
        paused_by: None,
        resumes: 0,
        connector: None,
    };
    change(&blank, json!({ "url": "https://me:secret@github.com/team/app" })).unwrap()
}

#[test]
fn token_does_not_follow_to_another_server() {
    let old = connected();
    assert_eq!((old.settings.poll_s, old.token.as_ref().unwrap().0.as_str()), (600, "secret"));
    assert_eq!(change(&old, json!({ "branch": "live", "url": old.settings.url })).unwrap().token, old.token);
    let ca = "-----BEGIN CERTIFICATE-----";
    for fields in [
        json!({ "url": "https://example.com/team/app" }),
        json!({ "api_url": "https://example.com" }),
        json!({ "ca": ca }),
    ] {
        assert_eq!(change(&old, fields).unwrap().token, None);
    }
    let plain = change(&old, json!({ "url": "git://example.com/app" })).unwrap().settings;
    assert_eq!((plain.forge, plain.api_url.as_str(), plain.poll_s), (ForgeKind::Git, "", 60));
}

#[test]
fn no_part_of_a_login_stays_in_the_settings() {
    let token = "hunter2-0123456789abcdef";
    for login in ["hunter2".to_owned(), "hunter2:word".to_owned(), token.to_owned(), format!("{token}:x-oauth-basic")] {
        let url = format!("https://{login}@example.com/team/app");
        let mut new = change(&connected(), json!({ "url": url })).unwrap();
        assert_eq!(new.settings.url, "https://example.com/team/app");
        assert!(new.secrets().any(|secret| secret.starts_with("hunter2")), "{login}");
        assert_eq!(change(&new, json!({ "branch": "live" })).unwrap().user, new.user);
        let mut moved = change(&new, json!({ "ca": "-----BEGIN CERTIFICATE-----" })).unwrap();
        // Only a name that had a password of its own is sure to be no token.
        assert_eq!(moved.secrets().any(|secret| secret.contains("hunter2")), login.ends_with(":word"), "{login}");
    }
    let url = format!("https://{token}@example.com/team/app");
    let named = change(&change(&connected(), json!({ "url": url })).unwrap(), json!({ "token": "real" })).unwrap();
    let again = change(&named, json!({ "url": url })).unwrap();
    assert_eq!((again.user.unwrap().0.as_str(), again.token.unwrap().0.as_str()), (token, "real"));
    let mut released = connected();
    released.settings.url = format!("https://{token}@example.com/team/app");
    separate_login(&mut released);
    assert_eq!(
        (released.settings.url.as_str(), released.user.unwrap().0.as_str()),
        ("https://example.com/team/app", token)
    );
}

#[test]
fn invalid_setting_is_named() {
    for (fields, name) in [
        (json!({ "branch": "a..b" }), "branch"),
        (json!({ "poll_s": 1 }), "poll_s"),
        (json!({ "token": "a\nHost: b" }), "token"),
        (json!({ "paths": ["../other"] }), "paths"),
        (json!({ "paths": ["!"] }), "paths"),
        (json!({ "paths": ["*.{html", "css}"] }), "paths"),
        (json!({ "api_url": "https://me:secret@example.com" }), "api_url"),
        (json!({ "wait_for_checks": true, "token": "" }), "wait_for_checks"),
        (json!({ "wait_for_checks": true, "forge": "git", "token": "a" }), "wait_for_checks"),
        (json!({ "url": "https://github.com/team" }), "url"),
        (json!({ "known_hosts": "SHA256:abc" }), "known_hosts"),
        (json!({ "ca": "text" }), "ca"),
    ] {
        assert!(change(&connected(), fields).unwrap_err().message.starts_with(name), "{name}");
    }
}

#[test]
fn approval_is_for_one_whole_commit_of_a_fork() {
    let head = |is_fork, status| Head { commit: "a".repeat(40), is_fork, status, ..Head::default() };
    let pull_requests = [
        (1, head(true, HeadStatus::Unapproved)),
        (2, head(false, HeadStatus::Queued)),
        (3, head(true, HeadStatus::Closed)),
    ];
    let state = ConnectionState { pull_requests: pull_requests.into(), ..ConnectionState::default() };
    let try_it =
        |pull_request, commit| approve(&[(3, "c".to_owned())].into(), &state, &Approval { pull_request, commit }).ok();
    assert_eq!(try_it(1, "a".repeat(40)), Some([(1, "a".repeat(40))].into()));
    assert_eq!([try_it(1, "a".repeat(7)), try_it(2, "a".repeat(40)), try_it(3, "a".repeat(40))], [None, None, None]);
}

#[test]
fn only_new_connections_distrust_bots_by_default() {
    let mut old = connected();
    assert_eq!(old.settings.bots, Some(BotPolicy::Approve));
    old.settings.bots = None;
    let bots = |fields| change(&old, fields).unwrap().settings.bots;
    assert_eq!(bots(json!({ "url": "https://github.com/team/renamed" })), None);
    assert_eq!(bots(json!({ "bots": "ignore" })), Some(BotPolicy::Ignore));
}
