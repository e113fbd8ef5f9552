//! `key`: the SSH keys that may push, and the receiver's own key, which pushers must know.

use std::io::Read;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result};
use api::controller::{self as endpoints, NewSshKey};
use api::{Client, receiver};
use clap::{Args, Subcommand};
use types::Fault;
use types::access::Role;
use types::app::SshKey;

use super::Context;
use super::context::{Front, named};
use super::person::Person;
use super::token::what;
use crate::term::{self, Format};

/// How long the git receiver may take to say its key: it may be starting.
const KEY_WAIT: Duration = Duration::from_secs(10);

#[derive(Debug, Args)]
pub(super) struct Key {
    #[command(subcommand)]
    verb: Option<Verb>,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// List the keys that may push
    List,
    /// Let a public key push
    Add {
        /// The file with the public key; `-` is standard input; none looks in ~/.ssh
        file: Option<PathBuf>,
        /// What its holder may do: app-read, app-deploy, app-admin or cluster-admin
        #[arg(long, default_value_t = Role::AppDeploy)]
        role: Role,
        /// Only for these apps
        #[arg(long = "for", value_name = "APP")]
        apps: Vec<String>,
        /// For so many days; for ever if none are given
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=3650))]
        days: Option<u64>,
    },
    /// Let a key push no more
    Remove {
        /// Its fingerprint or id
        key: String,
    },
}

pub(super) fn key(context: &Context, args: Key) -> Result<()> {
    let controller = context.controller()?;
    match args.verb.unwrap_or(Verb::List) {
        Verb::List => {
            let keys = controller.call(&endpoints::KEYS, &[], &())?;
            if context.format == Format::Json {
                return term::json(&keys);
            }
            if keys.is_empty() {
                term::note("no key may push yet; `slipway key add` adds yours");
            }
            let apps = controller.call(&endpoints::APPS, &[], &())?;
            let row = |key: &SshKey| {
                vec![
                    key.fingerprint.clone(),
                    key.comment.clone(),
                    key.grant.role.to_string(),
                    what(&key.grant, &apps),
                    term::age_of(key.last_used_at.as_deref()),
                    key.expires_at.clone().unwrap_or_else(|| "never".to_owned()),
                    term::age_of(key.created_at.as_deref()),
                ]
            };
            let rows: Vec<Vec<String>> = keys.iter().map(row).collect();
            term::table(&["FINGERPRINT", "COMMENT", "ROLE", "APPS", "LAST USED", "EXPIRES", "AGE"], &rows);
        }
        Verb::Add { file, role, apps, days } => {
            let new = NewSshKey {
                key: read_key(file)?,
                role,
                apps: context.scope(apps),
                expires_in_s: days.map(|days| days * 24 * 3600),
            };
            let added = controller.call(&endpoints::KEY_CREATE, &[], &new)?;
            if context.format == Format::Json {
                return term::json(&added);
            }
            term::out(&format!("Added {} {}", added.fingerprint, added.comment));
        }
        Verb::Remove { key } => {
            controller.call(&endpoints::KEY_DELETE, &[&key], &()).map_err(|error| named(error, "key", &key))?;
            term::out(&format!("Removed {key}"));
        }
    }
    Ok(())
}

fn read_key(file: Option<PathBuf>) -> Result<String> {
    let file = match file {
        Some(file) if file.as_os_str() == "-" => {
            let mut text = String::new();
            std::io::stdin().read_to_string(&mut text)?;
            return Ok(text);
        }
        Some(file) => file,
        None => {
            let dir = Person::here()?.home.join(".ssh");
            let usual = ["id_ed25519.pub", "id_ecdsa.pub", "id_rsa.pub"].map(|name| dir.join(name));
            usual.into_iter().find(|path| path.exists()).with_context(|| {
                format!("there is no public key in {}; `ssh-keygen -t ed25519` makes one", dir.display())
            })?
        }
    };
    let text = std::fs::read_to_string(&file).with_context(|| format!("read {}", file.display()))?;
    if text.contains("PRIVATE KEY") {
        return Err(Fault::KeyIsPrivate.error(format!("{} is a private key", file.display())).into());
    }
    Ok(text)
}

/// Tell ssh the receiver's key, which this command is told by the platform: nothing has to be trusted on first use.
pub(super) fn trust_host_key(context: &Context, front: &Front) {
    let known = || -> Result<Option<PathBuf>> {
        // From elsewhere ssh asks by itself.
        let gitd = Client::service(&context.config()?.run_dir, receiver::SERVICE).timeout(Some(KEY_WAIT));
        let public = gitd.call(&receiver::HOST_KEY, &[], &())?;
        let mut fields = public.split_whitespace();
        let (Some(kind), Some(blob)) = (fields.next(), fields.next()) else { return Ok(None) };
        let line = format!("[{}]:{} {kind} {blob}", front.ssh_host(), front.ssh_port);
        let person = Person::here()?;
        let file = person.home.join(".ssh/known_hosts");
        let text = os::file::read_if_exists(&file)?.unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        if text.lines().any(|known| known == line) {
            return Ok(None);
        }
        // An older key of this very address would only make ssh refuse.
        let name = format!("[{}]:{} ", front.ssh_host(), front.ssh_port);
        let mut kept: String =
            text.lines().filter(|old| !old.starts_with(&name)).map(|old| format!("{old}\n")).collect();
        kept.push_str(&line);
        kept.push('\n');
        person.write(&file, kept.as_bytes())?;
        Ok(Some(file))
    };
    match known() {
        Ok(Some(file)) => term::note(&format!("added the git receiver's key to {}", file.display())),
        Ok(None) => {}
        // ssh will ask instead.
        Err(error) => log::debug!(error:% = error; "host key not added to known_hosts"),
    }
}
