//! Providers and the resources that they provisioned for apps.
//!
//! A provider is called before its response is stored. If this controller dies in between, the client retries with the same id, and the
//! provider returns the resource that it already created.

pub(crate) mod datastores;
pub(crate) mod export;
pub(crate) mod operation;

use api::controller::{Deleted, KnownResource, NewProvider, NewResource};
use api::objects::{PROVIDERS, RESOURCES};
use controller_core::limits::EXTERNAL_ID_BYTES_MAX;
use controller_core::validate;
use rpc_server::serve::Call;
use types::access::Role;
use types::provider::{Provider, Resource};
use types::{ApiError, AppId, Code, Fault, ProviderId, ResourceId};

use crate::changes;
use crate::changes::resources::attachment::{self, Attachment};
use crate::changes::resources::provider::{self, Rotation};
use crate::changes::resources::revealed;
use crate::records::change::{Caller, Change, json, now_text};
use crate::records::ids::{id_taken, new_id};
use crate::records::resources::{self, ROWS_PER_TXN};
use crate::records::state::Controller;
use crate::records::{secrets, trash};

pub(crate) fn provider(controller: &Controller, call: &Call) -> Result<Provider, ApiError> {
    resources::find_provider(controller, call.param(0))
}

pub(crate) fn register(controller: &Controller, call: &Call, new: &NewProvider) -> Result<Provider, ApiError> {
    validate::provider_name(&new.name)?;
    validate::provider_url(&new.url)?;
    let id = ProviderId::parse(&os::entropy::uuid()).expect("a UUID is an id");
    let (provider, _) = controller.writer.commit(call, || {
        let now = Some(now_text());
        let provider = Provider {
            id: id.clone(),
            name: new.name.clone(),
            url: new.url.clone(),
            created_at: now.clone(),
            updated_at: now,
        };
        Ok((resources::add_provider(controller, &provider)?, provider))
    })?;
    Ok(provider)
}

pub(crate) fn forget(controller: &Controller, call: &Call) -> Result<Deleted, ApiError> {
    let (deleted, _) = controller.writer.commit(call, || {
        let provider = resources::find_provider(controller, call.param(0))?;
        if provider.built_in().is_some() {
            return Err(Fault::PartOfPlatform
                .error(format!("provider {} is built in", provider.name))
                .hint("it costs nothing while it has no resources"));
        }
        let made = resources::of_provider(&controller.store, &provider.id)?;
        if !made.is_empty() && !call.flag("force") {
            let text = format!("provider {} has {} resources", provider.name, made.len());
            return Err(Fault::ProviderInUse.error(text));
        }
        let deleted = trash::of_provider(&controller.store, &provider.id)?;
        if !deleted.is_empty() && !call.flag("force") {
            let text = format!("provider {} has {} resources in the trash", provider.name, deleted.len());
            let hint = "`slipway trash purge NAME` deletes one at the provider; --force leaves them there";
            return Err(Fault::ProviderInUse.error(text).hint(hint));
        }
        if made.len() + deleted.len() > ROWS_PER_TXN {
            return Err(ApiError::new(
                Code::OverLimit,
                format!("provider {} has more than {ROWS_PER_TXN} resources", provider.name),
            )
            .hint("remove some of them first"));
        }
        let change = Change::new().with(|txn| txn.delete(&PROVIDERS.key(&[provider.id.as_str()])));
        let change =
            made.iter().fold(change, |change, row| change.with(|txn| RESOURCES.delete_in(txn, &[&row.id], &row.value)));
        let change = deleted.iter().fold(change, trash::remove);
        let count = u32::try_from(made.len() + deleted.len()).unwrap_or(u32::MAX);
        let deleted = Deleted { id: provider.id.to_string(), resources: count, ..Deleted::default() };
        Ok((change.tell(None, "provider_deletion", provider.id.as_str(), json(&provider)), deleted))
    })?;
    Ok(deleted)
}

fn seen(
    controller: &Controller,
    call: &Call,
    rows: Vec<store_client::table::Row<Resource>>,
) -> Result<Vec<Resource>, ApiError> {
    let wanted = rows.into_iter().map(|row| row.value).filter(|one| !one.unwanted);
    let seen = wanted.map(|resource| changes::resources::seen_by(controller, call, resource));
    Ok(seen.collect::<Result<Vec<_>, _>>()?.into_iter().flatten().collect())
}

pub(crate) fn all(controller: &Controller, call: &Call) -> Result<Vec<Resource>, ApiError> {
    seen(controller, call, resources::select(&controller.store, |_| true)?)
}

pub(crate) fn of_app(controller: &Controller, call: &Call) -> Result<Vec<Resource>, ApiError> {
    let app = controller.app(call.param(0))?.value;
    seen(controller, call, resources::of_app(&controller.store, &app.id)?)
}

pub(crate) fn made_by(controller: &Controller, call: &Call) -> Result<Vec<Resource>, ApiError> {
    let provider = resources::find_provider(controller, call.param(0))?;
    seen(controller, call, resources::of_provider(&controller.store, &provider.id)?)
}

pub(crate) fn one(controller: &Controller, call: &Call) -> Result<Resource, ApiError> {
    let (_, row) = changes::resources::find(controller, call)?;
    changes::resources::seen_by(controller, call, row.value)?.ok_or_else(|| changes::resources::missing(call.param(1)))
}

pub(crate) fn create(controller: &Controller, call: &Call, new: &NewResource) -> Result<Resource, ApiError> {
    let provider = resources::find_provider(controller, call.param(0))?;
    let id = ResourceId::parse(&new_id(&new.id)?).expect("a UUID is an id");
    let for_apps = attachment::apps(controller, &Caller::of(call), &new.apps)?;
    // Checked before and after the lookup, so that a concurrent delete or undelete cannot hide the id from both.
    trash::check_absent(&controller.store, id.as_str())?;
    if let Some(row) = RESOURCES.get(&controller.store, &[id.as_str()])? {
        // A retry after a lost response.
        let ids: Vec<AppId> = for_apps.into_iter().map(|app| app.id).collect();
        let same = row.value.provider == provider.id && row.value.apps == ids;
        return if same { revealed(controller, call, row.value) } else { Err(id_taken("resource", &row.id)) };
    }
    trash::check_absent(&controller.store, id.as_str())?;
    for_apps.iter().try_for_each(|app| resources::check_room(&controller.store, app))?;
    let made = provider::make(controller, &Caller::of(call), &provider, &id, &new.config)?;
    let external = made.id.clone();
    let known = KnownResource { external_id: made.id, env: made.env, apps: new.apps.clone() };
    let written = write(controller, call, &provider, &id, &known);
    // Where the store did not answer it may have taken it all the same; asked again, the provider gives what it has made.
    let is_refused = written.as_ref().is_err_and(|error| !error.retryable);
    if is_refused && let Err(error) = provider::remove(controller, &provider, &external) {
        log::warn!(provider:% = provider.name, resource:% = external, error:% = error; "failed to remove an unused resource");
    }
    written
}

/// Take note of a resource that is there already.
pub(crate) fn set(controller: &Controller, call: &Call, known: &KnownResource) -> Result<Resource, ApiError> {
    let provider = resources::find_provider(controller, call.param(0))?;
    let id = ResourceId::parse(call.param(1)).map_err(|error| ApiError::invalid("id", error.rule))?;
    validate::env("env", &known.env)?;
    if known.external_id.len() > EXTERNAL_ID_BYTES_MAX {
        return Err(ApiError::invalid("external_id", &format!("is longer than {EXTERNAL_ID_BYTES_MAX} bytes")));
    }
    write(controller, call, &provider, &id, known)
}

fn write(
    controller: &Controller,
    call: &Call,
    provider: &Provider,
    id: &ResourceId,
    known: &KnownResource,
) -> Result<Resource, ApiError> {
    let (resource, _) = controller.writer.commit(call, || {
        if let Some(row) = RESOURCES.get(&controller.store, &[id.as_str()])? {
            let same = row.value.provider == provider.id && row.value.external_id == known.external_id;
            return if same { Ok((Change::new(), row.value)) } else { Err(id_taken("resource", &row.id)) };
        }
        trash::check_absent(&controller.store, id.as_str())?;
        // It may have been removed while it was at work.
        let provider = resources::find_provider(controller, provider.id.as_str())?;
        let mut resource = Resource {
            id: id.clone(),
            provider: provider.id.clone(),
            external_id: known.external_id.clone(),
            env: known.env.clone(),
            apps: Vec::new(),
            linked: Vec::new(),
            replaces: Vec::new(),
            unwanted: false,
            created_at: Some(now_text()),
        };
        secrets::seal_resource(controller, &mut resource)?;
        let mut change = Change::new();
        for app in attachment::apps(controller, &Caller::of(call), &known.apps)? {
            change = resources::join(controller, change, &provider, &mut resource, &app)?;
        }
        Ok((resources::put(change, &resource, "resource"), resource))
    })?;
    log::info!(resource:% = resource.id, provider:% = provider.name; "resource made");
    revealed(controller, call, resource)
}

pub(crate) fn rotate(controller: &Controller, call: &Call) -> Result<Resource, ApiError> {
    let external_id = changes::resources::allowed(controller, call, Role::AppAdmin)?.external_id;
    let provider = resources::find_provider(controller, call.param(0))?;
    let rotation = if call.flag("retire") { Rotation::Revoke } else { Rotation::Issue };
    let env = provider::rotate(controller, &Caller::of(call), &provider, &external_id, rotation)?;
    let (resource, _) = controller.writer.commit(call, || {
        let mut resource = Resource { env: env.clone(), ..changes::resources::find(controller, call)?.1.value };
        secrets::seal_resource(controller, &mut resource)?;
        Ok((resources::put(Change::new(), &resource, "resource"), resource))
    })?;
    Ok(Resource { env, ..resource })
}

pub(crate) fn delete(controller: &Controller, call: &Call) -> Result<Resource, ApiError> {
    if call.flag("purge") {
        return purge(controller, call);
    }
    let (resource, _) = controller.writer.commit(call, || {
        let resource = changes::resources::find(controller, call)?.1.value;
        changes::resources::check_all(controller, call.by(), &resource)?;
        let change = changes::trash::delete::resource(controller, Change::new(), call.into(), resource.clone(), None);
        Ok((change?, resource))
    })?;
    revealed(controller, call, resource)
}

fn purge(controller: &Controller, call: &Call) -> Result<Resource, ApiError> {
    let (provider, row) = changes::resources::find(controller, call)?;
    changes::resources::check_all(controller, call.by(), &row.value)?;
    provider::remove(controller, &provider, &row.value.external_id)?;
    resources::drop_row(controller, call.into(), &row.value.id)?;
    revealed(controller, call, row.value)
}

/// The resource and the app that the path names.
pub(crate) fn in_path(call: &Call) -> Attachment<'_> {
    Attachment { provider: call.param(0), resource: call.param(1), app: call.param(2) }
}

pub(crate) fn attach(controller: &Controller, call: &Call) -> Result<Resource, ApiError> {
    revealed(controller, call, attachment::attach(controller, &Caller::of(call), in_path(call))?)
}

pub(crate) fn detach(controller: &Controller, call: &Call) -> Result<Resource, ApiError> {
    revealed(controller, call, attachment::detach(controller, &Caller::of(call), in_path(call))?)
}
