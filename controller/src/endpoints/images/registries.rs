//! The logins, CAs and mirror with which the cluster pulls images. The controller stores them, and never contacts a registry.

use api::controller::{KnownRegistry, Registries, RegistryAccess, RegistryMirror, RegistryRecord, RegistrySettings};
use api::objects::REGISTRIES;
use rpc_server::serve::Call;
use types::access::Role;
use types::secret::HIDDEN;
use types::{ApiError, AppId, Code};

use crate::changes::images::registries::{put, validate};
use crate::records::secrets;
use crate::records::state::Controller;

/// The app in the request's path. The cluster's endpoints have none.
fn app_of(controller: &Controller, call: &Call) -> Result<Option<AppId>, ApiError> {
    call.path().starts_with("/apps/").then(|| Ok(controller.app(call.param(0))?.value.id)).transpose()
}

/// The registry in the request's path, in its stored form.
fn name_of(call: &Call, app: Option<&AppId>) -> Result<String, ApiError> {
    validate::name("registry", call.param(usize::from(app.is_some())))
}

fn read(controller: &Controller, app: Option<&AppId>) -> Result<RegistryRecord, ApiError> {
    let row = REGISTRIES.get(&controller.store, &[RegistryRecord::id_of(app)])?;
    Ok(row.map_or_else(|| RegistryRecord { app: app.cloned(), ..RegistryRecord::default() }, |row| row.value))
}

fn edit(
    controller: &Controller,
    call: &Call,
    subject: &str,
    edit: impl Fn(&mut RegistryRecord) -> Result<(), ApiError>,
) -> Result<Registries, ApiError> {
    controller.writer.commit(call, || {
        let app = app_of(controller, call)?;
        let id = [RegistryRecord::id_of(app.as_ref())];
        // A key rotation writes the row too, without the writer's counter.
        let revision = REGISTRIES.get(&controller.store, &id)?.map_or(0, |row| row.revision);
        let mut record = read(controller, app.as_ref())?;
        edit(&mut record)?;
        validate::size(&record)?;
        Ok((put(&record, subject).with(|txn| txn.if_unchanged(&REGISTRIES.key(&id), revision)), ()))
    })?;
    list(controller, call)
}

fn view(records: &[RegistryRecord], role: Role) -> Registries {
    let mut registries = Vec::new();
    for record in records {
        let all_apps = record.app.is_none();
        registries.extend(record.registries.iter().map(|(name, settings)| {
            let shown = settings.login.as_ref().filter(|_| !all_apps || role == Role::ClusterAdmin);
            KnownRegistry {
                name: name.clone(),
                all_apps,
                has_login: settings.login.is_some(),
                username: shown.map(|login| login.username.clone()),
                ca: settings.ca.clone(),
                plain_http: settings.plain_http,
            }
        }));
    }
    let mirror = records.iter().find_map(|record| record.mirror.clone());
    let catalog = records.iter().find_map(|record| record.catalog.clone());
    Registries { registries, mirror, catalog, architecture: std::env::consts::ARCH.to_owned() }
}

/// The records that apply to a request: its app's, then the cluster's.
fn applying(controller: &Controller, call: &Call) -> Result<Vec<RegistryRecord>, ApiError> {
    let app = app_of(controller, call)?;
    let mut own = app.as_ref().map(|app| read(controller, Some(app))).transpose()?;
    // A preview without settings of its own has its parent's.
    if let Some(id) = app.filter(|_| own.as_ref().is_some_and(|own| own.registries.is_empty()))
        && let Some(parent) = controller.app(id.as_str())?.value.trusting_parent()
    {
        own = Some(read(controller, Some(parent))?);
    }
    Ok(own.into_iter().chain([read(controller, None)?]).collect())
}

/// `GET /registries` and `GET /apps/:app/registries`
pub(crate) fn list(controller: &Controller, call: &Call) -> Result<Registries, ApiError> {
    Ok(view(&applying(controller, call)?, call.by().grant.role))
}

/// `PUT [/apps/:app]/registries/:registry`
///
/// A login without a CA keeps the entry's CA and protocol. Other settings replace the entry, but never remove its login.
pub(crate) fn set(controller: &Controller, call: &Call, new: &RegistrySettings) -> Result<Registries, ApiError> {
    let app = app_of(controller, call)?;
    let name = name_of(call, app.as_ref())?;
    let registries = [(name.clone(), validate::settings(new)?)].into();
    let mut sealed = RegistryRecord { app, registries, ..RegistryRecord::default() };
    secrets::seal_texts(controller, &sealed.owner(), sealed.passwords())?;
    edit(controller, call, &name, |record| {
        let old = record.registries.get(&name).cloned().unwrap_or_default();
        if new.login.is_none() && old.login.is_some() {
            let error = ApiError::new(Code::Conflict, format!("{name} has a login, which these settings would remove"));
            return Err(error.hint("log in again with the new settings, or log out first"));
        }
        let mut settings = sealed.registries[&name].clone();
        if new.login.is_some() && new.ca.is_empty() {
            settings.ca = old.ca;
            settings.plain_http |= old.plain_http;
        }
        record.registries.insert(name.clone(), settings);
        Ok(())
    })
}

/// `DELETE [/apps/:app]/registries/:registry`
pub(crate) fn delete(controller: &Controller, call: &Call) -> Result<Registries, ApiError> {
    let name = name_of(call, app_of(controller, call)?.as_ref())?;
    edit(controller, call, &name, |record| {
        let missing = || ApiError::not_found("registry", &name).hint("`slipway registry list` shows the stored ones");
        record.registries.remove(&name).map(drop).ok_or_else(missing)
    })
}

/// `PUT /registry-mirror`
pub(crate) fn set_mirror(controller: &Controller, call: &Call, new: &RegistryMirror) -> Result<Registries, ApiError> {
    let url = new.url.as_deref().map(validate::mirror).transpose()?;
    edit(controller, call, "mirror", |record| {
        record.mirror.clone_from(&url);
        Ok(())
    })
}

/// `PUT /registry-catalog`
pub(crate) fn set_catalog(controller: &Controller, call: &Call, url: Option<&str>) -> Result<Registries, ApiError> {
    let url = url.map(validate::catalog).transpose()?;
    edit(controller, call, "catalog", |record| {
        record.catalog.clone_from(&url);
        Ok(())
    })
}

/// `POST /apps/:app/registry-access`
pub(crate) fn access(controller: &Controller, call: &Call, repository: &str) -> Result<RegistryAccess, ApiError> {
    if call.by().name != "root" {
        return Err(ApiError::new(Code::Forbidden, "registry passwords are given only to the git receiver"));
    }
    let records = applying(controller, call)?;
    let registries = view(&records, Role::ClusterAdmin);
    let (mut access, known) = registries.access(repository);
    let Some(known) = known else { return Ok(access) };
    let Some(record) = records.iter().find(|record| record.app.is_none() == known.all_apps) else { return Ok(access) };
    access.settings.login = record.registries.get(&known.name).and_then(|settings| settings.login.clone());
    if let Some(login) = &mut access.settings.login {
        secrets::open_texts(controller, &record.owner(), std::iter::once(&mut login.password.0))?;
        if login.password.0 == HIDDEN {
            let text = format!("no key is available to decrypt the password for {}", known.name);
            return Err(
                ApiError::new(Code::SecretKeyMissing, text).hint("store it again with `slipway registry login`")
            );
        }
    }
    Ok(access)
}

/// The record of an app or of the cluster for a backup, with its passwords opened.
pub(crate) fn opened(controller: &Controller, mut record: RegistryRecord) -> Result<RegistryRecord, ApiError> {
    secrets::open_texts(controller, &record.owner(), record.passwords())?;
    Ok(record)
}
