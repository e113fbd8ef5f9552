//! Language runtimes and their versions.

use alloc::format;
use alloc::string::{String, ToString};
use core::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The metadata key of a slug that has the runtimes of its build, with commas between them. Later builds keep their versions.
pub const META_RUNTIMES: &str = "stack.runtimes";

/// The directory with one subdirectory for each runtime. Installed files contain the path, so it never changes.
pub const RUNTIMES_DIR: &str = "/opt/runtimes";

/// A language whose runtime comes by version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Language {
    /// CPython with pip.
    Python,
    /// Node.js with npm.
    Nodejs,
    /// Ruby with Bundler.
    Ruby,
    /// The Go toolchain.
    Go,
    /// OpenJDK with Maven.
    Java,
    /// The Rust toolchain.
    Rust,
    /// Bun.
    Bun,
    /// Deno.
    Deno,
}

impl Language {
    /// All of them.
    pub const ALL: [Language; 8] = {
        use Language::{Bun, Deno, Go, Java, Nodejs, Python, Ruby, Rust};
        [Python, Nodejs, Ruby, Go, Java, Rust, Bun, Deno]
    };

    /// Its name in layers and directories.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        self.names().0
    }

    /// The display name.
    #[must_use]
    pub const fn title(self) -> &'static str {
        self.names().1
    }

    const fn names(self) -> (&'static str, &'static str) {
        match self {
            Language::Python => ("python", "Python"),
            Language::Nodejs => ("nodejs", "Node.js"),
            Language::Ruby => ("ruby", "Ruby"),
            Language::Go => ("go", "Go"),
            Language::Java => ("java", "Java"),
            Language::Rust => ("rust", "Rust"),
            Language::Bun => ("bun", "Bun"),
            Language::Deno => ("deno", "Deno"),
        }
    }

    /// How many numbers name a release series, within which versions are compatible: two in Python 3.13, one in Node.js 24.
    #[must_use]
    pub const fn series_parts(self) -> usize {
        match self {
            Language::Python | Language::Ruby | Language::Go | Language::Rust => 2,
            Language::Nodejs | Language::Java | Language::Bun | Language::Deno => 1,
        }
    }
}

/// One to three numbers. A short version stands for the newest release that begins with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version {
    numbers: [u32; 3],
    parts: usize,
}

impl Version {
    /// The version with the first three of these numbers, of which there must be one.
    #[must_use]
    pub const fn new(given: &[u32]) -> Version {
        assert!(!given.is_empty(), "a version has a number");
        let mut version = Version { numbers: [0; 3], parts: 0 };
        while version.parts < given.len() && version.parts < 3 {
            version.numbers[version.parts] = given[version.parts];
            version.parts += 1;
        }
        version
    }

    /// Read `3`, `3.13` or `3.13.2`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Version> {
        let mut version = Version { numbers: [0; 3], parts: 0 };
        for part in text.split('.') {
            let is_number = part.len() <= 6 && part.bytes().all(|byte| byte.is_ascii_digit());
            *version.numbers.get_mut(version.parts)? = part.parse().ok().filter(|_| is_number)?;
            version.parts += 1;
        }
        Some(version)
    }

    /// Its numbers.
    #[must_use]
    pub fn numbers(&self) -> &[u32] {
        &self.numbers[..self.parts]
    }

    /// Its first `parts` numbers, or all that it has.
    #[must_use]
    pub fn cut(self, parts: usize) -> Version {
        Version::new(&self.numbers[..self.parts.min(parts)])
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.numbers[0])?;
        self.numbers()[1..].iter().try_for_each(|number| write!(f, ".{number}"))
    }
}

/// A language in a version, written as `python-3.13`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(with = "String")]
pub struct Runtime {
    /// The language.
    pub language: Language,
    /// The version.
    pub version: Version,
}

impl Runtime {
    /// The runtime of this name.
    #[must_use]
    pub fn parse(text: &str) -> Option<Runtime> {
        let (name, version) = text.split_once('-')?;
        let language = Language::ALL.into_iter().find(|language| language.as_str() == name)?;
        Some(Runtime { language, version: Version::parse(version)? })
    }

    /// The newest release of the same series.
    #[must_use]
    pub fn series(self) -> Runtime {
        Runtime { version: self.version.cut(self.language.series_parts()), ..self }
    }

    /// Its directory in a job.
    #[must_use]
    pub fn prefix(self) -> String {
        format!("{RUNTIMES_DIR}/{}", self.language.as_str())
    }
}

impl fmt::Display for Runtime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.language.as_str(), self.version)
    }
}

impl From<Runtime> for String {
    fn from(runtime: Runtime) -> String {
        runtime.to_string()
    }
}

impl TryFrom<String> for Runtime {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Runtime, &'static str> {
        Runtime::parse(&text).ok_or("not the name of a runtime")
    }
}
