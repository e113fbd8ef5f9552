//! Reads Compose files as `docker compose config` does.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod error;
mod load;
mod model;
mod source;

pub use error::{Error, Finding, Location};
pub use load::{Options, load};
pub use model::*;
pub use source::{Disk, FileKind, Memory, Source};
