//! Gets a token by a user's approval in a browser, which may be on another machine.

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use api::controller::{self as endpoints, DeviceSignIn, InvitationLink, PasskeyStart, user_code};
use api::dashboard::{DEVICE_PATH, INVITATION_PATH};
use api::keyring::Confidential;
use rpc::Client;
use types::{ApiError, Code, Fault};

use crate::apps::open;
use crate::support::term;

/// The time for which the CLI waits for a person in a browser, and the interval at which it checks.
const APPROVAL_TIMEOUT: Duration = Duration::from_mins(10);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Poll until a person has decided. A controller that is being replaced does not end the wait.
pub(super) fn wait<T>(mut poll: impl FnMut() -> Result<Option<T>, rpc::CallError>) -> Result<T> {
    let until = os::clock::now().after(APPROVAL_TIMEOUT);
    while os::clock::now() < until {
        match poll().map_err(ApiError::from) {
            Ok(Some(decided)) => return Ok(decided),
            Err(error) if !error.retryable && error.code != Code::Unavailable => return Err(error.into()),
            _ => os::clock::pause(POLL_INTERVAL),
        }
    }
    bail!(Fault::Unavailable.error("nobody approved this within ten minutes").hint("run the command again"))
}

/// The page at which the user approves: that of an unused invitation, or else the dashboard's own.
fn page(controller: &Client, invitation: Option<&InvitationLink>, code: &str) -> Result<String> {
    if let Some(link) = invitation {
        let request = PasskeyStart { origin: link.origin.clone(), invitation: Some(Confidential(link.code.clone())) };
        match controller.call(&endpoints::SIGN_IN_PASSKEY_START, &[], &request).map_err(ApiError::from) {
            Ok(_) => return Ok(format!("{}{INVITATION_PATH}?code={code}#{}", link.origin, link.code)),
            Err(error) if error.code == Code::Unauthorized => {
                term::note(&format!("{}, so sign in with your passkey", error.message))
            }
            Err(error) => return Err(error.into()),
        }
    }
    let options = controller.call(&endpoints::SIGN_IN_OPTIONS, &[], &())?;
    let none = || {
        Fault::Validation
            .error("this cluster has no users who could sign in with a browser")
            .hint("log in with a token, or ask an admin for an invitation: `slipway user invite NAME`")
    };
    let origin = options.dashboard.filter(|_| options.has_users || options.oidc_issuer.is_some()).ok_or_else(none)?;
    Ok(format!("{origin}{DEVICE_PATH}?code={code}"))
}

/// The secret of a new token of the user who approves.
pub(super) fn token(controller: &Client, invitation: Option<&InvitationLink>) -> Result<String> {
    let request = DeviceSignIn { device_code: Confidential(os::entropy::secret()), machine: machine() };
    let code = user_code(&request.device_code.0);
    let url = page(controller, invitation, &code).context("start the login")?;
    term::note(&format!("Open this in a browser on any machine, and check that it shows the code {code}:\n  {url}"));
    open::launch(&url);
    Ok(wait(|| controller.call(&endpoints::SIGN_IN_DEVICE, &[], &request))?.secret)
}

/// The first label of this machine's name.
fn machine() -> String {
    let output = std::process::Command::new("hostname").output().map(|output| output.stdout).unwrap_or_default();
    String::from_utf8_lossy(&output).trim().split('.').next().unwrap_or_default().to_owned()
}
