//! Recognizes the config variables that are no secrets. Masking them would garble output: `production` is a word of many messages.
//!
//! Both the name and the value must look harmless. In doubt, a value is a secret.

use alloc::vec::Vec;

use crate::stack::{BUILD_ARG_PREFIX, BUILD_COMMAND, GIT_LOGINS, START_COMMAND, is_build_setting};

/// Parts of the names of credentials, in lower case.
const SECRET_PARTS: &str = "auth cert cookie cred dsn key licen pass pepper private pwd salt secret seed sign token";

/// Values that no one chooses as a secret under a harmless name.
const COMMON_VALUES: &str = "0.0.0.0 127.0.0.1 c.utf-8 console database default development disabled enabled en_us.utf-8 localhost \
    mariadb memory postgres postgresql preview production public sqlite sqlite3 staging stderr stdout testing verbose warning";

/// Names of settings, besides those of builds.
const SETTINGS: &str = "BUILDPACK_URL BUNDLE_PATH BUNDLE_WITHOUT CLASSPATH COMPOSE_FILE COMPOSE_PROFILES FLASK_APP GOEXPERIMENT \
    GO_INSTALL_PACKAGE_SPEC GRADLE_TASK HOME LANGUAGE LC_ALL LD_LIBRARY_PATH MAVEN_CUSTOM_GOALS NODE_PATH PATH PGDATABASE PGHOST \
    PGSSLMODE PYTHONPATH SPRING_PROFILES_ACTIVE";

/// The last words of the names of settings.
const SETTING_WORDS: &str = "ADAPTER BACKEND BUCKET CHANNEL DATABASE DB DIR DIRECTORY DOMAIN DOMAINS DRIVER ENGINE ENV ENVIRONMENT \
    FORMAT HOST HOSTNAME HOSTS LANG LEVEL LIMIT LOCALE MODE MODULE MS NAME PORT REGION ROOT SECONDS SIZE TIMEOUT TIMEZONE TTL TZ \
    VERSION ZONE";

/// A word of letters and digits that is this long is taken for a token.
const TOKEN_BYTES_MIN: usize = 16;

fn is_listed(list: &str, word: &str) -> bool {
    list.split_ascii_whitespace().any(|listed| listed == word)
}

fn is_name_of_secret(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    SECRET_PARTS.split(' ').any(|part| name.contains(part))
}

fn tokens(text: &str) -> impl Iterator<Item = &str> {
    text.split(|character: char| !character.is_ascii_alphanumeric())
        .filter(|word| word.len() >= TOKEN_BYTES_MIN && word.bytes().any(|byte| byte.is_ascii_digit()))
}

/// Whether a value has only words, numbers, paths and host names.
fn is_plain(value: &str) -> bool {
    value.chars().all(|character| character.is_alphanumeric() || " ,./:_+*-".contains(character))
        && !value.contains("://")
        && tokens(value).next().is_none()
}

/// Whether a value is an HTTP URL without a login, a path and a query.
fn is_origin(value: &str) -> bool {
    let Some(rest) = value.strip_prefix("https://").or_else(|| value.strip_prefix("http://")) else { return false };
    let host = rest.trim_end_matches('/');
    is_plain(host) && !host.contains('/')
}

/// Whether a variable is a setting whose value may be shown.
pub(super) fn is_setting(name: &str, value: &str) -> bool {
    // The name of a secret file is its path.
    if is_name_of_secret(name) || name.contains('/') || name == GIT_LOGINS {
        return false;
    }
    if is_listed(COMMON_VALUES, &value.to_ascii_lowercase()) || is_origin(value) {
        return true;
    }
    let last_word = name.rsplit('_').next().unwrap_or(name);
    let is_of_build = is_build_setting(name) && !name.starts_with(BUILD_ARG_PREFIX);
    (is_of_build || is_listed(SETTINGS, name) || is_listed(SETTING_WORDS, last_word)) && is_plain(value)
}

/// Whether a variable holds a command line, which a build prints.
pub(super) fn is_command(name: &str) -> bool {
    name == START_COMMAND || name == BUILD_COMMAND
}

/// The parts of a command line that look like credentials. A reference to another variable is none.
pub(super) fn credentials_in(command: &str) -> Vec<&str> {
    let mut found = Vec::from_iter(tokens(command));
    let mut previous = "";
    let words = command.split(|character: char| character.is_whitespace() || "'\"&?;".contains(character));
    for word in words.filter(|word| !word.is_empty()) {
        let is_label = previous.starts_with('-') && !previous.contains('=') || previous.ends_with(['=', ':']);
        let is_scheme = |word: &str| word == "Bearer" || word == "Basic";
        if is_scheme(previous) || (is_label && is_name_of_secret(previous) && !is_scheme(word)) {
            found.push(word);
        } else if let Some((name, value)) = word.split_once('=')
            && is_name_of_secret(name)
        {
            found.push(value);
        } else if previous == "-u" || previous == "--user" {
            found.extend(word.split_once(':').map(|(_, password)| password));
        } else if let Some((_, after_scheme)) = word.split_once("://")
            && let Some((login, _)) = after_scheme.rsplit_once('@')
        {
            found.push(login.split_once(':').map_or(login, |(_, password)| password));
        }
        previous = word;
    }
    found.extend(secret_arguments(command));
    found.retain(|part| !part.starts_with('$') && !is_mask(part));
    found
}

/// Whether a value has been replaced by its name already.
fn is_mask(part: &str) -> bool {
    let name = part.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    name.is_some_and(|name| name.chars().all(|character| character.is_ascii_uppercase() || character == '_'))
}

/// The values of the options and variables that take a password, with any punctuation and spaces within their quotes.
fn secret_arguments(command: &str) -> Vec<&str> {
    let is_label = |name: &str| {
        let name = name.to_ascii_lowercase();
        is_name_of_secret(&name) || name.rsplit(['_', '-']).next() == Some("pw")
    };
    let runs = |programs: &[&str]| programs.iter().any(|program| command.contains(program));
    let (mut found, mut previous) = (Vec::new(), "");
    for word in shell_words(command) {
        let is_option = previous.starts_with('-') && !previous.contains('=');
        if (is_option && is_label(previous)) || (previous == "-a" && runs(&["redis-", "valkey-"])) {
            found.push(word);
        } else if previous == "-u" || previous == "--user" {
            found.extend(word.split_once(':').map(|(_, password)| password));
        } else if let Some(password) = word.strip_prefix("-p")
            && runs(&["mysql", "mariadb"])
        {
            found.push(password);
        } else if let Some((name, value)) = word.split_once('=')
            && is_label(name)
            && !name.contains(['?', ' '])
        {
            found.push(value);
        }
        previous = word;
    }
    found.into_iter().map(|word| word.trim_matches(['\'', '"'])).collect()
}

/// The words of a command line, with their quotes.
fn shell_words(command: &str) -> impl Iterator<Item = &str> {
    let (mut quote, mut is_escaped) = (None, false);
    let is_separator = move |character: char| {
        match (quote, character) {
            _ if is_escaped => is_escaped = false,
            (None | Some('"'), '\\') => is_escaped = true,
            (None, '\'' | '"') => quote = Some(character),
            (None, _) => return character.is_whitespace() || "&;|".contains(character),
            (Some(open), _) if open == character => quote = None,
            (Some(_), _) => {}
        }
        false
    };
    command.split(is_separator).filter(|word| !word.is_empty())
}
