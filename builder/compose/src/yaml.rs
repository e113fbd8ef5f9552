//! YAML text to trees of nodes, with aliases and merge keys resolved within limits.

use std::collections::BTreeMap;
use std::rc::Rc;

use granit_parser::{Event, Parser, ScalarStyle, ScanError, Span, Tag};

use crate::limits::{Budget, DEPTH_MAX, FILE_BYTES_MAX, LIST_BYTES, MAP_BYTES, NODE_BYTES, REPAIRS_MAX};
use crate::node::{MergeTag, Node, Origin, Value};
use crate::{Error, Finding, Location};

pub(crate) mod encoding;
mod scalar;

/// Parses a file with one YAML document, within the limits on size, depth and alias expansion. `file` is its name in errors.
///
/// An empty file is null. A date, and a number that JSON would write differently, such as `3.10` or `010`, stay strings.
pub fn parse_yaml(file: &str, bytes: &[u8]) -> Result<serde_json::Value, Error> {
    let origin = Rc::new(Origin { name: file.to_owned(), ..Origin::default() });
    match parse(bytes, &origin, &mut Budget::default())?.as_slice() {
        [] => Ok(serde_json::Value::Null),
        [document] => Ok(to_json(document)),
        [_, second, ..] => Err(Finding::new("expected one YAML document, found a second").at(second.location()).into()),
    }
}

fn to_json(node: &Node) -> serde_json::Value {
    match &node.value {
        Value::Null => serde_json::Value::Null,
        Value::Bool(value) => (*value).into(),
        Value::Number { written, .. } => match written.parse::<serde_json::Number>() {
            Ok(number) if number.to_string() == *written => number.into(),
            _ => written.as_str().into(),
        },
        Value::Timestamp { written: text, .. } | Value::Text(text) => text.as_str().into(),
        Value::List(items) => items.iter().map(to_json).collect(),
        Value::Map(entries) => entries.iter().map(|(name, node)| (name.clone(), to_json(node))).collect(),
    }
}

/// Parses the documents of a file, and leaves out the empty ones.
pub(crate) fn parse(bytes: &[u8], origin: &Rc<Origin>, budget: &mut Budget) -> Result<Vec<Node>, Error> {
    let place = |line| Location { file: origin.name.clone(), line };
    check_size(bytes, &origin.name)?;
    let text = encoding::decode(bytes).map_err(|line| encoding::invalid(place(line)))?;
    let text = repaired(text).map_err(|error| {
        let message = format!("invalid YAML at column {}: {}", error.marker().col() + 1, error.info());
        Finding::new(message)
            .at(place(line_number(error.marker().line())))
            .with_hint("Indent with spaces, and put values with special characters in quotes.")
    })?;
    // The text has been parsed once, so there is no error. Events are not collected: together they would exceed the budget.
    let mut tree = Tree { events: &mut events(&text).map_while(Result::ok), origin, budget, anchors: BTreeMap::new() };
    let mut documents = Vec::new();
    while let Some(document) = tree.node(0)? {
        if !matches!(document.value, Value::Null) {
            documents.push(document);
        }
    }
    Ok(documents)
}

pub(crate) fn check_size(bytes: &[u8], file: &str) -> Result<(), Error> {
    if bytes.len() <= FILE_BYTES_MAX {
        return Ok(());
    }
    let message = format!("the file is larger than {} MiB", FILE_BYTES_MAX >> 20);
    Err(Finding::new(message).at(Location { file: file.to_owned(), line: 0 }).into())
}

fn line_number(line: usize) -> u32 {
    u32::try_from(line).unwrap_or(u32::MAX)
}

fn events(text: &str) -> impl Iterator<Item = Result<(Event<'static>, Span), ScanError>> {
    let options = granit_parser::options! { block_scalar_eof_without_line_feed: true };
    Parser::new_from_str_with_options(text, options).map(|item| item.map(|(event, span)| (event.into_owned(), span)))
}

/// Returns the text if it is valid. Two forms that YAML forbids and Compose accepts are rewritten: a comment directly after a quote
/// or a bracket, and a lone `-` in brackets, as in `[wget, -O, -, URL]`.
fn repaired(mut text: String) -> Result<String, ScanError> {
    let mut repairs = 0;
    loop {
        let Some(error) = events(&text).find_map(Result::err) else { return Ok(text) };
        let offset = text.char_indices().nth(error.marker().index()).map_or(text.len(), |(offset, _)| offset);
        let (before, after) = text.split_at(offset);
        repairs += 1;
        if repairs > REPAIRS_MAX {
            return Err(error);
        } else if after.starts_with('#') && before.ends_with(['"', '\'', ']', '}', ',', '[', '{']) {
            text.insert(offset, ' ');
        } else if after.strip_prefix('-').is_some_and(|after| after.starts_with([',', ']', '}'])) {
            text.replace_range(offset..=offset, "'-'");
        } else {
            return Err(error);
        }
    }
}

struct Tree<'a> {
    events: &'a mut dyn Iterator<Item = (Event<'static>, Span)>,
    origin: &'a Rc<Origin>,
    budget: &'a mut Budget,
    anchors: BTreeMap<usize, Node>,
}

impl Tree<'_> {
    /// Returns the next node, or `None` at the end of the collection or of the file.
    fn node(&mut self, depth: usize) -> Result<Option<Node>, Error> {
        let is_content =
            |event: &Event| event.is_node() || matches!(event, Event::SequenceEnd { .. } | Event::MappingEnd { .. });
        let Some((event, span)) = (&mut self.events).find(|(event, _)| is_content(event)) else { return Ok(None) };
        let line = line_number(span.start.line());
        let mut node = Node { value: Value::Null, tag: merge_tag(event.tag()), origin: Rc::clone(self.origin), line };
        let mut bytes = NODE_BYTES;
        match &event {
            Event::Scalar { value, style, tag, .. } => {
                let is_typed = match tag {
                    Some(tag) => matches!(tag.core_suffix(), Some("int" | "float" | "bool" | "null")),
                    None => matches!(style, ScalarStyle::Plain { .. }),
                };
                node.value = if is_typed { scalar::resolve(value) } else { Value::Text(value.to_string()) };
                bytes += value.len();
            }
            Event::Alias { anchor_id, .. } => {
                let target =
                    self.anchors.get(anchor_id).ok_or_else(|| invalid(&node, "an alias is inside its own anchor"))?;
                self.budget.spend(target.bytes(), || node.location())?;
                check_depth(&node, depth + target.height())?;
                node = Node { line, ..target.clone() };
            }
            Event::SequenceStart { .. } => {
                check_depth(&node, depth + 1)?;
                let items = std::iter::from_fn(|| self.node(depth + 1).transpose());
                node.value = Value::List(items.collect::<Result<_, _>>()?);
                bytes += LIST_BYTES;
            }
            Event::MappingStart { .. } => {
                check_depth(&node, depth + 1)?;
                node.value = Value::Map(self.mapping(depth + 1)?);
                bytes += MAP_BYTES;
            }
            _ => return Ok(None),
        }
        self.budget.spend(bytes, || node.location())?;
        if let Some(anchor) = event.anchor_id().filter(|anchor| *anchor != 0 && !event.is_alias()) {
            self.budget.spend(node.bytes(), || node.location())?;
            self.anchors.insert(anchor, node.clone());
        }
        Ok(Some(node))
    }

    fn mapping(&mut self, depth: usize) -> Result<BTreeMap<String, Node>, Error> {
        let mut entries = BTreeMap::<String, Node>::new();
        while let Some(key) = self.node(depth)? {
            let name = match &key.value {
                Value::Text(name) | Value::Number { written: name, .. } | Value::Timestamp { written: name, .. } => {
                    name.clone()
                }
                Value::Bool(name) => name.to_string(),
                _ => {
                    return Err(invalid(
                        &key,
                        "a key must be a string; put a value that starts with `{` or `[` in quotes",
                    ));
                }
            };
            if let Some(first) = entries.get(&name) {
                return Err(invalid(&key, &format!("the key {name:?} is already defined at line {}", first.line)));
            }
            let value = self.node(depth)?.unwrap_or_else(|| key.with(Value::Null));
            entries.insert(name, Node { line: key.line, ..value });
        }
        if let Some(merged) = entries.remove("<<") {
            inherit(&mut entries, merged)?;
        }
        Ok(entries)
    }
}

/// Applies a merge key. A mapping's own entries come first, then those of the earliest merged mapping.
fn inherit(entries: &mut BTreeMap<String, Node>, merged: Node) -> Result<(), Error> {
    let parents = if let Value::List(parents) = merged.value { parents } else { vec![merged] };
    for parent in parents {
        let Value::Map(inherited) = parent.value else {
            return Err(invalid(&parent, "`<<` needs a mapping or a list of mappings"));
        };
        for (name, node) in inherited {
            let own = entries.entry(name).or_insert_with(|| node.clone());
            // `!reset` discards the values of other files, but not that of an anchor.
            if own.tag == Some(MergeTag::Reset) && node.tag != Some(MergeTag::Reset) {
                *own = Node { tag: Some(MergeTag::Override), ..node };
            }
        }
    }
    Ok(())
}

fn merge_tag(tag: Option<&Tag>) -> Option<MergeTag> {
    match tag?.original().as_str() {
        "!reset" => Some(MergeTag::Reset),
        "!override" => Some(MergeTag::Override),
        _ => None,
    }
}

fn check_depth(node: &Node, depth: usize) -> Result<(), Error> {
    if depth > DEPTH_MAX {
        Err(invalid(node, &format!("the document is nested more than {DEPTH_MAX} deep")))
    } else {
        Ok(())
    }
}

fn invalid(node: &Node, message: &str) -> Error {
    Finding::new(message).at(node.location()).into()
}
