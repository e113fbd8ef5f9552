//! Lists the tests of the workspace's test binaries, and runs jobs of them.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use anyhow::{Context, Result, anyhow, ensure};

use super::compile::Built;
use super::cpu::Meter;
use super::execute::{Outcome, PROGRESS_TIMEOUT, execute};
use super::{Job, Listing};

/// A test binary.
#[derive(Debug)]
pub(super) struct TestBinary {
    path: PathBuf,
    /// The directory of its package, where cargo would run it.
    directory: PathBuf,
    package: String,
    /// Package and target.
    label: String,
    /// The binary under test.
    slipway: PathBuf,
}

/// The test binaries of a build, with their tests.
pub(super) fn list(built: &Built) -> Result<Vec<Listing>> {
    let slipway = Path::new(built.slipway()?);
    let binaries = built.tests().map(|message| TestBinary::read(message, slipway).map(Arc::new));
    let mut binaries = binaries.collect::<Option<Vec<_>>>().context("read cargo's messages")?;
    ensure!(!binaries.is_empty(), "cargo built no tests");
    binaries.sort_by(|one, other| (&one.label, &one.path).cmp(&(&other.label, &other.path)));
    binaries.dedup_by(|one, other| one.path == other.path);
    binaries.iter().map(TestBinary::list).collect()
}

impl TestBinary {
    fn read(message: &serde_json::Value, slipway: &Path) -> Option<TestBinary> {
        let directory = Path::new(message["manifest_path"].as_str()?).parent()?.to_owned();
        // `path+file:///DIRECTORY#NAME@VERSION`, without `NAME@` where that is the directory's.
        let named = message["package_id"].as_str()?.rsplit_once('#')?.1.split_once('@');
        let package = named.map(|(name, _)| name).or(directory.file_name()?.to_str())?.to_owned();
        let kind = message["target"]["kind"][0].as_str()?;
        let target = if kind == "lib" { kind } else { message["target"]["name"].as_str()? };
        Some(TestBinary {
            path: message["executable"].as_str()?.into(),
            label: format!("{package} {target}"),
            directory,
            package,
            slipway: slipway.to_owned(),
        })
    }

    /// A file beside the binary under test, for what a run records.
    pub(super) fn record(&self, name: &str) -> PathBuf {
        self.slipway.with_file_name(format!("test-{name}.txt"))
    }

    /// Its tests.
    fn list(self: &Arc<Self>) -> Result<Listing> {
        let list = |options: &[&str]| -> Result<Vec<String>> {
            let output = self.command(None).args(["--list", "--format=terse"]).args(options).output()?;
            ensure!(output.status.success(), "{}: cannot list its tests", self.label);
            let text = String::from_utf8(output.stdout)?;
            Ok(text.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect())
        };
        let label = self.label.clone();
        Ok(Listing { binary: Arc::clone(self), label, tests: list(&[])?, ignored: list(&["--ignored"])? })
    }

    /// Its command, which inherits the runner's environment.
    fn command(&self, meter: Option<&Meter>) -> Command {
        let mut command = meter.map_or_else(|| Command::new(&self.path), |meter| meter.command(&self.path));
        command
            .current_dir(&self.directory)
            .env("CARGO_MANIFEST_DIR", &self.directory)
            .env("CARGO_PKG_NAME", &self.package)
            .env("SLIPWAY_BIN", &self.slipway)
            // With `RUST_BACKTRACE` set, every command that fails would take ten times as long.
            .env("RUST_LIB_BACKTRACE", "0")
            .env("SLIPWAY_TEST_CODES", self.record("codes"))
            // `cargo xtask` would start a compiler beside the tests.
            .env("SLIPWAY_XTASK", self.slipway.with_file_name("xtask"));
        command
    }
}

/// Run exactly the tests of a job.
pub(super) fn run(job: &Job) -> Outcome {
    run_with(job, &[])
}

/// The same, but the tests that need root return at once.
pub(super) fn run_unprivileged(job: &Job) -> Outcome {
    run_with(job, &[("SLIPWAY_TEST_UNPRIVILEGED", "1")])
}

fn run_with(job: &Job, env: &[(&str, &str)]) -> Outcome {
    let meter = Meter::create();
    let mut command = job.binary.command(meter.as_ref());
    // With one thread, a job's share does not depend on the number of cores, and each test has its own CPU time.
    let mut threads = "--test-threads=1";
    // With delayed watches, the controller's tests do little but wait, which would take two hours in a row.
    if job.row.binary == "controller it" && std::env::var_os("SLIPWAY_TEST_WATCH_DELAY_MS").is_some() {
        threads = "--test-threads=8";
    }
    command.args(["--exact", "--include-ignored", threads]).args(&job.tests).envs(env.iter().copied());
    let label = job.row.label();
    let mut outcome = execute(&label, &mut command, meter, PROGRESS_TIMEOUT);
    if outcome.result.is_ok() && outcome.passed != job.tests.len() {
        outcome.result = Err(anyhow!("{label}: {} of these tests ran: {:?}", outcome.passed, job.tests));
    }
    outcome
}
