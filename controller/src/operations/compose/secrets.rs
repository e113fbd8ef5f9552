//! Stores a project's secrets as config variables of its own app.

use appspec::next_release;
use controller_core::compose::Secrets;
use data_encoding::BASE64;
use types::app::App;
use types::compose::{META_REPLACED, SecretFormat};
use types::{ApiError, ReleaseId};

use crate::changes::releases::new::{self, Draft};
use crate::records::change::Caller;
use crate::records::change::{json, now_text};
use crate::records::state::Controller;
use crate::records::{self, apps};

/// A random value.
pub(crate) fn generate(format: SecretFormat, length: u32) -> String {
    let random = || {
        let mut byte = [0];
        os::entropy::fill(&mut byte);
        byte[0]
    };
    let bytes = std::iter::repeat_with(random);
    let alphabet: &[u8] = match format {
        SecretFormat::Base64 => return BASE64.encode(&Vec::from_iter(bytes.take(length as usize))),
        SecretFormat::Hex => b"0123456789abcdef",
        SecretFormat::Letters => b"abcdefghijklmnopqrstuvwxyz",
        SecretFormat::Alphanumeric => b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789",
    };
    // Bytes beyond the alphabet are dropped, so that all characters are equally likely.
    bytes
        .filter_map(|byte| alphabet.get(usize::from(byte % 64)).copied().map(char::from))
        .take(length as usize)
        .collect()
}

/// Give the app its next release. It has no code, so that needs no deployment. A generated variable that exists keeps its value.
pub(super) fn store(controller: &Controller, caller: &Caller, home: &App, secrets: &Secrets) -> Result<(), ApiError> {
    let id = ReleaseId::parse(&os::entropy::uuid()).expect("a UUID is an id");
    let stored = controller.writer.commit(caller, || {
        let app = controller.app(home.id.as_str())?.value;
        let current = app.release.as_ref().map(|id| controller.release(id.as_str())).transpose()?;
        let current = current.map(|row| records::releases::without_secrets(&row.value));
        let commit = secrets.meta.as_ref().and_then(|meta| meta.get(next_release::META_COMMIT));
        let description = match commit {
            _ if secrets.meta.as_ref().is_some_and(|meta| meta.contains_key(META_REPLACED)) => {
                "deploy local files".into()
            }
            Some(commit) => format!("deploy {commit:.7}"),
            None => "secrets of the project".to_owned(),
        };
        let mut next = next_release::copy(&app, current.as_ref(), &description);
        next.env.extend(secrets.values.clone());
        next.env.retain(|name, _| !secrets.removed.contains(name));
        for (name, (format, length)) in &secrets.generated {
            next.env.entry(name.clone()).or_insert_with(|| generate(*format, *length));
        }
        next.meta = secrets.meta.clone().unwrap_or(next.meta);
        let Draft { app, change, .. } = new::draft(controller, caller, &next, &id)?;
        let app = App { release: Some(id.clone()), updated_at: Some(now_text()), ..app };
        Ok((change.with(|txn| apps::put(txn, &app)).tell(Some(&app.id), "app", app.id.as_str(), json(&app)), ()))
    });
    stored.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_values_have_their_form() {
        let hex = generate(SecretFormat::Hex, 500);
        assert!(hex.len() == 500 && "0123456789abcdef".chars().all(|digit| hex.contains(digit)), "{hex}");
        assert!(generate(SecretFormat::Letters, 16).bytes().all(|byte| byte.is_ascii_lowercase()));
        assert_eq!(BASE64.decode(generate(SecretFormat::Base64, 32).as_bytes()).unwrap().len(), 32);
        assert_ne!(generate(SecretFormat::Alphanumeric, 32), generate(SecretFormat::Alphanumeric, 32));
    }
}
