//! The tree of a YAML document, and typed access to it with errors that name the place.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use crate::limits::{LIST_BYTES, MAP_BYTES, NODE_BYTES};
use crate::{Error, Finding, Location, units};

/// Variables by name.
pub(crate) type Variables = BTreeMap<String, String>;

/// The project that a file is read for: the main one, or one of `include`.
#[derive(Debug, Default)]
pub(crate) struct Scope {
    pub directory: PathBuf,
    /// The variables of its env files.
    pub variables: Variables,
}

/// The file that a node comes from.
#[derive(Debug, Default)]
pub(crate) struct Origin {
    pub name: String,
    /// The start of relative paths. It differs from the scope's directory in a file of `extends`.
    pub base: PathBuf,
    pub scope: Rc<Scope>,
}

#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub value: Value,
    pub tag: Option<MergeTag>,
    pub origin: Rc<Origin>,
    /// The line of the node, or of its key in a mapping.
    pub line: u32,
}

#[derive(Clone, Debug)]
pub(crate) enum Value {
    Null,
    Bool(bool),
    /// A number. `text` is the form that Compose passes on, such as `1.1` for `1.10`.
    Number {
        text: String,
        written: String,
    },
    /// A date, with or without a time. `text` is the form that Compose passes on.
    Timestamp {
        text: String,
        written: String,
    },
    Text(String),
    List(Vec<Node>),
    Map(BTreeMap<String, Node>),
}

/// `!reset` and `!override`, which discard the value of earlier files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MergeTag {
    Reset,
    Override,
}

impl Node {
    /// Returns a node with another value at the same place.
    pub(crate) fn with(&self, value: Value) -> Node {
        Node { value, tag: None, origin: Rc::clone(&self.origin), line: self.line }
    }

    pub(crate) fn location(&self) -> Location {
        Location { file: self.origin.name.clone(), line: self.line }
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Node> {
        if let Value::Map(entries) = &self.value { entries.get(name) } else { None }
    }

    pub(crate) fn entries_mut(&mut self) -> Option<&mut BTreeMap<String, Node>> {
        if let Value::Map(entries) = &mut self.value { Some(entries) } else { None }
    }

    pub(crate) fn get_mut(&mut self, name: &str) -> Option<&mut Node> {
        self.entries_mut()?.get_mut(name)
    }

    /// Returns the memory that a copy needs.
    pub(crate) fn bytes(&self) -> usize {
        NODE_BYTES
            + match &self.value {
                Value::Null | Value::Bool(_) => 0,
                Value::Number { written: text, .. } | Value::Timestamp { written: text, .. } | Value::Text(text) => {
                    text.len()
                }
                Value::List(items) => LIST_BYTES + items.iter().map(Node::bytes).sum::<usize>(),
                Value::Map(entries) => {
                    MAP_BYTES + entries.iter().map(|(name, node)| name.len() + node.bytes()).sum::<usize>()
                }
            }
    }

    /// Returns the number of nested collections.
    pub(crate) fn height(&self) -> usize {
        match &self.value {
            Value::List(items) => 1 + items.iter().map(Node::height).max().unwrap_or(0),
            Value::Map(entries) => 1 + entries.values().map(Node::height).max().unwrap_or(0),
            _ => 0,
        }
    }
}

/// Returns the path of the entry `name` of the mapping at `key`.
pub(crate) fn child_key(key: &str, name: &str) -> String {
    if key.is_empty() { name.to_owned() } else { format!("{key}.{name}") }
}

/// A node with the path of its key.
#[derive(Clone, Debug)]
pub(crate) struct Field<'a> {
    pub node: &'a Node,
    pub key: String,
}

impl<'a> Field<'a> {
    pub(crate) fn new(node: &'a Node, key: impl Into<String>) -> Self {
        Self { node, key: key.into() }
    }

    /// Returns the field at a path such as `deploy.replicas`, unless it is absent or null.
    pub(crate) fn get(&self, path: &str) -> Option<Field<'a>> {
        let node = path.split('.').try_fold(self.node, |node, name| node.get(name))?;
        (!matches!(node.value, Value::Null)).then(|| Field::new(node, child_key(&self.key, path)))
    }

    /// Converts the field at a path, if there is one.
    pub(crate) fn read<T>(
        &self,
        path: &str,
        convert: impl FnOnce(&Field<'a>) -> Result<T, Error>,
    ) -> Result<Option<T>, Error> {
        self.get(path).as_ref().map(convert).transpose()
    }

    pub(crate) fn require(&self, name: &str) -> Result<Field<'a>, Error> {
        self.get(name).ok_or_else(|| self.error(format!("the key `{name}` is missing")))
    }

    /// Returns the scalar at a path, unless it is absent or empty.
    pub(crate) fn string(&self, path: &str) -> Option<String> {
        self.get(path).map(|field| field.text().to_owned()).filter(|text| !text.is_empty())
    }

    /// Returns the boolean at a path. The default is false.
    pub(crate) fn is_set(&self, path: &str) -> Result<bool, Error> {
        Ok(self.read(path, Field::flag)?.unwrap_or(false))
    }

    /// Returns the items of a list, and nothing for any other value.
    pub(crate) fn items(&self) -> Vec<Field<'a>> {
        let Value::List(items) = &self.node.value else { return Vec::new() };
        items.iter().enumerate().map(|(index, node)| Field::new(node, format!("{}[{index}]", self.key))).collect()
    }

    /// Returns the entries of a mapping, and nothing for any other value.
    pub(crate) fn entries(&self) -> Vec<(&'a str, Field<'a>)> {
        let Value::Map(entries) = &self.node.value else { return Vec::new() };
        entries.iter().map(|(name, node)| (name.as_str(), Field::new(node, child_key(&self.key, name)))).collect()
    }

    pub(crate) fn items_of(&self, path: &str) -> Vec<Field<'a>> {
        self.get(path).map(|field| field.items()).unwrap_or_default()
    }

    pub(crate) fn entries_of(&self, path: &str) -> Vec<(&'a str, Field<'a>)> {
        self.get(path).map(|field| field.entries()).unwrap_or_default()
    }

    pub(crate) fn is_map(&self) -> bool {
        matches!(self.node.value, Value::Map(_))
    }

    /// Returns a scalar as text. Null and collections are empty.
    pub(crate) fn text(&self) -> &'a str {
        match &self.node.value {
            Value::Bool(true) => "true",
            Value::Bool(false) => "false",
            Value::Number { text, .. } | Value::Timestamp { text, .. } | Value::Text(text) => text,
            Value::Null | Value::List(_) | Value::Map(_) => "",
        }
    }

    /// Reads a boolean. The spellings of YAML 1.1 are accepted wherever a boolean is expected.
    pub(crate) fn flag(&self) -> Result<bool, Error> {
        match self.text().to_lowercase().as_str() {
            "true" | "yes" | "y" | "on" => Ok(true),
            "false" | "no" | "n" | "off" => Ok(false),
            _ => Err(self.expected("true or false")),
        }
    }

    pub(crate) fn integer<T: std::str::FromStr>(&self) -> Result<T, Error> {
        self.text().parse().map_err(|_| self.expected("a whole number in the range of this setting"))
    }

    /// Reads a size in bytes. 0 and -1 both mean that there is none.
    pub(crate) fn size(&self) -> Result<Option<u64>, Error> {
        if self.text() == "-1" {
            return Ok(None);
        }
        let bytes = units::parse_bytes(self.text()).ok_or_else(|| self.expected("a size such as 512m or 2g"))?;
        Ok((bytes != 0).then_some(bytes))
    }

    pub(crate) fn duration(&self) -> Result<Duration, Error> {
        units::parse_duration(self.text()).ok_or_else(|| self.expected("a duration such as 30s or 1m30s"))
    }

    /// Reads permission bits: a number, or a string with octal digits.
    pub(crate) fn mode(&self) -> Result<u32, Error> {
        let radix = if matches!(self.node.value, Value::Number { .. }) { 10 } else { 8 };
        let mode = u32::from_str_radix(self.text(), radix).ok().filter(|mode| *mode <= 0o7777);
        mode.ok_or_else(|| self.expected("an octal mode such as 0440"))
    }

    pub(crate) fn finding(&self, message: impl Into<String>) -> Finding {
        Finding { key: self.key.clone(), ..Finding::new(message).at(self.node.location()) }
    }

    pub(crate) fn error(&self, message: impl Into<String>) -> Error {
        self.finding(message).into()
    }

    /// Returns an error that quotes the scalar.
    pub(crate) fn expected(&self, expected: &str) -> Error {
        let text: String = self.text().chars().take(80).collect();
        self.error(format!("expected {expected}, found {text:?}"))
    }

    /// Returns an error that names the value's type.
    pub(crate) fn wrong_type(&self, expected: &str) -> Error {
        let found = match self.node.value {
            Value::Null => "no value",
            Value::Bool(_) => "a boolean",
            Value::Number { .. } => "a number",
            Value::Timestamp { .. } => "a date",
            Value::Text(_) => "a string",
            Value::List(_) => "a list",
            Value::Map(_) => "a mapping",
        };
        let finding = self.finding(format!("expected {expected}, found {found}"));
        match self.node.value {
            Value::Null => finding.with_hint("Remove the key, or indent its value below it."),
            Value::Map(_) if expected.starts_with("a string") => {
                finding.with_hint("Put the text in quotes if it contains a colon and a space.")
            }
            Value::Text(_) | Value::List(_) | Value::Map(_) => finding,
            _ if expected.starts_with("a string") => finding.with_hint("Put the value in quotes."),
            _ => finding,
        }
        .into()
    }
}
