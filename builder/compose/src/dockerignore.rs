//! The rules of a `.dockerignore` file.

use std::io;

use ignore::gitignore::{Gitignore, GitignoreBuilder};
use types::process::normal_path;

/// The decision for a path below a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Included.
    Included,
    /// Excluded, but an exception may bring back some of its contents.
    PartlyExcluded,
    /// Excluded with all of its contents.
    Excluded,
}

/// One line of the file.
struct Rule {
    pattern: String,
    matcher: Gitignore,
    is_exception: bool,
}

/// The rules of one file.
pub struct Rules(Vec<Rule>);

impl Rules {
    /// Unlike those of git, the patterns start at the root, and an exception can bring back a file of an excluded directory.
    pub fn parse(text: &str) -> io::Result<Rules> {
        let lines = text.trim_start_matches('\u{feff}').lines().filter(|line| !line.starts_with('#')).map(str::trim);
        let rule = |line: &str| {
            let pattern = normal_path(line.strip_prefix('!').unwrap_or(line).trim());
            let mut builder = GitignoreBuilder::new("");
            let glob = pattern.replace('{', r"\{").replace('}', r"\}");
            let matcher = builder.add_line(None, &glob).and_then(|builder| builder.build());
            let matcher = matcher.map_err(|error| io::Error::other(format!(".dockerignore: {error}")))?;
            Ok(Rule { pattern, matcher, is_exception: line.starts_with('!') })
        };
        lines.filter(|line| !line.is_empty()).map(rule).collect::<io::Result<_>>().map(Rules)
    }

    /// `path` is relative to the context, with `/` between its parts.
    pub fn verdict(&self, path: &str) -> Verdict {
        let rules = &self.0;
        let last = rules.iter().rposition(|rule| rule.matcher.matched_path_or_any_parents(path, false).is_ignore());
        let Some(last) = last.filter(|last| !rules[*last].is_exception) else { return Verdict::Included };
        let directory = format!("/{path}/");
        let may_be_inside = |rule: &Rule| {
            let literal = rule.pattern.split(['*', '?', '[', '\\']).next().unwrap_or_default();
            rule.is_exception
                && (literal.starts_with(&directory) || literal != rule.pattern && directory.starts_with(literal))
        };
        if rules[last..].iter().any(may_be_inside) { Verdict::PartlyExcluded } else { Verdict::Excluded }
    }
}
