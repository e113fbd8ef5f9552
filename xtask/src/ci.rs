//! `cargo xtask check`, `cargo xtask ci` and `cargo xtask test`.
//!
//! `table` says which tests the gate runs, and `plan` makes jobs of them. All compilers have ended before the first test starts,
//! because a cluster loses its leases when it gets no processor for three seconds.

pub(crate) mod cache;
mod compile;
mod cpu;
mod execute;
mod journal;
mod lint;
mod plan;
mod pool;
mod suite;
pub(crate) mod table;
mod tally;

use std::process::Command;
use std::sync::Arc;

use anyhow::{Context, Result, anyhow, bail, ensure};

use journal::Journal;
use plan::{Part, Stage};
use suite::TestBinary;
use table::{CLUSTER, Table, Tier};
use tally::Tally;

type Job = plan::Job<Arc<TestBinary>>;
type Listing = plan::Listing<Arc<TestBinary>>;

/// The targets of a build. Each is built with the features of the whole workspace and its tests, so that no crate is built twice.
const CLUSTER_TESTS: &[&str] =
    &["--workspace", "--bin=slipway", "--bin=slipway-client", "--bin=xtask", "--test=cluster"];
const ALL_TESTS: &[&str] = &["--workspace", "--locked", "--bins", "--tests"];

/// A check that is not a test: its label, its tier, and the function that runs it.
type Check = (&'static str, Tier, fn() -> Result<()>);

const CHECKS: &[Check] = &[
    ("format", Tier::Gate, || crate::cargo(&["fmt", "--all", "--", "--check"], &[])),
    ("tidy", Tier::Gate, crate::tidy::run),
    ("linters", Tier::Gate, lint::scripts),
    ("mypy", Tier::Gate, lint::python_types),
    ("benchmark peers", Tier::All, lint::peers),
    ("workflows", Tier::All, lint::workflows),
    ("dependencies", Tier::All, lint::dependencies),
    ("clippy on all targets", Tier::All, || {
        crate::cargo(&["clippy", "--workspace", "--all-targets", "--quiet", "--", "-D", "warnings"], &[])
    }),
    ("rustdoc", Tier::All, || {
        let warnings = [("RUSTDOCFLAGS", "-D warnings")];
        crate::cargo(&["doc", "--workspace", "--no-deps", "--quiet", "--keep-going"], &warnings)
    }),
    ("doctests", Tier::All, || crate::cargo(&["test", "--workspace", "--doc", "--quiet"], &[])),
    ("size of the client", Tier::All, lint::client_size),
];

/// The checks of the gate, and those of its tests that need neither root nor network.
pub(crate) fn check() -> Result<()> {
    let mut tally = Tally::default();
    run_checks(&mut tally, &Vec::from_iter(CHECKS.iter().filter(|(_, tier, _)| *tier == Tier::Gate)));
    let listings = build_and_lint(&mut tally)?;
    tally.end_phase("compile with clippy");
    let mut jobs = plan::jobs(&listings, &Table::read()?);
    jobs.retain(|job| job.row.tier == Tier::Gate && job.row.binary != CLUSTER);
    tally.run("the crates' tests", &jobs, suite::run_unprivileged);
    tally.conclude(&listings[0].binary.record("times"))
}

/// Build and list all tests. A warning fails the run, but does not stop it.
fn build_and_lint(tally: &mut Tally) -> Result<Vec<Listing>> {
    let built = compile::build_and_lint(ALL_TESTS)?;
    if !built.warnings.is_empty() {
        tally.failures.push(anyhow!("clippy and rustc:\n{}", String::from_iter(built.warnings.iter().cloned())));
    }
    suite::list(&built)
}

/// The options of `cargo xtask ci`.
#[derive(Debug)]
struct Options {
    tier: Tier,
    part: Part,
    resumes: bool,
    records: bool,
    only_builds: bool,
}

impl Options {
    fn parse(args: &[String]) -> Result<Options> {
        let mut options =
            Options { tier: Tier::Gate, part: Part::WHOLE, resumes: false, records: false, only_builds: false };
        let mut args = args.iter();
        while let Some(arg) = args.next() {
            match arg.as_str() {
                "--all" => options.tier = Tier::All,
                "--part" => options.part = Part::parse(args.next().context("--part takes a part such as 2/4")?)?,
                "--resume" => options.resumes = true,
                "--record" => options.records = true,
                "--no-run" => options.only_builds = true,
                _ => bail!("usage: script/test [--all] [--part N/M] [--resume] [--record]"),
            }
        }
        Ok(options)
    }
}

/// The gate, or with `--all` every check and test. None may be skipped, and none is tried twice.
pub(crate) fn run(args: &[String]) -> Result<()> {
    let options = Options::parse(args)?;
    if options.only_builds {
        return compile::build_and_lint(ALL_TESTS).map(drop);
    }
    if !is_ci() {
        // Every step and every test reads the variable, and a process cannot safely set its own.
        let status = Command::new(std::env::current_exe()?).arg("ci").args(args).env("CI", "true").status()?;
        return if status.success() { Ok(()) } else { bail!("ci failed") };
    }
    let _layers = cache::claim_layers()?;
    let mut tally = Tally::new(options.records);
    let listings = build_and_lint(&mut tally)?;
    let records = &listings[0].binary;
    let mut table = Table::read()?;
    let mut jobs = plan::jobs(&listings, &table);
    if options.records {
        table.rows = jobs.iter().map(|job| job.row.clone()).collect();
    } else {
        tally.failures.extend(plan::faults(&jobs, &table).into_iter().map(anyhow::Error::msg));
    }
    let journal = open_journal(records, &table, &options)?;
    jobs.retain(|job| job.row.tier <= options.tier);
    let before_codes = jobs.iter().filter(|job| job.row.stage() != Stage::Codes);
    let before_codes = Vec::from_iter(before_codes.map(|job| job.row.label()));
    options.part.select(&mut jobs);
    let mut checks = Vec::from_iter(CHECKS);
    checks.retain(|(_, tier, _)| *tier <= options.tier && options.part.is_first());
    if options.resumes {
        let planned = jobs.len() + checks.len();
        // The cache of layers may have been emptied since.
        jobs.retain(|job| job.row.fills_cache() || !journal.has(&job.row.label()));
        checks.retain(|(label, _, _)| !journal.has(label));
        eprintln!("{} jobs and checks have passed on these sources", planned - jobs.len() - checks.len());
    }
    tally.journal = Some(journal);
    tally.end_phase("install, and compile with clippy");
    run_checks(&mut tally, &checks);

    let mut take = |stage| Vec::from_iter(jobs.extract_if(.., |job| job.row.stage() == stage));
    tally.run("the crates' tests and the stack layers", &take(Stage::Crates), suite::run);
    tally.run("the other stack layers", &take(Stage::Layers), suite::run);
    tally.run("the cluster tests", &take(Stage::Clusters), suite::run);
    // A test that failed, or belongs to another part, has not recorded its codes.
    if before_codes.iter().all(|label| tally.has_passed(label)) {
        tally.run("the check of error codes", &take(Stage::Codes), suite::run);
    } else if options.tier == Tier::All {
        eprintln!("The error codes are checked when all other jobs have passed in this checkout");
    }
    if options.records {
        tally.record(table)?;
    }
    tally.conclude(&records.record("times"))
}

/// The journal that this run continues, or an empty one. The recorded error codes go with it.
fn open_journal(records: &TestBinary, table: &Table, options: &Options) -> Result<Journal> {
    let mut journal = Journal::open(&records.record("passed"), &journal::sources(table)?);
    if !options.resumes && options.part == Part::WHOLE {
        journal.clear()?;
    }
    if journal.is_empty() {
        let _ = std::fs::remove_file(records.record("codes"));
    }
    Ok(journal)
}

/// Run checks as one phase, one on each core.
fn run_checks(tally: &mut Tally, checks: &[&Check]) {
    eprintln!("-----> Running the checks");
    let finish = |(label, _, _): &&Check, result: Result<()>| {
        eprintln!("{label}: {}", if result.is_ok() { "passed" } else { "FAILED" });
        tally.note(label, result.context(*label));
    };
    pool::run(checks, pool::cores(), |_| 1.0, |(_, _, check)| check(), finish);
    tally.end_phase("the checks");
}

/// `cargo xtask test [--crates] [--record] WORD...`: the tests of either tier whose names have one of the words.
pub(crate) fn test(args: &[String]) -> Result<()> {
    let (flags, words): (Vec<&str>, Vec<&str>) = args.iter().map(String::as_str).partition(|arg| arg.starts_with("--"));
    let are_known = flags.iter().all(|flag| ["--crates", "--record"].contains(flag));
    ensure!(are_known && !words.is_empty(), "usage: cargo xtask test [--crates] [--record] WORD...");
    let (of_crates, records) = (flags.contains(&"--crates"), flags.contains(&"--record"));
    let _layers = cache::claim_layers()?;
    let mut listings =
        suite::list(&compile::build(crate::plain_cargo(), if of_crates { ALL_TESTS } else { CLUSTER_TESTS })?)?;
    listings.retain(|listing| (listing.label != CLUSTER) == of_crates);
    let table = Table::read()?;
    let mut jobs = plan::jobs(&listings, &table);
    for job in &mut jobs {
        let binary = if of_crates { job.row.binary.as_str() } else { "" };
        let is_named = |test: &String| words.iter().any(|word| format!("{binary} {test}").contains(word));
        // A row's figures are those of all its tests.
        if !records || !job.tests.iter().any(is_named) {
            job.tests.retain(is_named);
        }
    }
    jobs.retain(|job| !job.tests.is_empty());
    ensure!(
        !jobs.is_empty(),
        "no test has {} in its name; only `--crates` finds the crates' tests",
        words.join(" or ")
    );
    let mut tally = Tally::new(records);
    tally.end_phase("compile");
    tally.run("the tests", &jobs, suite::run);
    if records {
        tally.record(table)?;
    }
    tally.conclude(&listings[0].binary.record("times"))
}

/// Whether a missing tool is a failure.
fn is_ci() -> bool {
    std::env::var("CI").is_ok_and(|value| value == "true")
}

/// Build the binary; gives where it is.
pub(crate) fn build_binary(options: &[&str]) -> Result<String> {
    build_binary_with(crate::plain_cargo(), options)
}

/// The same with a cargo that is set up for another architecture.
pub(crate) fn build_binary_with(cargo: Command, options: &[&str]) -> Result<String> {
    Ok(compile::build(cargo, options)?.slipway()?.to_owned())
}
