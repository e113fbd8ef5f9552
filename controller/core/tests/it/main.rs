//! Script tests of every strategy and every failure, and a simulation with deaths of the controller.
#![expect(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod cell;
mod compose;
mod goals;
mod move_in;
mod resource_operations;
mod scripts;
mod sim;
mod stack_update;
mod steps;
mod verdicts;
mod volume_moves;
