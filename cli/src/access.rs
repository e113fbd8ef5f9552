//! Commands for users, tokens and SSH keys.

mod browser;
pub(crate) mod dashboard;
mod grant;
mod holdings;
pub(crate) mod key;
pub(crate) mod login;
pub(crate) mod protection;
pub(crate) mod token;
pub(crate) mod user;
