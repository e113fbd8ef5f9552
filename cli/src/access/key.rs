//! `key`: the SSH keys that may push.

use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use api::controller::{self as endpoints, NewSshKey};
use clap::{Args, Subcommand};
use rpc::Client;
use types::Fault;
use types::access::Role;
use types::app::SshKey;

use crate::access::grant::{self, GrantFlags};
use crate::support::context::{Context, named};
use crate::support::input;
use crate::support::local_user::LocalUser;
use crate::support::term::{self, Format};

#[derive(Debug, Args)]
pub(crate) struct Key {
    #[command(subcommand)]
    verb: Option<Verb>,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// List SSH keys
    List,
    /// Register a public key
    Add {
        /// Public key file, or `-` for standard input; default: your key in ~/.ssh
        file: Option<PathBuf>,
        #[command(flatten)]
        grant: GrantFlags,
    },
    /// Revoke a key
    Remove {
        /// Fingerprint or id
        key: String,
        #[command(flatten)]
        consent: crate::support::input::Consent,
    },
}

pub(crate) fn key(context: &Context, args: Key) -> Result<()> {
    let controller = context.controller()?;
    match args.verb.unwrap_or(Verb::List) {
        Verb::List => {
            let keys = controller.call(&endpoints::KEYS, &[], &())?;
            if context.format == Format::Json {
                return term::json(&keys);
            }
            if keys.is_empty() {
                term::note("no SSH keys yet; `slipway key add` registers yours");
            }
            let apps = controller.call(&endpoints::APPS, &[], &())?;
            let row = |key: &SshKey| {
                vec![
                    key.fingerprint.clone(),
                    key.comment.clone(),
                    key.grant.role.to_string(),
                    grant::scope(&key.grant, &apps),
                    term::age_of(key.last_used_at.as_deref()),
                    key.expires_at.clone().unwrap_or_else(|| "never".to_owned()),
                    term::age_of(key.created_at.as_deref()),
                    grant::owner(&key.ownership),
                    key.created_by.clone(),
                ]
            };
            let rows: Vec<Vec<String>> = keys.iter().map(row).collect();
            term::table(
                &["FINGERPRINT", "COMMENT", "ROLE", "APPS", "LAST USED", "EXPIRES", "AGE", "OWNER", "ADDED BY"],
                &rows,
            );
        }
        Verb::Add { file, grant: flags } => {
            let (key, (role, apps)) = (read_key(file)?, flags.resolve(context)?);
            let new = NewSshKey { key, role, apps, expires_in_s: flags.lifetime_s(), service: flags.service };
            let (added, granted) = register(&controller, &new)?;
            if context.format == Format::Json {
                return term::json(&added);
            }
            term::out(&term::field(&format!("Added {} {}: {granted}", added.fingerprint, added.comment)));
            grant::note_owner(&added.ownership);
        }
        Verb::Remove { key, consent } => {
            consent.confirm(&format!("removing the key {key}"), "remove")?;
            controller.call(&endpoints::KEY_DELETE, &[&key], &()).map_err(|error| named(error, "key", &key))?;
            term::out(&format!("Removed {key}"));
        }
    }
    Ok(())
}

/// Register a key, and report the permissions that it loses if it was registered before. Returns it with a summary of its grant.
fn register(controller: &Client, new: &NewSshKey) -> Result<(SshKey, String)> {
    let apps = controller.call(&endpoints::APPS, &[], &())?;
    let known = controller.call(&endpoints::KEYS, &[], &())?;
    let added = controller.call(&endpoints::KEY_CREATE, &[], new)?;
    let end = added.expires_at.as_deref();
    if let Some(old) = known.iter().find(|old| old.id == added.id) {
        let old_end = old.expires_at.as_deref();
        let lost = grant::losses((&old.grant, old_end), (&added.grant, end), &apps);
        if (&old.grant, old_end) != (&added.grant, end) {
            term::note(&format!("this key was registered before: {}", grant::summary(&old.grant, old_end, &apps)));
        }
        if !lost.is_empty() {
            term::note(&format!("it has lost {}; for several apps, repeat --for in one command", lost.join(" and ")));
        }
    }
    let granted = grant::summary(&added.grant, end, &apps);
    Ok((added, granted))
}

fn read_key(file: Option<PathBuf>) -> Result<String> {
    let file = match file {
        Some(file) => file,
        None => {
            let user = LocalUser::here()?;
            default_key(&user).with_context(|| {
                format!("there is no public key in {}/.ssh; `ssh-keygen -t ed25519` makes one", user.home.display())
            })?
        }
    };
    let text = input::text(&file)?;
    if text.contains("PRIVATE KEY") {
        return Err(Fault::KeyIsPrivate.error(format!("{} is a private key", input::name(&file))).into());
    }
    Ok(text)
}

/// Register this user's SSH key, generating one if there is none.
pub(crate) fn add_own(controller: &Client, role: Role) -> Result<()> {
    let user = LocalUser::here()?;
    if default_key(&user).is_none() {
        let file = user.home.join(".ssh/id_ed25519");
        if !file.exists() {
            let dir = user.home.join(".ssh");
            if !dir.exists() {
                os::file::make_dir(&dir, 0o700)?;
                user.own(&dir)?;
            }
            let made = user.command("ssh-keygen").args(["-q", "-t", "ed25519", "-N", "", "-f"]).arg(&file).status();
            ensure!(made.context("run ssh-keygen")?.success(), "ssh-keygen did not create {}", file.display());
            term::note(&format!("created the SSH key {}", file.display()));
        }
    }
    let new = NewSshKey { key: read_key(None)?, role, ..NewSshKey::default() };
    let (added, granted) = register(controller, &new)?;
    term::note(&format!("added your SSH key {} {}: {granted}", added.fingerprint, added.comment));
    Ok(())
}

/// Whether the key that ssh would offer is among the caller's.
pub(crate) fn is_registered(controller: &Client) -> Result<bool> {
    let Ok(own) = read_key(None) else { return Ok(false) };
    Ok(controller.call(&endpoints::KEYS, &[], &())?.iter().any(|key| own.starts_with(&key.public)))
}

/// Whether this user may have a key: a file for ssh, an agent, or an ssh command of their own.
pub(crate) fn has_own() -> bool {
    let has_file = |user: LocalUser| {
        let files = std::fs::read_dir(user.home.join(".ssh")).into_iter().flatten().flatten();
        files
            .map(|file| file.file_name())
            .any(|name| !name.to_string_lossy().starts_with("known_hosts") && name != "authorized_keys")
    };
    ["SSH_AUTH_SOCK", "GIT_SSH", "GIT_SSH_COMMAND"].iter().any(|name| std::env::var_os(name).is_some())
        || LocalUser::here().map_or(true, has_file)
}

/// The first public key that ssh would offer.
fn default_key(user: &LocalUser) -> Option<PathBuf> {
    let files = ["id_ed25519.pub", "id_ecdsa.pub", "id_rsa.pub"].map(|name| user.home.join(".ssh").join(name));
    files.into_iter().find(|path| path.exists())
}
