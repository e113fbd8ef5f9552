//! Puts the difference between two states of a setting into words for the audit log. Pure.

use serde_json::Value;
use stdx::IntoTree as _;

/// The fields that every change moves, and those that are only derived.
const SKIPPED: [&str; 4] = ["updated_at", "created_at", "awaits_visitors", "routes"];

/// The fields whose values are secret, may hold a secret, or are too long to read.
const HIDDEN: [&str; 6] = ["password_sha256", "request_headers", "pages", "certificate", "meta", "env"];

const VALUE_CHARS_MAX: usize = 120;

fn shown(value: &Value) -> String {
    let text = match value {
        Value::Null => "unset".to_owned(),
        Value::Bool(is_on) => if *is_on { "on" } else { "off" }.to_owned(),
        Value::String(text) if text.is_empty() => "unset".to_owned(),
        Value::String(text) => super::wording::without_passwords(text),
        other => other.to_string(),
    };
    os::text::printable(&text, VALUE_CHARS_MAX)
}

/// One phrase for each field that differs, such as `policy.rate: 5 -> 50`.
pub(super) fn of(old: &Value, new: &Value) -> Vec<String> {
    let mut found = Vec::new();
    compare(&mut Vec::new(), old, new, &mut found);
    found
}

fn compare<'a>(path: &mut Vec<&'a str>, old: &'a Value, new: &'a Value, found: &mut Vec<String>) {
    if old == new {
        return;
    }
    if (old.is_object() || new.is_object()) && path.last() != Some(&"certificate") {
        let keys = [old, new].into_iter().filter_map(Value::as_object).flat_map(|fields| fields.keys()).into_set();
        for key in keys.into_iter().filter(|key| !SKIPPED.contains(&key.as_str())) {
            path.push(key);
            compare(path, &old[key], &new[key], found);
            path.pop();
        }
        return;
    }
    let words = match (old, new) {
        _ if path.iter().any(|name| HIDDEN.contains(name)) => match (old, new) {
            (Value::Null, _) => "set".to_owned(),
            (_, Value::Null) => "removed".to_owned(),
            _ => "changed".to_owned(),
        },
        (Value::Array(_), _) | (_, Value::Array(_)) => {
            let [old, new] = [old, new].map(|list| list.as_array().into_iter().flatten().map(shown).into_set());
            let added = new.difference(&old).map(|item| format!("+{item}"));
            let all = Vec::from_iter(old.difference(&new).map(|item| format!("-{item}")).chain(added));
            os::text::printable(&all.join(" "), 2 * VALUE_CHARS_MAX)
        }
        // A switch that is off is left out of most records.
        (Value::Null, Value::Bool(true)) => "off -> on".to_owned(),
        (Value::Bool(true), Value::Null) => "on -> off".to_owned(),
        (Value::Null, Value::Bool(false)) => String::new(),
        _ if old.is_null() && new == "" => String::new(),
        _ => format!("{} -> {}", shown(old), shown(new)),
    };
    if !words.is_empty() {
        found.push(if path.is_empty() { words } else { format!("{}: {words}", path.join(".")) });
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn values_are_named_unless_they_may_be_secret() {
        let old = json!({ "updated_at": "1", "policy": { "rate": 5, "allow": ["a", "b"], "password_sha256": "old" } });
        let new = json!({ "updated_at": "2", "policy": { "login": true, "allow": ["b", "c"], "request_headers": { "Key": "secret" } } });
        let expected = [
            "policy.allow: -a +c",
            "policy.login: off -> on",
            "policy.password_sha256: removed",
            "policy.rate: 5 -> unset",
            "policy.request_headers.Key: set",
        ];
        assert_eq!(of(&old, &new), expected);
    }
}
