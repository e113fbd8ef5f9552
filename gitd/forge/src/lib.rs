//! Deploys from a connected git repository: on GitHub, GitLab, Gitea or Forgejo, or on any git server.
//!
//! ```text
//! webhook (signature only) ─┐
//! timer ────────────────────┴─ git receiver ─ job: poll ─ Tracker ─┬─ job: fetch ─ build
//!                                                                  ├─ end a preview
//!                                                                  └─ job: report
//! ```
//! Entry points: [`configure`] for the controller, [`Tracker`] and [`Verifier`] for the git receiver, and [`job::run`] for the job.
//!
//! Invariants:
//! - Of a webhook's payload, only the repository's name is ever read. It only causes a poll, so the order of deliveries does not matter.
//! - The commit of a branch comes from git, because a forge's API may lag behind a push.
//! - After other code has replaced the branch's, no commit is deployed unless it changes a matching file or a user resumes.
//! - Only [`job`] contacts the repository, with the app's network policy. The GitHub App's key never enters it.
//!
//! `core` has table tests, fuzz tests and a seeded simulation. The job is tested against mocks in `tests/it`, and against Gitea in
//! `testbed`.

#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod core;
pub mod github_app;
pub mod job;
mod secrets;

pub use crate::core::hold::held_since;
pub use crate::core::messages;
pub use crate::core::remote::Remote;
pub use crate::core::settings::{approve, check, poll_without_webhooks, separate_login};
pub use crate::core::tracker::{Action, Deployed, Ending, Facts, Tracker};
pub use crate::core::webhook::{BODY_BYTES_MAX, Verifier};
pub use secrets::configure;
