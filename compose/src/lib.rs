//! Reads Compose files as `docker compose config` does.
#![forbid(unsafe_code)]
#![warn(missing_docs)]
