//! The target of a transfer: applies the source's changes to its copy.

use std::ffi::{CStr, CString};
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;
use std::path::Path;

use data_dir::disk::{self, DiskError};
use data_dir::tree;
use host_types::{ApiError, HostId};
use nix::dir::Dir;
use nix::errno::Errno;
use nix::fcntl::{AtFlags, FallocateFlags, OFlag, fallocate, openat};
use nix::sys::stat::{Mode, mkdirat};
use nix::unistd::{linkat, mkfifoat, symlinkat};

use super::{Hello, Op, Reply, TransferError, Wire, compare, failed, mirror};
use crate::limits::{MOVE_BLOCK_BYTES, MOVE_SYNCED_FILES_MAX};

/// Receive trees into `dir` until the source closes the connection. `host` names this host in errors.
pub fn receive(wire: Wire, dir: &Path, host: &HostId) -> Result<(), TransferError> {
    receive_whole(wire, dir, host, &|| Ok(()))
}

/// The same, calling `install` when the source commits the synced copy.
pub(crate) fn receive_whole(
    wire: Wire,
    dir: &Path,
    host: &HostId,
    install: &dyn Fn() -> Result<(), ApiError>,
) -> Result<(), TransferError> {
    let mut copy = Copy::open(dir)?;
    serve(wire, dir, host, &mut |op, data| {
        let is_commit = matches!(op, Op::Commit { .. });
        copy.apply(op, data, dir)?;
        if is_commit { install().map_err(TransferError::Refused) } else { Ok(()) }
    })
}

/// The destination of changes, each with the bytes that follow it.
type Sink<'a> = dyn FnMut(Op, &[u8]) -> Result<(), TransferError> + 'a;

/// List the copy in `dir`, and pass the source's changes to `sink`.
pub(super) fn serve(mut wire: Wire, dir: &Path, host: &HostId, sink: &mut Sink<'_>) -> Result<(), TransferError> {
    let reply = |result: Result<(), TransferError>| -> Reply {
        let error = |error: ApiError| ApiError { message: format!("{host}: {}", error.message), ..error };
        result.map_err(ApiError::from).map_err(error)
    };
    let hello: Hello = wire.expect()?;
    if !MOVE_BLOCK_BYTES.contains(&hello.block_bytes) {
        return Err(TransferError::Protocol("the block size is out of range"));
    }
    let mut state = reply(check_fit(dir, hello.total_bytes));
    wire.send(&state)?;
    state.clone().map_err(TransferError::Refused)?;
    mirror::list(tree::open(dir)?, hello.block_bytes, &mut wire)?;
    let mut data = Vec::new();
    while let Some(op) = wire.read::<Op>()? {
        if let Op::Write { len, .. } | Op::Zero { len, .. } = op
            && len > hello.block_bytes
        {
            return Err(TransferError::Protocol("a range is longer than a block"));
        }
        if let Op::Write { len, .. } = op {
            data.resize(usize::try_from(len).unwrap_or(0), 0);
            wire.input.read_exact(&mut data).map_err(TransferError::Connection)?;
        }
        if let Op::Compare(parts) = &op {
            let checked = state.clone().and_then(|()| Ok(compare::check_copy(dir, parts, hello.block_bytes)?));
            wire.send(&checked)?;
            continue;
        }
        let wants_reply = matches!(op, Op::Check | Op::Sync | Op::Commit { .. });
        // After a failure the changes are dropped until the source reads the reason.
        state = state.and_then(|()| reply(sink(op, &data)));
        if wants_reply {
            wire.send(&state)?;
        }
    }
    state.map_err(TransferError::Refused)
}

/// Refuse trees that would not fit, before they take the space that other apps need.
fn check_fit(dir: &Path, total_bytes: u64) -> Result<(), TransferError> {
    let Ok(space) = disk::space(dir) else { return Ok(()) };
    let missing_bytes = total_bytes.saturating_sub(tree::size(dir).unwrap_or(0));
    if space.free >= missing_bytes.saturating_add(space.tenant_reserve()) {
        return Ok(());
    }
    let error =
        DiskError::Space { path: dir.to_path_buf(), free_bytes: space.free, reserve_bytes: space.tenant_reserve() };
    let message = format!(
        "its disk is too full for {} MB more: {} MB are free and {} MB are kept for the platform",
        missing_bytes.div_ceil(1 << 20),
        space.free >> 20,
        space.tenant_reserve() >> 20
    );
    Err(TransferError::Refused(ApiError { message, retryable: true, ..error.into() }))
}

/// Applies changes to a tree. Repeating a pass that was partly applied gives the same result.
pub(super) struct Copy {
    top: Dir,
    /// The entered directories.
    below: Vec<(CString, Dir)>,
    file: Option<(CString, File)>,
    /// The files and directories that changed since the last sync, or `None` if they are too many to sync one by one.
    unsynced: Option<Vec<File>>,
}

impl Copy {
    /// The first sync covers the whole file system, because an earlier transfer may have left unsynced data.
    pub(super) fn open(dir: &Path) -> Result<Copy, TransferError> {
        Ok(Copy { top: tree::open(dir)?, below: Vec::new(), file: None, unsynced: None })
    }

    /// Remove an entry, if it exists.
    fn remove(&self, name: &CStr) -> Result<(), TransferError> {
        tree::remove(self.dir(), plain(name)?).map_err(failed("remove", name))
    }

    fn dir(&self) -> &Dir {
        self.below.last().map_or(&self.top, |(_, dir)| dir)
    }

    fn file(&self) -> Result<(&CStr, &File), TransferError> {
        let (name, file) = self.file.as_ref().ok_or(TransferError::Protocol("no file is open"))?;
        Ok((name, file))
    }

    /// Begin or complete a sync of the open file.
    pub(super) fn with_file(&self, sync: fn(&File) -> io::Result<()>) -> Result<(), TransferError> {
        let (name, file) = self.file()?;
        sync(file).map_err(failed("sync", name))
    }

    pub(super) fn apply(&mut self, op: Op, data: &[u8], path: &Path) -> Result<(), TransferError> {
        match op {
            Op::Enter(name) => self.enter(name),
            Op::Leave(attributes) => {
                let (name, dir) = self.below.pop().ok_or(TransferError::Protocol("no directory is open"))?;
                attributes.apply(&dir).and_then(|()| self.changed(&dir)).map_err(failed("update", &name))
            }
            Op::Up => self.below.pop().map(drop).ok_or(TransferError::Protocol("no directory is open")),
            Op::Remove(name) => self.remove(&name),
            Op::Open(name, len) => {
                let file = self.open_file(&name, OFlag::O_RDWR | OFlag::O_CREAT)?;
                file.set_len(len).map_err(failed("resize", &name))?;
                self.file = Some((name, file));
                Ok(())
            }
            Op::Write { at, .. } => {
                let (name, file) = self.file()?;
                file.write_all_at(data, at).map_err(failed("write", name))
            }
            Op::Zero { at, len } => {
                let (name, file) = self.file()?;
                zero(file, at, len).map_err(failed("write", name))
            }
            Op::Close(attributes) => {
                let (name, file) = self.file.take().ok_or(TransferError::Protocol("no file is open"))?;
                attributes.apply(&file).and_then(|()| self.changed(&file)).map_err(failed("update", &name))
            }
            Op::Symlink(name, target, attributes) => {
                self.remove(&name)?;
                symlinkat(target.as_c_str(), self.dir(), plain(&name)?).map_err(failed("create", &name))?;
                attributes.apply_to_symlink(self.dir(), &name).map_err(failed("update", &name))
            }
            Op::Fifo(name, attributes) => {
                self.remove(&name)?;
                mkfifoat(self.dir(), plain(&name)?, Mode::S_IRUSR).map_err(failed("create", &name))?;
                attributes.apply(&self.open_file(&name, OFlag::O_RDONLY)?).map_err(failed("update", &name))
            }
            Op::Link(name, first) => self.remove(&name).and_then(|()| self.link(&name, &first)),
            Op::Next | Op::Compare(_) => Ok(()),
            Op::Check => Ok(disk::check_tenant_reserve(path)?),
            Op::Sync | Op::Commit { .. } => self.sync(path).map_err(failed("sync", c".")),
        }
    }

    fn enter(&mut self, name: CString) -> Result<(), TransferError> {
        match mkdirat(self.dir(), plain(&name)?, Mode::S_IRWXU) {
            Ok(()) | Err(Errno::EEXIST) => {}
            Err(error) => return Err(failed("create", &name)(error)),
        }
        let dir = directory(self.dir(), &name, self.below.len() + 1)?;
        self.below.push((name, dir));
        Ok(())
    }

    fn open_file(&self, name: &CStr, flags: OFlag) -> Result<File, TransferError> {
        let flags = flags | OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK | OFlag::O_CLOEXEC;
        let file = openat(self.dir(), plain(name)?, flags, Mode::S_IRUSR | Mode::S_IWUSR);
        file.map(File::from).map_err(failed("open", name))
    }

    fn link(&self, name: &CStr, first: &[CString]) -> Result<(), TransferError> {
        let (file, path) = first.split_last().ok_or(TransferError::Protocol("a link has no target"))?;
        let mut dir = None;
        for (depth, part) in path.iter().enumerate() {
            dir = Some(directory(dir.as_ref().unwrap_or(&self.top), part, depth + 1)?);
        }
        let dir = dir.as_ref().unwrap_or(&self.top);
        linkat(dir, plain(file)?, self.dir(), plain(name)?, AtFlags::empty()).map_err(failed("link", name))
    }

    fn changed(&mut self, entry: &impl AsFd) -> io::Result<()> {
        self.unsynced.take_if(|files| files.len() >= MOVE_SYNCED_FILES_MAX);
        if let Some(files) = &mut self.unsynced {
            files.push(File::from(entry.as_fd().try_clone_to_owned()?));
        }
        Ok(())
    }

    /// A sync of the file system also waits for the writes of all other jobs, so a few files are synced by themselves.
    fn sync(&mut self, path: &Path) -> io::Result<()> {
        match self.unsynced.replace(Vec::new()) {
            Some(files) => files.iter().chain([&File::open(path)?]).try_for_each(File::sync_all),
            None => disk::sync_filesystem(path),
        }
    }
}

/// Accept only the name of an entry, which cannot lead out of its directory.
pub(super) fn plain(name: &CStr) -> Result<&CStr, TransferError> {
    let bytes = name.to_bytes();
    if matches!(bytes, b"" | b"." | b"..") || bytes.contains(&b'/') {
        return Err(TransferError::Protocol("a name is a path"));
    }
    Ok(name)
}

fn directory(dir: &Dir, name: &CString, depth: usize) -> Result<Dir, TransferError> {
    plain(name)?;
    mirror::enter(dir, name, depth)?.ok_or_else(|| failed("enter", name)(Errno::ENOTDIR))
}

fn zero(file: &File, at: u64, len: u64) -> io::Result<()> {
    let punch = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
    match fallocate(file, punch, at.cast_signed(), len.cast_signed()) {
        Err(Errno::EOPNOTSUPP) => file.write_all_at(&vec![0; usize::try_from(len).unwrap_or(0)], at),
        result => Ok(result?),
    }
}
