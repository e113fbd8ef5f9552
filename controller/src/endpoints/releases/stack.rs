//! The stack: the generation that builds use, its layers for external clients, and its updates.

use api::controller::{self as endpoints, Stack};
use api::host::StackProgress;
use api::objects::{ARTIFACTS, stack_generation};
use rpc_server::serve::{Call, LineWriter, Service};
use types::ApiError;
use types::stack::{Distribution, Layer, LayerName, META_LAYERS};

use crate::changes::stack::{self, LayerRequest, check, outdated, settings, update};
use crate::records::change::Caller;
use crate::records::permissions;
use crate::records::state::Controller;

pub(crate) fn with_endpoints(service: Service<Controller>) -> Service<Controller> {
    service
        .on(&endpoints::STACK, |c, call, ()| show(c, call))
        .on(&endpoints::STACK_SET, set)
        .lines(&endpoints::STACK_LAYER, |c, call, (), out| layer(c, call, out))
        .on(&endpoints::STACK_UPDATES, |c, call, ()| outdated::report(c, call.flag("downtime")))
        .on(&endpoints::STACK_CHECK, |c, _, ()| check::run(c))
        .on(&endpoints::STACK_UPDATE_START, |c, call, new| update::start(c, &Caller::of(call), &new))
        .on(&endpoints::STACK_UPDATE, |c, _, ()| update::latest(c))
        .on(&endpoints::STACK_UPDATE_CANCEL, |c, call, ()| update::cancel(c, &Caller::of(call)))
        .on(&endpoints::STACK_SETTINGS, |c, _, ()| Ok(api::stack_updates::settings(&c.store)?))
        .on(&endpoints::STACK_SETTINGS_SET, |c, call, new| settings::set(c, &Caller::of(call), &new))
}

/// `GET /stack`
fn show(controller: &Controller, call: &Call) -> Result<Stack, ApiError> {
    let mut stack = Stack { generation: stack_generation(&controller.store)?, ..Stack::default() };
    if call.flag("layers") {
        let mut used =
            vec![(Distribution::CURRENT, LayerName::Run.into()), (Distribution::CURRENT, LayerName::Git.into())];
        for row in ARTIFACTS.scan(&controller.store) {
            let row = row?;
            let names = row.value.meta.get(META_LAYERS).into_iter().flat_map(|names| names.split(','));
            used.extend(names.filter_map(Layer::parse).map(|layer| (Distribution::of(&row.value.meta), layer)));
        }
        for (distribution, layer) in used {
            if let Layer::Named(name) = layer {
                stack.layers.insert(name);
            }
            stack.distributions.entry(distribution.as_str().to_owned()).or_default().insert(layer);
        }
    }
    Ok(stack)
}

/// `PUT /stack`
fn set(controller: &Controller, call: &Call, new: Stack) -> Result<Stack, ApiError> {
    stack::set_generation(controller, call.into(), &new)?;
    Ok(new)
}

/// `POST /stack/:layer`: on the first host that answers. Others take it from there.
fn layer(controller: &Controller, call: &Call, out: &mut LineWriter<'_, '_, StackProgress>) -> Result<(), ApiError> {
    let layer = Layer::parse(call.param(0)).ok_or_else(|| ApiError::not_found("stack layer", call.param(0)))?;
    let generation = match call.number("generation")? {
        Some(asked) => permissions::need_cluster_admin(call.by(), "another generation of the stack").map(|()| asked)?,
        None => stack_generation(&controller.store)?,
    };
    let distribution = Distribution::of_query(call.query("distribution"))?;
    stack::make(
        controller,
        &LayerRequest {
            layer,
            distribution,
            generation,
            replaces: call.query("replaces"),
            app: call.by().grant.apps.first(),
        },
        &mut |line| out.send(line),
    )
}
