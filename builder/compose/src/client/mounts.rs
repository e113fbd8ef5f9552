//! Sorts the mounts of a service into volumes, secrets and local files, and packs the files into a layer.

use std::io;
use std::path::{Path, PathBuf};

use types::compose::{ComposeFiles, ComposeService, ComposeVolume};
use types::container::FILES_DIR;
use types::units::format_size;

use super::archive::{self, Archive, Choice, Entry};
use crate::convert::Converter;
use crate::{FileKind, FileReference, Mount, MountKind, Project, Source};

/// The most that one service mounts. Each change uploads all of it again, and the layer is built in memory.
const BYTES_MAX: u64 = 64 << 20;
const FILES_MAX: usize = 20_000;

/// More than a secret may have, so that the controller refuses a longer one.
const SECRET_BYTES_MAX: u64 = 1 << 20;

/// Files that only keep an empty directory in git.
const PLACEHOLDERS: [&str; 3] = [".gitkeep", ".keep", ".gitignore"];

/// Whether a path is missing, or has only placeholders and other such directories that lead to a writable mount.
fn is_missing_or_empty(source: &dyn Source, project: &Project, path: &Path) -> bool {
    let is_nothing = |name: &std::ffi::OsStr| {
        let is_mounted = || project.written().any(|other| other.starts_with(path.join(name)));
        PLACEHOLDERS.iter().any(|placeholder| name == *placeholder)
            || (is_mounted() && is_missing_or_empty(source, project, &path.join(name)))
    };
    match source.kind(path) {
        Some(FileKind::Directory) => {
            source.list(path).is_ok_and(|entries| entries.iter().all(|(name, _)| is_nothing(name)))
        }
        _ => is_missing(source, path),
    }
}

fn is_missing(source: &dyn Source, path: &Path) -> bool {
    source.node(path).is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
}

/// Whether a path has no files, and a service of any profile writes to it, below it, or to such a directory above it.
fn is_for_data(source: &dyn Source, project: &Project, path: &Path) -> bool {
    let is_related = |other: &Path| {
        other.starts_with(path) || (path.starts_with(other) && is_missing_or_empty(source, project, other))
    };
    is_missing_or_empty(source, project, path) && project.written().any(is_related)
}

/// The local directory or archive of a volume's source.
#[must_use]
pub fn first_files(project: &Project, source: &str) -> Option<PathBuf> {
    let of_mount = |mount: &Mount| match &mount.kind {
        MountKind::Volume { source: Some(key), .. } if key == source => project.volumes.get(key)?.from.clone(),
        MountKind::Bind { source: path } if relative(project, path) == source => Some(path.clone()),
        MountKind::Outside { source: path, name } if name == source => Some(path.clone()),
        _ => None,
    };
    project.services.values().flat_map(|service| &service.volumes).find_map(of_mount)
}

/// The files of a layer, and the mount path of each of its entries.
#[derive(Default)]
struct Layer {
    archive: Archive,
    paths: Vec<String>,
}

impl Layer {
    fn add(&mut self, path: &str, entry: Entry) -> String {
        let name = format!("{FILES_DIR}/{}", self.paths.len());
        self.paths.push(path.to_owned());
        self.archive.entries.extend([(FILES_DIR.to_owned(), Entry::Directory), (name.clone(), entry)]);
        name
    }

    fn add_local(&mut self, files: &dyn Source, path: &str, source: &Path) -> io::Result<()> {
        if files.kind(source) == Some(FileKind::Directory) {
            let name = self.add(path, Entry::Directory);
            self.archive.add_contents(files, (&format!("{name}/"), source), FILES_MAX, |_, _| Choice::Include)?;
        } else {
            self.add(path, Entry::file(files, source)?);
        }
        if self.archive.bytes() > BYTES_MAX {
            return Err(io::Error::other(format!(
                "the service's mounted files have more than {}",
                format_size(BYTES_MAX)
            )));
        }
        match self.archive.entries.keys().find(|name| name.contains("/.wh.")) {
            Some(name) => Err(io::Error::other(format!(
                "the name {} is reserved in layers",
                name.rsplit('/').next().unwrap_or(name)
            ))),
            None => Ok(()),
        }
    }

    /// A mount inside a read-only directory needs its mount point to be there already.
    fn add_mount_point(&mut self, path: &str, entry: &Entry) {
        for (number, outer) in self.paths.iter().enumerate() {
            let root = format!("{FILES_DIR}/{number}");
            let is_directory = self.archive.entries.get(&root) == Some(&Entry::Directory);
            let Some(rest) = path.strip_prefix(&format!("{outer}/")).filter(|_| is_directory) else { continue };
            for (end, _) in rest.match_indices('/') {
                self.archive.entries.entry(format!("{root}/{}", &rest[..end])).or_insert(Entry::Directory);
            }
            self.archive.entries.entry(format!("{root}/{rest}")).or_insert_with(|| entry.clone());
        }
    }
}

/// Whether a text has a variable that the controller resolves.
pub(super) fn has_reference(project: &Project, text: &str) -> bool {
    text.contains("${{")
        && project.settings.variables.keys().any(|name| text.contains(&types::compose::reference(name)))
}

/// The content of a secret.
pub(super) fn secret(source: &dyn Source, project: &Project, reference: &FileReference) -> io::Result<String> {
    let object = project.secrets.get(&reference.source).cloned().unwrap_or_default();
    let Some(file) = object.file else { return Ok(object.content.unwrap_or_default()) };
    let bytes = source.read(&file, SECRET_BYTES_MAX);
    let bytes = bytes.map_err(|error| io::Error::other(format!("{}: {error}", file.display())))?;
    let text = String::from_utf8(bytes).ok().filter(|text| !text.contains('\0'));
    text.ok_or_else(|| {
        io::Error::other(format!(
            "{} is binary, and a secret must be text; mount it under `configs`, which is not encrypted",
            file.display()
        ))
    })
}

/// Add the mounts of the service to `spec`. Returns its layer, if it has local files.
pub(super) fn add(reader: &mut Converter<'_>, spec: &mut ComposeService) -> Option<Vec<u8>> {
    let mut layer = Layer::default();
    for (index, mount) in reader.service.volumes.iter().enumerate() {
        let key = format!("volumes[{index}]");
        if let Some(source) = reader.mount(&key, mount, spec) {
            bind(reader, &key, mount, source, spec, &mut layer);
        }
    }
    for (index, config) in reader.service.configs.iter().enumerate() {
        let object = reader.project.configs.get(&config.source).cloned().unwrap_or_default();
        let mode = if config.mode.is_some_and(|mode| mode & 0o111 != 0) { 0o755 } else { 0o644 };
        let added = match object.file {
            None if has_reference(reader.project, object.content.as_deref().unwrap_or_default()) => {
                // Its value may be a secret, and a layer is not encrypted.
                spec.secrets.extend(object.content.map(|content| (config.target.clone(), content)));
                Ok(())
            }
            Some(file) => layer.add_local(reader.source, &config.target, &file),
            None => {
                layer.add(&config.target, Entry::Text { text: object.content.unwrap_or_default(), mode });
                Ok(())
            }
        };
        reader.check(&format!("configs[{index}]"), added);
        note_owner(reader, &format!("configs[{index}]"), config);
    }
    for (index, reference) in reader.service.secrets.iter().enumerate() {
        let content = reader.check(&format!("secrets[{index}]"), secret(reader.source, reader.project, reference));
        spec.secrets.extend(content.map(|content| (reference.target.clone(), content)));
        note_owner(reader, &format!("secrets[{index}]"), reference);
    }
    if layer.paths.is_empty() {
        return None;
    }
    if reader.service.settings.builder.is_some() {
        let text =
            "mounted files are only for a service without a `builder`; those of the code are in its image or slug";
        return reader.check("volumes", Err(text));
    }
    let file = Entry::Text { text: String::new(), mode: 0o644 };
    let is_directory = |number| layer.archive.entries.get(&format!("{FILES_DIR}/{number}")) == Some(&Entry::Directory);
    let mut inner =
        Vec::from_iter(layer.paths.iter().enumerate().map(|(number, path)| (path.clone(), is_directory(number))));
    inner.extend(
        spec.volumes.iter().map(|volume| &volume.path).chain(spec.tmpfs.keys()).map(|path| (path.clone(), true)),
    );
    inner.extend(spec.secrets.keys().map(|path| (path.clone(), false)));
    for (path, is_directory) in inner {
        layer.add_mount_point(&path, if is_directory { &Entry::Directory } else { &file });
    }
    let mut content = Vec::new();
    reader.check("volumes", layer.archive.write(reader.source, &mut content))?;
    spec.files =
        Some(ComposeFiles { layer: archive::digest(&content), size: content.len() as u64, paths: layer.paths });
    Some(content)
}

fn bind(
    reader: &mut Converter<'_>,
    key: &str,
    mount: &Mount,
    source: &Path,
    spec: &mut ComposeService,
    layer: &mut Layer,
) {
    let name = relative(reader.project, source);
    let kind = reader.source.kind(source);
    let is_copied = reader.project.is_copied(source) && kind != Some(FileKind::File);
    if is_copied || is_for_data(reader.source, reader.project, source) {
        // A listed directory that is missing fails the upload. One inside it may never have been created.
        let has_files = is_copied && (kind.is_some() || reader.project.copied.iter().any(|path| path == source));
        let (path, read_only) = (mount.target.clone(), mount.read_only);
        spec.volumes.push(ComposeVolume { source: Some(name), has_files, path, read_only, ..ComposeVolume::default() });
    } else if is_missing(reader.source, source) {
        let text = format!("{name} does not exist, and is mounted read-only; create it, or correct the path");
        reader.check(key, Err::<(), _>(text));
    } else {
        let added = layer.add_local(reader.source, &mount.target, source);
        let copy = format!("add `x-slipway: {{copy: [{name}]}}` to make it a volume that starts with its files");
        let may_be_copied = kind == Some(FileKind::Directory) && source != reader.project.directory;
        let hint =
            if may_be_copied { copy.as_str() } else { "use a named volume for data, or copy the files into the image" };
        reader.check(key, added.map_err(|error| io::Error::other(format!("{error}; {hint}"))));
        if !mount.read_only {
            let advice = if may_be_copied { copy.as_str() } else { "use a named volume" };
            reader.note(key, &format!("is mounted as a read-only copy; if the service writes there, {advice}"));
        }
    }
}

fn relative(project: &Project, source: &Path) -> String {
    let relative = source.strip_prefix(&project.directory).unwrap_or(source);
    format!("./{}", relative.to_string_lossy().replace('\\', "/"))
}

fn note_owner(reader: &mut Converter<'_>, key: &str, reference: &FileReference) {
    if reference.uid.or(reference.gid).is_some() || reference.mode.is_some_and(|mode| mode & 0o004 == 0) {
        reader.note(key, "uid, gid and mode have no effect: all users of the job can read the file");
    }
}
