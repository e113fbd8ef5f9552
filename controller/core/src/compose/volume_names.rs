//! The volume that each source of a project stands for.
//!
//! As with Docker, a named volume is identified by its `name`. Apps record the volume of each name, because earlier releases named
//! volumes after their keys. A directory is part of the volume of a directory above it.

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
        .map_or_else(|| derived(DIRECTORY, &source.replace('/', "_")), |path| derived(DIRECTORY, path))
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

fn recorded(member: &Member) -> impl Iterator<Item = (&str, &str)> {
    member.app.meta.get(META_VOLUMES).into_iter().flat_map(|text| text.split(' ')).filter_map(|one| one.split_once('='))
}

/// The place of a mount's files.
pub(super) struct Place<'a> {
    /// The volume's name within its app.
    pub(super) volume: String,
    /// The source that stands for the whole volume.
    pub(super) root: &'a str,
    /// The directory in the volume.
    pub(super) subpath: Option<String>,
}

/// The volumes of a project's sources.
pub(super) struct VolumeNames {
    project: String,
    /// The volumes that the project's apps have.
    existing: BTreeSet<String>,
    /// The directories that services mount.
    directories: BTreeSet<String>,
    /// The volume of each of Docker's names.
    named: BTreeMap<String, String>,
}

impl VolumeNames {
    pub(super) fn of(name: &str, project: &ComposeProject, cluster: &Cluster) -> VolumeNames {
        let mounts = project.services.values().flat_map(|service| &service.volumes);
        let sources = mounts.clone().filter_map(|mount| mount.source.clone());
        let mut names = VolumeNames {
            project: name.into(),
            existing: cluster.members.values().flat_map(|member| member.volumes.iter().cloned()).into_set(),
            directories: sources.filter(|source| is_directory(source)).into_set(),
            named: BTreeMap::new(),
        };
        // The record of a volume that exists wins over one that a failed run has left.
        let mut records = Vec::from_iter(cluster.members.values().flat_map(recorded));
        records.sort_by_key(|(_, volume)| !names.existing.contains(*volume));
        records.into_iter().for_each(|(identity, volume)| names.claim(identity, volume.into()));
        let mut wanted = Vec::from_iter(mounts.filter_map(|mount| Some((names.identity(mount)?, mount))));
        wanted
            .sort_by(|(one, first), (other, second)| (first.name.is_some(), one).cmp(&(second.name.is_some(), other)));
        // A volume without a record is from a release that named it after its key.
        for (identity, mount) in &wanted {
            if let Some(volume) = mount.source.as_deref().map(of_key).filter(|volume| names.existing.contains(volume)) {
                names.claim(identity, volume);
            }
        }
        for (identity, _) in &wanted {
            let short = identity.strip_prefix(name).and_then(|rest| rest.strip_prefix('_')).unwrap_or(identity);
            let mut number = 1;
            while !names.named.contains_key(identity) {
                names.claim(identity, if number == 1 { of_key(short) } else { of_key(&format!("{short}-{number}")) });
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

    /// Docker's name of a named volume.
    fn identity(&self, mount: &ComposeVolume) -> Option<String> {
        let key = mount.source.as_deref().filter(|source| !is_directory(source))?;
        let name = mount.name.clone().unwrap_or_else(|| format!("{}_{key}", self.project));
        Some(name.replace([' ', '='], "_"))
    }

    pub(super) fn exists(&self, volume: &str) -> bool {
        self.existing.contains(volume)
    }

    /// `None` for an anonymous volume.
    pub(super) fn place<'a>(&self, mount: &'a ComposeVolume) -> Option<Place<'a>> {
        let source = mount.source.as_deref()?;
        if let Some(identity) = self.identity(mount) {
            return Some(Place { volume: self.named[&identity].clone(), root: source, subpath: mount.subpath.clone() });
        }
        // Files stay in the volume that has them, whichever directories are mounted later.
        let existing = ancestors(source).find(|path| self.exists(&of_directory(path)));
        let root = existing.or_else(|| ancestors(source).filter(|path| self.directories.contains(*path)).last());
        let root = root.unwrap_or(source);
        Some(Place { volume: of_directory(root), root, subpath: source.get(root.len() + 1..).map(String::from) })
    }

    /// A mounted directory above the root of a volume, whose services do not see that volume's files.
    pub(super) fn split_from<'a>(&self, root: &'a str) -> Option<&'a str> {
        ancestors(root).skip(1).find(|path| self.directories.contains(*path))
    }

    /// The value of [`META_VOLUMES`] for a service. Names that it no longer mounts stay for as long as their volumes exist.
    pub(super) fn record(&self, member: &Member, service: &ComposeService) -> String {
        let kept = recorded(member).filter(|(_, volume)| self.exists(volume)).map(|(identity, _)| identity.into());
        let identities: BTreeSet<String> =
            kept.chain(service.volumes.iter().filter_map(|mount| self.identity(mount))).into_set();
        let entry = |identity: &String| Some(format!("{identity}={}", self.named.get(identity)?));
        Vec::from_iter(identities.iter().filter_map(entry)).join(" ")
    }
}
