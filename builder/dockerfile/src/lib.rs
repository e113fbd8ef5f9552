//! Dockerfiles: their syntax, the plan of a build, and the program that performs one step of it inside a job.
//!
//! ```text
//! text ── core::lines ── core::instruction ── core::plan ──> stages of steps       in the builder, pure
//!                                                 core::select ──> the files that a COPY reads
//!
//! request::Request ──> step::main ──> request::Reply                               in a tenant's job
//! ```
//!
//! The semantics are those of BuildKit, the builder of `docker build`. The crate knows no apps, jobs or layers: the builder runs
//! the steps of a [`core::plan::Plan`], and a host turns the changes of each into a layer.
//!
//! Invariants:
//! - Everything that a build would refuse in the Dockerfile is refused by the plan, with its line, before any step runs.
//! - A Dockerfile is untrusted: the time and the memory of planning are bounded ([`limits`]).
//! - Files are written only by [`step`], inside the job, so no path or link of a source can reach a host.
//!
//! Tests: unit tests and seeded fuzzing here; `testbed dockerfiles` compares whole builds with buildah's.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

pub mod core;
pub mod limits;
pub mod request;
pub mod step;
