//! The check of each app's rate of 5xx responses.

use types::Fault;
use types::condition::Severity::{Critical, Warning};

use super::observation::{Observation, Traffic};
use super::report::{Found, Report};
use crate::limits::{ABANDONED_PERCENT_MIN, ERROR_PERCENT_CRITICAL, ERROR_PERCENT_MIN, ERRORS_MIN};

pub(super) fn check(seen: &Observation, report: &mut Report) {
    let Some((objects, traffic)) = seen.objects.as_ref().and_then(|objects| Some((objects, objects.traffic.as_ref()?)))
    else {
        return report.skip("errors/");
    };
    for (id, Traffic { requests, errors, abandoned }) in traffic {
        // Browsers cancel some requests all the time. If nearly all end so, the app hangs.
        let hangs = abandoned > errors && (errors + abandoned) * 100 >= requests * ABANDONED_PERCENT_MIN;
        let errors = &if hangs { errors + abandoned } else { *errors };
        let percent = errors.saturating_mul(100) / requests.max(&1);
        let Some(app) = objects.apps.get(id).filter(|_| *errors >= ERRORS_MIN && percent >= ERROR_PERCENT_MIN) else {
            continue;
        };
        let name = &app.name;
        let routed = app.running.iter().filter(|(_, process)| process.is_routed);
        let causes = Vec::from_iter(
            routed.flat_map(|(kind, _)| ["crash", "blocked"].map(|check| format!("{check}/{id}/{kind}"))),
        );
        let is_cause = |Found { condition, is_effect, .. }: &Found| {
            // Other critical conditions of a datastore can last for weeks while it works.
            let is_datastore =
                condition.code == Fault::DatastoreNoPrimary && condition.subject.apps().any(|app| app == id);
            !is_effect && condition.severity == Critical && (is_datastore || causes.contains(&condition.id))
        };
        let cause = report.found.iter().find(|found| is_cause(found));
        let severity = if percent >= ERROR_PERCENT_CRITICAL { Critical } else { Warning };
        let evidence = match hangs {
            true => format!(
                "{errors} of {requests} requests to {name} in the last minute failed, or their clients gave up waiting"
            ),
            false => format!("{name} answered {errors} of {requests} requests in the last minute with a 5xx status"),
        };
        let subject = objects.subject("app", name.to_string(), Some(id));
        let found = Found::new(format!("errors/{id}"), Fault::ErrorRateHigh, subject, severity, &evidence);
        let next = format!("`slipway log --app {name} --requests` shows the requests and the app's output");
        let found = found.next(next).effect_if(cause.is_some()).beside(cause);
        report.add(found);
    }
}
