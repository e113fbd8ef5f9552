//! Log sinks. Hosts watch the table and report their delivery status in it.

use api::controller::{KnownSink, NewSink, SinkState};
use api::indexes::SINKS_BY_APP;
use api::objects::{SINK_STATES, SINKS};
use api::sink_destination::{SinkDestination, SinkNetwork};
use rpc_server::serve::{Call, Exchange};
use serde_json::json;
use types::access::{Principal, Role};
use types::sink::{Sink, SinkConfig};
use types::{ApiError, AppId, Code, SinkId};

use crate::changes::cluster::sinks::{KIND, check};
use crate::endpoints::events::feeds::{self, Feed, Rows};
use crate::limits::SINKS_PER_APP_MAX;
use crate::records::change::{Change, now_text};
use crate::records::cluster::sinks;
use crate::records::ids::{id_taken, new_id};
use crate::records::index::Lookup;
use crate::records::state::Controller;
use crate::records::{permissions, secrets};

fn is_cluster_admin(by: &Principal) -> bool {
    by.grant.role == Role::ClusterAdmin
}

/// An opened sink as a caller sees it. Nobody sees credentials. Of a cluster admin's sink, whose path and prefix may hold a key, an
/// app's admin sees only the address.
fn shown(by: &Principal, mut sink: Sink, mut hosts: Vec<SinkState>) -> KnownSink {
    let SinkDestination { url, credentials, network } = SinkDestination::decode(&sink.config.url);
    sink.config.url = url;
    let is_foreign = network == SinkNetwork::Host && !is_cluster_admin(by);
    if is_foreign {
        sink.config.url = sink.config.target().map(|target| target.address).unwrap_or_default();
        sink.config.template.clear();
    }
    let now_ms = os::clock::wall().unix_millis();
    for state in &mut hosts {
        state.error =
            if is_foreign { state.public_error(now_ms) } else { state.current_error(now_ms) }.map(str::to_owned);
    }
    let auth = credentials.map(|credentials| credentials.scheme.to_lowercase());
    KnownSink { sink, auth, app_network: network == SinkNetwork::App, hosts }
}

fn known(controller: &Controller, by: &Principal, sink: Sink) -> Result<KnownSink, ApiError> {
    let states = SINK_STATES.list(&controller.store, &[sink.id.as_str()])?.0;
    Ok(shown(by, secrets::open_sink(controller, sink)?, states.into_iter().map(|row| row.value).collect()))
}

/// `GET /sinks`
pub(crate) fn all(controller: &Controller, call: &Call, exchange: &mut Exchange<'_>) -> Result<(), ApiError> {
    if !feeds::is_wanted(call) {
        return exchange.json(200, &list(controller, call.by())?);
    }
    permissions::need_cluster_admin(call.by(), "streaming log sinks")?;
    let feed = Feed::new().follow(&controller.store, &SINKS, Rows::All)?;
    feeds::stream(controller, call, exchange, &feed, |ids| {
        let there = list(controller, call.by())?;
        let told = |id: &String| match there.iter().find(|known| known.sink.id.as_str() == id) {
            Some(known) => json!(known),
            // As Flynn's clients are told of one that is gone: without a way.
            None => json!({ "id": id, "config": null }),
        };
        Ok(ids.iter().map(told).collect())
    })
}

fn list(controller: &Controller, by: &Principal) -> Result<Vec<KnownSink>, ApiError> {
    let store = &controller.store;
    let mut rows = match permissions::visible_apps(controller, by)? {
        Some(apps) => {
            Lookup::new(store, &SINKS, &SINKS_BY_APP)?.rows(&Vec::from_iter(apps.iter().map(|app| app.as_str())))?
        }
        None => SINKS.select(store, Some)?,
    };
    rows.sort_by_key(|row| row.created);
    rows.into_iter().map(|row| known(controller, by, row.value)).collect()
}

/// A sink that the caller may see.
fn find(controller: &Controller, by: &Principal, id: &str) -> Result<Sink, ApiError> {
    let missing = || ApiError::not_found("log sink", id).hint("`slipway sink` lists them");
    let sink = SINKS.get(&controller.store, &[id])?.ok_or_else(missing)?.value;
    let is_visible = permissions::may_by_id(controller, &by.grant, Role::AppAdmin, sink.app.as_ref())?;
    if is_visible { Ok(sink) } else { Err(missing()) }
}

pub(crate) fn one(controller: &Controller, call: &Call) -> Result<KnownSink, ApiError> {
    known(controller, call.by(), find(controller, call.by(), call.param(0))?)
}

/// The app whose logs the caller wants forwarded; `None` for all apps.
fn source(controller: &Controller, by: &Principal, name: &str) -> Result<Option<AppId>, ApiError> {
    if name.is_empty() {
        let allowed = permissions::need_cluster_admin(by, "a sink for all apps");
        return allowed.map(|()| None).map_err(|error| error.hint("--app selects one app"));
    }
    let app = controller.app(name)?.value;
    permissions::check(by, Role::AppAdmin, &app, name)?;
    Ok(Some(app.id))
}

pub(crate) fn create(controller: &Controller, call: &Call, new: &NewSink) -> Result<KnownSink, ApiError> {
    let network = if is_cluster_admin(call.by()) { SinkNetwork::Host } else { SinkNetwork::App };
    let destination = SinkDestination::new(&new.config.url, new.bearer_token.as_ref(), network)?;
    check(&new.kind, &SinkConfig { url: destination.url.clone(), ..new.config.clone() })?;
    let id = new_id(&new.id)?;
    let (sink, _) = controller.writer.commit(call, || {
        let app = source(controller, call.by(), &new.app)?;
        if let Some(row) = SINKS.get(&controller.store, &[&id])? {
            // A retry after a lost response.
            return if row.value.app == app { Ok((Change::new(), row.value)) } else { Err(id_taken("log sink", &id)) };
        }
        if sinks::is_full(controller, app.as_ref())? {
            let scope = if app.is_some() { "of this app" } else { "for all apps" };
            let text = format!("the limit of {SINKS_PER_APP_MAX} log sinks {scope} is reached");
            return Err(ApiError::new(Code::OverLimit, text).hint("remove one with `slipway sink remove ID`"));
        }
        let now = Some(now_text());
        let sink = Sink {
            id: SinkId::parse(&id).expect("a UUID is an id"),
            kind: KIND.to_owned(),
            host_managed: false,
            app,
            config: SinkConfig { url: destination.encode(), ..new.config.clone() },
            created_at: now.clone(),
            updated_at: now,
        };
        Ok((sinks::add(controller, &sink)?, sink))
    })?;
    known(controller, call.by(), sink)
}

pub(crate) fn delete(controller: &Controller, call: &Call) -> Result<KnownSink, ApiError> {
    let (sink, _) = controller.writer.commit(call, || {
        let sink = secrets::open_sink(controller, find(controller, call.by(), call.param(0))?)?;
        if SinkDestination::decode(&sink.config.url).network == SinkNetwork::Host {
            permissions::need_cluster_admin(call.by(), "removing a sink that a cluster admin added")?;
        }
        Ok((sinks::remove(Change::new(), &sink), sink))
    })?;
    Ok(shown(call.by(), sink, Vec::new()))
}
