//! Build steps of Dockerfiles ([`host_types::step`]): their containers, and the layers that are made from their changes.
//!
//! ```text
//! prepare ── create ── start ──────────── exit 0 ── clean ───────────────── STEP_LAYER
//! container::adapt     changes::note_mount_points   changes::keep           export::write ─┬─ this host's layers
//!                                                   DATA_DIR/changes/<job>                 └─ the builder, compressed
//! ```
//!
//! Invariants: a step's changes are read only after all of its processes have ended, and never through a link; the new
//! layer is unpacked from its tar like any other, so it is the same on every host.

pub(crate) mod changes;
pub(crate) mod container;
pub(crate) mod export;
