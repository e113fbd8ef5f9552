//! Endpoints for the custom schedulers of process types.

use api::controller as endpoints;
use rpc_server::serve::Service;

use crate::changes::formations::schedulers::{assign, hand_back, of_app, unassign};
use crate::records::change::Caller;
use crate::records::state::Controller;

pub(crate) fn with_endpoints(service: Service<Controller>) -> Service<Controller> {
    service
        .on(&endpoints::SCHEDULERS, |c, call, ()| of_app(&c.store, &c.app(call.param(0))?.value))
        .on(&endpoints::SCHEDULER_SET, |c, call, new| {
            let (app, scheduler) = (c.app(call.param(0))?.value, c.app(&new.scheduler)?.value);
            assign(c, &Caller::of(call), (&app, call.param(1)), &scheduler)?;
            of_app(&c.store, &app)
        })
        .on(&endpoints::SCHEDULER_DELETE, |c, call, ()| {
            let app = c.app(call.param(0))?.value;
            unassign(c, &Caller::of(call), &app, call.param(1))?;
            of_app(&c.store, &app)
        })
        .on(&endpoints::HAND_BACK, |c, call, ()| hand_back(c, &Caller::of(call), &c.app(call.param(0))?.value))
}
