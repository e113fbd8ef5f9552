//! Error codes for users, each with a summary, a cause and advice.
//!
//! `slipway explain CODE`, `docs/errors.md` and the default hints all come from one table, [`Fault`]. Each fault
//! belongs to a category, the [`Code`] that programs match on. Categories are few and stable; faults change as errors
//! are told apart more finely.
//!
//! When an error is passed as text, such as the reason a job ended or is blocked, its first line carries the code in
//! parentheses. [`Fault::stamp`] adds the code and [`Fault::stamped`] extracts it, so printing the text also prints the
//! code.

use alloc::string::String;
use core::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::error::{ApiError, Code};

mod declare;
mod findings;
mod table;

pub use table::Fault;

/// The catalogue entry of a fault.
#[derive(Clone, Copy, Debug)]
pub struct Entry {
    /// The error code.
    pub code: &'static str,
    /// The error category.
    pub kind: Code,
    /// The catalogue section.
    pub place: &'static str,
    /// A one-sentence summary.
    pub what: &'static str,
    /// The usual causes.
    pub why: &'static str,
    /// Advice. The first item is the default hint of every error with this fault.
    pub todo: &'static [&'static str],
}

impl Fault {
    /// The error code.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.entry().code
    }

    /// The error category.
    #[must_use]
    pub fn kind(self) -> Code {
        self.entry().kind
    }

    /// Look up a fault by its code.
    #[must_use]
    pub fn parse(code: &str) -> Option<Fault> {
        Fault::ALL.iter().copied().find(|fault| fault.as_str() == code)
    }

    /// The not-found fault for an object type.
    #[must_use]
    pub fn missing(kind: &str) -> Fault {
        match kind {
            "app" => Fault::AppNotFound,
            "release" => Fault::ReleaseNotFound,
            "process type" => Fault::ProcessTypeNotFound,
            "job" => Fault::JobNotFound,
            "task" => Fault::TaskNotFound,
            "variable" => Fault::VariableNotFound,
            "route" => Fault::RouteNotFound,
            "key" => Fault::KeyNotFound,
            "image" => Fault::ImageNotFound,
            "volume" | "snapshot" => Fault::VolumeNotFound,
            "host" => Fault::HostNotFound,
            "token" => Fault::TokenNotFound,
            "cluster" => Fault::ClusterNotFound,
            "deployment" | "deployment of release" => Fault::DeploymentNotFound,
            "provider" => Fault::ProviderNotFound,
            "resource" => Fault::ResourceNotFound,
            _ => Fault::NotFound,
        }
    }

    /// An error with this fault, `message`, and the fault's first advice as its hint.
    #[must_use]
    pub fn error(self, message: impl Into<String>) -> ApiError {
        let hint = self.entry().todo.first().map(|todo| String::from(*todo));
        ApiError { fault: Some(self), hint, ..ApiError::new(self.kind(), message) }
    }

    /// Append the code to the first line of `text`, unless that line already has a code.
    #[must_use]
    pub fn stamp(self, text: &str) -> String {
        if Fault::stamped(text).is_some() {
            return String::from(text);
        }
        let (first, rest) = text.split_at(text.find('\n').unwrap_or(text.len()));
        alloc::format!("{first} ({self}){rest}")
    }

    /// The fault whose code appears in the first line of `text`.
    #[must_use]
    pub fn stamped(text: &str) -> Option<Fault> {
        let first = text.lines().next()?;
        let words = first.rsplit('(').filter_map(|rest| rest.split_once(')'));
        words.map(|(word, _)| word).find_map(Fault::parse)
    }
}

impl From<Code> for Fault {
    /// The generic fault of a category.
    fn from(kind: Code) -> Fault {
        Fault::parse(kind.as_str()).unwrap_or(Fault::Unknown)
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl Serialize for Fault {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        out.serialize_str(self.as_str())
    }
}

impl<'de> Deserialize<'de> for Fault {
    /// Codes from newer versions become [`Fault::Unknown`].
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Fault, D::Error> {
        Ok(Fault::parse(&String::deserialize(input)?).unwrap_or(Fault::Unknown))
    }
}

#[cfg(test)]
mod tests;
