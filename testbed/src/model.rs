//! The model-based test of the whole product: random sequences of users' commands and faults on three hosts, compared with a small
//! reference model.
//!
//! `step` has the commands, `state` their expected effects, `world` runs them, `observe` reads the cluster, and `shrink` shortens a
//! sequence that fails. A step that does not fit the model's state is skipped, so every part of a sequence is a sequence too.
//! [`project`] has sequences of its own, which edit a project's file.

mod guard;
mod observe;
pub mod project;
mod setting;
mod shrink;
mod state;
mod step;
mod visit;
mod world;

use std::fmt;

use stdx::Rng;

pub use self::guard::Guard;
pub use self::state::State;
use self::step::NAMES;
pub use self::step::{Caller, Disturbance, Engine, Move, Step};
pub use self::world::World;
use crate::say;

/// The least number of moves between two backups.
const BACKUP_GAP: usize = 10;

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
    /// A command that is printed as a next step works.
    NextStep,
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
    /// The commands, requests and faults that were carried out, without those of shrinking.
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

/// The sequence of a seed. It has a few of the features, so that those meet often, and so that a frequent fault does not hide all
/// rare ones. Like a user, it stays with one app for a while.
#[must_use]
pub fn sequence(seed: u64, length: usize) -> Vec<Move> {
    let mut rng = Rng::new(seed);
    let one_in = 3 + rng.below(3);
    let one_in = |feature: usize| if feature >= Step::FIRST_OF_ACCESS { 2 } else { one_in };
    let features =
        Vec::from_iter((0..Step::FEATURES).filter(|feature| *feature == 0 || rng.chance(1, one_in(*feature))));
    let (mut state, mut app) = (State::default(), NAMES[0]);
    let mut moves: Vec<Move> = Vec::new();
    while moves.len() < length {
        let mark = u32::try_from(moves.len()).unwrap() + 1;
        let steps = Vec::from_iter(features.iter().flat_map(|feature| Step::of_feature(*feature, app, mark, &mut rng)));
        let next = Move::random(steps[rng.index(steps.len())], &mut rng);
        // Going back to a backup shows a fault only if much has changed since.
        let is_early =
            next.step == Step::Backup && moves.iter().rev().take(BACKUP_GAP).any(|one| one.step == Step::Backup);
        if let Some(after) = state.expect(&next).filter(|_| !is_early) {
            moves.push(next);
            app = if let (Step::Rename(_, new), true) = (next.step, next.is_permitted(&state)) { new } else { app };
            state = after;
        }
        if rng.chance(1, 40) {
            app = NAMES[rng.index(NAMES.len())];
        }
    }
    moves
}

/// Run a sequence of `length` moves for each seed, on one cluster. A failure is shrunk with at most `replays` further sequences,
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
        if let Some(failure) = failure {
            say(&failure.to_string());
            let kind =
                |one: &Failure| (one.violation.rule, one.moves.last().map(|last| std::mem::discriminant(&last.step)));
            let replays =
                if report.failures.iter().any(|(_, known)| kind(known) == kind(&failure)) { 0 } else { replays };
            report.failures.push((seed, shrink::shrink(failure, replays, |moves| world.play(moves).err())));
            report.failures.last().filter(|_| replays > 0).inspect(|(_, shrunk)| say(&format!("shrunk: {shrunk}")));
        }
    }
    world.stop();
    report
}
