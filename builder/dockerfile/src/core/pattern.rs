//! Wildcards: in paths, in `.dockerignore` and in the expansion of variables. All match in linear time.

use std::ops::Range;

use regex_automata::meta::Regex;
use regex_automata::{Anchored, Input, MatchKind, PatternSet};
use types::process::normal_path;
use types::text::LineError;

use crate::limits::{AUTOMATON_BYTES_MAX, PATTERN_BYTES_MAX, PATTERNS_MAX, WILDCARD_BYTES_MAX};

/// The characters that a `*` does not match.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Separator {
    /// `/`. A `**` matches it.
    Slash,
    None,
}

/// Translates a pattern into a regular expression.
fn translate(pattern: &str, separator: Separator) -> Result<String, String> {
    if pattern.len() > PATTERN_BYTES_MAX {
        return Err(format!("a pattern is longer than {PATTERN_BYTES_MAX} bytes"));
    }
    let any = if separator == Separator::Slash { "[^/]" } else { "." };
    let literal = |out: &mut String, c: char| out.push_str(&format!("\\x{{{:x}}}", u32::from(c)));
    let mut out = String::new();
    let mut chars = pattern.chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '*' if chars.next_if_eq(&'*').is_some() => {
                out.push_str(if chars.next_if_eq(&'/').is_some() { "(?:.*/)?" } else { ".*" });
            }
            '*' => out.extend([any, "*"]),
            '?' => out.push_str(any),
            '[' if separator == Separator::Slash => {
                out.push_str(if chars.next_if(|c| matches!(c, '^' | '!')).is_some() { "[^/" } else { "[" });
                let mut follows_char = false;
                loop {
                    match chars.next().ok_or_else(|| format!("the pattern {pattern:?} has a [ that is not closed"))? {
                        ']' => break,
                        '-' if std::mem::take(&mut follows_char) && chars.peek() != Some(&']') => out.push('-'),
                        c => {
                            follows_char = !out.ends_with('-');
                            literal(&mut out, if c == '\\' { chars.next().unwrap_or(c) } else { c });
                        }
                    }
                }
                out.push(']');
            }
            '\\' => literal(&mut out, chars.next().unwrap_or(c)),
            _ => literal(&mut out, c),
        }
    }
    Ok(out)
}

fn compile(expressions: &[String], kind: MatchKind) -> Option<Regex> {
    let config = Regex::config().match_kind(kind).nfa_size_limit(Some(AUTOMATON_BYTES_MAX));
    Regex::builder().configure(config).build_many(expressions).ok()
}

/// Whether a path has characters that make it a pattern.
pub(super) fn has_wildcards(path: &str) -> bool {
    path.contains(['*', '?', '['])
}

/// A pattern for whole paths, such as `src/*.c` or `**/package.json`.
#[derive(Debug)]
pub(super) struct PathPattern(Regex);

impl PathPattern {
    pub(super) fn new(pattern: &str) -> Result<PathPattern, String> {
        let expression = format!("(?s)^{}$", translate(pattern, Separator::Slash)?);
        let regex = compile(&[expression], MatchKind::LeftmostFirst);
        regex.map(PathPattern).ok_or_else(|| format!("the pattern {pattern:?} is invalid"))
    }

    pub(super) fn matches(&self, path: &str) -> bool {
        self.0.is_match(path)
    }
}

/// The rules of a `.dockerignore` file, or of `COPY --exclude`.
#[derive(Debug, Default)]
pub struct Ignore {
    /// Absent if there are no rules.
    regex: Option<Regex>,
    /// For each rule, whether it starts with `!`.
    is_exception: Vec<bool>,
}

impl Ignore {
    /// Parses rules, one per line.
    ///
    /// # Errors
    /// The first line with an invalid pattern.
    pub fn parse<'a>(lines: impl Iterator<Item = &'a str>) -> Result<Ignore, LineError> {
        let mut expressions = Vec::new();
        let mut is_exception = Vec::new();
        for (number, line) in (1..).zip(lines).filter(|(_, line)| !line.starts_with('#') && !line.trim().is_empty()) {
            let rule = line.trim();
            let pattern = normal_path(rule.strip_prefix('!').unwrap_or(rule).trim());
            let expression =
                translate(&pattern[1..], Separator::Slash).map_err(|cause| LineError::new(number, cause))?;
            if expressions.len() == PATTERNS_MAX {
                return Err(LineError::new(number, format!("there are more than {PATTERNS_MAX} patterns")));
            }
            if pattern.contains('[') && compile(std::slice::from_ref(&expression), MatchKind::All).is_none() {
                return Err(LineError::new(number, format!("the pattern {rule:?} is invalid")));
            }
            // A rule for a directory holds for everything in it.
            expressions.push(format!("(?s)^{expression}(?:/.*)?$"));
            is_exception.push(rule.starts_with('!'));
        }
        if expressions.is_empty() {
            return Ok(Ignore::default());
        }
        let regex =
            compile(&expressions, MatchKind::All).ok_or_else(|| LineError::new(1, "the patterns are too long"))?;
        Ok(Ignore { regex: Some(regex), is_exception })
    }

    /// Whether the last rule that matches a relative path excludes it.
    #[must_use]
    pub fn excludes(&self, path: &str) -> bool {
        let Some(regex) = &self.regex else { return false };
        let mut matching = PatternSet::new(regex.pattern_len());
        regex.which_overlapping_matches(&Input::new(path).anchored(Anchored::Yes), &mut matching);
        matching.iter().next_back().is_some_and(|rule| !self.is_exception[rule.as_usize()])
    }
}

/// The pattern of `${NAME#pattern}` and the like.
pub(super) struct Wildcard {
    anywhere: Regex,
    whole: Regex,
}

/// The choice among several matches.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Greed {
    Shortest,
    Longest,
}

impl From<bool> for Greed {
    fn from(is_doubled: bool) -> Greed {
        if is_doubled { Greed::Longest } else { Greed::Shortest }
    }
}

impl Wildcard {
    pub(super) fn new(pattern: &str) -> Result<Wildcard, String> {
        let expression = translate(pattern, Separator::None)?;
        let regex = |text: String| {
            let is_short = pattern.len() <= WILDCARD_BYTES_MAX;
            is_short.then(|| compile(&[text], MatchKind::LeftmostFirst)).flatten().ok_or("the pattern is too long")
        };
        Ok(Wildcard { anywhere: regex(format!("(?s){expression}"))?, whole: regex(format!("(?s)^{expression}$"))? })
    }

    pub(super) fn trim_start<'a>(&self, text: &'a str, greed: Greed) -> &'a str {
        let mut ends = boundaries(text).filter(|end| self.whole.is_match(&text[..*end]));
        &text[if greed == Greed::Longest { ends.next_back() } else { ends.next() }.unwrap_or(0)..]
    }

    pub(super) fn trim_end<'a>(&self, text: &'a str, greed: Greed) -> &'a str {
        let mut starts = boundaries(text).filter(|start| self.whole.is_match(&text[*start..]));
        &text[..if greed == Greed::Longest { starts.next() } else { starts.next_back() }.unwrap_or(text.len())]
    }

    pub(super) fn matches<'a>(&'a self, text: &'a str) -> impl Iterator<Item = Range<usize>> + 'a {
        self.anywhere.find_iter(text).map(|found| found.range()).filter(|range| !range.is_empty())
    }
}

fn boundaries(text: &str) -> impl DoubleEndedIterator<Item = usize> {
    (0..=text.len()).filter(|at| text.is_char_boundary(*at))
}
