//! The rules by which a later file, or a service with `extends`, changes earlier values.
//!
//! Mappings are merged and lists appended, except below `x-slipway`, where a list is replaced.
//! `decode` later keeps the last of the list items that describe the same thing.

use std::collections::BTreeMap;

use crate::Error;
use crate::node::{Field, MergeTag, Node, Value};

/// The paths of the keys that a document marks with `!reset` or `!override`.
#[derive(Debug, Default)]
pub(crate) struct Resets(Vec<Vec<String>>);

impl Resets {
    /// Collects the tags of a document, and removes its nodes with `!reset`.
    pub(crate) fn take(document: &mut Node) -> Self {
        let mut resets = Self::default();
        resets.collect(document, &mut Vec::new());
        resets
    }

    fn collect(&mut self, node: &mut Node, path: &mut Vec<String>) {
        match &mut node.value {
            Value::Map(entries) => entries.retain(|name, entry| {
                path.push(name.clone());
                if entry.tag.is_some() {
                    self.0.push(path.clone());
                }
                self.collect(entry, path);
                path.pop();
                entry.tag.take() != Some(MergeTag::Reset)
            }),
            Value::List(items) => items.retain_mut(|item| {
                Self::take(item);
                item.tag.take() != Some(MergeTag::Reset)
            }),
            _ => {}
        }
    }

    /// Removes the marked keys from `earlier`, which is the part of a document at the path `prefix`.
    pub(crate) fn apply(&self, earlier: &mut Node, prefix: &[&str]) {
        for path in &self.0 {
            let Some((start, [parents @ .., name])) = path.split_at_checked(prefix.len()) else { continue };
            if start == prefix {
                let parent = parents.iter().try_fold(&mut *earlier, |node, name| node.get_mut(name));
                parent.and_then(Node::entries_mut).map(|entries| entries.remove(name));
            }
        }
    }
}

/// Merges `later` into `earlier`. Both are at `path` in their documents.
pub(crate) fn merge(earlier: &mut Node, later: Node, path: &[&str]) {
    let is_replaced =
        matches!(
            path,
            ["services", _, "command" | "entrypoint"]
                | ["services", _, "healthcheck", "test"]
                | ["services", _, "environment" | "ulimits", _]
                | ["services", _, "build", "args", _]
                | ["x-slipway", "variables", _]
        ) || (path.contains(&"x-slipway") && path.last() != Some(&"copy") && matches!(later.value, Value::List(_)));
    match (&mut earlier.value, later.value) {
        (_, Value::Null) if !is_replaced => {}
        (Value::List(items), Value::List(more)) if !is_replaced => items.extend(more),
        (Value::Map(entries), Value::Map(more)) if !is_replaced => {
            for (name, node) in more {
                match entries.get_mut(&name) {
                    Some(entry) => merge(entry, node, &[path, &[name.as_str()]].concat()),
                    None => drop(entries.insert(name, node)),
                }
            }
        }
        (_, value) => *earlier = Node { value, ..later },
    }
}

/// Rewrites the short forms of a service that must be merged with long ones.
pub(crate) fn expand_short_forms(
    service: &mut Node,
    key: &str,
    variable: &dyn Fn(&str) -> Option<String>,
) -> Result<(), Error> {
    let pair = |item: &Node, text: &str| match text.split_once('=') {
        Some((name, value)) => (name.to_owned(), item.with(Value::Text(value.to_owned()))),
        None => (text.to_owned(), item.with(variable(text).map_or(Value::Null, Value::Text))),
    };
    for (name, node) in service.entries_mut().into_iter().flatten() {
        let key = format!("{key}.{name}");
        let is_text = matches!(node.value, Value::Text(_));
        match name.as_str() {
            "env_file" | "tmpfs" if is_text => node.value = Value::List(vec![node.clone()]),
            "build" if is_text => node.value = Value::Map([("context".to_owned(), node.clone())].into()),
            "build" => {
                if let Some(args) = node.get_mut("args") {
                    list_to_map(args, &format!("{key}.args"), &pair)?;
                }
            }
            "environment" => list_to_map(node, &key, &pair)?,
            "networks" => list_to_map(node, &key, &|item, name| (name.to_owned(), item.with(Value::Null)))?,
            "depends_on" => list_to_map(node, &key, &|item, name| {
                let condition = ("condition".to_owned(), item.with(Value::Text("service_started".to_owned())));
                let required = ("required".to_owned(), item.with(Value::Bool(true)));
                (name.to_owned(), item.with(Value::Map([condition, required].into())))
            })?,
            _ => {}
        }
    }
    Ok(())
}

fn list_to_map(node: &mut Node, key: &str, entry: &dyn Fn(&Node, &str) -> (String, Node)) -> Result<(), Error> {
    if matches!(node.value, Value::List(_)) {
        let entries = Field::new(node, key).items().into_iter().map(|item| match &item.node.value {
            Value::Text(text) => Ok(entry(item.node, text)),
            _ => Err(item.wrong_type("a string")),
        });
        node.value = Value::Map(entries.collect::<Result<BTreeMap<_, _>, _>>()?);
    }
    Ok(())
}
