//! Creates, backs up, restores and checks data directories. A backup is the `mbstream` output of `mariadb-backup`.

use std::io::{Read, Seek as _, Write};
use std::path::Path;
use std::process::Command;

use nix::sys::signal::Signal;

use super::batch::{self, Pipe};
use super::session::{Session, identifier};
use super::stream::Checked;
use super::{ADMIN, conf, temp_dir};
use crate::error::{Error, Result, Tried as _, refused};
use crate::program::Program;
use crate::site::Site;

/// A command that runs in `dir` and reads no option file.
fn command(program: &str, dir: &Path) -> Command {
    let mut command = Command::new(program);
    command.arg("--no-defaults").current_dir(dir);
    command
}

/// The options of a small server on `dir`, which fits beside the live one.
fn server_options(site: &Site, dir: &Path) -> Result<Vec<String>> {
    let own = [
        format!("datadir={}", dir.display()),
        format!("tmpdir={}", temp_dir(site)?.display()),
        format!("innodb-log-file-size={}", conf::log_bytes(site.options.memory_bytes)),
        "innodb-buffer-pool-size=16M".to_owned(),
        "innodb-buffer-pool-size-max=16M".to_owned(),
    ];
    Ok(own.iter().map(String::as_str).chain(conf::FIXED).map(|option| format!("--{option}")).collect())
}

/// Run a server on `dir` for the duration of `work`, which gets a session and the socket's path. The server has no
/// network, and runs no events.
fn with_server<T>(site: &Site, dir: &Path, work: impl FnOnce(&mut Session, &Path) -> Result<T>) -> Result<T> {
    let socket = site.options.memory.join(format!("mysql-{}.sock", std::process::id()));
    let mut command = command("mariadbd", dir);
    command.args(server_options(site, dir)?).args(["--skip-networking", "--skip-grant-tables", "--skip-ssl"]);
    command.args(["--silent-startup", "--table-open-cache=64", "--innodb-buffer-pool-load-at-startup=0"]);
    command.arg(format!("--socket={}", socket.display())).arg(format!("--pid-file={}.pid", socket.display()));
    let mut server = Program::start(&mut command)?;
    let result = work(&mut Session::wait_for(site, &mut server, &socket)?, &socket)?;
    server.signal(Signal::SIGTERM);
    site.wait(|| server.has_ended()).map(|()| result)
}

pub(super) fn provision(site: &Site, dir: &Path) -> Result<()> {
    let mut install = command("mariadb-install-db", dir);
    install.args(server_options(site, dir)?).args(["--force", "--skip-test-db"]);
    batch::run(site, install.arg(format!("--auth-root-socket-user={ADMIN}")), Pipe::None)?;
    // `CONVERT_TZ` returns null for named zones without these tables, which breaks Django's date functions.
    let mut zones = Vec::new();
    batch::run(site, Command::new("mariadb-tzinfo-to-sql").arg("/usr/share/zoneinfo"), Pipe::To(&mut zones))?;
    with_server(site, dir, |session, socket| {
        session.query_without_timeout(site, "create database app")?;
        session.query_without_timeout(site, "delete from mysql.proxies_priv")?;
        let mut client = command("mariadb", dir);
        client.arg("--socket").arg(socket).args(["--skip-ssl", "--user", ADMIN, "mysql"]);
        batch::run(site, &mut client, Pipe::From(&mut zones.as_slice()))
    })
}

/// The size of the files in a directory and its subdirectories.
fn size(path: &Path) -> u64 {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| size(&entry.path())).sum(),
        Err(_) => path.metadata().map_or(0, |found| found.len()),
    }
}

/// Write the files of the running server as a stream. The program verifies the checksum of each InnoDB page.
pub(super) fn read_all(site: &Site, out: &mut dyn Write) -> Result<()> {
    batch::run(site, backup_command(site, &temp_dir(site)?)?.arg("--stream=mbstream"), Pipe::To(&mut Checked::new(out)))
}

/// Write all changed pages. Otherwise `mariadb-backup` meets every table that was recreated since the last checkpoint, as by
/// `truncate` or by each start of a standby, and takes some for damaged or copies them twice.
fn checkpoint(site: &Site) -> Result<()> {
    // The program's own message is the better one if the server admits nobody.
    let Ok(mut session) = Session::open(&super::socket(site)) else { return Ok(()) };
    // The server repeats the checkpoint until nothing is written meanwhile, and looks at this limit after each.
    session.query("set max_statement_time = 1")?;
    match session.query_without_timeout(site, "set global innodb_log_checkpoint_now = on") {
        Ok(_) | Err(Error::Refused { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}

/// The command for a copy that starts now.
fn backup_command(site: &Site, target: &Path) -> Result<Command> {
    checkpoint(site)?;
    let mut backup = command("mariadb-backup", &site.database());
    backup.args(["--backup", "--innodb-use-native-aio=0", "--skip-ssl", "--user", ADMIN]);
    backup
        .arg("--socket")
        .arg(super::socket(site))
        .arg("--target-dir")
        .arg(target)
        .arg("--tmpdir")
        .arg(temp_dir(site)?);
    Ok(backup)
}

/// Copy the running server's files, and apply the redo log that is written meanwhile.
pub(super) fn copy_running(site: &Site, dir: &Path) -> Result<()> {
    batch::run_checked(site, &mut backup_command(site, dir)?, Pipe::None, &|| crate::forks::tend(site, dir))?;
    prepare(site, dir)
}

pub(super) fn back_up(site: &Site, out: &mut dyn Write) -> Result<()> {
    if site.need_space(2 * size(&site.database())).is_err() {
        return read_all(site, out);
    }
    // Commits wait while the last files are written, so a slow archive must not be the destination.
    let mut file = batch::scratch_file(site)?;
    read_all(site, &mut file)?;
    file.rewind().and_then(|()| std::io::copy(&mut file, out)).map(drop).tried("write the backup")
}

/// Unpack a backup, and apply the redo log that it contains.
pub(super) fn unpack(site: &Site, content: &mut dyn Read, dir: &Path) -> Result<()> {
    batch::run(site, Command::new("mbstream").arg("--extract").current_dir(dir), Pipe::From(content))?;
    prepare(site, dir)
}

fn prepare(site: &Site, dir: &Path) -> Result<()> {
    let mut prepare = command("mariadb-backup", dir);
    prepare.args(["--prepare", "--innodb-use-native-aio=0"]).arg("--target-dir").arg(dir);
    batch::run(site, prepare.arg(format!("--use-memory={}", site.options.memory_bytes / 16)), Pipe::None)
}

/// Check every table with its indexes, and read every value.
pub(super) fn verify(site: &Site, dir: &Path) -> Result<String> {
    with_server(site, dir, |session, _| {
        let mut query = |sql: &str| session.query_without_timeout(site, sql).map(|found| found.rows);
        let tables = query(
            "select table_schema, table_name from information_schema.tables \
             where table_type not like '%VIEW' and table_schema not in ('information_schema', 'performance_schema')",
        )?;
        let mut own_tables = 0;
        let mut own_rows = 0;
        for table in &tables {
            let name = Vec::from_iter(table.iter().map(|part| identifier(part))).join(".");
            let damaged = |why: &str| refused("MariaDB", format!("table {name} is damaged: {why}"));
            // The columns are the table, the operation, the kind of message and its text.
            let messages = query(&format!("check table {name} extended"))?;
            if let Some(message) = messages.iter().find(|row| row.iter().any(|kind| kind.eq_ignore_ascii_case("error")))
            {
                return Err(damaged(message.last().map_or("", String::as_str)));
            }
            if query(&format!("checksum table {name} extended"))?.concat().last().is_none_or(String::is_empty) {
                return Err(damaged("its rows cannot be read"));
            }
            if !["mysql", "sys"].contains(&table[0].as_str()) {
                own_tables += 1;
                own_rows += query(&format!("select count(*) from {name}"))?.concat().concat().parse().unwrap_or(0_u64);
            }
        }
        Ok(format!("{own_tables} tables, {own_rows} rows"))
    })
}
