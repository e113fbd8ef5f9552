//! The loss of any one of three hosts: the entry point, Redis, MariaDB and standby volumes.

use std::os::unix::fs::PermissionsExt as _;

use testbed::cluster::Options;
use testbed::scenario::failover::conformance::{Life, STEPS};
use testbed::scenario::failover::entry::readiness;
use testbed::scenario::failover::internet::{DOMAIN, Internet, Resolver};
use testbed::scenario::failover::{self, engines, entry, volumes};
use testbed::scenario::pg::{Database, PATIENCE};
use testbed::{Cluster, Hosts};
use testkit::wait_until;
use types::datastore::Kind;

fn run(host: &Cluster, line: &str) -> testbed::shell::Output {
    host.slipway(&Vec::from_iter(line.split(' ')))
}

fn await_output(host: &Cluster, line: &str, texts: &[&str]) {
    let has_all = || Some(run(host, line).to_string()).filter(|output| texts.iter().all(|text| output.contains(text)));
    assert!(testkit::wait_for(PATIENCE, has_all).is_some(), "{texts:?} in {}", run(host, line));
}

fn install_hook(host: &Cluster, body: &str) {
    let (draft, path) = (host.path("address-hook.new"), host.path("address-hook"));
    std::fs::write(&draft, format!("#!/bin/sh\n{body}\n")).unwrap();
    std::fs::set_permissions(&draft, std::fs::Permissions::from_mode(0o755)).unwrap();
    std::fs::rename(draft, path).unwrap();
}

/// Wait until the first host's name server and hook have the addresses of these hosts.
fn await_addresses(hosts: &Hosts, internet: &Internet, live: &[usize]) {
    let mut expected = Vec::from_iter(live.iter().map(|place| hosts.hosts[*place].net.address()));
    expected.sort();
    let mut expected = Vec::from_iter(expected.iter().map(ToString::to_string));
    let hooked = || std::fs::read_to_string(hosts.hosts[0].path("hooked")).ok();
    wait_until("the hook", PATIENCE, || (hooked()?.trim() == expected.join(" ")).then_some(()));
    expected.sort();
    for transport in ["+notcp", "+tcp"] {
        let answers = || internet.dig(hosts.hosts[0].net.address(), &format!("x.{DOMAIN} A {transport}"));
        wait_until("the live addresses", PATIENCE, || (answers() == expected).then_some(()));
    }
}

#[test]
fn cluster_is_the_name_server_of_its_domain_and_leaves_dead_hosts_out() {
    let mut hosts =
        Hosts::start_with(&vec![Options { layers: Some(&["run", "git", "static"]), ..Options::default() }; 3]);
    let names = ["host1", &hosts.hosts[1].net.name, &hosts.hosts[2].net.name].map(str::to_owned);
    let [one, two, three] = [0, 1, 2].map(|place| hosts.hosts[place].net.address());
    let host = &hosts.hosts[0];
    entry::deploy_site(host);
    let mut internet = Internet::start(&hosts, Resolver::Unbound);
    assert!(run(host, "domain serve").stderr.contains("slipway.localhost cannot be delegated"));
    let _ = run(host, &format!("domain set {DOMAIN}")).ok();
    await_output(host, "info --app site", &["no downtime, no data lost", "(entry_static)"]);
    let early = run(host, "domain serve --wait 1");
    assert!(
        early.code != 0 && early.stderr.contains("has no NS records") && early.stderr.contains("(delegation_wrong)"),
        "{early}"
    );
    let records = internet.delegate(host);
    internet.publish(&format!("{records}one A {one}\nall A {one}\nall A {two}\nall A {three}\n"));
    internet.certify(host);
    assert_eq!(entry::certified_previews(host, &internet, 2), [format!("*.{DOMAIN}")]);
    let _ = run(host, "acme off").ok();
    for name in ["one", "all"] {
        let _ = run(host, &format!("route add {name}.example.test --app site")).ok();
    }
    await_output(
        host,
        "doctor",
        &[
            "is delegated to the hosts",
            "one.example.test points only at host1",
            "(domain_at_one_host)",
            "nothing is wrong",
        ],
    );

    install_hook(host, "exit 3");
    await_output(host, "status", &["(address_hook_failed)"]);
    install_hook(host, &format!("echo \"$@\" >{}", host.path("hooked").display()));
    await_addresses(&hosts, &internet, &[0, 1, 2]);
    // This router learns a moment after the name server that its host takes visitors; no command lies between.
    wait_until("the second host's router", PATIENCE, || (readiness(&hosts.hosts[1]) == 200).then_some(()));
    let _ = run(host, &format!("host drain {}", names[1])).ok();
    assert_eq!(readiness(&hosts.hosts[1]), 503);
    await_addresses(&hosts, &internet, &[0, 2]);
    let _ = run(host, &format!("host undrain {}", names[1])).ok();

    // An app whose volume is on the dead host fails at once, and `info` has said so.
    let notes = testbed::App::from_files(host, "notes", &[("index.html", "notes")]);
    let _ = run(host, &format!("volume create data --host {} --app notes", names[2])).ok();
    let _ = run(host, "volume attach data web /data --app notes").ok();
    notes.deploy(&[]);
    await_output(
        host,
        "info --app notes",
        &[&format!("host {}: down until an operator acts", names[2]), "slipway volume standby data"],
    );
    await_addresses(&hosts, &internet, &[0, 1, 2]);
    let browser = internet.visit("site", &["/"]);
    let cut_ms = entry::unplug(&mut hosts, 2, &browser);
    assert!(
        browser.since(cut_ms).iter().filter_map(|visit| visit.error.as_ref()).all(|error| !error.starts_with("lookup"))
    );
    drop(browser);
    await_addresses(&hosts, &internet, &[0, 1]);
    let store = store_client::StoreClient::new(&api::paths::store_socket(&hosts.hosts[0].path("run")));
    wait_until("the blocked service", PATIENCE, || api::discovery::BLOCKED.get(&store, &["notes-web"]).ok()?);
    let blocked = hosts.hosts[0].get_host(&format!("notes.{DOMAIN}")).unwrap();
    assert!(testkit::codes::record_in(&blocked.body).contains("code app_blocked"), "{blocked:?}");
    await_output(&hosts.hosts[0], "doctor", &[&format!("all.example.test points at {three}"), "(domain_at_dead_host)"]);

    // Without a quorum, and across a restart, the last answer stays.
    hosts.cut(0, None);
    hosts.restart_daemon(0).unwrap();
    await_addresses(&hosts, &internet, &[0, 1]);
}

#[test]
fn cluster_fails_redis_and_mariadb_over_when_their_host_loses_power() {
    let mut hosts = Hosts::start_with(&vec![failover::equipment(3 << 30, false); 3]);
    failover::deploy_shop(&hosts.hosts[0], &["redis", "mysql"]);
    engines::run(&mut hosts, 1, &["power"], 1);
    // Apps can read the password with which servers replicate.
    let cli = |command: &str| run(&hosts.hosts[0], &format!("--app shop redis cli -- {command}")).stdout;
    let password = cli("config get masterauth").lines().last().unwrap().to_owned();
    assert!(
        cli(&format!("auth replicator {password}")).contains("OK")
            && cli(&format!("auth admin {password}")).contains("WRONGPASS")
    );
    let _ = run(&hosts.hosts[0], "--app shop resource rotate redis").ok();
    assert!(cli(&format!("auth replicator {password}")).contains("WRONGPASS"));
    engines::Engine::of(&hosts.hosts[0], "redis").run(&hosts.hosts[0], &["switchover"]);
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_fails_redis_and_mariadb_over_at_every_fault() {
    let mut hosts = Hosts::start_with(&vec![failover::equipment(3 << 30, false); 3]);
    failover::deploy_shop(&hosts.hosts[0], &["redis", "mysql"]);
    // A script sends no heartbeat for longer than a stranded sync waits. A failover would end its connection.
    let script = "local start = redis.call('time')[1]; redis.call('incr', 'runs'); \
                  while redis.call('time')[1] - start < 25 do end; return redis.call('get', 'runs')";
    assert_eq!(hosts.hosts[0].slipway(&["--app", "shop", "redis", "cli", "--", "eval", script, "0"]).ok().trim(), "1");
    engines::run(&mut hosts, 4, &engines::FAULTS[1..], 1);
}

#[test]
fn cluster_promotes_a_standby_volume_when_its_host_loses_power() {
    let mut hosts = Hosts::start_with(&vec![failover::equipment(3 << 30, false); 3]);
    volumes::deploy(&hosts.hosts[0], 5);
    volumes::run(&mut hosts, 1, &["mid-pass"], 1);
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_restore_of_an_app_does_not_destroy_the_last_copy_of_a_volume() {
    let mut hosts = Hosts::start_with(&vec![failover::equipment(3 << 30, false); 3]);
    volumes::deploy(&hosts.hosts[0], 5);
    let _ = volumes::volume(&hosts.hosts[0], &["standby", "data"]).ok();
    let from = volumes::protected(&hosts.hosts[0]).standby.from;
    let place = testkit::TempDir::new("backups");
    let _ = run(&hosts.hosts[0], &format!("backups setup {}", place.path().display())).ok();
    let restore = format!("--app notes backups restore --at {} --yes", os::clock::wall());

    let source = hosts.place(from.as_str());
    hosts.unplug(source);
    let host = &hosts.hosts[(source + 1) % 3];
    await_output(host, "host list", &[" down "]);
    let refused = run(host, &restore).failed();
    assert!(refused.contains("has a standby on") && refused.contains("slipway volume failover data"), "{refused}");
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_database_in_the_trash_outlives_the_removal_of_its_primarys_host() {
    let mut hosts = Hosts::start_with(&vec![failover::equipment(3 << 30, false); 3]);
    let database = Database::add(&hosts.hosts[0], "shop", &[]);
    let view = database.until(&hosts.hosts[0], types::datastore::View::is_settled);
    let lost = view.wanted.seats[&view.primary().unwrap().report.id.seat].host.to_string();
    let _ = database.sql(&hosts.hosts[0], "create table orders as select generate_series(1, 7)").ok();
    let _ = run(&hosts.hosts[0], "resource remove postgres --yes --app shop").ok();

    let place = hosts.place(&lost);
    hosts.unplug(place);
    let host = &hosts.hosts[(place + 1) % 3];
    await_output(host, "host list", &[" down "]);
    // It would be refused if the host had the only copy of anything.
    let _ = run(host, &format!("host remove {lost}")).ok();
    let _ = run(host, &format!("undelete postgres-{:.8}", database.id)).ok();
    assert_eq!(database.sql(host, "select count(*) from orders").ok(), "7\n");
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_volume_outlives_the_loss_of_either_of_its_directories() {
    let hosts = Hosts::start_with(&vec![failover::equipment(3 << 30, false); 3]);
    let host = &hosts.hosts[0];
    volumes::deploy(host, 5);
    let _ = volumes::volume(host, &["standby", "data", "--max-loss", "1m"]).ok();
    let standby = volumes::protected(host).standby;
    let [source, target] =
        [&standby.from, standby.to.as_ref().unwrap()].map(|id| &hosts.hosts[hosts.place(id.as_str())]);
    let volume = &standby.volumes[0];
    let original = format!("{}/volumes/{volume}", source.path("data").display());
    let copy = format!("{}/volumes/.standby/copies/{}/copy/{volume}", target.path("data").display(), standby.id);
    let names = source.inside("ls", &["-R", &original]).ok().replace(&original, "");

    let _ = target.inside("rm", &["-r", &copy]).ok();
    let is_whole = || target.inside("ls", &["-R", &copy]).stdout.replace(&copy, "") == names;
    wait_until("a new copy", PATIENCE, || is_whole().then_some(()));
    let _ = volumes::protected(host);

    let _ = volumes::volume(host, &["snapshot", "data", "clean"]).ok();
    let _ = run(host, "--app notes scale web=0").ok();
    let _ = run(host, "--app notes run --volume data:/data -- touch /data/mistake").ok();
    let has_mistake = || target.inside("ls", &[&copy]).ok().contains("mistake");
    wait_until("the mistake to be copied", PATIENCE, || has_mistake().then_some(()));
    let _ = volumes::volume(host, &["restore", "data@clean", "--yes"]).ok();

    let _ = source.inside("rm", &["-r", &original]).ok();
    let _ = run(host, "--app notes scale web=1 --no-wait").ok();
    await_output(host, "--app notes volume", &["by a failover"]);
    let files = target.inside("ls", &[&format!("{}/volumes/{volume}", target.path("data").display())]).ok();
    assert!(!files.contains("mistake"), "the promotion has undone the restore");
    let _ = volumes::last_note(host, os::clock::now());
    volumes::check(host);
    new_volumes_join_the_promoted_one(&hosts, standby.to.as_ref().unwrap().as_str());
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_promotion_takes_a_new_volume_along_and_a_drain_names_other_files() {
    let hosts = Hosts::start_with(&vec![failover::equipment(3 << 30, false); 3]);
    let host = &hosts.hosts[0];
    volumes::deploy(host, 5);
    let _ = volumes::volume(host, &["standby", "data"]).ok();
    let _ = volumes::volume(host, &["attach", "letters", "web", "/letters"]).ok();
    let promoted = volumes::volume(host, &["promote", "data", "--yes"]);
    assert!(promoted.code == 0 && promoted.to_string().contains("letters"), "{promoted}");

    let procfile = "web: mkdir uploads && echo kept >uploads/a && python3 -m http.server $PORT\n";
    let keeper = testbed::App::from_files(host, "keeper", &[("requirements.txt", ""), ("Procfile", procfile)]);
    keeper.deploy(&[]);
    let jobs = host.json(&["ps", "--app", "keeper"]);
    let drained = host.slipway(&["host", "drain", jobs[0]["host_id"].as_str().unwrap(), "--no-wait"]).to_string();
    assert!(drained.contains("web of keeper has written") && drained.contains("--copy"), "{drained}");
    files_of_a_job_are_copied_only_beside_its_volumes(&hosts, jobs[0]["host_id"].as_str().unwrap());
}

/// The first volume of the app `keeper` is on another host than the job that it replaces.
fn files_of_a_job_are_copied_only_beside_its_volumes(hosts: &Hosts, drained: &str) {
    let host = &hosts.hosts[0];
    let _ = run(host, &format!("host undrain {drained}")).ok();
    let _ = run(host, "--app keeper restart").ok();
    let jobs = host.json(&["ps", "--app", "keeper"]);
    let home = jobs[0]["host_id"].as_str().unwrap();
    let other = (0..3).map(|at| hosts.name(at)).find(|name| name != home).unwrap();
    let _ = run(host, &format!("--app keeper volume create data --host {other}")).ok();
    let said = run(host, "--app keeper volume attach data web /data").to_string();
    let advice = said.split("within 10 minutes: `slipway ").nth(1).and_then(|rest| rest.split('`').next());
    let (moving, copying) = advice.and_then(|advice| advice.split_once(" && slipway ")).expect(&said);
    assert_eq!(moving, format!("volume move data --host {home} --app keeper"));
    let refused = run(host, copying).failed();
    assert!(refused.contains(moving) && refused.contains("nothing was changed"), "{refused}");
    let _ = run(host, moving).ok();
    let _ = run(host, &copying.replace(":/data ", ":/app/uploads ")).ok();
    assert_eq!(run(host, "--app keeper exec web -- cat /data-old/a").ok().trim(), "kept");
}

/// Deleted volumes on other hosts do not attract a new one, and one that is on another host is not attached.
fn new_volumes_join_the_promoted_one(hosts: &Hosts, home: &str) {
    let host = &hosts.hosts[0];
    let others = Vec::from_iter((0..3).map(|at| hosts.name(at)).filter(|name| name != home));
    for other in &others {
        let _ = volumes::volume(host, &["create", other, "--host", other]).ok();
    }
    let refused = volumes::volume(host, &["attach", &others[0], "web", "/other"]).failed();
    assert!(refused.contains(&format!("slipway volume move {} --host {home}", others[0])), "{refused}");
    for other in &others {
        let _ = volumes::volume(host, &["delete", other]).ok();
    }
    let _ = volumes::volume(host, &["create", "beside"]).ok();
    let listing = volumes::volume(host, &["list"]).ok();
    assert!(listing.lines().any(|line| line.starts_with("beside") && line.contains(home)), "{listing}");
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_tells_of_a_standby_that_is_behind_or_waits_and_survives_two_faults() {
    let mut hosts = Hosts::start_with(&vec![failover::equipment(3 << 30, false); 3]);
    volumes::deploy(&hosts.hosts[0], 5);
    volumes::run(&mut hosts, 2, &["both", "partition"], 1);
    let _ = volumes::volume(&hosts.hosts[0], &["standby", "data", "--manual"]).ok();
    let standby = volumes::protected(&hosts.hosts[0]).standby;
    let [source, target] = [&standby.from, standby.to.as_ref().unwrap()].map(|host| hosts.place(host.as_str()));
    let other = 3 - source - target;
    hosts.cut(source, Some(target));
    await_output(&hosts.hosts[other], "status", &["is more than 15 s behind", "(standby_behind)"]);
    hosts.heal();
    let last = volumes::last_note(&hosts.hosts[other], os::clock::now()).0;
    let _ = volumes::protected(&hosts.hosts[other]);
    hosts.unplug(source);
    await_output(&hosts.hosts[other], "info --app notes", &["slipway volume failover data"]);
    // The advice comes when the host stops answering, which is before its lease ends.
    await_output(&hosts.hosts[other], "host list", &[" down "]);
    let refusal = run(&hosts.hosts[other], &format!("host remove {}", standby.from));
    assert!(refusal.stderr.contains("standby that has not taken over"), "{refusal}");
    let _ = volumes::volume(&hosts.hosts[other], &["promote", "data", "--yes"]).ok();
    assert_eq!(volumes::last_note(&hosts.hosts[other], os::clock::now()).0, last);
    let removal = run(&hosts.hosts[other], &format!("host remove {}", standby.from)).stderr;
    assert!(removal.contains("any snapshots that it had of notes/data are lost"), "{removal}");
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_standby_that_is_lost_with_its_volume_blocks_nothing() {
    let mut hosts = Hosts::start_with(&vec![failover::equipment(3 << 30, false); 3]);
    volumes::deploy(&hosts.hosts[0], 5);
    let _ = volumes::volume(&hosts.hosts[0], &["standby", "data", "--max-loss", "1m"]).ok();
    let standby = volumes::protected(&hosts.hosts[0]).standby;
    let to = standby.to.unwrap();
    let [source, target] = [&standby.from, &to].map(|host| hosts.place(host.as_str()));
    let other = 3 - source - target;
    hosts.unplug(target);
    hosts.unplug(source);
    let host = &hosts.hosts[other];
    await_output(host, "host recover --dry-run", &["data of notes", "NO COPY remains"]);
    let _ = run(host, &format!("host recover --lost {},{to} --yes", standby.from)).ok();
    await_output(host, "--app notes volume", &["the standby of data has no host"]);
    let restore = run(host, "--app notes volume restore data --from-backup --yes").failed();
    assert!(!restore.contains("standby"), "{restore}");
    let promote = volumes::volume(host, &["promote", "data", "--yes"]).failed();
    assert!(!promote.contains("wait for"), "{promote}");

    // The empty volume that replaces it gets its standby, and backups expect nothing of the lost one.
    let _ = volumes::volume(host, &["decommission", "data"]).ok();
    await_output(host, "--app notes volume", &["the standby of data_2", "volume data was lost, and jobs get data_2"]);
    let place = testkit::TempDir::new("backups");
    let _ = run(host, &format!("backups setup {}", place.path().display())).ok();
    let _ = run(host, "backups create").ok();
    let _ = volumes::volume(host, &["standby", "data_2", "--off"]).ok();
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_volume_leaves_a_full_disk_and_its_companion_keeps_a_standby() {
    let mut hosts = Hosts::start_with(&vec![failover::equipment(3 << 30, false); 3]);
    let host = &hosts.hosts[0];
    volumes::deploy(host, 5);
    let _ = volumes::volume(host, &["attach", "extra", "web", "/extra"]).ok();
    let _ = volumes::volume(host, &["standby", "data", "--max-loss", "1m"]).ok();
    let standby = volumes::protected(host).standby;
    let last = volumes::Writer::start(host).stop().last().unwrap().number;

    let source = hosts.place(standby.from.as_str());
    hosts.fill_disk(source).unwrap();
    await_output(host, "host list", &["disk_full"]);
    let job = run(host, "--app notes ps --quiet").ok();
    let _ = hosts.hosts[source].slipway(&["kill", "--app", "notes", job.trim()]).ok();
    let standbys =
        |host: &Cluster| host.controller().call(&api::controller::STORAGE, &["notes"], &()).unwrap().standbys;
    wait_until("the move", PATIENCE, || (Some(&standbys(host)[0].standby.from) == standby.to.as_ref()).then_some(()));
    assert_eq!(volumes::last_note(host, os::clock::now()).0, last);
    hosts.heal();
    let host = &hosts.hosts[0];

    let _ = volumes::volume(host, &["detach", "extra", "web"]).ok();
    let _ = volumes::protected(host);
    let _ = volumes::volume(host, &["move", "data"]).ok();
    wait_until("a standby of each volume", PATIENCE, || {
        let current = standbys(host).into_iter().filter(|one| one.is_current() && one.standby.max_loss_s == Some(60));
        (current.filter(|one| one.standby.volumes.len() == 1).count() == 2).then_some(())
    });
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_serves_every_page_after_a_host_is_destroyed_and_replaced() {
    let mut hosts = Hosts::start_with(&vec![failover::equipment(3 << 30, false); 3]);
    failover::deploy_shop(&hosts.hosts[0], &["postgres", "redis", "mysql"]);
    entry::add_uploads(&hosts.hosts[0]);
    let mut internet = Internet::start(&hosts, Resolver::Bind);
    internet.delegate(&hosts.hosts[0]);
    entry::replace_hosts(&mut hosts, &internet, &[0]);
}

#[test]
fn cluster_datastore_grows_from_one_host_and_outlives_its_primary() {
    let layers = Some(&["run", "git", "static", "redis"][..]);
    let mut life = Life::begin(&[Kind::Redis], Options { layers, ..Options::default() });
    life.grow();
    life.lose_primaries("grow");
}

/// Take every engine through a part of its life. Beside other tests, the whole of it outlasts the runner's limit for one test.
fn live_through(steps: &[&str]) {
    let mut life = Life::begin(&Kind::ALL, failover::equipment(6 << 30, false));
    life.grow();
    life.lose_primaries("grow");
    steps.iter().for_each(|step| life.step(step));
    testbed::say(&life.summary());
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_every_engine_gets_through_the_first_part_of_its_life() {
    live_through(&STEPS[..5]);
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_every_engine_gets_through_the_second_part_of_its_life() {
    live_through(&STEPS[5..10]);
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_every_engine_gets_through_the_third_part_of_its_life() {
    live_through(&STEPS[10..]);
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_host_that_is_cut_off_withdraws_unless_all_are() {
    let mut hosts =
        Hosts::start_with(&vec![Options { layers: Some(&["run", "git", "static"]), ..Options::default() }; 3]);
    entry::deploy_site(&hosts.hosts[0]);
    let mut internet = Internet::start(&hosts, Resolver::Unbound);
    internet.delegate(&hosts.hosts[0]);
    entry::cut_offs(&mut hosts, &internet, 1, 1);

    // The second host withdraws, and serves again once the others have lost each other too.
    hosts.cut(1, None);
    wait_until("the withdrawal", PATIENCE, || (readiness(&hosts.hosts[1]) == 503).then_some(()));
    hosts.cut(0, None);
    wait_until("its return", PATIENCE, || (readiness(&hosts.hosts[1]) == 200).then_some(()));
    assert_eq!([0, 2].map(|place| readiness(&hosts.hosts[place])), [200; 2]);
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_damaged_copies_of_a_volume_and_a_slug_never_win() {
    let hosts = Hosts::start_with(&vec![failover::equipment(3 << 30, false); 3]);
    let host = &hosts.hosts[0];
    let site = testbed::App::from_files(host, "site", &[("index.html", "site")]);
    site.deploy(&[]);
    let content = "good ".repeat(100_000);
    std::fs::create_dir(host.path("files")).unwrap();
    std::fs::write(host.path("files/ledger"), &content).unwrap();
    let _ = run(host, &format!("--app site volume create data --files {}", host.path("files").display())).ok();
    let _ = run(host, "--app site volume standby data --max-loss 1m").ok();
    let storage = || host.controller().call(&api::controller::STORAGE, &["site"], &()).unwrap();
    let standby = storage().standbys.remove(0).standby;
    let target = &hosts.hosts[hosts.place(standby.to.as_ref().unwrap().as_str())];
    let damage = |host: &Cluster, files: &str| {
        let script = format!(
            "for file in {files}; do time=$(stat -c %y $file); printf 1234 | dd of=$file bs=1 seek=40 conv=notrunc; touch -d \"$time\" $file; done"
        );
        let _ = host.inside("bash", &["-ec", &format!("cd {}/volumes; {script}", host.path("data").display())]).ok();
    };
    damage(target, ".standby/copies/*/copy/*/ledger");
    let _ = run(host, "--app site volume failover data").ok();
    let moved = format!("{}/volumes/{}/ledger", target.path("data").display(), standby.volumes[0]);
    assert!(target.inside("cat", &[&moved]).ok() == content, "the damaged copy has won");

    // A backup reads every slug, from the store beside the controller.
    let release = host.controller().call(&api::controller::APP_RELEASE, &["site"], &()).unwrap();
    let artifact =
        host.controller().call(&api::controller::ARTIFACT, &[release.artifacts.last().unwrap().as_str()], &()).unwrap();
    let slug = format!("system-blobs-*/sha256/*/{}", artifact.layers.last().unwrap());
    hosts.hosts[..2].iter().for_each(|host| damage(host, &slug));
    let _ = run(host, &format!("backup -f {}", host.path("all.tar").display())).ok();
    let is_intact = |host: &Cluster| {
        let client = api::blobs::BlobClient::service(&host.path("run")).here();
        client.copy(artifact.layers.last().unwrap(), &mut std::io::sink()).is_ok()
    };
    wait_until("the repairs", PATIENCE, || hosts.hosts.iter().all(is_intact).then_some(()));
    hosts.hosts.iter().for_each(|host| damage(host, &slug));
    let refusal = run(host, &format!("backup -f {}", host.path("none.tar").display())).failed();
    assert!(refusal.contains("is damaged, and no host that answers has a good copy"), "{refusal}");
    await_output(host, "status", &["no host that answers has an intact copy of the build or image", "of site"]);
}
