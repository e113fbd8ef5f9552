//! `user`: invites and removes people, and changes their roles.

use anyhow::Result;
use api::controller::{self as endpoints, Assignment, CURRENT, NewUser, RoleChange, User, UserDetail, UserRole};
use clap::{Args, Subcommand};
use types::Fault;
use types::access::Role;

use crate::access::holdings;
use crate::data::resource::operation::explain_old_controller;
use crate::support::context::Context;
use crate::support::input::{self, Consent};
use crate::support::term::{self, Format};

#[derive(Debug, Args)]
pub(crate) struct Users {
    #[command(subcommand)]
    verb: Option<Verb>,
}

#[derive(Debug, Args)]
struct Scopes {
    /// An app, project:NAME or project:NAME/ENVIRONMENT; repeat for several; default: all apps
    #[arg(long = "for", value_name = "SCOPE", value_delimiter = ',')]
    apps: Vec<String>,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// List users with their roles
    List,
    /// Show a user's roles, credentials, and the secrets that they have read
    Show {
        /// User name; default: yours
        name: Option<String>,
    },
    /// Print a link with which a person joins, or replaces a lost passkey
    Invite {
        /// User name, usually an e-mail address
        name: String,
        /// Role: app-read, app-preview, app-deploy, app-admin or cluster-admin; default with --for: app-deploy
        #[arg(long)]
        role: Option<Role>,
        #[command(flatten)]
        scopes: Scopes,
        /// Also remove the user's passkeys and their link to the identity provider, as after the loss of a device
        #[arg(long)]
        reset: bool,
    },
    /// Remove a user's lost passkey, or their link to the identity provider
    Reset {
        /// User name
        name: String,
        /// A passkey's id from `user show`, or `provider`
        passkey: String,
    },
    /// Show or switch the stricter permissions that new clusters have
    Strict {
        /// on or off
        #[arg(value_parser = types::units::switch, action = clap::ArgAction::Set)]
        state: Option<bool>,
    },
    /// Give a user a role, in place of any other for the same scope
    Grant {
        /// User name
        name: String,
        /// Role: app-read, app-preview, app-deploy, app-admin or cluster-admin
        #[arg(long)]
        role: Role,
        #[command(flatten)]
        scopes: Scopes,
    },
    /// Take a role away from a user
    Revoke {
        /// User name
        name: String,
        #[command(flatten)]
        scopes: Scopes,
    },
    /// Give existing tokens and keys to a user, so that they end with the user
    Assign {
        /// User name
        name: String,
        /// A token by name or id, with the tokens and keys that descend from it; may be repeated
        #[arg(long = "token", value_name = "TOKEN", required_unless_present = "keys")]
        tokens: Vec<String>,
        /// An SSH key by fingerprint; may be repeated
        #[arg(long = "key", value_name = "FINGERPRINT")]
        keys: Vec<String>,
    },
    /// Remove a user with all their tokens, keys and sessions, and list what outlasts them
    Remove {
        /// User name
        name: String,
        #[command(flatten)]
        consent: Consent,
    },
}

pub(crate) fn user(context: &Context, args: Users) -> Result<()> {
    match args.verb.unwrap_or(Verb::List) {
        Verb::List => list(context),
        Verb::Show { name } => {
            let detail = context.controller()?.call(&endpoints::USER, &[name.as_deref().unwrap_or(CURRENT)], &())?;
            show(context, &detail)
        }
        Verb::Strict { state } => strict(context, state),
        Verb::Reset { name, passkey } => remove_sign_in(context, &name, &passkey),
        Verb::Invite { name, role, scopes, reset } => {
            let apps = context.scope(scopes.apps);
            let role = role.or((!apps.is_empty()).then_some(Role::AppDeploy));
            invite(context, NewUser { name, role, apps, address: None, reset })
        }
        Verb::Grant { name, role, scopes } => set_role(context, &name, Some(role), scopes),
        Verb::Revoke { name, scopes } => set_role(context, &name, None, scopes),
        Verb::Assign { name, tokens, keys } => {
            let assigned =
                context.controller()?.call(&endpoints::USER_ASSIGN, &[&name], &Assignment { tokens, keys })?;
            if context.format == Format::Json {
                return term::json(&assigned);
            }
            holdings::credentials(&format!("Assigned to {name}"), &assigned);
            Ok(())
        }
        Verb::Remove { name, consent } => {
            if name == CURRENT {
                return Err(Fault::Validation.error("give the user's name").into());
            }
            consent.confirm(&format!("removing user {name} with all their tokens and keys"), &name)?;
            let detail = context.controller()?.call(&endpoints::USER_DELETE, &[&name], &())?;
            if context.format == Format::Json {
                return term::json(&detail);
            }
            term::out(&format!("Removed user {}", detail.user.name));
            holdings::credentials("Ended", &detail.holdings);
            holdings::remains(&detail.holdings);
            Ok(())
        }
    }
}

fn roles(user: &User) -> String {
    let one = |role: &UserRole| {
        let scope =
            role.scope.as_deref().unwrap_or(if role.role == Role::ClusterAdmin { "everything" } else { "all apps" });
        let rule = role.rule.as_ref().map(|rule| format!(" (as {rule})")).unwrap_or_default();
        format!("{} for {scope}{rule}", role.role)
    };
    if user.roles.is_empty() { "no role".to_owned() } else { Vec::from_iter(user.roles.iter().map(one)).join(", ") }
}

/// Only a cluster-admin sees all roles of other users.
fn sees_all_roles(context: &Context) -> Result<bool> {
    Ok(context.controller()?.call(&endpoints::WHOAMI, &[], &())?.grant.role == Role::ClusterAdmin)
}

fn list(context: &Context) -> Result<()> {
    let users = context.controller()?.call(&endpoints::USERS, &[], &())?;
    if context.format == Format::Json {
        return term::json(&users);
    }
    if users.is_empty() {
        term::note("no users yet; `slipway user invite NAME --role ROLE` invites one");
    }
    let row = |user: &User| {
        vec![user.name.clone(), user.state.clone(), term::age_of(user.signed_in_at.as_deref()), roles(user)]
    };
    let heading = if sees_all_roles(context)? { "ROLES" } else { "ROLES FOR YOUR APPS" };
    term::table(&["NAME", "STATE", "SIGNED IN", heading], &Vec::from_iter(users.iter().map(row)));
    Ok(())
}

fn show(context: &Context, detail: &UserDetail) -> Result<()> {
    if context.format == Format::Json {
        return term::json(detail);
    }
    let user = &detail.user;
    let line = |name: &str, text: &str| term::out(&format!("{name:<10}{}", term::field(text)));
    line("User", &format!("{}, {}", user.name, user.state));
    line("Roles", &roles(user));
    if user.was_removed_before {
        line("Since", &format!("{}; anything older below is by the removed user of this name", user.created_at));
    }
    user.provider.iter().for_each(|issuer| line("Provider", issuer));
    if let Some(end) = &user.lapses_at
        && user.state != "removed"
    {
        line("Lapses", &format!("{end}, unless they sign in there again"));
    }
    user.passkeys.iter().for_each(|passkey| {
        line(
            "Passkey",
            &format!("{}  for {}, in {}, created {}", passkey.id, passkey.site, passkey.client, passkey.created_at),
        )
    });
    holdings::credentials("Credentials", &detail.holdings);
    holdings::remains(&detail.holdings);
    Ok(())
}

fn strict(context: &Context, state: Option<bool>) -> Result<()> {
    let controller = context.controller()?;
    let now = match state {
        Some(strict) => controller.call(&endpoints::STRICTNESS_SET, &[], &endpoints::Strictness { strict }),
        None => controller.call(&endpoints::STRICTNESS, &[], &()),
    };
    let now = now.map_err(|error| explain_old_controller(error, "user strict"))?;
    if context.format == Format::Json {
        return term::json(&now);
    }
    term::out(if now.strict { "on" } else { "off" });
    term::note(
        "while it is on:\n  protection also covers erasing history, making an app less private, removing the last admin, and `domain set`\n  \
         the role app-preview cannot take a domain or list users, and has a limit on jobs\n  \
         an invitation gives no role to an account that has only the invited address",
    );
    Ok(())
}

fn remove_sign_in(context: &Context, name: &str, passkey: &str) -> Result<()> {
    let detail = context.controller()?.call(&endpoints::USER_SIGN_IN_DELETE, &[name, passkey], &());
    let detail = detail.map_err(|error| explain_old_controller(error, "user reset"))?;
    if context.format == Format::Json {
        return term::json(&detail);
    }
    let way = if passkey == "provider" {
        "the link to the identity provider".to_owned()
    } else {
        format!("the passkey {passkey}")
    };
    term::out(&format!("Removed {way} of {name}, and signed its browsers out"));
    note_credentials(&detail);
    if detail.user.passkeys.is_empty() && detail.user.provider.is_none() {
        term::note(&format!("next: slipway user invite {name}"));
    }
    Ok(())
}

/// A lost device may also have a token or a key.
fn note_credentials(detail: &UserDetail) {
    for token in &detail.holdings.tokens {
        term::note(&format!("their token {} still works; to end it: slipway token remove {}", token.name, token.id));
    }
    for key in &detail.holdings.keys {
        term::note(&term::field(&format!(
            "their key {} still works; to end it: slipway key remove {}",
            key.comment, key.fingerprint
        )));
    }
}

fn invite(context: &Context, mut new: NewUser) -> Result<()> {
    let controller = context.controller()?;
    // On a host, the API is opened before the invitation is requested.
    api::users::check_name(&new.name)?;
    super::grant::check_apps(&controller, &new.apps)?;
    let known = controller.call(&endpoints::USER, &[&new.name], &()).ok();
    if !new.reset && context.user.is_asked() && known.as_ref().is_some_and(|known| !known.user.passkeys.is_empty()) {
        new.reset = input::agrees(&format!(
            "{} has a passkey already. Remove all their ways to sign in, as after the loss of a device?",
            new.name
        ))?;
    }
    let reset = if new.reset { known } else { None };
    let address = match context.elsewhere()? {
        Some(cluster) => cluster.address,
        None => context.local_host()?.open_api(context)?.0.to_string(),
    };
    let invitation =
        context.controller()?.call(&endpoints::USER_INVITE, &[], &NewUser { address: Some(address), ..new })?;
    if context.format == Format::Json {
        return term::json(&invitation);
    }
    let user = &invitation.user;
    term::note(&format!("Invited {}: {}", user.name, roles(user)));
    super::grant::note_login(new.role);
    term::out(&invitation.url.0);
    term::note(&format!("send them this link, which works once until {}", invitation.expires_at));
    term::note("they open it in a browser, or give it to `slipway login`, which also sets up the CLI and git");
    if let Some(before) = &reset {
        term::note("their earlier passkeys and their link to the identity provider are removed");
        note_credentials(before);
    }
    for passkey in &user.passkeys {
        let (client, id) = (term::field(&passkey.client), &passkey.id);
        term::note(&format!(
            "warning: their passkey in {client} still works; if it is lost: slipway user reset {} {id}",
            user.name
        ));
    }
    if user.roles.is_empty() {
        term::note(&format!("next: slipway user grant {} --role app-deploy --for APP", user.name));
    }
    invitation.warning.iter().for_each(|warning| term::note(warning));
    Ok(())
}

fn set_role(context: &Context, name: &str, role: Option<Role>, scopes: Scopes) -> Result<()> {
    let limit = if sees_all_roles(context)? { "" } else { " among your apps" };
    let change = RoleChange { role, apps: context.scope(scopes.apps) };
    let user = context.controller()?.call(&endpoints::USER_ROLE_SET, &[name], &change)?;
    if context.format == Format::Json {
        return term::json(&user);
    }
    term::out(&term::field(&format!("{} has {}{limit}", user.name, roles(&user))));
    super::grant::note_login(role);
    Ok(())
}
