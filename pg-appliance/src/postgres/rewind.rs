//! The return of a former primary: `pg_rewind`, and the log without which its result cannot start.

use std::fs;
use std::path::{Path, PathBuf};

use pg_appliance_core::archive::{SEGMENT_BYTES, segment_of};
use pg_appliance_core::limits::STUCK_AFTER;
use stdx::Instant;
use types::datastore::Lsn;

use super::conf;
use super::server::command;
use crate::error::{Error, Result, Tried as _, refused};
use crate::program::Program;
use crate::site::Site;
use crate::volume::clear;

/// A file that marks a rewound copy until it has replayed the primary's writes during the rewind. It cannot start without them.
pub(super) const REWOUND: &str = "slipway.rewound";

/// Undo the changes that the primary at `from` does not have. `begin` is called before the first change.
pub(super) fn run(site: &Site, from: &str, begin: &dyn Fn() -> Result<()>) -> Result<()> {
    let (dir, source) = (site.database(), conf::connection(from));
    // pg_rewind reads the source's timeline from its last checkpoint.
    let checkpoint = ["--quiet", "--output=/dev/null", "--command=select slipway.checkpoint()", &source];
    Program::run(site, command(site, &dir, "psql").args(checkpoint))?;
    begin()?;
    let (log, aside) = (dir.join("pg_wal"), dir.with_file_name("log-before-rewind"));
    clear(&aside)?;
    os::file::make_dir(&aside, 0o700)?;
    link_segments(&log, &aside, |_| true)?;
    Program::run(site, command(site, &dir, "pg_rewind").args(["--target-pgdata=.", "--source-server", &source]))?;
    // The replay starts where the last common checkpoint began. Of the log before that checkpoint's record, pg_rewind keeps only
    // what the source still has. Both servers wrote the same there.
    let record = checkpoint_record(&dir)?.0 / SEGMENT_BYTES;
    link_segments(&aside, &log, |segment| segment < record)?;
    clear(&aside)
}

/// Give `to` the chosen segments of `from` that it lacks.
fn link_segments(from: &Path, to: &Path, is_chosen: impl Fn(u64) -> bool) -> Result<()> {
    for entry in fs::read_dir(from).tried("list the log")? {
        let name = entry.tried("list the log")?.file_name();
        if name.to_str().and_then(segment_of).is_some_and(&is_chosen) && !to.join(&name).exists() {
            fs::hard_link(from.join(&name), to.join(&name)).tried("keep the log")?;
        }
    }
    Ok(())
}

/// The position of the last common checkpoint's record. Without a label, `pg_rewind` has changed nothing, and no log is lacking.
fn checkpoint_record(dir: &Path) -> Result<Lsn> {
    let path = dir.join("backup_label");
    if !path.exists() {
        return Ok(Lsn::ZERO);
    }
    let label = fs::read_to_string(path).tried("read the result of the rewind")?;
    let found = label.lines().find_map(|line| line.strip_prefix("CHECKPOINT LOCATION: ")?.parse().ok());
    found.ok_or_else(|| refused("pg_rewind", "its label names no checkpoint"))
}

/// The segments that a rewound server looks for. It accepts no query until it has them all, and asks for ever for one that is gone.
#[derive(Debug)]
pub(super) struct Requests {
    file: PathBuf,
    /// The latest segment, and when it was first requested.
    latest: Option<(u64, Instant)>,
}

impl Requests {
    pub(super) fn new(run_dir: &Path) -> Requests {
        Requests { file: run_dir.join("requested"), latest: None }
    }

    /// The setting by which the server reports each request. It then looks in its directory, and asks its upstream.
    pub(super) fn setting(&self) -> String {
        format!("restore_command = 'echo %f >> {}; exit 1'\n", self.file.display())
    }

    /// Fail if the server keeps requesting one segment.
    pub(super) fn check(&mut self, now: Instant) -> Result<()> {
        let requested = fs::read_to_string(&self.file).unwrap_or_default();
        let Some(segment) = requested.lines().rev().find_map(segment_of) else { return Ok(()) };
        os::file::remove_if_exists(&self.file)?;
        let since = self.latest.filter(|(latest, _)| *latest >= segment).map_or(now, |(_, since)| since);
        self.latest = self.latest.max(Some((segment, since)));
        if now.since(since) < STUCK_AFTER {
            return Ok(());
        }
        log::warn!(segment; "the primary does not send the log that the rewound copy needs; copying the database again");
        Err(Error::CopyLost)
    }
}

#[cfg(test)]
mod tests {
    use pg_appliance_core::archive::segment_file;

    use super::*;

    #[test]
    fn copy_is_given_up_only_while_it_repeats_a_request() {
        let dir = testkit::TempDir::new("rewind");
        let mut requests = Requests::new(dir.path());
        let mut now = Instant::START;
        let mut later = |names: &[String]| {
            fs::write(dir.path().join("requested"), names.join("\n")).unwrap();
            now = now.after(STUCK_AFTER);
            requests.check(now).is_ok()
        };
        assert!(later(&[segment_file(3, 12), segment_file(2, 12)]));
        // A slow replay requests nothing.
        assert!(later(&[]));
        assert!(later(&[segment_file(3, 13)]));
        assert!(later(&["00000004.history".to_owned()]));
        assert!(!later(&[segment_file(2, 13), "00000004.history".to_owned()]));
    }
}
