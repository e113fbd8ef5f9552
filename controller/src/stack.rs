//! The stack: which generation of it builds use, and its layers for those who ask from outside.

use std::collections::BTreeSet;
use std::time::Duration;

use api::CallError;
use api::controller::Stack;
use api::host::{STACK, STACK_PRUNE, StackProgress};
use api::objects::{ARTIFACTS, SETTINGS, STACK_LAYERS, STACK_SETTING, Setting, stack_generation};
use api::serve::{Call, LineWriter};
use types::stack::{LayerName, META_LAYERS};
use types::{ApiError, Code};

use crate::access;
use crate::logs::hosts;
use crate::persist::{Change, json};
use crate::state::Controller;

/// How long a host may say nothing while it makes a layer: packages come from elsewhere.
const QUIET_MAX: Duration = Duration::from_secs(300);

/// `GET /stack`
pub(crate) fn show(controller: &Controller, call: &Call) -> Result<Stack, ApiError> {
    let mut stack = Stack { generation: stack_generation(&controller.store)?, ..Stack::default() };
    if call.flag("layers") {
        let artifacts = ARTIFACTS.list(&controller.store, &[])?.0;
        let names =
            artifacts.iter().filter_map(|row| row.value.meta.get(META_LAYERS)).flat_map(|names| names.split(','));
        stack.layers = names.filter_map(LayerName::parse).chain([LayerName::Run, LayerName::Git]).collect();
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
    let used: BTreeSet<_> = ARTIFACTS
        .list(&controller.store, &[])?
        .0
        .into_iter()
        .flat_map(|row| row.value.stack_layers().to_vec())
        .collect();
    let used = Vec::from_iter(used);
    for (host, client) in hosts(controller, QUIET_MAX)? {
        if let Err(error) = client.call(&STACK_PRUNE, &[&before.to_string()], &used) {
            log::warn!(host:% = host, error:% = os::text::chain(&error); "old stack layers stay until the next update");
        }
    }
    Ok(new)
}

/// `POST /stack/:layer`: on the first host that answers. Others take it from there.
pub(crate) fn layer(
    controller: &Controller,
    call: &Call,
    out: &mut LineWriter<'_, '_, StackProgress>,
) -> Result<(), ApiError> {
    let name = LayerName::parse(call.param(0)).ok_or_else(|| ApiError::not_found("stack layer", call.param(0)))?;
    let generation = match call.number("generation")? {
        Some(asked) => access::need_cluster_admin(call.by(), "another generation of the stack").map(|()| asked)?,
        None => stack_generation(&controller.store)?,
    };
    make(controller, name, generation, &mut |line| out.send(line))
}

/// Have a layer made if it is not there.
pub(crate) fn make(
    controller: &Controller,
    name: LayerName,
    generation: u64,
    tell: &mut dyn FnMut(&StackProgress) -> Result<(), ApiError>,
) -> Result<(), ApiError> {
    let mut last = ApiError::retryable(Code::Unavailable, "no host is there that could make the layer");
    for (host, client) in hosts(controller, QUIET_MAX)? {
        match client.lines(&STACK, &[name.as_str()], &[("generation", &generation.to_string())], &()) {
            Ok(lines) => {
                for line in lines {
                    let line = line?;
                    if let StackProgress::Ready(layer) = &line {
                        STACK_LAYERS.put(&controller.store, &[layer.digest.as_str()], &(), None)?;
                    }
                    tell(&line)?;
                }
                return Ok(());
            }
            Err(CallError::Refused(error)) => return Err(error),
            Err(error) => {
                log::warn!(host:% = host, error:% = os::text::chain(&error); "host not asked for a layer");
                last = error.into();
            }
        }
    }
    Err(last)
}
