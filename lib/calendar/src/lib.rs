//! Parsers for the times that users write: a point in time ([`moment`]), a cron schedule ([`timetable`]) and a time [`zone`].
#![warn(missing_docs)]
#![forbid(unsafe_code)]

pub mod moment;
pub mod timetable;
pub mod zone;
