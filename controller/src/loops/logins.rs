//! Keeps the rows from which routers check logins in step with users, tokens and sessions.

use std::time::Duration;

use api::dashboard::{LOGINS, OIDC, SESSIONS};
use api::objects::TOKENS;
use api::users::USERS;

use super::failures::Failures;
use crate::changes;
use crate::records::logins;
use crate::records::state::Controller;

/// The shortest interval between rounds.
const GAP: Duration = Duration::from_millis(500);

/// The longest one. It bounds the delay of changes that no watch sees and no barrier follows: expiry, the apps of a project, the
/// dashboard's address.
const INTERVAL: Duration = Duration::from_secs(30);

/// Follow the credentials until the term ends.
pub(crate) fn run(controller: &Controller) {
    let apps = LOGINS.key(&[logins::APPS, ""]);
    let prefixes = [apps.as_str(), TOKENS.prefix(), SESSIONS.prefix(), USERS.prefix(), OIDC.prefix()];
    let Ok(changed) = controller.store.changed(&prefixes, &controller.shutdown) else { return };
    let mut failures = Failures::new("update the logins of private apps");
    while !controller.shutdown.asked() {
        let outcome = changes::logins::update(controller);
        controller.shutdown.wait_for(GAP);
        failures.record(&controller.store, &outcome);
        if outcome.is_ok() {
            let _ = changed.wait(INTERVAL);
        }
    }
}
