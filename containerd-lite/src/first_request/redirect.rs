//! Decides which redirects of a first request are followed, and keeps their cookies as a browser does.

use std::collections::BTreeMap;

use host_types::readiness::{Answer, FirstRequest, RedirectRoute, Visit};
use http1::ResponseHead;

/// Redirects in a row that count as a loop. A login needs up to five, and browsers give up after twenty.
const REDIRECTS_MAX: usize = 10;

/// The size of all cookies that are sent back. Servers refuse longer header lines.
const COOKIE_BYTES_MAX: usize = 7 << 10;

/// The characters of a path that a message shows.
const PATH_CHARS_MAX: usize = 200;

/// The address of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Url {
    pub(super) https: bool,
    pub(super) host: String,
    /// The path and the query.
    pub(super) target: String,
}

impl Url {
    fn path(&self) -> &str {
        self.target.split('?').next().unwrap_or_default()
    }

    /// The URL that a `Location` names, unless it has another scheme. Its port is ignored: only the routers know theirs.
    fn join(&self, location: &str) -> Option<Url> {
        let location = encode(location.trim().split('#').next().unwrap_or_default());
        let (scheme, rest) = match location.split_once(':') {
            Some((scheme, rest)) if !scheme.contains(['/', '?']) => (Some(scheme.to_ascii_lowercase()), rest),
            _ => (None, location.as_str()),
        };
        let https = match scheme.as_deref() {
            None => self.https,
            Some("https") => true,
            Some("http") => false,
            Some(_) => return None,
        };
        let (host, target) = if let Some(rest) = rest.strip_prefix("//") {
            let (authority, target) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
            let host = authority.rsplit('@').next()?.split(':').next()?;
            (host.to_ascii_lowercase(), format!("/{}", target.strip_prefix('/').unwrap_or(target)))
        } else {
            (self.host.clone(), self.resolve(rest))
        };
        Some(Url { https, host, target: without_dot_segments(&target) })
    }

    /// The target that a reference without a host names.
    fn resolve(&self, reference: &str) -> String {
        match reference.chars().next() {
            None => self.target.clone(),
            Some('/') => reference.to_owned(),
            Some('?') => format!("{}{reference}", self.path()),
            Some(_) => format!("{}/{reference}", self.path().rsplit_once('/').map_or("", |(directory, _)| directory)),
        }
    }
}

/// Percent-encodes the bytes that a request line cannot have.
fn encode(text: &str) -> String {
    let mut encoded = String::new();
    for byte in text.bytes() {
        if byte.is_ascii_graphic() {
            encoded.push(char::from(byte));
        } else {
            encoded.push_str(&format!("%{byte:02X}"));
        }
    }
    encoded
}

fn without_dot_segments(target: &str) -> String {
    let (path, query) = target.split_at(target.find('?').unwrap_or(target.len()));
    let mut kept = Vec::new();
    for segment in path.split('/').skip(1) {
        match segment {
            "." => {}
            ".." => drop(kept.pop()),
            _ => kept.push(segment),
        }
    }
    if path.ends_with("/.") || path.ends_with("/..") {
        kept.push("");
    }
    format!("/{}{query}", kept.join("/"))
}

fn matches(route: &RedirectRoute, url: &Url) -> bool {
    let has_domain = match route.domain.strip_prefix('*') {
        Some(zone) => url.host.ends_with(zone),
        None => url.host == route.domain,
    };
    let rest = url.path().strip_prefix(route.path.trim_end_matches('/'));
    has_domain && rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// The requests of one visit.
pub(super) struct Trail<'a> {
    first: &'a FirstRequest,
    /// The address of the next request.
    pub(super) url: Url,
    redirects: usize,
    cookies: BTreeMap<String, String>,
}

impl Trail<'_> {
    pub(super) fn new(first: &FirstRequest) -> Trail<'_> {
        let url = Url { https: first.https, host: first.host.clone(), target: first.path.clone() };
        Trail { first, url, redirects: 0, cookies: BTreeMap::new() }
    }

    /// Whether a router would send a request for this URL to the service.
    fn is_own(&self, url: &Url) -> bool {
        if self.first.routes.is_empty() {
            return url.host == self.first.host;
        }
        let matching = self.first.routes.iter().filter(|route| matches(route, url));
        let chosen =
            matching.max_by_key(|route| (!route.domain.starts_with('*'), route.domain.len(), route.path.len()));
        chosen.is_some_and(|route| route.is_own)
    }

    /// Takes a response. Returns whether another request follows.
    pub(super) fn follow(&mut self, head: &ResponseHead) -> bool {
        if !matches!(head.status, 301..=303 | 307 | 308) {
            return false;
        }
        let Some(url) = head.headers.get_str("location").and_then(|location| self.url.join(location)) else {
            return false;
        };
        if !self.is_own(&url) {
            return false;
        }
        // Many apps set a cookie, and redirect until they get it back.
        for value in head.headers.get_all("set-cookie") {
            let pair = str::from_utf8(value).unwrap_or_default().split(';').next().unwrap_or_default();
            let bytes = self.cookies().map_or(0, |all| all.len()) + pair.len();
            if let Some((name, value)) = pair.split_once('=')
                && bytes <= COOKIE_BYTES_MAX
            {
                self.cookies.insert(name.trim().to_owned(), value.trim().to_owned());
            }
        }
        self.url = url;
        self.redirects += 1;
        self.redirects <= REDIRECTS_MAX
    }

    /// The `Cookie` header of the next request.
    pub(super) fn cookies(&self) -> Option<String> {
        if self.cookies.is_empty() {
            return None;
        }
        Some(Vec::from_iter(self.cookies.iter().map(|(name, value)| format!("{name}={value}"))).join("; "))
    }

    /// The visit that ends with this answer. It names no query, which may have a token.
    pub(super) fn end(&self, answer: Answer) -> Visit {
        let redirected_to = match self.redirects {
            0 => None,
            _ => Some(self.url.path().chars().take(PATH_CHARS_MAX).collect()),
        };
        Visit { answer, redirected_to, loops: self.redirects > REDIRECTS_MAX }
    }
}

#[cfg(test)]
mod tests;
