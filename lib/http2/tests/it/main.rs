//! HTTP/2 from outside: frames that are written by hand, and two ends that speak to each other.
#![expect(clippy::unwrap_used, reason = "tests")]

mod floods;
mod fuzz;
mod pair;
mod peer;
mod rfc;
