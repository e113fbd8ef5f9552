//! Image references: `nginx`, `quay.io/a/b:1.2`, `localhost:5000/web@sha256:...`.

use std::fmt;

use host_types::Digest;

/// The default registry.
pub const HUB: &str = "docker.io";
/// The default tag.
const TAG_USUAL: &str = "latest";
/// The default namespace on [`HUB`].
const LIBRARY: &str = "library/";

/// Longest repository, and longest tag.
const REPOSITORY_BYTES_MAX: usize = 255;
const TAG_BYTES_MAX: usize = 128;

/// An image reference: a registry, a repository, and a tag, a digest or both.
#[derive(Clone, Debug)]
pub struct Reference {
    registry: String,
    repository: String,
    tag: Option<String>,
    digest: Option<Digest>,
    /// Whether the text named its registry. `nginx` and `docker.io/nginx` are equal, but only the first can look local.
    is_qualified: bool,
}

impl PartialEq for Reference {
    fn eq(&self, other: &Reference) -> bool {
        self.is_in_repository_of(other) && (&self.tag, &self.digest) == (&other.tag, &other.digest)
    }
}

impl Eq for Reference {}

/// An invalid image reference.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not an image reference: {rule}")]
pub struct ReferenceError {
    /// The text.
    pub text: String,
    /// The violated rule.
    pub rule: &'static str,
}

impl Reference {
    /// Parse a reference. The defaults are Docker Hub, its `library` namespace, and `latest`.
    ///
    /// # Errors
    /// If the text is malformed.
    pub fn parse(text: &str) -> Result<Reference, ReferenceError> {
        let refuse = |rule| ReferenceError { text: text.chars().take(REPOSITORY_BYTES_MAX).collect(), rule };
        let (name, digest) =
            match text.split_once('@') {
                Some((name, digest)) => {
                    let digest = digest.strip_prefix("sha256:").and_then(|hex| Digest::parse(hex).ok());
                    (
                        name,
                        Some(digest.ok_or_else(|| {
                            refuse("@ must be followed by sha256: and 64 lower-case hexadecimal digits")
                        })?),
                    )
                }
                None => (text, None),
            };
        let (registry, rest) = match name.split_once('/') {
            Some((first, rest)) if is_host(first) => (first, rest),
            _ => (HUB, name),
        };
        let is_qualified = rest.len() < name.len();
        let (repository, tag) = match rest.split_once(':') {
            Some((repository, tag)) => (repository, Some(tag)),
            None => (rest, None),
        };
        if !valid_host(registry) {
            return Err(refuse("a registry is HOST or HOST:PORT"));
        }
        if !valid_repository(repository) {
            return Err(refuse("a repository has lower-case letters, digits and single separators (. _ - /)"));
        }
        if tag.is_some_and(|tag| !valid_tag(tag)) {
            return Err(refuse("a tag has letters, digits, _ . and -, at most 128 of them"));
        }
        let registry = if registry == "index.docker.io" { HUB } else { registry };
        let lone = registry == HUB && !repository.contains('/');
        let tag = tag.map(str::to_owned).or_else(|| digest.is_none().then(|| TAG_USUAL.to_owned()));
        let repository = if lone { format!("{LIBRARY}{repository}") } else { repository.to_owned() };
        Ok(Reference { registry: registry.to_owned(), repository, tag, digest, is_qualified })
    }

    /// The registry, as `HOST` or `HOST:PORT`.
    #[must_use]
    pub fn registry(&self) -> &str {
        &self.registry
    }

    /// The repository in it.
    #[must_use]
    pub fn repository(&self) -> &str {
        &self.repository
    }

    /// The tag. Always present if the reference has no digest.
    #[must_use]
    pub fn tag(&self) -> Option<&str> {
        self.tag.as_deref()
    }

    /// The digest, if any. It takes precedence over the tag.
    #[must_use]
    pub fn digest(&self) -> Option<&Digest> {
        self.digest.as_ref()
    }

    /// `HOST[:PORT]/REPOSITORY`.
    #[must_use]
    pub fn location(&self) -> String {
        format!("{}/{}", self.registry, self.repository)
    }

    /// The text with its registry, also if that is Docker Hub.
    #[must_use]
    pub fn qualified(&self) -> String {
        let tag = self.tag.as_ref().map(|tag| format!(":{tag}"));
        let digest = self.digest.as_ref().map(|digest| format!("@sha256:{digest}"));
        self.location() + &tag.unwrap_or_default() + &digest.unwrap_or_default()
    }

    /// The same image on a mirror, which is given as `HOST[:PORT][/PATH]`.
    ///
    /// # Errors
    /// If the mirror is malformed.
    pub fn at_mirror(&self, mirror: &str) -> Result<Reference, ReferenceError> {
        Reference::parse(&self.qualified().replacen(&self.registry, mirror, 1))
    }

    /// Whether the registry is on the machine that resolves the name.
    #[must_use]
    pub fn is_loopback(&self) -> bool {
        outbound::is_loopback(&self.registry)
    }

    pub(crate) fn is_qualified(&self) -> bool {
        self.is_qualified
    }

    pub(crate) fn is_in_repository_of(&self, other: &Reference) -> bool {
        (&self.registry, &self.repository) == (&other.registry, &other.repository)
    }

    /// The name within Docker Hub's `library` namespace.
    pub(crate) fn library_name(&self) -> Option<&str> {
        self.repository.strip_prefix(LIBRARY).filter(|_| self.registry == HUB)
    }
}

impl fmt::Display for Reference {
    /// The short form: without Docker Hub and `library`, always with the tag.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.registry == HUB {
            true => f.write_str(self.repository.strip_prefix(LIBRARY).unwrap_or(&self.repository))?,
            false => write!(f, "{}/{}", self.registry, self.repository)?,
        }
        if let Some(tag) = &self.tag {
            write!(f, ":{tag}")?;
        }
        match &self.digest {
            Some(digest) => write!(f, "@sha256:{digest}"),
            None => Ok(()),
        }
    }
}

impl std::str::FromStr for Reference {
    type Err = ReferenceError;
    fn from_str(text: &str) -> Result<Reference, ReferenceError> {
        Reference::parse(text)
    }
}

/// The first part of a name is a host if no repository could look so.
fn is_host(first: &str) -> bool {
    first == "localhost" || first.contains(['.', ':', '[']) || first.bytes().any(|b| b.is_ascii_uppercase())
}

fn valid_host(host: &str) -> bool {
    let (name, port) = match host.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((address, "")) => (address.parse::<std::net::Ipv6Addr>().is_ok(), None),
        Some((address, port)) => (address.parse::<std::net::Ipv6Addr>().is_ok(), Some(port.strip_prefix(':'))),
        None => {
            let (name, port) = host.split_once(':').map_or((host, None), |(name, port)| (name, Some(Some(port))));
            let label = |label: &str| {
                !label.is_empty()
                    && label.len() <= 63
                    && label.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-')
                    && !label.starts_with('-')
                    && !label.ends_with('-')
            };
            (name.len() <= 253 && name.split('.').all(label), port)
        }
    };
    let number =
        |port: &str| port.bytes().all(|b| b.is_ascii_digit()) && port.parse::<u16>().is_ok_and(|port| port > 0);
    name && port.is_none_or(|port| port.is_some_and(number))
}

fn valid_repository(text: &str) -> bool {
    text.len() <= REPOSITORY_BYTES_MAX && text.split('/').all(valid_part)
}

/// Letters and digits, with one of `.`, `_`, `__` or any number of `-` between them.
fn valid_part(part: &str) -> bool {
    let plain = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit();
    let ends = part.bytes().next().is_some_and(plain) && part.bytes().next_back().is_some_and(plain);
    let separators = part.split(|c: char| c.is_ascii_lowercase() || c.is_ascii_digit());
    ends && separators.into_iter().all(|one| matches!(one, "" | "." | "_" | "__") || one.bytes().all(|b| b == b'-'))
}

fn valid_tag(tag: &str) -> bool {
    let word = |b: u8| b.is_ascii_alphanumeric() || b == b'_';
    tag.len() <= TAG_BYTES_MAX
        && tag.bytes().next().is_some_and(word)
        && tag.bytes().all(|b| word(b) || b == b'.' || b == b'-')
}

#[cfg(test)]
mod tests;
