//! A client of a forge's API, for one repository.

use std::cell::Cell;
use std::time::Duration;

use api::controller::{ConnectionRecord, ForgeKind};
use outbound::{Client, Options, Trust};
use serde_json::Value;

use crate::core::dialect::{Change, Dialect, rate_limit, reserve};
use crate::core::messages::Failure;
use crate::core::remote::Remote;

/// A page of 100 pull requests has several MB on GitHub.
const BODY_BYTES_MAX: u64 = 16 << 20;

/// The pages of one list.
const PAGES_MAX: u32 = 20;

/// The large fields of checks, which no decision needs.
const BULKY_FIELDS: [&str; 5] = ["repository", "head_repository", "head_commit", "pull_requests", "output"];

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct Api {
    pub(super) dialect: Dialect,
    client: Client,
    /// The repository's URL in the API.
    base: String,
    token: String,
    /// The seconds until the rate limit is renewed, if the last response has left only its reserve.
    pub(super) reserve_s: Cell<Option<u64>>,
}

impl Api {
    pub(super) fn new(connection: &ConnectionRecord) -> Result<Api, Failure> {
        let settings = &connection.settings;
        let dialect = Dialect(settings.forge);
        let project =
            Remote::parse(&settings.url).ok().and_then(|remote| remote.project(settings.forge, &settings.api_url));
        let (project, token) =
            project.zip(connection.token.as_ref()).ok_or("the connection has no forge or no token".to_owned())?;
        let trust = Trust::System { extra: settings.ca.clone().into_bytes() };
        let client = Client::new(Options { trust, total_timeout: Some(REQUEST_TIMEOUT), ..Options::default() });
        let client = client.map_err(|error| os::text::chain(&error))?;
        Ok(Api {
            dialect,
            client,
            base: settings.api_url.clone() + &dialect.repository(&project),
            token: token.0.clone(),
            reserve_s: Cell::new(None),
        })
    }

    pub(super) fn get(&self, path: &str) -> Result<Value, Failure> {
        self.send("GET", path, &[]).map(|(value, _)| value)
    }

    pub(super) fn change(&self, change: &Change) -> Result<Value, Failure> {
        let body = if change.body.is_null() { String::new() } else { change.body.to_string() };
        self.send(change.method, &change.path, body.as_bytes()).map(|(value, _)| value)
    }

    /// Passes the array at `pointer` in each page to `take`, until that returns false. Returns whether the list was read to its end.
    ///
    /// Pages are requested by number, so the token never goes to a URL that a response names.
    pub(super) fn list(
        &self,
        path: &str,
        pointer: &str,
        mut take: impl FnMut(&[Value]) -> Result<bool, Failure>,
    ) -> Result<bool, Failure> {
        for page in 1..=PAGES_MAX {
            let (value, has_next) = self.send("GET", &format!("{path}&page={page}"), &[])?;
            let items = match value.pointer(pointer) {
                Some(Value::Array(items)) => items.as_slice(),
                Some(Value::Null) => &[],
                _ => return Err(self.unexpected()),
            };
            if !take(items)? {
                return Ok(false);
            }
            // Gitea omits the link on some lists, and its administrator sets the size of pages.
            if items.is_empty() || !(has_next || self.dialect.0 == ForgeKind::Gitea) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// All items of a list that is of no use unless it is complete.
    pub(super) fn all(&self, path: &str, pointer: &str) -> Result<Vec<Value>, Failure> {
        let mut items = Vec::new();
        let is_whole = self.list(path, pointer, |page| {
            items.extend(page.iter().cloned().map(|mut item| {
                if let Some(fields) = item.as_object_mut() {
                    fields.retain(|name, _| !BULKY_FIELDS.contains(&name.as_str()));
                }
                item
            }));
            Ok(true)
        })?;
        let path = path.split('?').next().unwrap_or_default();
        if is_whole { Ok(items) } else { Err(format!("{}{path} has too many entries to read", self.base).into()) }
    }

    pub(super) fn unexpected(&self) -> Failure {
        format!("{} does not respond as this kind of forge does; check the API's URL", self.base).into()
    }

    /// Returns the body, and whether a next page exists.
    fn send(&self, method: &str, path: &str, body: &[u8]) -> Result<(Value, bool), Failure> {
        let authorization = format!("Bearer {}", self.token);
        let mut headers = vec![("Authorization", authorization.as_str()), ("Content-Type", "application/json")];
        headers.extend(match self.dialect.0 {
            ForgeKind::Github => {
                &[("Accept", "application/vnd.github+json"), ("X-GitHub-Api-Version", "2022-11-28")][..]
            }
            _ => &[("Accept", "application/json")],
        });
        let response = self.client.send_until_throttled(method, &format!("{}{path}", self.base), &headers, body);
        let mut response = response.map_err(|error| format!("the forge's API: {}", os::text::chain(&error)))?;
        let bytes = response.body(BODY_BYTES_MAX).map_err(|error| format!("the forge's API: {error}"))?;
        let value = serde_json::from_slice::<Value>(&bytes);
        let (status, now_s) = (response.status, os::clock::wall().unix_millis() / 1_000);
        self.reserve_s.set(reserve(|name| response.header(name), now_s));
        if status == 204 {
            return Ok((Value::Null, false));
        } else if (200..300).contains(&status) {
            let has_next = response.headers("link").any(|link| link.contains("rel=\"next\""));
            let has_next = has_next || response.header("x-next-page").is_some_and(|page| !page.is_empty());
            return value.map(|value| (value, has_next)).map_err(|_| self.unexpected());
        }
        let value = value.unwrap_or_default();
        let said = [&value["message"], &value["error"]].into_iter().find(|said| !said.is_null());
        let said = said.map(|said| said.as_str().map_or_else(|| said.to_string(), str::to_owned)).unwrap_or_default();
        let said = os::text::printable(&said.replace(&self.token, "***"), 200);
        let retry_after_s = rate_limit(status, |name| response.header(name), &said, now_s);
        let advice = match (retry_after_s, status) {
            (Some(seconds), _) => format!("its rate limit ends in {seconds} s"),
            (_, 300..=399) => "the repository was renamed or has moved, or the API's URL is wrong".to_owned(),
            (_, 401) => "the token is wrong or has expired".to_owned(),
            (_, 403 | 404) => "check the token's permissions, and the API's URL".to_owned(),
            _ => "see the forge's own logs".to_owned(),
        };
        let path = path.split('?').next().unwrap_or_default();
        let message = format!("the forge responded to {method} {}{path} with {status} ({said}); {advice}", self.base);
        Err(Failure { message, status: Some(status), retry_after_s })
    }
}
