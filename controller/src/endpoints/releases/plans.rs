//! Dry runs: a change is validated and planned, and nothing is written.

use api::controller::{Changes, HowToDeploy, NewPlan, Plan, PlanStep};
use controller_core::deployment::{Stage, rehearse};
use rpc_server::serve::Call;
use types::app::{App, Release};
use types::{ApiError, DeploymentId, ReleaseId};

use super::history::{Values, between};
use crate::changes;
use crate::changes::deployments::{self, DeployRequest};
use crate::changes::formations;
use crate::records::change::Caller;
use crate::records::formations::Counts;
use crate::records::state::Controller;
use crate::records::{self, secrets};

/// Steps that are told; a plan with more is one of many alike.
const STEPS_MAX: usize = 200;

pub(crate) fn plan(controller: &Controller, call: &Call, new: &NewPlan) -> Result<Plan, ApiError> {
    let app = controller.app(call.param(0))?.value;
    let current = app.release.as_ref().map(|id| controller.release(id.as_str())).transpose()?.map(|row| row.value);
    if !new.scale.is_empty() {
        return scaled(controller, app, current, &new.scale);
    }
    let release = match &new.release {
        Some(new) => {
            let id = ReleaseId::parse(&os::entropy::uuid()).expect("a UUID is an id");
            let draft = changes::releases::new::draft(controller, &Caller::of(call), new, &id)?;
            if draft.app.id != app.id {
                return Err(ApiError::invalid("release.app_id", "differs from the app of the plan"));
            }
            draft.release
        }
        None if new.deploy.is_empty() => {
            return Err(ApiError::invalid("release", "is required unless deploy or scale is given"));
        }
        None => {
            let release = controller.release_of(&app, &new.deploy)?.value;
            let copy = changes::releases::new::renewed(
                controller,
                &Caller::of(call),
                &app,
                &release,
                &HowToDeploy::default(),
            )?;
            copy.map_or(release, |copy| copy.release)
        }
    };
    let id = DeploymentId::parse(&os::entropy::uuid()).expect("a UUID is an id");
    let how = new.release.as_ref().map_or_else(HowToDeploy::default, |new| new.how.clone());
    let asked = DeployRequest { how: &how, by: &call.by().name, made_from: None, awaits: None, undoes: None };
    let deployment = deployments::planned(controller, &app, &release, id, &asked)?;
    let steps = rehearse(&records::deployments::order(&app, &deployment, &release, &controller.artifacts(&release)?));
    let old = current.map(|current| secrets::open(controller, current)).transpose()?;
    Ok(Plan {
        changes: between(old.as_ref(), &secrets::open(controller, release)?, Values::Hidden),
        old_release: app.release,
        strategy: deployment.strategy,
        steps: steps.into_iter().take(STEPS_MAX).map(step).collect(),
        notes: deployment.progress.notes,
    })
}

fn step(stage: Stage) -> PlanStep {
    PlanStep { old: stage.old, new: stage.new, share: stage.share }
}

fn scaled(controller: &Controller, app: App, current: Option<Release>, scale: &Counts) -> Result<Plan, ApiError> {
    let release = current.ok_or_else(|| ApiError::not_found("release of app", app.name.as_str()))?;
    let old = controller.formation(&app, &release)?.map(|row| row.value.processes).unwrap_or_default();
    let mut new = old.clone();
    new.extend(scale.clone());
    formations::check(controller, &app, &release, &old, &new)?;
    let steps = if old == new { vec![old] } else { vec![old, new] };
    Ok(Plan {
        changes: Changes { from: Some(release.version), to: release.version, differences: Vec::new() },
        old_release: app.release,
        strategy: app.strategy,
        steps: steps.into_iter().map(|old| PlanStep { old, ..PlanStep::default() }).collect(),
        notes: Vec::new(),
    })
}
