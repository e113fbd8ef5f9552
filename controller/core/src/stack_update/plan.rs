//! Chooses and orders the steps of an update, and decides when a check or a window is due.

use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;

use types::Digest;
use types::app::App;
use types::compose::META_ENVIRONMENT;
use types::stack::{Layer, LayerUpdates};
use types::stack_update::{OutdatedLayer, StackCheck, Stage, StepKind, StepState, UpdateStep};

use super::{Progress, refusal};

/// The apps of one update, which is one row of the store.
pub const APPS_MAX: usize = 500;

/// The updates of a layer that a check keeps.
const UPDATES_KEPT_MAX: usize = 10;

/// The words in an app's name that mark it as no production.
const STAGING_WORDS: [&str; 7] = ["staging", "stage", "stg", "dev", "test", "qa", "uat"];

/// The stage of an app.
#[must_use]
pub fn stage(app: &App) -> Stage {
    let is_staging = match app.meta.get(META_ENVIRONMENT).filter(|name| !name.is_empty()) {
        Some(environment) => environment != "production",
        None => app.name.as_str().split('-').any(|word| STAGING_WORDS.contains(&word)),
    };
    if app.preview.is_some() {
        Stage::Preview
    } else if is_staging {
        Stage::Staging
    } else if app.protected {
        Stage::Protected
    } else {
        Stage::Production
    }
}

/// An app, a datastore or a host that is out of date.
#[derive(Clone, Debug)]
pub struct Candidate {
    /// Its step, without a state.
    pub step: UpdateStep,
    /// The names of all of its stack layers.
    pub layers: Vec<Layer>,
    /// The oldest generation of those that are out of date.
    pub generation: u64,
    /// Whether it runs jobs, which can show that new layers work.
    pub has_jobs: bool,
    /// Whether its step could begin now.
    pub readiness: Progress,
}

/// Keep at most [`APPS_MAX`] apps, and return the number of the others. Those on the oldest layers stay, so that each gets its turn.
pub fn postpone(candidates: &mut Vec<Candidate>) -> usize {
    candidates.retain(|candidate| !matches!(candidate.readiness, Progress::Unneeded(_)));
    let is_app = |one: &Candidate| one.step.kind == StepKind::App;
    let excess = candidates.iter().filter(|one| is_app(one)).count().saturating_sub(APPS_MAX);
    candidates.sort_by_key(|one| (is_app(one), !matches!(one.readiness, Progress::Ready { .. }), one.generation));
    candidates.truncate(candidates.len() - excess);
    excess
}

/// The steps of an update. `for_builds` describes the outdated layers that builds get.
#[must_use]
pub fn plan(mut candidates: Vec<Candidate>, for_builds: Option<String>, allows_downtime: bool) -> Vec<UpdateStep> {
    candidates.sort_by_cached_key(|one| (one.step.kind, one.step.stage, !one.has_jobs, one.step.name.clone()));
    let mut sets: Vec<Vec<Layer>> = Vec::new();
    let mut steps = Vec::new();
    for Candidate { mut step, layers, has_jobs, readiness, .. } in candidates {
        match readiness {
            Progress::Impossible(why) => (step.state, step.detail) = (StepState::LeftOut, why),
            Progress::Ready { interrupts: Some(what) } if !allows_downtime => {
                (step.state, step.detail) = (StepState::LeftOut, refusal(&what));
                step.interrupts = Some(what);
            }
            Progress::Ready { interrupts } => step.interrupts = interrupts,
            Progress::Busy(why) => step.detail = why,
            _ => continue,
        }
        if step.kind == StepKind::App && step.has_new_layers && step.state == StepState::Pending && has_jobs {
            let known = sets.iter().position(|set| *set == layers);
            step.is_first = known.is_none();
            step.layer_set = 1 + known.unwrap_or(sets.len());
            if step.is_first {
                sets.push(layers);
            }
        }
        steps.push(step);
    }
    let is_needed = steps.iter().any(|step| step.has_new_layers && step.state == StepState::Pending);
    if is_needed || for_builds.is_some() {
        let reason = for_builds.unwrap_or_else(|| "the steps below need them".to_string());
        steps.push(UpdateStep { kind: StepKind::Layers, reason, ..UpdateStep::default() });
        steps.push(UpdateStep { kind: StepKind::Builds, ..UpdateStep::default() });
        steps.sort_by_key(|step| step.kind);
    }
    steps
}

/// Leave out the steps that build or install new layers.
pub fn leave_out_layers(steps: &mut [UpdateStep], why: &str) {
    for step in steps.iter_mut().filter(|step| step.state == StepState::Pending) {
        if step.has_new_layers || matches!(step.kind, StepKind::Layers | StepKind::Builds) {
            (step.state, step.detail) = (StepState::LeftOut, why.to_string());
        }
    }
}

/// The result of a check, from the hosts' answers for the layers in `asked`, and the reasons why some hosts gave none. A layer
/// without an answer keeps its earlier result. Only those in `used` make the result unknown.
#[must_use]
pub fn checked(
    before: &StackCheck,
    (asked, used): (&[Digest], &[Digest]),
    (answers, mut unknown): (Vec<LayerUpdates>, Vec<String>),
    now_ms: u64,
) -> StackCheck {
    let earlier = |digest: &Digest| before.layers.iter().find(|layer| layer.found.digest == *digest);
    let is_answered = |digest: &Digest| answers.iter().any(|one| one.digest == *digest && one.error.is_none());
    let unanswered = asked.iter().filter(|digest| !is_answered(digest));
    let mut layers = Vec::from_iter(unanswered.filter_map(earlier).cloned());
    if used.iter().all(|digest| answers.iter().any(|one| one.digest == *digest)) {
        unknown.clear();
    }
    let is_unknown = |digest: &&Digest| match answers.iter().find(|one| one.digest == **digest) {
        Some(answer) => answer.error.is_some(),
        None => !unknown.is_empty(),
    };
    let unknown_layers = used.iter().filter(is_unknown).cloned().collect();
    for mut found in answers {
        if let Some(error) = &found.error {
            if used.contains(&found.digest) && !unknown.iter().any(|known| known.ends_with(error)) {
                unknown.push(format!("{}: {error}", found.name.label()));
            }
        } else if !found.updates.is_empty() || found.newer_release.is_some() {
            let same =
                earlier(&found.digest).filter(|old| old.found.has_security_update() == found.has_security_update());
            let (since_ms, packages) = (same.map_or(now_ms, |old| old.since_ms), found.updates.len());
            found.updates.truncate(UPDATES_KEPT_MAX);
            layers.push(OutdatedLayer { found, packages, since_ms });
        }
    }
    let unknown_since_ms = match before.unknown_since_ms {
        _ if unknown.is_empty() => 0,
        0 => now_ms,
        since_ms => since_ms,
    };
    StackCheck { checked_ms: now_ms, unknown, unknown_layers, unknown_since_ms, layers }
}

/// Whether the mirrors are to be checked. `uptime_ms` is the time for which this controller has led.
#[must_use]
pub fn is_check_due(last: &StackCheck, interval_ms: u64, uptime_ms: u64, now_ms: u64) -> bool {
    /// The layers of a new cluster are new.
    const FIRST_MS: u64 = 3_600_000;
    const RETRY_MS: u64 = 30 * 60_000;
    if last.checked_ms == 0 {
        return uptime_ms >= interval_ms.min(FIRST_MS);
    }
    let interval_ms = if last.unknown.is_empty() { interval_ms } else { interval_ms.min(RETRY_MS) };
    now_ms.abs_diff(last.checked_ms) >= interval_ms
}

/// The time after which the next window is looked for. One that began over an hour ago is missed, since it is no longer the hour
/// that the operator chose.
#[must_use]
pub fn windows_after(set_ms: u64, last_end_ms: Option<u64>, now_ms: u64) -> u64 {
    // A time from a clock that was far ahead must not hold back all windows.
    let past = |time_ms: u64| if time_ms > now_ms + 3_600_000 { 0 } else { time_ms };
    past(set_ms).max(past(last_end_ms.unwrap_or(0))).max(now_ms.saturating_sub(3_600_000))
}
