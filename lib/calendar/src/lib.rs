//! Parsers for the times that users write: a point in time ([`moment`]) and a cron schedule ([`timetable`]).
#![warn(missing_docs)]
#![forbid(unsafe_code)]

pub mod moment;
pub mod timetable;
