//! Newer packages for a layer, and the end of life of language versions.

use alloc::string::String;
use alloc::vec::Vec;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Language, Layer, Runtime};
use crate::Digest;

/// A package of which the mirror has a newer version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PackageUpdate {
    /// Its name.
    pub package: String,
    /// The version in the layer.
    pub installed: String,
    /// The version that a new layer would get.
    pub available: String,
    /// Whether Debian's security archive has a newer version. conda-forge marks no fixes, so every release of a language, of
    /// PostgreSQL and of OpenSSL counts.
    pub is_security: bool,
}

/// The result of comparing one layer with its mirror.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LayerUpdates {
    /// The layer's digest.
    pub digest: Digest,
    /// Its name.
    pub name: Layer,
    /// The stack generation that it was built for.
    pub generation: u64,
    /// Its outdated packages, those with security updates first.
    #[serde(default)]
    pub updates: Vec<PackageUpdate>,
    /// The newest release of its series, if it is a runtime of an exact version that is older.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub newer_release: Option<String>,
    /// The reason why it could not be compared.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

impl LayerUpdates {
    /// Whether one of the updates fixes a vulnerability.
    #[must_use]
    pub fn has_security_update(&self) -> bool {
        self.updates.iter().any(|update| update.is_security)
    }
}

impl Runtime {
    /// The year and the month in which its makers' security support ends, by their published release cycles. `None` for a
    /// language without such dates.
    #[must_use]
    pub fn end_of_life(self) -> Option<(u32, u32)> {
        // A release every six months, of which the one with the number 0 would end in `first`.
        let half_yearly = |(year, month): (u32, u32), number: u32| {
            let months = year * 12 + month - 1 + number * 6;
            (months / 12, months % 12 + 1)
        };
        Some(match (self.language, self.series().version.numbers()) {
            (Language::Python, [2, _]) => (2020, 1),
            (Language::Python, [3, 6]) => (2021, 12),
            (Language::Python, [3, 7]) => (2023, 6),
            (Language::Python, [3, minor @ (8..)]) => (2016 + minor, 10),
            (Language::Nodejs, [16]) => (2023, 9),
            (Language::Nodejs, [major @ (26..)]) => (2003 + major, 4),
            (Language::Nodejs, [major @ (4..)]) => (2016 + major / 2 - 2 * (major % 2), 4 + 2 * (major % 2)),
            (Language::Ruby, [2, minor @ (4..)]) => (2016 + minor, 3),
            (Language::Ruby, [3, minor]) => (2024 + minor, 3),
            (Language::Ruby, [4, minor]) => (2029 + minor, 3),
            (Language::Go, [1, minor @ (5..)]) => half_yearly((2014, 2), *minor),
            // Vendors support these for many years, each by dates of its own.
            (Language::Java, [8 | 11]) => return None,
            (Language::Java, [major @ (17..)]) if major % 4 == 1 => return None,
            (Language::Java, [major @ (9..)]) => half_yearly((2013, 9), *major),
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn end_of_life_follows_the_published_cycles() {
        for (name, end) in [
            ("python-3.9.18", Some((2025, 10))),
            ("python-3.13", Some((2029, 10))),
            ("nodejs-10", Some((2021, 4))),
            ("nodejs-15", Some((2021, 6))),
            ("nodejs-20.11", Some((2026, 4))),
            ("nodejs-25", Some((2026, 6))),
            ("nodejs-26", Some((2029, 4))),
            ("ruby-2.7", Some((2023, 3))),
            ("ruby-3.2", Some((2026, 3))),
            ("go-1.22", Some((2025, 2))),
            ("go-1.23", Some((2025, 8))),
            ("java-20", Some((2023, 9))),
            ("java-19", Some((2023, 3))),
            ("java-21", None),
            ("rust-1.60", None),
            ("python-3", None),
        ] {
            assert_eq!(Runtime::parse(name).unwrap().end_of_life(), end, "{name}");
        }
    }
}
