//! Records the loops that keep failing, so that they become conditions.

use api::objects::LOOP_FAILURES;
use store_client::{StoreClient, StoreError};
use types::ApiError;

/// The failed passes in a row from which a loop's error is stored. A conflict or an election causes fewer.
const FAILURES_MIN: u32 = 3;

/// The recent outcomes of one loop in one term.
pub(super) struct Failures {
    /// The loop's work, as the words after "cannot".
    work: &'static str,
    in_a_row: u32,
    /// Whether the store has the present state. An earlier leader may have left a row.
    is_stored: bool,
}

impl Failures {
    pub(super) fn new(work: &'static str) -> Failures {
        Failures { work, in_a_row: 0, is_stored: false }
    }

    /// Record the outcome of a pass, and log its error.
    pub(super) fn record<T>(&mut self, store: &StoreClient, outcome: &Result<T, ApiError>) {
        match outcome {
            Ok(_) => {
                if self.in_a_row > 0 || !self.is_stored {
                    self.is_stored = self.clear(store).is_ok();
                }
                self.in_a_row = 0;
            }
            Err(error) => {
                log::warn!(error:% = error; "cannot {}; retrying", self.work);
                self.in_a_row = self.in_a_row.saturating_add(1);
                if self.in_a_row == FAILURES_MIN || (self.in_a_row > FAILURES_MIN && !self.is_stored) {
                    self.is_stored = LOOP_FAILURES.put(store, &[self.work], &error.message, None).is_ok();
                }
            }
        }
    }

    fn clear(&self, store: &StoreClient) -> Result<(), StoreError> {
        if LOOP_FAILURES.get(store, &[self.work])?.is_some() {
            LOOP_FAILURES.delete(store, &[self.work])?;
        }
        Ok(())
    }
}
