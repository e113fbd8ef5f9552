//! The pipeline's decisions, as pure functions.

pub(crate) mod addons;
pub(crate) mod changes;
pub(crate) mod checks;
pub(crate) mod choice;
pub(crate) mod failure;
pub(crate) mod heroku_yml;
pub(crate) mod image_settings;
pub(crate) mod layers;
pub(crate) mod manifest;
pub(crate) mod missing;
pub(crate) mod notes;
pub(crate) mod rails;
pub(crate) mod release;
pub(crate) mod rollout;
pub(crate) mod secrets;
pub(crate) mod stack;
pub(crate) mod step_cache;
pub(crate) mod unused_files;
