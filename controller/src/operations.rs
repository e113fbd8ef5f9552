//! Work of several steps. Each kind has its records in a table and implements [`runner::Operation`]; the runner does the rest.
//!
//! This layer imports `records` and `changes`, and nothing from `endpoints` or `loops`.

mod import;
mod preview;
mod resource;
mod runner;
mod trash;
mod volume_move;

use std::sync::Arc;

use self::runner::Kind;
use crate::records::state::Controller;

const KINDS: &[Kind] = &[
    Kind::of::<import::Import>(),
    Kind::of::<preview::Preparation>(),
    Kind::of::<resource::ResourceChange>(),
    Kind::of::<trash::TrashChange>(),
    Kind::of::<volume_move::Move>(),
];

/// Run all operations until the term of `controller` ends.
pub(crate) fn start(controller: &Arc<Controller>) -> std::io::Result<()> {
    runner::start(controller, KINDS)
}
