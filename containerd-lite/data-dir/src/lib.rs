//! The data directory of a host: its free space, the trees in it that tenants control, and the files of jobs.
//!
//! The host agent, its volumes and its logs share this. `disk` checks the reserves that `space` and `inodes` define, `tree` walks
//! and removes trees without following links, and `overlay` reads a stack of layers. `jobdir` holds the records of `stored`.
//!
//! Invariant: a record of `stored` only gains fields, because the shims of an earlier version keep running after an upgrade.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

pub mod disk;
pub mod inodes;
pub mod jobdir;
pub mod limits;
pub mod overlay;
pub mod process;
pub mod space;
pub mod stored;
pub mod tree;

#[cfg(test)]
fn test_spec() -> host_types::job::JobSpec {
    serde_json::from_str(
        r#"{"app":"a","app_name":"blog","process_type":"web","lifecycle":"service","args":["/bin/web"]}"#,
    )
    .expect("a minimal specification")
}
