//! The Procfile parser: one `type: command` per line.

use alloc::borrow::ToOwned;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use crate::ProcessType;

/// The reason that a line is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// No colon.
    NoColon,
    /// The text before the colon is not a process type.
    Type,
    /// The command after the colon is empty.
    NoCommand,
    /// The process type is a duplicate.
    Twice,
    /// A control character.
    Control,
}

/// An invalid Procfile line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProcfileError {
    /// The line number, from 1.
    pub line: usize,
    /// The line.
    pub text: String,
    /// The reason.
    pub reason: Reason,
}

impl fmt::Display for ProcfileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let reason = match self.reason {
            Reason::NoColon => "there is no colon",
            Reason::Type => "a process type is at most 40 letters, digits, - and _",
            Reason::NoCommand => "there is no command after the colon",
            Reason::Twice => "this process type is already defined in an earlier line",
            Reason::Control => "it holds a control character",
        };
        write!(f, "line {} of the Procfile, {:?}: {reason}", self.line, self.text)
    }
}

/// Parse a Procfile. Empty lines and lines that start with `#` are skipped.
///
/// # Errors
/// The first line that is neither.
pub fn parse(text: &str) -> Result<BTreeMap<String, String>, ProcfileError> {
    let mut commands = BTreeMap::new();
    for (i, line) in text.trim_start_matches('\u{feff}').lines().enumerate() {
        let line = line.trim();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let error = |reason| ProcfileError { line: i + 1, text: line.chars().take(80).collect(), reason };
        let (name, command) = line.split_once(':').ok_or_else(|| error(Reason::NoColon))?;
        let (name, command) = (name.trim_end(), command.trim_start());
        ProcessType::parse(name).map_err(|_| error(Reason::Type))?;
        if command.is_empty() {
            return Err(error(Reason::NoCommand));
        }
        if command.chars().any(|c| c.is_control() && c != '\t') {
            return Err(error(Reason::Control));
        }
        if commands.insert(name.to_owned(), command.to_owned()).is_some() {
            return Err(error(Reason::Twice));
        }
    }
    Ok(commands)
}

/// Warnings for the process types whose names only resemble `web` or `release`, which have a special meaning.
#[must_use]
pub fn misnamed(commands: &BTreeMap<String, String>) -> Vec<String> {
    let mut warnings = Vec::new();
    for name in commands.keys() {
        let lower = name.to_ascii_lowercase();
        if commands.contains_key(&lower) && lower != *name {
            continue;
        }
        if lower != *name && (lower == "web" || lower.ends_with("-web")) && !name.ends_with("-web") {
            warnings.push(format!("the process type {name} gets no requests: it must be called {lower}"));
        } else if !commands.contains_key("release") && resembles_release(&lower) {
            warnings
                .push(format!("the process type {name} does not run before a deployment: it must be called release"));
        }
    }
    warnings
}

fn rest(bytes: &[u8], skipped: usize) -> &[u8] {
    bytes.get(skipped..).unwrap_or_default()
}

/// Whether a name is `release` with at most one letter added, left out, replaced, or swapped with the next.
fn resembles_release(name: &str) -> bool {
    let same = name.bytes().zip("release".bytes()).take_while(|(one, other)| one == other).count();
    let (typed, meant) = (&name.as_bytes()[same..], &b"release"[same..]);
    let is_swapped = matches!((typed, meant), ([a, b, ..], [c, d, ..]) if a == d && b == c);
    [(1, 0), (0, 1), (1, 1)].into_iter().any(|(one, other)| rest(typed, one) == rest(meant, other))
        || (is_swapped && rest(typed, 2) == rest(meant, 2))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn warnings(names: &str) -> Vec<String> {
        misnamed(&names.split(' ').map(|name| (name.to_owned(), String::new())).collect())
    }

    #[test]
    fn name_that_resembles_a_special_one_gets_a_warning() {
        for name in ["Release", "RELEASE", "relase", "realease", "releases", "relaese", "relezse"] {
            assert!(warnings(name)[0].ends_with("it must be called release"), "{name}");
        }
        assert!(warnings("Web")[0].ends_with("called web") && warnings("admin-WEB")[0].ends_with("called admin-web"));
        for names in
            ["web release worker", "release Release releases", "web Web", "Worker Admin-web relay reload r migrate"]
        {
            assert_eq!(warnings(names), [""; 0], "{names}");
        }
    }
}
