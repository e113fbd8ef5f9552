//! The files of the history: one for the host and one for each app, in the format of [`crate::core::history`].
//!
//! The current minute is summed in memory and written once. Writes are not synced, since a power cut only costs the latest records.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _, Seek as _, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::PathBuf;

use api::metrics::{FINE_STEP_S, HistoryQuery, MetricsPoint, RETENTION_S};

use crate::core::history::{self as format, FILE_BYTES, Record, Series};

/// The most files, which bounds the history at 500 MB. A host runs at most about 1,000 jobs.
const FILES_MAX: usize = 2_048;

/// The interval at which expired files are removed, and the idle time after which a file gives way to a new one, in seconds.
const IDLE_S: u64 = 3_600;

pub(super) struct History {
    dir: PathBuf,
    files_max: usize,
    /// The start of the minute that `pending` belongs to, in Unix seconds.
    minute_s: u64,
    pending: BTreeMap<Series, Record>,
    pruned_s: u64,
    is_failing: bool,
}

impl History {
    pub(super) fn new(dir: PathBuf) -> History {
        History { dir, files_max: FILES_MAX, minute_s: 0, pending: BTreeMap::new(), pruned_s: 0, is_failing: false }
    }

    /// Add the use that ended at this time, in Unix seconds.
    pub(super) fn add(&mut self, now_s: u64, used: BTreeMap<Series, Record>) {
        let minute_s = now_s - now_s % FINE_STEP_S;
        if minute_s != self.minute_s {
            self.flush();
            self.minute_s = minute_s;
        }
        for (series, record) in used {
            self.pending.entry(series).or_default().add(&record);
        }
    }

    /// Write the pending records. Those that cannot be written, as on a full disk, become gaps.
    pub(super) fn flush(&mut self) {
        if self.pending.is_empty() {
            return;
        }
        let mut failure = None;
        let mut may_create = true;
        for (series, record) in std::mem::take(&mut self.pending) {
            let file = match File::options().read(true).write(true).open(self.path(&series)) {
                // After one failure, the directory is not listed again for every other new series.
                Err(error) if error.kind() == ErrorKind::NotFound && may_create => {
                    self.create(&series).inspect_err(|_| may_create = false)
                }
                opened => opened,
            };
            failure = failure.or(file.and_then(|file| write(&file, self.minute_s, &record)).err());
        }
        if self.minute_s.abs_diff(self.pruned_s) >= IDLE_S {
            self.pruned_s = self.minute_s;
            failure = failure.or(self.prune().err());
        }
        match (&failure, self.is_failing) {
            (Some(error), false) => {
                log::warn!(dir:% = self.dir.display(), error:% = error; "failed to write the history of metrics");
            }
            (None, true) => log::info!("the history of metrics is written again"),
            _ => {}
        }
        self.is_failing = failure.is_some();
    }

    pub(super) fn points(&self, query: &HistoryQuery) -> io::Result<Vec<MetricsPoint>> {
        let records = |series: &Series| -> io::Result<Vec<(u64, Record)>> {
            let bytes = match File::open(self.path(series)) {
                Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
                file => read(&file?, &format::part_for(query.step_s))?,
            };
            Ok(format::records(&bytes).chain(self.pending.get(series).map(|record| (self.minute_s, *record))).collect())
        };
        let series = query.app.clone().map_or(Series::Host, Series::App);
        Ok(format::points(query, &records(&Series::Host)?, &records(&series)?))
    }

    fn path(&self, series: &Series) -> PathBuf {
        match series {
            Series::Host => self.dir.join("host"),
            Series::App(app) => self.dir.join(format!("app-{app}")),
        }
    }

    fn create(&self, series: &Series) -> io::Result<File> {
        os::file::make_dir_unsynced(&self.dir, 0o700).map_err(|error| io::Error::other(os::text::chain(&error)))?;
        let files = self.files()?;
        if files.len() >= self.files_max {
            let oldest = files.into_iter().max().filter(|(idle_s, _)| *idle_s >= IDLE_S);
            let full = || io::Error::other(format!("more than {} apps are active on this host", self.files_max - 1));
            fs::remove_file(oldest.ok_or_else(full)?.1)?;
        }
        let file =
            os::file::with_mode(0o600).read(true).write(true).create(true).truncate(false).open(self.path(series))?;
        file.set_len(FILE_BYTES)?;
        Ok(file)
    }

    /// Remove the files of apps that were deleted, or have not run here, for the whole retention.
    fn prune(&self) -> io::Result<()> {
        let mut expired = self.files()?.into_iter().filter(|(idle_s, _)| *idle_s > RETENTION_S);
        expired.try_for_each(|(_, path)| fs::remove_file(path))
    }

    /// Each file with the seconds since its last write.
    fn files(&self) -> io::Result<Vec<(u64, PathBuf)>> {
        let describe = |entry: io::Result<fs::DirEntry>| {
            let entry = entry?;
            let written_s = u64::try_from(entry.metadata()?.mtime()).unwrap_or(0);
            Ok((self.minute_s.saturating_sub(written_s), entry.path()))
        };
        fs::read_dir(&self.dir)?.map(describe).collect()
    }
}

/// Read a part of a file. It is shorter if the file was cut.
fn read(mut file: &File, part: &Range<u64>) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(usize::try_from(part.end - part.start).unwrap_or(0));
    file.seek(SeekFrom::Start(part.start))?;
    file.take(part.end - part.start).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn write(file: &File, minute_s: u64, record: &Record) -> io::Result<()> {
    let block = read(file, &format::block(minute_s))?;
    format::plan_add(&block, minute_s, record).iter().try_for_each(|(offset, bytes)| file.write_all_at(bytes, *offset))
}

#[cfg(test)]
mod tests;
