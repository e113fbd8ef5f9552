//! Writes a Compose file whose texts are read back as they are.

use std::fmt::Write as _;

use serde_json::{Map, Value};

/// Stands for a `$` that starts a variable, until all others are doubled. No value has this character.
pub(crate) const DOLLAR: char = '\0';

fn escape(text: &str) -> String {
    text.replace('$', "$$").replace(DOLLAR, "$")
}

/// Whether a text has several lines, and a block scalar keeps all of it.
fn is_block(text: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_graphic() || c.is_alphanumeric() || [' ', '\t', '\n', DOLLAR].contains(&c);
    let body = text.strip_suffix('\n').unwrap_or(text);
    body.contains('\n') && body.trim() == body && body.chars().all(is_plain)
}

/// A text as a YAML scalar, in quotes unless it can be nothing but a string.
fn scalar(text: &str) -> String {
    let is_plain = text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '/')
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-./".contains(&byte))
        && !["true", "false", "null", "yes", "no", "on", "off", "y", "n"].contains(&text.to_ascii_lowercase().as_str());
    if is_plain {
        return text.to_owned();
    }
    // YAML allows fewer characters in quotes than JSON does.
    let escape = |c: char| match c {
        '\u{7f}'..='\u{a0}' | '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}' => {
            format!("\\u{:04x}", u32::from(c))
        }
        _ => c.to_string(),
    };
    Value::from(text).to_string().chars().map(escape).collect()
}

/// Append a value that follows a key or a dash.
fn emit(out: &mut String, value: &Value, depth: usize) {
    let indent = "  ".repeat(depth);
    match value {
        Value::Object(entries) if !entries.is_empty() => {
            let is_item = out.ends_with('-');
            for (index, (key, value)) in entries.iter().filter(|(_, value)| !value.is_null()).enumerate() {
                let _ = write!(
                    out,
                    "{}{}:",
                    if index == 0 && is_item { " ".to_owned() } else { format!("\n{indent}") },
                    scalar(key)
                );
                emit(out, value, depth + 1);
            }
        }
        Value::Array(items) if items.iter().any(|item| item.is_object() || item.as_str().is_some_and(is_block)) => {
            for item in items {
                let _ = write!(out, "\n{indent}-");
                emit(out, item, depth + 1);
            }
        }
        Value::String(text) if is_block(text) => {
            out.push_str(if text.ends_with('\n') { " |" } else { " |-" });
            for line in escape(text).lines() {
                let _ = write!(out, "\n{}{line}", if line.is_empty() { "" } else { &indent });
            }
        }
        other => _ = write!(out, " {}", inline(other)),
    }
}

fn inline(value: &Value) -> String {
    match value {
        Value::String(text) => scalar(&escape(text)),
        Value::Array(items) => format!("[{}]", Vec::from_iter(items.iter().map(inline)).join(", ")),
        other => other.to_string(),
    }
}

/// The text of a project with these top-level keys. Empty ones are left out.
pub(crate) fn document<'a>(name: &str, sections: impl IntoIterator<Item = (&'a str, Map<String, Value>)>) -> String {
    let mut text = format!("name: {}\n", scalar(name));
    for (key, section) in sections.into_iter().filter(|(_, section)| !section.is_empty()) {
        let _ = write!(text, "\n{key}:");
        emit(&mut text, &section.into(), 1);
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fuzz_any_text_is_read_back() {
        let mut rng = stdx::Rng::new(49);
        let pieces = [
            "a", "a", "\n", "\n", " ", "\t", "#", ": ", "- ", "'", "\"", "\\", "$", "no", "1", "\r", "\u{85}",
            "\u{e9}", "---", "|",
        ];
        for _ in 0..5_000 {
            let text = String::from_iter((0..rng.index(8)).map(|_| pieces[rng.index(pieces.len())]));
            let shape = |text: &str| serde_json::json!({ "a": text, "b": [text, text], "c": [{ "d": text }] });
            let file = document("p", [("x", shape(&text).as_object().unwrap().clone())]);
            assert_eq!(crate::parse_yaml("file", file.as_bytes()).unwrap()["x"], shape(&escape(&text)), "{file}");
        }
    }
}
