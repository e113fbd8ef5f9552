//! Checks of log sinks and alert destinations.

use types::Fault;
use types::condition::Severity::Warning;

use super::observation::Observation;
use super::report::{Found, Report};
use crate::limits::LONG_HOLD_MS;

pub(super) fn check(seen: &Observation, report: &mut Report) {
    let Some(objects) = &seen.objects else {
        report.skip("sink/");
        return report.skip("alert/");
    };
    let sinks = objects.sinks.iter().map(|sink| ("sink", "sink", Fault::SinkFailing, sink));
    let alerts = objects.alerts.iter().map(|alert| ("alert", "alert destination", Fault::AlertFailing, alert));
    for (kind, title, code, failing) in sinks.chain(alerts) {
        let short = format!("{:.8}", failing.id);
        let evidence = format!("{title} {short} fails: {}", failing.error);
        let subject = objects.subject(kind, short, failing.app.as_ref());
        let found = Found::new(format!("{kind}/{}", failing.id), code, subject, Warning, &evidence);
        report.add(found.hold(LONG_HOLD_MS));
    }
}
