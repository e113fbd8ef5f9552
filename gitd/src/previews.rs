//! Finds, creates and ends the previews of an app. The controller prepares their data.

use api::controller::{self as endpoints, NewPreview, PreviewBranch};
use api::phases::Phases;
use builder::Output;
use os::clock;
use types::ApiError;
use types::app::App;
use types::preview::PreviewPhase;

use crate::core::refs;
use crate::session::Session;

/// The branches that the app's previews run.
pub(crate) fn branches(session: &Session<'_>) -> Result<Vec<PreviewBranch>, ApiError> {
    let app = &session.context.app;
    if app.previews.is_none() {
        return Ok(Vec::new());
    }
    let mut branches =
        session.receiver.builder.controller.call(&endpoints::PREVIEW_BRANCHES, &[app.id.as_str()], &())?;
    branches.retain(|one| !refs::deploys(&one.branch, session.chosen_branch()));
    Ok(branches)
}

/// Returns a preview once it can be deployed. It is created if it is missing.
pub(crate) fn open(
    parent: &Session<'_>,
    new: &NewPreview,
    output: &Output<'_>,
    phases: &mut Phases,
) -> Result<App, ApiError> {
    let context = &parent.context;
    let app = context.user_controller.call(&endpoints::PREVIEW_CREATE, &[context.app.id.as_str()], new)?;
    let is_new = app.preview.as_ref().is_some_and(|preview| preview.phase == PreviewPhase::Preparing);
    if let Some(preview) = app.preview.as_ref().filter(|_| is_new) {
        let data = match (&preview.settings.source, preview.settings.scrub.as_str()) {
            (None, _) => "empty data",
            (Some(_), "") => "forked data",
            (Some(_), _) => "forked and scrubbed data",
        };
        output.step(&format!("Creating the preview {}, with {data}", app.name));
        phases.enter(clock::now(), "Preparing the preview");
    }
    builder::await_data(context, app, output)
}

/// Ends the preview of a pushed branch.
pub(crate) fn end(parent: &Session<'_>, branch: &str, output: &Output<'_>) -> Result<(), ApiError> {
    let (controller, app) = (&parent.context.user_controller, parent.context.app.id.as_str());
    let all = controller.call(&endpoints::PREVIEWS, &[app], &())?.previews;
    let one = all.iter().find(|one| one.preview.pull_request.is_none() && one.preview.branch == branch);
    let one =
        one.ok_or_else(|| ApiError::not_found("preview of branch", branch).hint("`slipway previews` lists them"))?;
    delete(controller, app, one.id.as_str())?;
    output.step(&format!("Ended the preview {}, and deleted its data", one.name));
    Ok(())
}

/// Deletes a preview that may be gone already, as after a repeated request.
pub(crate) fn delete(controller: &rpc::Client, parent: &str, preview: &str) -> Result<(), ApiError> {
    match controller.call(&endpoints::PREVIEW_DELETE, &[parent, preview], &()) {
        Err(error) if !error.is_not_found() => Err(error.into()),
        _ => Ok(()),
    }
}
