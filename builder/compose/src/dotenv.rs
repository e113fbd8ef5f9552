//! The syntax of `.env` and of the files of `env_file`.

/// One statement of an env file.
#[derive(Debug)]
pub(crate) struct Assignment {
    pub line: u32,
    pub name: String,
    pub value: Assigned,
}

#[derive(Debug)]
pub(crate) enum Assigned {
    /// A name alone, which takes the variable's value from the environment.
    Inherited,
    Literal(String),
    /// A value to interpolate.
    Template(String),
}

/// A syntax error: the line and the cause.
pub(crate) type SyntaxError = (u32, &'static str);

fn is_blank(c: char) -> bool {
    c != '\n' && c.is_whitespace()
}

/// Parses Compose's format, with quotes, escapes and comments.
pub(crate) fn parse(text: &str) -> Result<Vec<Assignment>, SyntaxError> {
    let mut assignments = Vec::new();
    let mut line = 1;
    let mut counted = 0;
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        let offset = text.len() - rest.len();
        line += text[counted..offset].bytes().map(|byte| u32::from(byte == b'\n')).sum::<u32>();
        counted = offset;
        if rest.starts_with('#') {
            rest = split_line(rest).1.trim_start();
            continue;
        }
        let exported = rest.strip_prefix("export").filter(|after| after.starts_with(is_blank));
        let statement = exported.unwrap_or(rest);
        let (name, after) = statement.split_at(statement.find(['=', ':', '\n']).unwrap_or(statement.len()));
        let name = name.trim();
        if name.is_empty() || !name.chars().all(|c| c.is_alphanumeric() || "_.-[]".contains(c)) {
            return Err((line, "expected NAME=VALUE, with a name of letters, digits, `_`, `.` and `-`"));
        }
        let (value, after) = match after.strip_prefix(['=', ':']) {
            Some(value) => parse_value(value.trim_start_matches(is_blank)).ok_or((line, "a quote is not closed"))?,
            None => (Assigned::Inherited, after),
        };
        assignments.push(Assignment { line, name: name.to_owned(), value });
        rest = after.trim_start();
    }
    Ok(assignments)
}

/// Parses `format: raw`, in which everything after the `=` is the value.
pub(crate) fn parse_raw(text: &str) -> Result<Vec<Assignment>, SyntaxError> {
    let lines = (1..).zip(text.lines().map(str::trim_start));
    lines
        .filter(|(_, text)| !text.is_empty() && !text.starts_with('#'))
        .map(|(line, text)| {
            let pair = text.split_once('=').map(|(name, value)| (name, Assigned::Literal(value.to_owned())));
            let (name, value) = pair.unwrap_or((text, Assigned::Inherited));
            if name.is_empty() || name.contains(char::is_whitespace) {
                return Err((line, "expected NAME=VALUE, with a name that has no spaces"));
            }
            Ok(Assignment { line, name: name.to_owned(), value })
        })
        .collect()
}

fn split_line(text: &str) -> (&str, &str) {
    text.split_once('\n').unwrap_or((text, ""))
}

/// Returns the value at the start of `text` and the text after it, or `None` if its quote is not closed.
fn parse_value(text: &str) -> Option<(Assigned, &str)> {
    let mut chars = text.chars();
    let Some(quote @ ('"' | '\'')) = chars.next() else {
        let (line, rest) = split_line(text);
        let value = line.split_once(" #").map_or(line, |(value, _)| value);
        return Some((Assigned::Template(value.trim_end().to_owned()), rest));
    };
    let mut value = String::new();
    loop {
        match chars.next()? {
            c if c == quote => break,
            '\\' => match chars.next()? {
                c if c == quote => value.push(c),
                c if quote == '"' => unescape(c, &mut chars, &mut value),
                c => value.extend(['\\', c]),
            },
            c => value.push(c),
        }
    }
    Some((if quote == '"' { Assigned::Template(value) } else { Assigned::Literal(value) }, chars.as_str()))
}

/// Appends the meaning of a backslash and `c` between double quotes.
fn unescape(c: char, following: &mut std::str::Chars, value: &mut String) {
    match c {
        'a' => value.push('\x07'),
        'b' => value.push('\x08'),
        'f' => value.push('\x0c'),
        'n' => value.push('\n'),
        'r' => value.push('\r'),
        't' => value.push('\t'),
        'v' => value.push('\x0b'),
        '\\' => value.push('\\'),
        '$' => value.push_str("$$"),
        '0' => {
            let digits = following.as_str().get(..3).filter(|digits| !digits.starts_with('+'));
            match digits.and_then(|digits| u8::from_str_radix(digits, 8).ok()) {
                Some(code) => {
                    value.push(code.into());
                    following.nth(2);
                }
                // Compose drops the zero of an incomplete octal escape.
                None => value.push('\\'),
            }
        }
        c => value.extend(['\\', c]),
    }
}
