//! Keeps a copy within one cluster from using the databases of its original unnoticed, and one in another from starting without them.

use anyhow::Result;
use api::controller as endpoints;
use rpc::Client;
use types::AppName;
use types::datastore::Kind;
use types::provider::Resource;
use types::secret::HIDDEN;

use crate::apps::archive::Contents;
use crate::support::context::Context;
use crate::support::{input, term};

/// A database of the original that the copy does not get.
pub(super) struct Withheld {
    /// The name of its provider.
    pub(super) kind: String,
    pub(super) resource: Resource,
}

/// Take the link and the variables of each database out of an export, unless the copy is to share it.
pub(super) fn separate(context: &Context, controller: &Client, contents: &mut Contents) -> Result<Vec<Withheld>> {
    let resources = match controller.call(&endpoints::RESOURCES, &[contents.app.id.as_str()], &()) {
        Err(error) if error.is_not_found() => return Ok(Vec::new()),
        resources => resources?,
    };
    let providers = controller.call(&endpoints::PROVIDERS, &[], &())?;
    let mut withheld = Vec::new();
    for resource in resources {
        let provider = providers.iter().find(|provider| provider.id == resource.provider);
        let Some(kind) = provider.and_then(types::provider::Provider::built_in) else { continue };
        let name = format!("{}-{:.8}", kind.as_str(), resource.id.as_str());
        let is_named = contents.environments().flatten().any(|(_, value)| value.contains(&name));
        if is_named && is_shared(context, controller, contents, &name)? {
            // An export has this link only if a cluster-admin has made it.
            if contents.links.iter().all(|link| link.as_str() != name) {
                contents.links.push(name.parse()?);
            }
            continue;
        }
        if is_named {
            contents.links.retain(|link| link.as_str() != name);
            for (variable, value) in contents.environments().flatten() {
                if value.contains(&name) || resource.env.get(variable) == Some(value) {
                    HIDDEN.clone_into(value);
                }
            }
        }
        if contents.hidden().iter().any(|variable| resource.env.contains_key(variable)) {
            withheld.push(Withheld { kind: kind.as_str().to_owned(), resource });
        }
    }
    Ok(withheld)
}

/// A datastore that the export's app had in another cluster.
pub(super) struct Absent {
    pub(super) kind: Kind,
    /// The command that creates one in its place.
    pub(super) command: String,
    /// The variables that were taken out.
    pub(super) variables: Vec<String>,
}

/// Take out the variables of each datastore that is not in this cluster, and return those datastores.
///
/// Without a terminal, the app starts with them after a warning, as in every release.
pub(super) fn without_absent(
    context: &Context,
    controller: &Client,
    contents: &mut Contents,
    app: &AppName,
) -> Result<Vec<Absent>> {
    let env = contents.release.as_ref().map(|release| release.env.clone()).unwrap_or_default();
    let mut absent = Vec::new();
    for (variable, url) in &env {
        let Some(prefix) = variable.strip_suffix("_URL") else { continue };
        if prefix.ends_with("_POOL") || prefix.ends_with("_READ") {
            continue;
        }
        let Some((kind, name)) = Kind::ALL.into_iter().find_map(|kind| Some((kind, datastore_in(url, kind)?))) else {
            continue;
        };
        // A caller who may not see a datastore of this cluster cannot link to it either.
        match controller.call(&endpoints::APP, &[&name], &()) {
            Err(error) if error.is_not_found() => {}
            found => {
                found?;
                continue;
            }
        }
        let alias = if prefix == kind.engine().variable_prefix { String::new() } else { format!(" --as {prefix}") };
        let command = format!("slipway resource add {}{alias} --app {app}", kind.as_str());
        if !context.user.is_asked() {
            term::note(&format!(
                "warning: {variable} leads to {name}, which is not in this cluster; `{command}` creates a database for it"
            ));
            continue;
        }
        contents.links.retain(|link| link.as_str() != name);
        let mut variables = Vec::new();
        for (variable, value) in contents.environments().flatten().filter(|(_, value)| value.contains(&name)) {
            HIDDEN.clone_into(value);
            variables.push(variable.clone());
        }
        if !variables.is_empty() {
            absent.push(Absent { kind, command, variables });
        }
    }
    Ok(absent)
}

/// The name of the built-in datastore that a URL leads to, such as `postgres-1a2b3c4d`.
fn datastore_in(url: &str, kind: Kind) -> Option<String> {
    let (host, _) = url.rsplit_once("@leader.")?.1.split_once(".internal:")?;
    let id = host.strip_prefix(kind.as_str())?.strip_prefix('-')?.get(..8)?;
    Some(format!("{}-{id}", kind.as_str()))
}

/// Without a terminal, a caller who can link to the database shares it, as in every release.
fn is_shared(context: &Context, controller: &Client, contents: &Contents, database: &str) -> Result<bool> {
    match controller.call(&endpoints::APP, &[database], &()) {
        Err(error) if error.is_not_found() => return Ok(false),
        found => found?,
    };
    let effect = format!("write to {database}, the database of {}, also in its release command", contents.app.name);
    if context.user.is_asked() {
        return input::agrees(&format!("Let the copy {effect}?"));
    }
    term::note(&format!("warning: the copy will {effect}; an export without --with-secrets avoids that"));
    Ok(true)
}
