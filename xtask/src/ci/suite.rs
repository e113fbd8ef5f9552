//! Builds the workspace's test binaries, lists their tests, and runs jobs of them.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};

use super::execute::{PROGRESS_TIMEOUT, Passed, execute};
use super::plan::{Job, Listing};

/// The only tests of the test bed that need no cluster.
const WITHOUT_CLUSTER: &str = "services::services_";

/// The targets of the stages of a build. Each is built with the features of the whole workspace and its tests, so that no crate is
/// built twice.
pub(super) const CLUSTER_TESTS: &[&str] = &["--bin=slipway", "--bin=slipway-client", "--test=cluster"];
pub(super) const INTEGRATION_TESTS: &[&str] = &["--bins", "--test=*"];
pub(super) const ALL_TESTS: &[&str] = &["--all-targets"];

/// A test binary.
#[derive(Debug)]
pub(super) struct TestBinary {
    path: PathBuf,
    /// The directory of its package, where cargo would run it.
    directory: PathBuf,
    package: String,
    /// Package and target.
    pub(super) label: String,
    has_cluster_tests: bool,
    /// The binary under test.
    slipway: PathBuf,
}

/// Build targets with this cargo command, and return the test binaries among them.
pub(super) fn build(cargo: Command, targets: &[&str]) -> Result<Vec<Arc<TestBinary>>> {
    let messages = super::build(cargo, &[&["--workspace"], targets].concat())?;
    let slipway = PathBuf::from(super::slipway_binary(&messages)?);
    let tests = messages.iter().filter(|message| message["profile"]["test"] == true);
    let binaries = tests.map(|message| TestBinary::read(message, &slipway).map(Arc::new));
    let mut binaries = binaries.collect::<Option<Vec<_>>>().context("read cargo's messages")?;
    binaries.sort_by(|one, other| (&one.label, &one.path).cmp(&(&other.label, &other.path)));
    binaries.dedup_by(|one, other| one.path == other.path);
    Ok(binaries)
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
            has_cluster_tests: package == "testbed" && kind == "test",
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
    pub(super) fn list(self: &Arc<Self>) -> Result<Listing<Arc<TestBinary>>> {
        let list = |options: &[&str]| -> Result<BTreeSet<String>> {
            let output = self.command().args(["--list", "--format=terse"]).args(options).output()?;
            ensure!(output.status.success(), "{}: cannot list its tests", self.label);
            let text = String::from_utf8(output.stdout)?;
            Ok(text.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect())
        };
        let slow = list(&["--ignored"])?;
        Ok(Listing {
            binary: Arc::clone(self),
            label: self.label.clone(),
            has_cluster_tests: self.has_cluster_tests,
            usual: list(&[])?.difference(&slow).cloned().collect(),
            slow: slow.into_iter().collect(),
        })
    }

    /// Run the tests that need neither root nor network.
    pub(super) fn run_unprivileged(&self) -> Result<Passed> {
        let mut command = self.command();
        command.env("SLIPWAY_TEST_UNPRIVILEGED", "1").args(self.has_cluster_tests.then_some(WITHOUT_CLUSTER));
        execute(&self.label, &mut command, PROGRESS_TIMEOUT)
    }

    fn command(&self) -> Command {
        let mut command = Command::new(&self.path);
        command
            .current_dir(&self.directory)
            .env("CARGO_MANIFEST_DIR", &self.directory)
            .env("CARGO_PKG_NAME", &self.package)
            .env("SLIPWAY_BIN", &self.slipway)
            // With `RUST_BACKTRACE` set, every command that fails would take ten times as long.
            .env("RUST_LIB_BACKTRACE", "0")
            .env("SLIPWAY_TEST_CODES", self.record("codes"))
            // `cargo xtask` would wait for the build that runs beside the tests.
            .env("SLIPWAY_XTASK", self.slipway.with_file_name("xtask"));
        command
    }
}

/// Run exactly the tests of a job.
pub(super) fn run(job: &Job<Arc<TestBinary>>) -> Result<Passed> {
    let mut command = job.binary.command();
    command.args(["--exact", "--include-ignored"]).args(&job.tests);
    // Tests that share a cluster take turns.
    command.args(job.binary.has_cluster_tests.then_some("--test-threads=1"));
    let passed = execute(&job.label, &mut command, PROGRESS_TIMEOUT)?;
    ensure!(passed.tests == job.tests.len(), "{}: {} of these tests ran: {:?}", job.label, passed.tests, job.tests);
    Ok(passed)
}
