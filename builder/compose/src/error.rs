//! Errors, refusals and notes, each with its place in a file.

use std::fmt;

use serde::Serialize;

/// A line of a file.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Location {
    /// The file's path, relative to the working directory if it is inside it.
    pub file: String,
    /// The line, counted from 1. It is 0 for the file as a whole.
    pub line: u32,
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.line == 0 { f.write_str(&self.file) } else { write!(f, "{}:{}", self.file, self.line) }
    }
}

/// A statement about one key, displayed as `compose.yaml:7: services.web.privileged: MESSAGE`.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Finding {
    /// The place, unless the subject is an option or a variable.
    pub location: Option<Location>,
    /// The path of the key, such as `services.web.ports[0]`. It is empty if no key is concerned.
    pub key: String,
    /// The cause.
    pub message: String,
    /// A next step, which `Display` leaves out.
    pub hint: Option<String>,
}

impl Finding {
    pub(crate) fn new(message: impl Into<String>) -> Self {
        Self { message: message.into(), ..Self::default() }
    }

    pub(crate) fn at(self, location: Location) -> Self {
        Self { location: Some(location), ..self }
    }

    pub(crate) fn with_hint(self, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..self }
    }

    /// Adds the known name that `name` is most likely a misspelling of, if there is one.
    pub(crate) fn suggest<'a>(mut self, name: &str, known: impl IntoIterator<Item = &'a str>) -> Self {
        let name: String = name.to_lowercase().chars().take(64).collect();
        let scores = known.into_iter().map(|known| (strsim::normalized_damerau_levenshtein(&name, known), known));
        if let Some((_, nearest)) = scores.filter(|(score, _)| *score >= 0.6).max_by(|a, b| a.0.total_cmp(&b.0)) {
            self.message.push_str(&format!("; did you mean `{nearest}`?"));
        }
        self
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(location) = &self.location {
            write!(f, "{location}: ")?;
        }
        if !self.key.is_empty() {
            write!(f, "{}: ", self.key)?;
        }
        f.write_str(&self.message)
    }
}

/// The reason why a project cannot be read. Keys that are valid but unsupported are in [`crate::Project::refusals`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Error {
    /// There is no Compose file, or a file that it needs cannot be read.
    Missing(Box<Finding>),
    /// A file, a variable or an option is invalid.
    Invalid(Box<Finding>),
}

impl Error {
    /// Returns the place, the cause and the hint.
    pub fn finding(&self) -> &Finding {
        match self {
            Self::Missing(finding) | Self::Invalid(finding) => finding,
        }
    }
}

impl From<Finding> for Error {
    fn from(finding: Finding) -> Self {
        Self::Invalid(Box::new(finding))
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.finding().fmt(f)
    }
}

impl std::error::Error for Error {}
