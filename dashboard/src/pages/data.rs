//! The pages of databases and volumes.

use std::time::Duration;

use api::controller::{self as endpoints, DatastoreStatus, Tool};
use serde_json::{Value, json};
use types::ApiError;
use types::access::Role;
use types::datastore::{Kind, View};
use types::provider::{Provider, Resource};

use crate::request::Request;

/// A report of a member that takes longer would hold up the whole page.
const TOOL_TIMEOUT: Duration = Duration::from_secs(4);

/// One of an app's resources, with its provider.
pub(crate) struct Database {
    pub(crate) resource: Resource,
    pub(crate) provider: Provider,
}

impl Database {
    fn all(request: &Request<'_>, providers: &[Provider]) -> Result<Vec<Database>, ApiError> {
        let resources =
            request.api.call_query(&endpoints::RESOURCES, &[request.param(0)], crate::request::NO_VALUES, &())?;
        let with_provider = |resource: Resource| {
            let provider = providers.iter().find(|provider| provider.id == resource.provider)?.clone();
            Some(Database { resource, provider })
        };
        Ok(resources.into_iter().filter_map(with_provider).collect())
    }

    /// The one that the path names.
    pub(crate) fn find(request: &Request<'_>) -> Result<Database, ApiError> {
        let all = Database::all(request, &request.api.call(&endpoints::PROVIDERS, &[], &())?)?;
        let found = all.into_iter().find(|one| one.name() == request.param(1));
        found.ok_or_else(|| ApiError::not_found("resource", request.param(1)))
    }

    pub(crate) fn name(&self) -> String {
        format!("{}-{:.8}", self.provider.name, self.resource.id.as_str())
    }

    /// The parameters of its endpoints.
    pub(crate) fn params(&self) -> [&str; 2] {
        [self.provider.id.as_str(), self.resource.id.as_str()]
    }

    pub(crate) fn status(&self, request: &Request<'_>) -> Result<DatastoreStatus, ApiError> {
        Ok(request.api.call(&endpoints::DATASTORE, &self.params(), &())?)
    }

    /// Its description without the values of its variables. `view` is absent for another provider's resource.
    fn describe(&self, view: Option<&View>) -> Value {
        let state = view.map(|view| match (view.is_settled(), view.serving()) {
            (true, _) => "available",
            _ if view.open_request().is_some() => "changing",
            (false, Some(_)) => "degraded",
            (false, None) if view.state.as_ref().is_none_or(|state| state.source.is_some()) => "starting",
            (false, None) => "unavailable",
        });
        let engine = self.provider.built_in().map(Kind::engine);
        json!({
            "name": self.name(),
            "provider": self.provider.name,
            "command": engine.map(|engine| engine.command),
            "has_log": engine.is_some_and(|engine| engine.has_log),
            "variables": Vec::from_iter(self.resource.env.keys()),
            "created_at": self.resource.created_at,
            "state": state,
        })
    }
}

pub(super) fn list(request: &Request<'_>) -> Result<Value, ApiError> {
    let providers = request.api.call(&endpoints::PROVIDERS, &[], &())?;
    let describe = |database: &Database| {
        let status = database.provider.built_in().and_then(|_| database.status(request).ok());
        database.describe(status.as_ref().map(|status| &status.view))
    };
    let operations = request.has_role(Role::AppAdmin).then(|| request.of_app(&endpoints::RESOURCE_OPERATIONS));
    Ok(json!({
        "databases": Vec::from_iter(Database::all(request, &providers)?.iter().map(describe)),
        "providers": providers,
        "operations": operations.transpose()?.unwrap_or_else(|| json!([])),
    }))
}

pub(super) fn one(request: &Request<'_>) -> Result<Value, ApiError> {
    let database = Database::find(request)?;
    if database.provider.built_in().is_none() {
        return Ok(json!({ "database": database.describe(None) }));
    }
    let status = database.status(request)?;
    let view = &status.view;
    // Each report runs a program in a member, so the page comes first and its stream adds them.
    let report = |name, tool: Tool| {
        let api = request.api.clone().timeout(Some(TOOL_TIMEOUT));
        let load = || Ok(json!(api.call(&endpoints::DATASTORE_TOOL, &database.params(), &tool)?));
        (request.is_live && view.serving().is_some()).then(|| request.reused(name, load))
    };
    let metrics = report("metrics", Tool::Metrics);
    Ok(json!({
        "database": database.describe(Some(view)),
        "is_serving": view.serving().is_some(),
        "refusal": view.state.as_ref().and_then(|state| state.refusal.as_ref()),
        "members": members(&status, metrics.as_ref().unwrap_or(&Value::Null)),
        "facts": report("summary", Tool::Summary),
        "backups": report("backups", Tool::Backups),
        "metrics": metrics,
        "now_ms": os::clock::wall().unix_millis() / 60_000 * 60_000,
    }))
}

fn members(status: &DatastoreStatus, metrics: &Value) -> Vec<Value> {
    let view = &status.view;
    let member = |(slot, place): (&u8, &types::datastore::MemberSlot)| {
        let report = view.members.get(slot).map(|member| &member.report);
        let role = report.zip(view.state.as_ref()).map(|(report, state)| state.role_of(report.id));
        let name = report.map(|report| format!("behind_bytes{{who=\"{}\"}}", report.id));
        let row = metrics["rows"].as_array().into_iter().flatten().find(|row| row[0].as_str() == name.as_deref());
        let lag_bytes = row.and_then(|row| row[1].as_str()?.parse::<u64>().ok());
        json!({ "name": format!("m{slot}"), "host": place.host, "role": role, "report": report, "lag_bytes": lag_bytes, "is_starting": status.is_starting(*slot) })
    };
    view.wanted.seats.iter().map(member).collect()
}

pub(super) fn volumes(request: &Request<'_>) -> Result<Value, ApiError> {
    // Measuring walks every file.
    let sizes = || request.get(&endpoints::STORAGE, &[request.param(0)], &[("sizes", "1")]);
    let storage = request.api.call(&endpoints::STORAGE, &[request.param(0)], &())?;
    let app = request.api.call(&endpoints::APP, &[request.param(0)], &())?.id;
    let sizes =
        if request.is_live && !storage.volumes.is_empty() { request.reused("sizes", sizes) } else { Value::Null };
    let volumes = storage.volumes.iter().map(|volume| {
        let measured =
            sizes["volumes"].as_array().into_iter().flatten().find(|other| other["name"] == volume.name.as_str());
        json!({
            "name": volume.name.within(&app),
            "host": volume.host,
            "jobs": volume.jobs.len(),
            "standby": storage.standbys.iter().find(|status| status.standby.volumes.contains(&volume.name)).map(api::standbys::StandbyStatus::describe),
            "bytes": measured.map(|measured| &measured["bytes"]),
            "snapshots": Vec::from_iter(storage.snapshots.iter().filter(|snapshot| snapshot.volume == volume.name)),
        })
    });
    let lost = Vec::from_iter(storage.lost.iter().map(|name| name.within(&app)));
    Ok(json!({ "volumes": Vec::from_iter(volumes), "lost": lost, "missing": storage.missing }))
}
