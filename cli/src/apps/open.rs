//! `open`: an app in the browser.

use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::Result;
use api::controller as endpoints;
use types::Fault;
use types::route::RouteKind;

use crate::support::context::{Context, route_url};
use crate::support::term;

/// Variables that indicate a graphical session.
const DISPLAYS: [&str; 2] = ["DISPLAY", "WAYLAND_DISPLAY"];

pub(crate) fn open(context: &Context) -> Result<()> {
    let front = context.front()?;
    let controller = context.controller()?;
    let app = context.app(&controller)?;
    let routes = controller.call(&endpoints::ROUTES, &[app.id.as_str()], &())?;
    // A name with a star is the name of no page.
    let Some(route) = routes.iter().find(|route| route.kind == RouteKind::Http && !route.domain.starts_with('*'))
    else {
        let error = Fault::RouteNotFound.error(format!("{} has no route that could be opened", app.name));
        return Err(error.hint("`slipway route add DOMAIN` adds one").into());
    };
    show(&route_url(&front, route));
    Ok(())
}

/// Prints a URL, and opens it if there is a browser. Returns whether one was started.
pub(crate) fn show(url: &str) -> bool {
    term::out(url);
    launch(url)
}

/// Opens a URL if there is a browser. Returns whether one was started.
pub(crate) fn launch(url: &str) -> bool {
    let Some(browser) = browser() else { return false };
    // It is none of ours, and outlives this command.
    let started = Command::new(&browser).arg(url).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
    started.inspect_err(|error| term::note(&format!("{browser} cannot be started: {error}"))).is_ok()
}

/// The program that opens URLs: `BROWSER`, or else the desktop's opener.
fn browser() -> Option<String> {
    let set = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    if let Some(named) = set("BROWSER") {
        return Some(named);
    }
    if !cfg!(target_os = "linux") {
        return Some(if cfg!(windows) { "explorer" } else { "open" }.to_owned());
    }
    let has = |program: &str| {
        let path = std::env::var_os("PATH").unwrap_or_default();
        std::env::split_paths(&path).any(|dir| Path::new(&dir).join(program).is_file())
    };
    (DISPLAYS.into_iter().any(|name| set(name).is_some()) && has("xdg-open")).then(|| "xdg-open".to_owned())
}
