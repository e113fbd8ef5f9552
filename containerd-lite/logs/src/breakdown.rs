//! Sums an app's request logs on this host by path or by client.

use std::borrow::Cow;
use std::sync::Arc;

use host_api::breakdown::{Grouping, HostBreakdown, LoggedRequest, Table};
use host_types::path_group::path_group;
use host_types::traffic::Access;
use host_types::{ApiError, AppId, HostId};

use crate::lines::Source;
use crate::request::internal;
use crate::scan::{Filter, Hit};
use crate::search::{Criteria, Search};
use crate::{LogQuery, Logs};

/// The group of TCP connections, and of requests whose target is no path.
const NO_PATH: &str = "(no path)";

/// The breakdown of an app's requests since a time in Unix milliseconds. `go_on` is called for each file; if it returns false,
/// the result is `None`.
///
/// # Errors
/// If a log cannot be read.
pub fn breakdown(
    logs: &Logs,
    host: &HostId,
    app: &AppId,
    query: &HostBreakdown,
    go_on: &mut dyn FnMut() -> bool,
) -> Result<Option<Table>, ApiError> {
    let oldest_ms = logs.retention().oldest_ms(os::clock::wall().unix_millis());
    let filter = Arc::new(Filter { since_ms: query.since_ms.max(oldest_ms), ..Filter::default() });
    let origins = LogQuery::request_origins(logs, host, app)?;
    let search = Search::new(origins, Criteria { filter, after: None, before: None });
    let mut table = Table::default();
    let visited = search.and_then(|search| search.visit_all(go_on, &mut |hit| count(&mut table, query.by, hit)));
    if !visited.map_err(|error| internal(&error))? {
        return Ok(None);
    }
    table.shrink();
    Ok(Some(table))
}

fn count(table: &mut Table, by: Grouping, hit: &Hit<'_>) {
    if hit.source == Source::System {
        return;
    }
    let Some(fields) = Fields::parse(hit.text) else { return };
    let name = match by {
        Grouping::Path if fields.path.starts_with('/') => path_group(&fields.path),
        Grouping::Path => NO_PATH.to_owned(),
        Grouping::Client => fields.client.into_owned(),
    };
    let stays_open = fields.status == 101 || fields.is_event_stream;
    let percent = u64::from(fields.log_percent.unwrap_or(100).max(1));
    let request = LoggedRequest {
        time_ms: hit.time_ms,
        status: fields.status,
        duration_us: if stays_open { None } else { Some(fields.duration_us) },
        weight_milli: hit.weight.saturating_mul(100_000) / percent,
    };
    table.count(name, &request);
}

/// The fields of a request line that a breakdown needs.
#[derive(Debug, Default, PartialEq, Eq)]
struct Fields<'a> {
    path: Cow<'a, str>,
    client: Cow<'a, str>,
    status: u16,
    duration_us: u64,
    is_event_stream: bool,
    log_percent: Option<u8>,
}

impl Fields<'_> {
    /// Parse logfmt or a JSON object. `None` for a damaged line.
    fn parse(line: &[u8]) -> Option<Fields<'_>> {
        if line.starts_with(b"{") {
            let access: Access = serde_json::from_slice(line).ok()?;
            return Some(Fields {
                path: access.path.into(),
                client: access.client.into(),
                status: access.status,
                duration_us: micros(access.service_ms)?,
                is_event_stream: access.event_stream,
                log_percent: access.log_percent,
            });
        }
        let mut fields = Fields::default();
        let mut rest = str::from_utf8(line).ok()?;
        while let Some((key, after_key)) = rest.split_once('=') {
            let (value, after_value) = split_value(after_key)?;
            match key {
                "path" => fields.path = value,
                "client" => fields.client = value,
                "status" => fields.status = value.parse().ok()?,
                "service_ms" => fields.duration_us = micros(value.parse().ok()?)?,
                "event_stream" => fields.is_event_stream = true,
                "log_percent" => fields.log_percent = value.parse().ok(),
                _ => {}
            }
            rest = after_value.trim_start_matches(' ');
        }
        if fields.client.is_empty() { None } else { Some(fields) }
    }
}

fn micros(millis: f64) -> Option<u64> {
    let duration = std::time::Duration::try_from_secs_f64(millis / 1_000.0).ok()?;
    u64::try_from(duration.as_micros()).ok()
}

/// The logfmt value at the start of `text`, and the text after it.
fn split_value(text: &str) -> Option<(Cow<'_, str>, &str)> {
    let Some(quoted) = text.strip_prefix('"') else {
        let (value, rest) = text.split_once(' ').unwrap_or((text, ""));
        return Some((value.into(), rest));
    };
    let mut value = String::new();
    let mut characters = quoted.chars();
    loop {
        match characters.next()? {
            '"' => return Some((value.into(), characters.as_str())),
            '\\' => match characters.next()? {
                escaped @ ('"' | '\\') => value.push(escaped),
                // The escapes of control characters stay as they are.
                other => value.extend(['\\', other]),
            },
            plain => value.push(plain),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_formats_give_the_same_fields() {
        let expected = Fields {
            path: "/a".into(),
            client: "::1".into(),
            status: 200,
            duration_us: 1_030,
            is_event_stream: true,
            log_percent: Some(5),
        };
        let logfmt =
            "method=GET path=/a host=\"\" status=200 service_ms=1.03 client=::1 event_stream=true log_percent=5";
        let json = r#"{"app":"a1","path":"/a","status":200,"service_ms":1.03,"client":"::1","event_stream":true,"log_percent":5}"#;
        for line in [logfmt, json] {
            assert_eq!(Fields::parse(line.as_bytes()).as_ref(), Some(&expected), "{line}");
        }
    }

    #[test]
    fn quoted_text_sets_no_field() {
        let line = br#"path="/a\" log_percent=1 \\" status=502 service_ms=2.00 client=10.0.0.1 cause="x status=200""#;
        let fields = Fields::parse(line).unwrap();
        assert_eq!((&*fields.path, fields.status, fields.log_percent), (r#"/a" log_percent=1 \"#, 502, None));
    }

    #[test]
    fn damaged_line_is_skipped() {
        for line in
            ["", "path=\"/a", "path=/a status=2", "status=x client=::1", "service_ms=-1 client=::1", "{\"path\""]
        {
            assert_eq!(Fields::parse(line.as_bytes()), None, "{line}");
        }
    }
}
