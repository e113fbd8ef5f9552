//! Validation of rollout settings.

use alloc::format;

use types::app::Strategy;
use types::rollout::Rollout;

use super::Invalid;
use crate::limits::{DEPLOY_LIMIT_SECS_MAX, PROCESS_COUNT_MAX, SETTLE_SECS_MAX, TRIALS_MAX};

/// Validates rollout settings together with their strategy.
///
/// # Errors
/// Names the first invalid field.
pub fn rollout(rollout: &Rollout, strategy: Strategy) -> Result<(), Invalid> {
    let at_most = |field: &str, value: u32, most: u32| match value <= most {
        true => Ok(()),
        false => Err(Invalid::new(format!("rollout.{field}"), format!("must be at most {most}"))),
    };
    at_most("batch_size", rollout.batch_size, PROCESS_COUNT_MAX)?;
    at_most("settle_s", rollout.settle_s, SETTLE_SECS_MAX)?;
    at_most("warmup_s", rollout.warmup_s.unwrap_or(0), SETTLE_SECS_MAX)?;
    at_most("watch_s", rollout.watch_s.unwrap_or(0), DEPLOY_LIMIT_SECS_MAX)?;
    at_most("limit_s", rollout.limit_s, DEPLOY_LIMIT_SECS_MAX)?;
    let wrong = |why: &str| Err(Invalid::new("rollout.canary", why));
    if rollout.canary.len() > TRIALS_MAX {
        return wrong(&format!("must have at most {TRIALS_MAX} steps"));
    }
    if rollout.canary.iter().any(|trial| !(1..=99).contains(&trial.percent) || trial.hold_s > DEPLOY_LIMIT_SECS_MAX) {
        return wrong("has a step that is not from 1 to 99 percent, held for a week at most");
    }
    if !rollout.canary.is_sorted_by(|one, next| one.percent < next.percent) {
        return wrong("must grow from step to step, as 10%:60s,50%:60s");
    }
    if !rollout.canary.is_empty() && matches!(strategy, Strategy::OneDownOneUp | Strategy::LeaderLast) {
        return wrong("needs the old and the new jobs side by side, which one-down-one-up and leader-last forbid");
    }
    Ok(())
}
