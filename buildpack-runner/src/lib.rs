//! Builds an app from its source with the classic buildpack API. It runs only inside a build job.
//!
//! [`run`] reads one line of JSON ([`types::stack::BuildRequest`]) and a tar of the source, and writes one line of JSON
//! ([`types::stack::BuildReply`]) and, on success, the slug's layers (see [`api::build`]). Output for users goes to a
//! third stream, in the format of `git push heroku`. [`launch`] starts a process type of a slug.
//!
//! ```text
//! request, source ─ unpack ─ plan ─ detect ─ compile ─ release ─ process types ─ slug ─> reply, layers, cache
//!                                     └── for each buildpack, with the exports of those before it ──┘
//! ```
//!
//! [`core::plan`] lists the layers that the build needs. If the job has different ones, the reply requests them.
//!
//! The crate does not access the platform's apps, releases or jobs, and uses the network only for buildpacks. It starts
//! as root of its user namespace only to take ownership of its directories, and switches to the unprivileged user `app`
//! before it reads any of the app.
//!
//! Invariants: a buildpack sees config variables only as files in `ENV_DIR`, never in its environment; the build and
//! cache directories have the same paths in every build; a failed compile leaves the cache of the last successful one;
//! every child is dead before the slug is read. A failure has a [`FailureCode`], which is also the exit code, and a
//! message with the cause and a suggested fix. A crash leaves a work directory in the cache, which the next build
//! removes.
//!
//! Tested by unit tests, fuzzed parsers (`tests/it/fuzz.rs`), and real builds of `examples/` on real layers (`tests/it/root.rs`).
#![forbid(unsafe_code)]

mod app_files;
mod buildpack;
mod cache;
mod child;
pub mod core;
mod failure;
mod fetch;
mod files;
mod launch;
pub mod limits;
mod output;
mod packs;
mod planning;
mod processes;
mod published;
mod relay;
mod run;
mod slug;
mod source;
mod static_site;
mod supervise;
mod workspace;

pub use failure::FailureCode;
pub use launch::{LaunchError, Target, launch};
pub use run::run;
