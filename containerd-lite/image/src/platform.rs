//! Selects the variant of an image for a platform.

use std::fmt;

use serde::Deserialize;

use crate::document::Descriptor;

/// An operating system and a CPU architecture, by their OCI names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Platform {
    /// `linux`.
    pub os: String,
    /// `amd64`, `arm64`, ...
    pub architecture: String,
    /// The CPU variant, such as `v7`.
    pub variant: Option<String>,
}

impl Platform {
    /// The platform of this program.
    #[must_use]
    pub fn host() -> Platform {
        Platform::linux(std::env::consts::ARCH)
    }

    /// Linux on an architecture, by the name that Rust gives it.
    #[must_use]
    pub fn linux(architecture: &str) -> Platform {
        let architecture = match architecture {
            "x86_64" => "amd64",
            "x86" => "386",
            "aarch64" => "arm64",
            "powerpc64" => "ppc64le",
            "loongarch64" => "loong64",
            other => other,
        };
        Platform { os: "linux".to_owned(), architecture: architecture.to_owned(), variant: None }
    }

    /// Whether a program for `other` runs on this platform; a smaller number is a closer match.
    pub(crate) fn takes(&self, other: &Platform) -> Option<u8> {
        if (&self.os, &self.architecture) != (&other.os, &other.architecture) {
            return None;
        }
        let first = match self.architecture.as_str() {
            "amd64" => "v1",
            "arm64" => "v8",
            "arm" => "v7",
            _ => "",
        };
        match other.variant.as_deref() {
            None | Some("") => Some(0),
            Some(variant) if variant == first => Some(1),
            Some("v6" | "v5") if first == "v7" => Some(2),
            // Later generations have instructions that this processor may lack.
            Some(_) => None,
        }
    }

    /// The best match in an index.
    pub(crate) fn choose<'a>(&self, all: &'a [Descriptor]) -> Option<&'a Descriptor> {
        let rank = |one: &Descriptor| match &one.platform {
            Some(platform) => self.takes(platform),
            // A lone image says in its configuration what it is for.
            None => (all.len() == 1).then_some(3),
        };
        all.iter()
            .filter(|one| one.is_image())
            .filter_map(|one| Some((rank(one)?, one)))
            .min_by_key(|(rank, _)| *rank)
            .map(|(_, one)| one)
    }
}

impl fmt::Display for Platform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.os, self.architecture)?;
        match self.variant.as_deref() {
            None | Some("") => Ok(()),
            Some(variant) => write!(f, "/{variant}"),
        }
    }
}
