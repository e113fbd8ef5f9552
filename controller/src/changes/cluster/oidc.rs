//! Stores the settings of the cluster's OpenID provider.

use api::controller::{OidcRule, OidcSettings, Restored};
use api::dashboard::{OIDC, OIDC_OWNER, OidcRecord};
use api::keyring::Confidential;
use api::objects::LATEST;
use api::users::Scope;
use types::ApiError;
use types::access::Grant;

use crate::limits::{LAPSE_DAYS_MAX, OIDC_RULES_MAX};
use crate::records::change::Caller;
use crate::records::change::{Change, json};
use crate::records::dashboard::secure_host;
use crate::records::secrets;
use crate::records::state::Controller;
use crate::records::users::{self, rules, scopes};

/// The settings, whose rules name their apps as those are named now, and deleted ones by their ids. Clients send the rules back, and
/// another app may have an earlier name.
pub(crate) fn with_present_names(controller: &Controller) -> Result<Option<OidcRecord>, ApiError> {
    let Some(mut record) = users::oidc(&controller.store)? else { return Ok(None) };
    for (rule, grant) in record.settings.rules.iter_mut().zip(&record.grants) {
        if *grant == Grant::nothing() {
            continue;
        }
        let mut names = Vec::new();
        for id in &grant.apps {
            names.extend(scopes::name(&controller.store, &Scope::App(id.clone()))?);
        }
        rule.apps.retain(|name| Scope::of_project(name).is_some() || names.contains(name));
        names.retain(|name| !rule.apps.contains(name));
        rule.apps.extend(names);
    }
    Ok(Some(record))
}

pub(crate) fn without_secret(record: &OidcRecord) -> OidcSettings {
    OidcSettings { client_secret: Confidential::default(), ..record.settings.clone() }
}

pub(crate) fn validate(settings: &OidcSettings) -> Result<(), ApiError> {
    if secure_host(&settings.issuer).is_none() || settings.issuer.contains(['?', '#']) {
        return Err(ApiError::invalid("issuer", "must be an https:// URL without a query"));
    }
    if settings.client_id.is_empty() || settings.client_secret.0.is_empty() {
        return Err(ApiError::invalid("client_id", "and client_secret are required"));
    }
    if !settings.scopes.is_empty() && !settings.scopes.iter().any(|scope| scope == "openid") {
        return Err(ApiError::invalid("scopes", "must include openid"));
    }
    if settings.lapse_days.is_some_and(|days| !(1..=LAPSE_DAYS_MAX).contains(&days)) {
        return Err(ApiError::invalid("lapse_days", &format!("must be 1 to {LAPSE_DAYS_MAX}")));
    }
    if settings.rules.len() > OIDC_RULES_MAX {
        return Err(ApiError::invalid("rules", &format!("may have at most {OIDC_RULES_MAX} entries")));
    }
    match settings.rules.iter().find(|rule| !rules::is_users(&rule.users)) {
        Some(rule) => Err(ApiError::invalid(
            "rules",
            &format!("has {:?}, which is not group:NAME, an address or *@DOMAIN", rule.users),
        )),
        None => Ok(()),
    }
}

pub(crate) fn words(rule: &OidcRule) -> String {
    let apps = if rule.apps.is_empty() { "all apps".to_owned() } else { rule.apps.join(", ") };
    format!("{} gets {} for {apps}", rule.users, rule.role)
}

pub(crate) fn put(record: &OidcRecord) -> Change {
    let change = Change::new().with(|txn| OIDC.put_in(txn, &[LATEST], record));
    change.tell(None, "oidc", LATEST, json(&without_secret(record)))
}

pub(crate) fn store(
    controller: &Controller,
    caller: &Caller,
    mut record: OidcRecord,
    precondition: impl Fn() -> Result<(), ApiError>,
) -> Result<(), ApiError> {
    secrets::seal_texts(controller, OIDC_OWNER, std::iter::once(&mut record.settings.client_secret.0))?;
    controller.writer.commit(caller, || {
        precondition()?;
        let old = with_present_names(controller)?.map(|old| old.settings.rules).unwrap_or_default();
        let mut change = put(&record).detailed(record.settings.issuer.clone()).authored("oidc", String::new(), None);
        for rule in record.settings.rules.iter().filter(|rule| !old.contains(rule)) {
            change = change.authored("oidc_rule", rule.users.clone(), None).detailed(words(rule));
        }
        for rule in old.iter().filter(|rule| !record.settings.rules.contains(rule)) {
            change = change.detailed(format!("no longer: {}", words(rule)));
        }
        Ok((change, ()))
    })?;
    Ok(())
}

/// Take the settings of a backup, unless this cluster has its own.
pub(crate) fn restore(controller: &Controller, caller: &Caller, record: &OidcRecord) -> Result<Restored, ApiError> {
    validate(&record.settings)?;
    if users::oidc(&controller.store)?.is_none() {
        store(controller, caller, record.clone(), || Ok(()))?;
    }
    Ok(Restored::default())
}
