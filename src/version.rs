//! The version and the commit of this binary.
//!
//! `build.rs` finds the commit. It ends in `-dirty` if sources differed from it, and is `unknown` outside a git checkout.

/// Version and commit, as people read them.
pub(crate) const FULL: &str = concat!(env!("CARGO_PKG_VERSION"), " (commit ", env!("SLIPWAY_COMMIT"), ")");
