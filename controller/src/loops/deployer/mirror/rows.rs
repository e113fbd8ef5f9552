//! The parts of the cell's records that deployments observe.

use api::cell::{CLAIMS, ENDED, FORMATIONS, HOSTS, ONEOFFS, PRESENCE, Presence, STATUS, TROUBLE};
use serde::Serialize;
use serde::de::DeserializeOwned;
use store_client::Record;
use store_client::table::{Row, Table};
use types::cell::{FormationCondition, FormationSpec, OneOff};
use types::host::{Claim, EndedJob, Host};
use types::job::JobStatus;

use super::Rows;
use crate::records::deployments::COMMAND_TYPE;

/// A row of the cell. Specs have no values of variables.
#[derive(Debug)]
pub(crate) enum CellRow {
    Host(Box<Row<Host>>),
    Presence(Box<Row<Presence>>),
    Claim(Box<Row<Claim>>),
    Status(Box<Row<JobStatus>>),
    Formation(Box<Row<FormationSpec>>),
    Trouble(Box<Row<FormationCondition>>),
    Ended(Box<Row<EndedJob>>),
    /// A request for a release command.
    Command(Box<Row<OneOff>>),
}

impl CellRow {
    pub(crate) fn of(record: &Record) -> Option<CellRow> {
        if let Some(mut row) = read(&CLAIMS, record) {
            row.value.spec.drop_values();
            return Some(CellRow::Claim(row.into()));
        }
        if let Some(mut row) = read(&ONEOFFS, record) {
            row.value.spec.drop_values();
            return (row.value.spec.process_type.as_str() == COMMAND_TYPE).then(|| CellRow::Command(row.into()));
        }
        None.or_else(|| Some(CellRow::Status(read(&STATUS, record)?.into())))
            .or_else(|| Some(CellRow::Formation(read(&FORMATIONS, record)?.map(FormationSpec::without_values).into())))
            .or_else(|| Some(CellRow::Ended(read(&ENDED, record)?.into())))
            .or_else(|| Some(CellRow::Trouble(read(&TROUBLE, record)?.into())))
            .or_else(|| Some(CellRow::Host(read(&HOSTS, record)?.into())))
            .or_else(|| Some(CellRow::Presence(read(&PRESENCE, record)?.into())))
    }

    /// The id of the claim that the row belongs to.
    pub(super) fn job(&self) -> Option<&str> {
        match self {
            CellRow::Claim(row) => Some(&row.id),
            CellRow::Status(row) => Some(&row.id),
            _ => None,
        }
    }
}

/// A record as a row, if it is of that table.
pub(crate) fn read<T: Serialize + DeserializeOwned>(table: &Table<T>, record: &Record) -> Option<Row<T>> {
    record.key.starts_with(table.prefix()).then(|| table.readable(record))?
}

pub(crate) fn remove<T: Serialize + DeserializeOwned>(table: &Table<T>, rows: &mut Rows<T>, key: &str) {
    if let Some(id) = key.strip_prefix(table.prefix()) {
        rows.remove(id);
    }
}
