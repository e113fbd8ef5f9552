//! A host's own disk, mounted in a mount namespace that outlives the host's power.

use std::fs::{self, File};
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::shell::{self, Output};

mod sys;

/// Disks of at least this size are ext4 in a file. Smaller ones are in memory, and lose nothing in a power cut.
pub const EXT4_BYTES_MIN: u64 = 3 << 30;

/// Turns off the ext4 features that write a file's content although no program has synced it.
const MOUNT_OPTIONS: &str = "loop,noauto_da_alloc,data=writeback,commit=300";

/// The major device number of loop devices.
const LOOP_MAJOR: u64 = 7;

/// Timeout for the kernel to release the mounts of a host whose processes have ended.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(120);

/// The fate of the open journal transaction in a power cut. Unsynced file contents are lost in both cases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Journal {
    /// Files created, renamed or removed since the last sync are as before.
    Lost,
    /// The journal was committed just before the cut, so an unsynced file has its name and is empty.
    Committed,
}

/// A mounted disk. It is unmounted when dropped.
#[derive(Debug)]
pub(crate) struct Device {
    /// Holds the mount namespace until its input ends.
    holder: Child,
    mount_point: PathBuf,
    /// The file behind the loop device; none for a disk in memory.
    image: Option<PathBuf>,
    is_shut_down: AtomicBool,
}

/// An open directory that was verified to be on the loop device of one image. No other descriptor can be shut down.
#[derive(Debug)]
struct LoopRoot(File);

impl LoopRoot {
    /// Checks the descriptor and not the path, so that the file system cannot change between the check and its use.
    fn open(dir: &Path, image: &Path) -> Result<LoopRoot, String> {
        let failed = |error| format!("inspect {}: {error}", dir.display());
        let root = File::open(dir).map_err(failed)?;
        let device = root.metadata().map_err(failed)?.dev();
        let is_ours = nix::sys::stat::major(device) == LOOP_MAJOR
            && backing_file(device).is_some_and(|file| file == image)
            && fs::metadata(image).map_err(failed)?.dev() != device;
        if is_ours {
            Ok(LoopRoot(root))
        } else {
            Err(format!("{} is not on the loop device of {}", dir.display(), image.display()))
        }
    }
}

/// The file that a loop device is attached to.
fn backing_file(device: u64) -> Option<PathBuf> {
    let major = nix::sys::stat::major(device);
    let minor = nix::sys::stat::minor(device);
    let name = fs::read_to_string(format!("/sys/dev/block/{major}:{minor}/loop/backing_file")).ok()?;
    Some(PathBuf::from(name.trim_end_matches('\n')))
}

impl Device {
    /// Mount a new disk of the kind that its size selects.
    pub(crate) fn new(mount_point: &Path, bytes: u64) -> Device {
        if bytes >= EXT4_BYTES_MIN {
            return Device::ext4(mount_point, bytes);
        }
        let device = Device::unmounted(mount_point);
        let _ = device.at_mount_point(&["mount", "-t", "tmpfs", "-o", &format!("size={bytes}"), "none"]).ok();
        device
    }

    /// Mount a new disk with XFS, which has reflinks. A power cut drops none of its writes.
    pub(crate) fn xfs(mount_point: &Path, bytes: u64) -> Device {
        let device = Device::unmounted(mount_point);
        let image = device.mount_point.with_extension("img");
        File::create_new(&image).unwrap().set_len(bytes).unwrap();
        let _ = shell::sh("mkfs.xfs", &["-q", "-m", "reflink=1", image.to_str().unwrap()]).ok();
        let _ = device.at_mount_point(&["mount", "-t", "xfs", "-o", "loop", image.to_str().unwrap()]).ok();
        device
    }

    fn ext4(mount_point: &Path, bytes: u64) -> Device {
        let mut device = Device::unmounted(mount_point);
        let image = device.mount_point.with_extension("img");
        File::create_new(&image).unwrap().set_len(bytes).unwrap();
        let _ = shell::sh("mkfs.ext4", &["-qm0", image.to_str().unwrap()]).ok();
        device.mount(&image);
        device.image = Some(image);
        fs::remove_dir(device.root().join("lost+found")).unwrap();
        device
    }

    fn unmounted(mount_point: &Path) -> Device {
        let mut command = Command::new("unshare");
        command.args(["--mount", "bash", "-c", "printf . && read -r _"]);
        let mut holder = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        holder.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
        let mount_point = mount_point.canonicalize().unwrap();
        Device { holder, mount_point, image: None, is_shut_down: AtomicBool::new(false) }
    }

    /// The `nsenter` option for the mount namespace that has the disk.
    pub(crate) fn namespace(&self) -> String {
        format!("--mount=/proc/{}/ns/mnt", self.holder.id())
    }

    /// The disk's root directory, as a path that is valid outside its namespace.
    pub(crate) fn root(&self) -> PathBuf {
        PathBuf::from(format!("/proc/{}/root{}", self.holder.id(), self.mount_point.display()))
    }

    /// Whether a power cut drops the disk's unsynced writes.
    pub(crate) fn loses_writes(&self) -> bool {
        self.image.is_some()
    }

    /// Run a command in the disk's namespace, with the mount point as its last argument.
    fn at_mount_point(&self, words: &[&str]) -> Output {
        shell::run(Command::new("nsenter").arg(self.namespace()).arg("--").args(words).arg(&self.mount_point))
    }

    fn mount(&self, image: &Path) {
        let _ = self.at_mount_point(&["mount", "-t", "ext4", "-o", MOUNT_OPTIONS, image.to_str().unwrap()]).ok();
    }

    /// Make everything that was written so far durable.
    pub(crate) fn sync(&self) {
        nix::unistd::syncfs(File::open(self.root()).unwrap()).unwrap();
    }

    /// Stop all writes to the image. Does nothing if they are stopped already.
    pub(crate) fn shut_down(&self, journal: Journal) {
        let Some(image) = &self.image else { return };
        if !self.is_shut_down.swap(true, Ordering::SeqCst) {
            sys::shut_down(&LoopRoot::open(&self.root(), image).unwrap(), journal).unwrap();
        }
    }

    /// Mount a disk that was shut down again, with only the contents of its image.
    pub(crate) fn remount(&self) {
        let Some(image) = &self.image else { return };
        let device = fs::metadata(self.root()).unwrap().dev();
        testkit::wait_until("the disk to be unmounted", RELEASE_TIMEOUT, || {
            (self.at_mount_point(&["umount"]).code == 0).then_some(())
        });
        // While any namespace still has the old mount, a new one would share its state.
        testkit::wait_until("the loop device to be released", RELEASE_TIMEOUT, || {
            backing_file(device).is_none_or(|file| file != *image).then_some(())
        });
        self.mount(image);
        self.is_shut_down.store(false, Ordering::SeqCst);
    }
}

impl Drop for Device {
    fn drop(&mut self) {
        drop(self.holder.stdin.take());
        let _ = self.holder.wait();
    }
}

#[cfg(test)]
mod tests;
