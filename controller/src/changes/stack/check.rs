//! Has the hosts compare the cluster's layers with the mirrors, and stores the result.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::cell::HOSTS;
use api::host::STACK_CHECK;
use api::objects::{APPS, ARTIFACTS, LATEST, stack_generation};
use api::stack_updates::{self, CHECKS};
use controller_core::stack_update::checked;
use types::stack::LayerUpdates;
use types::stack_update::StackCheck;
use types::{ApiError, Code, Digest};

use super::outdated;
use crate::records::cluster::hosts::hosts;
use crate::records::state::Controller;

/// The time for one host's answer. It may have to wait for several mirrors that are down.
const ANSWER_MAX: Duration = Duration::from_mins(15);

/// Check the layers of all artifacts, since a rollback can bring any of them back.
pub(crate) fn run(controller: &Controller) -> Result<StackCheck, ApiError> {
    let mut layers = BTreeSet::new();
    for row in ARTIFACTS.scan(&controller.store) {
        layers.extend(row?.value.stack_layers().iter().cloned());
    }
    let layers = Vec::from_iter(layers);
    let answers = ask_hosts(controller, &layers)?;
    let before = stack_updates::check(&controller.store)?;
    let mut used = BTreeSet::new();
    for row in APPS.scan(&controller.store) {
        used.extend(outdated::stack_layers(&outdated::artifacts(controller, &row?.value)?));
    }
    let check = checked(&before, (&layers, &Vec::from_iter(used)), answers, os::clock::wall().unix_millis());
    CHECKS.put(&controller.store, &[LATEST], &check, None)?;
    Ok(check)
}

/// Each host answers for the layers that it has, and the next one is asked for the rest. Also returns the reasons for missing answers.
pub(crate) fn ask_hosts(
    controller: &Controller,
    layers: &[Digest],
) -> Result<(Vec<LayerUpdates>, Vec<String>), ApiError> {
    let generation = stack_generation(&controller.store)?.to_string();
    let mut answers = BTreeMap::<Digest, LayerUpdates>::new();
    let mut silent = Vec::new();
    let live = hosts(controller, ANSWER_MAX)?;
    for row in HOSTS.list(&controller.store, &[])?.0 {
        if live.iter().all(|(host, _)| *host != row.value.id) {
            silent.push(format!("{} is down, and may have layers that no other host has", row.id));
        }
    }
    for (host, client) in live {
        let is_open = |digest: &&Digest| answers.get(*digest).is_none_or(|answer| answer.error.is_some());
        let open = Vec::from_iter(layers.iter().filter(is_open).cloned());
        if open.is_empty() {
            break;
        }
        match client.call_query(&STACK_CHECK, &[], &[("generation", &generation)], &open) {
            Ok(found) => answers.extend(found.into_iter().map(|one| (one.digest.clone(), one))),
            Err(error) if error.code() == Some(Code::NoSuchEndpoint) => {
                silent.push(format!("{host} runs a version of Slipway that cannot check layers"));
            }
            Err(error) => silent.push(format!("{host} has not checked its layers: {}", ApiError::from(error).message)),
        }
    }
    Ok((answers.into_values().collect(), silent))
}
