//! The loss of hosts as visitors see it, who find the app by its name.

use std::time::Duration;

use api::entry::EntryStatus;
use stdx::Rng;
use store_client::StoreClient;

use super::engines::Engine;
use super::internet::{Browser, DOMAIN, Internet, Visit};
use super::{await_page, recover, spread};
use crate::scenario::pg::PATIENCE;
use crate::scenario::previews::push_branch;
use crate::{App, Cluster, Hosts, say};

/// The pages of the app `shop`.
const PAGES: [&str; 4] = ["/postgres", "/mysql", "/redis", "/uploads"];

fn store(host: &Cluster) -> StoreClient {
    StoreClient::new(&api::paths::store_socket(&host.path("run")))
}

/// Push the static app `site`, with a job on each host.
pub fn deploy_site(host: &Cluster) {
    let app = App::from_files(host, "site", &[("index.html", "site")]);
    app.deploy(&[]);
    let _ = app.slipway_here(&["scale", "web=3"]).ok();
}

/// Wait until this many hosts take visitors.
pub fn await_live(host: &Cluster, count: usize) {
    let live = || Some(EntryStatus::read(&store(host)).ok()?.hosts.iter().filter(|host| host.is_live).count());
    testkit::wait_until("the live hosts", PATIENCE, || (live()? == count).then_some(()));
}

/// Push previews of `site`, and visit each over HTTPS. Returns the domains that a certificate was ordered for.
#[must_use]
pub fn certified_previews(host: &Cluster, internet: &Internet, count: usize) -> Vec<String> {
    internet.await_https("site");
    let app = App::again(host, "site");
    let _ = app.slipway_here(&["previews", "on", "--idle", "30s", "--max", &count.to_string()]).ok();
    for number in 0..count {
        internet.await_https(&push_branch(host, &app, &format!("b{number}"), &[("CHANGE", &number.to_string())]).1);
    }
    let _ = app.slipway_here(&["previews", "off", "--yes"]).ok();
    api::acme::ORDERS.select(&store(host), |row| Some(row.id)).unwrap()
}

/// Cut the power of a host, and wait until visits succeed. Returns the time of the cut in Unix milliseconds.
pub fn unplug(hosts: &mut Hosts, host: usize, browser: &Browser) -> u64 {
    let cut_ms = os::clock::wall().unix_millis();
    hosts.unplug(host);
    await_live(&hosts.hosts[(host + 1) % 3], 2);
    browser.await_success(cut_ms);
    cut_ms
}

fn last_failure(visits: &[Visit], time: fn(&Visit) -> Duration) -> (Duration, &str) {
    visits.iter().filter_map(|visit| Some((time(visit), visit.error.as_deref()?))).max().unwrap_or_default()
}

/// Cut the power of a random host so many times, and give it back. Returns a summary.
pub fn power_cuts(hosts: &mut Hosts, internet: &Internet, count: usize, seed: u64) -> String {
    let browser = internet.visit("site", &["/"]);
    let mut rng = Rng::new(seed);
    let (mut outages, mut lookups, mut failed_lookups) = (Vec::new(), Vec::new(), 0);
    for number in 1..=count {
        os::clock::pause(Duration::from_millis(rng.below(5_000)));
        let host = rng.index(3);
        let cut_ms = unplug(hosts, host, &browser);
        recover(hosts, &[host]);
        await_live(&hosts.hosts[host], 3);
        browser.await_success(os::clock::wall().unix_millis());
        // Those during its return count too.
        let visits = browser.since(cut_ms);
        let (outage, error) = last_failure(&visits, |visit| visit.began);
        failed_lookups +=
            visits.iter().filter(|visit| visit.error.as_ref().is_some_and(|error| error.starts_with("lookup"))).count();
        lookups.extend(visits.iter().map(|visit| visit.lookup));
        say(&format!("{number} host {}: the last failed visit began after {outage:.1?}: {error}", host + 1));
        outages.push(outage);
    }
    format!(
        "{count} power cuts: the last failed visit began after: {}\n{} lookups, {failed_lookups} failed: {}\n",
        spread(&outages),
        lookups.len(),
        spread(&lookups)
    )
}

/// Give the app `shop` uploads on a volume with a standby.
pub fn add_uploads(host: &Cluster) {
    for command in ["volume attach uploads web /uploads", "volume standby uploads --max-loss 1m"] {
        let _ = App::again(host, "shop").slipway_here(&Vec::from_iter(command.split(' '))).ok();
    }
}

/// Wait until `info` says that the app survives the loss of any host.
pub fn await_protection(host: &Cluster) {
    for name in ["redis", "mysql"] {
        let _ = Engine::of(host, name).settled(host);
    }
    let postgres = crate::scenario::pg::Database::of(host, "shop", "DATABASE_URL");
    let is_protected = || {
        let report = host.controller().call(&api::controller::APP_HOST_LOSS, &["shop"], &()).ok()?;
        (postgres.view(host)?.is_settled() && report.apps[0].cost.downtime_s.is_some() && report.warnings.is_empty())
            .then_some(())
    };
    assert!(testkit::wait_for(2 * PATIENCE, is_protected).is_some(), "{}", host.slipway(&["info", "--app", "shop"]));
}

/// The number of rows or files behind each page that has any.
fn counts(host: &Cluster) -> [u64; 3] {
    ["/postgres", "/mysql", "/uploads"]
        .map(|path| await_page(host, "shop", path, os::clock::now()).0.split(' ').nth(1).unwrap().parse().unwrap())
}

/// Destroy each of these hosts, and replace it with a machine at the same address. Returns a summary.
///
/// # Panics
/// If a page does not come back by itself, or has lost what it had long before.
pub fn replace_hosts(hosts: &mut Hosts, internet: &Internet, places: &[usize]) -> String {
    let browser = internet.visit("shop", &PAGES);
    let mut summary = Vec::new();
    for &place in places {
        let other = (place + 1) % 3;
        await_protection(&hosts.hosts[other]);
        let before = counts(&hosts.hosts[other]);
        browser.await_success(os::clock::wall().unix_millis());
        let status = EntryStatus::read(&store(&hosts.hosts[other])).unwrap();
        let name = status.hosts.iter().find(|host| hosts.place(host.id.as_str()) == place).unwrap().id.to_string();
        let cut_ms = unplug(hosts, place, &browser);
        let outage = last_failure(&browser.since(cut_ms), |visit| visit.ended).0;
        let removed_ms = os::clock::wall().unix_millis();
        let removal = hosts.hosts[other].slipway(&["host", "remove", &name, "--force", "--yes"]);
        assert!(removal.code == 0 && removal.stderr.contains(DOMAIN), "{removal}");
        say(&format!("{}{}", removal.stdout, removal.stderr));
        hosts.replace_at_its_address(place);
        internet.connect(&hosts.hosts[place]);
        await_live(&hosts.hosts[other], 3);
        await_protection(&hosts.hosts[other]);
        let after = counts(&hosts.hosts[other]);
        assert!(before.iter().zip(after).all(|(before, after)| after > *before), "{before:?} {after:?}");
        let later = browser.since(removed_ms);
        let failures = Vec::from_iter(later.iter().filter_map(|visit| Some((visit.began, visit.error.as_ref()?))));
        if !failures.is_empty() {
            for command in [&["log", "--init", "--type", "worker"][..], &["redis", "logs"]] {
                say(&hosts.hosts[other].slipway(&[&["--app", "shop"], command].concat()).stdout);
            }
        }
        summary.push(format!(
            "{name}: every page worked after {outage:.1?}; of {} visits during its replacement, {} failed {:.1?}\n",
            later.len(),
            failures.len(),
            failures
        ));
        say(summary.last().unwrap());
    }
    summary.concat()
}

/// The status of a host's readiness path.
#[must_use]
pub fn readiness(host: &Cluster) -> u16 {
    let mut connection = crate::http::Connection::open(&host.net, crate::cluster::HTTP_PORT, PATIENCE).unwrap();
    connection.get("any.test", "/.well-known/slipway-ready").unwrap().status
}

/// Cut a random host off from the others, but not from visitors, so many times. Returns a summary.
///
/// # Panics
/// If the host does not withdraw, or does not come back.
pub fn cut_offs(hosts: &mut Hosts, internet: &Internet, count: usize, seed: u64) -> String {
    let browser = internet.visit("site", &["/"]);
    let mut rng = Rng::new(seed);
    let (mut withdrawals, mut outages) = (Vec::new(), Vec::new());
    for number in 1..=count {
        let place = rng.index(3);
        let (cut_ms, began) = (os::clock::wall().unix_millis(), os::clock::now());
        hosts.cut(place, None);
        let host = &hosts.hosts[place];
        let own = host.net.address();
        let has_withdrawn = || {
            let answers = internet.dig(own, &format!("site.{DOMAIN} A"));
            (answers.len() == 2 && !answers.contains(&own.to_string()) && readiness(host) == 503).then_some(())
        };
        testkit::wait_until("the withdrawal", PATIENCE, has_withdrawn);
        withdrawals.push(os::clock::now().since(began));
        browser.await_success(os::clock::wall().unix_millis());
        let visits = browser.since(cut_ms);
        let (outage, error) = last_failure(&visits, |visit| visit.began);
        say(&format!(
            "{number} host {}: withdrawn after {:.1?}; the last failed visit began after {outage:.1?}: {error}",
            place + 1,
            withdrawals[number - 1]
        ));
        outages.push(outage);
        hosts.heal();
        await_live(&hosts.hosts[place], 3);
        testkit::wait_until("its return", PATIENCE, || (readiness(&hosts.hosts[place]) == 200).then_some(()));
        let _ = hosts.hosts[place].slipway(&["--app", "site", "scale", "web=3"]).ok();
    }
    format!(
        "{count} hosts cut off: withdrawn after: {}\nthe last failed visit began after: {}\n",
        spread(&withdrawals),
        spread(&outages)
    )
}
