//! The history of an app, a host or the cluster: the sum of the parts that the hosts have recorded.

use std::collections::{BTreeMap, BTreeSet};

use api::cell::{HOSTS, PRESENCE};
use api::metrics::{
    COARSE_STEP_S, FINE_RETENTION_S, FINE_STEP_S, HOST_HISTORY, HistoryQuery, MetricsHistory, MetricsPoint,
    RETENTION_S, STEPS_MAX,
};
use api::overview::{ANSWER_MAX, ask_all};
use rpc_server::serve::Call;
use stdx::IntoTree as _;
use types::{ApiError, HostId};

use crate::records::state::Controller;

/// The range of a request that names none, in seconds.
const RANGE_DEFAULT_S: u64 = 3_600;

/// The most steps of a request that names no step: about the width of a graph.
const STEPS_DEFAULT: u64 = 360;

/// `GET /apps/:app/metrics`. Every host is asked, since any may have run the app or routed to it.
pub(super) fn of_app(controller: &Controller, call: &Call) -> Result<MetricsHistory, ApiError> {
    let app = Some(controller.app(call.param(0))?.value.id);
    collect(controller, hosts(controller)?, &HistoryQuery { app, ..query(call)? })
}

/// `GET /cluster/metrics`
pub(super) fn of_cluster(controller: &Controller, call: &Call) -> Result<MetricsHistory, ApiError> {
    let mut hosts = hosts(controller)?;
    if let Some(name) = call.query("host") {
        hosts.retain(|host| host.as_str() == name);
        if hosts.is_empty() {
            return Err(ApiError::not_found("host", name).hint("`slipway status` lists the hosts"));
        }
    }
    collect(controller, hosts, &query(call)?)
}

fn hosts(controller: &Controller) -> Result<BTreeSet<HostId>, ApiError> {
    Ok(HOSTS.list(&controller.store, &[])?.0.into_iter().map(|row| row.value.id).into_set())
}

fn query(call: &Call) -> Result<HistoryQuery, ApiError> {
    let now_s = os::clock::wall().unix_millis() / 1_000;
    let until_s = call.number("until")?.map(|until_ms| until_ms.saturating_sub(1) / 1_000);
    plan(now_s, call.number("range")?, call.number("step")?, until_s)
}

/// The steps that cover a range, of which the last one contains `until_s`. They are aligned, so that a graph does not jitter.
fn plan(now_s: u64, range_s: Option<u64>, step_s: Option<u64>, until_s: Option<u64>) -> Result<HistoryQuery, ApiError> {
    let range_s = range_s.unwrap_or(RANGE_DEFAULT_S);
    for (name, seconds) in [("range", range_s), ("step", step_s.unwrap_or(1))] {
        if !(1..=RETENTION_S).contains(&seconds) {
            return Err(ApiError::invalid(name, &format!("must be 1 to {RETENTION_S} seconds, which is 7 days")));
        }
    }
    let until_s = until_s.unwrap_or(now_s).min(now_s);
    if now_s - until_s > RETENTION_S {
        return Err(ApiError::invalid("until", "must be a time in Unix milliseconds within the last 7 days"));
    }
    let wanted_s = step_s.unwrap_or(range_s.div_ceil(STEPS_DEFAULT)).max(range_s.div_ceil(STEPS_MAX));
    let of_resolution = |resolution_s: u64| {
        let step_s = wanted_s.next_multiple_of(resolution_s);
        let steps = range_s.div_ceil(step_s);
        HistoryQuery { app: None, from_s: (until_s / step_s + 1).saturating_sub(steps) * step_s, step_s, steps }
    };
    let fine = of_resolution(FINE_STEP_S);
    Ok(if now_s - fine.from_s < FINE_RETENTION_S { fine } else { of_resolution(COARSE_STEP_S) })
}

fn collect(controller: &Controller, hosts: BTreeSet<HostId>, query: &HistoryQuery) -> Result<MetricsHistory, ApiError> {
    let present = PRESENCE.list(&controller.store, &[])?.0;
    let (live, mut missing): (Vec<HostId>, Vec<HostId>) =
        hosts.into_iter().partition(|host| present.iter().any(|row| row.value.host == *host));
    let mut points: BTreeMap<u64, MetricsPoint> = BTreeMap::new();
    for (host, response) in ask_all(&controller.run_dir, live, ANSWER_MAX, |host| host.call(&HOST_HISTORY, &[], query))
    {
        match response {
            Ok(parts) => {
                for part in parts {
                    let time_ms = part.time_ms;
                    points
                        .entry(time_ms)
                        .or_insert_with(|| MetricsPoint { time_ms, ..MetricsPoint::default() })
                        .add(&part);
                }
            }
            Err(error) => {
                log::warn!(host:% = host, error:% = os::text::chain(&error); "failed to read the history of a host");
                missing.push(host);
            }
        }
    }
    missing.sort();
    Ok(MetricsHistory {
        from_ms: query.from_s * 1_000,
        until_ms: (query.from_s + query.steps * query.step_s) * 1_000,
        step_s: query.step_s,
        points: points.into_values().collect(),
        missing,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_S: u64 = 86_400;
    const MIDNIGHT_S: u64 = 20_000 * DAY_S;
    const NOW_S: u64 = MIDNIGHT_S + 30;

    #[test]
    fn steps_fit_the_stored_resolution_and_end_with_the_requested_time() {
        // The range, step and end, then the expected step, number of steps and start of the last step.
        let cases = [
            (None, None, None, (60, 60, MIDNIGHT_S)),
            (Some(1), Some(1), Some(u64::MAX), (60, 1, MIDNIGHT_S)),
            (Some(DAY_S), None, None, (240, 360, MIDNIGHT_S)),
            (Some(DAY_S), Some(1), None, (60, 1_440, MIDNIGHT_S)),
            (Some(7 * DAY_S), None, None, (1_800, 336, MIDNIGHT_S)),
            (Some(7 * DAY_S), Some(60), None, (600, 1_008, MIDNIGHT_S)),
            (Some(3_600), Some(90), Some(MIDNIGHT_S - 1), (120, 30, MIDNIGHT_S - 120)),
            (Some(3_600), Some(60), Some(NOW_S - 2 * DAY_S), (600, 6, MIDNIGHT_S - 2 * DAY_S)),
        ];
        for (range, step, until, expected) in cases {
            let HistoryQuery { from_s, step_s, steps, .. } = plan(NOW_S, range, step, until).unwrap();
            assert_eq!((step_s, steps, from_s + (steps - 1) * step_s), expected, "{range:?} {step:?} {until:?}");
        }
        let invalid = [
            (Some(0), None, None, "range"),
            (Some(7 * DAY_S + 1), None, None, "range"),
            (None, Some(0), None, "step"),
            (None, Some(u64::MAX), None, "step"),
            // Seconds were given for milliseconds.
            (None, None, Some(NOW_S / 1_000), "until"),
        ];
        for (range, step, until, field) in invalid {
            assert!(plan(NOW_S, range, step, until).unwrap_err().message.contains(field), "{field}");
        }
    }
}
