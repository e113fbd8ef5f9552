//! The command and the volumes of a process type, in relation to its image.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::app::{Artifact, Image, ProcessSpec, Release};
use crate::id::ProcessType;
use crate::stack::{META_COMMANDS, START_COMMAND};

/// The maximum length of a volume's name within its app.
const VOLUME_NAME_BYTES_MAX: usize = 40;

/// Replacements for an image's entry point and command, with the meaning that they have in `docker run`. A part that is not
/// replaced follows the image of each release.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Overrides {
    /// Replaces `ENTRYPOINT`, and discards the image's `CMD`. An empty list removes the entry point.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub entrypoint: Option<Vec<String>>,
    /// Replaces `CMD`. In an app that a buildpack built, it replaces the Procfile's command.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<Vec<String>>,
}

impl Overrides {
    /// Whether nothing is replaced.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Overrides::default()
    }
}

impl Release {
    /// The command of a process type as a user would write it, given the release's first artifact. For a slug, that is the line of
    /// the Procfile or of the buildpack. `None` if it is not known.
    #[must_use]
    pub fn shown_command(&self, kind: &ProcessType, artifact: Option<&Artifact>) -> Option<String> {
        let spec = self.processes.get(kind)?;
        let image = artifact.and_then(|artifact| artifact.image.as_ref());
        let line = spec.command_line(image);
        let is_launcher = match line.as_slice() {
            [] => true,
            [_, verb, name] => image.is_none() && verb == "start" && name == kind.as_str(),
            _ => false,
        };
        if !is_launcher {
            return Some(quoted(&line));
        }
        let setting = spec.env.get(START_COMMAND).or(self.env.get(START_COMMAND)).map(String::as_str);
        match setting {
            _ if kind.as_str() != "web" || image.is_some() => {}
            Some(crate::secret::HIDDEN) => return Some(format!("${START_COMMAND}")),
            Some(command) if !command.trim().is_empty() => return Some(command.into()),
            _ => {}
        }
        let mut commands = artifact?.meta.get(META_COMMANDS)?.lines().filter_map(|line| line.split_once(": "));
        commands.find(|(name, _)| *name == kind.as_str()).map(|(_, command)| command.into())
    }
}

impl ProcessSpec {
    /// The program and its arguments: `args` if there are any, and otherwise the image's with the overrides applied.
    #[must_use]
    pub fn command_line(&self, image: Option<&Image>) -> Vec<String> {
        if !self.args.is_empty() {
            return self.args.clone();
        }
        let Overrides { entrypoint, command } = &self.overrides;
        let default_command = image.filter(|_| entrypoint.is_none()).map(|image| &image.command);
        let entrypoint = entrypoint.as_ref().or(image.map(|image| &image.entrypoint));
        entrypoint.into_iter().chain(command.as_ref().or(default_command)).flatten().cloned().collect()
    }

    /// The directories that the image declares as volumes and that no volume of the process type contains, each after its parents.
    #[must_use]
    pub fn ephemeral_volumes(&self, image: &Image) -> Vec<String> {
        let mut declared = Vec::from_iter(image.volumes.iter().map(|path| normal_path(path)));
        declared.sort();
        let mut covered = Vec::from_iter(self.volumes.iter().map(|volume| normal_path(&volume.path)));
        // A volume cannot be mounted at the root.
        declared.retain(|path| path != "/");
        declared.retain(|path| {
            let contains = |parent: &String| path == parent || path.starts_with(&format!("{parent}/"));
            let is_ephemeral = !covered.iter().any(contains);
            covered.push(path.clone());
            is_ephemeral
        });
        declared
    }
}

/// An absolute path without empty components, `.` and `..`.
#[must_use]
pub fn normal_path(path: &str) -> String {
    let mut parts = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            _ => parts.push(part),
        }
    }
    format!("/{}", parts.join("/"))
}

/// The default name of the volume for a directory, such as `web-var-lib-data`. Different directories get different names.
#[must_use]
pub fn volume_name(process_type: &ProcessType, path: &str) -> String {
    let exact = format!("{process_type}{}", normal_path(path));
    let words = exact.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let name = Vec::from_iter(words).join("-").to_ascii_lowercase();
    // `web-0` is the name of an unnamed volume, and `build-cache` that of the cache.
    let is_reserved = name == "build-cache" || name.ends_with(|c: char| c.is_ascii_digit());
    if name.replace('-', "/") == exact && name.len() <= VOLUME_NAME_BYTES_MAX && !is_reserved {
        return name;
    }
    // FNV-1a. The names are stored, so the function must not change.
    let hash = exact.bytes().fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    let start = &name[..name.len().min(VOLUME_NAME_BYTES_MAX - 9)];
    format!("{}-{hash:08x}", if start.is_empty() { "volume" } else { start.trim_end_matches('-') })
}

/// Words as a POSIX shell reads them, for a command that a message suggests.
#[must_use]
pub fn quoted<T: AsRef<str>>(words: &[T]) -> String {
    let quote = |word: &T| {
        let word = word.as_ref();
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./:=@,+%".contains(c);
        match !word.is_empty() && word.chars().all(is_plain) {
            true => String::from(word),
            false => format!("'{}'", word.replace('\'', r"'\''")),
        }
    };
    Vec::from_iter(words.iter().map(quote)).join(" ")
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeMap;

    use super::*;
    use crate::app::{ImageOrigin, ProcessVolume};
    use crate::id::{Digest, VolumeName};

    fn words(line: &str) -> Vec<String> {
        line.split_whitespace().map(String::from).collect()
    }

    fn image() -> Image {
        let image = Image::new("a:1".into(), Digest::parse(&"0".repeat(64)).unwrap(), ImageOrigin::File);
        Image { entrypoint: words("/entry"), command: words("--help"), ..image }
    }

    #[test]
    fn overrides_mean_what_they_mean_in_docker_run() {
        for (args, entrypoint, command, expected) in [
            ("", None, None, "/entry --help"),
            ("", None, Some("server"), "/entry server"),
            ("", None, Some(""), "/entry"),
            ("", Some("/other"), None, "/other"),
            ("", Some(""), Some("sh"), "sh"),
            ("all of it", Some("/other"), Some("server"), "all of it"),
        ] {
            let overrides = Overrides { entrypoint: entrypoint.map(words), command: command.map(words) };
            let spec = ProcessSpec { args: words(args), overrides, ..ProcessSpec::default() };
            assert_eq!(spec.command_line(Some(&image())), words(expected));
        }
    }

    #[test]
    fn declared_volume_is_ephemeral_unless_a_volume_contains_it() {
        let image = Image { volumes: words("/data/db /data2 /logs/ /logs/old / cache"), ..image() };
        let volume = ProcessVolume { path: "/data/".into(), name: None, each_host: false };
        let spec = ProcessSpec { volumes: [volume].into(), ..ProcessSpec::default() };
        assert_eq!(spec.ephemeral_volumes(&image), words("/cache /data2 /logs"));
    }

    #[test]
    fn volume_names_are_valid_and_differ_for_different_directories() {
        let types = ["web", "Web", "a-b", "a", "build"].map(|name| ProcessType::parse(name).unwrap());
        assert_eq!(volume_name(&types[0], "/var/lib/data/"), "web-var-lib-data");
        let parts = ["/", "/", "b", "-", "_", "0", "B", "é", " ", "cache", "a-long-name-of-a-directory"];
        let mut rng = stdx::Rng::new(1);
        let mut seen = BTreeMap::new();
        for _ in 0..5_000 {
            let path = normal_path(&String::from_iter((0..rng.below(6)).map(|_| parts[rng.index(parts.len())])));
            let kind = &types[rng.index(types.len())];
            let name = volume_name(kind, &path);
            assert!(VolumeName::parse(&name).is_ok() && name.len() <= VOLUME_NAME_BYTES_MAX, "{name}");
            assert_eq!(*seen.entry(name).or_insert((kind, path.clone())), (kind, path));
        }
    }

    #[test]
    fn quoted_words_stay_words() {
        assert_eq!(quoted(&["sh", "-c", "echo it's $HOME", ""]), r"sh -c 'echo it'\''s $HOME' ''");
    }
}
