//! Prepares a new preview. Its record is its app.

mod prepare;

use std::time::Duration;

use api::objects::APPS;
use os::clock::WallTime;
use store_client::table::{Row, Table};
use types::app::App;
use types::preview::PreviewPhase;
use types::{ApiError, Code};

use super::runner::{Operation, State};
use crate::records::state::Controller;

/// The pause before a preparation is tried again, and the time after its start at which it fails.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
const PREPARE_TIMEOUT: Duration = Duration::from_hours(1);

pub(super) struct Preparation;

impl Operation for Preparation {
    type Record = App;

    const NAME: &'static str = "preview";
    const TABLE: Table<App> = APPS;

    fn state(app: &App) -> State {
        let is_preparing = app.preview.as_ref().is_some_and(|preview| preview.phase == PreviewPhase::Preparing);
        if is_preparing { State::Open } else { State::Idle }
    }

    fn resume(_: &Controller, _: &Row<App>) -> Result<Preparation, ApiError> {
        Ok(Preparation)
    }

    fn step(&mut self, controller: &Controller, row: &Row<App>) -> Result<Duration, ApiError> {
        let app = &row.value;
        let Err(error) = prepare::run(controller, &app.id) else { return Ok(Duration::ZERO) };
        let is_transient = error.retryable || matches!(error.code, Code::Unavailable | Code::StoreUnavailable);
        let start = app.created_at.as_deref().and_then(WallTime::parse);
        if !is_transient || start.is_none_or(|start| os::clock::wall().since(start) > PREPARE_TIMEOUT) {
            log::warn!(app:% = app.id, error:% = error; "preview not prepared");
            prepare::finish(controller, &app.id, PreviewPhase::Failed, Some(&error.message))?;
        }
        Ok(RETRY_INTERVAL)
    }
}
