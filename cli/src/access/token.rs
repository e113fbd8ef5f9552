//! `token` manages API tokens, and `audit` shows the audit log.

use anyhow::Result;
use api::controller::{self as endpoints, NewToken};
use clap::{Args, Subcommand};
use os::clock::WallTime;
use types::access::{METRICS_SCOPE, Role};

use crate::access::grant::{self, GrantFlags};
use crate::access::holdings;
use crate::support::context::{Context, named};
use crate::support::term::{self, Format};

#[derive(Debug, Args)]
pub(crate) struct Tokens {
    #[command(subcommand)]
    verb: Option<Verb>,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// List tokens with their last use
    List,
    /// Create a token and print its secret, once
    Create {
        /// Token name
        name: String,
        #[command(flatten)]
        grant: GrantFlags,
        /// Allow only `GET /metrics`, for the whole cluster, as Prometheus needs it
        #[arg(long, conflicts_with_all = ["role", "apps"])]
        metrics: bool,
    },
    /// Revoke a token
    Remove {
        /// Token name or id
        token: String,
        /// Also revoke the tokens and keys that it created, and theirs
        #[arg(long)]
        descendants: bool,
        #[command(flatten)]
        consent: crate::support::input::Consent,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Audit {
    /// Only entries whose caller's name contains this text
    #[arg(long, value_name = "WHO")]
    by: Option<String>,
    /// Number of recent entries
    #[arg(short = 'n', long, default_value_t = 50)]
    lines: u64,
}

pub(crate) fn token(context: &Context, args: Tokens) -> Result<()> {
    match args.verb.unwrap_or(Verb::List) {
        Verb::List => list(context),
        Verb::Create { name, grant: flags, metrics } => {
            let (role, apps) =
                if metrics { (Role::AppRead, vec![METRICS_SCOPE.to_owned()]) } else { flags.resolve(context)? };
            grant::check_apps(&context.controller()?, &apps)?;
            create(context, &NewToken { name, role, apps, expires_in_s: flags.lifetime_s(), service: flags.service })
        }
        Verb::Remove { token, descendants, consent } => {
            consent.confirm(&format!("revoking token {token}, which cannot be undone"), &token)?;
            let controller = context.controller()?;
            let query = Vec::from_iter(descendants.then_some(("descendants", "1")));
            let result = controller.call_query(&endpoints::TOKEN_DELETE, &[&token], &query, &());
            let result = result.map_err(|error| named(error, "token", &token))?;
            if context.format == Format::Json {
                return term::json(&result);
            }
            term::out(&format!("Revoked token {token}"));
            holdings::credentials("Revoked with it", &result.revoked);
            holdings::credentials("Created with it, and still valid", &result.remaining);
            holdings::remains(&result.remaining);
            if !result.remaining.tokens.is_empty() || !result.remaining.keys.is_empty() {
                term::note(
                    "`slipway token remove NAME --descendants` and `slipway key remove FINGERPRINT` revoke these",
                );
            }
            Ok(())
        }
    }
}

fn list(context: &Context) -> Result<()> {
    let controller = context.controller()?;
    let tokens = controller.call(&endpoints::TOKENS, &[], &())?;
    if context.format == Format::Json {
        return term::json(&tokens);
    }
    if tokens.is_empty() {
        term::note("no tokens yet; `slipway token create NAME` creates one");
    }
    let apps = controller.call(&endpoints::APPS, &[], &())?;
    let rows: Vec<Vec<String>> = tokens
        .iter()
        .map(|token| {
            vec![
                token.name.clone(),
                token.grant.role.to_string(),
                grant::scope(&token.grant, &apps),
                term::age_of(token.last_used_at.as_deref()),
                match token.expires_at.as_deref() {
                    Some(at) if WallTime::parse(at).is_some_and(|at| at <= os::clock::wall()) => {
                        format!("{at} (expired)")
                    }
                    at => at.unwrap_or("never").to_owned(),
                },
                token.created_by.clone(),
                grant::owner(&token.ownership),
            ]
        })
        .collect();
    term::table(&["NAME", "ROLE", "FOR", "LAST USED", "EXPIRES", "CREATED BY", "OWNER"], &rows);
    Ok(())
}

fn create(context: &Context, request: &NewToken) -> Result<()> {
    let controller = context.controller()?;
    let apps = controller.call(&endpoints::APPS, &[], &())?;
    let made = controller.call(&endpoints::TOKEN_CREATE, &[], request)?;
    // A refused request must not open the API, and a failure to open it must not lose the secret.
    let mut place = None;
    if !context.is_remote()? {
        match context.local_host().and_then(|host| host.open_api(context)) {
            Ok(opened) => place = Some(opened),
            Err(error) => term::note(&format!("warning: other machines cannot reach the API: {error:#}")),
        }
    }
    let granted = grant::summary(&made.token.grant, made.token.expires_at.as_deref(), &apps);
    term::note(&format!("Created token {}: {granted}", made.token.name));
    if context.format == Format::Json {
        let (address, pin) = place.unzip();
        return term::json(&serde_json::json!({ "token": made, "address": address, "pin": pin }));
    }
    term::out(&made.secret);
    term::note("store the secret above: it is not shown again");
    grant::note_owner(&made.token.ownership);
    if !made.token.grant.is_metrics() {
        grant::note_login(Some(made.token.grant.role));
    }
    if made.token.grant.is_metrics() {
        term::note("next, give it to Prometheus as the bearer token for /metrics on this cluster's API");
    } else if let Some((address, pin)) = place {
        term::note("next, on another machine (any address of this host works); it prompts for the secret:");
        term::note(&format!("  slipway login {address} --pin {pin}"));
    }
    Ok(())
}

pub(crate) fn audit(context: &Context, args: &Audit) -> Result<()> {
    let controller = context.controller()?;
    let count = args.lines.to_string();
    let app = context.app_if_named();
    let mut query = vec![("count", count.as_str())];
    query.extend(args.by.as_deref().map(|by| ("by", by)));
    query.extend(app.as_deref().map(|app| ("app", app)));
    let entries = controller.call_query(&endpoints::AUDIT, &[], &query, &())?;
    if context.format == Format::Json {
        return term::json(&entries);
    }
    let rows: Vec<Vec<String>> = entries
        .into_iter()
        .map(|entry| {
            let app = entry.app_name.map(|name| name.to_string()).or(entry.app.map(|id| id.to_string()));
            let action = entry.refused.map_or_else(|| entry.action.clone(), |why| format!("{}: {why}", entry.action));
            // An earlier version has no words.
            let action = if action.is_empty() { entry.changed.join(", ") } else { action };
            vec![entry.at, entry.by, app.unwrap_or_else(|| "-".to_owned()), action, entry.request]
        })
        .collect();
    term::table(&["WHEN", "WHO", "APP", "WHAT", "REQUEST"], &rows);
    Ok(())
}
