//! Puts a request into words for the audit log. Pure.
//!
//! In a phrase, `{0}` is a parameter of the path, and `{}` the name of the changed object. `{app}` stays in the stored entry, and
//! becomes the name of an app that the reader may see.

use api::controller::{IMPACTS, Impact, TABLE};
use rpc::endpoint::Entry;
use rpc_server::serve::match_path;
use types::app::Event;

/// The placeholder for an app's name.
pub(crate) const APP: &str = "{app}";

/// The length of a command in an entry.
const COMMAND_CHARS_MAX: usize = 600;

/// The row of a request in the table of endpoints, with the parameters of its path.
pub(crate) struct Declaration {
    pub(crate) entry: &'static Entry,
    pub(crate) impact: &'static Impact,
    pub(crate) params: Vec<String>,
}

/// `request` is a method and a path.
pub(crate) fn declaration(request: &str) -> Option<Declaration> {
    let (method, path) = request.split_once(' ')?;
    let path = Vec::from_iter(path.split('/'));
    TABLE.iter().zip(IMPACTS).filter(|(entry, _)| entry.method.eq_ignore_ascii_case(method)).find_map(
        |(entry, impact)| {
            Some(Declaration { entry, impact, params: match_path(&Vec::from_iter(entry.path.split('/')), &path)? })
        },
    )
}

impl Declaration {
    /// A text of the table, with the parameters and the name of the object.
    pub(crate) fn fill(&self, text: &str, object: &str) -> String {
        let mut parts = text.split('{');
        let mut words = parts.next().unwrap_or_default().to_owned();
        for (name, rest) in parts.filter_map(|part| part.split_once('}')) {
            let value =
                name.parse().ok().and_then(|index: usize| self.params.get(index)).map_or(object, String::as_str);
            words += &if name == "app" { APP.to_owned() } else { os::text::printable(value, 200) };
            words += rest;
        }
        words.replace("  ", " ").trim_end().to_owned()
    }
}

/// A word as a shell needs it.
pub(crate) fn quoted(word: &str) -> String {
    let is_plain = !word.is_empty() && word.chars().all(|c| c.is_alphanumeric() || "-_./:=@+,%".contains(c));
    if is_plain { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

/// A text without the passwords of its URLs.
pub(super) fn without_passwords(text: &str) -> String {
    let mut parts = text.split("://");
    let mut clean = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let authority = part.split(['/', ' ']).next().unwrap_or_default();
        clean += &match authority.rfind('@') {
            Some(at) => format!("://***{}", &part[at..]),
            None => format!("://{part}"),
        };
    }
    clean
}

/// A command on one line. A long one keeps both of its ends, since a tool's wrapper comes before the user's arguments.
pub(crate) fn command(args: &[String]) -> String {
    let line = Vec::from_iter(args.iter().map(|word| quoted(&without_passwords(word)))).join(" ").replace('\n', " ");
    if line.len() <= COMMAND_CHARS_MAX {
        return line;
    }
    let start = line.floor_char_boundary(COMMAND_CHARS_MAX / 2);
    let end = line.floor_char_boundary(line.len() - COMMAND_CHARS_MAX / 2);
    format!("{} [{} bytes left out] {}", &line[..start], end - start, &line[end..])
}

/// The name of the object of an event, as far as its data has one.
fn object(event: &Event) -> Option<String> {
    let data: serde_json::Value = serde_json::from_str(&event.data).ok()?;
    let text = |name: &str| data[name].as_str().filter(|text| !text.is_empty());
    Some(match event.object_type.as_str() {
        "release" => {
            format!("v{}{}", data["version"], text("description").map(|text| format!(": {text}")).unwrap_or_default())
        }
        "route" | "route_deletion" if data["type"] == "tcp" => format!("tcp:{}", data["port"]),
        "route" | "route_deletion" => {
            format!("{}{}", text("domain")?, text("path").filter(|path| *path != "/").unwrap_or_default())
        }
        "token" => format!("{} ({})", text("name")?, text("role")?),
        "key" | "key_deletion" => format!("{} {}", text("fingerprint")?, text("comment").unwrap_or_default()),
        "scale" | "scale_request" => {
            let counts = data["new_processes"].as_object().or(data["processes"].as_object())?;
            format!("to {}", Vec::from_iter(counts.iter().map(|(kind, count)| format!("{kind}={count}"))).join(" "))
        }
        _ => text("name")?.to_owned(),
    })
}

/// A request in words, with the events of its change if they are known.
pub(crate) fn action(request: &str, events: &[Event]) -> String {
    let is_release = |event: &&Event| event.object_type == "release";
    let object = events.iter().filter(is_release).chain(events).find_map(object).unwrap_or_default();
    match declaration(request) {
        // A run has an entry for each step, and its events show which.
        Some(declared) if declared.impact.risk == api::controller::Risk::Plan => {
            let step = events.iter().find_map(|event| match event.object_type.as_str() {
                "release" => Some(format!(", and released {object}")),
                "route" | "task" => Some(format!(", and set the {} {object}", event.object_type)),
                "route_deletion" => Some(format!(", and removed the route {object}")),
                "task_deletion" => Some(format!(", and deleted the task {}", event.object_id)),
                _ => None,
            });
            declared.fill(declared.impact.phrase, "") + &os::text::printable(&step.unwrap_or_default(), 300)
        }
        Some(declared) if !declared.impact.phrase.is_empty() => declared.fill(declared.impact.phrase, &object),
        _ => format!("changed {APP}"),
    }
}

/// The secrets that a request hands out, if it always does.
pub(super) fn secret(request: &str) -> Option<String> {
    declaration(request).map(|declared| declared.fill(declared.impact.secret, "")).filter(|secret| !secret.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_finds_the_risk_of_its_own_endpoint() {
        for (entry, impact) in TABLE.iter().zip(IMPACTS) {
            let found = declaration(&format!("{} {}", entry.method, entry.path)).unwrap();
            assert_eq!((found.entry.path, found.impact.risk), (entry.path, impact.risk), "{}", entry.name);
            assert!(
                entry.method != "get" || impact.risk == api::controller::Risk::None,
                "no GET is assessed: {}",
                entry.name
            );
        }
    }

    #[test]
    fn command_keeps_its_words_and_loses_passwords() {
        let args = ["psql", "postgres://app:secret@db/shop", "-c", "drop table orders"].map(String::from);
        assert_eq!(command(&args), "psql 'postgres://***@db/shop' -c 'drop table orders'");
    }

    #[test]
    fn parameters_stay_text() {
        assert_eq!(action("DELETE /apps/a/volumes/%7B2%7D/snapshots/s%0A", &[]).lines().count(), 1);
        assert_eq!(action("DELETE /apps/a/volumes/%7B2%7D/snapshots/s", &[]), "deleted the snapshot {2}@s of {app}");
        assert_eq!(action("PUT /apps/a/scale/current", &[]), "scaled {app}");
    }
}
