//! Large JSON values with secrets, sealed and in parts that fit into a row.

use api::controller::InputPart;
use api::keyring::Confidential;
use serde::Serialize;
use serde::de::DeserializeOwned;
use store_client::StoreClient;
use store_client::table::Table;
use types::ApiError;

use crate::records::change::{event_key, json};
use crate::records::secrets;
use crate::records::state::Controller;

const PART_BYTES: usize = 256 * 1024;

/// A table of such values. Each has a key of two segments.
pub(crate) struct SealedJson {
    pub(crate) table: Table<InputPart>,
    /// The owner of the values for the keyring, which takes anything of the form of an id.
    pub(crate) owner: &'static str,
}

impl SealedJson {
    pub(crate) fn put(
        &self,
        controller: &Controller,
        [id, item]: [&str; 2],
        value: &impl Serialize,
    ) -> Result<(), ApiError> {
        let text = json(value);
        let mut rest = text.as_str();
        let mut number = 0;
        while !rest.is_empty() {
            let (part, after) = rest.split_at(rest.floor_char_boundary(PART_BYTES));
            // The mark keeps a part that is stored without a key from looking sealed.
            let mut part = format!("={part}");
            secrets::seal_texts(controller, self.owner, std::iter::once(&mut part))?;
            self.table.put(&controller.store, &[id, item, &event_key(number)], &InputPart(Confidential(part)), None)?;
            (rest, number) = (after, number + 1);
        }
        Ok(())
    }

    /// Returns `None` if the value is missing, or the key that sealed it is lost.
    pub(crate) fn get<T: DeserializeOwned>(
        &self,
        controller: &Controller,
        store: &StoreClient,
        key: [&str; 2],
    ) -> Result<Option<T>, ApiError> {
        let mut text = String::new();
        for row in self.table.list(store, &key)?.0 {
            let mut part = row.value.0.0;
            secrets::open_texts(controller, self.owner, std::iter::once(&mut part))?;
            text.push_str(part.strip_prefix('=').unwrap_or_default());
        }
        // A value that was written again may be shorter, so that parts of the earlier one follow it.
        Ok(serde_json::Deserializer::from_str(&text).into_iter().next().and_then(Result::ok))
    }
}
