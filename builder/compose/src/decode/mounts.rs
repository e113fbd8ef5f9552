//! The `volumes`, `tmpfs`, `secrets` and `configs` of a service.

use std::path::{Path, PathBuf};

use super::{Decoder, last_of_each};
use crate::node::Field;
use crate::{Error, FileKind, FileReference, Mount, MountKind, Project, keys, units};

/// The host's files with its time zone, which many services mount out of habit.
const TIME_ZONE_FILES: [&str; 2] = ["/etc/localtime", "/etc/timezone"];

/// The options of a short form that only concern the host.
const HOST_OPTIONS: [&str; 11] =
    ["z", "Z", "cached", "delegated", "consistent", "private", "rprivate", "shared", "rshared", "slave", "rslave"];

/// The host's own files. An empty volume in their place would be of no use to a service.
const SYSTEM_TREES: [&str; 14] = [
    "/bin",
    "/boot",
    "/dev",
    "/etc",
    "/lib",
    "/lib64",
    "/proc",
    "/run",
    "/sbin",
    "/sys",
    "/tmp/.X11-unix",
    "/usr",
    "/var/lib/docker",
    "/var/run",
];
/// The same, where a directory below may be a service's own.
const SYSTEM_DIRECTORIES: [&str; 7] = ["/home", "/mnt", "/root", "/tmp", "/var", "/var/lib", "/var/log"];

/// A mount as it is written.
struct Written<'a> {
    field: Field<'a>,
    kind: &'a str,
    source: &'a str,
    target: String,
    /// The options of the short form.
    options: Vec<&'a str>,
}

impl Decoder<'_, '_> {
    pub(super) fn mounts(&mut self, service: &Field) -> Result<Vec<Mount>, Error> {
        let volumes = service.items_of("volumes").into_iter().map(written_volume).collect::<Result<_, _>>()?;
        let tmpfs = service.items_of("tmpfs").into_iter().map(written_tmpfs).collect();
        let volumes = last_of_each(volumes, |mount| mount.target.clone());
        let tmpfs = last_of_each(tmpfs, |mount| mount.target.clone());
        let mut targets = std::collections::BTreeSet::new();
        let mut mounts = Vec::new();
        for written in volumes.iter().chain(&tmpfs) {
            if !targets.insert(&written.target) {
                return Err(written.field.error(format!("{} is also a target under `volumes`", written.target)));
            }
            if let Some(mount) = self.mount(written)? {
                self.locate(service, "volumes", mounts.len(), &written.field);
                mounts.push(mount);
            }
        }
        Ok(mounts)
    }

    /// Returns the local paths that a service mounts writable, without checking the service.
    pub(super) fn written_paths(&self, service: &Field) -> Vec<PathBuf> {
        let path = |mount: Written| {
            let is_read_only = mount.options.contains(&"ro") || mount.field.is_set("read_only").ok()?;
            let field = if mount.field.is_map() { mount.field.get("source")? } else { mount.field };
            (mount.kind == "bind" && !is_read_only).then(|| self.reader.path(field.node, mount.source))
        };
        service.items_of("volumes").into_iter().filter_map(|field| path(written_volume(field).ok()?)).collect()
    }

    /// Converts a mount, unless it is left out with a note or a refusal.
    fn mount(&mut self, written: &Written) -> Result<Option<Mount>, Error> {
        let field = &written.field;
        keys::report(self.reader, field, keys::MOUNT);
        let mut read_only = field.is_set("read_only")?;
        let mut nocopy = field.is_set("volume.nocopy")?;
        let mut size = field.read("tmpfs.size", Field::size)?.flatten();
        let mut mode = field.read("tmpfs.mode", Field::mode)?;
        for option in &written.options {
            match option.split_once('=').unwrap_or((option, "")) {
                ("ro", "") => read_only = true,
                ("rw", "") => read_only = false,
                ("nocopy", "") => nocopy = true,
                ("size", bytes) if written.kind == "tmpfs" && !bytes.ends_with('%') => {
                    size = Some(units::parse_bytes(bytes).ok_or_else(|| field.expected("a size such as size=64m"))?);
                }
                ("mode", digits) if written.kind == "tmpfs" => {
                    mode =
                        Some(u32::from_str_radix(digits, 8).map_err(|_| field.expected("a mode such as mode=1777"))?);
                }
                _ => {
                    let kind = if written.kind == "tmpfs" || HOST_OPTIONS.contains(option) { "" } else { "unknown " };
                    self.reader.notes.push(field.finding(format!("the {kind}option `{option}` has no effect")));
                }
            }
        }
        let kind = match written.kind {
            "volume" if written.source.is_empty() => {
                field
                    .get("volume.subpath")
                    .iter()
                    .for_each(|path| keys::refuse(self.reader, path, "the volume has no name"));
                MountKind::Volume { source: None, nocopy, subpath: None }
            }
            "volume" => {
                self.defined("volumes", written.source, field)?;
                let subpath =
                    field.string("volume.subpath").map(|path| clean_subpath(&path)).filter(|path| !path.is_empty());
                MountKind::Volume { source: Some(written.source.to_owned()), nocopy, subpath }
            }
            "bind"
                if TIME_ZONE_FILES.contains(&written.source) && TIME_ZONE_FILES.contains(&written.target.as_str()) =>
            {
                keys::ignore(self.reader, field, "the host's time zone is not mounted; set the variable TZ instead");
                return Ok(None);
            }
            "bind" => self.bind(written)?,
            "tmpfs" => MountKind::Tmpfs { size, mode },
            "cluster" | "image" | "npipe" => {
                let reason = "only volumes, files of the project and tmpfs can be mounted";
                keys::refuse(self.reader, &field.require("type")?, reason);
                return Ok(None);
            }
            _ => return Err(field.require("type")?.expected("bind, volume or tmpfs")),
        };
        if !written.target.starts_with('/') || written.target == "/" {
            keys::refuse(self.reader, field, "the path in the container must be absolute, and must not be /");
        }
        Ok(Some(Mount { kind, target: written.target.clone(), read_only }))
    }

    fn bind(&mut self, written: &Written) -> Result<MountKind, Error> {
        let field = &if written.field.is_map() { written.field.require("source")? } else { written.field.clone() };
        let source = self.reader.path(field.node, written.source);
        let kind = self.reader.source.kind(&source);
        let is_socket =
            |path: &str| ["docker.sock", "docker_engine", "podman.sock"].iter().any(|name| path.ends_with(name));
        let is_foreign = written.source.starts_with("\\\\") || (!cfg!(windows) && has_drive(written.source));
        let is_shared_file = kind == Some(FileKind::File)
            && written.source.starts_with("..")
            && crate::source::is_in_repository(self.reader.source, &self.scope.directory, &source);
        if is_socket(written.source) || is_socket(&written.target) {
            keys::refuse(self.reader, field, "there is no Docker socket, and it would give control of the host");
        } else if is_foreign || !(self.is_in_project(&source, field) || is_shared_file) {
            let may_be_data = !is_foreign && matches!(kind, None | Some(FileKind::Directory));
            if let Some(name) = self.outside_name(written.source, &source, field).filter(|_| may_be_data) {
                return Ok(MountKind::Outside { source, name });
            }
            let reason = "the host path is outside the project, and no directory for data; use a named volume, or copy the files into the project";
            keys::refuse(self.reader, field, reason);
        } else if kind == Some(FileKind::Other) {
            keys::refuse(self.reader, field, "sockets, pipes and devices of the host cannot be mounted");
        } else if kind.is_none() && written.field.read("bind.create_host_path", Field::flag)? == Some(false) {
            let finding = field.finding(format!("{} does not exist", self.reader.display(&source)));
            self.reader.refusals.push(finding.with_hint("Create it, or remove `create_host_path: false`."));
        }
        Ok(MountKind::Bind { source: if is_foreign { written.source.into() } else { source } })
    }

    /// The portable form of a path outside the project, unless it is the system's, contains the project, or is reached through a link in it.
    fn outside_name(&self, written: &str, path: &Path, field: &Field) -> Option<String> {
        let projects = [&self.scope.directory, &field.node.origin.scope.directory];
        if projects.iter().any(|project| path.starts_with(project) || project.starts_with(path)) {
            return None;
        }
        if let Some(rest) = written.strip_prefix('~') {
            return Some(format!("~{}", clean_target(rest))).filter(|name| name.len() > 2 && name.starts_with("~/"));
        }
        if written.starts_with('/') {
            let name = clean_target(written);
            let is_systems = SYSTEM_TREES.iter().any(|tree| Path::new(&name).starts_with(tree));
            return (!is_systems && !SYSTEM_DIRECTORIES.contains(&name.as_str())).then_some(name);
        }
        let (depth, rest) = self
            .scope
            .directory
            .ancestors()
            .enumerate()
            .find_map(|(depth, above)| Some((depth, path.strip_prefix(above).ok()?)))?;
        Some(format!("{}{}", "../".repeat(depth), rest.to_string_lossy().replace('\\', "/")))
    }

    /// Reads the directories that become volumes with their files.
    pub(super) fn copied(&mut self, project: &mut Project) {
        for item in self.root.items_of("x-slipway.copy") {
            let path = self.reader.path(item.node, item.text());
            let is_inside = |mount: &Mount| match &mount.kind {
                MountKind::Bind { source } | MountKind::Outside { source, .. } => source.starts_with(&path),
                _ => false,
            };
            if self.scope.directory.starts_with(&path)
                || self.reader.source.kind(&path).is_some_and(|kind| kind != FileKind::Directory)
            {
                let finding = item.finding("must be a directory, and not that of the project or one above it");
                self.reader.refusals.push(finding);
            } else if !project.services.values().flat_map(|service| &service.volumes).any(is_inside) {
                keys::ignore(self.reader, &item, "no enabled service mounts this directory");
            }
            project.copied.push(path);
        }
    }

    /// Returns whether a path is inside the main project or the included one, also after following symbolic links.
    fn is_in_project(&self, path: &Path, field: &Field) -> bool {
        let source = self.reader.source;
        let existing = path.ancestors().find(|path| source.kind(path).is_some()).unwrap_or(path);
        let real = source.real_path(existing);
        [&self.scope.directory, &field.node.origin.scope.directory]
            .iter()
            .any(|directory| path.starts_with(directory) && real.starts_with(source.real_path(directory)))
    }

    /// Reads the list `secrets` or `configs` of a service or a build. Relative targets get `prefix`.
    pub(super) fn file_references(
        &mut self,
        parent: &Field,
        list: &str,
        prefix: &str,
    ) -> Result<Vec<FileReference>, Error> {
        let mut references = Vec::new();
        for item in parent.items_of(list) {
            let source = if item.is_map() { item.require("source")? } else { item.clone() };
            self.defined(list, source.text(), &source)?;
            let target = item.string("target").unwrap_or_else(|| source.text().to_owned());
            let reference = FileReference {
                source: source.text().to_owned(),
                target: clean_target(&if target.starts_with('/') { target } else { format!("{prefix}{target}") }),
                uid: item.read("uid", Field::integer)?,
                gid: item.read("gid", Field::integer)?,
                mode: item.read("mode", Field::mode)?,
            };
            references.push((reference, item));
        }
        let references = last_of_each(references, |(reference, _)| reference.target.clone());
        references.iter().enumerate().for_each(|(index, (_, item))| self.locate(parent, list, index, item));
        Ok(references.into_iter().map(|(reference, _)| reference).collect())
    }
}

fn written_tmpfs(field: Field) -> Written {
    let (target, options) = field.text().split_once(':').unwrap_or((field.text(), ""));
    Written { field, kind: "tmpfs", source: "", target: clean_target(target), options: split_options(options) }
}

fn written_volume(field: Field) -> Result<Written, Error> {
    if field.is_map() {
        let kind = field.require("type")?.text();
        let source = field.get("source").map_or("", |source| source.text());
        let target = clean_target(field.require("target")?.text());
        return Ok(Written { field, kind, source, target, options: Vec::new() });
    }
    let (source, target, options) = match sections(field.text()).as_slice() {
        sections if sections.contains(&"") => {
            let finding = field.finding(format!("{:?} has an empty part", field.text()));
            return Err(finding.with_hint("Write SOURCE:TARGET, and set any variable that the entry uses.").into());
        }
        [target] => ("", *target, ""),
        [source, target] => (*source, *target, ""),
        [source, target, options] => (*source, *target, *options),
        _ => return Err(field.expected("SOURCE:TARGET or SOURCE:TARGET:OPTIONS")),
    };
    let is_path = source.starts_with(['.', '/', '~']) || source.starts_with("\\\\") || has_drive(source);
    let kind = if is_path { "bind" } else { "volume" };
    Ok(Written { field, kind, source, target: clean_target(target), options: split_options(options) })
}

fn split_options(options: &str) -> Vec<&str> {
    options.split(',').filter(|option| !option.is_empty()).collect()
}

/// Returns whether a path starts with a drive of Windows, such as `C:`.
fn has_drive(path: &str) -> bool {
    matches!(path.as_bytes(), [letter, b':', ..] if letter.is_ascii_alphabetic())
}

/// Splits a short form at its colons, except those of drives.
fn sections(mut text: &str) -> Vec<&str> {
    let mut sections = Vec::new();
    loop {
        let start = if has_drive(text) { 2 } else { 0 };
        let Some(colon) = text[start..].find(':') else { break };
        sections.push(&text[..start + colon]);
        text = &text[start + colon + 1..];
    }
    sections.push(text);
    sections
}

/// Removes `.`, `..` and repeated slashes from a path in a container.
fn clean_target(path: &str) -> String {
    let mut parts = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    format!("{}{}", if path.starts_with('/') { "/" } else { "" }, parts.join("/"))
}

/// Removes `.` and needless slashes. A path with `..` or from the root stays so, and is refused with its release.
fn clean_subpath(path: &str) -> String {
    if path.split('/').any(|part| part == "..") { path.to_owned() } else { clean_target(path) }
}
