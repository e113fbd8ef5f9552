//! Checks a tree against the table of keys, and reports the keys that are not honoured.

use crate::Error;
use crate::limits::NAME_BYTES_MAX;
use crate::node::{Field, Value};
use crate::reader::Reader;

mod table;

pub(crate) use table::{CONFIG, MOUNT, NETWORK, ROOT, SECRET, SERVICE, VOLUME};

/// A key of the Compose specification: its name, the form of its value, and its treatment.
pub(crate) struct Key(&'static str, Shape, Class);

/// The form of a value, after `merge::expand_short_forms`.
#[derive(Clone, Copy)]
enum Shape {
    Text,
    /// A number, or a string that `decode` parses.
    Number,
    Flag,
    /// A string, a number, a boolean or null.
    Scalar,
    /// Any value. Its parts have the treatment of the whole.
    Opaque,
    List(&'static Shape),
    /// A mapping with the keys of a table.
    Object(&'static [Key]),
    /// A mapping whose keys are names of services or of other objects.
    Named(&'static Shape),
    /// A mapping of variables.
    Pairs,
    Either(&'static Shape, &'static Shape),
    Null,
}

/// The treatment of a key. A key that is false or empty is never reported, except by a function.
#[derive(Clone, Copy)]
enum Class {
    /// The key is in the model, or its value is the platform's behaviour anyway.
    Honoured,
    /// The key has no effect, for this reason.
    Ignored(&'static str),
    /// The key cannot be honoured, for this reason.
    Refused(&'static str),
    /// The treatment depends on the scalar, or on each item of a list.
    ByValue(fn(&str) -> Class),
    /// Only some of the parts are in use, and `decode` calls [`report`] for those.
    InUse,
}

/// Checks the keys and the types of a merged document.
pub(crate) fn check(root: &Field) -> Result<(), Error> {
    check_shape(root, Shape::Object(ROOT))
}

pub(crate) fn check_include(list: &Field) -> Result<(), Error> {
    check_shape(list, Shape::Either(&table::INCLUDE, &Shape::Null))
}

pub(crate) fn check_extends(extends: &Field) -> Result<(), Error> {
    check_shape(extends, table::EXTENDS)
}

impl Shape {
    /// Returns the alternative whose type the value has.
    fn select(self, value: &Value) -> Option<Shape> {
        match (self, value) {
            (Shape::Either(first, second), _) => first.select(value).or_else(|| second.select(value)),
            (Shape::Opaque, _)
            | (Shape::Null | Shape::Scalar, Value::Null)
            | (Shape::Flag | Shape::Scalar, Value::Bool(_))
            | (Shape::Number | Shape::Scalar, Value::Number { .. })
            | (Shape::Text | Shape::Number | Shape::Flag | Shape::Scalar, Value::Text(_))
            | (Shape::Scalar, Value::Timestamp { .. })
            | (Shape::List(_), Value::List(_))
            | (Shape::Object(_) | Shape::Named(_) | Shape::Pairs, Value::Map(_)) => Some(self),
            _ => None,
        }
    }

    fn describe(self) -> String {
        match self {
            Shape::Either(shape, Shape::Null) => return shape.describe(),
            Shape::Either(first, second) => return format!("{} or {}", first.describe(), second.describe()),
            Shape::Text | Shape::Scalar => "a string",
            Shape::Number => "a number",
            Shape::Flag => "true or false",
            Shape::List(_) => "a list",
            Shape::Object(_) | Shape::Named(_) => "a mapping",
            Shape::Pairs => "a mapping or a list",
            Shape::Opaque | Shape::Null => "no value",
        }
        .to_owned()
    }
}

fn check_shape(field: &Field, shape: Shape) -> Result<(), Error> {
    match shape.select(&field.node.value).ok_or_else(|| field.wrong_type(&shape.describe()))? {
        Shape::Flag => field.flag().map(drop),
        Shape::List(shape) => field.items().iter().try_for_each(|item| check_shape(item, *shape)),
        Shape::Pairs => field.entries().iter().try_for_each(|(_, entry)| check_shape(entry, Shape::Scalar)),
        Shape::Named(shape) => field.entries().iter().try_for_each(|(name, entry)| {
            let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
            if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.chars().all(is_allowed) {
                return Err(
                    entry.error(format!("a name must have 1 to {NAME_BYTES_MAX} letters, digits, `.`, `_` and `-`"))
                );
            }
            check_shape(entry, *shape)
        }),
        Shape::Object(keys) => {
            field.entries().iter().try_for_each(|(name, entry)| match keys.iter().find(|key| key.0 == *name) {
                Some(key) => check_shape(entry, key.1),
                None if name.starts_with("x-") => Ok(()),
                None => Err(unknown(name, entry, keys)),
            })
        }
        _ => Ok(()),
    }
}

fn unknown(name: &str, entry: &Field, keys: &[Key]) -> Error {
    let is_service = entry.get("image").or(entry.get("build")).is_some();
    let hint = if is_service {
        "Indent each service by one level under the top-level key `services`."
    } else {
        "Check the key's spelling and indentation. Keys of your own must start with `x-`."
    };
    entry.finding("unknown key").suggest(name, keys.iter().map(|key| key.0)).with_hint(hint).into()
}

/// Adds a note or a refusal for each key of a checked object that is not honoured.
pub(crate) fn report(reader: &mut Reader, object: &Field, keys: &[Key]) {
    for (name, entry) in object.entries() {
        match keys.iter().find(|key| key.0 == name) {
            Some(Key(_, shape, Class::Honoured)) => report_parts(reader, &entry, *shape),
            Some(Key(_, _, Class::ByValue(class))) => {
                let is_list = matches!(entry.node.value, Value::List(_));
                let parts = if entry.is_map() {
                    entry.entries().into_iter().map(|entry| entry.1).collect()
                } else {
                    entry.items()
                };
                for part in if is_list || entry.is_map() { parts } else { vec![entry] } {
                    apply(reader, &part, class(part.text()));
                }
            }
            Some(Key(_, shape, class)) if !is_empty(&entry, *shape) => apply(reader, &entry, *class),
            _ => {}
        }
    }
}

fn report_parts(reader: &mut Reader, field: &Field, shape: Shape) {
    match shape.select(&field.node.value) {
        Some(Shape::Object(keys)) => report(reader, field, keys),
        Some(Shape::List(shape)) => field.items().iter().for_each(|item| report_parts(reader, item, *shape)),
        Some(Shape::Named(shape)) => field.entries().iter().for_each(|(_, entry)| report_parts(reader, entry, *shape)),
        _ => {}
    }
}

fn is_empty(field: &Field, shape: Shape) -> bool {
    match &field.node.value {
        Value::List(items) => items.is_empty(),
        Value::Map(entries) => entries.is_empty(),
        value if matches!(shape.select(value), Some(Shape::Flag)) => field.flag() == Ok(false),
        _ => field.text().is_empty(),
    }
}

fn apply(reader: &mut Reader, field: &Field, class: Class) {
    match class {
        Class::Ignored(reason) => ignore(reader, field, reason),
        Class::Refused(reason) => refuse(reader, field, reason),
        Class::Honoured | Class::ByValue(_) | Class::InUse => {}
    }
}

/// Adds a note about a key that has no effect.
pub(crate) fn ignore(reader: &mut Reader, field: &Field, reason: &str) {
    reader.notes.push(field.finding(format!("has no effect: {reason}")));
}

/// Adds a refusal, which repeats the value if it is a short string.
pub(crate) fn refuse(reader: &mut Reader, field: &Field, reason: &str) {
    let message = match &field.node.value {
        Value::Text(text) if text.len() <= 120 && field.flag().is_err() => {
            format!("{text:?} is not supported: {reason}")
        }
        _ => format!("not supported: {reason}"),
    };
    let hint = "Remove the key, or give its service a profile so that it is left out.";
    reader.refusals.push(field.finding(message).with_hint(hint));
}
