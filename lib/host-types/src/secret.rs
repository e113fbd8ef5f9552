//! Secret values: recognizing encrypted ("sealed") values, and masking secrets in output.
//!
//! Environments and files are stored in widely readable rows: releases, formations and claims. Their values are
//! encrypted there, and only the host that starts a job decrypts them. `trust::Keyring` does the encryption.

use alloc::borrow::ToOwned;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use crate::Map;

mod public;

/// The first character of an encrypted value. Environment variables cannot contain NUL, so user input is never mistaken
/// for ciphertext, and the kernel refuses to start a program with a value that was not decrypted.
pub const SEAL: char = '\0';

/// The placeholder for a hidden value. In a new release, it keeps the previous value.
pub const HIDDEN: &str = "[hidden]";

/// Shorter values are not masked: they occur all over ordinary output, and are too short to be secure.
const MASKED_BYTES_MIN: usize = 6;

/// The maximum length of a name that replaces a masked value.
const NAME_BYTES_MAX: usize = 48;

/// Whether `text` is encrypted.
#[must_use]
pub fn is_sealed(text: &str) -> bool {
    text.starts_with(SEAL)
}

/// The id of the key that encrypted `text`.
#[must_use]
pub fn key_of(text: &str) -> Option<&str> {
    text.strip_prefix(SEAL)?.split_once('.').map(|(key, _)| key)
}

/// A copy of `env` with every value hidden.
#[must_use]
pub fn hide(env: &Map) -> Map {
    env.keys().map(|name| (name.clone(), HIDDEN.to_owned())).collect()
}

/// Replace the [`secrets`] of `env` in `text` with `[NAME]`, since error output often repeats a program's configuration.
#[must_use]
pub fn mask(text: &str, env: &Map) -> String {
    mask_all(text, &secrets(env))
}

/// A command line without the arguments that look like credentials.
#[must_use]
pub fn mask_credentials(command: &str) -> String {
    mask_all(command, &Map::from([("hidden".into(), public::credentials_in(command).join("\n"))]))
}

/// The variables that may be secrets. Of a command, only the credentials remain, one in each line.
///
/// A value counts as a secret unless it is known to be a setting, such as `NODE_ENV=production`.
#[must_use]
pub fn secrets(env: &Map) -> Map {
    let mut secrets = Map::new();
    for (name, value) in env {
        if public::is_command(name) {
            secrets.insert(name.clone(), public::credentials_in(value).join("\n"));
        } else if !public::is_setting(name, value) {
            secrets.insert(name.clone(), value.clone());
        }
    }
    secrets
}

/// Replace every value of `env` in `text` with `[NAME]`. Each line of a multi-line value is masked separately, as is the password of
/// a URL.
#[must_use]
pub fn mask_all(text: &str, env: &Map) -> String {
    let mut found: Vec<(&str, &str)> = Vec::new();
    for (name, value) in env {
        let lines = value.lines().map(str::trim).chain(password(value));
        found.extend(lines.filter(|part| part.len() >= MASKED_BYTES_MIN).map(|part| (part, name.as_str())));
    }
    // The longest first: one value may be a part of another.
    found.sort_by_key(|(part, name)| (core::cmp::Reverse(part.len()), *name));
    found.dedup_by_key(|(part, _)| *part);
    // Search only the original text: a name may contain a value, and would grow with each replacement.
    let mut places: BTreeMap<usize, (usize, &str)> = BTreeMap::new();
    for (part, name) in found {
        for (start, _) in text.match_indices(part) {
            let end = start + part.len();
            if places.range(..end).next_back().is_none_or(|(_, (before, _))| *before <= start) {
                places.insert(start, (end, name));
            }
        }
    }
    let (mut masked, mut done) = (String::new(), 0);
    for (start, (end, name)) in places {
        masked.extend([&text[done..start], "[", &name[..name.floor_char_boundary(NAME_BYTES_MAX)], "]"]);
        done = end;
    }
    masked + &text[done..]
}

/// The password of `scheme://user:password@host`.
#[must_use]
pub fn password(value: &str) -> Option<&str> {
    let (_, rest) = value.split_once("://")?;
    let (user, _) = rest.split(['/', '?', '#']).next()?.rsplit_once('@')?;
    user.split_once(':').map(|(_, password)| password)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn env(pairs: &[(&str, &str)]) -> Map {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn sealed_text_names_its_key_and_nothing_typed_is_one() {
        assert_eq!(key_of("\0a1b2c3d4.rest"), Some("a1b2c3d4"));
        for typed in ["", "a1b2c3d4.rest", "[hidden]", " \0a1b2c3d4.rest", "\\0a.b"] {
            assert!(!is_sealed(typed) && key_of(typed).is_none(), "{typed:?}");
        }
    }

    #[test]
    fn masked_text_has_no_value_and_no_part_that_tells_it() {
        let env = env(&[
            ("DATABASE_URL", "postgres://web:s3same-open@db.internal:5432/web?sslmode=off"),
            ("KEY", "-----BEGIN KEY-----\nMIIEvQIBADAN\n-----END KEY-----\n"),
            ("LONG", "open-s3same-open-now"),
            ("PORT_BASE", "8080"),
        ]);
        let said = "cannot log in as web with s3same-open at db.internal:8080\nkey MIIEvQIBADAN, open-s3same-open-now";
        let masked = mask(said, &env);
        assert_eq!(masked, "cannot log in as web with [DATABASE_URL] at db.internal:8080\nkey [KEY], [LONG]");
        let whole = mask(&alloc::format!("<{}>", env["DATABASE_URL"]), &env);
        assert_eq!(whole, "<[DATABASE_URL]>");
    }

    #[test]
    fn url_without_a_password_is_masked_as_a_whole_only() {
        assert_eq!(password("https://example.org/a:b@c"), None);
        assert_eq!(password("redis://:only@cache"), Some("only"));
        assert_eq!(mask("GET https://example.org/a/x", &env(&[("HOOK", "https://example.org/a/")])), "GET [HOOK]x");
    }

    #[test]
    fn settings_are_not_masked() {
        for (name, value) in [
            ("SLIPWAY_START_COMMAND", "notesserver"),
            ("SLIPWAY_START_COMMAND", "gunicorn auth_service.wsgi:app --bind 0.0.0.0:$PORT --keep-alive 100000"),
            ("SLIPWAY_BUILD_COMMAND", "NPM_TOKEN=$REGISTRY_TOKEN npm run build"),
            ("SLIPWAY_PACKAGES", "ffmpeg,libmagic1t64"),
            ("BUILDPACK_URL", "nodejs python"),
            ("PYTHON_VERSION", "3.12.10"),
            ("NODE_ENV", "production"),
            ("FLAVOUR", "staging"),
            ("DJANGO_SETTINGS_MODULE", "blog.settings"),
            ("ALLOWED_HOSTS", "shop.example.com, .example.org"),
            ("PGHOST", "leader.db.internal"),
            ("TZ", "Europe/Berlin"),
            ("UPLOAD_DIR", "/data/uploads"),
            ("APP_NAME", "Monkey Shop"),
            ("APP_URL", "https://shop.example.com/"),
        ] {
            assert_eq!(mask(value, &env(&[(name, value)])), value, "{name}");
        }
    }

    #[test]
    fn value_that_may_be_a_secret_is_masked_under_any_name() {
        for (name, value) in [
            ("POSTGRES_PASSWORD", "postgres"),
            ("DB_PASS", "production"),
            ("APIKEY_NAME", "swordfish"),
            ("UNKNOWN", "swordfish"),
            ("ADMIN_PATH", "/backstage"),
            ("DOT_ENV", "A=swordfish"),
            ("DB_HOST", "ann:swordfish@db"),
            ("BUCKET_NAME", "f47ac10b58cc4372a5670e02"),
            ("RPC_URL", "https://f47ac10b58cc4372a5670e02.example.com"),
            ("HOOK_URL", "https://example.com/swordfish"),
            ("BUILDPACK_URL", "https://swordfish@example.com/pack.git"),
            ("SLIPWAY_GIT_LOGINS", "ann:swordfish@example.com"),
            ("SLIPWAY_BUILD_ARG_LICENSE", "swordfish"),
            ("/run/secrets/db_name", "swordfish"),
        ] {
            assert_eq!(mask(value, &env(&[(name, value)])), alloc::format!("[{name}]"));
        }
    }

    #[test]
    fn only_the_credentials_of_a_command_are_masked() {
        for command in [
            "NPM_TOKEN=swordfish npm ci",
            "serve --api-key='swordfish' --port 8080",
            "serve --password swordfish",
            "serve --db=postgres://web:swordfish@db/app",
            "curl -H 'Authorization: Bearer swordfish' example.com",
            "curl -u ann:swordfish example.com",
            "curl 'https://example.com/?a=1&token=swordfish'",
            "git clone https://swordfish@example.com/a.git",
            "mysql -pswordfish app",
            "redis-cli -a swordfish ping",
            "DB_PW=swordfish serve -p 808080",
        ] {
            let masked = mask(command, &env(&[("SLIPWAY_BUILD_COMMAND", command)]));
            assert_eq!(masked, command.replace("swordfish", "[SLIPWAY_BUILD_COMMAND]"));
        }
        for form in ["serve --password '@' && log", "serve --token=\"@\"; log", "KEY='@' serve", "curl -u 'ann:@' host"]
        {
            for password in ["Xy7&kLm9pQ", "a b;c?d e", "correct horse battery"] {
                let command = form.replace('@', password);
                assert_eq!(mask_credentials(&command), form.replace('@', "[hidden]"));
            }
        }
        let command = "serve f47ac10b58cc4372a5670e02";
        assert_eq!(mask(command, &env(&[("SLIPWAY_START_COMMAND", command)])), "serve [SLIPWAY_START_COMMAND]");
    }

    #[test]
    fn names_are_not_masked_again() {
        let env = [("secret_secret", "a value"), ("B", "secret")].map(|(name, value)| (name.into(), value.into()));
        assert_eq!(mask("a value, a secret", &env.into()), "[secret_secret], a [B]");
    }
}
