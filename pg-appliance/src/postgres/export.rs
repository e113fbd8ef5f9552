//! A backup as a plain tar: a data directory with the log since then, which any PostgreSQL of its version can start on.

use std::io::{self, Read, Write};

use pg_appliance_core::archive::{Backup, Piece};
use stdx::IntoTree as _;

use super::log;
use crate::archive::Archive;
use crate::error::{Result, Tried as _};

/// The settings file that PostgreSQL reads last.
const SETTINGS_FILE: &str = "postgresql.auto.conf";

/// Recovery needs a command even if all log is in `pg_wal`. A hot standby would need the source's limits.
const SETTINGS: &str = "restore_command = 'false'\nhot_standby = off\n";

fn append(out: &mut tar::Builder<&mut dyn Write>, name: &str, content: &[u8]) -> Result<()> {
    let mut header = tar::Header::new_gnu();
    header.set_size(content.len() as u64);
    header.set_mode(0o600);
    header.set_mtime(os::clock::wall().unix_millis() / 1_000);
    out.append_data(&mut header, name, content).tried("write the export")
}

fn copy_entries(from: &mut dyn Read, out: &mut tar::Builder<&mut dyn Write>) -> io::Result<()> {
    for entry in tar::Archive::new(from).entries()? {
        let entry = entry?;
        let path = entry.path()?.into_owned();
        if path.as_os_str() != SETTINGS_FILE {
            out.append_data(&mut entry.header().clone(), path, entry)?;
        }
    }
    Ok(())
}

pub(super) fn write(archive: &Archive, backup: &Backup, out: &mut dyn Write) -> Result<()> {
    let mut out = tar::Builder::new(out);
    archive.read(backup, |content| copy_entries(content, &mut out).tried("write the export"))?;
    let names = archive.list(&Piece::prefix(backup.epoch, ""))?;
    let pieces = names.iter().filter_map(|name| Piece::parse(name));
    let needed = pieces.filter(|piece| piece.segment().is_none_or(|segment| segment >= backup.segment));
    for file in needed.map(|piece| piece.file).into_set() {
        // The segment in which a backup begins may lack its beginning. The backup needs only the next one.
        if let Some(content) = log::assemble(archive, backup.epoch, &file)? {
            append(&mut out, &format!("pg_wal/{file}"), &content)?;
        }
    }
    append(&mut out, SETTINGS_FILE, SETTINGS.as_bytes())?;
    append(&mut out, "recovery.signal", &[])?;
    out.finish().tried("write the export")
}
