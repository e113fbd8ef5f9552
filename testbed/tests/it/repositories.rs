//! Deployments from a connected repository, with a real Gitea.

use api::controller::{ConnectionState, Head, HeadStatus};
use serde_json::{Value, json};
use testbed::scenario::previews::forge::{Forge, REPOSITORY, connection, deliver, signature};
use testbed::scenario::previews::{Inventory, LIMIT, get, list, sequences};
use testbed::{Cluster, gitea};
use types::Fault;

use crate::single_host;

const APP: &str = "site";

/// Waits until a commit of the branch, or of a pull request, has this status.
fn wait(cluster: &Cluster, number: Option<u64>, commit: &str, status: HeadStatus) -> Head {
    let mut state = ConnectionState::default();
    let found = testkit::wait_for(LIMIT, || {
        state = connection(cluster, APP).state;
        let head = number.map_or(state.branch.as_ref(), |number| state.pull_requests.get(&number));
        head.filter(|head| head.commit == commit && head.status == status).cloned()
    });
    found.unwrap_or_else(|| panic!("{commit} is not {status:?}: {state:#?}"))
}

fn wait_for_text(forge: &Forge, path: &str, text: &str) -> Value {
    let read = || {
        Some(forge.api("GET", &format!("{REPOSITORY}{path}"), &Value::Null))
            .filter(|value| value.to_string().contains(text))
    };
    testkit::wait_until(&format!("{text} in {path}"), LIMIT, read)
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_gitea_deploys_its_branch_and_pull_requests() {
    let cluster = single_host();
    let forge = Forge::start(&cluster, &[("index.html", "first")]);
    let _ = cluster.slipway(&["create", APP, "--no-remote"]).ok();
    let _ = cluster.slipway(&["env", "set", "SHARED=marked", "--app", APP]).ok();
    connect_with_a_deploy_key(&cluster, &forge);
    check_the_webhook(&cluster);
    filter_commits(&cluster, &forge);
    let _ = cluster.slipway(&["previews", "on", "--inherit", "SHARED", "--app", APP]).ok();
    let inventory = Inventory::of(&cluster);
    preview_pull_requests(&cluster, &forge);
    approve_a_fork(&cluster, &forge);
    approve_a_bot(&cluster, &forge);
    let ids = inventory.newer_apps(&cluster);
    let _ = forge.repo(&cluster, APP, &["disconnect"]).ok();
    inventory.wait_until_restored(&cluster, &ids);
}

fn connect_with_a_deploy_key(cluster: &Cluster, forge: &Forge) {
    let api = format!("{}/api/v1", forge.url);
    let connected =
        forge.repo(cluster, APP, &["connect", &forge.ssh_url(), "--forge", "gitea", "--api-url", &api, "--token"]);
    assert!(connected.code == 0 && connected.stderr.contains("add the deploy key"), "{connected}");
    let new = connection(cluster, APP);
    assert!(
        connected.stdout.contains(new.deploy_key.as_ref().unwrap()) && !connected.to_string().contains(&forge.token)
    );
    forge.api(
        "POST",
        &format!("{REPOSITORY}/keys"),
        &json!({ "title": "slipway", "key": new.deploy_key, "read_only": true }),
    );
    forge.add_webhook(&new);
    let _ = forge.repo(cluster, APP, &["sync"]).ok();
    wait(cluster, None, &forge.git(&["rev-parse", "HEAD"]), HeadStatus::Deployed);
    assert!(connection(cluster, APP).state.known_hosts.contains("ssh-rsa"));
    let _ = cluster.slipway(&["secrets", "rotate"]).ok();
    // The next poll is in ten minutes, so only the webhook can bring this one.
    let commit = forge.push("main", &[("index.html", "second")]);
    wait(cluster, None, &commit, HeadStatus::Deployed);
    assert_eq!(get(cluster, APP, "/").body, "second");
    let status = wait_for_text(forge, &format!("/commits/{commit}/status"), "Deployed");
    assert_eq!(
        (&status["state"], &status["statuses"][0]["target_url"]),
        (&json!("success"), &json!("http://site.slipway.localhost"))
    );
}

fn check_the_webhook(cluster: &Cluster) {
    let connection = connection(cluster, APP);
    let (body, large) = (br#"{"ref": "refs/heads/main"}"#, vec![b' '; (25 << 20) + 1]);
    assert_eq!(deliver(cluster, &connection, &signature(&connection, body), body), 202);
    assert_eq!(deliver(cluster, &connection, &signature(&connection, b"other"), body), 403);
    assert_eq!(deliver(cluster, &connection, "X-Gitlab-Token: wrong", body), 403);
    assert_eq!(deliver(cluster, &connection, "X-Unsigned: 1", body), 403);
    assert_eq!(deliver(cluster, &connection, &signature(&connection, &large), &large), 413);
    assert_eq!(deliver(cluster, &connection, &signature(&connection, &large[1..]), &large[1..]), 202);
}

fn filter_commits(cluster: &Cluster, forge: &Forge) {
    let _ = forge.repo(cluster, APP, &["set", "--paths", "*.html,Procfile", "--wait-for-checks"]).ok();
    let check = |commit: &str, name: &str, state: &str| {
        forge.api("POST", &format!("{REPOSITORY}/statuses/{commit}"), &json!({ "context": name, "state": state }));
        let _ = forge.repo(cluster, APP, &["sync"]).ok();
    };
    let commit = forge.push("main", &[("docs/notes.md", "no page")]);
    check(&commit, "lint", "success");
    wait(cluster, None, &commit, HeadStatus::Skipped);
    let commit = forge.push("main", &[("index.html", "third")]);
    // The failed check is on the second page.
    for (name, state) in [("tests", "failure"), ("lint", "success"), ("docs", "success")] {
        check(&commit, name, state);
    }
    assert_eq!(wait(cluster, None, &commit, HeadStatus::Waiting).message, "the check tests has failed");
    assert_eq!(get(cluster, APP, "/").body, "second");
    check(&commit, "tests", "success");
    wait(cluster, None, &commit, HeadStatus::Deployed);
    assert_eq!(get(cluster, APP, "/").body, "third");

    // An urgent fix is pushed to the app while its parent waits for checks.
    let commit = forge.push("main", &[("index.html", "overtaken")]);
    wait(cluster, None, &commit, HeadStatus::Waiting);
    let fix = format!(
        "git clone -q {} $HOME/fix; cd $HOME/fix; printf third >index.html; git -c user.name=a -c user.email=a@localhost commit -qam Fix
        {} remote {APP}; git push slipway main",
        forge.remote("owner"),
        cluster.binary().display()
    );
    let _ = cluster.inside("env", &["no_proxy=*", "sh", "-ec", &fix]).ok();
    let _ = forge.repo(cluster, APP, &["set", "--wait-for-checks=off"]).ok();
    assert_eq!(wait(cluster, None, &commit, HeadStatus::Skipped).message, "a user has deployed a later commit");
}

fn preview_pull_requests(cluster: &Cluster, forge: &Forge) {
    let pulls = [
        ("page", "index.html", "changed"),
        ("docs", "docs/more.md", "no page"),
        ("broken", "Procfile", "release: false"),
    ];
    let [page, docs, broken] =
        pulls.map(|(branch, file, text)| (forge.push(branch, &[(file, text)]), forge.open("owner", branch)));
    let head = wait(cluster, Some(page.1), &page.0, HeadStatus::Deployed);
    assert_eq!(get(cluster, head.app.as_ref().unwrap().as_str(), "/").body, "changed");
    assert_eq!(wait(cluster, Some(docs.1), &docs.0, HeadStatus::Skipped).app, None);
    assert!(wait(cluster, Some(broken.1), &broken.0, HeadStatus::Failed).message.contains("release command"));
    wait_for_text(forge, &format!("/commits/{}/status", broken.0), "failure");
    let comments = format!("/issues/{}/comments", page.1);
    wait_for_text(forge, &comments, head.url.as_ref().unwrap());
    forge.set_open(page.1, false);
    assert_eq!(wait_for_text(forge, &comments, "has ended").as_array().unwrap().len(), 1);
    assert!(list(cluster, APP).iter().all(|one| one.preview.pull_request != Some(page.1)));
}

fn approve_a_fork(cluster: &Cluster, forge: &Forge) {
    let user = json!({ "username": "guest", "email": "guest@example.test", "password": gitea::PASSWORD, "must_change_password": false });
    forge.api("POST", "/admin/users", &user);
    forge.api("PUT", &format!("{REPOSITORY}/collaborators/guest"), &json!({ "permission": "read" }));
    forge.api_as("guest", "POST", &format!("{REPOSITORY}/forks"), &json!({}));
    forge.git(&["checkout", "--quiet", "-b", "outside", "main"]);
    let push = |text: &str| {
        let commit = forge.commit(&[("index.html", text)]);
        forge.git(&["push", "--quiet", &forge.remote("guest"), "HEAD:main"]);
        commit
    };
    let reviewed = push("reviewed");
    let number = forge.open("guest", "guest:main");
    assert_eq!(wait(cluster, Some(number), &reviewed, HeadStatus::Unapproved).app, None);
    let approve = |commit: &str| forge.repo(cluster, APP, &["approve", &number.to_string(), commit]);
    assert!(approve(&reviewed[..7]).failed().contains(&reviewed));
    let _ = approve(&reviewed).ok();
    let preview = wait(cluster, Some(number), &reviewed, HeadStatus::Deployed).app.unwrap();
    let env = |app: &str| cluster.slipway(&["run", "--app", app, "--", "env"]).ok();
    assert!(env(APP).contains("SHARED=marked") && !env(preview.as_str()).contains("SHARED"));
    wait(cluster, Some(number), &push("unreviewed"), HeadStatus::Unapproved);
    assert_eq!([preview.as_str(), APP].map(|app| get(cluster, app, "/").body), ["reviewed", "third"]);
}

fn approve_a_bot(cluster: &Cluster, forge: &Forge) {
    let commit = forge.push("renovate/page", &[("index.html", "updated")]);
    let number = forge.open("owner", "renovate/page");
    assert!(wait(cluster, Some(number), &commit, HeadStatus::Unapproved).message.contains("from a bot"));
    let _ = forge.repo(cluster, APP, &["approve", &number.to_string(), &commit]).ok();
    let preview = wait(cluster, Some(number), &commit, HeadStatus::Deployed).app.unwrap();
    assert!(!cluster.slipway(&["run", "--app", preview.as_str(), "--", "env"]).ok().contains("SHARED"));
}

/// Waits until these are the codes of the repository's conditions.
fn wait_for_conditions(cluster: &Cluster, expected: &[Fault]) {
    let mut codes = Vec::new();
    let found = testkit::wait_for(LIMIT, || {
        let all = cluster.controller().call(&api::controller::APP_CONDITIONS, &[APP], &()).ok()?;
        codes = all.into_iter().filter(|one| one.subject.kind == "repository").map(|one| one.code).collect();
        (codes == expected).then_some(())
    });
    assert!(found.is_some(), "{codes:?} instead of {expected:?}");
    for code in codes {
        testkit::codes::record(code);
    }
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_repository_holds_after_a_rollback_and_reports_its_failures() {
    let cluster = &single_host();
    let forge = Forge::start(cluster, &[("index.html", "good")]);
    let _ = cluster.slipway(&["create", APP, "--no-remote"]).ok();
    let (url, api) = (format!("{}/owner/site.git", forge.url), format!("{}/api/v1", forge.url));
    let repo = |args: &[&str]| forge.repo(cluster, APP, args);
    let _ = repo(&[
        "connect",
        &url,
        "--forge",
        "gitea",
        "--api-url",
        &api,
        "--token",
        "--poll",
        "10s",
        "--paths",
        "*.html,Dockerfile",
    ])
    .ok();
    wait(cluster, None, &forge.git(&["rev-parse", "HEAD"]), HeadStatus::Deployed);
    let land = |file: &str, text: &str, status| {
        let commit = forge.push("main", &[(file, text)]);
        let _ = repo(&["sync"]).ok();
        wait(cluster, None, &commit, status).commit
    };
    let served = || get(cluster, APP, "/").body;

    land("index.html", "faulty", HeadStatus::Deployed);
    let rollback = cluster.slipway(&["rollback", "--app", APP]);
    assert!(rollback.stderr.contains("are held until") && repo(&[]).ok().contains(" held "), "{rollback}");
    let _ = cluster.slipway(&["env", "set", "AFTER=rollback", "--app", APP]).ok();
    let readme = land("README.md", "notes", HeadStatus::Skipped);
    assert_eq!(served(), "good");
    wait_for_conditions(cluster, &[Fault::RepositoryHeld]);
    let _ = repo(&["resume"]).ok();
    wait(cluster, None, &readme, HeadStatus::Deployed);
    assert_eq!(served(), "faulty");

    let _ = repo(&["pause"]).ok();
    let fix = land("index.html", "fixed", HeadStatus::Queued);
    assert_eq!(served(), "faulty");
    let _ = repo(&["resume"]).ok();
    wait(cluster, None, &fix, HeadStatus::Deployed);

    let _ = cluster.slipway(&["env", "set", "SLIPWAY_BUILDER=dockerfile", "--app", APP]).ok();
    land("Dockerfile", "NONSENSE\n", HeadStatus::Failed);
    wait_for_conditions(cluster, &[Fault::RepositoryDeployFailed]);
    let _ = cluster.slipway(&["env", "set", "SLIPWAY_BUILDER=buildpacks", "--app", APP]).ok();
    let _ = repo(&["sync", "--retry"]).ok();
    wait_for_conditions(cluster, &[]);

    let expect = |code| {
        let _ = repo(&["sync"]).failed();
        wait_for_conditions(cluster, &[code]);
    };
    forge.api("PATCH", REPOSITORY, &json!({ "name": "renamed" }));
    expect(Fault::RepositoryMoved);
    forge.api("PATCH", "/repos/owner/renamed", &json!({ "name": "site" }));
    forge.api("DELETE", "/users/owner/tokens/slipway", &Value::Null);
    expect(Fault::RepositoryAccessDenied);
    drop(forge);
    wait_for_conditions(cluster, &[Fault::RepositoryUnavailable]);
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_right_commits_run_after_random_pushes_and_kills() {
    sequences::run(10, 1);
}
