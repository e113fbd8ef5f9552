//! The splitting of a `command` or an `entrypoint` that is written as one string.
//!
//! No shell runs it, and Compose's rules differ from a shell's: `#` is ordinary, `\n` and `\t` are escapes, and the first
//! operator ends the command.

/// The words of a command.
#[derive(Debug, Default)]
pub struct Split {
    /// The words, without their quotes.
    pub words: Vec<String>,
    /// The unquoted operator at which the rest of the text was dropped.
    pub operator: Option<char>,
}

/// Splits a command into words.
///
/// # Errors
/// If a quotation is not closed, or a character needs quotes.
pub fn split(text: &str) -> Result<Split, &'static str> {
    let mut result = Split::default();
    let mut word: Option<String> = None;
    // The character that ends the open quotation or substitution.
    let mut closer = None;
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match (closer, c) {
            (_, '\\') if closer != Some('\'') => word.get_or_insert_default().push(match chars.next() {
                Some('n') => '\n',
                Some('t') => '\t',
                Some(c) => c,
                None => return Err("the command ends with a backslash"),
            }),
            (None, ' ' | '\t' | '\r' | '\n') => result.words.extend(word.take()),
            (None, '"' | '\'') => {
                closer = Some(c);
                word.get_or_insert_default();
            }
            (Some('"'), '"') | (Some('\''), '\'') => closer = None,
            (None, ';' | '&' | '|' | '<' | '>') => {
                // A word such as the `2` of `2>` belongs to the operator.
                word.take_if(|word| c == '>' && word.starts_with(|c: char| c.is_ascii_digit()));
                result.operator = Some(c);
                break;
            }
            _ => {
                let word = word.get_or_insert_default();
                closer = match (closer, c) {
                    (None, '`') => Some('`'),
                    (None, '(') if word.ends_with('$') => Some(')'),
                    (None | Some(')'), '(') | (None, ')') => {
                        return Err("the command has a parenthesis outside quotes");
                    }
                    (Some('`'), '`') | (Some(')'), ')') => None,
                    _ => closer,
                };
                word.push(c);
            }
        }
    }
    if closer.is_some() {
        return Err("the command has a quotation that is not closed");
    }
    result.words.extend(word);
    Ok(result)
}
