//! Finds the secret of a token or a session in a request.

use data_encoding::BASE64;
use rpc_server::serve::Call;
use types::KeyId;

use crate::records::sessions;

/// The prefix of every token, by which people and secret scanners recognize it.
pub(super) const MARK: &str = "slipway_";

pub(super) fn secret_of(call: &Call) -> Option<String> {
    // Flynn's gRPC clients have a header of their own.
    call.header("authorization").and_then(password).or_else(|| call.header("auth-key").map(str::to_owned))
}

/// The credential of a call that has been admitted.
pub(super) enum Credential {
    Token(KeyId),
    Session(KeyId),
    /// The caller is on the internal socket.
    None,
}

impl Credential {
    pub(super) fn of(call: &Call) -> Credential {
        let secret = secret_of(call).unwrap_or_default();
        let id = |mark| KeyId::parse(secret.strip_prefix(mark)?.split_once('_')?.0).ok();
        let session = id(sessions::MARK).map(Credential::Session);
        session.or_else(|| id(MARK).map(Credential::Token)).unwrap_or(Credential::None)
    }
}

/// The secret in an `Authorization` header: a basic password with any user name, or a bearer token.
fn password(header: &str) -> Option<String> {
    let (scheme, rest) = header.split_once(' ')?;
    if scheme.eq_ignore_ascii_case("bearer") {
        return Some(rest.trim().to_owned());
    }
    let decoded = BASE64.decode(rest.trim().as_bytes()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    Some(String::from_utf8(decoded).ok()?.split_once(':')?.1.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn password_is_found_in_every_form_that_clients_use() {
        let basic = |text: &str| format!("Basic {}", BASE64.encode(text.as_bytes()));
        for header in [basic(":s"), basic("anna:s"), basic("Bearer:s"), "Bearer s".to_owned(), "bearer  s".to_owned()] {
            assert_eq!(password(&header).as_deref(), Some("s"), "{header}");
        }
        for wrong in ["", "Basic", "Basic !", "Digest s", &basic("no colon")] {
            assert_eq!(password(wrong), None, "{wrong}");
        }
    }
}
