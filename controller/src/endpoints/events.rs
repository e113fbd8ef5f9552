//! Events: stored by the change that they describe, and mirrored in memory for streams.

pub(crate) mod feeds;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::Write;
use std::time::Duration;

use api::controller::Event;
use api::objects::EVENTS;
use rpc_server::serve::{Call, Exchange};
use store_client::StoreClient;
use store_client::scan::PAGE_BYTES;
use types::access::{Grant, Role};
use types::{ApiError, AppId, Code};

use crate::records::change::{self, event_key};
use crate::records::deployments;
use crate::records::events::{Cursor, EncodedEvent, LOOK};
use crate::records::lookup::find_app_by_id;
use crate::records::permissions::{self, Owner};
use crate::records::state::Controller;

/// A comment, and no empty line after it: Flynn's clients take that for an event, and end.
pub(crate) const COMMENT: &str = ":\n";

/// A periodic comment keeps a stream alive and detects a disconnected client.
pub(crate) const HEARTBEAT: Duration = Duration::from_secs(15);

/// The apps that one stream remembers as hidden from its caller.
const KNOWN_APPS_MAX: usize = 4_096;

/// The events that a request selects.
#[derive(Debug, Default)]
struct Filter {
    app: Option<String>,
    types: Vec<String>,
    object: Option<String>,
    /// The apps that the caller may see; `None` means all.
    grant: Option<Grant>,
    /// The store, and whether each app that the grant does not name is a preview that it covers.
    previews: Option<(StoreClient, RefCell<BTreeMap<AppId, bool>>)>,
}

impl Filter {
    fn of(controller: &Controller, call: &Call) -> Filter {
        // An app that is gone still has events, under its id.
        let id = |text: &str| controller.app(text).map_or_else(|_| text.to_owned(), |row| row.value.id.to_string());
        let app = call.query("app_id").filter(|text| !text.is_empty()).map(id);
        let types = call.query("object_types").unwrap_or("").split(',').filter(|text| !text.is_empty());
        let object = call.query("object_id").filter(|text| !text.is_empty()).map(str::to_owned);
        let grant = Some(&call.by().grant).filter(|grant| grant.role < Role::ClusterAdmin).cloned();
        let previews = Some((controller.store.clone(), RefCell::default()));
        Filter { app, types: types.map(str::to_owned).collect(), object, grant, previews }
    }

    /// An app may be gone by now: its events are still for those who were let in to it by its id.
    fn may_see(&self, event: &Event) -> bool {
        let Some(grant) = &self.grant else { return true };
        if permissions::may(grant, Role::AppRead, event.app.as_ref().map_or(Owner::Cluster, Owner::Id)) {
            return true;
        }
        let Some((id, (store, known))) = event.app.as_ref().zip(self.previews.as_ref()) else { return false };
        if let Some(is_covered) = known.borrow().get(id) {
            return *is_covered;
        }
        let Ok(app) = find_app_by_id(store, id) else { return false };
        let is_covered = app.is_some_and(|row| grant.allows(Role::AppRead, &row.value));
        let mut known = known.borrow_mut();
        if known.len() == KNOWN_APPS_MAX {
            known.retain(|_, is_covered| *is_covered);
        }
        *known.entry(id.clone()).or_insert(is_covered)
    }

    /// Whether states of jobs are among them. All of a large cluster's at once are asked for by their type alone.
    fn wants_jobs(&self) -> bool {
        self.types.iter().any(|one| one == "job") || (self.types.is_empty() && self.app.is_some())
    }

    fn matches(&self, event: &Event) -> bool {
        let app = self.app.as_ref().is_none_or(|app| event.app.as_ref().is_some_and(|of| of.as_str() == app));
        let kind = self.types.is_empty() || self.types.contains(&event.object_type);
        app && kind && self.may_see(event) && self.object.as_ref().is_none_or(|object| *object == event.object_id)
    }
}

/// Follows the events that a caller may see, for streams that send them in another format.
pub(crate) struct Follower<'a> {
    controller: &'a Controller,
    filter: Filter,
    cursor: Cursor,
}

impl<'a> Follower<'a> {
    /// Start after the last event in the store, even if this controller has not received it yet.
    pub(crate) fn new(controller: &'a Controller, call: &Call) -> Result<Follower<'a>, ApiError> {
        let cursor = controller.event_bus.cursor(Some(change::last_event(&controller.store)?), &controller.shutdown);
        Ok(Follower { controller, filter: Filter::of(controller, call), cursor })
    }

    /// The next events that are wanted; after a moment without any, none.
    pub(crate) fn wait(&mut self, wanted: impl Fn(&Event) -> bool) -> Result<Vec<Event>, ApiError> {
        let ended = |why: &str| {
            Err(ApiError::retryable(Code::Unavailable, why).hint("repeat the request to get the current state"))
        };
        if self.controller.shutdown.asked() {
            return ended("this controller is stopping");
        }
        let (events, None) = self.controller.event_bus.after(&mut self.cursor, LOOK) else {
            return ended("the stream has fallen too far behind");
        };
        let events = events.iter().map(|encoded| &encoded.event);
        Ok(events.filter(|event| wanted(event) && self.filter.may_see(event)).cloned().collect())
    }
}

/// `GET /events`: a list or a stream, by what the client accepts.
pub(crate) fn get(controller: &Controller, call: &Call, exchange: &mut Exchange<'_>) -> Result<(), ApiError> {
    let accept = call.header("accept").unwrap_or("");
    let lines = call.query("stream") == Some("lines") || accept.contains("application/x-ndjson");
    if accept.contains("application/json") && !lines {
        return list(controller, call, exchange);
    }
    stream(controller, call, exchange, if lines { Form::Lines } else { Form::ServerSent })
}

fn list(controller: &Controller, call: &Call, exchange: &mut Exchange<'_>) -> Result<(), ApiError> {
    let filter = Filter::of(controller, call);
    let between = (call.number("since_id")?, call.number("before_id")?);
    let count = call.number("count")?.and_then(|count| count.try_into().ok()).unwrap_or(usize::MAX);
    let events = change::newest(&controller.store, &EVENTS, between, count).map(|event| event.map(Event::from));
    exchange.json_list(events.filter(|event| event.as_ref().map_or(true, |event| filter.matches(event))).take(count))
}

/// `GET /events/:event`
pub(crate) fn one(controller: &Controller, call: &Call) -> Result<Event, ApiError> {
    let missing = || ApiError::not_found("event", call.param(0));
    let id: u64 = call.param(0).parse().map_err(|_| missing())?;
    let filter = Filter::of(controller, call);
    let row = EVENTS.get(&controller.store, &[&event_key(id)])?;
    row.map(|row| Event::from(row.value)).filter(|event| filter.may_see(event)).ok_or_else(missing)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    ServerSent,
    Lines,
}

fn stream(controller: &Controller, call: &Call, exchange: &mut Exchange<'_>, form: Form) -> Result<(), ApiError> {
    let filter = Filter::of(controller, call);
    // Flynn's clients always say which was the last, and 0 when there was none.
    let resume = call.header("last-event-id").and_then(|text| text.trim().parse().ok()).filter(|last| *last > 0);
    let since = resume.or(call.number("since_id")?).or_else(|| call.flag("past").then_some(0));
    let cursor = controller.event_bus.cursor(since, &controller.shutdown);
    let kind = if form == Form::Lines { "application/x-ndjson" } else { "text/event-stream" };
    begin(exchange, kind, form)?;
    match (follow(controller, since, cursor, &filter, exchange, form), form) {
        (Err(error), Form::ServerSent) => {
            // Whoever has gone away needs no reason. A browser that comes again by itself begins anew.
            let words = error.to_string().replace('\n', " ");
            let _ = write!(exchange.resume_stream(), "event: error\nid:\ndata: {words}\n\n");
            Ok(())
        }
        (result, _) => result,
    }
}

/// Fail if events after `since` are no longer retained, so that the client does not miss them unknowingly.
fn check_whole(controller: &Controller, since: u64) -> Result<(), ApiError> {
    let last = change::last_event(&controller.store)?;
    // One that is yet to come is of another past, as after a restore.
    let has_next = |next: u64| {
        Ok::<_, ApiError>(
            controller.event_bus.has(next) || EVENTS.get(&controller.store, &[&event_key(next)])?.is_some(),
        )
    };
    if since == last || (since < last && has_next(since + 1)?) {
        return Ok(());
    }
    let why = format!(
        "some events after event {since} are no longer retained: read the current state and start a new stream"
    );
    Err(ApiError::new(Code::NotFound, why))
}

fn follow(
    controller: &Controller,
    since: Option<u64>,
    mut cursor: Cursor,
    filter: &Filter,
    exchange: &mut Exchange<'_>,
    form: Form,
) -> Result<(), ApiError> {
    if let Some(since) = since.filter(|since| *since > 0) {
        check_whole(controller, since)?;
    }
    if since.is_some() && filter.wants_jobs() {
        // Job state changes are not stored, so the current states are sent instead.
        let mut text = String::new();
        for job in controller.view.all(&controller.store)? {
            let event = Event { id: cursor.last, ..deployments::event_of(&job).into() };
            if filter.matches(&event) {
                let json = change::json(&event);
                write_event(&mut text, &EncodedEvent { event, json, is_kept: false }, form);
            }
        }
        if exchange.resume_stream().write_all(text.as_bytes()).is_err() {
            return Ok(());
        }
    }
    let mut heard = os::clock::now();
    while !controller.shutdown.asked() && !exchange.client_gone() {
        let (events, missed) = controller.event_bus.after(&mut cursor, LOOK);
        let mut text = String::new();
        if let Some((after, before)) = missed {
            if after > 0 {
                check_whole(controller, after)?;
            }
            let [from, until] = [after.saturating_add(1), before].map(|number| EVENTS.key(&[&event_key(number)]));
            for row in EVENTS.rows(controller.store.scan_between(&from, until.as_bytes())) {
                let event = Event::from(row?.value);
                if filter.matches(&event) {
                    let json = change::json(&event);
                    write_event(&mut text, &EncodedEvent { event, json, is_kept: true }, form);
                }
                if text.len() >= PAGE_BYTES
                    && exchange.resume_stream().write_all(std::mem::take(&mut text).as_bytes()).is_err()
                {
                    return Ok(());
                }
            }
        }
        for encoded in events.iter().filter(|encoded| filter.matches(&encoded.event)) {
            write_event(&mut text, encoded, form);
        }
        if text.is_empty() && form == Form::ServerSent && os::clock::now().since(heard) >= HEARTBEAT {
            text.push_str(COMMENT);
        }
        if !text.is_empty() {
            heard = os::clock::now();
            if exchange.resume_stream().write_all(text.as_bytes()).is_err() {
                break;
            }
        }
    }
    Ok(())
}

fn begin(exchange: &mut Exchange<'_>, kind: &str, form: Form) -> Result<(), ApiError> {
    // Send the head immediately: a client waits for it before it makes the changes whose events it expects.
    let mut out = exchange.stream(kind);
    if form == Form::ServerSent {
        let gone = |_| ApiError::new(Code::Unavailable, "the client disconnected");
        out.write_all(COMMENT.as_bytes()).map_err(gone)?;
    }
    Ok(())
}

fn write_event(text: &mut String, encoded: &EncodedEvent, form: Form) {
    match form {
        Form::Lines => text.push_str(&encoded.json),
        Form::ServerSent => text.push_str(&format!("id: {}\ndata: {}\n", encoded.event.id, encoded.json)),
    }
    text.push('\n');
}
