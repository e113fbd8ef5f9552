//! The target of a redirect.

use crate::Uri;

/// The URL that a `Location` header means in the response to `base`.
#[must_use]
pub fn redirect_target(base: &str, location: &str) -> Option<String> {
    let base: Uri = base.parse().ok()?;
    let scheme = base.scheme_str()?;
    let origin = format!("{scheme}://{}", base.authority()?);
    Some(match location {
        _ if location.starts_with("http://") || location.starts_with("https://") => location.to_owned(),
        _ if location.starts_with("//") => format!("{scheme}:{location}"),
        _ if location.starts_with('/') => origin + location,
        _ => format!("{origin}{}/{location}", base.path().rsplit_once('/')?.0),
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn location_is_relative_to_the_request() {
        for (location, expected) in
            [("/c", "https://h:1/c"), ("c?d", "https://h:1/a/c?d"), ("//o/c", "https://o/c"), ("http://o", "http://o")]
        {
            assert_eq!(super::redirect_target("https://h:1/a/b?x", location).unwrap(), expected);
        }
    }
}
