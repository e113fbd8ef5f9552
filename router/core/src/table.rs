//! Route matching: exact host first, then wildcards from the longest, then the longest path prefix.

use alloc::borrow::Cow;
use alloc::collections::BTreeMap;
use alloc::rc::Rc;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::cell::RefCell;

use hashbrown::HashTable;
use types::audience::{Admission, Audience};
use types::route::{APP_PARENT, Route, RouteKind};
use types::traffic::Tally;
use types::{RouteId, ServiceName};

use crate::Guard;
use crate::logins::Verifier;

/// The routes of one worker. Lookup cost depends on the number of labels in the host, not of routes.
#[derive(Debug, Default)]
pub struct Table {
    routes: BTreeMap<RouteId, Rc<Entry>>,
    /// By [`key`], the longest path first.
    places: HashTable<(String, Vec<Rc<Entry>>)>,
    compressors: Rc<()>,
    /// By the id of the app.
    visitors: Arc<BTreeMap<String, Audience>>,
    pub(crate) logins: Rc<RefCell<Verifier>>,
}

/// A route in one worker. A request keeps the entry that it started with.
#[derive(Debug, PartialEq, Eq)]
pub struct Entry {
    pub(crate) guard: Arc<Guard>,
    pub(crate) admission: Admission,
    /// Traffic statistics of the route in this worker. They survive updates of the route.
    pub tally: Rc<RefCell<Tally>>,
    /// Each response of this worker that is being compressed has a weak reference to it.
    pub(crate) compressors: Rc<()>,
    /// The logins of this worker, which all its routes share.
    pub(crate) logins: Rc<RefCell<Verifier>>,
}

impl Entry {
    /// The route.
    #[must_use]
    pub fn route(&self) -> &Route {
        &self.guard.route
    }

    /// Its path without the slash at the end; empty for all paths.
    pub(crate) fn prefix(&self) -> &str {
        self.route().path.trim_end_matches('/')
    }

    /// Whether it has a guard of its own, and an app may take `path` for its path. Express ignores the case, and Rails an extension.
    fn guards(&self, path: &[u8]) -> bool {
        let policy = &self.route().policy;
        let has_guard =
            policy.login || policy.password_sha256.is_some() || !policy.allow.is_empty() || !policy.deny.is_empty();
        if !has_guard || policy.public {
            return false;
        }
        let Some(prefix) = normal(self.prefix()) else { return false };
        let Some((start, rest)) = path.split_at_checked(prefix.len()) else { return false };
        start.eq_ignore_ascii_case(&prefix) && matches!(rest, [] | [b'/' | b'.', ..])
    }
}

impl Table {
    /// No routes.
    #[must_use]
    pub fn new() -> Table {
        Table::default()
    }

    /// Add a route, or replace the one with that id.
    pub fn put(&mut self, guard: Arc<Guard>) {
        let (id, key) = (guard.route.id.clone(), key(&guard.route));
        let tally = self.routes.get(&id).map(|old| Rc::clone(&old.tally)).unwrap_or_default();
        self.remove(&id);
        let admission = self.admission(&guard.route).unwrap_or_else(|| Admission {
            is_closed: guard.route.awaits_visitors,
            ..Admission::of(&guard.route, &Audience::default())
        });
        let entry = Rc::new(Entry {
            guard,
            admission,
            tally,
            compressors: Rc::clone(&self.compressors),
            logins: Rc::clone(&self.logins),
        });
        let place = self.places.entry(hash(&key), |(other, _)| *other == key, |(other, _)| hash(other));
        let (_, entries) = place.or_insert((key, Vec::new())).into_mut();
        entries.push(Rc::clone(&entry));
        // Of two routes for the same, the one with the lower id, whatever order they came in.
        entries.sort_by(|a, b| (b.prefix().len(), &a.route().id).cmp(&(a.prefix().len(), &b.route().id)));
        self.routes.insert(id, entry);
    }

    /// The visitors that a route admits, if those of its app are known.
    pub(crate) fn admission(&self, route: &Route) -> Option<Admission> {
        Some(Admission::of(route, self.visitors.get(route.parent_ref.strip_prefix(APP_PARENT)?)?))
    }

    /// Replace the visitors of apps. The routes of an app that is left out stay as they are, since they are about to be removed.
    pub(crate) fn set_visitors(&mut self, visitors: Arc<BTreeMap<String, Audience>>) {
        let before = core::mem::replace(&mut self.visitors, visitors);
        let is_changed = |entry: &&Entry| {
            let app = entry.route().parent_ref.strip_prefix(APP_PARENT).unwrap_or_default();
            self.visitors.get(app).is_some_and(|now| before.get(app) != Some(now))
        };
        for guard in Vec::from_iter(self.iter().filter(is_changed).map(|entry| Arc::clone(&entry.guard))) {
            self.put(guard);
        }
    }

    /// Remove a route.
    pub fn remove(&mut self, id: &RouteId) {
        let Some(key) = self.routes.remove(id).map(|old| key(old.route())) else { return };
        if let Ok(mut place) = self.places.find_entry(hash(&key), |(other, _)| *other == key) {
            place.get_mut().1.retain(|entry| entry.route().id != *id);
            if place.get().1.is_empty() {
                place.remove();
            }
        }
    }

    /// The route for a host (without port, in any case) and a path.
    #[must_use]
    pub fn find(&self, host: &str, path: &str) -> Option<&Rc<Entry>> {
        let host = host.strip_suffix('.').unwrap_or(host);
        let host = if host.bytes().any(|b| b.is_ascii_uppercase()) {
            Cow::Owned(host.to_ascii_lowercase())
        } else {
            Cow::Borrowed(host)
        };
        // It would be taken for the key of a wildcard; and each of its labels costs a lookup.
        if host.starts_with('.') || host.len() > crate::limits::HOST_BYTES_MAX {
            return None;
        }
        let wildcards = host.match_indices('.').map(|(at, _)| &host[at..]);
        for entries in core::iter::once(&*host).chain(wildcards).chain([""]).filter_map(|key| self.at(key)) {
            if let [only] = entries
                && only.prefix().is_empty()
            {
                return Some(only);
            }
            let path = normal(path)?;
            let found =
                entries.iter().find(|entry| normal(entry.prefix()).is_some_and(|prefix| covers(&prefix, &path)));
            if let Some(found) = found {
                let mut longer = entries.iter().take_while(|entry| entry.prefix().len() > found.prefix().len());
                let guarded =
                    longer.find(|entry| entry.route().service == found.route().service && entry.guards(&path));
                return Some(guarded.unwrap_or(found));
            }
        }
        None
    }

    /// The route for connections to a port.
    #[must_use]
    pub fn find_port(&self, port: u16) -> Option<&Rc<Entry>> {
        self.at(&port_key(port))?.first()
    }

    fn at(&self, key: &str) -> Option<&[Rc<Entry>]> {
        self.places.find(hash(key), |(other, _)| other == key).map(|(_, entries)| entries.as_slice())
    }

    /// Whether instances of a service are drained before they stop. True unless the service has routes and all of them disable
    /// it.
    pub(crate) fn drains(&self, service: &ServiceName) -> bool {
        let leads_there = |route: &&Route| route.service == *service || route.policy.weights.contains_key(service);
        let mut routes = self.iter().map(Entry::route).filter(leads_there).peekable();
        routes.peek().is_none() || routes.any(|route| route.drain_backends)
    }

    /// Every route, by id.
    pub fn iter(&self) -> impl Iterator<Item = &Entry> {
        self.routes.values().map(Rc::as_ref)
    }
}

/// Returns a route's lookup key: the host in lower case, `.example.com` for `*.example.com`, empty for `*`, and a string that is
/// never a host name for a port.
fn key(route: &Route) -> String {
    match route.kind {
        RouteKind::Http => route.domain.trim_end_matches('.').trim_start_matches('*').to_ascii_lowercase(),
        RouteKind::Tcp => port_key(route.port),
    }
}

fn port_key(port: u16) -> String {
    alloc::format!(" {port}")
}

fn hash(key: &str) -> u64 {
    stdx::hash(key.bytes())
}

/// Whether `prefix` is `path` or ends where a segment of it ends.
fn covers(prefix: &[u8], path: &[u8]) -> bool {
    path.strip_prefix(prefix).is_some_and(|rest| matches!(rest, [] | [b'/', ..]) || prefix.is_empty())
}

/// The path as servers understand it (RFC 3986 6.2.2), so that no other spelling leads past the limits of its route. It is sent on
/// as it came. None if it has `..`: servers disagree on where that leads.
fn normal(path: &str) -> Option<Cow<'_, [u8]>> {
    if !["%", "//", "/.", ";", "\\"].iter().any(|odd| path.contains(odd)) {
        return Some(Cow::Borrowed(path.as_bytes()));
    }
    let (mut decoded, mut rest) = (Vec::with_capacity(path.len()), path.as_bytes());
    while let Some(&byte) = rest.split_off_first() {
        let digits = rest.get(..2).filter(|two| byte == b'%' && two.iter().all(u8::is_ascii_hexdigit));
        let escaped = digits.and_then(|two| u8::from_str_radix(str::from_utf8(two).ok()?, 16).ok());
        decoded.push(escaped.inspect(|_| rest = &rest[2..]).unwrap_or(byte));
    }
    let mut normal = Vec::with_capacity(decoded.len());
    // To parsers of WHATWG's URLs a backslash is a slash; to servlet containers a name ends at a semicolon.
    for segment in
        decoded.split(|byte| b"/\\".contains(byte)).filter_map(|part| part.split(|byte| *byte == b';').next())
    {
        match segment {
            b"" | b"." => {}
            b".." => return None,
            _ => normal.extend(b"/".iter().chain(segment)),
        }
    }
    Some(Cow::Owned(normal))
}

#[cfg(test)]
mod tests;
