//! Full copies of a database: create, clone from the primary, back up, restore, check and upgrade.
//!
//! None of these sync to disk: the volume syncs once, when a copy is complete.

use std::fs::{self, File};
use std::io::{self, BufWriter, Read, Write};
use std::path::{Component, Path};

use os::clock::WallTime;
use pg_appliance_core::archive::{Backup, SEGMENT_BYTES};
use types::datastore::PostgresSpec;

use super::server::{Server, command, command_of, newest, programs, version};
use super::sql::Session;
use super::{APP, EMPTY_COMMIT, checks, conf, health};
use crate::archive::Archive;
use crate::error::{Error, Result, Tried as _, refused};
use crate::forks;
use crate::limits::{BACKUP_CHECK_INTERVAL, PART_BYTES};
use crate::program::Program;
use crate::site::Site;
use crate::volume::write_back;

/// A server with no network listener.
fn sandbox(site: &Site, dir: &Path, more: &str) -> Result<Server> {
    let mut server = Server::new(site, dir);
    server.set(&format!("listen_addresses = ''\nfsync = off\nshared_buffers = 32MB\nhot_standby = off\n{more}"), "")?;
    server.start().map(|()| server)
}

fn initdb(site: &Site, spec: &PostgresSpec, dir: &Path) -> Result<()> {
    let flags = "--data-checksums --encoding=UTF8 --username=postgres --auth=trust --no-sync --locale";
    let mut initdb = command_of(spec.version.unwrap_or_else(newest), site, dir, "initdb");
    initdb.args(flags.split(' ')).arg(spec.locale.as_deref().unwrap_or(PostgresSpec::DEFAULT_LOCALE));
    Program::read(site, initdb.env("TZ", "UTC"), &mut io::sink())
}

pub(super) fn provision(site: &Site, spec: &PostgresSpec, dir: &Path) -> Result<()> {
    initdb(site, spec, dir)?;
    let mut server = sandbox(site, dir, "")?;
    // On a slow or busy machine, these take longer than the watchdog allows a trivial query.
    server.connect()?.query_without_timeout(site, include_str!("sql/provision.sql"))?;
    server.connect()?.query_without_timeout(site, &format!("create database {APP} owner {APP}"))?;
    Session::admin(&server.socket(), APP, &[])?
        .query_without_timeout(site, "create schema extensions; grant usage on schema extensions to public")?;
    server.stop()
}

pub(super) fn copy(site: &Site, from: &str, dir: &Path) -> Result<()> {
    let flags = ["--pgdata=.", "--checkpoint=fast", "--no-sync", "--no-manifest", "--dbname", &conf::connection(from)];
    let mut program = Program::start(command(site, dir, "pg_basebackup").args(flags))?;
    // Other tenants have the same disk.
    site.wait(|| site.need_space(0).and_then(|()| program.has_ended()))?;
    Server::new(site, dir).signal("standby.signal")
}

/// Copy the running server's files, with the log that is written meanwhile.
pub(super) fn copy_running(site: &Site, server: &Server, dir: &Path) -> Result<()> {
    let flags = "--pgdata=. --checkpoint=fast --no-sync --no-manifest --host";
    forks::run(site, command(site, dir, "pg_basebackup").args(flags.split(' ')).arg(&server.run_dir), dir)
}

/// Write the files of the running server as a tar. The server verifies the checksum of each page.
pub(super) fn read_all(site: &Site, server: &Server, out: &mut dyn Write) -> Result<()> {
    let flags = "--pgdata=- --format=tar --wal-method=none --checkpoint=fast --no-manifest --host";
    let began_ms = os::clock::wall().unix_millis();
    let mut backup = command(site, &server.dir, "pg_basebackup");
    let outcome = Program::read(site, backup.args(flags.split(' ')).arg(&server.run_dir), out);
    checks::note_full_read(site, began_ms, &outcome);
    outcome
}

pub(super) fn back_up(site: &Site, server: &mut Server, out: &mut dyn Write) -> Result<u64> {
    let (_, begun) = health::position(server)?;
    read_all(site, server, out)?;
    // Once the sync has a later commit, the backup is of the history that lasts.
    server.connect()?.query(&format!("set synchronous_commit = on; {EMPTY_COMMIT}"))?;
    let ((_, ended), end) = (health::position(server)?, os::clock::now().after(10 * BACKUP_CHECK_INTERVAL));
    site.wait(|| {
        match server
            .query(&format!("select restart_lsn >= '{ended}' from pg_replication_slots where slot_name = 'archive'"))?
            .first()
        {
            "f" if os::clock::now() > end => {
                Err(refused("the archive", "timed out waiting for the backup's log to be archived"))
            }
            answer => Ok(answer == "t"),
        }
    })?;
    Ok(begun.0 / SEGMENT_BYTES)
}

/// Unpack only files and directories, and only inside `dir`, because a fork may come from an untrusted bucket.
fn unpack(site: &Site, content: &mut dyn Read, dir: &Path) -> io::Result<()> {
    for entry in tar::Archive::new(content).entries()? {
        let mut entry = entry?;
        let path = entry.path()?.into_owned();
        if !path.components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir)) {
            return Err(io::ErrorKind::InvalidFilename.into());
        }
        if entry.header().entry_type().is_dir() {
            fs::create_dir_all(dir.join(path))?;
            continue;
        }
        let mut file = BufWriter::with_capacity(256 << 10, File::create(dir.join(path))?);
        while io::copy(&mut entry.by_ref().take(PART_BYTES as u64), &mut file)? == PART_BYTES as u64 {
            write_back(file.get_ref())?;
            site.go_on().and_then(|()| site.need_space(0)).map_err(io::Error::other)?;
        }
        file.flush()?;
    }
    Ok(())
}

pub(super) fn restore(
    site: &Site,
    archive: &Archive,
    backup: &Backup,
    moment_ms: Option<u64>,
    dir: &Path,
) -> Result<()> {
    archive.read(backup, |content| unpack(site, content, dir).tried("unpack the backup"))?;
    Server::new(site, dir).signal("recovery.signal")?;
    let binary = std::env::current_exe().tried("find this binary")?;
    let mut settings =
        format!("restore_command = '{} member log {} {} %f %p'\n", binary.display(), archive.flags(), backup.epoch);
    if let Some(moment) =
        moment_ms.map(|millis| WallTime::from_unix_millis(millis).to_string().replace('T', " ").replace('Z', "+00"))
    {
        settings += &format!("recovery_target_time = '{moment}'\nrecovery_target_action = promote\n");
    }
    sandbox(site, dir, &settings)?.stop()
}

pub(super) fn verify(site: &Site, dir: &Path) -> Result<String> {
    Program::run(site, command(site, dir, "pg_checksums").arg("--check"))?;
    let mut server = sandbox(site, dir, "")?;
    // Whatever the tenant has set for its database.
    let own = "-c statement_timeout=0 -c default_transaction_read_only=off -c role=none";
    let mut check = command(site, dir, "pg_amcheck");
    Program::run(site, check.args(["--install-missing", APP]).env("PGHOST", &server.run_dir).env("PGOPTIONS", own))?;
    let found = Session::admin(&server.socket(), APP, &[])?.query(
        "select format('checksums, rows and indexes of %s tables, %s', count(*), pg_size_pretty(pg_database_size(current_database()))) from pg_stat_user_tables",
    )?;
    server.stop().map(|()| found.first().to_owned())
}

/// By copying, never by links: the old version can go on if the new one does not.
pub(super) fn upgrade(site: &Site, spec: &PostgresSpec, from: &Path, dir: &Path) -> Result<()> {
    if version(from) >= spec.version.unwrap_or_else(newest) {
        return Err(Error::Unsupported("be upgraded: no newer major version is installed"));
    }
    initdb(site, spec, dir)?;
    remove_logical_slots(from).tried("remove the logical replication slots")?;
    if has_column_versions(version(from)) && !has_column_versions(version(dir)) {
        remove_column_versions(site, from)?;
    }
    let (mut upgrade, beside) = (command(site, dir, "pg_upgrade"), dir.parent().unwrap_or(dir));
    let settings = "-c max_replication_slots=32 -c shared_buffers=32MB -c wal_keep_size=128MB";
    upgrade.args(["--no-sync", "--old-options", settings, "--new-options", settings]).current_dir(beside);
    upgrade.env("PGBINOLD", programs(version(from))).env("PGDATAOLD", from).env("PGDATANEW", dir);
    Program::run(site, upgrade.env("PGSOCKETDIR", beside)).map_err(|error| upgrade_failure(dir).unwrap_or(error))?;
    let mut server = sandbox(site, dir, "")?;
    for database in server.databases()? {
        let mut session = Session::admin(&server.socket(), &database, &[])?;
        session.query(include_str!("sql/extension_owners.sql"))?;
        for statement in session.query_without_timeout(site, include_str!("sql/reindex.sql"))?.rows.concat() {
            session.query_without_timeout(site, &statement)?;
        }
    }
    server.stop()
}

/// The column option that recent minor releases add to every column, and that earlier ones of any major version reject.
const COLUMN_VERSION: &str = "pg_attver";

fn has_column_versions(version: u32) -> bool {
    let program = fs::read(programs(version).join("pg_dump")).unwrap_or_default();
    program.windows(COLUMN_VERSION.len()).any(|bytes| bytes == COLUMN_VERSION.as_bytes())
}

/// The database stays usable: its columns become like those that an earlier minor release created.
fn remove_column_versions(site: &Site, dir: &Path) -> Result<()> {
    let mut server = sandbox(site, dir, "fsync = on\n")?;
    let sql = format!(
        "update pg_attribute set attoptions = (select array_agg(one) from unnest(attoptions) one where one !~ '^{COLUMN_VERSION}=') \
         where attrelid >= 16384 and attoptions is not null"
    );
    let removed = server.databases().and_then(|names| {
        let remove = |name: &String| Session::admin(&server.socket(), name, &[])?.query_without_timeout(site, &sql);
        names.iter().try_for_each(|name| remove(name).map(drop))
    });
    server.stop().and(removed)
}

/// The cause of a failed `pg_upgrade`. It only names files with the details, and those are removed with the new copy.
fn upgrade_failure(dir: &Path) -> Option<Error> {
    let run = fs::read_dir(dir.join("pg_upgrade_output.d")).ok()?.next()?.ok()?.path();
    let files = [run.join("log"), run].into_iter().filter_map(|dir| fs::read_dir(dir).ok()).flatten().flatten();
    let cause = |file: fs::DirEntry| {
        let name = file.file_name().into_string().ok()?;
        let text = fs::read_to_string(file.path()).ok()?;
        match name.strip_suffix(".txt") {
            Some(check) => Some(format!("{check}: {text}")),
            None => Some(text[text.find("ERROR: ").filter(|_| name.starts_with("pg_upgrade_dump"))?..].to_owned()),
        }
    };
    let cause = files.filter_map(cause).next()?;
    Some(refused("pg_upgrade", &cause[..cause.floor_char_boundary(crate::limits::OUTPUT_BYTES_MAX)]))
}

/// `pg_upgrade` refuses a logical slot that is behind, and the shutdown's own log puts every one behind.
fn remove_logical_slots(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir.join("pg_replslot"))? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name != "archive" && name.strip_prefix('m').is_none_or(|seat| seat.parse::<u8>().is_err()) {
            fs::remove_dir_all(entry.path())?;
        }
    }
    Ok(())
}
