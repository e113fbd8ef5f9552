//! The client-only binary under the roles that teams have: each can do what `docs/access.md` says, and no more.

use api::controller::{self as endpoints, NewResource, NewToken};
use types::Fault;
use types::access::Role::{self, AppAdmin, AppDeploy, AppPreview, AppRead, ClusterAdmin};

use crate::images::Gallery;
use crate::people;
use crate::world::World;
use crate::world::cli::{Cli, beside, has};

/// Commands about the app `shop` with the lowest role that may run them, in an order in which they succeed.
const COMMANDS: &[(Role, &str)] = &[
    (AppRead, "info"),
    (AppRead, "ps"),
    (AppRead, "top --once"),
    (AppRead, "log"),
    (AppRead, "releases"),
    (AppRead, "deployments"),
    (AppRead, "route"),
    (AppRead, "volume"),
    (AppRead, "env"),
    (AppDeploy, "env set MODE=new"),
    (AppDeploy, "scale web=2"),
    (AppDeploy, "restart"),
    (AppDeploy, "rollback"),
    (AppDeploy, "limit set web memory=200M"),
    (AppDeploy, "run --detached -- true"),
    (AppDeploy, "task set report -- true"),
    (AppDeploy, "volume create notes"),
    (AppDeploy, "volume snapshot notes"),
    (AppAdmin, "volume delete notes@1"),
    (AppAdmin, "volume delete notes"),
    (AppAdmin, "route add www.example.com"),
    (AppAdmin, "route update www.example.com rate=5"),
    (AppAdmin, "route remove www.example.com"),
    (AppAdmin, "maintenance on"),
    (AppAdmin, "previews on"),
    (AppAdmin, "delete --yes"),
];

/// Commands about the cluster, which are for `cluster-admin`.
const CLUSTER_COMMANDS: [&str; 4] =
    ["status", "provider add db http://db-web.internal", "network deny private", "user invite lee --role app-read"];

fn last_change(world: &World) -> u64 {
    let entries = world.client.call(&endpoints::AUDIT, &[], &()).unwrap();
    entries.iter().filter(|entry| entry.refused.is_none()).map(|entry| entry.id).max().unwrap()
}

#[track_caller]
fn assert_refused(cli: &Cli, arguments: &str, fault: Fault) {
    let output = cli.run(arguments);
    assert!(output.code != 0 && output.stderr.contains(&format!("({fault})")), "{output}");
}

#[test]
fn each_command_needs_its_role_and_a_refused_one_changes_nothing() {
    let cluster = Gallery::new();
    let world = &cluster.world;
    crate::sessions::install(world);
    world.serving_app("shop", &[("KEY", "s3cret")]);
    world.app("other");
    let owners = [AppRead, AppPreview, AppDeploy, AppAdmin].map(|role| (role, world.cli_as(role, &["shop"])));
    let (stranger, admin) = (world.cli_as(AppAdmin, &["other"]).app("shop"), world.cli_as(ClusterAdmin, &[]));
    let before = last_change(world);
    for arguments in CLUSTER_COMMANDS {
        owners.iter().for_each(|(_, cli)| assert_refused(cli, arguments, Fault::RoleTooSmall));
    }
    assert_refused(&owners[0].1.app("shop"), "exec web -- true", Fault::RoleTooSmall);
    assert_eq!(last_change(world), before);
    owners[..2].iter().for_each(|(_, cli)| assert_refused(&cli.app("shop"), "env get KEY", Fault::Forbidden));
    assert_eq!(owners[2].1.app("shop").ok("env get KEY"), "s3cret\n");
    for arguments in CLUSTER_COMMANDS {
        admin.ok(arguments);
    }
    assert_refused(&admin, "host status", Fault::HostsOnly);

    for (needed, arguments) in COMMANDS {
        let before = last_change(world);
        assert_refused(&stranger, arguments, Fault::AppNotFound);
        for (_, cli) in owners.iter().filter(|(role, _)| role < needed) {
            assert_refused(&cli.app("shop"), arguments, Fault::RoleTooSmall);
        }
        assert_eq!(last_change(world), before, "a refused `{arguments}` has changed something");
        let (_, cli) = owners.iter().find(|(role, _)| role == needed).unwrap();
        let text = cli.app("shop").ok(arguments);
        assert!(!text.contains("s3cret"), "{arguments}: {text}");
    }
}

#[test]
fn user_has_their_role_for_each_app() {
    let world = people::world(&["blog", "shop"]);
    let kim = people::join(&world, "kim", AppDeploy, &["blog"]);
    let cli = world.cli_with(&people::login_secret(&world, &kim.browser));
    has(&cli.ok("auth:whoami"), &["kim"]);
    cli.ok("env set A=1 --app blog");
    assert_refused(&cli, "route add www.example.com --app blog", Fault::RoleTooSmall);
    assert_refused(&cli, "env set A=1 --app shop", Fault::AppNotFound);
}

#[test]
fn client_serves_an_apps_own_admin() {
    let cluster = Gallery::new();
    let world = &cluster.world;
    let apps = ["one", "two"].map(|name| world.app(name).name.to_string()).into();
    let new = NewToken { name: "ann".into(), role: AppAdmin, apps, expires_in_s: Some(2 * 86_400), service: false };
    let admin = world.cli_with(&world.client.call(&endpoints::TOKEN_CREATE, &[], &new).unwrap().secret);
    has(&admin.ok("auth:whoami"), &["ann", "role app-admin for ", "one", "two", "; expires 20"]);
    has(&admin.sh("unset SLIPWAY_API_PIN; slipway apps").failed(), &["SLIPWAY_API_PIN must be set"]);
    assert_refused(&admin, "host status", Fault::HostsOnly);

    // The link to its database is neither listed nor lost.
    controller::install_providers(&world.store).unwrap();
    let new = NewResource { apps: vec!["one".into()], ..NewResource::default() };
    world.client.call(&endpoints::RESOURCE_CREATE, &["redis"], &new).unwrap();
    assert_eq!(admin.sh("slipway link add two -a one >&2; slipway link -a one").ok(), "two\n");
    assert_eq!(admin.sh("slipway link remove two -a one >&2; slipway link -a one").ok(), "");
    has(&world.cli().ok("link -a one"), &["redis-"]);

    let key = "ssh-keygen -q -t ed25519 -N '' -f laptop; slipway key add laptop.pub --for one";
    has(&admin.sh(key).ok(), &["role app-deploy for one; expires 20"]);
    has(&admin.ok("key add laptop.pub --for two"), &["for two;", "it has lost access to one"]);
    has(&admin.ok("token create ci --for two"), &["Created token ci: role app-deploy for two; expires 20"]);

    let escapes = r#"meta set -a two "note=$(printf 'a\nb\033[2J')""#;
    assert_eq!(admin.run(escapes).ok(), "note=a\\nb\\u{1b}[2J\n");
    // A FIFO without a reader stands for a closed pipe.
    let closed = "mkfifo closed; exec 3<>closed 4>closed 3<&-; slipway config:set -a two A=1 >&4 2>&4; slipway config:get -a two A";
    assert_eq!(admin.sh(closed).ok(), "1\n");
    let export = "ln -s real.tar link.tar; slipway export -a two -f link.tar; test -L link.tar; tar -tf real.tar";
    assert_eq!(admin.sh(export).ok(), "app.json\n");

    let login = r#"secret=$SLIPWAY_API_TOKEN address=$SLIPWAY_API_ADDRESS pin=$SLIPWAY_API_PIN
        unset SLIPWAY_API_TOKEN SLIPWAY_API_ADDRESS SLIPWAY_API_PIN
        if echo "$secret" | slipway login "$address" 2>&1; then exit 1; fi
        printf 'no\n' | script -qec "slipway login $address" /dev/null | grep -F "has a certificate with the pin $pin""#;
    has(&admin.sh(login).ok(), &["--pin is required without a terminal"]);
}

#[test]
fn login_without_a_token_is_approved_in_a_browser() {
    let world = &people::world(&["shop"]);
    let browser = people::join(world, "kim", AppDeploy, &["shop"]).browser;
    let cli = world.cli_with("");
    let address = cli.sh("printf '%s --pin %s' $SLIPWAY_API_ADDRESS $SLIPWAY_API_PIN").ok();
    let cli = cli.with("SLIPWAY_API_ADDRESS", "").with("SLIPWAY_API_PIN", "");
    let (is_ok, text) = beside(&cli, &format!("login {address} --browser"), "shows the code", |line| {
        let user_code = line.trim_end_matches(':').rsplit(' ').next().unwrap().to_owned();
        browser.call(&endpoints::DEVICE_APPROVE, &[], &endpoints::DeviceApproval { user_code }).unwrap();
    });
    assert!(is_ok, "{text}");
    has(&cli.ok("whoami"), &["kim"]);
}
