//! The substitution of `$NAME` and `${NAME}`, with defaults, alternatives and required values.

use std::collections::BTreeSet;

use crate::limits::{DEPTH_MAX, VALUE_BYTES_MAX};

/// The reason why a text cannot be interpolated.
#[derive(Debug)]
pub(crate) struct Failure {
    pub message: String,
    pub hint: String,
}

/// A text after interpolation.
#[derive(Debug, Default)]
pub(crate) struct Interpolated {
    pub text: String,
    /// The variables that were replaced with nothing because they are not set.
    pub unset: BTreeSet<String>,
}

type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;

pub(crate) fn interpolate(template: &str, lookup: Lookup) -> Result<Interpolated, Failure> {
    let mut output = Interpolated::default();
    output.append(template, lookup, 0)?;
    Ok(output)
}

impl Interpolated {
    fn append(&mut self, template: &str, lookup: Lookup, depth: usize) -> Result<(), Failure> {
        if depth > DEPTH_MAX {
            return Err(malformed(format!("variables are nested more than {DEPTH_MAX} deep")));
        }
        let mut rest = template;
        while let Some((before, after)) = rest.split_once('$') {
            self.text.push_str(before);
            let (name, after_name) = split_name(after);
            rest = if let Some(braced) = after.strip_prefix('{') {
                self.append_braced(braced, lookup, depth)?
            } else if name.is_empty() {
                self.text.push('$');
                after.strip_prefix('$').unwrap_or(after)
            } else {
                self.append_variable(name, lookup);
                after_name
            };
            if self.text.len() > VALUE_BYTES_MAX {
                let message = format!("the value expands to more than {} MiB", VALUE_BYTES_MAX >> 20);
                return Err(Failure { message, hint: "Mount large values as files.".to_owned() });
            }
        }
        self.text.push_str(rest);
        Ok(())
    }

    fn append_variable(&mut self, name: &str, lookup: Lookup) {
        match lookup(name) {
            Some(value) => self.text.push_str(&value),
            None => drop(self.unset.insert(name.to_owned())),
        }
    }

    /// Substitutes the expression that follows a `${`, and returns the text after it.
    fn append_braced<'a>(&mut self, braced: &'a str, lookup: Lookup, depth: usize) -> Result<&'a str, Failure> {
        let (name, after) = split_name(braced);
        if name.is_empty() {
            return Err(malformed("`${` is not followed by the name of a variable".to_owned()));
        }
        if let Some(rest) = after.strip_prefix('}') {
            self.append_variable(name, lookup);
            return Ok(rest);
        }
        let operation = after.strip_prefix(':').unwrap_or(after);
        let Some((operator @ ("-" | "+" | "?"), operand)) = operation.split_at_checked(1) else {
            return Err(malformed(
                "the name after `${` is not followed by `}`, `:-`, `-`, `:+`, `+`, `:?` or `?`".into(),
            ));
        };
        let end = closing_brace(operand).ok_or_else(|| malformed("a `${` is not closed on its line".to_owned()))?;
        let value = lookup(name).filter(|value| !(value.is_empty() && after.starts_with(':')));
        match (operator, value) {
            ("-", None) | ("+", Some(_)) => self.append(&operand[..end], lookup, depth + 1)?,
            ("?", None) => {
                let mut reason = Interpolated::default();
                reason.append(&operand[..end], lookup, depth + 1)?;
                let separator = if reason.text.is_empty() { "" } else { ": " };
                return Err(Failure {
                    message: format!("the required variable {name} has no value{separator}{}", reason.text),
                    hint: format!("Set {name} in the environment or in the file .env."),
                });
            }
            (_, value) => self.text.push_str(&value.unwrap_or_default()),
        }
        Ok(&operand[end + 1..])
    }
}

fn malformed(message: String) -> Failure {
    Failure { message, hint: "Write `$$` for a dollar sign that starts no variable.".to_owned() }
}

fn split_name(text: &str) -> (&str, &str) {
    if text.starts_with(|c: char| c.is_ascii_digit()) {
        return ("", text);
    }
    text.split_at(text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(text.len()))
}

/// Finds the end of an operand: the matching brace, or else the last one of the line. As in Compose, the character after an
/// opening brace is not counted.
fn closing_brace(operand: &str) -> Option<usize> {
    let mut open = 1;
    let mut last = None;
    let mut is_skipped = false;
    for (index, byte) in operand.bytes().enumerate().take_while(|(_, byte)| *byte != b'\n') {
        if byte == b'}' {
            last = Some(index);
        }
        match byte {
            _ if is_skipped => is_skipped = false,
            b'{' => {
                open += 1;
                is_skipped = true;
            }
            b'}' if open == 1 => break,
            b'}' => open -= 1,
            _ => {}
        }
    }
    last
}
