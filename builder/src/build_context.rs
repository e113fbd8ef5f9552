//! The build context of a Dockerfile: a directory of the source, without the files that its ignore file excludes.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use dockerfile::core::pattern::Ignore;
use dockerfile::core::select::{self, Node, SelectError, Tree};
use dockerfile::request::Sources;
use sha2::{Digest as _, Sha256};
use types::{ApiError, Fault};

use crate::archive::{Archive, Entry};
use crate::core::image_settings::{Settings, join};
use crate::deadline::Deadline;
use crate::error::failed;
use crate::limits::SOURCE_TAR_BYTES_MAX;

const LFS_POINTER: &[u8] = b"version https://git-lfs.github.com/spec/v1\n";

pub(crate) struct BuildContext<'a> {
    archive: &'a Archive,
    /// Its directory in the source.
    top: PathBuf,
    /// The path of the ignore file, if there is one.
    pub(crate) ignore_file: Option<String>,
    /// The patterns of that file. An upload lacks some of the files that they exclude.
    ignore: Option<Ignore>,
    /// The paths in the source that are excluded, and have nothing in them that is not.
    hidden: BTreeSet<PathBuf>,
    uses_lfs: bool,
    /// The time of every file. A compiler's cache must not take a changed file for an old one, so it is that of the build.
    modified: u64,
}

/// Files of the context, as pairs of their paths in it and their names in a tar.
pub(crate) type Files = Vec<(PathBuf, PathBuf)>;

impl<'a> BuildContext<'a> {
    pub(crate) fn open(
        archive: &'a Archive,
        settings: &Settings,
        deadline: &Deadline<'_>,
    ) -> Result<BuildContext<'a>, ApiError> {
        let Some((top, Node::Directory)) = select::resolve(archive, Path::new(&settings.context)) else {
            let text = format!("the build context {:?} is not a directory of the repository", settings.context);
            return Err(Fault::DockerfileInvalid.error(text));
        };
        let of_context = [".dockerignore", ".containerignore"].map(|name| join(&settings.context, name));
        let mut ignore_file = None;
        let mut patterns = None;
        let mut hidden = BTreeSet::new();
        for path in [format!("{}.dockerignore", settings.dockerfile)].into_iter().chain(of_context) {
            let Some(text) = archive.text(&path)? else { continue };
            let ignore = Ignore::parse(text.lines()).map_err(|error| dockerfile::core::plan::invalid(&path, &error))?;
            for (count, path) in archive.below(&top).enumerate() {
                if count % 100 == 0 {
                    deadline.check()?;
                }
                if ignore.excludes(&path.strip_prefix(&top).unwrap_or(&path).to_string_lossy()) {
                    hidden.insert(path);
                } else {
                    path.ancestors().skip(1).take_while(|parent| hidden.remove(*parent)).for_each(drop);
                }
            }
            ignore_file = Some(path);
            patterns = Some(ignore);
            break;
        }
        let uses_lfs = archive
            .read(".gitattributes")
            .ok()
            .flatten()
            .is_some_and(|text| text.windows(10).any(|word| word == b"filter=lfs"));
        let modified = os::clock::wall().unix_millis() / 1_000;
        Ok(BuildContext { archive, top, ignore_file, ignore: patterns, hidden, uses_lfs, modified })
    }

    fn entry(&self, path: &Path) -> Option<&'a Entry> {
        let path = self.top.join(path);
        self.archive.entry(&path).filter(|_| !self.hidden.contains(&path))
    }

    /// Whether a file of the source exists, and is not excluded.
    pub(crate) fn has(&self, path: &Path) -> bool {
        self.archive.entry(path).is_some() && !self.hidden.contains(path)
    }

    /// Whether a directory of the source is in the context, or has the context in it.
    pub(crate) fn overlaps(&self, directory: &Path) -> bool {
        self.top.starts_with(directory) || (directory.starts_with(&self.top) && !self.hidden.contains(directory))
    }

    /// The files that a `COPY` or an `ADD` reads.
    pub(crate) fn select(&self, sources: &Sources) -> Result<Files, ApiError> {
        let selected = select::select(self, sources).map_err(|error| match error {
            SelectError::Missing(source) => self.missing(&source),
            SelectError::Invalid(cause) => Fault::DockerfileInvalid.error(cause),
        })?;
        let files = Vec::from_iter(selected.into_iter().map(|one| (one.path, one.role.entry_name(&one.name))));
        self.check_complete(&files).and(Ok(files))
    }

    /// The files that a bind mount of `path` shows, with the directories above them, and the path without links.
    pub(crate) fn subtree(&self, path: &str) -> Result<(Files, String), ApiError> {
        let (real, _) = select::resolve(self, Path::new(path)).ok_or_else(|| self.missing(path))?;
        let mut paths =
            Vec::from_iter(real.ancestors().filter(|parent| parent.file_name().is_some()).map(Path::to_owned));
        paths.reverse();
        let whole = self.top.join(&real);
        let below = self.archive.below(&whole).filter(|path| !self.hidden.contains(path));
        paths.extend(below.filter_map(|path| path.strip_prefix(&self.top).ok().map(Path::to_owned)));
        let files = Vec::from_iter(paths.into_iter().map(|path| (path.clone(), path)));
        self.check_complete(&files).and(Ok((files, format!("/{}", real.display()))))
    }

    fn missing(&self, source: &str) -> ApiError {
        let invalid = |cause: &str| Fault::DockerfileInvalid.error(format!("{source} {cause}"));
        if select::leaves_root(source) {
            return invalid("is outside the build context")
                .hint("move it inside, or build from a directory above: `slipway deploy . --context DIR`");
        }
        let absent = invalid("is not in the build context");
        if let Some(other) = select::in_other_case(self, source) {
            return absent.hint(format!("the context has {}, and names are case-sensitive", os::text::plain(&other)));
        }
        let path = join("", source);
        let is_excluded = self.ignore.as_ref().is_some_and(|ignore| ignore.excludes(&path));
        match self.ignore_file.as_ref().filter(|_| is_excluded) {
            Some(file) => invalid(&format!("is excluded by {file}")),
            None if self.archive.entry(Path::new(&path)).is_some() && self.top != Path::new("") => {
                let top = os::text::plain(&self.top.to_string_lossy());
                absent.hint(format!(
                    "paths start at the context, {top}; to start at the repository root: `slipway deploy . --context .`"
                ))
            }
            None => absent.hint(
                "a push has only committed files; to upload files that git ignores: `slipway deploy . --include PATH`",
            ),
        }
    }

    /// Refuses files whose content a push does not have, and sources that repeat large files.
    fn check_complete(&self, files: &Files) -> Result<(), ApiError> {
        if files.iter().filter_map(|(path, _)| self.entry(path)).map(|entry| entry.size).sum::<u64>()
            > SOURCE_TAR_BYTES_MAX
        {
            return Err(
                Fault::SourceTooLarge.error(format!("the sources have more than {} GiB", SOURCE_TAR_BYTES_MAX >> 30))
            );
        }
        for (path, _) in files {
            let whole = self.top.join(path);
            let name = whole.to_string_lossy();
            let Some(entry) = self.entry(path).filter(|entry| self.uses_lfs && entry.size < 1_024) else { continue };
            let mut start = [0; LFS_POINTER.len()];
            if self.archive.content(entry).read_exact(&mut start).is_ok() && start == LFS_POINTER {
                return Err(Fault::SourceIncomplete
                    .error(format!("{name} is in Git LFS, which is not supported"))
                    .hint("`slipway deploy .` uploads the files of your checkout; or exclude it in .dockerignore"));
            }
        }
        Ok(())
    }

    /// A digest of the names, modes and contents of files.
    pub(crate) fn digest(&self, files: &Files) -> Result<String, ApiError> {
        let mut hash = compose::client::Hasher(Sha256::new());
        self.write(files, 0, &mut hash).map_err(failed("read the source"))?;
        Ok(data_encoding::HEXLOWER.encode(&hash.0.finalize()))
    }

    pub(crate) fn write_tar(&self, files: &Files, out: &mut dyn Write) -> io::Result<()> {
        self.write(files, self.modified, out)
    }

    fn write(&self, files: &Files, modified: u64, out: &mut dyn Write) -> io::Result<()> {
        let mut tar = tar::Builder::new(out);
        for (path, name) in files {
            let entry = self.entry(path).ok_or(io::ErrorKind::NotFound)?;
            let mut header = tar::Header::new_gnu();
            header.set_mode(entry.mode);
            header.set_uid(0);
            header.set_gid(0);
            header.set_mtime(modified);
            header.set_size(if entry.node == Node::File { entry.size } else { 0 });
            match &entry.node {
                Node::File => {
                    let content = io::BufReader::with_capacity(128 << 10, self.archive.content(entry));
                    tar.append_data(&mut header, name, content)?;
                }
                Node::Directory => {
                    header.set_entry_type(tar::EntryType::Directory);
                    tar.append_data(&mut header, name, io::empty())?;
                }
                Node::Symlink(target) => {
                    header.set_entry_type(tar::EntryType::Symlink);
                    match header.set_link_name_literal(target.as_os_str().as_bytes()) {
                        Ok(()) => tar.append_data(&mut header, name, io::empty())?,
                        Err(_) => tar.append_link(&mut header, name, target)?,
                    }
                }
            }
        }
        tar.finish()
    }
}

impl Tree for BuildContext<'_> {
    fn node(&self, path: &Path) -> Option<Node> {
        self.entry(path).map(|entry| entry.node.clone())
    }

    fn children(&self, directory: &Path) -> Result<Vec<OsString>, String> {
        let directory = self.top.join(directory);
        let mut names = self.archive.children(&directory)?;
        names.retain(|name| !self.hidden.contains(&directory.join(name)));
        Ok(names)
    }
}
