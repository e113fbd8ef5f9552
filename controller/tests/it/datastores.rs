//! Datastores that have a primary: what commands report of them, their restore, their forks, and the reboot of their host.

use api::cell::HOSTS;
use api::controller::{self as endpoints, NewPreview, Rows, Tool};
use api::host::RebootNeed;
use http1::Method;
use serde_json::json;
use testkit::wait_until;
use types::datastore::{Action, Source};
use types::stack_update::StepKind;

use crate::backups::ask;
use crate::host::{self, HOST};
use crate::host_members::Members;
use crate::host_storage::REBOOTS;
use crate::world::cli::{beside, has};
use crate::world::{CLOCK_OFF, LIMIT, World};

/// The PostgreSQL of a new app `shop`, with one backup.
fn postgres(world: &World) -> Members<'_> {
    world.app("shop");
    let members = Members::start(world, "postgres", "shop");
    let backups = Rows { columns: vec!["ended".to_owned()], rows: vec![vec!["2020-01-01T00:00:00Z".to_owned()]] };
    members.answer(Tool::Backups, &backups);
    for tool in [Tool::Summary, Tool::Metrics, Tool::Copy] {
        members.answer(tool, &Rows::named([]));
    }
    members
}

#[test]
fn info_has_each_problem_that_a_member_reports() {
    let world = &World::new();
    let members = postgres(world);
    let cli = world.cli().app("shop");
    let problems = ["has found damage", "disk nearly full", "waits for a lock", "could not check its data"];
    let healthy = cli.ok("pg info");
    assert!(problems.iter().all(|problem| !healthy.contains(problem)), "{healthy}");
    let mut member = members.view().serving().unwrap().clone();
    (member.report.damaged, member.report.full) = (true, true);
    member.report.waits_for = Some("a lock".to_owned());
    member.report.check_error = Some("no memory".to_owned());
    members.put(member);
    has(&cli.run("pg info").to_string(), &problems);
}

#[test]
fn restore_to_now_goes_by_the_clock_of_the_cluster() {
    let world = &World::new();
    let members = postgres(world);
    let cli = world.cli().app("shop").with(CLOCK_OFF, "-3600");
    let before_ms = os::clock::wall().unix_millis();
    // To the client, this backup is in the future.
    let ended = os::clock::WallTime::from_unix_millis(before_ms).to_string();
    members.answer(Tool::Backups, &Rows { columns: vec!["ended".to_owned()], rows: vec![vec![ended]] });
    let (is_ok, text) = beside(&cli, "pg restore --at now --yes", "Going back to", |_| members.finish_request());
    assert!(is_ok, "{text}");
    let action = members.view().wanted.request.unwrap().action;
    assert!(matches!(action, Action::Renew(Source::Backup(Some(at_ms))) if at_ms >= before_ms), "{action:?}");
}

#[test]
fn fork_is_restored_on_another_host_when_that_of_its_source_lacks_the_memory() {
    let world = &World::new();
    let mut known = vec![postgres(world).id];
    host::add(&world.store, "h2", &[]);
    ask(world, Method::Put, "/apps/shop/preview-settings", json!({ "source": "shop" }));
    let mut fork = |branch: &str| {
        let new = NewPreview { branch: branch.to_owned(), ..NewPreview::default() };
        world.client.call(&endpoints::PREVIEW_CREATE, &["shop"], &new).unwrap();
        let wanted = wait_until("the fork's slot", LIMIT, || {
            let mut all = api::datastore::views(&world.store).unwrap().into_iter().map(|view| view.wanted);
            all.find(|wanted| !known.contains(&wanted.app.to_string()) && !wanted.seats.is_empty())
        });
        known.push(wanted.app.to_string());
        (wanted.source == Source::Copy, wanted.seats.into_values().next().unwrap().host.to_string())
    };
    assert_eq!(fork("roomy"), (true, HOST.to_owned()));
    let mut full = HOSTS.get(&world.store, &[HOST]).unwrap().unwrap().value;
    full.capacity.memory_bytes = 1 << 20;
    HOSTS.put(&world.store, &[HOST], &full, None).unwrap();
    assert_eq!(fork("tight"), (false, "h2".to_owned()));
}

#[test]
fn reboot_of_a_primarys_host_needs_consent_for_unlogged_tables() {
    let world = &World::new();
    host::add(&world.store, "h2", &[]);
    host::add(&world.store, "h3", &[]);
    let members = postgres(world);
    let need = RebootNeed {
        reason: "a new kernel".to_owned(),
        since_ms: 1,
        is_possible: true,
        request: String::new(),
        error: None,
    };
    REBOOTS.put(&world.store, &[HOST], &need, None).unwrap();
    let step = || {
        let plan = world.client.call(&endpoints::STACK_UPDATES, &[], &()).unwrap().plan;
        json!(plan.iter().find(|step| step.kind == StepKind::Host).unwrap()).to_string()
    };
    assert!(!step().contains("unlogged"), "{}", step());
    members.answer(Tool::Summary, &Rows::named([("warning", "2 unlogged tables".to_owned())]));
    has(&step(), &["whose unlogged tables are emptied"]);
}
