//! Prepares a new preview. Its record is its app.

mod prepare;
mod project;
mod steps;

pub(crate) use prepare::copies;

use std::time::Duration;

use api::objects::APPS;
use os::clock::WallTime;
use store_client::table::{Row, Table};
use types::app::App;
use types::operation::Operation as Listed;
use types::preview::PreviewPhase;
use types::{ApiError, Code};

use super::runner::{Open, Operation, State};
use crate::records::state::Controller;

/// The pause before a preparation is tried again, and the time after its start at which it fails.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
const PREPARE_TIMEOUT: Duration = Duration::from_hours(1);

fn deadline(app: &App) -> WallTime {
    let start_ms = app.created_at.as_deref().and_then(WallTime::parse).map_or(0, WallTime::unix_millis);
    WallTime::from_unix_millis(start_ms + PREPARE_TIMEOUT.as_secs() * 1_000)
}

pub(super) struct Preparation;

impl Operation for Preparation {
    type Record = App;

    const NAME: &'static str = "preview";
    const TABLE: Table<App> = APPS;

    fn state(app: &App) -> State {
        let is_preparing = app
            .preview
            .as_ref()
            .is_some_and(|preview| preview.phase == PreviewPhase::Preparing && preview.group.is_none());
        if is_preparing { State::Open } else { State::Idle }
    }

    fn resume(_: &Controller, _: &Row<App>) -> Result<Preparation, ApiError> {
        Ok(Preparation)
    }

    fn step(&mut self, controller: &Controller, row: &Row<App>) -> Result<Duration, ApiError> {
        let app = &row.value;
        let Err(error) = prepare::run(controller, &app.id) else { return Ok(Duration::ZERO) };
        let is_transient = error.retryable || matches!(error.code, Code::Unavailable | Code::StoreUnavailable);
        if !is_transient || os::clock::wall() > deadline(app) {
            log::warn!(app:% = app.id, error:% = error; "preview not prepared");
            prepare::finish(controller, &app.id, PreviewPhase::Failed, &[error.message])?;
        }
        Ok(RETRY_INTERVAL)
    }

    fn of_app(controller: &Controller, app: &App) -> Result<Open<Self>, ApiError> {
        let row = APPS
            .get(&controller.store, &[app.id.as_str()])?
            .filter(|row| Preparation::state(&row.value) == State::Open);
        let listed = Listed {
            id: app.id.to_string(),
            summary: "preparation of the preview: creating its data".to_owned(),
            deadline: Some(deadline(app).to_string()),
            ..Listed::default()
        };
        Ok(Vec::from_iter(row.map(|row| (row, listed))))
    }
}
