//! Keeps the untracked files that `.dockerignore` excludes, such as `.env`, out of the upload for a Dockerfile build.
//!
//! An upload is stored in the app's repository. A buildpack may need those files, so they stay unless the builder is certain.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use compose::dockerignore::{Rules, Verdict};
use types::app::Map;
use types::stack::{APP_DIR_SETTING, BUILD_COMMAND, BUILD_CONTEXT, BUILDER, DOCKERFILE};

use super::files::{File, Selection};

/// The files that the builder reads besides the Dockerfile and the context.
const SETTINGS_FILES: [&str; 4] = [".dockerignore", ".gitattributes", "Procfile", "app.json"];

/// The facts about an app that decide its builder.
pub(super) struct BuildFacts {
    /// The config variables of the build.
    pub(super) env: Map,
    pub(super) is_built_by_dockerfile: bool,
    /// Whether it has never been deployed, and was not imported.
    pub(super) is_new: bool,
}

impl BuildFacts {
    /// The Dockerfile, if it is sure to be built, with `root` as its context.
    fn dockerfile(&self, root: &Path) -> Option<&str> {
        let setting = |name: &str| self.env.get(name).map(|value| value.trim()).filter(|value| !value.is_empty());
        let names_buildpacks = setting("BUILDPACK_URL").or(setting(BUILD_COMMAND)).is_some()
            || [".buildpacks", "app.json"].iter().any(|name| root.join(name).exists());
        let is_chosen = match setting(BUILDER) {
            Some(builder) => builder == "dockerfile",
            None => setting(DOCKERFILE).is_some() || self.is_built_by_dockerfile || self.is_new && !names_buildpacks,
        };
        let is_context = setting(APP_DIR_SETTING).is_none()
            && setting(BUILD_CONTEXT).is_none_or(|context| context == ".")
            && !root.join("heroku.yml").exists();
        let name = setting(DOCKERFILE).unwrap_or("Dockerfile").trim_start_matches("./");
        (is_chosen && is_context && root.join(name).is_file()).then_some(name)
    }
}

/// Removes the files from the selection.
pub(super) fn remove(selection: &mut Selection, root: &Path, facts: &BuildFacts) -> io::Result<()> {
    let Some(dockerfile) = facts.dockerfile(root) else { return Ok(()) };
    let own_rules = format!("{dockerfile}.dockerignore");
    let kept = Vec::from_iter(SETTINGS_FILES.into_iter().chain([dockerfile, &own_rules]).map(Path::new));
    // The target of a link may be any file.
    if kept
        .iter()
        .flat_map(|name| name.ancestors())
        .any(|name| name.file_name().is_some() && root.join(name).is_symlink())
    {
        return Ok(());
    }
    let Some(file) = [&own_rules, ".dockerignore"].into_iter().find(|name| root.join(name).is_file()) else {
        return Ok(());
    };
    let text = types::text::decode(&fs::read(root.join(file))?).map_err(|error| io::Error::other(error.to_string()))?;
    let rules = Rules::parse(&text)?;
    let is_included = |path: &Path| {
        let parts = Vec::from_iter(path.iter().map(|part| part.to_string_lossy()));
        rules.verdict(&parts.join("/")) == Verdict::Included
    };
    let is_private = |path: &PathBuf, file: &mut File| {
        file.git_mode.is_none() && !kept.contains(&path.as_path()) && !is_included(path)
    };
    let private = Vec::from_iter(selection.files.extract_if(.., is_private));
    // A rule such as `log/*` keeps the directory, and a commit has none without a file. The builder excludes the placeholder.
    for (path, file) in private {
        let directory = path.ancestors().skip(1).find(|parent| parent.file_name().is_some() && is_included(parent));
        let is_empty = |directory: &Path| {
            selection.files.range(directory.to_owned()..).next().is_none_or(|(next, _)| !next.starts_with(directory))
        };
        if directory.is_some_and(is_empty) {
            selection.files.insert(path, File { is_placeholder: true, ..file });
        }
    }
    Ok(())
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use super::*;

    #[test]
    fn directory_of_excluded_files_stays_without_their_contents() {
        let root = testkit::TempDir::new("private");
        let script = "printf 'log/*\\ncache\\n**/.env\\n' >.dockerignore; mkdir -p log/old cache src; touch Dockerfile src/a; \
                      for name in log/old/a log/z cache/a src/.env; do echo secret >$name; done";
        let status = std::process::Command::new("sh").args(["-ec", script]).current_dir(root.path()).status();
        assert!(status.unwrap().success());
        let mut selection = super::super::files::select(root.path()).unwrap();
        let facts = BuildFacts { env: Map::new(), is_built_by_dockerfile: true, is_new: false };
        remove(&mut selection, root.path(), &facts).unwrap();
        let names = Vec::from_iter(selection.files.keys().map(|path| path.to_str().unwrap())).join(" ");
        assert_eq!(names, ".dockerignore Dockerfile log/old/a src/a");
        let archive = io::read_to_string(super::super::pack::TarReader::new(root.path(), selection));
        assert!(!archive.unwrap().contains("secret"));
    }

    #[test]
    fn untracked_files_are_left_out_only_if_the_dockerfile_builds() {
        let root = testkit::TempDir::new("private");
        let script = "git init -q; printf '*\\n!src\\n' >.dockerignore; mkdir src; touch Dockerfile Procfile .env tracked src/a; git add tracked";
        let status = std::process::Command::new("sh").args(["-ec", script]).current_dir(root.path()).status();
        assert!(status.unwrap().success());
        for (variable, is_built_by_dockerfile, is_new, is_left_out) in [
            ("A=b", false, true, true),
            ("A=b", true, false, true),
            ("A=b", false, false, false),
            ("SLIPWAY_BUILDER=dockerfile", false, false, true),
            ("SLIPWAY_BUILDER=buildpacks", true, false, false),
            ("BUILDPACK_URL=static", false, true, false),
            ("SLIPWAY_BUILD_CONTEXT=src", true, false, false),
        ] {
            let env = Map::from_iter(variable.split_once('=').map(|(name, value)| (name.into(), value.into())));
            let mut selection = super::super::files::select(root.path()).unwrap();
            remove(&mut selection, root.path(), &BuildFacts { env, is_built_by_dockerfile, is_new }).unwrap();
            let names = Vec::from_iter(selection.files.keys().map(|path| path.to_str().unwrap())).join(" ");
            let private = if is_left_out { "" } else { ".env " };
            assert_eq!(names, format!(".dockerignore {private}Dockerfile Procfile src/a tracked"), "{variable}");
        }
    }
}
