//! The client-only binary under the roles that teams have.

use testbed::shell::{self, Output};
use testbed::{Cluster, Hosts};

/// Run scripts with the client as `slipway`, and a new token in the environment.
fn user<'a>(host: &'a Cluster, token: &[&str]) -> impl Fn(&str) -> Output + use<'a> {
    let variables = host.login(token);
    move |script| {
        let mut command = host.command("sh".as_ref());
        command.args(["-ec", &format!("cd ~; slipway() {{ \"$CLIENT\" \"$@\"; }}\n{script}")]);
        shell::run(command.envs(variables.clone()).env("CLIENT", shell::client_binary()))
    }
}

#[track_caller]
fn has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is not in:\n{text}");
    }
}

#[test]
fn cluster_client_serves_an_apps_own_admin() {
    let mut hosts = Hosts::start(1);
    let host = &hosts.hosts[0];
    for name in ["one", "two"] {
        let _ = host.slipway(&["create", "--no-remote", name]).ok();
    }
    let admin = user(host, &["ann", "--role", "app-admin", "--for", "one", "--for", "two", "--days", "2"]);
    has(&admin("slipway auth:whoami").ok(), &["ann", "role app-admin for ", "one", "two", "; expires 20"]);
    has(&admin("unset SLIPWAY_API_PIN; slipway apps").failed(), &["SLIPWAY_API_PIN must be set"]);
    has(&admin("slipway host status").failed(), &["(hosts_only)"]);
    has(&admin("slipway deploy -a two 127.0.0.1:1/none").failed(), &["(registry_unreachable)"]);

    // The link to its database is neither listed nor lost.
    let _ = admin("slipway addons:create heroku-redis -a one").ok();
    assert_eq!(admin("slipway link add two -a one >&2; slipway link -a one").ok(), "two\n");
    assert_eq!(admin("slipway link remove two -a one >&2; slipway link -a one").ok(), "");
    has(&host.slipway(&["link", "-a", "one"]).ok(), &["redis-"]);

    let key = "ssh-keygen -q -t ed25519 -N '' -f laptop; slipway key add laptop.pub --for one";
    has(&admin(key).ok(), &["role app-deploy for one; expires 20"]);
    has(&admin("slipway key add laptop.pub --for two 2>&1").ok(), &["for two;", "it has lost access to one"]);
    has(
        &admin("slipway token create ci --for two 2>&1").ok(),
        &["Created token ci: role app-deploy for two; expires 20"],
    );

    let hostile = r#"slipway meta set -a two "note=$(printf 'a\nb\033[2J')""#;
    assert_eq!(admin(hostile).ok(), "note=a\\nb\\u{1b}[2J\n");
    // A FIFO without a reader stands for a closed pipe.
    let closed = "mkfifo closed; exec 3<>closed 4>closed 3<&-; slipway config:set -a two A=1 >&4 2>&4; slipway config:get -a two A";
    assert_eq!(admin(closed).ok(), "1\n");
    let export = "ln -s real.tar link.tar; slipway export -a two -f link.tar; test -L link.tar; tar -tf real.tar";
    assert_eq!(admin(export).ok(), "app.json\n");

    let login = r#"secret=$SLIPWAY_API_TOKEN address=$SLIPWAY_API_ADDRESS pin=$SLIPWAY_API_PIN
        unset SLIPWAY_API_TOKEN SLIPWAY_API_ADDRESS SLIPWAY_API_PIN
        if echo "$secret" | slipway login "$address" 2>&1; then exit 1; fi
        printf 'no\n' | script -qec "$CLIENT login $address" /dev/null | grep -F "has a certificate with the pin $pin""#;
    has(&admin(login).ok(), &["--pin is required without a terminal"]);
    drop(admin);
    hosts.purge();
}
