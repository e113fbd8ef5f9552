//! The target of a standby. Its copy goes from one committed state to the next, whenever the power fails.
//!
//! ```text
//! copy/<volume>/     the trees
//! journal/<number>   the changes of one pass, as they were received
//! cut.json           the epoch, and the last committed pass; its modification time is the time of that state
//! ```
//!
//! Without `cut.json` there is no state to protect, and changes go to the copy at once. Otherwise a commit syncs the passes, then
//! replaces `cut.json`, and then applies each pass, syncs the copy and removes the pass. Only the oldest pass can be half applied,
//! and applying it again repairs that.

use std::ffi::CStr;
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, BufWriter, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use host_types::HostId;
use os::clock::WallTime;
use os::file::Durability;
use serde::{Deserialize, Serialize};

use super::receive::{Copy, serve};
use super::{Op, TransferError, Wire, failed};
use crate::limits::STANDBY_SYNC_BYTES_MIN;

const NAME: &CStr = c"journal";

/// The content of `cut.json`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Cut {
    epoch: u64,
    last_pass: u64,
    /// Set before the trees leave the copy. They are then complete, in one place or the other.
    is_installed: bool,
}

/// The directory of a standby on its target. The caller has locked it, unless it only reads its state.
#[derive(Debug)]
pub(crate) struct Journal {
    dir: PathBuf,
}

/// Spreads the syncs of a pass over its writes. The steps grow with the pass, so that a large one needs few.
#[derive(Default)]
struct Syncs {
    written_bytes: u64,
    synced_bytes: u64,
}

impl Syncs {
    /// Count a write. Returns whether a sync is due.
    fn is_due_after(&mut self, bytes: usize) -> bool {
        self.written_bytes += bytes as u64;
        let is_due = self.written_bytes - self.synced_bytes >= STANDBY_SYNC_BYTES_MIN.max(self.synced_bytes / 8);
        if is_due {
            self.synced_bytes = self.written_bytes;
        }
        is_due
    }
}

fn io_error(error: os::file::FileError) -> TransferError {
    failed("update", NAME)(error.source)
}

impl Journal {
    pub(crate) fn at(dir: PathBuf) -> Journal {
        Journal { dir }
    }

    pub(crate) fn copy_dir(&self) -> PathBuf {
        self.dir.join("copy")
    }

    fn cut_file(&self) -> PathBuf {
        self.dir.join("cut.json")
    }

    fn pass_file(&self, number: u64) -> PathBuf {
        self.dir.join("journal").join(number.to_string())
    }

    fn cut(&self) -> Result<Option<Cut>, TransferError> {
        Ok(os::file::read_if_exists(&self.cut_file())
            .map_err(io_error)?
            .and_then(|text| serde_json::from_slice(&text).ok()))
    }

    /// The epoch and the time of the committed state, if there is one.
    pub(crate) fn state(&self) -> Option<(u64, WallTime)> {
        let since =
            self.cut_file().metadata().and_then(|about| about.modified()).ok()?.duration_since(UNIX_EPOCH).ok()?;
        Some((self.cut().ok()??.epoch, WallTime::from_unix_millis(u64::try_from(since.as_millis()).ok()?)))
    }

    fn write_cut(&self, cut: Cut, time: WallTime) -> Result<(), TransferError> {
        let new = self.dir.join("cut.new");
        os::file::replace(&new, serde_json::json!(cut).to_string().as_bytes(), 0o600, Durability::Atomic)
            .map_err(io_error)?;
        let stored =
            set_time(&new, time).and_then(|file| file.sync_all()).and_then(|()| fs::rename(&new, self.cut_file()));
        stored.map_err(failed("update", NAME))?;
        os::file::sync_dir(&self.dir).map_err(io_error)
    }

    /// Give up the committed state, and keep the copy as the start of a new one.
    pub(crate) fn invalidate(&self) -> Result<(), TransferError> {
        os::file::remove_if_exists(&self.cut_file()).and_then(|()| os::file::sync_dir(&self.dir)).map_err(io_error)
    }

    /// Apply the committed passes, and drop the others.
    fn recover(&self, cut: Option<Cut>, copy: &mut Copy) -> Result<(), TransferError> {
        let entries = fs::read_dir(self.dir.join("journal")).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        let entries = entries.map_err(failed("list", NAME))?;
        let mut numbers =
            Vec::from_iter(entries.iter().filter_map(|entry| entry.file_name().to_str()?.parse::<u64>().ok()));
        numbers.sort_unstable();
        for number in numbers {
            if cut.is_some_and(|cut| number <= cut.last_pass) {
                self.replay(number, copy)?;
            }
            fs::remove_file(self.pass_file(number)).map_err(failed("remove", NAME))?;
            os::file::sync_dir(&self.dir.join("journal")).map_err(io_error)?;
        }
        Ok(())
    }

    fn replay(&self, number: u64, copy: &mut Copy) -> Result<(), TransferError> {
        let mut input =
            BufReader::with_capacity(256 << 10, File::open(self.pass_file(number)).map_err(failed("read", NAME))?);
        let dir = self.copy_dir();
        let mut line = Vec::new();
        let mut data = Vec::new();
        let mut syncs = Syncs::default();
        while input.read_until(b'\n', &mut line).map_err(failed("read", NAME))? > 0 {
            let op = serde_json::from_slice(&line).map_err(failed("read", NAME))?;
            data.clear();
            if let Op::Write { len, .. } = op {
                data.resize(usize::try_from(len).unwrap_or(0), 0);
                input.read_exact(&mut data).map_err(failed("read", NAME))?;
            } else if matches!(op, Op::Close(_)) {
                copy.with_file(crate::sys::start_writeback)?;
            }
            copy.apply(op, &data, &dir)?;
            if syncs.is_due_after(data.len()) {
                copy.with_file(File::sync_data)?;
            }
            line.clear();
        }
        copy.apply(Op::Sync, &[], &dir)
    }

    pub(crate) fn create(&self) -> Result<(), TransferError> {
        [self.copy_dir(), self.dir.join("journal")]
            .iter()
            .try_for_each(|dir| os::file::make_dir(dir, 0o700))
            .map_err(io_error)
    }

    /// Bring the copy to its committed state of `epoch`, so that its trees can be installed. Returns false if it has none.
    pub(crate) fn seal(&self, epoch: u64) -> Result<bool, TransferError> {
        let (Some(cut), Some((_, time))) = (self.cut()?.filter(|cut| cut.epoch == epoch), self.state()) else {
            return Ok(false);
        };
        if !cut.is_installed {
            self.recover(Some(cut), &mut Copy::open(&self.copy_dir())?)?;
            self.write_cut(Cut { is_installed: true, ..cut }, time)?;
        }
        Ok(true)
    }

    /// Receive passes until the source closes the connection. `host` names this host in errors.
    pub(crate) fn receive(&self, wire: Wire, epoch: u64, host: &HostId) -> Result<(), TransferError> {
        let cut = self.cut()?.filter(|cut| cut.epoch == epoch && !cut.is_installed);
        if cut.is_none() {
            self.invalidate()?;
        }
        let dir = self.copy_dir();
        let mut receiver = Receiver {
            journal: self,
            epoch,
            copy: Copy::open(&dir)?,
            cut,
            last_pass: cut.map_or(0, |cut| cut.last_pass),
            pass: None,
            trees: Vec::new(),
        };
        self.recover(cut, &mut receiver.copy)?;
        receiver.list_trees()?;
        serve(wire, &dir, host, &mut |op, data| receiver.take(op, data, &dir))
    }
}

fn set_time(path: &Path, time: WallTime) -> io::Result<File> {
    let file = File::open(path)?;
    file.set_modified(UNIX_EPOCH + Duration::from_millis(time.unix_millis())).map(|()| file)
}

struct Receiver<'a> {
    journal: &'a Journal,
    epoch: u64,
    copy: Copy,
    cut: Option<Cut>,
    /// The number of the last pass that has a file, and that file while it is open.
    last_pass: u64,
    pass: Option<(BufWriter<File>, Syncs)>,
    /// The directories of the volumes after the last commit.
    trees: Vec<PathBuf>,
}

impl Receiver<'_> {
    fn take(&mut self, op: Op, data: &[u8], dir: &Path) -> Result<(), TransferError> {
        match op {
            Op::Commit { age_ms } => {
                self.commit(WallTime::from_unix_millis(os::clock::wall().unix_millis().saturating_sub(age_ms)), dir)
            }
            _ if self.cut.is_none() => self.copy.apply(op, data, dir),
            Op::Check => self.copy.apply(op, data, dir),
            Op::Next | Op::Sync => self.end_pass(),
            op => {
                self.append(&op, if matches!(op, Op::Write { .. }) { data } else { &[] }).map_err(failed("write", NAME))
            }
        }
    }

    fn append(&mut self, op: &Op, data: &[u8]) -> io::Result<()> {
        let (out, syncs) = if let Some(pass) = &mut self.pass {
            pass
        } else {
            self.last_pass += 1;
            let file = File::create(self.journal.pass_file(self.last_pass))?;
            self.pass.insert((BufWriter::with_capacity(256 << 10, file), Syncs::default()))
        };
        serde_json::to_writer(&mut *out, op)?;
        out.write_all(b"\n").and_then(|()| out.write_all(data))?;
        if syncs.is_due_after(data.len()) { out.get_ref().sync_data() } else { Ok(()) }
    }

    fn end_pass(&mut self) -> Result<(), TransferError> {
        self.pass.take().map_or(Ok(()), |(mut out, _)| out.flush()).map_err(failed("write", NAME))
    }

    fn list_trees(&mut self) -> Result<(), TransferError> {
        let list = |entries: fs::ReadDir| entries.map(|entry| Ok(entry?.path())).collect::<io::Result<_>>();
        self.trees = fs::read_dir(self.journal.copy_dir()).and_then(list).map_err(failed("list", NAME))?;
        Ok(())
    }

    fn commit(&mut self, time: WallTime, dir: &Path) -> Result<(), TransferError> {
        self.end_pass()?;
        // A pass would create the directory again, with the latest changes alone. A new connection sends all of it.
        if self.cut.is_some() && self.trees.iter().any(|tree| !tree.exists()) {
            self.journal.invalidate()?;
            return Err(failed("find the copy of", c"a volume")(io::Error::from(io::ErrorKind::NotFound)));
        }
        match self.cut {
            None => self.copy.apply(Op::Sync, &[], dir)?,
            // A power cut may take the new time back, which errs on the safe side.
            Some(cut) if cut.last_pass == self.last_pass => {
                return set_time(&self.journal.cut_file(), time).map(drop).map_err(failed("update", NAME));
            }
            Some(cut) => {
                // A committed pass must be applied, and takes as much space again.
                self.copy.apply(Op::Check, &[], dir)?;
                let mut files = (cut.last_pass + 1..=self.last_pass).map(|number| self.journal.pass_file(number));
                files.try_for_each(|path| File::open(path)?.sync_all()).map_err(failed("sync", NAME))?;
                os::file::sync_dir(&self.journal.dir.join("journal")).map_err(io_error)?;
            }
        }
        let cut = Cut { epoch: self.epoch, last_pass: self.last_pass, is_installed: false };
        self.journal.write_cut(cut, time)?;
        self.cut = Some(cut);
        self.journal.recover(self.cut, &mut self.copy)?;
        self.list_trees()
    }
}

#[cfg(test)]
mod tests;
