//! The volume that each source of a project stands for.
//!
//! As with Docker, a named volume is identified by its `name`. Apps record the volume of each name, because earlier releases named
//! volumes after their keys. They also record the volume of each key, for earlier clients, which send no names. A directory is part of the
//! volume of a directory above it.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use stdx::IntoTree as _;
use types::compose::{ComposeProject, ComposeService, ComposeVolume};
use types::process::volume_name;
use types::{ProcessType, VolumeName};

use super::state::{Cluster, META_VOLUMES, Member};
use crate::limits::VOLUME_NAME_BYTES_MAX;

/// The prefixes of volumes for a local directory, for a path of one service, and for a name that is not valid here.
pub(super) const DIRECTORY: &str = "dir";
pub(super) const ANONYMOUS: &str = "anon";
const RENAMED: &str = "vol";

/// The prefix of a key in [`META_VOLUMES`]. No name has it.
const KEY: char = ':';

pub(super) fn derived(prefix: &str, path: &str) -> String {
    volume_name(&ProcessType::parse(prefix).expect("a word is a process type"), path)
}

/// Whether a source is a directory, as opposed to the key of a named volume.
pub(super) fn is_directory(source: &str) -> bool {
    ["./", "../", "/", "~/"].iter().any(|start| source.starts_with(start))
}

fn of_directory(source: &str) -> String {
    // A path outside the project is made a single name, so that its `..` and its root count.
    source
        .strip_prefix("./")
        .map_or_else(|| derived(DIRECTORY, &source.replace('/', "|")), |path| derived(DIRECTORY, path))
}

fn of_key(key: &str) -> String {
    let is_derived =
        [DIRECTORY, ANONYMOUS, RENAMED].iter().any(|prefix| key.split('-').next() == Some(prefix) && key.contains('-'));
    let is_valid = key.len() <= VOLUME_NAME_BYTES_MAX && VolumeName::parse(key).is_ok() && key != "build-cache";
    if is_valid && !is_derived { key.into() } else { derived(RENAMED, key) }
}

/// A directory and those above it, nearest first.
fn ancestors(source: &str) -> impl Iterator<Item = &str> {
    let above = source.rmatch_indices('/').map(|(end, _)| &source[..end]);
    [source].into_iter().chain(above.filter(|path| is_directory(path) && !path.ends_with("/..")))
}

/// Docker's name of a named volume, if the client has sent it.
fn identity(mount: &ComposeVolume) -> Option<String> {
    let name = mount.name.as_ref().filter(|_| mount.source.as_deref().is_some_and(|source| !is_directory(source)))?;
    Some(name.replace([' ', '=', KEY], "_"))
}

pub(super) fn recorded(member: &Member) -> impl Iterator<Item = (&str, &str)> {
    member.app.meta.get(META_VOLUMES).into_iter().flat_map(|text| text.split(' ')).filter_map(|one| one.split_once('='))
}

/// The location of a mount's files.
pub(super) struct Location<'a> {
    /// The volume's name within its app.
    pub(super) volume: String,
    /// The source that stands for the whole volume.
    pub(super) root: &'a str,
    /// The directory in the volume.
    pub(super) subpath: Option<String>,
}

/// The volumes of a project's sources.
pub(super) struct VolumeNames {
    /// The volumes that the project's apps have.
    existing: BTreeSet<String>,
    /// The directories that services mount.
    directories: BTreeSet<String>,
    /// The volume of each of Docker's names.
    named: BTreeMap<String, String>,
    /// The volume that each key stood for last.
    keyed: BTreeMap<String, String>,
}

impl VolumeNames {
    pub(super) fn of(name: &str, project: &ComposeProject, cluster: &Cluster) -> VolumeNames {
        let mounts = project.services.values().flat_map(|service| &service.volumes);
        let sources = mounts.clone().filter_map(|mount| mount.source.clone());
        let mut names = VolumeNames {
            existing: cluster.members.values().flat_map(|member| member.volumes.iter().cloned()).into_set(),
            directories: sources.filter(|source| is_directory(source)).into_set(),
            named: BTreeMap::new(),
            keyed: BTreeMap::new(),
        };
        // The record of a volume that exists wins over one that a failed run has left.
        let mut records = Vec::from_iter(cluster.members.values().flat_map(recorded));
        records.sort_by_key(|(_, volume)| !names.existing.contains(*volume));
        for (identity, volume) in records {
            match identity.strip_prefix(KEY) {
                Some(key) => drop(names.keyed.entry(key.into()).or_insert_with(|| volume.into())),
                None => names.claim(identity, volume.into()),
            }
        }
        let own_key = |identity: &str| Some(String::from(identity.strip_prefix(name)?.strip_prefix('_')?));
        let mut wanted = Vec::from_iter(mounts.filter_map(|mount| Some((identity(mount)?, mount))));
        wanted.sort_by_key(|(identity, _)| (own_key(identity).is_none(), identity.clone()));
        // A volume without a record is from a release that named it after its key.
        for (identity, mount) in &wanted {
            if let Some(volume) = mount.source.as_deref().map(of_key).filter(|volume| names.existing.contains(volume)) {
                names.claim(identity, volume);
            }
        }
        for (identity, _) in &wanted {
            let key = own_key(identity);
            let short = key.as_ref().unwrap_or(identity);
            let mut number = 1;
            while !names.named.contains_key(identity) {
                let volume = if number == 1 { of_key(short) } else { of_key(&format!("{short}-{number}")) };
                // Any other volume without a record is that of a key which is not in the request.
                if !names.exists(&volume) || (number == 1 && key.is_some()) {
                    names.claim(identity, volume);
                }
                number += 1;
            }
        }
        names
    }

    /// Give a volume to a name, unless either is taken.
    fn claim(&mut self, identity: &str, volume: String) {
        if !self.named.values().any(|taken| *taken == volume) {
            self.named.entry(identity.into()).or_insert(volume);
        }
    }

    /// The volume that an earlier release has made for a key, if the key's name leads to another that exists.
    pub(super) fn displaced(&self, mount: &ComposeVolume) -> Option<String> {
        let (own, named) = (of_key(mount.source.as_deref()?), self.named.get(&identity(mount)?)?);
        (self.exists(&own) && self.exists(named) && !self.named.values().any(|taken| *taken == own)).then_some(own)
    }

    /// Docker's name of a volume.
    pub(super) fn identity_of(&self, volume: &str) -> Option<&String> {
        self.named.iter().find(|(_, own)| *own == volume).map(|(identity, _)| identity)
    }

    pub(super) fn exists(&self, volume: &str) -> bool {
        self.existing.contains(volume)
    }

    /// `None` for an anonymous volume.
    pub(super) fn place<'a>(&self, mount: &'a ComposeVolume) -> Option<Location<'a>> {
        let source = mount.source.as_deref()?;
        if !is_directory(source) {
            let known = identity(mount).map_or_else(|| self.keyed.get(source), |identity| self.named.get(&identity));
            let volume = known.cloned().unwrap_or_else(|| of_key(source));
            return Some(Location { volume, root: source, subpath: mount.subpath.clone() });
        }
        // Files stay in the volume that has them, whichever directories are mounted later.
        let existing = ancestors(source).find(|path| self.exists(&of_directory(path)));
        let root = existing.or_else(|| ancestors(source).filter(|path| self.directories.contains(*path)).last());
        let root = root.unwrap_or(source);
        Some(Location { volume: of_directory(root), root, subpath: source.get(root.len() + 1..).map(String::from) })
    }

    /// A mounted directory above the root of a volume, whose services do not see that volume's files.
    pub(super) fn split_from<'a>(&self, root: &'a str) -> Option<&'a str> {
        ancestors(root).skip(1).find(|path| self.directories.contains(*path))
    }

    /// The value of [`META_VOLUMES`] for a service. Names that it no longer mounts stay for as long as their volumes exist.
    pub(super) fn record(&self, member: &Member, service: &ComposeService) -> String {
        let kept = recorded(member).filter(|(_, volume)| self.exists(volume));
        let mut entries = kept.map(|(identity, volume)| (String::from(identity), volume)).into_map();
        for (mount, identity) in service.volumes.iter().filter_map(|mount| Some((mount, identity(mount)?))) {
            let (key, volume) = (mount.source.as_deref().unwrap_or_default(), self.named[&identity].as_str());
            entries.extend([(identity, volume), (format!("{KEY}{}", key.replace([' ', '='], "_")), volume)]);
        }
        Vec::from_iter(entries.iter().map(|(identity, volume)| format!("{identity}={volume}"))).join(" ")
    }
}
