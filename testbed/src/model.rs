//! The model-based test of the whole product: random sequences of users' commands and faults on three hosts, compared with a small
//! reference model.
//!
//! `draw` makes a sequence of `step`s, `script` and `routine` have their commands, and `state` their expected effects. `world` runs
//! them, `observe` reads the cluster, and `shrink` shortens a sequence that fails. A step that does not fit the model's state is skipped, so every part of a sequence is a sequence too.
//! [`project`] has sequences of its own, which edit a project's file.

mod draw;
mod guard;
mod observe;
mod outside;
pub mod project;
mod reference;
mod routine;
mod script;
mod setting;
mod shrink;
mod state;
mod step;
mod visit;
mod world;

use std::fmt;

pub use self::draw::{PARTS, draws_its_part, sequence};
pub use self::guard::Guard;
pub use self::reference::Coverage;
pub use self::state::State;
pub use self::step::{Caller, Disturbance, Engine, Move, Step};
pub use self::world::World;
use crate::say;

/// A rule that holds after every step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// A command changes only what it names.
    OnlyTheNamed,
    /// A command that destroys acknowledged data prints an undo that works.
    Undo,
    /// Exit status 0 means that the effect is there. After any other end, the command has no effect that is not listed as pending.
    ExitStatus,
    /// A volume that has one writer never has two.
    OneWriter,
    /// Access grows only by a command that grants it, and `app-read` sees no secret.
    Access,
    /// A refused command leaves the state as it was.
    Refusal,
    /// A stranger reaches a private app under none of its names and ports, nor a copy of it, also while a command runs.
    Private,
    /// A command that is printed as advice works.
    NextStep,
    /// While all hosts are healthy, no command warns that one of them lacks its change.
    Warning,
    /// No assertion fails in a daemon or a system app, and the rows of the store agree with one another.
    Invariant,
    /// Without faults, commands work and the cluster converges, and nothing is left over.
    Convergence,
}

/// A broken rule, with its evidence.
#[derive(Clone, Debug)]
pub struct Violation {
    /// The rule.
    pub rule: Rule,
    /// The expected and the observed state, or a command's output.
    pub evidence: String,
}

/// A sequence that breaks a rule.
#[derive(Clone, Debug)]
pub struct Failure {
    /// Its moves, up to the one after which the rule was broken.
    pub moves: Vec<Move>,
    /// The broken rule.
    pub violation: Violation,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut state = State::default();
        writeln!(f, "{:?} is broken after:", self.violation.rule)?;
        for one in &self.moves {
            one.lines(&state).iter().try_for_each(|line| writeln!(f, "  {line}"))?;
            state = state.expect(one).unwrap_or(state);
        }
        writeln!(f, "{}", self.violation.evidence)
    }
}

/// The result of a run.
#[derive(Debug, Default)]
pub struct Report {
    /// The commands that were run, without those of shrinking.
    pub commands: usize,
    /// The seeds that failed.
    pub failures: Vec<(u64, Failure)>,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.failures.iter().try_for_each(|(seed, failure)| writeln!(f, "seed {seed}: {failure}"))?;
        writeln!(f, "{} commands, {} violations", self.commands, self.failures.len())
    }
}

/// Run the sequence of each seed, on one cluster until one fails. A failure is shrunk with at most `replays` further sequences,
/// unless an earlier one has broken the same rule with the same kind of step.
#[must_use]
pub fn run(seeds: std::ops::Range<u64>, length: usize, replays: usize) -> Report {
    let mut world = World::start();
    let mut report = Report::default();
    for seed in seeds {
        say(&format!("seed {seed}"));
        let before = world.commands();
        let failure = world.play(&sequence(seed, length)).err();
        report.commands += world.commands() - before;
        say(&format!("{} commands so far", report.commands));
        if let Some(failure) = failure {
            say(&failure.to_string());
            let kind =
                |one: &Failure| (one.violation.rule, one.moves.last().map(|last| std::mem::discriminant(&last.step)));
            let replays =
                if report.failures.iter().any(|(_, known)| kind(known) == kind(&failure)) { 0 } else { replays };
            report.failures.push((seed, shrink::shrink(failure, replays, |moves| world.play(moves).err())));
            report.failures.last().filter(|_| replays > 0).inspect(|(_, shrunk)| say(&format!("shrunk: {shrunk}")));
            // The failure may have left a setting or a fault behind.
            drop(world);
            world = World::start();
        }
    }
    world.stop();
    report
}

/// Run the routines with these names, or from the files with these names. Returns the names of those that fail.
#[must_use]
pub fn try_routines(names: &[&str]) -> Vec<&'static str> {
    use Step::*;
    const APP: &str = "shop";
    let is_chosen =
        |one: &&routine::Routine| names.contains(&one.name.as_str()) || names.contains(&routine::FILES[one.file]);
    let mut left = Vec::from_iter(routine::all().iter().filter(is_chosen));
    let mut world = World::start();
    let mut failed = Vec::new();
    while let Some(first) = left.first() {
        let mut steps = vec![Create(APP, 1)];
        let needs = |need| left.iter().any(|one| one.needs.contains(&need));
        if needs(routine::Need::Volume) {
            steps.push(AddVolume(APP));
        }
        if needs(routine::Need::Redis) {
            steps.push(AddRedis(APP));
        }
        if first.needs.contains(&routine::Need::Mysql) {
            steps.push(AddSql(APP, Engine::Mysql));
        } else if needs(routine::Need::Postgres) {
            steps.push(AddSql(APP, Engine::Postgres));
        }
        steps.push(Write(APP, 2));
        steps.extend(left.iter().zip(3..).map(|(one, mark)| Routine(APP, &one.name, mark)));
        let moves = Vec::from_iter(steps.into_iter().map(Move::from));
        let played = match world.play(&moves) {
            Ok(()) => shrink::fitting(moves.into_iter()),
            Err(failure) => {
                say(&format!("{:?} is broken:\n{}", failure.violation.rule, failure.violation.evidence));
                let Some(Routine(_, name, _)) = failure.moves.last().map(|one| one.step) else { panic!("{failure}") };
                failed.push(name);
                failure.moves
            }
        };
        left.retain(|one| !played.iter().any(|done| matches!(done.step, Routine(_, name, _) if name == one.name)));
    }
    failed
}
