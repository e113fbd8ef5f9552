//! Commands for tokens and SSH keys.

pub(crate) mod dashboard;
mod grant;
pub(crate) mod key;
pub(crate) mod login;
pub(crate) mod token;
