//! `dashboard`: opens the web dashboard, and manages its sessions and its OpenID Connect settings.

use std::path::PathBuf;

use anyhow::Result;
use api::controller::{self as endpoints, OidcRule, OidcRuleChange, OidcSettings, OidcStatus};
use api::keyring::Confidential;
use clap::{Args, Subcommand};

use crate::access::grant;
use crate::apps::open;
use crate::support::context::Context;
use crate::support::input;
use crate::support::term::{self, Format};

#[derive(Debug, Args)]
pub(crate) struct Dashboard {
    #[command(subcommand)]
    verb: Option<Verb>,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// List the browsers that are signed in
    Sessions,
    /// Sign a browser out
    Revoke {
        /// Session id
        session: String,
    },
    /// Show or change the sign-in through an OpenID Connect provider
    Oidc {
        #[command(subcommand)]
        verb: Option<OidcVerb>,
    },
}

#[derive(Debug, Subcommand)]
enum OidcVerb {
    /// Show the settings, and the redirect URI to register at the provider
    Show,
    /// Replace the settings; prompts for the client secret, or reads standard input
    Set(Box<OidcFlags>),
    /// Add a rule, and keep the others
    Allow {
        /// The role for group:NAME, an e-mail address or *@DOMAIN; an APP may be project:NAME[/ENVIRONMENT]
        #[arg(value_name = "USERS=ROLE[:APP,APP]", value_parser = parse_rule)]
        rule: OidcRule,
    },
    /// Remove the rules for a group, an address or a domain
    Disallow {
        /// group:NAME, an e-mail address or *@DOMAIN
        users: String,
    },
    /// Turn it off, and end its sessions
    Off,
}

#[derive(Debug, Args)]
struct OidcFlags {
    /// Issuer URL of the provider
    issuer: String,
    /// Client id at the provider
    #[arg(long, value_name = "ID")]
    client_id: String,
    /// Give a role to group:NAME, an e-mail address or *@DOMAIN; may be repeated; default: the present rules
    #[arg(long, value_name = "USERS=ROLE[:APP,APP]", value_parser = parse_rule)]
    allow: Vec<OidcRule>,
    /// Claim that lists a user's groups; default: groups
    #[arg(long, value_name = "NAME")]
    groups_claim: Option<String>,
    /// Scopes to request; default: openid,email,profile, and groups if the provider offers it
    #[arg(long, value_name = "SCOPES", value_delimiter = ',')]
    scopes: Vec<String>,
    /// Count every e-mail address as verified; only for providers at which users cannot choose theirs, such as Entra
    #[arg(long)]
    trust_addresses: bool,
    /// Days after a user's last sign-in at which their access lapses; default: 14
    #[arg(long, value_name = "N")]
    lapse_days: Option<u32>,
    /// Extra CA certificate to trust (PEM)
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
}

fn parse_rule(text: &str) -> Result<OidcRule, &'static str> {
    // The name of a group may have any character.
    let (users, grant) = text.rsplit_once('=').ok_or("expected USERS=ROLE, as in group:ops=app-admin")?;
    let (role, apps) = grant.split_once(':').map_or((grant, None), |(role, apps)| (role, Some(apps)));
    let apps = apps.into_iter().flat_map(|apps| apps.split(',')).map(str::to_owned).collect();
    Ok(OidcRule { users: users.to_owned(), role: role.parse()?, apps })
}

pub(crate) fn dashboard(context: &Context, args: Dashboard) -> Result<()> {
    let controller = context.controller()?;
    let status = match args.verb {
        None => return link(context),
        Some(Verb::Sessions) => return sessions(context),
        Some(Verb::Revoke { session }) => {
            controller.call(&endpoints::SESSION_DELETE, &[&session], &())?;
            term::out(&format!("Ended session {session}"));
            return Ok(());
        }
        Some(Verb::Oidc { verb: None | Some(OidcVerb::Show) }) => controller.call(&endpoints::OIDC, &[], &())?,
        Some(Verb::Oidc { verb: Some(OidcVerb::Off) }) => controller.call(&endpoints::OIDC_DELETE, &[], &())?,
        Some(Verb::Oidc { verb: Some(OidcVerb::Allow { rule }) }) => {
            controller.call(&endpoints::OIDC_RULE_SET, &[], &OidcRuleChange::Add(rule))?
        }
        Some(Verb::Oidc { verb: Some(OidcVerb::Disallow { users }) }) => {
            controller.call(&endpoints::OIDC_RULE_SET, &[], &OidcRuleChange::Remove(users))?
        }
        Some(Verb::Oidc { verb: Some(OidcVerb::Set(flags)) }) => {
            let old = controller.call(&endpoints::OIDC, &[], &())?.settings;
            let settings = OidcSettings {
                ca: flags.ca.as_deref().map(input::text).transpose()?.unwrap_or_default(),
                client_secret: Confidential(input::asked("the client secret")?),
                issuer: flags.issuer,
                client_id: flags.client_id,
                groups_claim: flags.groups_claim.unwrap_or_default(),
                scopes: flags.scopes,
                rules: flags.allow,
                trust_addresses: flags.trust_addresses,
                lapse_days: flags.lapse_days,
            };
            let status = controller.edit(&endpoints::OIDC, &endpoints::OIDC_SET, &[], &[], |now| {
                let mut new = settings.clone();
                if new.rules.is_empty() {
                    new.rules = now.settings.map(|now| now.rules).unwrap_or_default();
                }
                anyhow::Ok(new)
            })?;
            if old.is_some() {
                term::note("browsers that were signed in through the provider have to sign in again");
            }
            let dropped = old.map(|old| dropped_flags(&old, &settings)).unwrap_or_default();
            if !dropped.is_empty() {
                term::note(&format!(
                    "the earlier settings had {}, and these do not; users may lose their roles unless you repeat that",
                    dropped.join(", ")
                ));
            }
            status
        }
    };
    show_oidc(context, &status)
}

/// The flags that the old settings had, and that the new ones lack.
fn dropped_flags(old: &OidcSettings, new: &OidcSettings) -> Vec<&'static str> {
    let given = |settings: &OidcSettings| {
        [
            ("--groups-claim", !settings.groups_claim.is_empty()),
            ("--scopes", !settings.scopes.is_empty()),
            ("--trust-addresses", settings.trust_addresses),
            ("--lapse-days", settings.lapse_days.is_some()),
            ("--ca", !settings.ca.is_empty()),
        ]
    };
    given(old)
        .into_iter()
        .zip(given(new))
        .filter(|((_, was), (_, is))| *was && !is)
        .map(|((flag, _), _)| flag)
        .collect()
}

fn link(context: &Context) -> Result<()> {
    let link = context.controller()?.call(&endpoints::SIGN_IN_LINK_CREATE, &[], &())?;
    if context.format == Format::Json {
        return term::json(&link);
    }
    let has_opened = open::show(&link.url.0);
    term::note("the link signs one browser in with your permissions, within 5 minutes");
    if let Some(warning) = &link.warning {
        term::note(warning);
    } else if link.url.0.starts_with("http://") && (!has_opened || context.is_remote()?) {
        let port = context.front()?.http_port;
        term::note(&format!(
            "from another machine: run `ssh -L 8080:localhost:{port} HOST` there, and use port 8080 in the link"
        ));
    }
    Ok(())
}

fn sessions(context: &Context) -> Result<()> {
    let controller = context.controller()?;
    let sessions = controller.call(&endpoints::SESSIONS, &[], &())?;
    if context.format == Format::Json {
        return term::json(&sessions);
    }
    if sessions.is_empty() {
        term::note("no browser is signed in; `slipway dashboard` signs one in");
    }
    let apps = controller.call(&endpoints::APPS, &[], &())?;
    let rows = sessions.into_iter().map(|session| {
        let role = session.grant.role.to_string();
        let scope = grant::scope(&session.grant, &apps);
        vec![session.id.to_string(), session.name, role, scope, session.expires_at, session.client]
    });
    term::table(&["SESSION", "USER", "ROLE", "FOR", "EXPIRES", "BROWSER"], &Vec::from_iter(rows));
    Ok(())
}

fn show_oidc(context: &Context, status: &OidcStatus) -> Result<()> {
    if context.format == Format::Json {
        return term::json(status);
    }
    let line = |name: &str, text: &str| term::out(&format!("{name:<14}{}", term::field(text)));
    line("Issuer", status.settings.as_ref().map_or("none: OpenID Connect is off", |settings| &settings.issuer));
    status.redirect_uri.iter().for_each(|uri| line("Redirect URI", uri));
    let Some(settings) = &status.settings else { return Ok(()) };
    line("Client", &settings.client_id);
    line("Addresses", if settings.trust_addresses { "all are trusted" } else { "only verified ones count" });
    settings.lapse_days.iter().for_each(|days| line("Lapse", &format!("{days} days after the last sign-in")));
    if settings.rules.is_empty() {
        term::note("only invited users can sign in; `slipway dashboard oidc allow group:ops=app-admin` adds a rule");
    }
    for rule in &settings.rules {
        let apps = if rule.apps.is_empty() { String::new() } else { format!(":{}", rule.apps.join(",")) };
        line("Allow", &format!("{}={}{apps}", rule.users, rule.role));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rule_splits_at_its_last_equals_sign() {
        let rule = parse_rule("group:cn=ops,ou=a:b=app-deploy:blog,shop").unwrap();
        assert_eq!((rule.users.as_str(), rule.apps), ("group:cn=ops,ou=a:b", vec!["blog".into(), "shop".into()]));
        assert!(parse_rule("ann@example.com").is_err() && parse_rule("ann@example.com=admin").is_err());
    }
}
