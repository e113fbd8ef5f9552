//! The interface that each database engine implements.

use std::io::Write;
use std::path::Path;
use std::sync::Arc;

use api::controller::{Rows, Tool};
use nix::sys::signal::Signal;
use pg_appliance_core::archive::Backup;
use pg_appliance_core::checks::Sample;
use pg_appliance_core::{Commits, Health};
use types::datastore::{IntegerKey, PoolState, View};

use crate::archive::Archive;
use crate::error::{Error, Result, Tried as _};
use crate::site::Site;

/// The operations on one member's database. The shell decides when to call them, manages the volume, and fences after a
/// failure.
///
/// Every method may be interrupted and called again. A directory passed for a new copy is empty, and is used only after
/// the method returns; the live database is in [`Site::database`]. A method that waits must use [`Site::wait`]. Methods
/// with a default are for engines with replication, a log or a pool.
pub trait Appliance: Send + 'static {
    /// A subdirectory of the database without which the copy counts as lost.
    const VITAL: &'static str = ".";

    /// The first signal that fences the database. It must not let a waiting commit be acknowledged.
    const FENCE_SIGNAL: Signal = Signal::SIGKILL;

    /// Create an appliance without starting anything. Each thread and each tool has its own instance; only one of them starts and stops the
    /// database.
    fn new(site: Site) -> Self;

    /// Take note of the latest view. Called before every order and health check.
    fn observe(&mut self, _view: &Arc<View>) {}

    /// Create an empty database in `dir`.
    fn provision(&mut self, dir: &Path) -> Result<()>;

    /// Apply the desired settings: now if the database is running, otherwise at its start. Called before anything is
    /// started.
    fn configure(&mut self, view: &View) -> Result<()>;

    /// On the primary: create the desired logins and disable all others.
    fn credentials(&mut self, view: &View) -> Result<()>;

    /// Run as primary. After this returns, commits are acknowledged only as `commits` allows.
    fn promote(&mut self, commits: Commits) -> Result<()>;

    /// Run as a standby of the given upstream address. Without an upstream, return once all received data is replayed.
    fn replicate(&mut self, _upstream: Option<&str>) -> Result<()> {
        Err(Error::Unsupported("replicate"))
    }

    /// Copy the primary at that address into `dir`.
    fn copy(&mut self, _from: &str, _dir: &Path) -> Result<()> {
        Err(Error::Unsupported("replicate"))
    }

    /// Copy this member's running database into `dir`, as it is at one moment, without pausing it. The copy starts as a primary.
    fn copy_running(&mut self, dir: &Path) -> Result<()>;

    /// Undo the changes that the primary at that address lacks, and stay stopped. Calls `begin` before the first modification.
    fn rewind(&mut self, _from: &str, _begin: &dyn Fn() -> Result<()>) -> Result<()> {
        Err(Error::Unsupported("replicate"))
    }

    /// Flush data that would slow down a stop, or the start of a copy.
    fn flush(&mut self) -> Result<()> {
        Ok(())
    }

    /// On the primary, before a restore: acknowledge no more writes, but stay able to ship the log and to write a backup. Only a stop
    /// or a fence follows.
    fn close(&mut self) -> Result<()>;

    /// Shut down cleanly.
    fn stop(&mut self) -> Result<()>;

    /// Kill all of the database's processes.
    fn fence(&mut self);

    /// Check the running database. The shell adds the epoch and disk state. An error means that it has crashed or
    /// hangs.
    fn health(&mut self) -> Result<Health>;

    /// Write a base backup. Returns the first log segment that it needs, once all the log that it needs is archived.
    fn backup(&mut self, out: &mut dyn Write) -> Result<u64>;

    /// On a standby: read all data of the running database, and check it. The bytes go to `pace`, which sets the speed.
    fn scrub(&mut self, pace: &mut dyn Write) -> Result<Scrubbed>;

    /// Archive new log, so that a restore can reach `mark_ms`.
    fn ship(&mut self, _archive: &Archive, _epoch: u64, _mark_ms: u64) -> Result<Shipped> {
        Ok(Shipped::All)
    }

    /// Restore into `dir` the state at `moment_ms` (milliseconds since 1970), or the latest state.
    fn restore(&mut self, archive: &Archive, backup: &Backup, moment_ms: Option<u64>, dir: &Path) -> Result<()>;

    /// Write a backup, with any log that follows it, in a form that the engine's own programs read.
    fn export(&mut self, archive: &Archive, backup: &Backup, out: &mut dyn Write) -> Result<()> {
        archive.read(backup, |content| std::io::copy(content, out).map(drop).tried("write the export"))
    }

    /// Check all of the stopped database in `dir`, and return a summary of its content.
    fn verify(&mut self, dir: &Path) -> Result<String>;

    /// Copy the stopped database in `from` into `dir`, upgraded to the newest installed version. `from` stays usable.
    fn upgrade(&mut self, _from: &Path, _dir: &Path) -> Result<()> {
        Err(Error::Unsupported("be upgraded"))
    }

    /// Replace all data of the running database with a dump of `bytes` that an app uploads, or change nothing. Returns a
    /// summary of the new content.
    fn import(&mut self, _content: &mut dyn std::io::Read, _bytes: u64) -> Result<String> {
        Err(Error::Unsupported("import a dump this way"))
    }

    /// Point the pool at that address. With no address, return once the pool has paused.
    fn pool(&mut self, _view: &View, _primary: Option<&str>) -> Result<()> {
        Ok(())
    }

    /// Return the rows for a tool that queries the running database.
    fn inspect(&mut self, tool: Tool) -> Result<Rows>;

    /// On the primary: measure the sessions and the memory.
    fn sample(&mut self) -> Result<Sample>;

    /// On the primary: measure the integer keys. Only the fullest is needed.
    fn integer_keys(&mut self) -> Result<Vec<IntegerKey>> {
        Ok(Vec::new())
    }

    /// Whether a page has failed its checksum since all were last read without a failure. `None` if the engine keeps no count.
    fn has_checksum_failure(&mut self) -> Result<Option<bool>> {
        Ok(None)
    }

    /// Whether clients wait for the member's connection pool. `None` if the engine has none.
    fn pool_state(&mut self) -> Result<Option<PoolState>> {
        Ok(None)
    }

    /// On the primary, every few seconds: store the figures that [`Appliance::slow_statements`] needs.
    fn record_statements(&mut self) -> Result<()> {
        Ok(())
    }

    /// Return the statements with the most time in the last `period_s` seconds.
    fn slow_statements(&mut self, _period_s: u64) -> Result<Rows> {
        Err(Error::Unsupported("provide that report"))
    }

    /// End a session of the app. Returns its id as the only row, or no row if there is no such session.
    fn end_session(&mut self, _id: u32) -> Result<Rows> {
        Err(Error::Unsupported("end a session"))
    }

    /// Return the rows of a summary about space that could be freed.
    fn waste(&mut self, _view: &View) -> Result<Rows> {
        Ok(Rows::default())
    }
}

/// Whether the archive has all of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shipped {
    /// All of it.
    All,
    /// Some log was lost before it was archived, so a new base backup is due.
    AfterGap,
}

/// The result of [`Appliance::scrub`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Scrubbed {
    /// No damage was found.
    Intact,
    /// The engine's description of the damage.
    Damaged(String),
}

impl Scrubbed {
    /// The result of a program that exits with one status for all errors, and has one of `words` in its output after damage.
    pub(crate) fn of_program(outcome: Result<()>, words: &[&str]) -> Result<Scrubbed> {
        let names_damage =
            |said: &str| words.iter().chain(&["input/output error"]).any(|word| said.to_lowercase().contains(word));
        match outcome {
            Ok(()) => Ok(Scrubbed::Intact),
            Err(Error::Refused { said, .. }) if names_damage(&said) => Ok(Scrubbed::Damaged(said)),
            Err(error) => Err(error),
        }
    }
}
