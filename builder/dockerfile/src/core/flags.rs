//! The flags of an instruction, such as `--from=build`.

use super::lexer;

/// Flags in their order, by name. Quotes are removed, and variables are not expanded yet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Flags(Vec<(String, Option<String>)>);

/// The flags that may be given several times.
const REPEATED: [&str; 3] = ["mount", "exclude", "device"];

impl Flags {
    /// Reads the flags at the start of `text`, and returns the rest too. Only the `known` ones are accepted.
    pub(super) fn parse<'a>(mut text: &'a str, keyword: &str, known: &[&str]) -> Result<(Flags, &'a str), String> {
        let mut flags = Flags::default();
        while text.starts_with("--") {
            let (word, rest) = text.split_at(lexer::length(text, '\\'));
            text = rest.trim_start();
            if word == "--" {
                break;
            }
            let word = unquoted(&word[2..]);
            let (name, value) = word.split_once('=').map_or((word.as_str(), None), |(name, value)| (name, Some(value)));
            if !known.contains(&name) {
                let all = known.iter().map(|name| format!("--{name}")).collect::<Vec<_>>().join(", ");
                let all = if all.is_empty() { String::new() } else { format!("; it has {all}") };
                return Err(format!("{keyword} has no flag --{name}{all}"));
            }
            if flags.has(name) && !REPEATED.contains(&name) {
                return Err(format!("the flag --{name} is given twice"));
            }
            flags.0.push((name.to_owned(), value.map(str::to_owned)));
        }
        Ok((flags, text))
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.0.iter().any(|(other, _)| other == name)
    }

    pub(super) fn values<'a>(&'a self, name: &'a str) -> impl Iterator<Item = Result<&'a str, String>> {
        let given = self.0.iter().filter(move |(other, _)| other == name);
        given.map(move |(_, value)| value.as_deref().ok_or_else(|| format!("the flag --{name} needs a value after =")))
    }

    pub(super) fn value<'a>(&'a self, name: &'a str) -> Result<Option<&'a str>, String> {
        self.values(name).next().transpose()
    }

    /// The value of a flag that is true or false.
    pub(super) fn switch(&self, name: &str) -> Result<Option<bool>, String> {
        let given = self.0.iter().find(|(other, _)| other == name);
        given.map(|(_, value)| switch(name, value.as_deref())).transpose()
    }
}

/// The meaning of an option that is true or false. Without a value it is true.
pub(super) fn switch(name: &str, value: Option<&str>) -> Result<bool, String> {
    match value.map(str::to_ascii_lowercase).as_deref() {
        None | Some("true" | "1") => Ok(true),
        Some("false" | "0") => Ok(false),
        Some(other) => Err(format!("{name} must be true or false, not {other:?}")),
    }
}

fn unquoted(word: &str) -> String {
    let mut out = String::new();
    let mut quote = None;
    let mut chars = word.chars();
    while let Some(c) = chars.next() {
        match quote {
            Some(open) if c == open => quote = None,
            None if matches!(c, '"' | '\'') => quote = Some(c),
            _ if c == '\\' => out.extend(chars.next()),
            _ => out.push(c),
        }
    }
    out
}
