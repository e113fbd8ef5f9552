//! An app's files and settings, as input to build planning.

use std::collections::BTreeSet;

use serde_json::Value;
use types::app::Map;
use types::text;

/// Why a build cannot be planned.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    /// No buildpack matches the app.
    #[error("{0}")]
    Undetected(String),
    /// A file or a setting cannot be read.
    #[error("{0}")]
    Invalid(String),
    /// A file of the language's own tool cannot be read.
    #[error("{0}")]
    Broken(String),
    /// The requested language version is unavailable.
    #[error("{0}")]
    Version(String),
    /// The app has no process to run.
    #[error("{0}")]
    NoStart(String),
}

/// Reads a file by its path from the top of the repository.
pub type Read<'a> = &'a dyn Fn(&str) -> Result<String, String>;

/// An app in its repository.
#[derive(Clone, Copy)]
pub struct Project<'a> {
    /// The paths of all files of the repository.
    pub paths: &'a BTreeSet<String>,
    /// The app's directory with a trailing `/`, or empty for the repository root. File names in the methods are relative to it.
    pub dir: &'a str,
    /// Its config variables.
    pub env: &'a Map,
    /// The contents of files.
    pub read: Read<'a>,
}

impl<'a> Project<'a> {
    /// The names of the app's files.
    pub fn names(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        let dir = self.dir;
        self.paths.iter().filter_map(move |path| path.strip_prefix(dir))
    }

    /// Whether the app has this file.
    #[must_use]
    pub fn has(&self, name: &str) -> bool {
        self.paths.contains(&format!("{}{name}", self.dir))
    }

    /// The first of these files that the app has.
    #[must_use]
    pub fn first<'n>(&self, names: &[&'n str]) -> Option<&'n str> {
        names.iter().copied().find(|name| self.has(name))
    }

    /// The app's directory and its ancestors, nearest first.
    pub fn upwards(&self) -> impl Iterator<Item = Project<'a>> + use<'a> {
        std::iter::successors(Some(*self), |project| {
            let inner = project.dir.strip_suffix('/')?;
            Some(Project { dir: &project.dir[..inner.rfind('/').map_or(0, |at| at + 1)], ..*project })
        })
    }

    /// A config variable, unless it is empty.
    #[must_use]
    pub fn setting(&self, name: &str) -> Option<&'a str> {
        self.env.get(name).map(|value| value.trim()).filter(|value| !value.is_empty())
    }

    /// The text of a file; empty if the app lacks it.
    ///
    /// # Errors
    /// If it is not text, or too large.
    pub fn text(&self, name: &str) -> Result<String, PlanError> {
        let path = format!("{}{name}", self.dir);
        if self.has(name) { (self.read)(&path).map_err(PlanError::Invalid) } else { Ok(String::new()) }
    }

    /// The text of a file that is only searched for hints. Errors are ignored here, and left to the tool that reads the file.
    #[must_use]
    pub fn source(&self, name: &str) -> String {
        self.text(name).unwrap_or_default()
    }

    /// The lines of a file that are not comments, with their numbers.
    ///
    /// # Errors
    /// As [`Project::text`].
    pub fn lines(&self, name: &str) -> Result<Vec<(usize, String)>, PlanError> {
        let text = self.text(name)?;
        Ok(text::content_lines(&text)
            .map(|(number, line)| (number, text::uncommented(line).trim().to_owned()))
            .collect())
    }

    /// A JSON file; null if it is missing or empty.
    ///
    /// # Errors
    /// Names the line.
    pub fn json(&self, name: &str) -> Result<Value, PlanError> {
        let text = self.text(name)?;
        let broken = |why: String| PlanError::Broken(format!("could not read {}{name}: {why}", self.dir));
        match serde_json::from_str(&text) {
            _ if text.trim().is_empty() => Ok(Value::Null),
            Ok(value @ Value::Object(_)) => Ok(value),
            Ok(_) => Err(broken("it is not a JSON object".to_owned())),
            Err(error) => Err(broken(error.to_string())),
        }
    }

    /// A TOML file, as JSON.
    ///
    /// # Errors
    /// Names the line.
    pub fn toml(&self, name: &str) -> Result<Value, PlanError> {
        let text = self.text(name)?;
        toml::from_str(&text).map_err(|error| {
            let line =
                text.bytes().take(error.span().map_or(0, |span| span.start)).filter(|byte| *byte == b'\n').count() + 1;
            PlanError::Broken(format!("{}{name}, line {line}: {}", self.dir, error.message()))
        })
    }
}

/// The text at a JSON pointer.
#[must_use]
pub fn string<'v>(value: &'v Value, pointer: &str) -> Option<&'v str> {
    value.pointer(pointer)?.as_str()
}

/// Whether `text` contains `word` as a whole word, not as part of a longer name.
#[must_use]
pub fn has_word(text: &str, word: &str) -> bool {
    text.split(|c: char| !c.is_alphanumeric() && c != '_' && c != '-').any(|one| one.eq_ignore_ascii_case(word))
}

/// A file name, quoted as one shell word.
#[must_use]
pub fn quoted(name: &str) -> String {
    match name.chars().all(|c| c.is_alphanumeric() || "._-/@+:".contains(c)) {
        true => name.to_owned(),
        false => format!("'{}'", name.replace('\'', r"'\''").replace(char::is_control, "?")),
    }
}
