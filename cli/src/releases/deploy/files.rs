//! Selects the files of a directory to upload: everything that git would not ignore, and never `.git`.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::{Component, Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};
use ignore::WalkBuilder;
use stdx::IntoTree as _;

use crate::support::failure::invalid;

/// The files to upload, by their paths from the root.
#[derive(Debug, Default)]
pub(super) struct Selection {
    pub(super) files: BTreeMap<PathBuf, File>,
    /// The submodules that are not checked out.
    pub(super) missing_submodules: Vec<PathBuf>,
}

#[derive(Debug)]
pub(super) struct File {
    pub(super) metadata: fs::Metadata,
    /// The mode in git's index, for file systems without modes.
    pub(super) git_mode: Option<u32>,
    /// Whether it is sent empty, only so that its directory exists.
    pub(super) is_placeholder: bool,
}

const SUBMODULE_MODE: u32 = 0o160_000;

pub(super) fn select(root: &Path) -> Result<Selection> {
    let mut selection = Selection::default();
    selection.add_directory(root, Path::new(""))?;
    Ok(selection)
}

impl Selection {
    /// Adds a file or everything in a directory, whatever the ignore files say. `name` is relative to `root`.
    pub(super) fn include(&mut self, root: &Path, name: &Path) -> Result<()> {
        let name = PathBuf::from_iter(name.components().filter(|part| *part != Component::CurDir));
        let is_inside = name.components().all(|part| matches!(part, Component::Normal(part) if part != ".git"));
        if !is_inside
            || name.ancestors().skip(1).any(|parent| parent.file_name().is_some() && root.join(parent).is_symlink())
        {
            return Err(invalid(format!("--include {} is not a path inside {}", name.display(), root.display())).into());
        }
        let mut pending = vec![name];
        while let Some(name) = pending.pop() {
            let unreadable = |error| invalid(format!("cannot read {}: {error}", root.join(&name).display()));
            let metadata = fs::symlink_metadata(root.join(&name)).map_err(unreadable)?;
            if metadata.is_dir() {
                for entry in fs::read_dir(root.join(&name)).map_err(unreadable)? {
                    let entry = entry.map_err(unreadable)?.file_name();
                    pending.extend((entry != ".git").then(|| name.join(entry)));
                }
            } else if metadata.is_file() || metadata.is_symlink() {
                self.files.entry(name).or_insert(File { metadata, git_mode: None, is_placeholder: false });
            }
        }
        Ok(())
    }

    fn add_directory(&mut self, root: &Path, relative: &Path) -> Result<()> {
        let directory = root.join(relative);
        let names = match git_files(&directory) {
            // A directory that its repository ignores as a whole, such as build output, is treated as standalone.
            Some(names) if names.is_empty() && git(&directory, &["check-ignore", "--quiet", "."]).is_some() => {
                walk(&directory, &directory)?
            }
            Some(names) => names,
            // Without a usable git, the ignore files of an enclosing work tree still apply.
            None => {
                let real = directory.canonicalize().with_context(|| format!("read {}", directory.display()))?;
                walk(&real, real.ancestors().find(|parent| parent.join(".git").exists()).unwrap_or(&real))?
            }
        };
        for (name, git_mode) in names {
            let name = relative.join(name.components().as_path());
            // The index may list files below a directory that has since been replaced by a link.
            if name.ancestors().skip(1).any(|parent| self.files.contains_key(parent)) {
                continue;
            }
            let path = root.join(&name);
            match fs::symlink_metadata(&path) {
                Ok(metadata) if metadata.is_file() || metadata.is_symlink() => {
                    self.files.insert(name, File { metadata, git_mode, is_placeholder: false });
                }
                Ok(_) if name != relative && path.join(".git").exists() => self.add_directory(root, &name)?,
                Ok(_) if git_mode == Some(SUBMODULE_MODE) => self.missing_submodules.push(name),
                // A socket or a named pipe.
                Ok(_) => {}
                // Deleted, but still in the index.
                Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {}
                Err(error) => return Err(error).with_context(|| format!("read {}", path.display())),
            }
        }
        Ok(())
    }
}

/// Paths, each with its mode in git's index. A directory sorts before its contents.
type Names = BTreeMap<PathBuf, Option<u32>>;

fn git(directory: &Path, args: &[&str]) -> Option<Vec<u8>> {
    let mut command = Command::new("git");
    // A git hook sets these for its own repository.
    command.env_remove("GIT_DIR").env_remove("GIT_WORK_TREE").env_remove("GIT_INDEX_FILE");
    let output = command.args(["-c", "core.fsmonitor=false"]).args(args).current_dir(directory).output().ok()?;
    output.status.success().then_some(output.stdout)
}

/// The tracked files, and the untracked files that are not ignored. `None` outside a work tree, and without git.
fn git_files(directory: &Path) -> Option<Names> {
    let untracked = git(directory, &["ls-files", "-z", "--others", "--exclude-standard"])?;
    let tracked = git(directory, &["ls-files", "-z", "--stage"])?;
    let untracked =
        untracked.split(|byte| *byte == 0).filter(|name| !name.is_empty()).map(|name| (to_path(name), None));
    let tracked = tracked.split(|byte| *byte == 0).filter_map(|line| {
        let tab = line.iter().position(|byte| *byte == b'\t')?;
        let mode = u32::from_str_radix(std::str::from_utf8(line.get(..6)?).ok()?, 8).ok();
        Some((to_path(&line[tab + 1..]), mode))
    });
    Some(untracked.chain(tracked).into_map())
}

#[cfg(unix)]
fn to_path(bytes: &[u8]) -> PathBuf {
    <std::ffi::OsStr as std::os::unix::ffi::OsStrExt>::from_bytes(bytes).into()
}

#[cfg(not(unix))]
fn to_path(bytes: &[u8]) -> PathBuf {
    String::from_utf8_lossy(bytes).into_owned().into()
}

/// The files in `directory` that no ignore file excludes. Those of its parents apply up to the work tree `top`.
fn walk(directory: &Path, top: &Path) -> Result<Names> {
    let is_nested = directory != top;
    let mut walk = WalkBuilder::new(directory);
    walk.standard_filters(false).git_ignore(true).git_exclude(true).parents(is_nested).require_git(is_nested);
    let mut names = Names::new();
    for entry in walk.filter_entry(|entry| entry.file_name() != ".git").build() {
        let entry = entry.with_context(|| format!("list {}", directory.display()))?;
        if entry.file_type().is_some_and(|kind| !kind.is_dir()) && entry.depth() > 0 {
            names.insert(entry.path().strip_prefix(directory)?.to_owned(), None);
        }
    }
    Ok(names)
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use super::*;

    /// The files of `directory` after a shell script has run in an empty directory.
    fn selected(script: &str, directory: &str) -> String {
        let root = testkit::TempDir::new("select");
        assert!(Command::new("sh").args(["-ec", script]).current_dir(root.path()).status().unwrap().success());
        let selection = select(&root.path().join(directory)).unwrap();
        Vec::from_iter(selection.files.keys().map(|path| path.to_str().unwrap())).join(" ")
    }

    #[test]
    fn work_tree_gives_tracked_and_unignored_files() {
        let script = "git init -q; printf '*.log\\ndist\\n' > .gitignore; mkdir dist moved; touch a.log kept.log gone new dist/a moved/a; \
                      git add -f kept.log gone moved; rm -r gone moved; ln -s dist moved; \
                      git init -q lib; echo b > lib/.gitignore; touch lib/a lib/b";
        assert_eq!(selected(script, "."), ".gitignore kept.log lib/.gitignore lib/a moved new");
        assert_eq!(selected(script, "dist"), "a");
    }

    #[test]
    fn plain_directory_follows_its_own_ignore_files() {
        let script = "echo a > .gitignore; mkdir -p app/sub/.git; cd app; echo '*.log' > .gitignore; echo '!b.log' > sub/.gitignore; \
                      touch a a.log .hidden sub/b.log sub/c.log sub/.git/HEAD; mkfifo pipe";
        assert_eq!(selected(script, "app"), ".gitignore .hidden a sub/.gitignore sub/b.log");
    }

    #[test]
    fn unusable_repository_still_excludes_its_ignored_files() {
        assert_eq!(selected("mkdir .git app; echo .env > .gitignore; touch app/.env app/a", "app"), "a");
    }
}
