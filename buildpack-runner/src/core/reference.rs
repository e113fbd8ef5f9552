//! Buildpack references: the ways in which an app names a buildpack.

use super::pack::Pack;

/// A buildpack, as named in `BUILDPACK_URL` or a line of `.buildpacks`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reference {
    /// A first-party buildpack.
    FirstParty(Pack),
    /// A directory of the app's repository, relative to its top; empty for the top itself.
    InRepo(String),
    /// A git repository, and a branch, tag or commit of it.
    Git {
        /// The repository's URL.
        url: String,
        /// The branch, tag or commit; the default branch if absent.
        commit: Option<String>,
    },
    /// The URL of a tarball.
    Tarball(String),
}

/// An invalid buildpack reference.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReferenceError {
    /// The path is outside the repository.
    #[error("{0:?} is outside the repository")]
    Outside(String),
    /// The URL scheme is not supported.
    #[error("{0:?} is not an https, http, git or ssh URL")]
    Scheme(String),
    /// The text is not a URL, path or known name.
    #[error("{0:?} is not a URL, a directory like ./buildpack, or a built-in buildpack like python")]
    Unknown(String),
}

/// Parse a buildpack reference.
///
/// # Errors
/// If the text does not name a buildpack that could be fetched.
pub fn parse(text: &str) -> Result<Reference, ReferenceError> {
    let text = text.trim();
    if let Some(pack) = Pack::parse(text) {
        return Ok(Reference::FirstParty(pack));
    }
    let (base, commit) = match text.split_once('#') {
        Some((base, commit)) => (base, Some(commit.to_owned()).filter(|commit| !commit.is_empty())),
        None => (text, None),
    };
    // A word that starts with a dash would be an option to git.
    if base.is_empty() || base.starts_with('-') || commit.as_ref().is_some_and(|commit| commit.starts_with('-')) {
        return Err(ReferenceError::Unknown(text.to_owned()));
    }
    if let Some((scheme, _)) = base.split_once("://") {
        if !matches!(scheme, "https" | "http" | "git" | "ssh" | "git+ssh") {
            return Err(ReferenceError::Scheme(text.to_owned()));
        }
        let path = base.split('?').next().unwrap_or(base);
        if matches!(scheme, "https" | "http") && [".tgz", ".tar.gz", ".tar"].iter().any(|end| path.ends_with(end)) {
            return Ok(Reference::Tarball(base.to_owned()));
        }
        return Ok(Reference::Git { url: base.to_owned(), commit });
    }
    if base.contains('@') && base.contains(':') {
        return Ok(Reference::Git { url: base.to_owned(), commit });
    }
    // Short names of Heroku's registry.
    if let Some(("heroku" | "heroku-community", name)) = base.split_once('/') {
        return Ok(Reference::Git { url: format!("https://github.com/heroku/heroku-buildpack-{name}"), commit });
    }
    if base == "." || base.starts_with("./") || base.contains('/') {
        let parts: Vec<&str> = base.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
        if base.starts_with('/') || parts.contains(&"..") {
            return Err(ReferenceError::Outside(text.to_owned()));
        }
        return Ok(Reference::InRepo(parts.join("/")));
    }
    Err(ReferenceError::Unknown(text.to_owned()))
}

/// A buildpack reference for display, without the user name and password of a URL.
#[must_use]
pub fn shown(text: &str) -> String {
    let Some((scheme, rest)) = text.split_once("://") else { return text.to_owned() };
    let host = rest.find(['/', '?', '#']).unwrap_or(rest.len());
    let start = rest[..host].rfind('@').map_or(0, |at| at + 1);
    format!("{scheme}://{}", &rest[start..])
}
