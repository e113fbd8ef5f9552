//! The slug: everything that the run job has below `app/`, in two layers. Dependencies are large and seldom change, so they form a separate
//! layer, which is compressed, stored and unpacked only when its content is new.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use data_encoding::HEXLOWER;
use sha2::{Digest as _, Sha256};
use types::stack::{APP_UID, SlugLayer};

use crate::failure::{Failure, FailureCode, at};
use crate::files::{self, Entry};
use crate::limits::FILES_MAX;
use api::build::Part;
use image::gzip::Gzip;
use types::units::format_size;

/// Directories in which buildpacks install dependencies.
const DEPENDENCIES: [&str; 12] = [
    "node_modules",
    "vendor",
    ".slipway/python",
    ".slipway/python-tools",
    ".slipway/node",
    ".slipway/deno",
    ".slipway/tool",
    ".slipway/cache",
    "target/dependency",
    ".heroku",
    ".apt",
    ".jdk",
];

pub(crate) struct Slug {
    entries: Vec<Entry>,
    pub(crate) bytes: u64,
    pub(crate) files: u64,
    /// Files that cannot be in a slug, e.g. sockets.
    pub(crate) skipped: Vec<PathBuf>,
}

/// Look at everything in `build`.
pub(crate) fn gather(build: &Path, bytes_max: u64) -> Result<Slug, Failure> {
    let mut slug = Slug { entries: Vec::new(), bytes: 0, files: 0, skipped: Vec::new() };
    let walked = files::walk(build, &mut |entry| {
        // The git history is not needed to run the app.
        if entry.path == Path::new(".git") {
            return false;
        }
        let kind = entry.meta.file_type();
        if kind.is_file() {
            slug.bytes += entry.meta.len();
            slug.files += 1;
        } else if !kind.is_dir() && !kind.is_symlink() {
            slug.skipped.push(entry.path.clone());
            return false;
        }
        slug.entries.push(entry.clone());
        slug.entries.len() as u64 <= FILES_MAX
    });
    walked.map_err(at("read", build))?;
    if slug.bytes > bytes_max || slug.entries.len() as u64 > FILES_MAX {
        let what = format!(
            "the slug has {} in {} files; the limit is {} in {FILES_MAX} files\nlargest top-level entries: {}",
            format_size(slug.bytes),
            slug.files,
            format_size(bytes_max),
            largest(build)
        );
        let todo = "remove files that the running app does not need, e.g. with .slugignore";
        return Err(Failure::new(FailureCode::SlugTooLarge, what, todo));
    }
    Ok(slug)
}

fn largest(build: &Path) -> String {
    let Ok(entries) = fs::read_dir(build) else { return String::new() };
    let mut sizes: Vec<(u64, String)> =
        entries.flatten().map(|entry| (files::measure(&entry.path()), files::lossy(&entry.file_name()))).collect();
    sizes.sort_by(|one, two| two.cmp(one));
    let told: Vec<String> =
        sizes.iter().take(3).map(|(bytes, name)| format!("{name} ({})", format_size(*bytes))).collect();
    told.join(", ")
}

impl Slug {
    /// Its layers, lowest first, each with its entries. `dir` is the app's directory in the repository.
    pub(crate) fn layers(self, build: &Path, dir: &str) -> io::Result<Vec<(SlugLayer, Vec<Entry>)>> {
        // A workspace has its packages at the top.
        let folders = DEPENDENCIES
            .iter()
            .map(|folder| Path::new(dir).join(folder))
            .chain(["node_modules".into()])
            .collect::<Vec<_>>();
        let is_dependency = |entry: &Entry| folders.iter().any(|folder| entry.path.starts_with(folder));
        let (dependencies, app): (Vec<_>, Vec<_>) = self.entries.into_iter().partition(is_dependency);
        let layers =
            [("dependencies", dependencies), ("app", app)].into_iter().filter(|(_, entries)| !entries.is_empty());
        layers
            .map(|(name, mut entries)| {
                let content = content(build, &entries)?;
                if name == "dependencies" {
                    entries.push(write_digest(build, &content)?);
                }
                Ok((SlugLayer { name: name.to_owned(), content }, entries))
            })
            .collect()
    }
}

/// Write the digest of the dependencies to a file of their layer, where `differences` in `lib.sh` finds it in the next build.
fn write_digest(top: &Path, content: &str) -> io::Result<Entry> {
    let path = PathBuf::from(".slipway/dependencies");
    fs::create_dir_all(top.join(".slipway"))?;
    fs::write(top.join(&path), content)?;
    Ok(Entry { meta: fs::metadata(top.join(&path))?, path })
}

/// The file that `keep_tree` in `lib.sh` adds to installed dependencies. It names them, and is newer than all their files.
const TREE_MARK: &str = ".slipway-tree";

/// A digest that changes with the entries. An installed file that no build has written to since is not read.
fn content(top: &Path, entries: &[Entry]) -> io::Result<String> {
    let marks = entries.iter().filter(|entry| entry.path.ends_with(TREE_MARK));
    let trees = Vec::from_iter(marks.filter_map(|mark| Some((mark.path.parent()?, mark.meta.mtime()))));
    let mut hash = Sha256::new();
    for Entry { path, meta } in entries {
        hash.update([path.as_os_str().as_bytes(), b"\0", &meta.mode().to_be_bytes()].concat());
        let installed = trees.iter().find(|(tree, installed)| meta.mtime() < *installed && path.starts_with(tree));
        if let Some((_, installed)) = installed.filter(|_| meta.is_file()) {
            hash.update(format!("{installed} {} {}", meta.mtime(), meta.len()));
        } else if meta.is_file() {
            hash.update(files::sha256(&top.join(path))?);
        } else if meta.is_symlink() {
            hash.update(Sha256::digest(fs::read_link(top.join(path))?.as_os_str().as_bytes()));
        }
    }
    Ok(HEXLOWER.encode(&hash.finalize()))
}

/// Write entries of `top` as a compressed tar, in the directory `name`.
pub(crate) fn write(top: &Path, name: &str, entries: &[Entry], out: &mut dyn Write) -> io::Result<()> {
    let mut part = Part(out);
    let mut tar = tar::Builder::new(Gzip::new(&mut part));
    let mut folder = header(&fs::symlink_metadata(top)?);
    folder.set_entry_type(tar::EntryType::Directory);
    folder.set_mode(0o755);
    tar.append_data(&mut folder, name, io::empty())?;
    for Entry { path, meta } in entries {
        let (from, name, mut header) = (top.join(path), Path::new(name).join(path), header(meta));
        if meta.is_dir() {
            header.set_entry_type(tar::EntryType::Directory);
            tar.append_data(&mut header, name, io::empty())?;
        } else if meta.is_symlink() {
            header.set_entry_type(tar::EntryType::Symlink);
            tar.append_link(&mut header, name, fs::read_link(&from)?)?;
        } else if meta.is_file() {
            header.set_entry_type(tar::EntryType::Regular);
            header.set_size(meta.len());
            let mut content = File::open(&from)?.take(meta.len());
            tar.append_data(&mut header, name, &mut content)?;
            if content.limit() > 0 {
                return Err(io::Error::other(format!("{} shrank while it was read", path.display())));
            }
        }
    }
    tar.into_inner()?.finish()?;
    part.finish()
}

fn header(meta: &fs::Metadata) -> tar::Header {
    let mut header = tar::Header::new_gnu();
    header.set_size(0);
    // A program in a slug runs as its user, whoever it was made by.
    header.set_mode(meta.mode() & 0o777);
    header.set_uid(u64::from(APP_UID));
    header.set_gid(u64::from(APP_UID));
    header.set_mtime(u64::try_from(meta.mtime()).unwrap_or(0));
    header
}
