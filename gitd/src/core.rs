//! The receiver's decisions, as pure code: admission, parsing of requests and uploads, ref updates, tree limits and takeover.

pub mod admit;
pub mod command;
pub mod lfs;
pub mod pktline;
pub mod receive;
pub mod refs;
pub mod source;
pub mod takeover;
pub mod upload;
