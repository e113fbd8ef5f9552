//! Groups tests into jobs by the table, and decides each job's stage, part and share of the processors.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};

use super::table::{self, CLUSTER, Row, Table, Tier};

/// The test that fills the cache with the stack layers of the gate.
const GATE_LAYERS_TEST: &str = "stack_layers_of_the_gate_are_built_and_cached";

/// The test that adds the layers which only tests outside the gate share.
const OTHER_LAYERS_TEST: &str = "stack_layers_of_other_tests_are_built_and_cached";

/// The test that reads the error codes which all others recorded.
const CODES_TEST: &str = "explained::every_code_is_provoked_by_a_test";

/// The binary whose root tests build apps on the cached layers.
const BUILDS: &str = "buildpack-runner it";

/// The assumed duration of a job that has no recorded one.
const UNKNOWN_SECONDS: f64 = 60.0;

/// The assumed share of a job that has no recorded one, in cores.
const UNKNOWN_SHARE: f64 = 0.66;

/// The least share of a job, in cores. It limits the number of jobs that run at once.
const SHARE_MIN: f64 = 0.33;

/// The same for a job with a cluster, which needs a core at once when a lease is due.
const CLUSTER_SHARE_MIN: f64 = 0.5;

/// The share above which a cluster test starts before the others, in cores.
const WIDE_SHARE: f64 = 0.75;

/// The groups of jobs, in their order. One ends before the next begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// The crates' tests, beside the gate's stack layers.
    Crates,
    /// The other stack layers.
    Layers,
    /// Clusters, and builds of apps.
    Clusters,
    /// The check of error codes.
    Codes,
}

/// The tests of one binary.
#[derive(Debug)]
pub(super) struct Listing<B> {
    pub(super) binary: B,
    pub(super) label: String,
    pub(super) tests: Vec<String>,
    /// Those of them that are marked `#[ignore]`.
    pub(super) ignored: Vec<String>,
}

/// Tests that run in one process, one after the other.
#[derive(Debug)]
pub(super) struct Job<B> {
    pub(super) binary: B,
    pub(super) row: Row,
    pub(super) tests: Vec<String>,
}

impl Row {
    pub(super) fn stage(&self) -> Stage {
        match (self.binary.as_str(), self.pattern.as_str()) {
            (CLUSTER, GATE_LAYERS_TEST) => Stage::Crates,
            (CLUSTER, OTHER_LAYERS_TEST) => Stage::Layers,
            (CLUSTER, CODES_TEST) => Stage::Codes,
            (CLUSTER, _) => Stage::Clusters,
            (BUILDS, pattern) if pattern.contains("::root_") => Stage::Clusters,
            _ => Stage::Crates,
        }
    }

    /// Whether it fills the cache of layers. That takes minutes or seconds, depending on what the cache has.
    pub(crate) fn fills_cache(&self) -> bool {
        self.binary == CLUSTER && [GATE_LAYERS_TEST, OTHER_LAYERS_TEST].contains(&self.pattern.as_str())
    }

    /// The cores that are reserved for it while it runs.
    pub(super) fn share(&self) -> f64 {
        if self.fills_cache() {
            return 1.0;
        }
        let (Some(cpu), Some(elapsed)) = (self.cpu_seconds, self.elapsed_seconds) else { return UNKNOWN_SHARE };
        let least = if self.binary == CLUSTER { CLUSTER_SHARE_MIN } else { SHARE_MIN };
        (cpu / elapsed.max(1.0)).max(least)
    }

    /// Whether it is a cluster test that never fits in the place of an ordinary one. Unless it starts first, it runs alone at the end.
    fn is_wide(&self) -> bool {
        self.stage() == Stage::Clusters && self.share() > WIDE_SHARE
    }

    fn seconds(&self) -> f64 {
        self.elapsed_seconds.unwrap_or(UNKNOWN_SECONDS)
    }
}

/// The row of a test, or a new one if the table has no place for it.
fn row_of<B>(listing: &Listing<B>, test: &String, table: &Table) -> Row {
    let is_ignored = listing.ignored.contains(test);
    match table.row_of(&listing.label, test) {
        Some(row) if row.tier == Tier::All || !is_ignored => row.clone(),
        None if listing.label != CLUSTER && !is_ignored => Row::new(Tier::Gate, &listing.label, "*"),
        _ => Row::new(Tier::All, &listing.label, test),
    }
}

/// The jobs that have every test once. The longest is first, so that none starts when the others are about to end.
pub(super) fn jobs<B: Clone>(listings: &[Listing<B>], table: &Table) -> Vec<Job<B>> {
    let mut jobs = BTreeMap::new();
    for listing in listings {
        for test in &listing.tests {
            let row = row_of(listing, test, table);
            let new = Job { binary: listing.binary.clone(), row, tests: Vec::new() };
            jobs.entry(new.row.label()).or_insert(new).tests.push(test.clone());
        }
    }
    let mut jobs = Vec::from_iter(jobs.into_values());
    jobs.sort_by(|one, other| other.row.seconds().total_cmp(&one.row.seconds()));
    jobs.sort_by_key(|job| (!job.row.fills_cache(), !job.row.is_wide()));
    jobs
}

/// The differences between the table and the jobs of all tests.
pub(super) fn faults<B>(jobs: &[Job<B>], table: &Table) -> Vec<String> {
    let mut faults = Vec::new();
    for row in table.rows.iter().filter(|row| jobs.iter().all(|job| job.row != **row)) {
        faults.push(format!("{}: the row {} has no tests, or only ignored ones in the gate", table::PATH, row.label()));
    }
    for job in jobs.iter().filter(|job| !table.rows.contains(&job.row)) {
        faults.push(format!("{}: there is no row {}; `script/test --record` adds it", table::PATH, job.row.label()));
    }
    // Otherwise new tests would join a row whose figures stay, and the budget would never see them.
    for job in jobs.iter().filter(|job| job.row.tier == Tier::Gate && job.row.cpu_seconds.is_some()) {
        let recorded = job.row.tests.unwrap_or(1);
        if job.tests.len() > recorded {
            faults.push(format!(
                "{}: {} has {} tests, and its figures cover {recorded}; run `cargo xtask test --crates --record '{} {}'`",
                table::PATH,
                job.row.label(),
                job.tests.len(),
                job.row.binary,
                job.tests[0]
            ));
        }
    }
    faults
}

/// One of several parts of a run, which are about equally long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Part {
    /// Counted from 0.
    index: usize,
    count: usize,
}

impl Part {
    pub(super) const WHOLE: Part = Part { index: 0, count: 1 };

    /// Read `2/4`.
    pub(super) fn parse(text: &str) -> Result<Part> {
        let numbers = text.split_once('/').and_then(|(number, count)| number.parse().ok().zip(count.parse().ok()));
        let (number, count): (usize, usize) = numbers.with_context(|| format!("{text} is not a part such as 2/4"))?;
        ensure!(
            (1..=count).contains(&number) && count <= 100,
            "{text} is not one of at most 100 parts, counted from 1"
        );
        Ok(Part { index: number - 1, count })
    }

    pub(super) fn is_first(self) -> bool {
        self.index == 0
    }

    /// Keep the jobs of this part. Each job goes to the part that is shortest so far, and every part needs the layers.
    pub(super) fn select<B>(self, jobs: &mut Vec<Job<B>>) {
        let mut seconds = vec![0.0_f64; self.count];
        jobs.retain(|job| {
            if job.row.fills_cache() || job.row.stage() == Stage::Codes {
                return true;
            }
            let shortest = (0..self.count).min_by(|one, other| seconds[*one].total_cmp(&seconds[*other])).unwrap_or(0);
            seconds[shortest] += job.row.seconds();
            shortest == self.index
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listing(label: &str, tests: &[&str]) -> Listing<()> {
        let tests = Vec::from_iter(tests.iter().map(|test| (*test).to_owned()));
        let ignored = tests.iter().filter(|test| test.contains("slow")).cloned().collect();
        Listing { binary: (), label: label.to_owned(), tests, ignored }
    }

    fn labels(jobs: &[Job<()>]) -> Vec<String> {
        jobs.iter().map(|job| job.row.label()).collect()
    }

    #[test]
    fn test_without_a_row_gets_a_job_and_is_reported() {
        let listings = [listing("net lib", &["one", "two"]), listing(CLUSTER, &["a::new"])];
        let jobs = jobs(&listings, &Table::default());
        let planned = Vec::from_iter(jobs.iter().map(|job| (job.row.tier, job.tests.len())));
        assert_eq!(planned, [(Tier::Gate, 2), (Tier::All, 1)]);
        let faults = faults(&jobs, &Table::default());
        assert!(faults[0].contains("no row net lib *;") && faults[1].contains("cluster a::new;"), "{faults:?}");
    }

    #[test]
    fn row_without_tests_and_ignored_test_in_the_gate_are_faults() {
        let listings = [listing("net it", &["one", "slow_one", "slow_two"])];
        let table = Table::parse("gate 1 1 net it *\nall - - net it slow_one\nall - - net it gone").unwrap();
        let faults = faults(&jobs(&listings, &table), &table);
        assert!(faults.len() == 2 && faults[0].contains("gone") && faults[1].contains("slow_two"), "{faults:?}");
    }

    #[test]
    fn new_test_in_a_row_of_the_gate_needs_new_figures() {
        let listings = [listing("net it", &["a", "b", "c"])];
        for (row, expected) in
            [("gate 1 1 3", 0), ("gate 1 1 4", 0), ("gate 1 1 2", 1), ("gate 1 1", 1), ("all 1 1 2", 0)]
        {
            let table = Table::parse(&format!("{row} net it *")).unwrap();
            assert_eq!(faults(&jobs(&listings, &table), &table).len(), expected, "{row}");
        }
    }

    #[test]
    fn layers_are_first_and_then_the_longest_job() {
        let listings = [listing("net it", &["short", "long", "new"]), listing(CLUSTER, &[GATE_LAYERS_TEST])];
        let rows = format!("gate 1 1 net it short\ngate 1 99 net it long\ngate 1 2 {CLUSTER} {GATE_LAYERS_TEST}");
        let jobs = jobs(&listings, &Table::parse(&rows).unwrap());
        assert!(jobs[0].row.fills_cache());
        assert_eq!(labels(&jobs[1..]), ["net it long", "net it *", "net it short"]);
    }

    #[test]
    fn cluster_test_that_needs_a_whole_core_starts_before_longer_ones() {
        let table = Table::parse(&format!("all - 900 {CLUSTER} long\nall 50 50 {CLUSTER} wide")).unwrap();
        let jobs = jobs(&[listing(CLUSTER, &["long", "wide"])], &table);
        assert_eq!(Vec::from_iter(jobs.into_iter().map(|job| job.row.pattern)), ["wide", "long"]);
    }

    #[test]
    fn every_job_is_in_one_part_and_the_layers_are_in_all() {
        let listings = [listing(CLUSTER, &[GATE_LAYERS_TEST, "a", "b", "c", "d"])];
        let table = Table::parse(&format!("all - 500 {CLUSTER} c")).unwrap();
        let part = |text| {
            let mut jobs = jobs(&listings, &table);
            Part::parse(text).unwrap().select(&mut jobs);
            Vec::from_iter(jobs.into_iter().map(|job| job.row.pattern))
        };
        assert_eq!(part("1/2"), [GATE_LAYERS_TEST, "c"]);
        assert_eq!(part("2/2"), [GATE_LAYERS_TEST, "a", "b", "d"]);
        assert!(["0/2", "3/2", "1/0", "1", "a/b"].iter().all(|text| Part::parse(text).is_err()));
    }

    #[test]
    fn share_is_the_recorded_one_with_a_floor() {
        let table = Table::parse(&format!("gate 15 10 a it *\ngate 0 0 b it *\ngate 1 50 {CLUSTER} a\nall - 9 c it *"));
        let shares = Vec::from_iter(table.unwrap().rows.iter().map(Row::share));
        assert_eq!(shares, [1.5, SHARE_MIN, CLUSTER_SHARE_MIN, UNKNOWN_SHARE]);
    }
}
