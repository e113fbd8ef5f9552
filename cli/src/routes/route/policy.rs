//! Parses and prints a route's policy.

use std::path::Path;

use os::text::printable;
use serde_json::{Value, json};
use types::ranges::Ranges;
use types::route::Policy;
use types::{ApiError, Fault, units};

use crate::jobs::limit::time;
use crate::support::context::pair;
use crate::support::input::Files;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Unit {
    Switch,
    Count,
    Percent,
    Bytes,
    Seconds,
    Millis,
    Text,
    List,
    Ranges,
}

/// Each key with its field and value syntax. A key that ends with a dot is followed by a name.
const KEYS: [(&str, &str, Unit); 30] = [
    ("https_only", "https_only", Unit::Switch),
    ("hsts", "hsts_s", Unit::Seconds),
    ("h2c", "h2c", Unit::Switch),
    ("proxy_protocol", "proxy_protocol", Unit::Count),
    ("target_port", "target_port", Unit::Count),
    ("weights.", "weights", Unit::Percent),
    ("body", "body_bytes", Unit::Bytes),
    ("rate", "rate", Unit::Count),
    ("burst", "burst", Unit::Count),
    ("concurrency", "concurrency", Unit::Count),
    ("attempts", "attempts", Unit::Count),
    ("breaker", "breaker", Unit::Count),
    ("connect_timeout", "connect_timeout_ms", Unit::Millis),
    ("response_timeout", "response_timeout_ms", Unit::Millis),
    ("idle_timeout", "idle_timeout_ms", Unit::Millis),
    ("stream_timeout", "stream_timeout_ms", Unit::Millis),
    ("queue_timeout", "queue_timeout_ms", Unit::Millis),
    ("request_headers.", "request_headers", Unit::Text),
    ("response_headers.", "response_headers", Unit::Text),
    ("compress", "compress", Unit::Switch),
    ("maintenance", "maintenance", Unit::Switch),
    ("password_sha256", "password_sha256", Unit::Text),
    ("login", "login", Unit::Switch),
    ("login_exempt", "login_exempt", Unit::List),
    ("allow", "allow", Unit::Ranges),
    ("deny", "deny", Unit::Ranges),
    ("public", "public", Unit::Switch),
    ("pages.", "pages", Unit::Text),
    ("log", "log_percent", Unit::Percent),
    ("log_json", "log_json", Unit::Switch),
];

/// The number of characters shown of a page or a header.
const SHOWN_CHARS: usize = 60;

impl Unit {
    fn parse(self, text: &str, files: &mut Files) -> Result<Value, ApiError> {
        let number = |digits: &str, like: &str| {
            let refused = |_| Fault::Validation.error(format!("{text:?} is not {like}"));
            digits.parse::<u64>().map(Value::from).map_err(refused)
        };
        let value = match self {
            Unit::Text => {
                let file = text.strip_prefix('@').map(|file| files.setting(Path::new(file))).transpose()?;
                return Ok(file.as_deref().map_or(text, str::trim_end).into());
            }
            Unit::List => return Ok(text.split(',').map(str::trim).filter(|item| !item.is_empty()).collect()),
            Unit::Ranges => return Ok(ranges(text, files)?.texts().into()),
            Unit::Count => return number(text, "a number"),
            Unit::Percent => return number(text.trim_end_matches('%'), "a percentage like 10%"),
            Unit::Switch => units::switch(text).map(Value::from),
            Unit::Bytes => units::bytes(text).map(Value::from),
            Unit::Seconds => units::millis(text).map(|millis| millis.div_ceil(1_000).into()),
            Unit::Millis => units::millis(text).map(Value::from),
        };
        value.map_err(|error| Fault::Validation.error(error.to_string()))
    }

    fn show(self, value: &Value) -> String {
        let number = value.as_u64().unwrap_or_default();
        match self {
            Unit::Switch => super::on_or_off(value == true),
            Unit::Count => number.to_string(),
            Unit::Percent => format!("{number}%"),
            Unit::Bytes => types::units::format_limit(number),
            Unit::Seconds => time(number.saturating_mul(1_000)),
            Unit::Millis => time(number),
            Unit::Text => printable(value.as_str().unwrap_or_default(), SHOWN_CHARS),
            Unit::List | Unit::Ranges => {
                Vec::from_iter(value.as_array().into_iter().flatten().filter_map(Value::as_str)).join(",")
            }
        }
    }
}

/// A typed list of addresses, or the one in `@FILE`. An empty one is refused: it may come from a download that has failed, and an
/// empty `allow` admits everybody.
pub(super) fn ranges(text: &str, files: &mut Files) -> Result<Ranges, ApiError> {
    let file = text.strip_prefix('@').map(|file| files.setting(Path::new(file))).transpose()?;
    let ranges: Ranges =
        file.as_deref().unwrap_or(text).parse().map_err(|cause: String| Fault::Validation.error(cause))?;
    if ranges.is_empty() { Err(Fault::Validation.error("the list has no address")) } else { Ok(ranges) }
}

/// Apply `allow+=`, `allow-=`, `deny+=` or `deny-=`.
fn edit_list(mut policy: Policy, key: &str, given: &Ranges) -> Result<Policy, ApiError> {
    let list = if key.starts_with("allow") { &mut policy.allow } else { &mut policy.deny };
    if key.ends_with('+') {
        *list = list.with(given);
        return Ok(policy);
    }
    if let Some(range) = given.as_slice().iter().find(|range| !list.as_slice().contains(range)) {
        return Err(wrong(key, &format!("the list has no entry {range}")));
    }
    *list = Ranges::new(list.as_slice().iter().copied().filter(|range| !given.as_slice().contains(range)).collect());
    if key == "allow-" && list.is_empty() {
        return Err(
            wrong(key, "without its last entry, the list would admit everybody").hint("`allow=default` does that")
        );
    }
    Ok(policy)
}

/// Apply `KEY=VALUE` settings to a policy.
pub(super) fn apply(policy: &Policy, pairs: &[String], files: &mut Files) -> Result<Policy, ApiError> {
    let mut new = pairs.iter().try_fold(policy.clone(), |policy, typed| {
        let (whole, text) = pair(typed)?;
        if matches!(whole, "allow+" | "allow-" | "deny+" | "deny-") {
            return edit_list(policy, whole, &ranges(text, files).map_err(|error| wrong(whole, &error.message))?);
        }
        let (key, name) = whole.split_at(whole.find('.').map_or(whole.len(), |dot| dot + 1));
        let (_, field, unit) = KEYS.iter().find(|(known, ..)| *known == key).ok_or_else(|| unknown(whole))?;
        let mut all = json!(policy);
        let (place, name) = if key.ends_with('.') { (&mut all[*field], name) } else { (&mut all, *field) };
        let mut fields = place.as_object().cloned().unwrap_or_default();
        // Names of headers have no case.
        fields.retain(|other, _| !other.eq_ignore_ascii_case(name));
        if text != "default" {
            if key == "pages." && Fault::parse(name).is_none() && !matches!(name.parse(), Ok(400..600)) {
                return Err(wrong(whole, "a page is for a status like 503, or a code like maintenance"));
            }
            fields.insert(name.to_owned(), unit.parse(text, files).map_err(|error| wrong(whole, &error.message))?);
        }
        *place = fields.into();
        serde_json::from_value(all).map_err(|error| wrong(whole, &error.to_string()))
    })?;
    if policy.login && !new.login {
        new.login_exempt.clear();
    }
    Ok(new)
}

fn wrong(key: &str, why: &str) -> ApiError {
    Fault::Validation.error(format!("{key}: {why}"))
}

fn unknown(key: &str) -> ApiError {
    let known = KEYS.map(|(key, ..)| key.replace('.', ".NAME")).join(", ");
    wrong(key, "routes have no such setting").hint(format!("they have {known}"))
}

/// Key and value of each setting that is set.
pub(super) fn rows(policy: &Policy) -> Vec<Vec<String>> {
    let all = json!(policy);
    let rows = KEYS.iter().flat_map(|(key, field, unit)| {
        let row = |name: &str, value| vec![format!("{key}{}", printable(name, SHOWN_CHARS)), unit.show(value)];
        match &all[*field] {
            Value::Null => Vec::new(),
            Value::Object(named) => named.iter().map(|(name, value)| row(name, value)).collect(),
            value => vec![row("", value)],
        }
    });
    rows.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn apply(policy: &Policy, pairs: &[String]) -> Result<Policy, ApiError> {
        super::apply(policy, pairs, &mut Files::default())
    }

    #[test]
    fn every_setting_is_shown_as_it_was_typed_and_can_be_taken_back() {
        let typed = "https_only=on hsts=365d h2c=on proxy_protocol=2 weights.blog-next=10% body=10M rate=5 burst=9 \
            concurrency=7 attempts=2 breaker=3 connect_timeout=500ms response_timeout=20s idle_timeout=5m \
            stream_timeout=1h queue_timeout=2m \
            request_headers.X-A=b=c response_headers.Server= compress=on maintenance=on login=on login_exempt=/up,/hooks \
            allow=10.0.0.0/8,::1 deny=10.0.0.1 public=on pages.503=sorry log=1% log_json=on";
        let typed: Vec<String> = typed.split(' ').map(str::to_owned).collect();
        let policy = apply(&Policy::default(), &typed).unwrap();
        assert_eq!((policy.hsts_s, policy.body_bytes), (Some(31_536_000), Some(10 << 20)));
        assert_eq!(rows(&policy).iter().map(|row| row.join("=")).collect::<Vec<_>>(), typed);
        let back: Vec<String> = rows(&policy).iter().map(|row| format!("{}=default", row[0].to_lowercase())).collect();
        assert_eq!(apply(&policy, &back).unwrap(), Policy::default());
        assert!(apply(&policy, &["login=off".to_owned()]).unwrap().login_exempt.is_empty());
        for bad in [
            "rate",
            "rat=1",
            "allow=",
            "allow=@/dev/null",
            "allow-=10.0.0.0/8,::1",
            "deny-=10.0.0.2",
            "rate=-1",
            "rate.x=1",
            "attempts=300",
            "h2c=maybe",
            "pages=x",
            "pages.maintenence=x",
            "pages.503=@/no/file",
        ] {
            assert!(apply(&policy, &[bad.to_owned()]).is_err(), "{bad}");
        }
    }
}
