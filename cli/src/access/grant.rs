//! Reads and describes the permissions of a token or a key, and how a change reduces them.

use std::collections::BTreeSet;

use anyhow::Result;
use api::controller as endpoints;
use clap::Args;
use types::AppId;
use types::access::{Grant, Ownership, Role};
use types::app::App;

use crate::support::context::Context;
use crate::support::term;

fn names<'a>(ids: impl IntoIterator<Item = &'a AppId>, apps: &[App]) -> String {
    let name = |id: &AppId| apps.iter().find(|app| app.id == *id).map_or(id.to_string(), |app| app.name.to_string());
    ids.into_iter().map(name).collect::<Vec<_>>().join(", ")
}

/// The apps that a grant's highest role covers, followed by its lower roles.
pub(crate) fn scope(grant: &Grant, apps: &[App]) -> String {
    let of = |ids: &BTreeSet<AppId>| if ids.is_empty() { "all apps".to_owned() } else { names(ids, apps) };
    let lower: String = grant.parts().skip(1).map(|(role, ids)| format!("; {role} for {}", of(ids))).collect();
    match grant.role {
        Role::ClusterAdmin => "everything".to_owned(),
        _ if grant.is_metrics() => "the cluster's metrics".to_owned(),
        _ if *grant == Grant::nothing() => "no app".to_owned(),
        _ => of(&grant.apps) + &lower,
    }
}

/// The party that a token or a key ends with.
pub(crate) fn owner(ownership: &Ownership) -> String {
    let token = ownership.parent_token.as_ref().map(|id| format!("token {id}"));
    ownership.user.clone().or(token).unwrap_or_else(|| "the team".to_owned())
}

/// The flags that give a new token or key its permissions.
#[derive(Debug, Args)]
pub(crate) struct GrantFlags {
    /// Role: app-read, app-preview, app-deploy, app-admin or cluster-admin; default: app-deploy, or yours if that is lower
    #[arg(long)]
    role: Option<Role>,
    /// Limit it to an app, or to the present apps of project:NAME[/ENVIRONMENT]; repeat for several; default: all your apps
    #[arg(long = "for", value_name = "APP", value_delimiter = ',')]
    apps: Vec<String>,
    /// Create it for the team, so that it outlasts your user, as CI needs it
    #[arg(long = "team", alias = "service")]
    pub(crate) service: bool,
    /// Days until it expires; default: never
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=3650))]
    days: Option<u64>,
}

impl GrantFlags {
    /// The role and the apps to request.
    pub(crate) fn resolve(&self, context: &Context) -> Result<(Role, Vec<String>)> {
        let apps = context.scope(self.apps.clone());
        if apps.iter().any(|scope| scope.starts_with(api::users::PROJECT_SCOPE)) {
            term::note("this covers the project's present apps; after a new or renamed service, create it again");
        }
        if self.role.is_some() || !context.is_remote()? {
            return Ok((self.role.unwrap_or_default(), apps));
        }
        let who = context.controller()?.call(&endpoints::WHOAMI, &[], &())?;
        // One that follows its user gains the roles that the user gains.
        let own = who.ownership.role_max.filter(|_| apps.is_empty() && !self.service).unwrap_or(who.grant.role);
        Ok((own.min(Role::AppDeploy), apps))
    }

    pub(crate) fn lifetime_s(&self) -> Option<u64> {
        self.days.map(|days| days * 24 * 3600)
    }
}

/// Role, apps and expiry in one line.
pub(crate) fn summary(grant: &Grant, expires_at: Option<&str>, apps: &[App]) -> String {
    let expiry = expires_at.map_or_else(|| "never expires".to_owned(), |end| format!("expires {end}"));
    if *grant == Grant::nothing() {
        return format!("no role; {expiry}");
    }
    format!("role {} for {}; {expiry}", grant.role, scope(grant, apps))
}

/// Warn that a role which sounds harmless also opens the app's pages.
pub(crate) fn note_login(role: Option<Role>) {
    if let Some(role @ (Role::AppRead | Role::AppPreview)) = role {
        term::note(&format!(
            "{role} also passes an app's login, in production too, unless the app has `slipway route visitors login_role=app-deploy`"
        ));
    }
}

/// The note on a new token or key that does not outlast its creator.
pub(crate) fn note_owner(ownership: &Ownership) {
    if let Some(max) = ownership.role_max {
        term::note(&format!("it also gets later roles, up to {max}, for any app; --for limits it to some"));
    }
    match (&ownership.user, &ownership.parent_token) {
        (Some(user), _) => {
            term::note(&format!("it is {user}'s, and never has more permissions; --team creates one for the team"))
        }
        (None, Some(_)) => term::note("it ends with the token that you are logged in with"),
        (None, None) => {}
    }
}

/// The permissions that are lost when one grant and expiry replace another.
pub(crate) fn losses(old: (&Grant, Option<&str>), new: (&Grant, Option<&str>), apps: &[App]) -> Vec<String> {
    let (old, old_end) = old;
    let (new, new_end) = new;
    let mut lost = Vec::new();
    if new.role < old.role {
        lost.push(format!("the role {}", old.role));
    }
    if !new.apps.is_empty() && old.apps.is_empty() {
        lost.push("access to all other apps".to_owned());
    } else if !new.apps.is_empty() && !old.apps.is_subset(&new.apps) {
        lost.push(format!("access to {}", names(old.apps.difference(&new.apps), apps)));
    }
    // Times in RFC 3339 and UTC sort as text.
    if let Some(end) = new_end.filter(|end| old_end.is_none_or(|old_end| *end < old_end)) {
        lost.push(format!("validity after {end}"));
    }
    lost
}

/// Refuse an app that does not exist, before a host opens its API for the new credential.
pub(super) fn check_apps(controller: &rpc::Client, scopes: &[String]) -> anyhow::Result<()> {
    for name in scopes
        .iter()
        .filter(|scope| api::users::Scope::of_project(scope).is_none() && *scope != types::access::METRICS_SCOPE)
    {
        controller
            .call(&api::controller::APP, &[name], &())
            .map_err(|error| crate::support::context::named(error, "app", name))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grant(role: Role, apps: &[&str]) -> Grant {
        Grant::new(role, apps.iter().map(|id| id.parse().unwrap()))
    }

    #[test]
    fn losses_name_each_way_in_which_a_grant_shrinks() {
        let blog = grant(Role::AppDeploy, &["blog"]);
        let lost = |old: &Grant, new: &Grant| losses((old, None), (new, None), &[]);
        assert_eq!(lost(&blog, &grant(Role::AppDeploy, &["shop"])), ["access to blog"]);
        assert_eq!(lost(&Grant::everything(), &blog), ["the role cluster-admin", "access to all other apps"]);
        assert!(lost(&blog, &grant(Role::AppAdmin, &["blog", "shop"])).is_empty());
        assert!(lost(&blog, &grant(Role::AppDeploy, &[])).is_empty());
        assert_eq!(losses((&blog, None), (&blog, Some("2027")), &[]), ["validity after 2027"]);
        assert!(losses((&blog, Some("2027")), (&blog, Some("2028")), &[]).is_empty());
    }
}
