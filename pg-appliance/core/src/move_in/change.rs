//! The parser of the rows that the output plugin `test_decoding` writes for changes.
//!
//! ```text
//! table public.notes: INSERT: id[integer]:1 text[text]:'it''s' tags[text[]]:null
//! table public.notes: UPDATE: old-key: id[integer]:1 new-tuple: id[integer]:2 text[text]:unchanged-toast-datum
//! table public.notes: DELETE: (no-tuple-data)
//! table public.notes, "Other".tags: TRUNCATE: (no-flags)
//! ```

use alloc::borrow::ToOwned as _;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::identifier;

/// A row that has none of the known forms. Its text is not kept, because it has a tenant's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Malformed;

/// The value of a column.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// Null.
    Null,
    /// A large value that an update has left as it was, and that is not in the log.
    Unchanged,
    /// The text form of the value.
    Text(String),
}

/// Values by the quoted names of their columns. Empty if the log does not identify the row.
pub type Fields = Vec<(String, Value)>;

/// A change to a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// A new row.
    Insert(Fields),
    /// A changed row.
    Update {
        /// Its key before the change. Empty if that is the key in `new`.
        old: Fields,
        /// The row after the change.
        new: Fields,
    },
    /// The key of a deleted row.
    Delete(Fields),
    /// All rows were deleted.
    Truncate,
}

/// The unread part of a row.
struct Rest<'a>(&'a str);

impl Rest<'_> {
    /// Skip `word`, if it comes next.
    fn takes(&mut self, word: &str) -> bool {
        let rest = self.0.strip_prefix(word);
        self.0 = rest.unwrap_or(self.0);
        rest.is_some()
    }

    fn expect(&mut self, word: &str) -> Result<(), Malformed> {
        if self.takes(word) { Ok(()) } else { Err(Malformed) }
    }

    /// The text up to the first of `ends`, or all of it.
    fn until(&mut self, ends: &[char]) -> String {
        let (text, rest) = self.0.split_at(self.0.find(ends).unwrap_or(self.0.len()));
        self.0 = rest;
        text.to_owned()
    }

    /// The text up to the closing `quote`, which stands doubled within it.
    fn quoted(&mut self, quote: char) -> Result<String, Malformed> {
        let mut text = String::new();
        loop {
            let (part, rest) = self.0.split_once(quote).ok_or(Malformed)?;
            text.push_str(part);
            let Some(rest) = rest.strip_prefix(quote) else {
                self.0 = rest;
                return Ok(text);
            };
            text.push(quote);
            self.0 = rest;
        }
    }

    /// A name, which is returned in quotes: the copy's server may have more reserved words than the source.
    fn name(&mut self) -> Result<String, Malformed> {
        let name = if self.takes("\"") { self.quoted('"')? } else { self.until(&['.', ',', ':', '[', ' ']) };
        if name.is_empty() { Err(Malformed) } else { Ok(identifier(&name)) }
    }

    /// Skip a type and its closing bracket. It may have brackets and quoted names of its own.
    fn skip_type(&mut self) -> Result<(), Malformed> {
        loop {
            self.until(&['"', ']']);
            if self.takes("]:") {
                return Ok(());
            } else if self.takes("\"") {
                self.quoted('"')?;
            } else {
                self.expect("]")?;
            }
        }
    }

    fn fields(&mut self) -> Result<Fields, Malformed> {
        let mut fields = Fields::new();
        if self.takes(" (no-tuple-data)") {
            return Ok(fields);
        }
        while !self.0.starts_with(" new-tuple:") && self.takes(" ") {
            let name = self.name()?;
            self.expect("[")?;
            self.skip_type()?;
            let value = if self.takes("'") || self.takes("B'") {
                Value::Text(self.quoted('\'')?)
            } else {
                let word = self.until(&[' ']);
                match word.as_str() {
                    "null" => Value::Null,
                    "unchanged-toast-datum" => Value::Unchanged,
                    _ => Value::Text(word),
                }
            };
            fields.push((name, value));
        }
        Ok(fields)
    }
}

/// The quoted names of the tables that a row is about, and their change.
pub(super) fn parse(text: &str) -> Result<(Vec<String>, Change), Malformed> {
    let mut rest = Rest(text);
    rest.expect("table ")?;
    let mut tables = Vec::new();
    while tables.is_empty() || rest.takes(", ") {
        let schema = rest.name()?;
        rest.expect(".")?;
        tables.push(format!("{schema}.{}", rest.name()?));
    }
    let change = if rest.takes(": TRUNCATE:") {
        return Ok((tables, Change::Truncate));
    } else if rest.takes(": INSERT:") {
        Change::Insert(rest.fields()?)
    } else if rest.takes(": DELETE:") {
        Change::Delete(rest.fields()?)
    } else if rest.takes(": UPDATE: old-key:") {
        let old = rest.fields()?;
        rest.expect(" new-tuple:")?;
        Change::Update { old, new: rest.fields()? }
    } else {
        rest.expect(": UPDATE:")?;
        Change::Update { old: Fields::new(), new: rest.fields()? }
    };
    if rest.0.is_empty() { Ok((tables, change)) } else { Err(Malformed) }
}
