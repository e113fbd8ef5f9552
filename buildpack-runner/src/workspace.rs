//! The location of the source during a build.
//!
//! First-party buildpacks build at `/app`, where the app will run. Others expect Heroku's layout: the source somewhere else,
//! and `/app` free for links of their own. So the source moves between the two.

use std::fs;
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use types::stack::APP_DIR;

use crate::failure::{Failure, at};
use crate::files;

/// The directory of everything else. Buildpacks remember paths in caches, so it never changes.
pub(crate) const WORK_DIR: &str = "/build";

/// The source while a foreign buildpack runs; otherwise a link to `/app`.
const ELSEWHERE: &str = "/build/source";

/// Files that foreign buildpacks have put into `/app`, kept here while the source is there.
const SET_ASIDE: &str = "/build/set-aside";

/// The dependencies of the running slug, from which `restore_tree` in `lib.sh` takes those that are unchanged.
const PREVIOUS: &str = "/build/previous";

/// The home directory of our buildpacks, so that the files of tools stay out of the slug.
pub(crate) const HOME: &str = "/build/home";

/// Directories that our buildpacks install with `/app` in their paths.
const INSTALLED: [&str; 3] = [".slipway", "node_modules", "vendor"];

/// The directories of a build.
#[derive(Clone, Debug)]
pub(crate) struct Workspace {
    /// The app's directory in the repository with a final `/`, or nothing.
    pub(crate) dir: String,
    pub(crate) env: PathBuf,
    pub(crate) packs: PathBuf,
    is_elsewhere: bool,
}

impl Workspace {
    /// Make the directories, empty.
    pub(crate) fn create() -> Result<Workspace, Failure> {
        // Keep the app's secrets off the disk if a tmpfs is available.
        let (memory, work) = (Path::new("/dev/shm"), Path::new(WORK_DIR));
        let env = if memory.is_dir() { memory.join("env") } else { work.join("env") };
        let workspace = Workspace { dir: String::new(), env, packs: work.join("packs"), is_elsewhere: false };
        for folder in [&workspace.env, &workspace.packs, Path::new(HOME), Path::new(SET_ASIDE)] {
            files::remove_tree(folder).map_err(at("remove", folder))?;
            fs::create_dir_all(folder).map_err(at("create", folder))?;
        }
        let (app, previous) = (Path::new(APP_DIR), Path::new(PREVIOUS));
        fs::create_dir_all(previous).map_err(at("create", previous))?;
        for entry in fs::read_dir(app).map_err(at("read", app))?.flatten() {
            let moved = fs::rename(entry.path(), previous.join(entry.file_name()));
            let removed = |_| fs::remove_file(entry.path()).or_else(|_| files::remove_tree(&entry.path()));
            moved.or_else(removed).map_err(at("remove", &entry.path()))?;
        }
        symlink(APP_DIR, ELSEWHERE).map_err(at("create", Path::new(ELSEWHERE)))?;
        Ok(workspace)
    }

    /// The top of the repository.
    pub(crate) fn top(&self) -> &'static Path {
        Path::new(if self.is_elsewhere { ELSEWHERE } else { APP_DIR })
    }

    /// The app's directory.
    pub(crate) fn build(&self) -> PathBuf {
        self.top().join(&self.dir).components().collect()
    }

    pub(crate) fn home(&self) -> &'static str {
        if self.is_elsewhere { APP_DIR } else { HOME }
    }

    /// Move the source to where a foreign buildpack expects it.
    pub(crate) fn leave_app_dir(&mut self) -> Result<(), Failure> {
        if std::mem::replace(&mut self.is_elsewhere, true) {
            return Ok(());
        }
        let (app, elsewhere) = (Path::new(APP_DIR), Path::new(ELSEWHERE));
        let is_started = app.join(&self.dir).join(".profile.d").is_dir();
        let leave = || {
            fs::remove_file(elsewhere).and_then(|()| fs::create_dir(elsewhere))?;
            move_entries(app, elsewhere)?;
            move_entries(Path::new(SET_ASIDE), app)?;
            // The programs of earlier buildpacks keep working.
            let names =
                INSTALLED.into_iter().chain(self.dir.split('/').take(1)).filter(|name| is_started && !name.is_empty());
            let mut missing =
                names.filter(|name| elsewhere.join(name).exists() && fs::symlink_metadata(app.join(name)).is_err());
            missing.try_for_each(|name| symlink(elsewhere.join(name), app.join(name)))
        };
        leave().map_err(at("move the source to", elsewhere))
    }

    /// Move the source to where it will run.
    pub(crate) fn enter_app_dir(&mut self) -> Result<(), Failure> {
        if !std::mem::replace(&mut self.is_elsewhere, false) {
            return Ok(());
        }
        let (app, elsewhere) = (Path::new(APP_DIR), Path::new(ELSEWHERE));
        let enter = || {
            move_entries(app, Path::new(SET_ASIDE))?;
            move_entries(elsewhere, app)?;
            // Foreign buildpacks leave credentials in their home directory for later ones.
            for name in fs::read_dir(SET_ASIDE)?.flatten().map(|entry| entry.file_name()) {
                let _ = symlink(Path::new(SET_ASIDE).join(&name), Path::new(HOME).join(&name));
            }
            fs::remove_dir(elsewhere).and_then(|()| symlink(app, elsewhere))
        };
        enter().map_err(at("move the source to", app))
    }
}

/// `/app` itself belongs to a layer of the stack, and cannot be renamed.
fn move_entries(from: &Path, to: &Path) -> io::Result<()> {
    let entries = fs::read_dir(from)?.collect::<io::Result<Vec<_>>>()?;
    entries.iter().try_for_each(|entry| fs::rename(entry.path(), to.join(entry.file_name())))
}
