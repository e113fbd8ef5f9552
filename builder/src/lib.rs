//! The build pipeline: turns source code into a slug or an image, a release and a deployment, and records the build.
//!
//! ```text
//! Source ── add-ons ─┬─ stack layers ── build job ── slug ───────┬─ release ── deployment ── formation, cron, postdeploy
//!                    │       └───── retry ─────┘                 │
//!                    └─ Dockerfile ── a job per step ── image ───┘
//! ```
//! A caller creates one [`Builder`], and a [`Context`] for each client. It takes the app's [`BuildLock`], and passes a
//! [`Source`] to [`run`]. Progress goes to an [`Output`]. The pipeline does not know how the source arrived or is stored.
//! The source of a project's own app is a Compose project instead, whose services each have a build.
//!
//! Invariants: an app has one build at a time; a build job's reply is untrusted; a build can be cancelled
//! at any step, and leaves the current release running.
//! Decisions are in `core`, with unit tests. The other modules perform the effects, and are tested in `testbed`.
#![forbid(unsafe_code)]

mod addons;
mod archive;
mod build_context;
mod cache_save;
pub mod cancel;
mod compile;
mod context;
mod core;
mod deadline;
pub mod error;
mod fetch;
mod forge_job;
mod image_build;
mod job;
mod limits;
mod lock;
mod manifest;
mod output;
mod pipeline;
mod previews;
mod project;
mod pull;
mod release;
mod run;
mod running;
mod service;
mod source;
pub mod spool;
mod stack;
mod stages;
mod step;

pub use context::{Builder, Context, Options};
pub use core::changes::Changes;
pub use core::release::{BINARY, BRANCH_KEY, source_of};
pub use fetch::fetch_repository;
pub use forge_job::ForgeJobs;
pub use limits::CONTROLLER_TIMEOUT;
pub use lock::BuildLock;
pub use output::{Output, Sink};
pub use previews::await_data;
pub use pull::{resolve_image, serve_pull};
pub use run::{Goal, Input, run, stop_orphaned_jobs};
pub use source::{BuildOption, BuildState, Outcome, Revision, ServiceBuild, Source};
