//! Distinguishes an image from a path and a git URL, and rejects the flags that belong to the other kind.

use std::path::PathBuf;

use api::keyring::Confidential;
use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches};
use image::Reference;
use types::ApiError;

use crate::support::failure::invalid;

#[derive(Clone, Debug)]
pub(super) enum Target {
    Image(Reference),
    Path(PathBuf),
    Git(Confidential),
}

impl Target {
    /// Decides by spelling alone, so that a local file never shadows an image.
    pub(super) fn parse(text: &str) -> Result<Target, String> {
        // `https://REGISTRY/IMAGE:TAG` is a mistake for which the image's parser has advice.
        let is_tagged = text.rsplit('/').next().is_some_and(|last| last.contains(':'));
        if !is_tagged && types::git_url::GitUrl::parse(text).is_ok() {
            return Ok(Target::Git(Confidential(text.to_owned())));
        }
        let first = text.split(['/', '\\']).next().unwrap_or_default();
        let is_drive = matches!(text.as_bytes(), [letter, b':', b'/' | b'\\', ..] if letter.is_ascii_alphabetic());
        if !text.is_empty() && matches!(first, "" | "." | "..") || is_compose_file(text.as_ref()) && !text.contains(':')
        {
            return Ok(Target::Path(text.into()));
        }
        match Reference::parse(text) {
            Ok(image) => Ok(Target::Image(image)),
            Err(_) if is_drive || text.contains('\\') => Ok(Target::Path(text.into())),
            Err(error) => Err(format!("{error}; a path must start with ./, ../ or /")),
        }
    }
}

pub(super) fn is_compose_file(path: &std::path::Path) -> bool {
    path.extension().is_some_and(|extension| extension == "yaml" || extension == "yml")
}

/// A group of flags, with the names of those that are on the command line.
#[derive(Debug)]
pub(super) struct Tracked<T> {
    pub(super) flags: T,
    pub(super) given: Vec<String>,
}

impl<T> Tracked<T> {
    /// Fails if any of the flags was given. `kind` is the kind of target that they apply to.
    pub(super) fn reject(&self, kind: &str) -> Result<(), ApiError> {
        self.reject_except(kind, "")
    }

    /// The same, but one flag applies to all targets.
    pub(super) fn reject_except(&self, kind: &str, allowed: &str) -> Result<(), ApiError> {
        let given = Vec::from_iter(self.given.iter().map(String::as_str).filter(|flag| *flag != allowed));
        if given.is_empty() {
            return Ok(());
        }
        Err(invalid(format!("{} can only be used to deploy {kind}", given.join(", "))))
    }
}

impl<T: Args> FromArgMatches for Tracked<T> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Tracked<T>, clap::Error> {
        let group = T::augment_args(Command::new("group"));
        let given = group
            .get_arguments()
            .filter(|arg| matches.value_source(arg.get_id().as_str()) == Some(ValueSource::CommandLine));
        let given = given.filter_map(|arg| Some(format!("--{}", arg.get_long()?))).collect();
        Ok(Tracked { flags: T::from_arg_matches(matches)?, given })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Tracked::from_arg_matches(matches).map(|new| *self = new)
    }
}

impl<T: Args> Args for Tracked<T> {
    fn augment_args(command: Command) -> Command {
        T::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        T::augment_args_for_update(command)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_is_recognized_by_its_spelling() {
        for path in [".", "..", "./", "./app", "../app.tgz", "/srv/app", r".\app", r"C:\app", "c:/app", r"\\host\app"] {
            assert!(matches!(Target::parse(path), Ok(Target::Path(_))), "{path}");
        }
        for image in ["src", "app.tar.gz", "owner/app", "a:5000/app", "c:1", "ghcr.io/owner/app:1"] {
            assert!(matches!(Target::parse(image), Ok(Target::Image(_))), "{image}");
        }
        assert!(Target::parse("My App").unwrap_err().contains("./") && Target::parse("").is_err());
    }
}
