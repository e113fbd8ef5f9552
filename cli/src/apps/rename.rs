//! `rename`.

use anyhow::Result;
use api::controller::{self as endpoints, AppRename};
use clap::Args;

use crate::support::context::{Context, REMOTE, route_url};
use crate::support::git_remote::{self, Receiver};
use crate::support::term::{self, Format};

#[derive(Debug, Args)]
pub(crate) struct Rename {
    /// The new name
    name: String,
    /// Keep the old URL working beside the new one
    #[arg(long)]
    keep_url: bool,
}

pub(crate) fn rename(context: &Context, args: Rename) -> Result<()> {
    let front = context.front()?;
    let controller = context.controller()?;
    let old = context.app(&controller)?;
    let certified = || {
        let routes = controller.call(&endpoints::ROUTES, &[old.id.as_str()], &());
        routes
            .map(|all| all.iter().filter(|route| route.certificate.as_ref().is_some_and(|one| !one.automatic)).count())
    };
    let certified_before = certified()?;
    let request = AppRename { name: args.name, keep_url: args.keep_url };
    let app = controller.clone().repeating().call(&endpoints::APP_RENAME, &[old.id.as_str()], &request)?;
    if certified()? < certified_before {
        term::note(
            "warning: the uploaded certificate does not cover the new URL; `slipway route update DOMAIN -c FILE` uploads another",
        );
    }
    let receiver = Receiver::of(&front);
    if git_remote::points_to(&receiver, old.name.as_str()) {
        git_remote::add(context, &receiver, app.name.as_str())?;
        term::note(&format!("updated the git remote {REMOTE}"));
    }
    if context.format == Format::Json {
        return term::json(&app);
    }
    term::out(&format!("Renamed {} to {}", old.name, app.name));
    for route in controller.call(&endpoints::ROUTES, &[app.id.as_str()], &())? {
        term::out(&format!("URL     {}", route_url(&front, &route)));
    }
    term::out(&format!("Git     {}", receiver.url(app.name.as_str())));
    term::note(&format!("in other clones, run: slipway remote {}", app.name));
    term::note(&format!(
        "private names such as {}-web.internal stay; running jobs get the new name with the next release",
        app.service_prefix()
    ));
    Ok(())
}
