//! `routes`: which host names and paths lead to an app.

use anyhow::Result;
use api::Client;
use api::controller::{self as endpoints, NewRoute};
use clap::{Args, Subcommand};
use types::app::App;
use types::route::Route;

use super::Context;
use super::app::route_url;
use super::context::named;
use crate::term::{self, Format};

#[derive(Debug, Args)]
pub(super) struct Routes {
    #[command(subcommand)]
    verb: Option<Verb>,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// List the app's routes
    List,
    /// Lead DOMAIN[/PATH] to the app
    Add {
        /// A host name, `*.NAME` for all below it, with a path prefix if wanted
        domain: String,
        /// Another service than APP-web
        #[arg(short, long)]
        service: Option<String>,
    },
    /// Lead a route to another service of the app
    Update {
        /// Its id, or its DOMAIN[/PATH]
        route: String,
        /// The service; APP-web if none is given
        #[arg(short, long)]
        service: Option<String>,
    },
    /// Remove a route
    Remove {
        /// Its id, or its DOMAIN[/PATH]
        route: String,
    },
}

pub(super) fn routes(context: &Context, args: Routes) -> Result<()> {
    let front = context.front()?;
    let controller = context.controller()?;
    let app = context.app(&controller)?;
    match args.verb.unwrap_or(Verb::List) {
        Verb::List => {
            let routes = controller.call(&endpoints::ROUTES, &[app.id.as_str()], &())?;
            if context.format == Format::Json {
                return term::json(&routes);
            }
            let rows: Vec<Vec<String>> = routes
                .iter()
                .map(|route| vec![route_url(&front, route), route.service.to_string(), route.id.to_string()])
                .collect();
            term::table(&["ROUTE", "SERVICE", "ID"], &rows);
        }
        Verb::Add { domain, service } => {
            let (domain, path) = split(&domain);
            let request = NewRoute { domain, path, service: service.unwrap_or_default(), ..NewRoute::default() };
            let route = controller.call(&endpoints::ROUTE_CREATE, &[app.id.as_str()], &request)?;
            if context.format == Format::Json {
                return term::json(&route);
            }
            term::out(&format!("Added {} -> {}", route_url(&front, &route), route.service));
        }
        Verb::Update { route: typed, service } => {
            let route = find(&controller, &app, &typed)?;
            let request = NewRoute { service: service.unwrap_or_default(), ..NewRoute::default() };
            let id = [app.id.as_str(), route.kind.as_str(), route.id.as_str()];
            let route = controller.call(&endpoints::ROUTE_UPDATE, &id, &request)?;
            if context.format == Format::Json {
                return term::json(&route);
            }
            term::out(&format!("Changed {} -> {}", route_url(&front, &route), route.service));
        }
        Verb::Remove { route: typed } => {
            let route = find(&controller, &app, &typed)?;
            controller
                .call(&endpoints::ROUTE_DELETE, &[app.id.as_str(), route.kind.as_str(), route.id.as_str()], &())
                .map_err(|error| named(error, "route", &typed))?;
            term::out(&format!("Removed {}", route_url(&front, &route)));
        }
    }
    Ok(())
}

/// The route that was typed as its id or its `DOMAIN/PATH`.
fn find(controller: &Client, app: &App, typed: &str) -> Result<Route> {
    let routes = controller.call(&endpoints::ROUTES, &[app.id.as_str()], &())?;
    let (domain, path) = split(typed);
    let path = if path.is_empty() { "/".to_owned() } else { path };
    let is_meant = |route: &Route| route.id.as_str() == typed || (route.domain == domain && route.path == path);
    Ok(routes.into_iter().find(is_meant).ok_or_else(|| types::ApiError::not_found("route", typed))?)
}

/// `DOMAIN/PATH` as its two parts; the path is empty when there is none.
fn split(text: &str) -> (String, String) {
    let text = text.trim_start_matches("http://");
    match text.split_once('/') {
        Some((domain, path)) => (domain.to_owned(), format!("/{path}")),
        None => (text.to_owned(), String::new()),
    }
}
