//! The kinds of stack layer, and their names in URLs and metadata.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{LayerName, PostgresServer, Runtime};
use crate::Map;

/// The metadata key of an artifact that has the [`Distribution`] of its stack layers.
pub const META_DISTRIBUTION: &str = "stack.distribution";

/// Packages and locales in one layer. Their names must fit into a URL.
pub const PACKAGES_MAX: usize = 100;

/// The distribution release that layers are built from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Distribution {
    /// The release that the host runs. An artifact or a request that names no distribution means this one.
    #[default]
    Host,
    /// Debian 13, on every host.
    Debian13,
}

impl Distribution {
    /// The one for new builds and datastores.
    pub const CURRENT: Distribution = Distribution::Debian13;

    /// Its name in queries and metadata.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Distribution::Host => "host",
            Distribution::Debian13 => "debian-13",
        }
    }

    /// The distribution of this name.
    #[must_use]
    pub fn parse(text: &str) -> Option<Distribution> {
        [Distribution::Host, Distribution::Debian13].into_iter().find(|one| one.as_str() == text)
    }

    /// The distribution of a request's query `distribution`.
    ///
    /// # Errors
    /// If it is not known.
    pub fn of_query(value: Option<&str>) -> Result<Distribution, crate::ApiError> {
        let parsed = value.map_or(Some(Distribution::Host), Distribution::parse);
        parsed.ok_or_else(|| crate::ApiError::invalid("distribution", "must be debian-13 or host"))
    }

    /// The distribution of an artifact with this metadata.
    #[must_use]
    pub fn of(meta: &Map) -> Distribution {
        meta.get(META_DISTRIBUTION).and_then(|name| Distribution::parse(name)).unwrap_or_default()
    }
}

/// A layer of the stack: `run`, `python-3.13`, or `run:ffmpeg:@de_DE` for packages and locales on top of `run`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(with = "String")]
pub enum Layer {
    /// A layer with a fixed recipe.
    Named(LayerName),
    /// A language runtime.
    Runtime(Runtime),
    /// Packages and locales that an app requested.
    Packages(Packages),
    /// A PostgreSQL server.
    Postgres(PostgresServer),
}

/// The packages and locales that an app requested. All names are validated, because they become arguments of apt.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Packages {
    base: LayerName,
    names: BTreeSet<String>,
    locales: BTreeSet<String>,
}

impl Packages {
    /// An empty set on top of `base`.
    #[must_use]
    pub const fn on(base: LayerName) -> Packages {
        Packages { base, names: BTreeSet::new(), locales: BTreeSet::new() }
    }

    /// Add a Debian package.
    ///
    /// # Errors
    /// If the name is not valid, or there are too many.
    pub fn add(&mut self, name: &str) -> Result<(), String> {
        let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
        // To apt, a final dash means removal.
        let is_valid = (2..=64).contains(&name.len())
            && name.starts_with(is_plain)
            && !name.ends_with(['-', '.'])
            && name.chars().all(|c| is_plain(c) || "+-.".contains(c));
        if !is_valid {
            return Err(format!("{:?} is not the name of a Debian package", format!("{name:.80}")));
        }
        self.names.insert(name.to_string());
        self.check_count()
    }

    /// Add a locale, such as `de_DE` or `de_DE.UTF-8`.
    ///
    /// # Errors
    /// If the name is not valid, or there are too many.
    pub fn add_locale(&mut self, name: &str) -> Result<(), String> {
        let (locale, encoding) = name.split_once('.').unwrap_or((name, "utf8"));
        let (language, country) = locale.split_once(['_', '-']).unwrap_or_default();
        let is_valid = (2..=3).contains(&language.len())
            && country.len() == 2
            && language.chars().chain(country.chars()).all(|c| c.is_ascii_alphabetic())
            && encoding.replace('-', "").eq_ignore_ascii_case("utf8");
        if !is_valid {
            return Err(format!("{:?} is not a UTF-8 locale such as de_DE", format!("{name:.80}")));
        }
        self.locales.insert(format!("{}_{}", language.to_ascii_lowercase(), country.to_ascii_uppercase()));
        self.check_count()
    }

    fn check_count(&self) -> Result<(), String> {
        match self.names.len() + self.locales.len() > PACKAGES_MAX {
            true => Err(format!("an app may list at most {PACKAGES_MAX} packages and locales")),
            false => Ok(()),
        }
    }

    /// The names of its packages.
    #[must_use]
    pub const fn names(&self) -> &BTreeSet<String> {
        &self.names
    }

    /// Its locales, as `de_DE`.
    #[must_use]
    pub const fn locales(&self) -> &BTreeSet<String> {
        &self.locales
    }

    /// The layer, unless it would be empty.
    #[must_use]
    pub fn into_layer(self) -> Option<Layer> {
        (!self.names.is_empty() || !self.locales.is_empty()).then_some(Layer::Packages(self))
    }
}

impl Layer {
    /// The layer of this name.
    #[must_use]
    pub fn parse(text: &str) -> Option<Layer> {
        let Some((base, items)) = text.split_once(':') else {
            let named = LayerName::parse(text).map(Layer::Named);
            let server = || PostgresServer::parse(text).map(Layer::Postgres);
            return named.or_else(server).or_else(|| Runtime::parse(text).map(Layer::Runtime));
        };
        let mut packages = Packages::on(LayerName::parse(base).filter(|base| !base.is_for_hosts())?);
        for item in items.split(':') {
            match item.strip_prefix('@') {
                Some(locale) => packages.add_locale(locale).ok()?,
                None => packages.add(item).ok()?,
            }
        }
        packages.into_layer()
    }

    /// The layer whose files it changes. A runtime or a server has a directory of its own, and fits on any.
    #[must_use]
    pub const fn on(&self) -> Option<LayerName> {
        match self {
            Layer::Named(name) => name.on(),
            Layer::Runtime(_) | Layer::Postgres(_) => None,
            Layer::Packages(packages) => Some(packages.base),
        }
    }

    /// A short name for directories and progress lines.
    #[must_use]
    pub fn label(&self) -> String {
        match self {
            Layer::Packages(_) => "packages".to_string(),
            other => other.to_string(),
        }
    }

    /// Names with commas between them, as in metadata.
    #[must_use]
    pub fn join<T: ToString>(layers: &[T]) -> String {
        layers.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
    }
}

impl fmt::Display for Layer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Layer::Named(name) => name.fmt(f),
            Layer::Runtime(runtime) => runtime.fmt(f),
            Layer::Postgres(server) => server.fmt(f),
            Layer::Packages(packages) => {
                packages.base.fmt(f)?;
                packages.names.iter().try_for_each(|name| write!(f, ":{name}"))?;
                packages.locales.iter().try_for_each(|locale| write!(f, ":@{locale}"))
            }
        }
    }
}

impl From<LayerName> for Layer {
    fn from(name: LayerName) -> Layer {
        Layer::Named(name)
    }
}

impl PartialEq<LayerName> for Layer {
    fn eq(&self, name: &LayerName) -> bool {
        matches!(self, Layer::Named(own) if own == name)
    }
}

impl From<Layer> for String {
    fn from(layer: Layer) -> String {
        layer.to_string()
    }
}

impl TryFrom<String> for Layer {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Layer, &'static str> {
        Layer::parse(&text).ok_or("not the name of a stack layer")
    }
}
