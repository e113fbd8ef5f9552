//! The SQL that repeats a change in the copy of a table.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::{Change, Fields, Value};

/// A name in quotes.
#[must_use]
pub fn identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// A string constant, for a session with `standard_conforming_strings`.
#[must_use]
pub fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// A column of the source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Column {
    /// Its name, in quotes.
    pub name: String,
    /// Whether it is part of the key by which the log identifies rows.
    pub is_key: bool,
    /// Whether it is `GENERATED ALWAYS AS IDENTITY`, so that no update can set it.
    pub is_identity: bool,
    /// Whether the server computes it.
    pub is_generated: bool,
}

/// A table of the source that has rows of its own.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Table {
    /// Its schema and its name, each in quotes.
    pub name: String,
    /// Its columns.
    pub columns: Vec<Column>,
    /// Whether a foreign key may refer to it, so that it cannot be truncated alone.
    pub is_referenced: bool,
}

fn value_of<'a>(fields: &'a Fields, column: &str) -> Option<&'a Value> {
    fields.iter().find(|(name, _)| name == column).map(|(_, value)| value)
}

fn constant(value: &Value) -> String {
    match value {
        Value::Text(text) => literal(text),
        Value::Null | Value::Unchanged => "null".into(),
    }
}

impl Table {
    /// Whether the log identifies the rows that are updated or deleted.
    #[must_use]
    pub fn has_key(&self) -> bool {
        self.columns.iter().any(|column| column.is_key)
    }

    /// The list of the columns that are copied.
    #[must_use]
    pub fn stored_columns(&self) -> String {
        let stored = self.columns.iter().filter(|column| !column.is_generated);
        Vec::from_iter(stored.map(|column| column.name.as_str())).join(", ")
    }

    /// The statement that deletes all rows.
    #[must_use]
    pub fn emptying(&self) -> String {
        format!("{} only {};", if self.is_referenced { "delete from" } else { "truncate" }, self.name)
    }

    /// The condition that finds the row with this key, if all of the key is there.
    fn condition(&self, fields: &Fields) -> Option<String> {
        let mut parts = Vec::new();
        for column in self.columns.iter().filter(|column| column.is_key) {
            let Value::Text(text) = value_of(fields, &column.name)? else { return None };
            parts.push(format!("{} = {}", column.name, literal(text)));
        }
        if parts.is_empty() { None } else { Some(parts.join(" and ")) }
    }

    fn column_is(&self, name: &str, property: fn(&Column) -> bool) -> bool {
        self.columns.iter().any(|column| column.name == name && property(column))
    }

    /// Whether a statement can repeat the change. If not, the table must be copied again.
    #[must_use]
    pub fn can_apply(&self, change: &Change) -> bool {
        match change {
            Change::Truncate => true,
            Change::Insert(new) => !new.is_empty() && new.iter().all(|(_, value)| *value != Value::Unchanged),
            Change::Delete(old) => self.condition(old).is_some(),
            Change::Update { old, new } => {
                let mut identities = old.iter().filter(|(name, _)| self.column_is(name, |column| column.is_identity));
                let keeps_identity = identities.all(|(name, value)| value_of(new, name) == Some(value));
                keeps_identity && !new.is_empty() && self.condition(if old.is_empty() { new } else { old }).is_some()
            }
        }
    }

    /// The statement for a change that [`Table::can_apply`]. One that must find a row fails if it finds none.
    #[must_use]
    pub fn statement(&self, change: &Change) -> String {
        let name = &self.name;
        let of_one_row = |statement: String, key: &Fields| {
            let condition = self.condition(key).expect("the change can be applied");
            format!("with one as ({statement} where {condition} returning 1) select from one having 1 / count(*) < 0;")
        };
        let is_stored = |field: &&(String, Value)| !self.column_is(&field.0, |column| column.is_generated);
        match change {
            Change::Truncate => self.emptying(),
            Change::Delete(old) => of_one_row(format!("delete from only {name}"), old),
            Change::Insert(new) => {
                let stored = new.iter().filter(is_stored);
                let columns = Vec::from_iter(stored.clone().map(|(column, _)| column.as_str())).join(", ");
                let values = Vec::from_iter(stored.map(|(_, value)| constant(value))).join(", ");
                format!("insert into {name} ({columns}) overriding system value values ({values});")
            }
            Change::Update { old, new } => {
                let mut settings = Vec::new();
                for (column, value) in new.iter().filter(is_stored) {
                    if *value != Value::Unchanged && !self.column_is(column, |column| column.is_identity) {
                        settings.push(format!("{column} = {}", constant(value)));
                    }
                }
                if settings.is_empty() {
                    return String::new();
                }
                let key = if old.is_empty() { new } else { old };
                of_one_row(format!("update only {name} set {}", settings.join(", ")), key)
            }
        }
    }
}
