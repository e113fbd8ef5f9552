//! `pg`, `redis` and `mysql`: an app's datastores.

mod chosen;
mod mysql;
mod pg;
pub(crate) mod progress;
mod redis;
mod show;
mod snapshots;

pub(crate) use mysql::{Mysql, mysql};
pub(crate) use pg::{Pg, pg};
pub(crate) use redis::{Redis, redis};
