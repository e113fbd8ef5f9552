//! Paths with `*` and `:name` as regular expressions of nginx.

use std::fmt::Write as _;

/// nginx reads a word of at most 4,096 bytes.
const REGEX_BYTES_MAX: usize = 3_900;

/// The file that a pattern is from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Syntax<'a> {
    /// `*` stays within one segment, and `**` does not.
    StaticJson,
    Headers,
    /// `*` is `:splat`, and a final slash is optional unless the rule would then match its own target.
    Redirects {
        target: &'a str,
    },
}

/// A pattern that matches a path in its decoded and its percent-encoded form.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Pattern {
    pub(super) regex: String,
    /// Placeholders, each captured as `p_NAME`.
    pub(super) names: Vec<String>,
}

impl Pattern {
    pub(super) fn new(path: &str, syntax: Syntax<'_>) -> Result<Pattern, String> {
        if super::is_url(path) {
            return Err("rules for other host names are not supported".to_owned());
        }
        let mut pattern = Pattern { regex: "^".to_owned(), names: Vec::new() };
        let base = path.strip_suffix("/*").unwrap_or(path).trim_end_matches('/');
        // With a placeholder it cannot be told whether the rule would match its own target.
        let is_literal = !base.is_empty() && !base.contains([':', '*']);
        let is_loose = matches!(syntax, Syntax::Redirects { target } if is_literal && base != base_of(target));
        pattern.append(if is_loose { base } else { path }, syntax);
        if is_loose && path.ends_with("/*") {
            pattern.regex.push_str("(?:/|$)");
            pattern.append("*", syntax);
        } else if is_loose {
            pattern.regex.push_str("/?");
        }
        pattern.regex.push('$');
        if pattern.regex.len() > REGEX_BYTES_MAX { Err("the path is too long".to_owned()) } else { Ok(pattern) }
    }

    fn append(&mut self, path: &str, syntax: Syntax<'_>) {
        let mut rest = path.as_bytes();
        while let [byte, after @ ..] = rest {
            rest = match (byte, after) {
                (b'*', [b'*', after @ ..]) => {
                    self.regex.push_str(".*");
                    after
                }
                (b'*', _) => {
                    match syntax {
                        Syntax::StaticJson => self.regex.push_str("[^/]*"),
                        Syntax::Headers => self.regex.push_str(".*"),
                        Syntax::Redirects { .. } => self.capture("splat", ".*"),
                    }
                    after
                }
                (b':', [first, ..]) if self.regex.ends_with('/') && first.is_ascii_alphabetic() => {
                    let (name, after) = after.split_at(name_length(after));
                    self.capture(&String::from_utf8_lossy(name), "[^/]+");
                    after
                }
                (b'/', _) => {
                    self.regex.push('/');
                    after
                }
                (b'%', [high, low, after @ ..]) if high.is_ascii_hexdigit() && low.is_ascii_hexdigit() => {
                    let decoded = data_encoding::HEXLOWER_PERMISSIVE.decode(&[*high, *low]).unwrap_or_default();
                    decoded.into_iter().for_each(|byte| self.literal(byte));
                    after
                }
                _ => {
                    self.literal(*byte);
                    after
                }
            };
        }
    }

    /// A name that is repeated, or too long for PCRE, matches without being captured.
    fn capture(&mut self, name: &str, regex: &str) {
        // The variables of nginx have no letter case.
        let name = name.to_ascii_lowercase();
        if self.names.contains(&name) || name.len() > 30 {
            self.regex.push_str(regex);
        } else {
            let _ = write!(self.regex, "(?<p_{name}>{regex})");
            self.names.push(name);
        }
    }

    fn literal(&mut self, byte: u8) {
        let _ = match byte {
            _ if byte.is_ascii_alphanumeric() || b"-_".contains(&byte) => write!(self.regex, "{}", char::from(byte)),
            b'.' => write!(self.regex, "\\."),
            _ => write!(self.regex, "(?:\\x{byte:02x}|(?i:%{byte:02x}))"),
        };
    }
}

/// The length of the placeholder's name that `text` begins with.
pub(super) fn name_length(text: &[u8]) -> usize {
    text.iter().take_while(|byte| byte.is_ascii_alphanumeric() || **byte == b'_').count()
}

/// A target's path without its splat and its final slash.
fn base_of(target: &str) -> &str {
    let path = match target.split_once("://") {
        Some((_, rest)) => &rest[rest.find('/').unwrap_or(rest.len())..],
        None => target,
    };
    path.split(['?', '#']).next().unwrap_or(path).trim_end_matches(":splat").trim_end_matches('/')
}
