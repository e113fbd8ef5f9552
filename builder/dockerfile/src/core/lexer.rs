//! Words, quotes and variables, as a Dockerfile has them outside the commands that a shell reads.

use std::cell::Cell;
use std::iter::Peekable;
use std::str::Chars;

use super::pattern::Wildcard;
use crate::limits::{EXPANDED_BYTES_MAX, MATCHED_BYTES_MAX, NESTING_MAX, WILDCARD_COST_BYTES, WORD_BYTES_MAX};

/// The text up to the first white space, and the rest without leading white space.
pub(super) fn first(text: &str) -> (&str, &str) {
    text.split_once(char::is_whitespace).map_or((text, ""), |(word, rest)| (word, rest.trim_start()))
}

/// The length of the word at the start of `text`. White space that is quoted or escaped does not end it.
pub(super) fn length(text: &str, escape: char) -> usize {
    let mut quote = None;
    let mut chars = text.char_indices();
    while let Some((at, c)) = chars.next() {
        match quote {
            _ if c == escape && quote != Some('\'') => drop(chars.next()),
            Some(open) if c == open => quote = None,
            Some(_) => {}
            None if c.is_whitespace() => return at,
            None if matches!(c, '"' | '\'') => quote = Some(c),
            None => {}
        }
    }
    text.len()
}

/// Splits text at white space. The words keep their quotes and escapes.
pub(super) fn split(text: &str, escape: char) -> Vec<&str> {
    split_by(text, |rest| length(rest, escape))
}

/// Like [`split`], except that `<< EOF` is one word.
pub(super) fn split_with_heredocs(text: &str) -> Vec<&str> {
    split_by(text, |rest| {
        let end = length(rest, '\\');
        if !matches!(rest[..end].trim_start_matches(|c: char| c.is_ascii_digit()), "<<" | "<<-") {
            return end;
        }
        let next = rest[end..].trim_start();
        rest.len() - next.len() + length(next, '\\')
    })
}

fn split_by(text: &str, length: impl Fn(&str) -> usize) -> Vec<&str> {
    let mut words = Vec::new();
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        let (word, after) = rest.split_at(length(rest));
        words.push(word);
        rest = after.trim_start();
    }
    words
}

/// Expands variables, and removes quotes and escapes.
#[derive(Clone, Copy)]
pub(super) struct Expander<'a> {
    pub(super) escape: char,
    /// Gives the value of a variable that is set.
    pub(super) lookup: &'a dyn Fn(&str) -> Option<&'a str>,
    /// The bytes that the build has expanded so far.
    pub(super) expanded: &'a Cell<usize>,
}

type Input<'a> = Peekable<Chars<'a>>;

/// The treatment of quotes and escapes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Syntax {
    Word,
    /// Quotes are ordinary characters.
    Heredoc,
    /// Escapes are kept for the pattern.
    Pattern,
}

impl Expander<'_> {
    pub(super) fn word(&self, text: &str) -> Result<String, String> {
        self.until(&mut text.chars().peekable(), &[], Syntax::Word, 0).map(|(word, _)| word)
    }

    pub(super) fn heredoc(&self, text: &str) -> Result<String, String> {
        let expander = Expander { escape: '\\', ..*self };
        expander.until(&mut text.chars().peekable(), &[], Syntax::Heredoc, 0).map(|(word, _)| word)
    }

    /// Expands up to one of the characters `stops`, which is consumed and returned.
    fn until(
        &self,
        input: &mut Input<'_>,
        stops: &[char],
        syntax: Syntax,
        depth: usize,
    ) -> Result<(String, char), String> {
        let mut out = String::new();
        while let Some(c) = input.next() {
            match c {
                _ if stops.contains(&c) => return Ok((out, c)),
                '$' => append(&mut out, &self.variable(input, syntax, depth)?)?,
                '\'' if syntax != Syntax::Heredoc => loop {
                    match input.next().ok_or("a single quote is not closed")? {
                        '\'' => break,
                        c => out.push(c),
                    }
                },
                '"' if syntax != Syntax::Heredoc => self.double_quoted(input, &mut out, depth)?,
                _ if c == self.escape => match (syntax, input.next()) {
                    (Syntax::Pattern, Some(next)) => out.extend(['\\', next]),
                    // As in a shell's here-document, `\n` in a program or a configuration file stays as it is.
                    (Syntax::Heredoc, Some('\n')) => {}
                    (Syntax::Heredoc, Some(next)) if !matches!(next, '$' | '\\' | '`') => out.extend([c, next]),
                    (_, next) => out.extend(next),
                },
                _ => out.push(c),
            }
        }
        if stops.is_empty() { Ok((out, '\0')) } else { Err("a ${ is not closed".to_owned()) }
    }

    fn double_quoted(&self, input: &mut Input<'_>, out: &mut String, depth: usize) -> Result<(), String> {
        loop {
            match input.next().ok_or("a double quote is not closed")? {
                '"' => return Ok(()),
                '$' => append(out, &self.variable(input, Syntax::Word, depth)?)?,
                c if c == self.escape => out.push(input.next_if(|next| ['"', '$', c].contains(next)).unwrap_or(c)),
                c => out.push(c),
            }
        }
    }

    fn charge(&self, bytes: usize) -> Result<(), String> {
        self.expanded.set(self.expanded.get() + bytes);
        if self.expanded.get() <= EXPANDED_BYTES_MAX {
            Ok(())
        } else {
            Err("too many variables are expanded".to_owned())
        }
    }

    /// Expands the text after a `$`.
    fn variable(&self, input: &mut Input<'_>, syntax: Syntax, depth: usize) -> Result<String, String> {
        let is_braced = input.next_if_eq(&'{').is_some();
        let name = name(input);
        let value = (self.lookup)(&name);
        self.charge(value.map_or(0, str::len))?;
        if !is_braced {
            return Ok(if name.is_empty() { "$" } else { value.unwrap_or_default() }.to_owned());
        }
        if name.is_empty() || depth == NESTING_MAX {
            return Err(if name.is_empty() { "a ${ has no name" } else { "variables are nested too deeply" }.to_owned());
        }
        let has_colon = input.next_if_eq(&':').is_some();
        let operator = input.next().ok_or("a ${ is not closed")?;
        let value = value.filter(|value| !(has_colon && value.is_empty()));
        let text = value.unwrap_or_default();
        let has_pattern = matches!(operator, '#' | '%' | '/');
        self.charge(if has_pattern { WILDCARD_COST_BYTES } else { 0 })?;
        let is_doubled = has_pattern && input.next_if_eq(&operator).is_some();
        let mut operand = |stops, syntax| self.until(input, stops, syntax, depth + 1);
        match operator {
            '}' if !has_colon => Ok(text.to_owned()),
            '-' => operand(&['}'], syntax).map(|(default, _)| value.map_or(default, str::to_owned)),
            '+' => operand(&['}'], syntax).map(|(other, _)| value.map(|_| other).unwrap_or_default()),
            '?' => {
                let (message, _) = operand(&['}'], syntax)?;
                let message = if message.is_empty() { "it needs a value" } else { &message };
                value.map(str::to_owned).ok_or_else(|| format!("{name} is not set: {message}"))
            }
            '#' | '%' | '/' if text.len() > MATCHED_BYTES_MAX => Err(format!("{name} is too long for a pattern")),
            '#' | '%' if !has_colon => {
                let pattern = Wildcard::new(&operand(&['}'], Syntax::Pattern)?.0)?;
                let trim = if operator == '#' { Wildcard::trim_start } else { Wildcard::trim_end };
                Ok(trim(&pattern, text, is_doubled.into()).to_owned())
            }
            '/' if !has_colon => {
                let (pattern, stop) = operand(&['/', '}'], Syntax::Pattern)?;
                let replacement = if stop == '/' { operand(&['}'], syntax)?.0 } else { String::new() };
                let mut out = String::new();
                let mut done = 0;
                for found in Wildcard::new(&pattern)?.matches(text).take(if is_doubled { usize::MAX } else { 1 }) {
                    append(&mut out, &[&text[done..found.start], &replacement].concat())?;
                    done = found.end;
                }
                Ok(out + &text[done..])
            }
            _ => Err(format!("${{{name}{}{operator}...}} is not supported", if has_colon { ":" } else { "" })),
        }
    }
}

/// Reads the name of a variable. A number or a special parameter of the shell is one too, and is never set.
fn name(input: &mut Input<'_>) -> String {
    if let Some(special) = input.next_if(|c| "@*#?-$!".contains(*c)) {
        return special.to_string();
    }
    let is_number = input.peek().is_some_and(char::is_ascii_digit);
    let belongs = |c: &char| if is_number { c.is_ascii_digit() } else { c.is_alphanumeric() || *c == '_' };
    std::iter::from_fn(|| input.next_if(belongs)).collect()
}

fn append(out: &mut String, value: &str) -> Result<(), String> {
    if !value.is_empty() && out.len() + value.len() > WORD_BYTES_MAX {
        return Err(format!("the variables expand to more than {} KiB", WORD_BYTES_MAX >> 10));
    }
    out.push_str(value);
    Ok(())
}
