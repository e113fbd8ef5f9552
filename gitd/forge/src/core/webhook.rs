//! Verifies that a webhook's delivery was made with the connection's secret.

use data_encoding::HEXLOWER_PERMISSIVE;
use ring::digest::{SHA256, digest};
use ring::hmac;
use types::{ApiError, Fault};

/// The size of a delivery. GitHub sends at most 25 MB.
pub const BODY_BYTES_MAX: u64 = 25 << 20;

/// The headers with an HMAC-SHA256 of the body in hexadecimal, and the prefix of their values.
const SIGNATURES: [(&str, &str); 3] =
    [("x-hub-signature-256", "sha256="), ("x-gitea-signature", ""), ("x-forgejo-signature", "")];

/// The header in which GitLab sends the secret itself.
const TOKEN: &str = "x-gitlab-token";

/// Checks one delivery, whose body it does not keep.
#[derive(Debug)]
pub struct Verifier {
    /// The computed and the claimed signature, unless the secret itself was sent.
    signature: Option<(hmac::Context, Vec<u8>)>,
    bytes: u64,
}

fn wrong(message: &str) -> ApiError {
    Fault::Forbidden.error(message).hint("`slipway repo --secret` shows the secret for the forge's webhook")
}

fn check_size(bytes: u64) -> Result<(), ApiError> {
    match bytes > BODY_BYTES_MAX {
        true => Err(Fault::TooLarge.error("the delivery is larger than 25 MiB").hint("the next poll finds the change")),
        false => Ok(()),
    }
}

/// Compares digests, so that the time taken reveals nothing about the secret.
fn is_equal(one: &[u8], other: &[u8]) -> bool {
    digest(&SHA256, one).as_ref() == digest(&SHA256, other).as_ref()
}

impl Verifier {
    /// Checks the headers, which `header` looks up by their names in lower case.
    ///
    /// # Errors
    /// If they suffice to refuse the delivery.
    pub fn new<'a>(secret: &str, header: impl Fn(&str) -> Option<&'a str>) -> Result<Verifier, ApiError> {
        check_size(header("content-length").and_then(|length| length.parse().ok()).unwrap_or(0))?;
        if let Some(token) = header(TOKEN) {
            let is_right = is_equal(token.as_bytes(), secret.as_bytes());
            return if is_right {
                Ok(Verifier { signature: None, bytes: 0 })
            } else {
                Err(wrong("the delivery has a wrong token"))
            };
        }
        let claimed = SIGNATURES.iter().find_map(|(name, prefix)| header(name)?.strip_prefix(prefix));
        let claimed =
            claimed.and_then(|hex| HEXLOWER_PERMISSIVE.decode(hex.as_bytes()).ok()).filter(|bytes| bytes.len() == 32);
        let claimed = claimed.ok_or_else(|| wrong("the delivery is not signed"))?;
        let context = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()));
        Ok(Verifier { signature: Some((context, claimed)), bytes: 0 })
    }

    /// Takes the next piece of the body.
    ///
    /// # Errors
    /// As soon as the body is too large.
    pub fn update(&mut self, piece: &[u8]) -> Result<(), ApiError> {
        self.signature.iter_mut().for_each(|(context, _)| context.update(piece));
        self.bytes += piece.len() as u64;
        check_size(self.bytes)
    }

    /// Ends the body.
    ///
    /// # Errors
    /// If the signature is wrong.
    pub fn finish(self) -> Result<(), ApiError> {
        match self.signature.is_none_or(|(context, claimed)| is_equal(context.sign().as_ref(), &claimed)) {
            true => Ok(()),
            false => Err(wrong("the delivery has a wrong signature")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The test values in GitHub's documentation.
    const SECRET: &str = "It's a Secret to Everybody";
    const BODY: &[u8] = b"Hello, World!";
    const SIGNATURE: &str = "757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17";

    fn verify(headers: &[(&str, &str)], body: &[u8]) -> Result<(), Fault> {
        let run = || {
            let mut verifier = Verifier::new(SECRET, |name| Some(headers.iter().find(|(one, _)| *one == name)?.1))?;
            body.chunks(5).try_for_each(|piece| verifier.update(piece))?;
            verifier.finish()
        };
        run().map_err(|error| error.fault())
    }

    #[test]
    fn accepts_the_proof_of_each_forge() {
        for (name, prefix) in SIGNATURES {
            let value = format!("{prefix}{SIGNATURE}");
            assert_eq!(verify(&[(name, &value)], BODY), Ok(()));
            assert_eq!(verify(&[(name, &value)], b"Hello, World?"), Err(Fault::Forbidden));
            assert_eq!(verify(&[(name, prefix)], BODY), Err(Fault::Forbidden));
        }
        assert_eq!(verify(&[(TOKEN, SECRET)], BODY), Ok(()));
        assert_eq!(verify(&[(TOKEN, "")], BODY), Err(Fault::Forbidden));
        assert_eq!(verify(&[], BODY), Err(Fault::Forbidden));
    }

    #[test]
    fn refuses_a_large_body_with_or_without_its_length() {
        let length = (BODY_BYTES_MAX + 1).to_string();
        assert_eq!(verify(&[(TOKEN, SECRET), ("content-length", &length)], b""), Err(Fault::TooLarge));
        let mut verifier = Verifier::new(SECRET, |name| (name == TOKEN).then_some(SECRET)).unwrap();
        (0..25).for_each(|_| verifier.update(&vec![0; 1 << 20]).unwrap());
        assert_eq!(verifier.update(b"x").unwrap_err().fault(), Fault::TooLarge);
    }

    #[test]
    fn fuzz_changed_signature_is_refused() {
        testkit::sweep("fuzz_changed_signature_is_refused", |seed| {
            let mut rng = stdx::Rng::new(seed);
            let mut text: Vec<char> = SIGNATURE.chars().collect();
            text[rng.index(SIGNATURE.len())] = ['0', 'f', 'g', ' ', 'é', '='][rng.index(6)];
            text.truncate(text.len() - rng.index(3));
            let text = String::from_iter(text);
            assert_eq!(verify(&[("x-gitea-signature", &text)], BODY).is_ok(), text == SIGNATURE);
        });
    }
}
