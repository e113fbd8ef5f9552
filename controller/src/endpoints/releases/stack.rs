//! The stack: the generation that builds use, and its layers for external clients.

use api::controller::Stack;
use api::host::StackProgress;
use api::objects::{ARTIFACTS, SETTINGS, STACK_SETTING, Setting, stack_generation};
use rpc_server::serve::{Call, LineWriter};
use types::ApiError;
use types::stack::{Distribution, Layer, LayerName, META_LAYERS};

use crate::changes::stack::{self, LayerRequest};
use crate::records::change::{Change, json};
use crate::records::permissions;
use crate::records::state::Controller;

/// `GET /stack`
pub(crate) fn show(controller: &Controller, call: &Call) -> Result<Stack, ApiError> {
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
pub(crate) fn set(controller: &Controller, call: &Call, new: Stack) -> Result<Stack, ApiError> {
    let (before, _) = controller.writer.commit(call, || {
        let before = stack_generation(&controller.store)?;
        if new.generation <= before {
            return Err(ApiError::invalid("generation", &format!("must be later than {before}")));
        }
        let setting = Setting { value: new.generation.to_string() };
        let change = Change::new().with(|txn| SETTINGS.put_in(txn, &[STACK_SETTING], &setting));
        Ok((change.tell(None, "stack", &setting.value, json(&new)), before))
    })?;
    // Builds that are under way have the generation before, and no artifact yet.
    stack::prune(controller, before)?;
    Ok(new)
}

/// `POST /stack/:layer`: on the first host that answers. Others take it from there.
pub(crate) fn layer(
    controller: &Controller,
    call: &Call,
    out: &mut LineWriter<'_, '_, StackProgress>,
) -> Result<(), ApiError> {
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
