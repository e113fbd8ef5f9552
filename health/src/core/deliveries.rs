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
        let app = subject.app_name.as_ref().map(|app| format!(" --app {app}")).unwrap_or_default();
        let found = Found::new(format!("{kind}/{}", failing.id), code, subject, Warning, &evidence);
        report.add(found.next(format!("check the receiver; `slipway {kind}{app}` shows the state")).hold(LONG_HOLD_MS));
    }
}
