//! Plans the commit of a pull request for the project itself, so that its comment can say what a merge would do.
//!
//! The plan reads the pull request's files with the project's variables, and its notes and errors can quote those. So only its outline is kept.

use api::controller as endpoints;
use compose::client::Deployment;
use types::app::App;
use types::compose::{ComposePlan, home_of};
use types::project::MergePlan;
use types::{ApiError, Code};

use super::files::Files;
use super::supplier::Receiver;
use crate::pipeline::Pipeline;

impl Pipeline<'_> {
    /// `None` for any other build, for a fork or a bot, and if the controller does not answer.
    pub(super) fn plan_merge(&self, files: &mut Files) -> Option<MergePlan> {
        let context = self.context;
        let preview = context.app.preview.as_deref().filter(|one| one.pull_request.is_some() && one.shares_builds())?;
        let (controller, id) = (&context.builder.controller, [preview.parent.as_str()]);
        let parent = controller.call(&endpoints::APP, &id, &()).ok()?;
        let variables = controller.call(&endpoints::APP_RELEASE, &id, &()).ok()?.env;
        let own = std::mem::replace(&mut files.variables, variables);
        let plan = self.plan_for(&parent, files);
        files.variables = own;
        match plan {
            Ok(plan) => Some(MergePlan::of(&plan)),
            Err(error) if error.retryable || matches!(error.code, Code::Unavailable | Code::StoreUnavailable) => None,
            Err(_) => Some(MergePlan { is_refused: true, ..MergePlan::default() }),
        }
    }

    fn plan_for(&self, parent: &App, files: &Files) -> Result<ComposePlan, ApiError> {
        let Pipeline { context, output, source, options, .. } = self;
        let name = home_of(parent).ok_or_else(|| ApiError::not_found("project of app", parent.name.as_str()))?;
        let (project, request, _) = self.load(files, parent, name)?;
        let controller = context.builder.controller.clone().header(endpoints::FOR_APP, parent.id.to_string());
        let controller = controller.header(endpoints::AS_CONNECTOR, "1".to_owned());
        let services = controller.call(&endpoints::COMPOSE, &[name], &())?;
        let (uploader, subject, seen) = (controller.clone(), String::new(), Vec::new().into());
        let supplier =
            &Receiver { context, output, source: *source, files, controller, uploader, subject, options, seen };
        Deployment { supplier, name, project: &project, request }.plan(&services)
    }
}
