//! Checks and normalizes the settings of registries. No error repeats a password or a URL, which may contain one.

use api::controller::{RegistryRecord, RegistrySettings};
use types::{ApiError, Fault};

use crate::limits::{REGISTRIES_BYTES_MAX, REGISTRIES_MAX, REGISTRY_LOGIN_BYTES_MAX, REGISTRY_NAME_BYTES_MAX};
use crate::records::change::json;

/// `HOST[:PORT][/PATH]`, as image names spell it. The URLs in Docker's configuration are accepted too.
pub(crate) fn name(field: &str, text: &str) -> Result<String, ApiError> {
    let text = text.to_ascii_lowercase();
    let text = text.strip_prefix("https://").unwrap_or(&text).trim_end_matches('/');
    let (host, path) = text.split_at(text.find('/').unwrap_or(text.len()));
    let path = if matches!(path, "/v1" | "/v2") { "" } else { path };
    let host = if matches!(host, "index.docker.io" | "registry-1.docker.io") { "docker.io" } else { host };
    let has_only = |text: &str, others: &[u8]| text.bytes().all(|b| b.is_ascii_alphanumeric() || others.contains(&b));
    let (machine, port) = host.rsplit_once(':').filter(|_| !host.ends_with(']')).unwrap_or((host, "443"));
    let is_host = !machine.is_empty()
        && has_only(machine, if machine.starts_with('[') { b"[]:." } else { b".-" })
        && port.parse::<u16>().is_ok_and(|port| port > 0)
        && (host == "localhost" || host.contains(['.', ':']));
    let is_part = |part: &str| part.starts_with(|c: char| c.is_ascii_alphanumeric()) && has_only(part, b"._-");
    if !is_host || !path.split('/').skip(1).all(is_part) || text.len() > REGISTRY_NAME_BYTES_MAX {
        return Err(ApiError::invalid(field, "must be HOST[:PORT][/PATH], such as docker.io or ghcr.io/OWNER"));
    }
    Ok(format!("{host}{path}"))
}

/// The URL of a mirror. The default scheme is `https`.
pub(crate) fn mirror(url: &str) -> Result<String, ApiError> {
    let (scheme, rest) = url.strip_prefix("http://").map_or(("https", url), |rest| ("http", rest));
    Ok(format!("{scheme}://{}", name("url", rest)?))
}

/// Every user can read the URL, so it must have no login.
pub(crate) fn catalog(url: &str) -> Result<String, ApiError> {
    let rest = url.strip_prefix("https://").or(url.strip_prefix("http://")).unwrap_or_default();
    let has_host = rest.split(['/', '#', '?']).next().is_some_and(|host| !host.is_empty() && !host.contains('@'));
    let is_valid = has_host && url.len() <= 2_000 && url.bytes().all(|byte| byte.is_ascii_graphic());
    is_valid
        .then(|| url.to_owned())
        .ok_or_else(|| ApiError::invalid("the catalog", "must be an http or https URL without a login"))
}

pub(crate) fn settings(new: &RegistrySettings) -> Result<RegistrySettings, ApiError> {
    if let Some(login) = &new.login {
        let fits = |text: &str| (1..=REGISTRY_LOGIN_BYTES_MAX).contains(&text.len()) && !text.contains('\0');
        if !fits(&login.username) || login.username.contains(|c: char| c == ':' || c.is_control()) {
            return Err(ApiError::invalid("login.username", "must be a printable name without a colon"));
        }
        if !fits(&login.password.0) {
            let rule = format!("must have 1 to {REGISTRY_LOGIN_BYTES_MAX} bytes, and no NUL byte");
            return Err(ApiError::invalid("login.password", &rule));
        }
    }
    let ca = rpc::pem::normalize(new.ca.as_bytes());
    if !new.ca.is_empty() && rpc::pem::certificate_count(&ca) == 0 {
        return Err(ApiError::invalid("ca", "has no PEM certificate"));
    }
    if ca.contains("PRIVATE KEY") {
        return Err(ApiError::invalid("ca", "contains a private key: give only the certificate"));
    }
    Ok(RegistrySettings { ca, ..new.clone() })
}

pub(crate) fn size(record: &RegistryRecord) -> Result<(), ApiError> {
    if record.registries.len() <= REGISTRIES_MAX && json(record).len() <= REGISTRIES_BYTES_MAX {
        return Ok(());
    }
    let text = format!(
        "an app or the cluster can store {REGISTRIES_MAX} registries, with {} KiB of settings",
        REGISTRIES_BYTES_MAX >> 10
    );
    Err(Fault::OverLimit
        .error(text)
        .hint("`slipway registry logout` removes one; give a single CA instead of a bundle"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn registry_is_stored_as_image_names_spell_it() {
        for (text, stored) in [
            ("GHCR.io/Acme/", "ghcr.io/acme"),
            ("https://index.docker.io/v1/", "docker.io"),
            ("registry:5000", "registry:5000"),
            ("[fd00::1]:5000/a/b", "[fd00::1]:5000/a/b"),
            ("[fd00::1]", "[fd00::1]"),
        ] {
            assert_eq!(name("registry", text).unwrap(), stored);
        }
        for text in ["", "acme", "http://a.example", "me:secret@a.example", "a.example/../b", "a.example/b:1", "a:0"] {
            assert!(!name("registry", text).unwrap_err().message.contains("secret"), "{text}");
        }
        assert_eq!(mirror("a.example/hub").unwrap(), "https://a.example/hub");
        assert_eq!(mirror("http://192.0.2.1:5000/").unwrap(), "http://192.0.2.1:5000");
    }
}
