//! The address of a git repository that a build fetches.

use alloc::format;
use alloc::string::String;

use crate::ApiError;

/// The longest URL, with its credentials.
const BYTES_MAX: usize = 2_000;

/// A URL with an optional `#NAME` for a branch, tag or commit. Neither part can be taken for an option of git.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct GitUrl<'a> {
    /// The URL, with any credentials.
    pub url: &'a str,
    /// The branch, tag or commit; the default branch if absent.
    pub reference: Option<&'a str>,
}

impl<'a> GitUrl<'a> {
    /// Parse `URL[#NAME]`.
    ///
    /// # Errors
    /// If a job could not fetch it. The message does not quote the text, which may have a password.
    pub fn parse(text: &'a str) -> Result<GitUrl<'a>, ApiError> {
        let invalid = |rule| Err(ApiError::invalid("git_url", rule));
        let (url, reference) = text.split_once('#').unwrap_or((text, ""));
        let Some(("https" | "http" | "git", rest)) = url.split_once("://") else {
            let error = ApiError::invalid("git_url", "must start with https://, http:// or git://");
            return Err(error.hint("for a private repository, use https://USER:TOKEN@HOST/PATH"));
        };
        if text.len() > BYTES_MAX || text.contains(|c: char| c.is_whitespace() || c.is_control()) {
            return invalid("must have at most 2,000 bytes, and no spaces");
        }
        if rest.starts_with(['/', '-']) || rest.is_empty() {
            return invalid("has no host");
        }
        // Otherwise the shown URL could have a part of the password, or name another host than the one that is fetched.
        let authority = rest.split(['/', '?']).next().unwrap_or_default();
        if rest[authority.len()..].contains('@') || reference.contains('@') {
            let error = ApiError::invalid("git_url", "has an @ after its host");
            return Err(error.hint("percent-encode it, and any /, ? or # in a password: %40, %2F, %3F, %23"));
        }
        if reference.starts_with(['-', '+']) || reference.contains(':') {
            return invalid("must end with #BRANCH, #TAG or #COMMIT, if it has a #");
        }
        Ok(GitUrl { url, reference: Some(reference).filter(|name| !name.is_empty()) })
    }
}

/// The address without credentials and query.
impl core::fmt::Display for GitUrl<'_> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        let (scheme, rest) = self.url.split_once("://").unwrap_or_default();
        let rest = rest.rsplit('@').next().and_then(|rest| rest.split('?').next()).unwrap_or_default();
        let reference = self.reference.map_or_else(String::new, |name| format!("#{name}"));
        write!(f, "{scheme}://{rest}{reference}")
    }
}

impl core::fmt::Debug for GitUrl<'_> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        core::fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString as _;

    use super::*;

    #[test]
    fn url_is_shown_without_credentials() {
        let url = GitUrl::parse("https://ann:p@ss%2Fword@example.com/a/b.git?token=x#release/1").unwrap();
        assert_eq!(url.to_string(), "https://example.com/a/b.git#release/1");
        assert_eq!(GitUrl::parse("git://example.com/b#").unwrap().reference, None);
    }

    #[test]
    fn url_that_would_be_shown_wrongly_is_refused() {
        for text in ["https://ann:pa#ss@a/r", "https://ann:pa/ss@a/r", "https://ann:p?s@a/r", "https://a/x@b/r"] {
            assert!(GitUrl::parse(text).unwrap_err().message.contains("has an @"), "{text}");
        }
    }

    #[test]
    fn options_and_local_paths_are_refused() {
        let urls = ["", "-u", "file:///etc", "ext::sh", "git@a:b", "http://", "git://-x/a", "http://a/b c"];
        for text in urls.into_iter().chain(["http://a#--upload-pack=x", "http://a#a:b", "http://a\n"]) {
            assert!(GitUrl::parse(text).is_err(), "{text}");
        }
    }
}
