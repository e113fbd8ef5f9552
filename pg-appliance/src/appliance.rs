//! The shape of a database.

use std::io::Write;
use std::path::Path;

use api::controller::{Rows, Tool};
use pg_appliance_core::archive::Backup;
use pg_appliance_core::{Commits, Health};
use types::datastore::View;

use crate::archive::Archive;
use crate::error::{Error, Result};
use crate::site::Site;

/// What one member's database can be told. The shell decides when, keeps the volume, and fences after a failure.
///
/// Every verb may be cut short and called again. Folders that a verb is given are empty, and count only once it has returned; the
/// database that runs is in [`Site::database`]. A verb that waits does so by [`Site::wait`]. Those with a default are for databases
/// that replicate, have a log, or have a pool.
pub trait Appliance: Send + 'static {
    /// A folder of the database without which its copy is lost.
    const VITAL: &'static str = ".";

    /// Starts nothing. Each thread and each tool has an appliance of its own; only one of them starts and stops the database.
    fn new(site: Site) -> Self;

    /// Make an empty database in `dir`.
    fn provision(&mut self, dir: &Path) -> Result<()>;

    /// Have the settings that are wanted, now if it runs and else from its start. Called before anything is started.
    fn configure(&mut self, view: &View) -> Result<()>;

    /// On the primary: have the logins that are wanted, and no others.
    fn credentials(&mut self, view: &View) -> Result<()>;

    /// Run as primary. Once this has returned, no commit is acknowledged but as `commits` allows.
    fn promote(&mut self, commits: Commits) -> Result<()>;

    /// Run as standby of that address. Without one, return when all that was received is replayed.
    fn replicate(&mut self, _upstream: Option<&str>) -> Result<()> {
        Err(Error::Unsupported("replicate"))
    }

    /// Copy the primary at that address into `dir`.
    fn copy(&mut self, _from: &str, _dir: &Path) -> Result<()> {
        Err(Error::Unsupported("replicate"))
    }

    /// Undo what the primary at that address does not have. Calls `begin` before the first change.
    fn rewind(&mut self, _from: &str, _begin: &dyn Fn() -> Result<()>) -> Result<()> {
        Err(Error::Unsupported("replicate"))
    }

    /// Write what would make a stop slow.
    fn flush(&mut self) -> Result<()> {
        Ok(())
    }

    /// Shut down in good order.
    fn stop(&mut self) -> Result<()>;

    /// End at once, with all processes.
    fn fence(&mut self);

    /// How the running database is; the shell adds epochs and disk. An error means that it has crashed or hangs.
    fn health(&mut self) -> Result<Health>;

    /// Write a base backup. Gives the first segment of the log that it needs, once all that it needs is archived.
    fn backup(&mut self, out: &mut dyn Write) -> Result<u64>;

    /// Archive the log that is new, so that a restore can reach `mark_ms`.
    fn ship(&mut self, _archive: &Archive, _epoch: u64, _mark_ms: u64) -> Result<Shipped> {
        Ok(Shipped::All)
    }

    /// Make in `dir` what the database was at a moment in milliseconds since 1970, or at last.
    fn restore(&mut self, archive: &Archive, backup: &Backup, moment_ms: Option<u64>, dir: &Path) -> Result<()>;

    /// Read all of the stopped database in `dir`, and say what is in it.
    fn verify(&mut self, dir: &Path) -> Result<String>;

    /// Make in `dir` the stopped database of `from` in the newest version that is installed. `from` stays usable.
    fn upgrade(&mut self, _from: &Path, _dir: &Path) -> Result<()> {
        Err(Error::Unsupported("be upgraded"))
    }

    /// Have the pool lead to that address, or return when it has paused.
    fn pool(&mut self, _view: &View, _primary: Option<&str>) -> Result<()> {
        Ok(())
    }

    /// Answer a tool that asks the running database.
    fn inspect(&mut self, tool: Tool) -> Result<Rows>;
}

/// How much of the log an archive has got.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shipped {
    /// All of it.
    All,
    /// Some was gone before it was archived: a new base backup is due.
    AfterGap,
}
