//! Builds the layers of an update's generation, and lets builds use them once the apps have shown that they work.

use api::controller::Stack;
use api::objects::stack_generation;
use controller_core::stack_update::Progress;
use types::stack::{Distribution, Layer, LayerName};
use types::stack_update::{StackUpdate, StepState};
use types::{ApiError, Code, Digest, Fault};

use super::super::runner::Retries;
use super::rebase;
use crate::changes::stack::{self, LayerRequest, check, layer_names, outdated};
use crate::records::change::By;
use crate::records::state::Controller;

#[derive(Default)]
pub(super) struct Builder {
    /// The layers that are left, the next one last. A new leader begins again, and finds the first ones built.
    left: Option<Vec<(Distribution, Layer)>>,
    retries: Retries,
    /// The new base layers.
    bases: Vec<Digest>,
}

impl Builder {
    /// Build the next layer.
    pub(super) fn advance(&mut self, controller: &Controller, update: &StackUpdate) -> Result<Progress, ApiError> {
        let left = match &mut self.left {
            Some(left) => left,
            None => self.left.insert(needed(controller, update)?),
        };
        let Some((distribution, layer)) = left.last().cloned() else {
            return self.confirm(controller);
        };
        // The record names the layer before its build, which takes a while.
        let text = format!("the build of the layer {}", layer.label());
        if update.waiting.as_ref() != Some(&text) || update.is_cancelled {
            return Ok(Progress::Working(text));
        }
        let is_platforms =
            distribution == Distribution::CURRENT && (layer == LayerName::Run || layer == LayerName::Git);
        let request = LayerRequest { layer, distribution, generation: update.generation, replaces: None, app: None };
        match self.retries.judge(stack::made(controller, &request))? {
            Ok(made) if made.name == LayerName::Run => self.bases.push(made.digest),
            Ok(_) => {}
            Err(error) if is_platforms => return Ok(Progress::Failed(error.message)),
            // One app's package that is gone must not keep all others from their fixes. Its own step reports it.
            Err(error) if matches!(error.fault(), Fault::PackageUnavailable | Fault::VersionUnavailable) => {}
            Err(error) => return Ok(Progress::Failed(error.message)),
        }
        left.pop();
        self.advance(controller, update)
    }

    /// A build goes on without a security archive that does not answer, so the mirrors are asked once more.
    fn confirm(&self, controller: &Controller) -> Result<Progress, ApiError> {
        let (answers, _) = check::ask_hosts(controller, &self.bases)?;
        Ok(match answers.into_iter().find_map(|answer| answer.error) {
            Some(error) => Progress::Failed(format!("they may lack the fixes: {error}")),
            None => Progress::Succeeded { is_watched: false },
        })
    }
}

/// The layers of the git receiver and of the steps, the lowest last.
fn needed(controller: &Controller, update: &StackUpdate) -> Result<Vec<(Distribution, Layer)>, ApiError> {
    let mut all = Vec::from([LayerName::Run, LayerName::Git].map(|name| (Distribution::CURRENT, Layer::from(name))));
    for step in update.steps.iter().filter(|step| step.has_new_layers && step.state == StepState::Pending) {
        let Some(app) = rebase::app_of(controller, step)? else { continue };
        for artifact in outdated::artifacts(controller, &app)? {
            for name in layer_names(&artifact) {
                let layer = (Distribution::of(&artifact.meta), name);
                if !all.contains(&layer) {
                    all.push(layer);
                }
            }
        }
    }
    all.reverse();
    Ok(all)
}

pub(super) fn switch(controller: &Controller, update: &StackUpdate) -> Result<Progress, ApiError> {
    if stack_generation(&controller.store)? < update.generation {
        stack::set_generation(controller, By::Platform, &Stack { generation: update.generation, ..Stack::default() })?;
    }
    // The daemons deploy the git receiver on the layers of the new generation.
    let receiver = match controller.app(api::receiver::SERVICE) {
        Err(error) if error.code == Code::NotFound => return Ok(Progress::Succeeded { is_watched: false }),
        found => found?.value,
    };
    let (layer, generation) = (LayerName::Git.into(), stack_generation(&controller.store)?);
    let request = LayerRequest { layer, distribution: Distribution::CURRENT, generation, replaces: None, app: None };
    let git = stack::made(controller, &request)?.digest;
    if outdated::stack_layers(&outdated::artifacts(controller, &receiver)?).contains(&git) {
        return Ok(Progress::Succeeded { is_watched: false });
    }
    Ok(Progress::Recovering("the git receiver to run on the new layers".to_owned()))
}
