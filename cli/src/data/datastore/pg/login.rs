//! `pg login`: logins besides the app's own.

use anyhow::Result;
use api::controller::{self as endpoints, DatastoreChange, DatastoreLogin, Rows};
use clap::Subcommand;
use types::ApiError;
use types::datastore::LoginAccess;

use super::{Chosen, await_summary, path};
use crate::support::term::{self, Format};

#[derive(Debug, Subcommand)]
pub(super) enum Verb {
    /// List the additional logins, with their URLs
    List,
    /// Add a login and print its URL; by default it has the app's permissions
    Add {
        /// User name
        name: String,
        /// Allow only reading, of all tables
        #[arg(long)]
        read_only: bool,
        /// Allow reading and logical replication
        #[arg(long, conflicts_with = "read_only")]
        replication: bool,
    },
    /// Remove a login and end its sessions
    Remove {
        /// User name
        name: String,
    },
}

fn list(chosen: &Chosen<'_>) -> Result<Vec<DatastoreLogin>> {
    Ok(chosen.controller.call(&endpoints::DATASTORE_LOGINS, &path(&chosen.resource), &())?)
}

fn url(login: &DatastoreLogin) -> String {
    login.url.as_ref().map_or("-", |url| &url.0).to_owned()
}

/// Request a change, and wait until the primary has applied it.
fn apply(chosen: &Chosen<'_>, change: &DatastoreChange) -> Result<()> {
    chosen.controller.call(&endpoints::DATASTORE_CHANGE, &path(&chosen.resource), change)?;
    await_summary(chosen, "the change", |summary: &Rows| {
        // The summary is the server's. The member's report covers its pool too.
        let status = chosen.controller.call(&endpoints::DATASTORE, &path(&chosen.resource), &());
        summary.values("pending").all(|part| part != "logins") && status.is_ok_and(|status| !status.view.is_applying())
    })
}

pub(super) fn run(chosen: &Chosen<'_>, verb: Option<Verb>) -> Result<()> {
    let is_json = chosen.context.format == Format::Json;
    match verb.unwrap_or(Verb::List) {
        Verb::List if is_json => return term::json(&list(chosen)?),
        Verb::List => {
            let logins = list(chosen)?;
            if logins.is_empty() {
                term::note("there are no additional logins; `slipway pg login add NAME` creates one");
            }
            let row = |login: &DatastoreLogin| vec![login.name.clone(), login.access.as_str().to_owned(), url(login)];
            term::table(&["LOGIN", "ACCESS", "URL"], &Vec::from_iter(logins.iter().map(row)));
        }
        Verb::Add { name, read_only, replication } => {
            let access = match (read_only, replication) {
                (_, true) => LoginAccess::Replication,
                (true, _) => LoginAccess::ReadOnly,
                _ => LoginAccess::ReadWrite,
            };
            apply(chosen, &DatastoreChange::AddLogin { name: name.clone(), access })?;
            let login = list(chosen)?.into_iter().find(|login| login.name == name);
            let login = login.ok_or_else(|| ApiError::not_found("login", &name))?;
            if is_json {
                return term::json(&login);
            }
            term::out(&url(&login));
        }
        Verb::Remove { name } => {
            apply(chosen, &DatastoreChange::RemoveLogin(name.clone()))?;
            if is_json {
                return term::json(&list(chosen)?);
            }
            term::out(&format!("Removed {name}"));
        }
    }
    Ok(())
}
