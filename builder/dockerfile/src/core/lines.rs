//! Splits a Dockerfile into its parser directives and its logical lines, with their here-documents.

use types::text::LineError;

use super::lexer;
use crate::limits::INSTRUCTIONS_MAX;

/// A Dockerfile without its comments.
#[derive(Debug)]
pub(super) struct Lines {
    /// The character that escapes others and continues lines.
    pub(super) escape: char,
    pub(super) lines: Vec<Line>,
}

/// An instruction, with its continuation lines joined.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Line {
    /// The number of its first line.
    pub(super) number: usize,
    pub(super) text: String,
    pub(super) heredocs: Vec<Heredoc>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Heredoc {
    /// The delimiter, without quotes.
    pub(super) name: String,
    /// The lines as they are written, each with its line end.
    pub(super) raw: String,
    /// Whether the delimiter is unquoted, so that variables are expanded.
    pub(super) expands: bool,
    /// Whether it is `<<-`, which removes leading tabs.
    strips_tabs: bool,
}

impl Heredoc {
    /// The here-document that a word such as `<<EOF`, `<<-"EOF"` or `3<<EOF` starts.
    pub(super) fn of(word: &str) -> Option<Heredoc> {
        let rest = word.trim_start_matches(|c: char| c.is_ascii_digit()).strip_prefix("<<")?;
        let delimiter = rest.strip_prefix('-').unwrap_or(rest).trim_start();
        let name = delimiter.replace(['"', '\'', '\\'], "");
        let expands = name == delimiter;
        let is_valid = !name.is_empty() && !name.contains('<');
        is_valid.then(|| Heredoc { name, raw: String::new(), expands, strips_tabs: rest.starts_with('-') })
    }

    pub(super) fn content(&self) -> String {
        match self.strips_tabs {
            true => self.raw.split_inclusive('\n').map(|line| line.trim_start_matches('\t')).collect(),
            false => self.raw.clone(),
        }
    }
}

impl Line {
    /// The instruction with its here-documents, as text that parses to the same line.
    pub(super) fn source(&self) -> String {
        let heredocs = self.heredocs.iter().map(|heredoc| format!("\n{}{}", heredoc.raw, heredoc.name));
        self.text.clone() + &heredocs.collect::<String>()
    }
}

pub(super) fn split(text: &str) -> Result<Lines, LineError> {
    let escape = directives(text)?;
    let mut physical = (1..).zip(text.lines());
    let mut lines = Vec::new();
    let is_content = |(_, line): &(usize, &str)| !line.trim_start().is_empty() && !line.trim_start().starts_with('#');
    while let Some((number, first)) = physical.find(is_content) {
        let mut text = String::new();
        let mut part = Some(first.trim_start());
        while let Some(line) = part {
            let continued = line.trim_end_matches([' ', '\t']).strip_suffix(escape);
            let continued = continued.filter(|start| !start.ends_with(escape));
            text.push_str(continued.unwrap_or(line));
            part = continued.and_then(|_| physical.find(is_content)).map(|(_, line)| line);
        }
        let text = text.trim().to_owned();
        let mut heredocs = heredocs(&text);
        for heredoc in &mut heredocs {
            read_heredoc(heredoc, &mut physical)
                .ok_or_else(|| LineError::new(number, format!("the here-document has no closing {}", heredoc.name)))?;
        }
        if lines.len() == INSTRUCTIONS_MAX {
            return Err(LineError::new(number, format!("there are more than {INSTRUCTIONS_MAX} instructions")));
        }
        lines.extend((!text.is_empty()).then_some(Line { number, text, heredocs }));
    }
    Ok(Lines { escape, lines })
}

fn read_heredoc<'a>(heredoc: &mut Heredoc, lines: &mut impl Iterator<Item = (usize, &'a str)>) -> Option<()> {
    loop {
        let (_, line) = lines.next()?;
        if heredoc.name == if heredoc.strips_tabs { line.trim_start_matches('\t') } else { line } {
            return Some(());
        }
        heredoc.raw.extend([line, "\n"]);
    }
}

/// The here-documents that a logical line starts.
fn heredocs(text: &str) -> Vec<Heredoc> {
    let (mut keyword, mut rest) = lexer::first(text);
    if keyword.eq_ignore_ascii_case("ONBUILD") {
        (keyword, rest) = lexer::first(rest);
    }
    let takes_some = ["RUN", "COPY", "ADD"].iter().any(|known| known.eq_ignore_ascii_case(keyword));
    if !takes_some || !rest.contains("<<") {
        return Vec::new();
    }
    let mut depth = 0_usize;
    let starts = |word: &str| {
        // In `$((1 << 2))` it is an operator.
        let is_arithmetic = depth > 0;
        depth = (depth + word.matches("$((").count()).saturating_sub(word.matches("))").count());
        Heredoc::of(word).filter(|_| !is_arithmetic)
    };
    lexer::split_with_heredocs(rest).into_iter().filter_map(starts).collect()
}

/// Checks the parser directives at the top, and returns the escape character.
fn directives(text: &str) -> Result<char, LineError> {
    let mut escape = '\\';
    let mut seen = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        let Some((name, value)) = line.trim_start().strip_prefix('#').and_then(|line| line.split_once('=')) else {
            break;
        };
        let name = name.trim().to_ascii_lowercase();
        let refuse = |cause: String| Err(LineError::new(number, cause));
        match (name.as_str(), value.trim()) {
            _ if seen.contains(&name) => return refuse(format!("the directive {name} is given twice")),
            ("escape", "\\") | ("check", _) => {}
            ("escape", "`") => escape = '`',
            ("escape", other) => return refuse(format!("the escape character must be \\ or `, not {other:?}")),
            ("syntax", frontend) if is_standard_frontend(frontend) => {}
            ("syntax", frontend) => {
                return refuse(format!("the frontend {frontend} is not supported, only docker/dockerfile"));
            }
            _ => break,
        }
        seen.push(name);
    }
    Ok(escape)
}

/// Whether an image is Docker's own frontend, in any version and from any mirror.
fn is_standard_frontend(image: &str) -> bool {
    let name = image.rsplit_once("docker/dockerfile").map(|(_, rest)| rest.strip_prefix("-upstream").unwrap_or(rest));
    name.is_some_and(|version| version.is_empty() || version.starts_with([':', '@']))
}
