//! An app as its users specify it: the parsers of `app.json` ([`manifest`]) and of other JSON settings files
//! ([`settings_json`]), and the rules by which code and settings become the [`next_release`].
//!
//! The command line, the dashboard, the builder and the controller share these rules.
#![warn(missing_docs)]
#![forbid(unsafe_code)]

pub mod declared;
pub mod manifest;
pub mod next_release;
pub mod settings_json;
