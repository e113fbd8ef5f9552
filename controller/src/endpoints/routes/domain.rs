//! The cluster's domain, under which each app has its default route. It is set when hosts are initialized; changing it keeps the
//! existing routes.

use api::controller::{DomainMigration, TlsCertificate};
use api::dashboard::{APP, OIDC_PATH};
use api::objects::{AUTHORITY_SETTING, DOMAIN_SETTING, PIN_SETTING, SETTINGS, Setting};
use controller_core::validate;
use rpc_server::serve::Call;
use types::ApiError;

use crate::changes::routes::domain::some_routes;
use crate::records::change::{Change, json, now_text};
use crate::records::dashboard;
use crate::records::state::Controller;
use crate::records::users::{self, sign_in};

pub(crate) fn show(controller: &Controller) -> Result<DomainMigration, ApiError> {
    let setting = controller.setting(DOMAIN_SETTING)?;
    let old_domain = setting.split_once(' ').map(|(_, old)| old.to_owned()).unwrap_or_default();
    Ok(DomainMigration { domain: controller.domain()?, old_domain, ..DomainMigration::default() })
}

/// Add routes under another domain for all apps. Repeating the request completes any remaining work.
pub(crate) fn migrate(
    controller: &Controller,
    call: &Call,
    new: &DomainMigration,
) -> Result<DomainMigration, ApiError> {
    let domain = validate::domain(&new.domain)?;
    if domain.starts_with('*') {
        return Err(ApiError::invalid("domain", "is a wildcard: give the parent domain of the apps"));
    }
    let before = show(controller)?;
    let old_domain = if before.domain == domain { before.old_domain } else { before.domain };
    // Clients that pin the API's certificate are still shown that one. All others get one for the new domain from each host.
    let certificate = TlsCertificate {
        ca_cert: controller.setting(AUTHORITY_SETTING)?,
        pin: controller.setting(PIN_SETTING)?,
        ..TlsCertificate::default()
    };
    let mut migration = DomainMigration {
        id: os::entropy::uuid(),
        domain,
        old_domain,
        old_tls_cert: Some(certificate.clone()),
        tls_cert: Some(certificate),
        created_at: Some(now_text()),
        finished_at: None,
        notes: Vec::new(),
    };
    controller.writer.commit(call, || {
        let chosen = Setting { value: format!("{} {}", migration.domain, migration.old_domain).trim().to_owned() };
        let change = Change::new().compared(&controller.domain()?, &migration.domain);
        let change = sign_in::keep_host(controller, change, &migration.domain)?
            .with(|txn| SETTINGS.put_in(txn, &[DOMAIN_SETTING], &chosen));
        Ok((tell(change, &migration), ()))
    })?;
    while controller.writer.commit(call, || some_routes(controller, &migration))?.0 {}
    migration.finished_at = Some(now_text());
    controller.writer.commit(call, || Ok((tell(Change::new(), &migration), ())))?;
    log::info!(domain:% = migration.domain, old:% = migration.old_domain; "cluster domain changed");
    Ok(DomainMigration { notes: notes(controller, &migration.domain)?, ..migration })
}

/// The consequences of a new domain for signing in.
fn notes(controller: &Controller, domain: &str) -> Result<Vec<String>, ApiError> {
    let mut notes = Vec::new();
    let addresses = dashboard::addresses(controller).unwrap_or_default();
    let is_new = |host: &str| host.split_once('.').is_some_and(|(_, zone)| zone == domain);
    if let Some(host) = sign_in::lasting_host(controller, domain)?.filter(|host| !is_new(host)) {
        let all = users::active(&controller.store)?;
        let count = all.iter().flat_map(|user| &user.passkeys).filter(|own| own.passkey.site == host).count();
        notes.push(format!(
            "people keep signing in at {host}, for the logins of apps and for confirmations too (passkeys that work only there: {count}); keep its DNS record and its certificate"
        ));
        notes.push(format!(
            "to give that name up, run `slipway route remove {host} --app {APP}`, and invite those people again"
        ));
    }
    if users::oidc(&controller.store)?.is_some() {
        for address in addresses.iter().filter(|address| is_new(&address.domain)) {
            notes.push(format!("add the redirect URI {}{OIDC_PATH} at your identity provider", address.origin));
        }
    }
    Ok(notes)
}

fn tell(change: Change, migration: &DomainMigration) -> Change {
    let news = serde_json::json!({ "domain_migration": migration, "error": "" });
    change.tell(None, "domain_migration", &migration.id, json(&news))
}
