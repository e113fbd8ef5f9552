//! The version and the commit of this binary.
//!
//! `build.rs` finds the commit. It ends in `-dirty` if sources differed from it, and is `unknown` outside a git checkout.

use anyhow::Result;

use crate::term::{self, Format};

/// Version and commit, as people read them.
pub(crate) const FULL: &str = concat!(env!("CARGO_PKG_VERSION"), " (commit ", env!("SLIPWAY_COMMIT"), ")");

/// The same as one word, with the commit as build metadata. Hosts report it, so that `doctor` sees a half-upgraded cluster.
pub(crate) const BUILD: &str = concat!(env!("CARGO_PKG_VERSION"), "+", env!("SLIPWAY_COMMIT"));

/// `slipway version`.
pub(crate) fn print(format: Format) -> Result<()> {
    match format {
        Format::Json => {
            term::json(&serde_json::json!({ "version": env!("CARGO_PKG_VERSION"), "commit": env!("SLIPWAY_COMMIT") }))
        }
        Format::Table => {
            term::out(&format!("slipway {FULL}"));
            Ok(())
        }
    }
}
