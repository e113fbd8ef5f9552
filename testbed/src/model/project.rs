//! The model of a project: random edits of its file, mixed with rollbacks, deletions, promotions, previews and faults, on one host.
//!
//! After each move, every service is asked for its code, its variables and the marks in its data. All services must be at one revision or
//! a stated hold, no data may be left without consent, the generated secret must stay, and a preview must leave nothing behind.

mod file;
mod observe;
mod state;

use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use api::controller as endpoints;
use serde_json::json;
use stdx::Rng;

use self::file::{File, PROJECT};
use self::observe::Seen;
use self::state::{Outcome, State};
use super::step::Disturbance;
use super::visit::AnonymousClient;
use super::world::terminal;
use crate::cluster::Options;
use crate::scenario::previews::{self, Inventory};
use crate::shell::Output;
use crate::{App, Cluster, images, say};

/// The time in which a command must end, and its work too.
const LIMIT: Duration = Duration::from_secs(180);

/// The commands whose output a failure shows.
const SHOWN: usize = 4;

const LAYERS: [&str; 5] = ["run", "git", "static", "installer", "redis"];

/// Run a sequence of `length` moves for each seed. Returns the number of commands, and the seeds that broke a rule with their evidence.
///
/// # Panics
/// If the cluster does not come up, or keeps anything of the deleted projects and previews.
#[must_use]
pub fn run(seeds: Range<u64>, length: usize) -> (usize, Vec<String>) {
    let host = &Cluster::start(Options { layers: Some(&LAYERS), ..Options::default() });
    let page = [images::directory("www/cgi-bin"), images::file("www/cgi-bin/state", observe::PAGE)];
    images::import(host, "box:1", &[images::busybox(), page.into()], &json!({}));
    let key = host.path("home/.ssh/id_ed25519.pub");
    let _ = host.slipway(&["key", "add", key.to_str().unwrap(), "--role", "app-admin"]).ok();
    let inventory = Inventory::of(host);
    let (mut commands, mut failures, mut previews) = (0, Vec::new(), Vec::new());
    for seed in seeds {
        say(&format!("seed {seed}"));
        let mut team = Team::new(host, seed);
        if let Err(error) = team.play(length) {
            let failure = format!(
                "seed {seed}: {error:#}\nafter:\n{}",
                team.outputs[team.outputs.len().saturating_sub(SHOWN)..].join("\n")
            );
            say(&failure);
            failures.push(failure);
        }
        commands += team.outputs.len();
        previews.append(&mut team.preview_apps);
        clear(host);
    }
    inventory.wait_until_restored(host, &previews);
    (commands, failures)
}

/// Remove both environments, and purge them.
fn clear(host: &Cluster) {
    for project in [PROJECT.to_owned(), format!("{PROJECT}-staging")] {
        let _ = host.slipway(&["project", "down", "--volumes", "--yes", "--project-name", &project]);
    }
    // It is no project yet if the first deployment has failed.
    let _ = host.slipway(&["delete", PROJECT, "--yes"]);
    testkit::wait_until("an empty trash", LIMIT, || {
        let trash = host.controller().call(&endpoints::TRASH, &[], &()).ok()?;
        trash.iter().for_each(|entry| drop(host.slipway(&["trash", "purge", &entry.id, "--yes"])));
        trash.is_empty().then_some(())
    });
}

/// The people who work on the project, with their repository.
struct Team<'a> {
    host: &'a Cluster,
    repository: App<'a>,
    rng: Rng,
    /// The last number that was given to a name, to code or to data.
    mark: u32,
    /// The files that were deployed, oldest first. The last one is that of the repository.
    files: Vec<File>,
    state: State,
    /// The output of each command.
    outputs: Vec<String>,
    /// The ids of the apps that its previews have had.
    preview_apps: Vec<String>,
}

impl<'a> Team<'a> {
    fn new(host: &'a Cluster, seed: u64) -> Team<'a> {
        Team {
            host,
            repository: App::from_files(host, PROJECT, &[]),
            rng: Rng::new(seed),
            mark: 10,
            files: vec![File::first()],
            state: State::default(),
            outputs: Vec::new(),
            preview_apps: Vec::new(),
        }
    }

    fn play(&mut self, length: usize) -> Result<()> {
        self.succeed(&format!("slipway env set TONE=0 --app {PROJECT}"))?;
        self.commit(&File::first());
        self.apply("git push --force slipway main", self.state.after(&File::first()), Outcome::Success)?;
        for _ in 0..length {
            self.mark += 1;
            let (file, mark) = (self.files.last().unwrap().clone(), self.mark);
            let rng = &mut self.rng;
            match rng.below(24) {
                0..9 => {
                    let file = file.edited(mark, rng);
                    self.deploy(&file)?;
                }
                9..12 => {
                    let file = file.with_new_code(mark, rng);
                    self.deploy(&file)?;
                }
                12..14 => {
                    let file = if rng.chance(1, 2) { file.edited(mark, rng) } else { file }.with_failure(mark, rng);
                    self.deploy(&file)?;
                }
                14 => {
                    let earlier = self.files[self.files.len().saturating_sub(2 + rng.index(3))].clone();
                    self.deploy(&earlier)?;
                }
                15..18 => self.roll_back()?,
                18 => self.roll_back_service()?,
                19 => self.set_variable()?,
                20 | 21 => self.delete_and_undelete()?,
                22 => self.promote(&file)?,
                _ => self.preview(&file)?,
            }
        }
        Ok(())
    }

    fn run(&mut self, line: &str, disturbance: Disturbance) -> Output {
        say(&format!("{line}  # {disturbance:?}"));
        let (program, words) = line.split_once(' ').unwrap();
        let mut command = self.host.command(&if program == "git" { program.into() } else { self.host.binary() });
        command.args(words.split(' ')).current_dir(&self.repository.dir);
        let output = terminal::run(self.host, &AnonymousClient::default(), command, disturbance, LIMIT);
        self.outputs.push(output.to_string());
        output
    }

    fn succeed(&mut self, line: &str) -> Result<()> {
        ensure!(self.run(line, Disturbance::None).code == 0, "the command has failed");
        Ok(())
    }

    fn commit(&self, file: &File) {
        let entries = fs::read_dir(&self.repository.dir).unwrap().map(|entry| entry.unwrap().path());
        entries
            .filter(|path| path.is_dir() && !path.ends_with(".git"))
            .for_each(|path| fs::remove_dir_all(path).unwrap());
        let files = file.write();
        say(&format!("(the file has {:?})", file.wanted()));
        self.repository.change(&Vec::from_iter(files.iter().map(|(path, text)| (path.as_str(), text.as_str()))));
    }

    /// Wait until no work is in progress, and read the services and the latest revision.
    fn look(&mut self) -> Result<(BTreeMap<String, Seen>, u64)> {
        let mut pending = Vec::new();
        testkit::wait_for(LIMIT, || {
            pending = super::observe::pending(self.host).unwrap_or_else(|error| vec![error.to_string()]);
            (pending.is_empty() && self.host.controller().call(&endpoints::COMPOSE, &[PROJECT], &()).is_ok())
                .then_some(())
        })
        .with_context(|| format!("still pending: {pending:?}"))?;
        Ok((observe::services(self.host, PROJECT, &mut self.mark)?, observe::revision(self.host, PROJECT)?))
    }

    fn expect(&mut self, mut state: State) -> Result<()> {
        let (seen, revision) = self.look()?;
        state.check(&seen, revision, true)?;
        self.state = state;
        Ok(())
    }

    /// Run a command that leads to `after` as a whole, or changes nothing. Returns whether it has succeeded.
    fn apply(&mut self, line: &str, mut after: State, outcome: Outcome) -> Result<bool> {
        let disturbance = match self.rng.below(10) {
            _ if self.state.running.is_empty() => Disturbance::None,
            0 => Disturbance::Interrupt(50 + self.rng.below(2_500)),
            1 => Disturbance::KillController(self.rng.below(2_000)),
            _ => Disturbance::None,
        };
        let mut output = self.run(line, disturbance);
        if output.code != 0 && disturbance != Disturbance::None {
            let (seen, revision) = self.look()?;
            if let Err(error) = self.state.check(&seen, revision, true) {
                after.check(&seen, revision, false).with_context(|| format!("it has ended halfway: {error}"))?;
            }
            // A push of the same commit would have nothing to send.
            self.repository.change(&[]);
            output = self.run(line, Disturbance::None);
            // The interrupted request may have arrived only now, and have changed the project under a confirmed plan.
            if output.stderr.contains("(precondition_failed)") || output.stdout.contains("(precondition_failed)") {
                self.look()?;
                output = self.run(line, Disturbance::None);
            }
        }
        match (output.code, outcome) {
            (0, Outcome::Failure) => bail!("the command should have failed"),
            (0, _) => self.expect(after)?,
            (_, Outcome::Success) => bail!("the command has failed"),
            _ => self.expect(self.state.clone())?,
        }
        Ok(output.code == 0)
    }

    /// Deploy a file by a push or by a command. The team takes back an edit that is not deployed.
    fn deploy(&mut self, file: &File) -> Result<()> {
        self.commit(file);
        let (line, consents) = match self.rng.below(10) {
            0..3 => ("git push --force slipway main", false),
            3..6 => ("slipway project up --remove-orphans", false),
            6..9 => ("slipway project up --remove-orphans --start-empty", true),
            _ => ("slipway project up --remove-orphans --delete-data --yes", true),
        };
        let mut after = self.state.after(file);
        if line.contains("--delete-data") {
            after.delete_data();
        }
        if self.apply(line, after, self.state.outcome(file, consents))? {
            self.files.push(file.clone());
        }
        Ok(())
    }

    fn roll_back(&mut self) -> Result<()> {
        let mut earlier = self.state.revisions.iter().rev().take(2 + self.rng.index(3));
        let (number, (services, tone)) = earlier.next_back().unwrap();
        let outcome = if *number < self.state.whole_since { Outcome::Either } else { Outcome::Success };
        let after = State { tone: *tone, ..self.state.back_to(services.clone()) };
        self.apply(&format!("slipway rollback r{number} --app {PROJECT} --yes"), after, outcome).map(drop)
    }

    /// Only a service that has always had the same data is rolled back alone.
    fn roll_back_service(&mut self) -> Result<()> {
        let (app, now) = self.state.running.iter().nth(self.rng.index(self.state.running.len())).unwrap();
        let (app, now) = (app.clone(), now.clone());
        let past =
            Vec::from_iter(self.state.revisions.values().filter_map(|(services, _)| services.get(&app).cloned()));
        if past.iter().any(|then| then.data != now.data) {
            return Ok(());
        }
        let mut running = self.state.running.clone();
        if self.run(&format!("slipway rollback --app {app}"), Disturbance::None).code == 0 {
            let code = self.look()?.0.get(&app).context("it does not run")?.code;
            running
                .insert(app, past.into_iter().find(|then| then.code == code).context("it runs code of no revision")?);
        }
        self.expect(self.state.back_to(running))
    }

    fn set_variable(&mut self) -> Result<()> {
        let after = State { tone: self.mark, ..self.state.clone() };
        self.apply(&format!("slipway env set TONE={} --app {PROJECT}", self.mark), after, Outcome::Success).map(drop)
    }

    /// The deletion of an app whose volume is shared is refused.
    fn delete_and_undelete(&mut self) -> Result<()> {
        let all = self.host.controller().call(&endpoints::COMPOSE, &[PROJECT], &())?;
        let app = all.get(self.rng.index(all.len() + 1)).map_or(PROJECT.to_owned(), |status| status.app.to_string());
        // The trash may have an earlier app of that name.
        let id = self.host.controller().call(&endpoints::APP, &[&app], &())?.id;
        if self.run(&format!("slipway delete {app} --yes"), Disturbance::None).code == 0 {
            self.succeed(&format!("slipway undelete {id}"))?;
        }
        self.expect(self.state.clone())
    }

    /// A promotion removes no service and gives no consent, so it needs a project that has the file's services and data.
    fn promote(&mut self, file: &File) -> Result<()> {
        let file = file.with_new_code(self.mark, &mut self.rng);
        let shape = |services: file::Services| Vec::from_iter(services.into_iter().map(|(app, one)| (app, one.data)));
        if shape(file.wanted()) != shape(self.state.running.clone()) {
            return Ok(());
        }
        self.commit(&file);
        self.succeed("slipway project up --environment staging --remove-orphans --start-empty")?;
        self.expect(self.state.clone())?;
        self.apply("slipway project promote --environment staging --yes", self.state.after(&file), Outcome::Success)?;
        self.files.push(file);
        Ok(())
    }

    fn preview(&mut self, file: &File) -> Result<()> {
        let file = file.edited(self.mark, &mut self.rng);
        let inventory = Inventory::of(self.host);
        self.commit(&file);
        self.succeed("git push --force slipway main:try")?;
        self.preview_apps.extend(inventory.newer_apps(self.host));
        let name = previews::list(self.host, PROJECT).pop().context("it has no preview")?.name;
        let seen = observe::services(self.host, name.as_str(), &mut self.mark)?;
        let codes = BTreeMap::from_iter(seen.values().map(|one| (one.status.service.clone(), one.code)));
        ensure!(codes == file.codes(), "the preview runs {codes:?}");
        ensure!(
            seen.values().all(|one| Some(&one.key) != self.state.key.as_ref()),
            "the preview has the project's secret"
        );
        let line = if self.rng.chance(1, 2) { "git push slipway --delete try" } else { "slipway previews end try" };
        self.succeed(line)?;
        self.expect(self.state.clone())?;
        // The apps of its datastores go last.
        testkit::wait_for(LIMIT, || inventory.newer_apps(self.host).is_empty().then_some(()))
            .context("the preview has left apps")
    }
}
