//! The error that a failed build ends with.

use types::app::Release;
use types::{ApiError, Fault};

/// Describes the app after a failed build, from the lookup of its current release.
pub(crate) fn app_state(error: &ApiError, current: &Result<Option<Release>, ApiError>) -> String {
    match current {
        Ok(Some(release)) if error.fault() == Fault::StillStarting => {
            format!("v{} is the current release, and serves once it is up", release.version)
        }
        Ok(Some(release)) if !release.artifacts.is_empty() => {
            format!("nothing was deployed; v{} still serves", release.version)
        }
        Ok(_) => "nothing was deployed".to_owned(),
        Err(_) => "`slipway releases` shows the current release".to_owned(),
    }
}

/// Puts advice that follows from the output before the hint, or in place of a generic one.
pub(crate) fn with_advice(error: ApiError, advice: Option<String>) -> ApiError {
    let Some(advice) = advice else { return error };
    let is_generic = error.fault().entry().todo.first() == Some(&error.advice());
    let hint = if is_generic { advice } else { format!("{advice}\n{}", error.advice()) };
    error.hint(hint)
}

/// Adds the app's state to the hint. It replaces a generic hint if the message or the build output has better advice.
pub(crate) fn with_state(error: ApiError, state: &str, build: &str) -> ApiError {
    let state = format!("{state}; build log: slipway builds log {build:.8}");
    let is_generic = error.fault().entry().todo.first() == Some(&error.advice());
    let is_replaceable = is_generic && !matches!(error.fault(), Fault::NoNetwork | Fault::LayerFailed);
    match is_replaceable
        && (error.message.contains('\n') || matches!(error.fault(), Fault::CompileFailed | Fault::StepFailed))
    {
        true => error.hint(state),
        false => error.also(&state),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generic_hint_is_replaced_only_when_the_output_explains_the_failure() {
        let hint = |error| with_state(error, "state", "0123456789").advice().to_owned();
        assert!(hint(Fault::CompileFailed.error("exit 1")).starts_with("state; "));
        let specific = hint(Fault::CompileFailed.error("exit 1").hint("add a lock file"));
        assert!(specific.starts_with("add a lock file") && specific.ends_with("slipway builds log 01234567"));
        assert!(!hint(Fault::NoNetwork.error("one\ntwo")).starts_with("state"));
    }
}
