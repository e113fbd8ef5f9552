//! The logs of all services of a project, as one.

use std::sync::mpsc::sync_channel;

use anyhow::Result;
use api::controller::{self as endpoints, LogMessage};
use os::clock::WallTime;
use rpc::client::Query;
use rpc::{CallError, Client};
use types::compose::ComposeStatus;

use super::Messages;

/// The new lines that wait to be printed.
const QUEUED_MAX: usize = 1_000;

/// The lines of one service, each with the service as its source.
fn lines(
    controller: &Client,
    service: &ComposeStatus,
    query: Query<'_>,
) -> Result<impl Iterator<Item = Result<LogMessage, CallError>> + use<>, CallError> {
    let name = service.service.clone();
    let all = controller.lines(&endpoints::LOG, &[service.app.as_str()], query, &())?;
    Ok(all.map(move |line| line.map(|message| LogMessage { source: format!("{name}/{}", message.source), ..message })))
}

/// The stored lines in the order of their times, and then the new ones as they come. `is_forward` is whether a limit keeps the first.
pub(super) fn open(
    controller: &Client,
    services: &[ComposeStatus],
    query: Query<'_>,
    is_forward: bool,
) -> Result<Messages> {
    let value = |wanted: &str| query.iter().find(|(name, _)| *name == wanted).map(|(_, value)| *value);
    let without = |names: &[&str]| Vec::from_iter(query.iter().copied().filter(|(name, _)| !names.contains(name)));
    let (sender, new) = sync_channel(QUEUED_MAX);
    // New lines are awaited first, so that none falls between the two requests.
    if value("follow").is_some() {
        let query = [without(&["lines", "since", "after"]), vec![("lines", "0")]].concat();
        for service in services {
            let (mut own, sender) = (lines(controller, service, &query)?, sender.clone());
            os::thread::spawn("log", move || own.all(|line| sender.send(line).is_ok()))?;
        }
    }
    let mut stored = Vec::new();
    for service in services {
        for line in lines(controller, service, &without(&["follow"]))? {
            stored.push(line?);
        }
    }
    stored.sort_by_cached_key(|message| WallTime::parse(&message.timestamp));
    let limit = value("lines").and_then(|count| count.parse().ok()).unwrap_or(usize::MAX);
    if is_forward {
        stored.truncate(limit);
    } else {
        stored.drain(..stored.len().saturating_sub(limit));
    }
    let recent = Vec::from_iter(stored.iter().rev().take(QUEUED_MAX).filter_map(|message| message.cursor.clone()));
    let is_new = move |line: &Result<LogMessage, CallError>| {
        !line.as_ref().is_ok_and(|message| message.cursor.as_ref().is_some_and(|cursor| recent.contains(cursor)))
    };
    Ok(Box::new(stored.into_iter().map(Ok).chain(new.into_iter().filter(is_new))))
}
