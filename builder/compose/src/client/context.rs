//! The context of a service's build: its files without the ignored ones, and the settings of the build.

use std::io;
use std::path::{Component, Path};

use ignore::gitignore::{Gitignore, GitignoreBuilder};
use types::app::Map;
use types::compose::ServiceSettings;
use types::process::normal_path;
use types::stack::{APP_DIR_SETTING, BUILD_COMMAND, BUILDER, START_COMMAND};

use super::archive::{Archive, Choice, Entry};
use crate::dockerignore::{Rules, Verdict};
use crate::limits::FILE_BYTES_MAX;
use crate::{Build, FileKind, Source};

/// Most files of a context. The builder has its own limits; this one bounds the list.
const FILES_MAX: usize = 500_000;

/// The directory of the context in the archive, if the Dockerfile lies outside it.
const SUBDIRECTORY: &str = "context";

fn choose(all: &[Rules], path: &str) -> Choice {
    let verdicts = Vec::from_iter(all.iter().map(|rules| rules.verdict(path)));
    match () {
        () if verdicts.contains(&Verdict::Excluded) => Choice::Skip,
        () if verdicts.contains(&Verdict::PartlyExcluded) => Choice::Enter,
        () => Choice::Include,
    }
}

/// The rules that leave only `paths`, or everything if there are none.
fn only(paths: &[String]) -> io::Result<Rules> {
    let line = |path: &String| path.strip_prefix('!').map_or_else(|| format!("!{path}\n"), |path| format!("{path}\n"));
    let start = if paths.iter().all(|path| path.starts_with('!')) { "" } else { "*\n" };
    Rules::parse(&paths.iter().map(line).fold(start.to_owned(), |all, line| all + &line))
}

fn text(source: &dyn Source, path: &Path) -> io::Result<String> {
    Ok(String::from_utf8_lossy(&source.read(path, FILE_BYTES_MAX as u64)?).into_owned())
}

fn git_rules(source: &dyn Source, directory: &Path) -> Option<Gitignore> {
    let mut builder = GitignoreBuilder::new(directory);
    // As git does, this skips a line that is not valid.
    text(source, &directory.join(".gitignore")).ok()?.lines().for_each(|line| _ = builder.add_line(None, line));
    builder.build().ok()
}

/// Returns the files that a push would have, and the config variables of a build by buildpacks. Its arguments are variables too.
pub(super) fn for_buildpacks(source: &dyn Source, build: &Build, own: &ServiceSettings) -> io::Result<(Archive, Map)> {
    let root = build.context.ancestors().position(|path| source.kind(&path.join(".git")).is_some()).unwrap_or(0);
    let above = Vec::from_iter(build.context.ancestors().take(root + 1));
    let read = |directory: &Path| (!source.is_commit()).then(|| git_rules(source, directory)).flatten();
    let mut ignored = Vec::from_iter(above.into_iter().rev().filter_map(read));
    let rules = [only(&own.paths)?];
    let mut archive = Archive::default();
    archive.add_contents(source, ("", &build.context), FILES_MAX, |relative, is_directory| {
        let path = build.context.join(relative);
        let mut verdicts =
            ignored.iter().rev().filter(|one| path.starts_with(one.path())).map(|one| one.matched(&path, is_directory));
        if verdicts.find(|verdict| !verdict.is_none()).is_some_and(|verdict| verdict.is_ignore()) {
            return Choice::Skip;
        }
        ignored.extend(is_directory.then(|| read(&path)).flatten());
        choose(&rules, relative)
    })?;
    if archive.entries.is_empty() {
        return Err(io::Error::other("the context has no files"));
    }
    let mut settings = build.args.clone();
    let named =
        [(APP_DIR_SETTING, &own.directory), (BUILD_COMMAND, &own.build_command), (START_COMMAND, &own.start_command)];
    settings.extend(named.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value.clone()?))));
    settings.insert(BUILDER.to_owned(), "buildpacks".to_owned());
    Ok((archive, settings))
}

/// Returns the files without those of `.dockerignore`, and the config variables that find the Dockerfile in them.
pub(super) fn with_dockerfile(source: &dyn Source, build: &Build, paths: &[String]) -> io::Result<(Archive, Map)> {
    let written = Path::new(build.dockerfile.as_deref().unwrap_or("Dockerfile"));
    let path = build.context.join(written);
    let mut own_rules = path.clone().into_os_string();
    own_rules.push(".dockerignore");
    let ignore_file = [own_rules.into(), build.context.join(".dockerignore")]
        .into_iter()
        .find(|path| source.kind(path) == Some(FileKind::File));
    let rules = [
        Rules::parse(&ignore_file.as_ref().map(|path| text(source, path)).transpose()?.unwrap_or_default())?,
        only(paths)?,
    ];
    if build.dockerfile_inline.is_none() && source.kind(&path).is_none() && source.kind(&build.context).is_some() {
        let message = format!(
            "there is no {}; to build without one, add `x-slipway: {{builder: buildpacks}}`",
            written.display()
        );
        return Err(io::Error::other(message));
    }
    let is_link = source.real_path(&path)
        != source.real_path(path.parent().unwrap_or(&path)).join(path.file_name().unwrap_or_default());

    let is_plain = |part: Component<'_>| matches!(part, Component::Normal(_) | Component::CurDir);
    let is_inside = build.dockerfile_inline.is_none() && written.components().all(is_plain) && !is_link;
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
    archive.add_contents(source, (&prefix, &build.context), FILES_MAX, |path, _| choose(&rules, path))?;
    // The builder applies the rules again, and so leaves these two out of the context if they exclude themselves.
    if let Some(file) = ignore_file {
        let name = if file.ends_with(".dockerignore") {
            format!("{prefix}.dockerignore")
        } else {
            format!("{dockerfile}.dockerignore")
        };
        archive.entries.insert(name, Entry::file(source, &file)?);
    }
    if archive.entries.is_empty() {
        settings.remove("SLIPWAY_BUILD_CONTEXT");
    }
    let inline = build.dockerfile_inline.clone().map(|text| Ok(Entry::Text { text, mode: 0o644 }));
    archive.entries.insert(dockerfile, inline.unwrap_or_else(|| Entry::file(source, &path))?);
    Ok((archive, settings))
}

#[cfg(test)]
mod tests {
    use std::fs;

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
        let entries = with_dockerfile(&crate::Disk, &build, &[]).unwrap().0.entries.into_iter();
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
