//! JSON files of settings that people write, such as `app.json`. Comments and trailing commas are allowed.
//!
//! Numbers and booleans come out as strings, as they were typed: `2` and `"2"` mean the same, and `3.10` keeps its zero.

use jsonc_parser::{JsonValue, ParseOptions};
use serde_json::Value;

/// The library's own limit of 512 levels would overflow a small stack.
const DEPTH_MAX: usize = 64;

/// Parse the result of [`types::text::decode`]. An empty file is `null`.
///
/// # Errors
/// Names the line and the column.
pub fn parse(text: &str) -> Result<Value, String> {
    check_depth(text)?;
    let value = jsonc_parser::parse_to_value(text, &ParseOptions::default()).map_err(|error| error.to_string())?;
    Ok(value.map_or(Value::Null, convert))
}

fn check_depth(text: &str) -> Result<(), String> {
    use jsonc_parser::tokens::Token;
    let mut scanner = jsonc_parser::Scanner::new(text, &jsonc_parser::ScannerOptions::default());
    let mut depth = 0_usize;
    while let Some(token) = scanner.scan().map_err(|error| error.to_string())? {
        match token {
            Token::OpenBrace | Token::OpenBracket => depth += 1,
            Token::CloseBrace | Token::CloseBracket => depth = depth.saturating_sub(1),
            _ => {}
        }
        if depth > DEPTH_MAX {
            return Err(format!("it is nested more than {DEPTH_MAX} levels deep"));
        }
    }
    Ok(())
}

/// Fields that are `null` are left out.
fn convert(value: JsonValue<'_>) -> Value {
    match value {
        JsonValue::Null => Value::Null,
        JsonValue::Boolean(value) => value.to_string().into(),
        JsonValue::Number(digits) => digits.into(),
        JsonValue::String(text) => text.into(),
        JsonValue::Array(items) => items.into_iter().map(convert).collect(),
        JsonValue::Object(fields) => {
            let fields = fields.into_iter().map(|(name, value)| (name.to_string(), convert(value)));
            Value::Object(fields.filter(|(_, value)| !value.is_null()).collect())
        }
    }
}

/// Write the names of an object's fields in lower case.
pub fn lowercase_fields(value: &mut Value) {
    if let Value::Object(fields) = value {
        *fields = std::mem::take(fields).into_iter().map(|(name, value)| (name.to_ascii_lowercase(), value)).collect();
    }
}

/// Read `value` as a `T`.
///
/// # Errors
/// Names the field that does not fit.
pub fn typed<T: serde::de::DeserializeOwned>(value: Value) -> Result<T, String> {
    serde_path_to_error::deserialize(value).map_err(|error| match error.path().to_string().as_str() {
        "." => error.inner().to_string(),
        path => format!("{path}: {}", error.inner()),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn scalars_keep_their_text_and_comments_are_skipped() {
        let text = "{ // one\n \"a\": 3.10, /* two */ \"b\": [false, \"\\u0027//\",], \"c\": null, }";
        assert_eq!(parse(text), Ok(json!({"a": "3.10", "b": ["false", "'//"]})));
        assert!(parse("{\n\"a\": 1,\n\"b\" 2}").unwrap_err().contains("on line"));
        assert!(parse(&"[".repeat(100_000)).unwrap_err().contains("nested"));
    }
}
