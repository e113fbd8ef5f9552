//! Keeps a service on a database that was moved in, while its file may still have the URL of the source.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use types::app::Map;
use types::move_in::url::{leads_to, redirect, stays_moved};
use types::provider::Resource;

use super::target::{Inputs, Target};

/// The service's resources that were moved in.
fn resources(inputs: Inputs<'_>) -> impl Iterator<Item = &Resource> {
    inputs.member().into_iter().flat_map(|member| &member.resources).filter(|resource| !resource.replaces.is_empty())
}

/// Those of them that it uses in place of their sources.
fn in_use(inputs: Inputs<'_>) -> impl Iterator<Item = &Resource> {
    resources(inputs)
        .filter(move |resource| inputs.current().is_some_and(|release| stays_moved(&release.env, resource)))
}

/// Give the file's variables that lead to a source the values of its resource.
pub(super) fn redirect_file(inputs: Inputs<'_>, variables: &mut Map, notes: &mut Vec<String>) {
    for resource in in_use(inputs) {
        let names = redirect(variables, resource);
        if !names.is_empty() {
            notes.push(format!(
                "stays on the resource {:.8}, although the file has the database that it was moved from in {}",
                resource.id.as_str(),
                names.join(", ")
            ));
        }
    }
}

/// Do the same for the variables of process types. A resource's variable that the file has stopped naming gets the resource's value.
pub(super) fn keep(inputs: Inputs<'_>, target: &mut Target) {
    for resource in in_use(inputs) {
        let others = target.native.iter_mut().flat_map(|native| native.processes.values_mut());
        others.chain([&mut target.spec]).for_each(|process| _ = redirect(&mut process.env, resource));
    }
    let Some(current) = inputs.current() else { return };
    // Before the switch, none of the app's variables leads to the resource.
    for resource in resources(inputs).filter(|resource| leads_to(&current.env, resource)) {
        for (name, value) in resource.env.iter().filter(|(name, _)| current.env.contains_key(*name)) {
            target.env.entry(name.clone()).or_insert_with(|| value.clone());
        }
    }
}
