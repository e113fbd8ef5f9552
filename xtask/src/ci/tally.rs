//! Runs the phases of a run, and keeps their results and their times.

use std::fmt::Write as _;
use std::time::Duration;

use anyhow::{Context, Result};

use super::execute::{self, Outcome};
use super::journal::Journal;
use super::table::{Row, Table};
use super::{Job, cpu, pool};

/// A job that takes this many times its recorded CPU time is named. Machines differ by a factor of two.
const GROWTH_MAX: f64 = 2.5;

/// Less CPU time than this is not compared with the record.
const NOTABLE_CPU: Duration = Duration::from_secs(10);

/// The results of a run so far.
#[derive(Default)]
pub(super) struct Tally {
    pub(super) journal: Option<Journal>,
    /// Whether the times go into the table. Each job then has a whole core, so that waiting for one does not lower its share.
    is_recording: bool,
    pub(super) failures: Vec<anyhow::Error>,
    passed: usize,
    /// The rows of the jobs that passed, with the figures of this run.
    measured: Vec<Row>,
    /// A line with the CPU time and the elapsed time of each test.
    times: String,
    /// Name, CPU time and elapsed time.
    phases: Vec<(&'static str, Duration, Duration)>,
    /// The runner's own CPU time and age at the end of the last phase.
    mark: (Duration, Duration),
}

impl Tally {
    pub(super) fn new(is_recording: bool) -> Tally {
        Tally { is_recording, ..Tally::default() }
    }

    /// End a phase whose work was done by the runner's children.
    pub(super) fn end_phase(&mut self, name: &'static str) {
        self.end_phase_with(name, cpu::own_time().saturating_sub(self.mark.0));
    }

    fn end_phase_with(&mut self, name: &'static str, used: Duration) {
        let age = cpu::own_age();
        self.phases.push((name, used, age.saturating_sub(self.mark.1)));
        self.mark = (cpu::own_time(), age);
    }

    /// Whether the journal has a pass.
    pub(super) fn has_passed(&self, label: &str) -> bool {
        self.journal.as_ref().is_some_and(|journal| journal.has(label))
    }

    /// Keep the result of a check or a job.
    pub(super) fn note(&mut self, label: &str, result: Result<()>) {
        if let Some(journal) = &mut self.journal {
            self.failures.extend(journal.record(label, &result).err());
        }
        self.failures.extend(result.err());
    }

    /// Run jobs as one phase.
    pub(super) fn run(&mut self, name: &'static str, jobs: &[Job], work: impl Fn(&Job) -> Outcome + Sync) {
        if jobs.is_empty() {
            return;
        }
        eprintln!("-----> Running {name}: {} jobs", jobs.len());
        let least = if self.is_recording { 1.0 } else { 0.0 };
        let mut used = Duration::ZERO;
        let finish = |job: &Job, outcome: Outcome| {
            used += outcome.cpu.unwrap_or_default();
            self.finish(job, outcome);
        };
        pool::run(jobs, pool::cores(), |job| job.row.share().max(least), work, finish);
        // Without cgroups, only the time of the processes that were waited for is known.
        self.end_phase_with(name, used.max(cpu::own_time().saturating_sub(self.mark.0)));
    }

    fn finish(&mut self, job: &Job, outcome: Outcome) {
        for (test, used, took) in &outcome.tests {
            let (used, took) = (used.as_secs_f64(), took.as_secs_f64());
            let _ = writeln!(self.times, "{used:>8.2} {took:>8.2}  {} {test}", job.row.binary);
        }
        if outcome.result.is_ok() {
            self.passed += job.tests.len();
            if let Some(used) = outcome.cpu {
                self.measure(job, used, outcome.took);
            }
        }
        self.note(&job.row.label(), outcome.result);
    }

    fn measure(&mut self, job: &Job, used: Duration, took: Duration) {
        let row = &job.row;
        if let Some(recorded) = row.cpu_seconds
            && used > NOTABLE_CPU
            && used.as_secs_f64() > recorded * GROWTH_MAX
            && !row.fills_cache()
        {
            eprintln!("warning: {} is recorded with {recorded} CPU seconds; record it again", row.label());
        }
        let (cpu_seconds, elapsed_seconds) = (Some(used.as_secs_f64()), Some(took.as_secs_f64()));
        self.measured.push(Row { cpu_seconds, elapsed_seconds, tests: Some(job.tests.len()), ..row.clone() });
    }

    /// Put the figures of the jobs that passed into the table, and write it.
    pub(super) fn record(&self, mut table: Table) -> Result<()> {
        self.measured.iter().for_each(|row| table.set(row.clone()));
        eprintln!("Recorded {} jobs in {}", self.measured.len(), super::table::PATH);
        table.write()
    }

    /// Print the times and the failures. The time of each test goes to the file `times`.
    pub(super) fn conclude(self, times: &std::path::Path) -> Result<()> {
        cpu::remove_groups();
        std::fs::write(times, &self.times).with_context(|| format!("write {}", times.display()))?;
        let total = ("total", self.phases.iter().map(|phase| phase.1).sum(), self.mark.1);
        eprintln!("\n   CPU s  minutes  phase");
        for (name, used, took) in self.phases.iter().chain([&total]) {
            eprintln!("{:>8.0} {:>8.1}  {name}", used.as_secs_f64(), took.as_secs_f64() / 60.0);
        }
        eprintln!("The CPU time and the elapsed time of each test are in {}", times.display());
        eprintln!("{} tests passed, {} jobs or checks failed", self.passed, self.failures.len());
        execute::conclude(self.failures)
    }
}
