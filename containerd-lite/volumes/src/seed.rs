//! Fills a new volume with the files that its job's image has at the mount point.
//!
//! The files are copied beside the volume and synced, then moved into it. The volume's directory itself stays, because a job of an
//! earlier release may have it mounted. An extended attribute on it records the progress: an interrupted move is finished by the next
//! job, and a volume that was filled once is never filled again, even if its app empties it.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::PoisonError;

use data_dir::overlay::{Directory, LastLink, Node, View};
use data_dir::{disk, tree};
use host_types::{ApiError, Code, VolumeName};
use nix::dir::Dir;
use rustix::fs::{CWD, RenameFlags, XattrFlags, renameat_with};
use rustix::io::Errno;

use super::Volumes;
use super::attributes::Attributes;
use super::copy::{CopyError, Rounds, Watch, copy};

/// Jobs can neither read nor write attributes in the `trusted` namespace.
const MARK: &str = "trusted.slipway.seed";
const BEGUN: &[u8] = b"begun";
const DONE: &[u8] = b"done";

impl Volumes {
    /// Fill an existing volume with the files at `path` in `layers`, if it is empty and was never filled.
    pub fn seed(&self, name: &VolumeName, layers: &[PathBuf], path: &str) -> Result<(), ApiError> {
        let failed = |error: io::Error| {
            let code = if error.kind() == io::ErrorKind::StorageFull { Code::DiskFull } else { Code::StartFailed };
            ApiError::new(code, format!("copy the image's files at {path} into its new volume: {error}"))
        };
        let volume = self.path(name);
        if !is_wanted(&volume).map_err(failed)? {
            return Ok(());
        }
        let view = View::new();
        let (_, source) = view.resolve(&Directory::root(layers), Path::new(path), LastLink::Follow).map_err(failed)?;
        let Some((source, directory)) = source.as_ref().and_then(|node| Some((node, node.directory.as_ref()?))) else {
            return Ok(());
        };
        if directory.names().map_err(failed)?.is_empty() {
            return adopt_empty(&volume, source).map_err(failed);
        }
        let staged = self.stage(0)?;
        copy_layers(directory, &staged.tree(), 0)
            .and_then(|()| disk::sync_filesystem(staged.path()))
            .map_err(failed)?;
        let _nobody_new = self.still.lock().unwrap_or_else(PoisonError::into_inner);
        // Another job may have been faster.
        if is_wanted(&volume).map_err(failed)? {
            move_in(&staged.tree(), &volume, source).map_err(failed)?;
        }
        Ok(())
    }
}

fn is_wanted(volume: &Path) -> io::Result<bool> {
    // The mark is read last: it is set before the first file arrives.
    let is_empty = fs::read_dir(volume)?.next().is_none();
    let mut value = [0_u8; 16];
    match rustix::fs::getxattr(volume, MARK, &mut value[..]) {
        Ok(length) => Ok(value[..length] == *BEGUN),
        Err(Errno::NODATA | Errno::NOTSUP) => Ok(is_empty),
        Err(error) => Err(error.into()),
    }
}

fn mark(volume: &Path, value: &[u8]) -> io::Result<()> {
    match rustix::fs::setxattr(volume, MARK, value, XattrFlags::empty()) {
        Ok(()) | Err(Errno::NOTSUP) => File::open(volume)?.sync_all(),
        Err(error) => Err(error.into()),
    }
}

/// An empty directory of root would be useless to any other user, so the volume then stays with the job's user.
fn adopt_empty(volume: &Path, source: &Node) -> io::Result<()> {
    if source.metadata.uid() == 0 && source.metadata.gid() == 0 {
        return fs::set_permissions(volume, fs::Permissions::from_mode((source.metadata.mode() & 0o7777) | 0o700));
    }
    take_attributes(volume, source)
}

fn take_attributes(volume: &Path, source: &Node) -> io::Result<()> {
    Attributes::read(&File::open(&source.path)?)?.apply(&File::open(volume)?)
}

fn move_in(tree: &Path, volume: &Path, source: &Node) -> io::Result<()> {
    mark(volume, BEGUN)?;
    for name in Directory::root(&[tree.to_path_buf()]).names()? {
        match renameat_with(CWD, tree.join(&name), CWD, volume.join(&name), RenameFlags::NOREPLACE) {
            Ok(()) | Err(Errno::EXIST) => {}
            Err(error) => return Err(error.into()),
        }
    }
    take_attributes(volume, source)?;
    File::open(volume)?.sync_all()?;
    mark(volume, DONE)
}

/// Run a copy into `target`, which fails before the disk's reserve is used.
pub(super) fn within_reserve(
    target: &Path,
    run: impl FnOnce(&Dir, &mut Watch<'_>) -> Result<(), CopyError>,
) -> io::Result<()> {
    let mut full = None;
    let outcome = run(&tree::open(target).map_err(io::Error::other)?, &mut |copied| {
        full = disk::check_tenant_reserve(target).err();
        full.is_none() && copied.entries <= data_dir::limits::LAYER_LOOKUPS_MAX
    });
    match (outcome, full) {
        (_, Some(full)) => Err(io::Error::new(io::ErrorKind::StorageFull, full)),
        (Err(CopyError::GivenUp), None) => Err(io::Error::other("the image has too many files")),
        (Err(CopyError::Make { name, source }), _) => Err(io::Error::new(source.kind(), format!("{name}: {source}"))),
        (outcome, _) => outcome.map_err(|error| io::Error::other(os::text::chain(&error))),
    }
}

/// Copy a directory of layers to a new one. The ids of a job's own layer start at `user_base`.
pub(super) fn copy_layers(directory: &Directory, target: &Path, user_base: u32) -> io::Result<()> {
    fs::create_dir(target)?;
    let mut rounds = Rounds::of_layers(user_base);
    within_reserve(target, |to, watch| {
        directory.parts().try_for_each(|part| copy(tree::open(part)?, to, &mut rounds, watch).map(drop))
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{chown, symlink};

    use super::*;

    /// Two layers with `/data`, and an empty volume of user 7.
    fn setup(dir: &Path) -> (Volumes, VolumeName, Vec<PathBuf>) {
        let [lower, upper] = ["lower", "upper"].map(|name| dir.join(name));
        for path in [lower.join("data/sub"), lower.join("empty"), upper.join("data"), dir.join("outside")] {
            fs::create_dir_all(path).unwrap();
        }
        for path in
            [lower.join("data/conf"), lower.join("data/gone"), lower.join("data/sub/a"), dir.join("outside/secret")]
        {
            fs::write(path, "lower").unwrap();
        }
        fs::hard_link(lower.join("data/sub/a"), lower.join("data/sub/b")).unwrap();
        fs::write(upper.join("data/conf"), "upper").unwrap();
        nix::sys::stat::mknod(
            &upper.join("data/gone"),
            nix::sys::stat::SFlag::S_IFCHR,
            nix::sys::stat::Mode::empty(),
            0,
        )
        .unwrap();
        for path in [upper.join("data"), upper.join("data/conf")] {
            chown(&path, Some(1000), Some(1001)).unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(0o750)).unwrap();
        }
        fs::create_dir_all(lower.join("data/sub/old/file")).unwrap();
        fs::create_dir_all(upper.join("data/sub/old")).unwrap();
        rustix::fs::setxattr(upper.join("data/sub/old"), "trusted.overlay.opaque", b"y", XattrFlags::empty()).unwrap();
        rustix::fs::setxattr(upper.join("data/conf"), "user.tag", b"kept", XattrFlags::empty()).unwrap();
        symlink("/data", upper.join("alias")).unwrap();
        symlink(dir.join("outside"), upper.join("out")).unwrap();
        symlink(dir.join("outside"), upper.join("data/out")).unwrap();
        let volumes = Volumes::open(&dir.join("volumes")).unwrap();
        let name = VolumeName::parse("data").unwrap();
        volumes.ensure(&name, 7, 7).unwrap();
        (volumes, name, vec![lower, upper])
    }

    fn names(dir: &Path) -> Vec<std::ffi::OsString> {
        Directory::root(&[dir.to_path_buf()]).names().unwrap().into_iter().collect()
    }

    #[test]
    fn root_volume_gets_the_files_of_the_image_once() {
        if !testkit::root::granted("root_volume_gets_the_files_of_the_image_once") {
            return;
        }
        let dir = testkit::TempDir::new("seed");
        let (volumes, name, layers) = setup(dir.path());
        let volume = volumes.path(&name);
        for nothing in ["/missing", "/empty", "/out", "/data/out", "/data/conf"] {
            volumes.seed(&name, &layers, nothing).unwrap();
            assert_eq!((names(&volume).len(), fs::metadata(&volume).unwrap().uid()), (0, 7), "{nothing}");
        }
        volumes.seed(&name, &layers, "/alias").unwrap();
        assert_eq!(names(&volume), ["conf", "out", "sub"]);
        let about = |name: &str| fs::symlink_metadata(volume.join(name)).unwrap();
        for name in ["", "conf"] {
            assert_eq!((about(name).uid(), about(name).gid(), about(name).mode() & 0o7777), (1000, 1001, 0o750));
        }
        assert_eq!(fs::read_to_string(volume.join("conf")).unwrap(), "upper");
        assert!(names(&volume.join("sub/old")).is_empty());
        assert_eq!(rustix::fs::getxattr(volume.join("conf"), "user.tag", &mut [0_u8; 8][..]), Ok(4));
        assert!(about("out").is_symlink() && about("sub/a").ino() == about("sub/b").ino());
        assert_ne!(
            about("sub/a").ino(),
            fs::metadata(layers[0].join("data/sub/a")).unwrap().ino(),
            "the layer is shared"
        );
        names(&volume).iter().for_each(|name| disk::remove_tree(&volume.join(name)).unwrap());
        volumes.seed(&name, &layers, "/data").unwrap();
        assert!(names(&volume).is_empty());
        assert_eq!(names(&dir.path().join("volumes")), ["data"]);
    }

    #[test]
    fn root_only_an_interrupted_copy_is_added_to() {
        if !testkit::root::granted("root_only_an_interrupted_copy_is_added_to") {
            return;
        }
        let dir = testkit::TempDir::new("seed");
        let (volumes, name, layers) = setup(dir.path());
        let volume = volumes.path(&name);
        fs::write(volume.join("conf"), "mine").unwrap();
        volumes.seed(&name, &layers, "/data").unwrap();
        assert_eq!(names(&volume), ["conf"]);
        mark(&volume, BEGUN).unwrap();
        volumes.seed(&name, &layers, "/data").unwrap();
        assert_eq!(names(&volume), ["conf", "out", "sub"]);
        assert_eq!(fs::read_to_string(volume.join("conf")).unwrap(), "mine");
        assert!(!is_wanted(&volume).unwrap());
    }
}
