//! Work of several steps. Each kind has its records in a table and implements [`runner::Operation`]; the runner does the rest.
//!
//! This layer imports `records` and `changes`. The kinds that act for a caller (`compose`, `import` and `restore`) make the
//! same changes as the endpoints, so that a rule for creating an object holds for them as it does for a request.

pub(crate) mod compose;
pub(crate) mod datastore_restore;
mod import;
pub(crate) mod preview;
mod resource;
pub(crate) mod restore;
mod runner;
mod stack_update;
mod trash;
mod volume_move;

use std::sync::Arc;

use types::ApiError;
use types::app::App;
use types::operation::Operation;

use self::runner::Kind;
use crate::records::change::Change;
use crate::records::state::Controller;

const KINDS: &[Kind] = &[
    Kind::of::<compose::Compose>(),
    Kind::of::<datastore_restore::Restore>(),
    Kind::of::<import::Import>(),
    Kind::of::<preview::Preparation>(),
    Kind::of::<resource::ResourceChange>(),
    Kind::of::<restore::ClusterRestore>(),
    Kind::of::<stack_update::Update>(),
    Kind::of::<trash::TrashChange>(),
    Kind::of::<volume_move::Move>(),
];

/// Run all operations until the term of `controller` ends.
pub(crate) fn start(controller: &Arc<Controller>) -> std::io::Result<()> {
    runner::start(controller, KINDS)
}

/// The operations of an app that have not ended.
pub(crate) fn of_app(controller: &Controller, app: &App) -> Result<Vec<Operation>, ApiError> {
    let lists: Result<Vec<_>, _> = KINDS.iter().map(|kind| (kind.of_app)(controller, app)).collect();
    Ok(lists?.concat())
}

/// The change that cancels one of them. It ends with `cause`.
pub(crate) fn cancel(
    controller: &Controller,
    app: &App,
    operation: &Operation,
    cause: ApiError,
) -> Result<Change, ApiError> {
    let kind = KINDS.iter().find(|kind| kind.name == operation.kind).expect("a listed operation has a kind");
    (kind.cancel)(controller, app, &operation.id, cause)
}
