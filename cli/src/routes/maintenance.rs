//! `maintenance`: one setting of all routes of an app, or of a project's services.

use anyhow::Result;
use api::controller::{self as endpoints, MaintenanceMode};
use clap::{Args, ValueEnum};
use types::Fault;

use crate::apps::compose::members;
use crate::data::resource::explain_old_controller;
use crate::routes::route::on_or_off;
use crate::support::context::Context;
use crate::support::term::{self, Format};

#[derive(Debug, Args)]
pub(crate) struct Maintenance {
    /// For all routes that the app has now
    state: Option<State>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum State {
    On,
    Off,
}

pub(crate) fn maintenance(context: &Context, args: &Maintenance) -> Result<()> {
    let controller = context.controller()?;
    let app = context.app(&controller)?;
    let mut apps = vec![app.name.clone()];
    apps.extend(members::of(&controller, &app)?.into_iter().map(|service| service.app));
    let mut routes = Vec::new();
    for name in &apps {
        let own = controller.call(&endpoints::ROUTES, &[name.as_str()], &())?;
        routes.extend(match args.state {
            Some(state) if !own.is_empty() => controller
                .clone()
                .repeating()
                .call(&endpoints::MAINTENANCE_SET, &[name.as_str()], &MaintenanceMode { enabled: state == State::On })
                .map_err(|error| explain_old_controller(error, "maintenance"))?,
            _ => own,
        });
    }
    if routes.is_empty() {
        return Err(Fault::RouteNotFound.error(format!("{} has no route", app.name)).into());
    }
    if context.format == Format::Json {
        return term::json(&routes);
    }
    let rows: Vec<_> =
        routes.iter().map(|route| vec![route.to_string(), on_or_off(route.policy.maintenance)]).collect();
    term::table(&["ROUTE", "MAINTENANCE"], &rows);
    Ok(())
}
