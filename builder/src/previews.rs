//! The waits of a preview's build: for its data, and for the previews of other apps that it refers to.

use std::time::Duration;

use api::controller::{self as endpoints, HeadStatus};
use os::clock;
use rpc::Client;
use types::app::App;
use types::preview::{Preview, PreviewPhase};
use types::route::RouteKind;
use types::{ApiError, AppId, Fault};

use crate::context::{Builder, Context};
use crate::core::changes::Variables;
use crate::output::Output;
use crate::pipeline::Pipeline;

const POLL_INTERVAL: Duration = Duration::from_millis(40);

/// The longest wait for another app to decide whether a pull request gets a preview, and the time between checks.
const DECISION_TIMEOUT: Duration = Duration::from_secs(60);
const DECISION_INTERVAL: Duration = Duration::from_millis(250);

/// Returns a preview once it can be deployed. The controller ends a preparation that takes too long.
///
/// # Errors
/// If its data could not be prepared.
pub fn await_data(context: &Context<'_>, mut app: App, output: &Output<'_>) -> Result<App, ApiError> {
    let is_new = app.preview.as_ref().is_some_and(|preview| preview.phase == PreviewPhase::Preparing);
    while let Some(preview) = app.preview.as_deref() {
        let mut notes = preview.notes.iter().filter(|_| is_new);
        match preview.phase {
            PreviewPhase::Preparing => context.cancel.check()?,
            PreviewPhase::Ready => {
                notes.for_each(|note| output.detail(note));
                break;
            }
            PreviewPhase::Failed => {
                let cause = notes.next_back().map_or("its data could not be prepared", String::as_str);
                let error = Fault::DeployFailed.error(format!("the preview {} was not created: {cause}", app.name));
                return Err(error.hint("correct the cause, and push again"));
            }
        }
        clock::pause(POLL_INTERVAL);
        app = context.builder.controller.call(&endpoints::APP, &[app.id.as_str()], &())?;
    }
    Ok(app)
}

impl Builder {
    /// The URL of an app's first HTTP route that has no wildcard.
    #[must_use]
    pub fn url_of(&self, app: &AppId) -> Option<String> {
        let https_port = self.controller.call(&endpoints::STATUS, &[], &()).ok()?.data.https_port;
        let routes = self.controller.call(&endpoints::ROUTES, &[app.as_str()], &()).ok()?;
        let route = routes.iter().find(|route| route.kind == RouteKind::Http && !route.domain.contains('*'))?;
        Some(route.url(self.options.http_port, https_port))
    }
}

/// Whether `other` follows the same repository, and has yet to give this commit of the pull request a preview or to skip it.
fn is_undecided(controller: &Client, (preview, commit): (&Preview, &str), other: &AppId) -> bool {
    let connection = |app: &AppId| controller.call(&endpoints::CONNECTION, &[app.as_str()], &()).ok();
    let both = preview.pull_request.and_then(|number| Some((number, connection(&preview.parent)?, connection(other)?)));
    both.is_some_and(|(number, own, other)| {
        let head = other.state.pull_requests.get(&number).filter(|head| head.commit == commit);
        own.settings.url == other.settings.url
            && head.is_none_or(|head| {
                matches!(head.status, HeadStatus::Queued | HeadStatus::Waiting | HeadStatus::Building)
            })
    })
}

impl Pipeline<'_> {
    /// The variables with the URLs of other apps, or of their previews of the same branch.
    pub(crate) fn references(&self) -> Result<Variables, ApiError> {
        let Some(preview) = self.context.app.preview.as_deref() else { return Ok(Variables::new()) };
        let mut variables = Variables::new();
        for (name, app) in &preview.settings.references {
            let url = self.referred_url(preview, app)?.map(|url| url.trim_end_matches('/').to_owned());
            match &url {
                Some(url) => self.output.detail(&format!("{name} is {url}")),
                None => {
                    self.output.warn(&format!("{name} is not set: the app that it refers to is gone, or has no URL"))
                }
            }
            variables.insert(name.clone(), url);
        }
        Ok(variables)
    }

    fn referred_url(&self, own: &Preview, app: &AppId) -> Result<Option<String>, ApiError> {
        let Context { builder, cancel, .. } = self.context;
        let (controller, deadline) = (&builder.controller, clock::now().after(DECISION_TIMEOUT));
        let mut is_asked = false;
        loop {
            // Read first, since the other preview exists before its build has ended.
            let is_undecided = is_undecided(controller, (own, &self.revision.commit), app);
            let all = match controller.call(&endpoints::PREVIEWS, &[app.as_str()], &()) {
                Err(error) if error.is_not_found() => return Ok(None),
                all => all?,
            };
            let is_same = |other: &Preview| (other.pull_request, &other.branch) == (own.pull_request, &own.branch);
            if let Some(one) = all.previews.into_iter().find(|one| is_same(&one.preview)) {
                return Ok(one.url);
            } else if all.settings.is_none() || !is_undecided {
                return Ok(builder.url_of(app));
            } else if clock::now() >= deadline {
                let error =
                    Fault::Timeout.error("an app that the preview refers to has not decided on its own preview");
                return Err(ApiError { retryable: true, ..error.hint("`slipway repo` of that app shows why") });
            } else if !std::mem::replace(&mut is_asked, true) {
                // Its next poll may be minutes away. If this fails, that poll still comes.
                let _ = controller.call(&endpoints::CONNECTION_SYNC, &[app.as_str()], &());
            }
            cancel.check()?;
            clock::pause(DECISION_INTERVAL);
        }
    }
}
