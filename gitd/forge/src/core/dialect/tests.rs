use super::*;

#[test]
fn pull_request_is_from_a_fork_unless_it_is_clearly_not() {
    let own = json!({ "number": 7, "state": "open", "updated_at": "1970-01-01T01:00:01+01:00",
        "head": { "ref": "fix", "repo": { "id": 1 } }, "base": { "ref": "main", "repo": { "id": 1 } } });
    let dialect = Dialect(ForgeKind::Gitea);
    let pull = dialect.parse_pull_request(&own).unwrap();
    assert_eq!((dialect.reference(&pull).as_str(), pull.updated_s), ("refs/heads/fix", Some(1)));
    for (path, value) in [
        ("/head/repo/id", json!(2)),
        ("/head/repo", Value::Null),
        ("/head/ref", json!("refs/pull/7/head")),
        ("/head/ref", json!("a:b")),
    ] {
        let mut other = own.clone();
        *other.pointer_mut(path).unwrap() = value;
        let pull = dialect.parse_pull_request(&other).unwrap();
        assert_eq!((pull.is_fork, dialect.reference(&pull).as_str()), (true, "refs/pull/7/head"), "{path}");
    }
}

#[test]
fn bots_are_known_by_their_mark_their_name_or_their_branch() {
    for (author, branch, expected) in [
        (json!({ "login": "updater", "type": "Bot" }), "fix", true),
        (json!({ "login": "renovate[bot]" }), "fix", true),
        (json!({ "username": "project_7_bot_1a2b" }), "fix", true),
        (json!({ "username": "service_account_group_7_1a2b" }), "fix", true),
        (json!({ "login": "forgejo-actions" }), "fix", true),
        (json!({ "login": "ann", "type": "User" }), "renovate/react-19.x", true),
        (json!({ "login": "abbott", "type": "User" }), "renovate-the-kitchen", false),
        (Value::Null, "fix", false),
    ] {
        let github = json!({ "number": 7, "state": "open", "user": author, "head": { "ref": branch } });
        let gitlab = json!({ "iid": 7, "state": "opened", "author": author, "source_branch": branch });
        for (forge, pull) in [(ForgeKind::Github, github), (ForgeKind::Gitlab, gitlab)] {
            assert_eq!(Dialect(forge).parse_pull_request(&pull).unwrap().is_bot, expected, "{pull}");
        }
    }
}

#[test]
fn rate_limits_are_told_from_refusals() {
    let wait = |status, headers: &[(&'static str, &'static str)], message| {
        rate_limit(status, |name| Some(headers.iter().find(|(one, _)| *one == name)?.1), message, 1_000)
    };
    let reset = |remaining| [("x-ratelimit-remaining", remaining), ("x-ratelimit-reset", "1090")];
    assert_eq!(wait(403, &reset("0"), ""), Some(90));
    assert_eq!(wait(403, &reset("12"), "Resource not accessible"), None);
    assert_eq!(wait(403, &reset("12"), "You have exceeded a secondary rate limit"), Some(60));
    assert_eq!(wait(429, &[("retry-after", "7")], ""), Some(7));
    assert_eq!(wait(429, &[("ratelimit-remaining", "0"), ("ratelimit-reset", "1")], ""), Some(1));
    assert_eq!(wait(500, &[("retry-after", "7")], ""), None);
}

#[test]
fn fuzz_response_gives_only_valid_refs() {
    let values = [
        json!(0),
        json!(7),
        json!(-1),
        json!("--upload-pack=x"),
        json!("a b"),
        json!("open"),
        json!([]),
        json!({}),
        Value::Null,
    ];
    testkit::sweep("fuzz_response_gives_only_valid_refs", |seed| {
        let mut rng = stdx::Rng::new(seed);
        let fields =
            "iid state source_branch target_branch sha source_project_id target_project_id updated_at".split(' ');
        let mut value = Value::from_iter(fields.map(|name| (name, values[rng.index(values.len())].clone())));
        if rng.chance(3, 4) {
            (value["iid"], value["state"]) = (json!(7), json!("opened"));
        }
        let dialect = Dialect(ForgeKind::Gitlab);
        if let Some(pull) = dialect.parse_pull_request(&value) {
            assert!(
                pull.number != BRANCH && dialect.reference(&pull).strip_prefix("refs/").is_some_and(is_branch),
                "{value}"
            );
        }
    });
}

#[test]
fn last_fifth_of_the_rate_limit_is_the_reserve() {
    let left = |remaining: &'static str| {
        let headers =
            [("x-ratelimit-limit", "5000"), ("x-ratelimit-remaining", remaining), ("x-ratelimit-reset", "1090")];
        reserve(|name| Some(headers.iter().find(|(one, _)| *one == name)?.1), 1_000)
    };
    assert_eq!(["1000", "999", ""].map(left), [None, Some(90), None]);
}

#[test]
fn status_says_what_runs_and_comment_what_a_merge_would_do() {
    let dialect = Dialect(ForgeKind::Github);
    let report = Report { status: HeadStatus::Failed, runs: Some("revision 3 runs".into()), ..Report::default() };
    let description = &dialect.status("shop", &report).unwrap().body["description"];
    assert_eq!(description, "The build or the deployment failed: revision 3 runs");
    let changes = [("a`pi".to_owned(), ComposeAction::Deploy), ("db".to_owned(), ComposeAction::Create)].into();
    let merge =
        Some(MergePlan { is_refused: true, changes, abandoning: ["a`pi".to_owned()].into(), exposed: [].into() });
    let body = dialect.comment("shop", &Report { target: 1, status: HeadStatus::Deployed, merge, ..report }, None).body;
    let text = body["body"].as_str().unwrap();
    assert!(
        text.contains("be **refused**")
            && text.ends_with("- deploy `api`, **which would leave its data**\n- create `db`"),
        "{text}"
    );
}
