//! Decides which tests run, which of them share a process, and their order.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;

/// The number of shares of the slow tests. A run takes one, so a slow test runs for one commit in this many.
pub(super) const SHARES: usize = 12;

/// The test that fills the cache of stack layers. It runs before all that use the cache.
pub(super) const LAYERS_TEST: &str = "stack_layers_are_built_and_cached";

/// The test that reads the error codes which all others recorded. It runs last, and only with all slow tests.
pub(super) const CODES_TEST: &str = "explained::every_code_is_provoked_by_a_test";

/// Marks the cluster tests that share a cluster with the others of their process.
const SHARED: &str = "::shared_";

/// The most tests in such a process. More would save starts, but make a job that is hard to schedule.
const SHARED_TESTS_MAX: usize = 16;

/// The binary whose root tests are each a job, because they build apps and together take as long as ten cluster tests.
const BUILDS: &str = "buildpack-runner it";

/// The assumed duration of a job that has no recorded one, in seconds.
const UNKNOWN_SECONDS: u64 = 60;

/// The slow tests that a run includes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Slow {
    All,
    /// One of [`SHARES`], counted from 0.
    Share(usize),
}

impl Slow {
    /// The share for a commit id.
    pub(super) fn of_commit(commit: &str) -> Slow {
        let number = commit.get(..6).and_then(|digits| usize::from_str_radix(digits, 16).ok());
        Slow::Share(number.unwrap_or(0) % SHARES)
    }
}

/// The tests of one binary.
#[derive(Debug)]
pub(super) struct Listing<B> {
    pub(super) binary: B,
    pub(super) label: String,
    pub(super) has_cluster_tests: bool,
    pub(super) usual: Vec<String>,
    /// The tests that are marked `#[ignore]`.
    pub(super) slow: Vec<String>,
}

/// Tests that run in one process.
#[derive(Debug)]
pub(super) struct Job<B> {
    pub(super) binary: B,
    pub(super) label: String,
    pub(super) tests: Vec<String>,
    pub(super) is_slow: bool,
}

impl<B: Clone> Listing<B> {
    /// A job for one test.
    pub(super) fn job(&self, test: &str) -> Job<B> {
        let is_slow = self.slow.iter().any(|slow| slow == test);
        Job { binary: self.binary.clone(), label: test.to_owned(), tests: vec![test.to_owned()], is_slow }
    }

    fn jobs(&self) -> Vec<Job<B>> {
        let batch =
            |label, tests: &[String]| Job { binary: self.binary.clone(), label, tests: tests.into(), is_slow: false };
        let mut jobs = Vec::new();
        let mut single = self.slow.clone();
        if self.has_cluster_tests {
            let (shared, alone): (Vec<_>, Vec<_>) = self.usual.iter().cloned().partition(|test| test.contains(SHARED));
            let size = shared.len().div_ceil(shared.len().div_ceil(SHARED_TESTS_MAX).max(1)).max(1);
            jobs.extend(
                shared.chunks(size).zip(1..).map(|(tests, number)| batch(format!("shared cluster {number}"), tests)),
            );
            single.extend(alone);
        } else {
            let is_build = |test: &String| self.label == BUILDS && test.contains("::root_");
            let (builds, rest): (Vec<_>, Vec<_>) = self.usual.iter().cloned().partition(is_build);
            jobs.extend((!rest.is_empty()).then(|| batch(self.label.clone(), &rest)));
            single.extend(builds);
        }
        single.retain(|test| ![LAYERS_TEST, CODES_TEST].contains(&test.as_str()));
        jobs.extend(single.iter().map(|test| self.job(test)));
        jobs
    }
}

/// The jobs of a run, the longest first, so that none starts when the others are about to end.
pub(super) fn jobs<B: Clone>(listings: &[Listing<B>], durations: &Durations, slow: Slow) -> Vec<Job<B>> {
    let mut jobs = Vec::from_iter(listings.iter().flat_map(Listing::jobs));
    jobs.sort_by_key(|job| Reverse(durations.of(&job.label)));
    // Each slow test goes to the share that is shortest so far, which makes all shares about equally long.
    let mut shares = [0; SHARES];
    jobs.retain(|job| {
        if !job.is_slow {
            return true;
        }
        let shortest = (0..SHARES).min_by_key(|share| shares[*share]).unwrap_or(0);
        shares[shortest] += durations.of(&job.label);
        [Slow::All, Slow::Share(shortest)].contains(&slow)
    });
    jobs
}

/// The seconds that jobs took, by label. A line of its text has the seconds and the label.
#[derive(Debug, Default)]
pub(super) struct Durations(BTreeMap<String, u64>);

impl Durations {
    /// The durations that are committed.
    pub(super) fn recorded() -> Durations {
        Durations::parse(include_str!("durations.txt"))
    }

    fn parse(text: &str) -> Durations {
        let entry = |line: &str| {
            let (seconds, label) = line.split_once(' ')?;
            Some((label.to_owned(), seconds.parse().ok()?))
        };
        Durations(text.lines().filter_map(entry).collect())
    }

    fn of(&self, label: &str) -> u64 {
        self.0.get(label).copied().unwrap_or(UNKNOWN_SECONDS)
    }

    pub(super) fn set(&mut self, label: &str, seconds: u64) {
        self.0.insert(label.to_owned(), seconds);
    }
}

impl fmt::Display for Durations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "# Seconds for each job of `script/test --all` on two cores. CONTRIBUTING.md says how to update them."
        )?;
        self.0.iter().try_for_each(|(label, seconds)| writeln!(f, "{seconds} {label}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(prefix: &str, count: usize) -> Vec<String> {
        (0..count).map(|number| format!("{prefix}{number}")).collect()
    }

    fn listings() -> [Listing<()>; 3] {
        let listing = |label: &str, has_cluster_tests, usual, slow| Listing {
            binary: (),
            label: label.to_owned(),
            has_cluster_tests,
            usual,
            slow,
        };
        let usual = [names("a::shared_", 33), names("a::cluster_", 3), vec![LAYERS_TEST.to_owned()]].concat();
        [
            listing("testbed cluster", true, usual, [names("a::slow_", 20), vec![CODES_TEST.to_owned()]].concat()),
            listing("net it", false, names("root_", 5), names("root_slow_", 2)),
            listing("empty lib", false, Vec::new(), Vec::new()),
        ]
    }

    fn tests_of(jobs: &[Job<()>], is_slow: bool) -> Vec<String> {
        let mut tests =
            Vec::from_iter(jobs.iter().filter(|job| job.is_slow == is_slow).flat_map(|job| job.tests.clone()));
        tests.sort();
        tests
    }

    #[test]
    fn every_share_has_all_usual_tests_and_every_slow_test_is_in_one_share() {
        let durations = Durations::parse("900 a::slow_3\n1 a::slow_4\n0 a::slow_5");
        let all = jobs(&listings(), &durations, Slow::All);
        assert_eq!((tests_of(&all, false).len(), tests_of(&all, true).len()), (33 + 3 + 5, 20 + 2));
        let mut slow = Vec::new();
        for share in 0..SHARES {
            let jobs = jobs(&listings(), &durations, Slow::Share(share));
            assert_eq!(tests_of(&jobs, false), tests_of(&all, false));
            slow.extend(tests_of(&jobs, true));
        }
        slow.sort();
        assert_eq!(slow, tests_of(&all, true));
        assert_eq!(tests_of(&jobs(&listings(), &durations, Slow::Share(0)), true), ["a::slow_3"]);
    }

    #[test]
    fn longest_job_is_first_and_shared_tests_are_spread_evenly() {
        let durations = Durations::parse("# a comment\n5 net it\n200 a::cluster_2\n100 shared cluster 3");
        let jobs = jobs(&listings(), &durations, Slow::All);
        assert_eq!(
            [&jobs[0].label, &jobs[1].label, &jobs[jobs.len() - 1].label],
            ["a::cluster_2", "shared cluster 3", "net it"]
        );
        let shared = jobs.iter().filter(|job| job.label.starts_with("shared"));
        assert_eq!(Vec::from_iter(shared.map(|job| job.tests.len())), [11; 3]);
    }

    #[test]
    fn commits_reach_every_share() {
        let shares = Vec::from_iter((0..SHARES).map(|number| Slow::of_commit(&format!("abcde{number:x}0123"))));
        assert!((0..SHARES).all(|share| shares.contains(&Slow::Share(share))), "{shares:?}");
        assert_eq!(Slow::of_commit(""), Slow::Share(0));
    }

    #[test]
    fn durations_are_read_as_written() {
        let mut durations = Durations::default();
        durations.set("net it", 7);
        assert_eq!(Durations::parse(&durations.to_string()).0, durations.0);
    }
}
