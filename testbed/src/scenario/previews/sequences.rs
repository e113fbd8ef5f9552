//! Random sequences of pushes, force pushes, closes, reopens and stale webhooks against a real Gitea, while the controller and the
//! git receiver are killed.

use std::collections::BTreeMap;
use std::time::Duration;

use api::cell::{CLAIMS, STATUS};
use api::controller::{self as endpoints, Connection, HeadStatus};
use appspec::next_release::META_COMMIT;
use serde_json::json;
use stdx::Rng;

use super::forge::{self, Forge};
use super::{Inventory, LIMIT, list, store};
use crate::cluster::Options;
use crate::{Cluster, say};

const APP: &str = "site";
const BRANCHES: [&str; 3] = ["main", "one", "feature/two"];

/// A branch as the forge has it.
#[derive(Debug, Default)]
struct Line {
    /// Its pull request, and whether that is open.
    pull_request: Option<(u64, bool)>,
    /// Each commit that it has pointed to, with the page that it serves.
    tips: Vec<(String, String)>,
}

struct Run<'a> {
    cluster: &'a Cluster,
    forge: Forge,
    connection: Connection,
    rng: Rng,
    lines: BTreeMap<&'static str, Line>,
    /// The bodies of earlier deliveries.
    deliveries: Vec<Vec<u8>>,
    counts: BTreeMap<&'static str, u32>,
}

/// Runs the sequences. After each, the right commits must run; at the end, nothing of the previews may be left.
///
/// # Panics
/// At the first violation.
pub fn run(count: u32, seed: u64) {
    let mut cluster = super::cluster(Options::default());
    let forge = Forge::start(&cluster, &[("index.html", "first")]);
    let slipway = |args: &[&str]| cluster.slipway(&[&["--app", APP], args].concat()).ok();
    let _ = cluster.slipway(&["create", APP, "--no-remote"]).ok();
    slipway(&["resource", "add", "postgres"]);
    // A delivery is lost while the receiver is dead.
    let _ = forge
        .repo(
            &cluster,
            APP,
            &["connect", &format!("{}/owner/site.git", forge.url), "--forge=gitea", "--token", "--poll=20s"],
        )
        .ok();
    let connection = forge::connection(&cluster, APP);
    forge.add_webhook(&connection);
    let first = Line { pull_request: None, tips: vec![(forge.git(&["rev-parse", "HEAD"]), "first".to_owned())] };
    let lines = BTreeMap::from([("main", first)]);
    let mut run = Run {
        cluster: &cluster,
        forge,
        connection,
        rng: Rng::new(seed),
        lines,
        deliveries: Vec::new(),
        counts: BTreeMap::new(),
    };
    run.settle();
    slipway(&["volume", "create", "files"]);
    slipway(&["volume", "attach", "files", "web", "/data"]);
    slipway(&["previews", "on", "--fork"]);
    let inventory = Inventory::of(&cluster);
    let mut ids = Vec::new();
    for number in 1..=count {
        for _ in 0..3 + run.rng.below(4) {
            run.step();
            ids.extend(inventory.newer_apps(&cluster));
        }
        run.settle();
        ids.extend(inventory.newer_apps(&cluster));
        ids.sort();
        ids.dedup();
        if number % 20 == 0 {
            say(&format!("{number} sequences"));
        }
    }
    for (number, is_open) in
        run.lines.values_mut().filter_map(|line| line.pull_request.as_mut()).filter(|(_, is_open)| *is_open)
    {
        run.forge.set_open(*number, false);
        *is_open = false;
    }
    run.settle();
    inventory.wait_until_restored(&cluster, &ids);
    say(&format!(
        "{count} sequences with seed {seed}: {:?}; nothing is left of {} previews and datastores",
        run.counts,
        ids.len()
    ));
    drop(run);
    cluster.purge();
}

impl Run<'_> {
    fn step(&mut self) {
        let branch = BRANCHES[self.rng.index(BRANCHES.len())];
        let pushed = self.lines.get(branch).map_or(0, |line| line.tips.len());
        let name = match self.rng.below(20) {
            _ if pushed == 0 => self.push(branch, false),
            0..=4 => self.push(branch, false),
            5 | 6 => self.push(branch, true),
            7 | 8 => self.rewind(branch),
            9..=12 if branch != "main" => self.toggle(branch),
            9..=15 => self.redeliver(),
            16..=18 => self.kill(endpoints::SERVICE),
            _ => self.kill(api::receiver::SERVICE),
        };
        *self.counts.entry(name).or_default() += 1;
        os::clock::pause(Duration::from_millis(self.rng.below(3) * self.rng.below(400)));
    }

    fn note(&mut self, branch: &'static str, tip: (String, String)) {
        self.deliveries.push(json!({ "ref": format!("refs/heads/{branch}"), "after": tip.0 }).to_string().into_bytes());
        let line = self.lines.entry(branch).or_default();
        line.tips.push(tip);
        if branch != "main" && line.pull_request.is_none() {
            line.pull_request = Some((self.forge.open("owner", branch), true));
        }
    }

    /// A forced push replaces the last commit, unless that is the first of the branch.
    fn push(&mut self, branch: &'static str, is_forced: bool) -> &'static str {
        if let Some(line) = self.lines.get(branch).filter(|line| is_forced && line.tips.last() != line.tips.first()) {
            self.forge.git(&["checkout", "--quiet", "-B", branch, &format!("{}^", line.tips.last().unwrap().0)]);
        }
        let page = format!("{branch} {}", self.deliveries.len());
        let commit = self.forge.push(branch, &[("index.html", &page)]);
        self.note(branch, (commit, page));
        if is_forced { "force pushes" } else { "pushes" }
    }

    fn rewind(&mut self, branch: &'static str) -> &'static str {
        let tips = &self.lines[branch].tips;
        let tip = tips[tips.len().saturating_sub(2 + self.rng.index(2))].clone();
        self.forge.git(&["checkout", "--quiet", "-B", branch, &tip.0]);
        self.forge.git(&["push", "--quiet", "--force", "origin", branch]);
        self.note(branch, tip);
        "force pushes of older commits"
    }

    fn toggle(&mut self, branch: &str) -> &'static str {
        let (number, is_open) = self.lines.get_mut(branch).unwrap().pull_request.as_mut().unwrap();
        *is_open = !*is_open;
        self.forge.set_open(*number, *is_open);
        if *is_open { "reopens" } else { "closes" }
    }

    fn redeliver(&mut self) -> &'static str {
        let body = self.deliveries.get(self.rng.index(self.deliveries.len().max(1))).cloned().unwrap_or_default();
        let status = forge::deliver(self.cluster, &self.connection, &forge::signature(&self.connection, &body), &body);
        assert_ne!(status, 403, "a signed delivery was refused");
        "stale deliveries"
    }

    fn kill(&self, app: &str) -> &'static str {
        let store = store(self.cluster);
        let pid = testkit::wait_until("a process to kill", LIMIT, || {
            let claims = CLAIMS.select(&store, Some).unwrap();
            let is_victim =
                |job| claims.iter().any(|claim| claim.value.job == job && claim.value.spec.app_name.as_str() == app);
            STATUS
                .select(&store, Some)
                .unwrap()
                .into_iter()
                .find_map(|row| row.value.pid.filter(|_| is_victim(row.value.job)))
        });
        // It may have been killed a moment ago.
        let _ = self.cluster.inside("kill", &["-9", &pid.to_string()]);
        if app == endpoints::SERVICE { "kills of the controller" } else { "kills of the receiver" }
    }

    /// The first difference between the forge and the cluster.
    fn difference(&self) -> Option<String> {
        let state = forge::connection(self.cluster, APP).state;
        let previews = list(self.cluster, APP);
        self.lines.iter().find_map(|(branch, line)| {
            let (commit, page) = line.tips.last().unwrap();
            let preview = line
                .pull_request
                .and_then(|(number, _)| previews.iter().find(|one| one.preview.pull_request == Some(number)));
            let (head, app) = match line.pull_request {
                None => (state.branch.as_ref(), Some(APP)),
                Some((number, true)) => (state.pull_requests.get(&number), preview.map(|one| one.name.as_str())),
                Some((number, false)) => {
                    let is_closed =
                        state.pull_requests.get(&number).is_none_or(|head| head.status == HeadStatus::Closed);
                    return (preview.is_some() || !is_closed)
                        .then(|| format!("#{number} is closed: {preview:?} {state:?}"));
                }
            };
            let served = app.and_then(|app| self.cluster.get(app).ok()).map(|answer| answer.body);
            let is_deployed = head.is_some_and(|head| head.commit == *commit && head.status == HeadStatus::Deployed);
            (!is_deployed || served.as_ref() != Some(page))
                .then(|| format!("{branch} is {commit} ({page}), but serves {served:?}: {state:?}"))
        })
    }

    fn settle(&self) {
        let mut difference = None;
        testkit::wait_for(LIMIT, || {
            os::clock::pause(Duration::from_millis(100));
            difference = self.difference();
            difference.is_none().then_some(())
        });
        assert_eq!(difference, None, "after {:?}", self.counts);
        let previews = list(self.cluster, APP);
        for line in self.lines.values() {
            let is_own = |number| line.pull_request.is_some_and(|(own, _)| number == Some(own));
            let preview = previews.iter().find(|one| is_own(one.preview.pull_request)).map(|one| one.name.as_str());
            preview
                .or(line.pull_request.is_none().then_some(APP))
                .into_iter()
                .for_each(|app| self.check_order(app, line));
        }
    }

    /// The releases of an app must have the commits in the order in which the branch had them.
    fn check_order(&self, app: &str, line: &Line) {
        let releases =
            self.cluster.controller().patience(LIMIT).repeating().call(&endpoints::APP_RELEASES, &[app], &()).unwrap();
        let mut commits = Vec::from_iter(releases.iter().rev().filter_map(|release| release.meta.get(META_COMMIT)));
        commits.dedup();
        let mut tips = line.tips.iter();
        assert!(
            commits.iter().all(|commit| tips.any(|(tip, _)| tip == *commit)),
            "{app} had {commits:?}, its branch {:?}",
            line.tips
        );
    }
}
