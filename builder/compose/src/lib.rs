//! Reads Compose files as `docker compose config` does.
//!
//! [`load`] returns a [`Project`] in normal form. It reads files and variables only through a [`Source`], in these steps:
//!
//! 1. `load` finds the files, the variables of `.env`, the project's name and the profiles.
//! 2. `yaml` parses each file into a tree of `node`s, which keep their file and line.
//! 3. `assemble` interpolates each tree, follows `include` and `extends`, and `merge`s the trees into one.
//! 4. `keys` checks the result against the table of all keys, and reports those that are refused or have no effect.
//! 5. `decode` converts the enabled services to the model, and checks their references.
//!
//! `extension` reads the keys `x-slipway`, whose [`schema`] is published. [`client`] turns a project into the controller's request, and
//! deploys it. [`export`] writes apps as a file, and [`catalog`] a ready-made app. [`parse_yaml`] offers the second step for other files.
//!
//! Invariant: no key is skipped silently. It is in the model, in [`Project::notes`] or in [`Project::refusals`], or it is an error.
//! Invariant: all files, aliases and variables of a project share one size limit.
//! Invariant: no message about an env file, `environment` or a secret quotes the value.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod assemble;
pub mod catalog;
pub mod client;
mod convert;
mod decode;
pub mod dockerignore;
mod dotenv;
mod emit;
mod error;
pub mod export;
mod extension;
mod interpolate;
mod keys;
mod limits;
mod load;
mod merge;
mod model;
mod node;
mod reader;
pub mod shell_split;
mod source;
mod units;

mod yaml;

pub use error::{Error, Finding, Location};
pub use extension::schema;
pub use load::{Options, PRODUCTION, environment_name, load};
pub use model::*;
pub use source::{Disk, FileKind, FileNode, Memory, Source};
pub use yaml::parse_yaml;
