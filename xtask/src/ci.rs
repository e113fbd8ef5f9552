//! `cargo xtask check`, `cargo xtask ci` and `cargo xtask test`.
//!
//! Most cluster tests wait for timers much of the time. `ci` therefore starts them as soon as they are built, and compiles the
//! unit tests and runs the lints beside them, at the lowest priority.

pub(crate) mod cache;
mod execute;
mod lint;
mod plan;
mod pool;
mod suite;

use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};

use anyhow::{Context, Result, bail, ensure};

use execute::{Passed, conclude};
use plan::{CODES_TEST, Durations, LAYERS_TEST, SHARES, Slow};
use suite::TestBinary;

type Job = plan::Job<Arc<TestBinary>>;
type Listing = plan::Listing<Arc<TestBinary>>;

const CLIPPY: &[&str] = &["clippy", "--workspace", "--all-targets", "--quiet", "--", "-D", "warnings"];

/// Format, tidy, lints, and every test that needs neither root nor network.
pub(crate) fn check() -> Result<()> {
    check_sources()?;
    crate::cargo(CLIPPY, &[])?;
    let binaries = suite::build(crate::plain_cargo(), suite::ALL_TESTS)?;
    let results = pool::run(&pool::queue(binaries), |binary| binary.run_unprivileged());
    conclude(results.into_iter().filter_map(Result::err).collect())
}

/// The checks that compile nothing.
fn check_sources() -> Result<()> {
    crate::cargo(&["fmt", "--all", "--", "--check"], &[])?;
    crate::tidy::run()?;
    lint::run()
}

/// All checks, all usual tests and a share of the slow ones; none may be skipped. `--all` adds the other slow tests and the API docs.
pub(crate) fn run(args: &[String]) -> Result<()> {
    let slow = match args {
        [] => Slow::of_commit(&head()),
        [all] if all == "--all" => Slow::All,
        _ => bail!("usage: cargo xtask ci [--all]"),
    };
    if !is_ci() {
        // Every step and every test reads the variable, and a process cannot safely set its own.
        let status = Command::new(std::env::current_exe()?).arg("ci").args(args).env("CI", "true").status()?;
        return if status.success() { Ok(()) } else { bail!("ci failed") };
    }
    let _layers = cache::claim_layers()?;
    let listings = std::thread::scope(|scope| {
        let checked = scope.spawn(check_sources);
        let built = suite::build(crate::plain_cargo(), suite::INTEGRATION_TESTS);
        checked.join().expect("the checks do not panic")?;
        list(&built?)
    })?;
    let clusters = listings.iter().find(|listing| listing.has_cluster_tests).context("the test bed has tests")?;
    // Tidy reads the tests' files, and cannot tell whether they are compiled.
    for test in crate::tidy::promises::tests() {
        ensure!(clusters.usual.contains(&test), "{test} proves a promise, but is not among the usual cluster tests");
    }
    let _ = std::fs::remove_file(clusters.binary.record("codes"));
    let mut tally = Tally { durations: Durations::recorded(), ..Tally::default() };
    let (sender, queue) = channel();
    enqueue(&listings, slow, &sender);
    std::thread::scope(|scope| {
        let background = scope.spawn(|| beside_tests(&listings, slow, sender));
        tally.run(&pool::queue([clusters.job(LAYERS_TEST)]));
        tally.run(&queue);
        tally.failures.extend(background.join().expect("the background build does not panic").err());
    });
    // Only slow tests provoke some of the codes, and a test that failed may not have come as far as its own.
    if slow == Slow::All && tally.failures.is_empty() {
        tally.run(&pool::queue([clusters.job(CODES_TEST)]));
    }
    std::fs::write(clusters.binary.record("durations"), tally.durations.to_string()).context("record the durations")?;
    tally.conclude()
}

/// Build the unit tests and add them to the queue, then run the checks that need a compiler.
fn beside_tests(queued: &[Listing], slow: Slow, sender: Sender<Job>) -> Result<()> {
    let mut binaries = suite::build(crate::yielding_cargo(), suite::ALL_TESTS)?;
    binaries.retain(|binary| queued.iter().all(|listing| listing.label != binary.label));
    enqueue(&list(&binaries)?, slow, &sender);
    drop(sender);
    crate::run_cargo(crate::yielding_cargo(), CLIPPY, &[])?;
    eprintln!("clippy found nothing");
    if slow == Slow::All {
        let warnings = [("RUSTDOCFLAGS", "-D warnings")];
        crate::run_cargo(
            crate::yielding_cargo(),
            &["doc", "--workspace", "--no-deps", "--quiet", "--keep-going"],
            &warnings,
        )?;
        crate::run_cargo(crate::yielding_cargo(), &["test", "--workspace", "--doc", "--quiet"], &[])?;
    }
    Ok(())
}

/// `cargo xtask test WORD...`: the cluster tests, slow or not, whose names have one of the words.
pub(crate) fn test(words: &[String]) -> Result<()> {
    ensure!(!words.is_empty(), "usage: cargo xtask test WORD...");
    let _layers = cache::claim_layers()?;
    let mut listings = list(&suite::build(crate::plain_cargo(), suite::CLUSTER_TESTS)?)?;
    for listing in &mut listings {
        for tests in [&mut listing.usual, &mut listing.slow] {
            tests.retain(|test| words.iter().any(|word| test.contains(word)));
        }
    }
    let mut jobs = plan::jobs(&listings, &Durations::recorded(), Slow::All);
    // The two tests that have no place in a plan.
    for listing in &listings {
        let tests = listing.usual.iter().chain(&listing.slow).map(String::as_str);
        jobs.extend(tests.filter(|test| [LAYERS_TEST, CODES_TEST].contains(test)).map(|test| listing.job(test)));
    }
    ensure!(!jobs.is_empty(), "no cluster test has {} in its name", words.join(" or "));
    eprintln!("Running {} cluster tests", jobs.iter().map(|job| job.tests.len()).sum::<usize>());
    let mut tally = Tally::default();
    tally.run(&pool::queue(jobs));
    tally.conclude()
}

fn list(binaries: &[Arc<TestBinary>]) -> Result<Vec<Listing>> {
    binaries.iter().map(TestBinary::list).collect()
}

fn enqueue(listings: &[Listing], slow: Slow, sender: &Sender<Job>) {
    for job in plan::jobs(listings, &Durations::recorded(), slow) {
        if let (Slow::Share(share), true) = (slow, job.is_slow) {
            eprintln!("Slow test of this commit's share, {} of {SHARES}: {}", share + 1, job.label);
        }
        sender.send(job).expect("the queue outlives its senders");
    }
}

/// The id of the commit that is checked out; empty without a repository.
fn head() -> String {
    let output = Command::new("git").args(["rev-parse", "HEAD"]).output();
    output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default()
}

/// The results of a run so far.
#[derive(Default)]
struct Tally {
    passed: usize,
    failures: Vec<anyhow::Error>,
    durations: Durations,
}

impl Tally {
    fn run(&mut self, queue: &Receiver<Job>) {
        for (result, label) in pool::run(queue, |job| (suite::run(&job), job.label)) {
            match result {
                Ok(Passed { tests, took }) => {
                    self.passed += tests;
                    self.durations.set(&label, took.as_secs());
                }
                Err(error) => self.failures.push(error),
            }
        }
    }

    fn conclude(self) -> Result<()> {
        eprintln!("{} passed, {} failed", self.passed, self.failures.len());
        conclude(self.failures)
    }
}

/// Whether a missing tool is a failure.
fn is_ci() -> bool {
    std::env::var("CI").is_ok_and(|value| value == "true")
}

/// Run `cargo build`; gives its messages about the executables.
fn build(mut cargo: Command, options: &[&str]) -> Result<Vec<serde_json::Value>> {
    let output = cargo
        .args(["build", "--message-format=json-render-diagnostics"])
        .args(options)
        .stderr(Stdio::inherit())
        .output()
        .context("start cargo build")?;
    if !output.status.success() {
        bail!("cargo build failed");
    }
    let text = String::from_utf8_lossy(&output.stdout);
    let messages = text.lines().filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
    Ok(messages.filter(|message| message["executable"].is_string()).collect())
}

fn slipway_binary(messages: &[serde_json::Value]) -> Result<String> {
    let mut paths = messages.iter().rev().filter_map(|message| message["executable"].as_str());
    paths.find(|path| path.ends_with("/slipway")).map(str::to_owned).context("cargo names the binary that it built")
}

/// Build the binary; gives where it is.
pub(crate) fn build_binary(options: &[&str]) -> Result<String> {
    build_binary_with(crate::plain_cargo(), options)
}

/// The same with a cargo that is set up for another architecture.
pub(crate) fn build_binary_with(cargo: Command, options: &[&str]) -> Result<String> {
    slipway_binary(&build(cargo, options)?)
}
