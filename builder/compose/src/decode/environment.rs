//! The variables of a service and the arguments of its build.

use std::collections::BTreeMap;

use stdx::IntoTree as _;

use super::{Decoder, last_of_each};
use crate::Error;
use crate::node::{Field, Value, Variables};
use crate::reader::EnvFormat;

impl Decoder<'_, '_> {
    /// Returns the variables of `env_file`, overridden by those of `environment`.
    pub(super) fn environment(&mut self, service: &Field) -> Result<BTreeMap<String, Option<String>>, Error> {
        let mut own = self.pairs(service, "environment")?;
        let known: Variables = own.iter().filter_map(|(name, value)| Some((name.clone(), value.clone()?))).into_map();
        let mut files = Vec::new();
        for item in service.items_of("env_file") {
            let path = if item.is_map() { item.require("path")? } else { item.clone() };
            files.push((self.reader.path(path.node, path.text()), item));
        }
        let mut variables = Variables::new();
        for (path, item) in last_of_each(files, |(path, _)| path.clone()) {
            let format = match item.get("format") {
                None => EnvFormat::Compose,
                Some(format) if format.text() == "raw" => EnvFormat::Raw,
                Some(format) => return Err(format.expected("`raw`")),
            };
            if item.read("required", Field::flag)?.unwrap_or(true) || self.reader.source.kind(&path).is_some() {
                self.reader.env_file(&path, format, Some(&item), &[&self.scope.variables, &known], &mut variables)?;
            }
        }
        let mut environment: BTreeMap<_, _> = variables.into_iter().map(|(name, value)| (name, Some(value))).into_map();
        environment.append(&mut own);
        Ok(environment)
    }

    /// Reads a mapping of variables. A name without a value takes it from the environment.
    pub(super) fn pairs(&mut self, parent: &Field, key: &str) -> Result<BTreeMap<String, Option<String>>, Error> {
        let mut pairs = BTreeMap::new();
        for (name, entry) in parent.entries_of(key) {
            // `- ${NAME:+KEY=VALUE}` leaves an empty entry.
            if name.is_empty() && matches!(entry.node.value, Value::Null) {
                continue;
            }
            if name.is_empty() || name.ends_with(char::is_whitespace) {
                return Err(entry.error("expected NAME=VALUE, with a name and without a space before the `=`"));
            }
            let value = match &entry.node.value {
                Value::Null => self.reader.variable(&self.scope.variables, name),
                Value::Number { text, written } | Value::Timestamp { text, written } if text != written => {
                    let message = "YAML reads the value as a number or a date, so it is not passed on as it is written";
                    self.reader.notes.push(entry.finding(message).with_hint("Put the value in quotes."));
                    Some(text.clone())
                }
                _ => Some(entry.text().to_owned()),
            };
            self.reader.budget.spend(value.as_ref().map_or(0, String::len), || entry.node.location())?;
            pairs.insert(name.to_owned(), value);
        }
        Ok(pairs)
    }
}
