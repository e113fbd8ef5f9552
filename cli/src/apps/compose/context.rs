//! The context of a service's build: its files without those of `.dockerignore`, and the settings that find the Dockerfile in them.

use std::fs;
use std::io;
use std::path::{Component, Path};

use compose::Build;
use types::app::Map;
use types::process::normal_path;

use super::archive::{Archive, Choice, Entry};
use crate::support::dockerignore::{Rules, Verdict};

/// Most files of a context. The builder has its own limits; this one bounds the list.
const FILES_MAX: usize = 500_000;

/// The directory of the context in the archive, if the Dockerfile lies outside it.
const SUBDIRECTORY: &str = "context";

fn choose(rules: &Rules, path: &str) -> Choice {
    match rules.verdict(path) {
        Verdict::Included => Choice::Include,
        Verdict::PartlyExcluded => Choice::Enter,
        Verdict::Excluded => Choice::Skip,
    }
}

/// Returns the files to upload, and the config variables of the build.
pub(super) fn read(build: &Build) -> io::Result<(Archive, Map)> {
    let written = Path::new(build.dockerfile.as_deref().unwrap_or("Dockerfile"));
    let path = build.context.join(written);
    let mut own_rules = path.clone().into_os_string();
    own_rules.push(".dockerignore");
    let ignore_file = [own_rules.into(), build.context.join(".dockerignore")].into_iter().find(|path| path.is_file());
    let rules = Rules::parse(&ignore_file.as_ref().map(fs::read_to_string).transpose()?.unwrap_or_default())?;

    let is_plain = |part: Component<'_>| matches!(part, Component::Normal(_) | Component::CurDir);
    let is_inside = build.dockerfile_inline.is_none() && written.components().all(is_plain) && !path.is_symlink();
    let dockerfile = if is_inside {
        normal_path(&written.to_string_lossy().replace('\\', "/"))[1..].to_owned()
    } else {
        "Dockerfile".to_owned()
    };
    let mut settings = Map::from([
        ("SLIPWAY_BUILDER".to_owned(), "dockerfile".to_owned()),
        ("SLIPWAY_DOCKERFILE".to_owned(), dockerfile.clone()),
    ]);
    settings.extend((!is_inside).then(|| ("SLIPWAY_BUILD_CONTEXT".to_owned(), SUBDIRECTORY.to_owned())));
    settings.extend(build.target.clone().map(|target| ("SLIPWAY_BUILD_TARGET".to_owned(), target)));
    settings.extend(build.args.iter().map(|(name, value)| (format!("SLIPWAY_BUILD_ARG_{name}"), value.clone())));

    let mut archive = Archive::default();
    let prefix = if is_inside { String::new() } else { format!("{SUBDIRECTORY}/") };
    archive.add_contents(&prefix, &build.context, FILES_MAX, |path| choose(&rules, path))?;
    // The builder applies the rules again, and so leaves these two out of the context if they exclude themselves.
    if let Some(file) = ignore_file {
        let name = if file.ends_with(".dockerignore") {
            format!("{prefix}.dockerignore")
        } else {
            format!("{dockerfile}.dockerignore")
        };
        archive.entries.insert(name, Entry::file(&file)?);
    }
    if archive.entries.is_empty() {
        settings.remove("SLIPWAY_BUILD_CONTEXT");
    }
    let inline = build.dockerfile_inline.clone().map(|text| Ok(Entry::Text { text, mode: 0o644 }));
    archive.entries.insert(dockerfile, inline.unwrap_or_else(|| Entry::file(&path))?);
    Ok((archive, settings))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(files: &[(&str, &str)], dockerfile: &str) -> String {
        let root = testkit::TempDir::new("context");
        for (name, text) in files {
            let path = root.path().join("app").join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        let build =
            Build { context: root.path().join("app"), dockerfile: Some(dockerfile.to_owned()), ..Build::default() };
        let entries = read(&build).unwrap().0.entries.into_iter();
        Vec::from_iter(entries.filter(|(_, entry)| *entry != Entry::Directory).map(|(name, _)| name)).join(" ")
    }

    #[test]
    fn only_dockerignore_selects_the_files() {
        let rules = "*.log\n# a\n./docs/\n!docs/keep\n**/tmp\nDockerfile\n";
        let mut files = vec![(".dockerignore", rules), (".gitignore", "dist")];
        let others = ["Dockerfile", "a.log", "sub/a.log", "docs/a", "docs/keep", "sub/tmp/a", "dist/a", ".git/HEAD"];
        files.extend(others.map(|name| (name, "")));
        assert_eq!(names(&files, "./Dockerfile"), ".dockerignore .gitignore Dockerfile dist/a docs/keep sub/a.log");
    }

    #[test]
    fn dockerfile_outside_the_context_stays_outside() {
        let files = [("a", ""), ("b", ""), ("../web.Dockerfile", ""), ("../web.Dockerfile.dockerignore", "b")];
        assert_eq!(names(&files, "../web.Dockerfile"), "Dockerfile Dockerfile.dockerignore context/a");
    }
}
