//! Assesses the requests by which a token could get a person's powers, or people could lose theirs.

use api::controller::{
    DomainMigration, NewUser, OidcRule, OidcRuleChange, OidcSettings, Protection, RoleChange, Strictness,
};
use api::dashboard::OidcRecord;
use api::users::UserRecord;
use types::ApiError;
use types::access::Role;
use types::harm::HarmKind::{Controls, LocksOut};

use super::{Findings, Request};
use crate::endpoints::access::{oidc, protection, users as user_endpoints};
use crate::records::change::json;
use crate::records::dashboard;
use crate::records::harms::Finding;
use crate::records::users::{self, Access, scopes, sign_in};

pub(super) fn strictness(new: &Strictness) -> Vec<Finding> {
    if new.strict { Vec::new() } else { vec![Finding::of_cluster(Controls, "turn the strict permissions off")] }
}

fn of_rule(rule: &OidcRule) -> Option<Finding> {
    if rule.role < Role::AppAdmin {
        return None;
    }
    let apps = if rule.apps.is_empty() { "all apps".to_owned() } else { rule.apps.join(", ") };
    Some(Finding::of_cluster(Controls, format!("give {} the role {} for {apps}", rule.users, rule.role)))
}

/// Whether a user can sign in as a `cluster-admin`.
fn is_admin(user: &UserRecord, oidc: Option<&OidcRecord>) -> bool {
    let access = Access::at(user, oidc, os::clock::wall().unix_millis());
    let can_sign_in = !user.passkeys.is_empty() || access.lapses_ms.is_some();
    can_sign_in && access.roles.iter().any(|(binding, _)| binding.role == Role::ClusterAdmin)
}

impl Request<'_> {
    pub(super) fn protection(self, wanted: &Protection) -> Findings {
        if wanted.protected {
            return Ok(Vec::new());
        }
        let members = protection::members(self.controller, self.call)?;
        let names = Vec::from_iter(members.iter().map(|app| app.name.as_str())).join(", ");
        Ok(vec![Finding::of_apps(Controls, members, format!("lift the protection of {names}"))])
    }

    /// The finding for a change of one user, or of the provider, after which no person administers the cluster.
    fn last_admin(self, changed: Option<&UserRecord>, oidc: Option<&OidcRecord>) -> Result<Option<Finding>, ApiError> {
        let before = users::oidc(&self.controller.store)?;
        let all = users::active(&self.controller.store)?;
        let admins = Vec::from_iter(all.iter().filter(|user| is_admin(user, before.as_ref())));
        let stays = |user: &UserRecord| is_admin(changed.filter(|changed| changed.id == user.id).unwrap_or(user), oidc);
        if admins.is_empty() || all.iter().any(stays) {
            return Ok(None);
        }
        let action =
            format!("leave no person who can sign in as a cluster-admin: the last is {}", sign_in::names(&admins));
        Ok(Some(Finding::of_cluster(LocksOut, action).remarked("the last cluster-admin").strict_only()))
    }

    fn changed_user(self, user: &UserRecord) -> Findings {
        Ok(Vec::from_iter(self.last_admin(Some(user), users::oidc(&self.controller.store)?.as_ref())?))
    }

    /// A token could otherwise make an admin of a user whose passkey it has created.
    fn new_admin(self, user: &str, role: Option<Role>, apps: &[String]) -> Findings {
        let Some(role) = role.filter(|role| *role >= Role::AppAdmin) else { return Ok(Vec::new()) };
        if apps.is_empty() {
            return Ok(vec![Finding::of_cluster(Controls, format!("give {user} the role {role} for all apps"))]);
        }
        let finding = |scope: &String| {
            let apps = scopes::find(&self.controller.store, self.call.by(), scope)?.1;
            Ok(Finding::of_apps(Controls, apps, format!("give {user} the role {role} for {scope}")))
        };
        apps.iter().map(finding).collect()
    }

    pub(super) fn role(self, change: &RoleChange) -> Findings {
        let old = user_endpoints::active(user_endpoints::named(&self.controller.store, self.call)?)?;
        let user = user_endpoints::with_role(self.controller, self.call.by(), old, change)?;
        let mut found = self.new_admin(&user.name, change.role, &change.apps)?;
        if change.apps.is_empty() {
            found.extend(self.changed_user(&user)?);
        }
        Ok(found)
    }

    pub(super) fn invitation(self, new: &NewUser) -> Findings {
        let (old, user) = crate::endpoints::access::invitations::draft(self.controller, self.call.by(), new)?;
        let mut found = self.new_admin(&user.name, new.role, &new.apps)?;
        // The link gives a passkey, also for the roles that the user has or that the provider may add.
        let was_admin = old.iter().flat_map(|old| &old.roles).any(|binding| binding.role >= Role::AppAdmin);
        if was_admin || users::oidc(&self.controller.store)?.is_some() {
            found.push(Finding::of_cluster(
                Controls,
                format!("create a link with which anybody can sign in as {}", user.name),
            ));
        }
        if old.is_some() {
            found.extend(self.changed_user(&user)?);
        }
        Ok(found)
    }

    pub(super) fn user_removal(self) -> Findings {
        let user = user_endpoints::named(&self.controller.store, self.call)?;
        self.changed_user(&UserRecord { passkeys: Vec::new(), identity: None, ..user })
    }

    pub(super) fn sign_in_removal(self) -> Findings {
        let (_, user, way) = user_endpoints::without_sign_in(&self.controller.store, self.call)?;
        let mut found = self.changed_user(&user)?;
        if user.passkeys.is_empty() && user.identity.is_none() {
            found.push(Finding::of_apps(
                LocksOut,
                Vec::new(),
                format!("remove {way}, the only way for {} to sign in", user.name),
            ));
        }
        Ok(found)
    }

    /// The finding for the users who have only an account at the present provider, if `issuer` takes its place.
    fn loss_of_provider(self, issuer: &str) -> Result<Option<Finding>, ApiError> {
        let Some(old) = users::oidc(&self.controller.store)? else { return Ok(None) };
        let old = old.settings.issuer.trim_end_matches('/');
        let all = users::active(&self.controller.store)?;
        let needs_it = |user: &&UserRecord| {
            user.passkeys.is_empty() && user.identity.as_ref().is_some_and(|own| own.issuer == old)
        };
        let affected = Vec::from_iter(all.iter().filter(needs_it));
        if affected.is_empty() || old == issuer.trim_end_matches('/') {
            return Ok(None);
        }
        let action = format!(
            "lock out {}, who sign in only through {old}, until you invite them again",
            sign_in::names(&affected)
        );
        Ok(Some(Finding::of_apps(LocksOut, Vec::new(), action)))
    }

    pub(super) fn provider(self, settings: &OidcSettings) -> Findings {
        crate::changes::cluster::oidc::validate(settings)?;
        let trust = if settings.trust_addresses { ", and trust every address that it reports" } else { "" };
        let action =
            format!("let people sign in through {} with the client {}{trust}", settings.issuer, settings.client_id);
        let mut found = vec![Finding::of_cluster(Controls, action).bound_to(&json(settings))];
        found.extend(settings.rules.iter().filter_map(of_rule));
        found.extend(self.loss_of_provider(&settings.issuer)?);
        Ok(found)
    }

    pub(super) fn provider_rule(self, change: &OidcRuleChange) -> Findings {
        let mut found =
            Vec::from_iter(self.last_admin(None, Some(&oidc::with_rule(self.controller, self.call, change)?))?);
        if let OidcRuleChange::Add(rule) = change {
            found.extend(of_rule(rule));
        }
        Ok(found)
    }

    pub(super) fn provider_removal(self) -> Findings {
        Ok(self.loss_of_provider("")?.into_iter().chain(self.last_admin(None, None)?).collect())
    }

    /// The finding for the users whose passkeys are all for a host name at which people will no longer sign in.
    pub(super) fn loss_of_page(self, site: &str) -> Findings {
        let all = users::active(&self.controller.store)?;
        let needs_it =
            |user: &&UserRecord| !user.passkeys.is_empty() && user.passkeys.iter().all(|own| own.passkey.site == site);
        let affected = Vec::from_iter(all.iter().filter(needs_it));
        let mut actions = Vec::new();
        if !affected.is_empty() {
            actions.push(format!(
                "lock out {}, whose passkeys work only at {site}, until you invite them again",
                sign_in::names(&affected)
            ));
        }
        if users::oidc(&self.controller.store)?.is_some() && dashboard::address(self.controller)?.domain == site {
            actions.push("lock out the users of the identity provider, until it has the new redirect URI that `slipway dashboard oidc` then shows".to_owned());
        }
        Ok(actions.into_iter().map(|action| Finding::of_cluster(LocksOut, action).strict_only()).collect())
    }

    pub(super) fn domain(self, new: &DomainMigration) -> Findings {
        let domain = controller_core::validate::domain(&new.domain)?;
        if domain == self.controller.domain()? {
            return Ok(Vec::new());
        }
        let action = format!(
            "change the cluster's domain to {domain}, which gives the page at which people confirm an address there"
        );
        let mut found = vec![Finding::of_cluster(Controls, action).strict_only()];
        if let Ok(address) = dashboard::address(self.controller)
            && sign_in::lasting_host(self.controller, &domain)?.is_none()
        {
            found.extend(self.loss_of_page(&address.domain)?);
        }
        Ok(found)
    }
}
