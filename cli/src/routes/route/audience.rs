//! `route visitors`: the visitors that an app admits on all of its routes.

use anyhow::Result;
use api::controller::{self as endpoints, AppAudience, GuardedAddress};
use rpc::Client;
use types::access::Role;
use types::app::App;
use types::audience::{Audience, AudienceSettings};
use types::route::Policy;
use types::{ApiError, Code, Fault, units};

use super::policy;
use crate::data::resource::operation::explain_old_controller;
use crate::support::context::{Context, pair};
use crate::support::input::Files;
use crate::support::term::{self, Format};

const KEYS: [&str; 7] = ["login", "login_exempt", "login_role", "password", "password_sha256", "allow", "deny"];

/// The settings of a command.
struct Typed {
    /// Those that a route's policy has too.
    pairs: Vec<String>,
    login_role: Option<Role>,
    /// The password that one of them has generated.
    password: Option<String>,
}

fn read(typed: &[String]) -> Result<Typed, ApiError> {
    let mut pairs = Vec::new();
    let mut login_role = None;
    let mut password = None;
    for typed in typed {
        let (key, value) = pair(typed)?;
        if !KEYS.contains(&key.trim_end_matches(['+', '-'])) {
            let error = Fault::Validation.error(format!("{key}: the visitors of an app have no such setting"));
            return Err(error.hint(format!("they have {}; `slipway route update` changes one route", KEYS.join(", "))));
        }
        if key == "login_role" {
            let role = if value == "default" { Ok(Role::AppRead) } else { value.parse() };
            login_role = Some(role.map_err(|_| {
                Fault::Validation.error("login_role takes app-read, app-preview, app-deploy or app-admin")
            })?);
            continue;
        }
        if key != "password" {
            pairs.push(typed.clone());
            continue;
        }
        let chosen = |_| {
            Fault::Validation
                .error("password takes `on`, which generates one, or `off`")
                .hint("its digest is readable, so a chosen one could be guessed")
        };
        let is_on = value != "default" && units::switch(value).map_err(chosen)?;
        password = is_on.then(compose::catalog::password);
        let digest = password
            .as_ref()
            .map_or("default".to_owned(), |password| image::digest_of(password.as_bytes()).to_string());
        pairs.push(format!("password_sha256={digest}"));
    }
    Ok(Typed { pairs, login_role, password })
}

pub(super) fn run(context: &Context, controller: &Client, app: &App, typed: &[String]) -> Result<()> {
    let Typed { pairs, login_role, password } = read(typed)?;
    let id = [app.id.as_str()];
    let mut all = controller
        .call(&endpoints::VISITORS, &id, &())
        .map_err(|error| explain_old_controller(error, "route visitors"))?;
    if !typed.is_empty() {
        let mut files = Files::default();
        let outcome = controller.edit(&endpoints::VISITORS, &endpoints::VISITORS_SET, &id, &[], |now| {
            let policy = policy::apply(&now.visitors.into_policy(Policy::default()), &pairs, &mut files)?;
            anyhow::Ok(AudienceSettings { login_role, ..Audience::of_policy(&policy).into() })
        });
        // The change may have been stored before the error, and nobody could find out its password.
        if let (Err(_), Some(password)) = (&outcome, &password) {
            let now = controller.call(&endpoints::VISITORS, &id, &());
            if !now.is_ok_and(|now| now.visitors.password_sha256 == all.visitors.password_sha256) {
                term::note(&format!("the password may be in effect despite the error: {password}"));
            }
        }
        all = outcome?;
    }
    if context.format == Format::Json {
        let mut json = serde_json::json!(all);
        json["password"] = password.into();
        warn(&all);
        return term::json(&json);
    }
    let but = if all.addresses.iter().any(|one| one.is_exception) { ", with the exceptions below" } else { "" };
    term::out(&format!("{} admits: {}{but}", app.name, all.visitors));
    if let Some(password) = password {
        term::out(&format!("Password: {password}  (with any user name; it is not shown again)"));
    }
    let row = |one: &GuardedAddress| vec![one.address.clone(), one.kind.replace('_', " "), guard(one)];
    term::table(&["ADDRESS", "KIND", "ADMITS"], &Vec::from_iter(all.addresses.iter().map(row)));
    warn(&all);
    let Audience { allow, deny, .. } = &all.visitors;
    if !pairs.is_empty() && app.visitors.allow.with(&app.visitors.deny).is_empty() && !allow.with(deny).is_empty() {
        term::note("behind a proxy or a CDN, the lists see its address unless `slipway route proxies` trusts it");
    }
    Ok(())
}

/// The addresses of an app with their guards. A controller of an earlier version has none.
pub(crate) fn of(controller: &Client, app: &App) -> Result<Option<AppAudience>> {
    match controller.call(&endpoints::VISITORS, &[app.id.as_str()], &()) {
        Err(error) if error.code() == Some(Code::NoSuchEndpoint) => Ok(None),
        outcome => Ok(Some(outcome?)),
    }
}

pub(crate) fn guard(address: &GuardedAddress) -> String {
    format!("{}{}", address.admits, if address.is_exception { " (exception)" } else { "" })
}

pub(crate) fn warn(all: &AppAudience) {
    all.warnings.iter().for_each(|warning| term::note(&format!("warning: {}", term::field(warning))));
}
