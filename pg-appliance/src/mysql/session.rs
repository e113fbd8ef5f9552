//! Text queries of the MySQL protocol on a Unix socket, which is all that a member needs for its own server.

use std::io::{self, BufRead as _, BufReader, Read, Write as _};
use std::os::unix::net::UnixStream;
use std::path::Path;

use api::controller::Rows;

use super::ADMIN;
use crate::error::{Error, Result, Tried as _, refused};
use crate::limits::{HEALTH_CHECK_INTERVAL, WATCHDOG};
use crate::program::Program;
use crate::site::Site;

/// The capabilities `CLIENT_MYSQL`, `PROTOCOL_41`, `SECURE_CONNECTION` and `PLUGIN_AUTH`.
const CAPABILITIES: u32 = 0x0008_8201;
const UTF8MB4: u8 = 45;
const COM_QUERY: u8 = 3;

/// The first bytes of packets. `EOF` also starts a request for another authentication method.
const OK: u8 = 0x00;
const EOF: u8 = 0xfe;
const ERR: u8 = 0xff;

/// Overrides the tenant's settings. Lock waits end before [`WATCHDOG`] does, and no statement waits for a standby.
const OWN_SETTINGS: &str = "set sql_mode = '', max_statement_time = 0, wait_timeout = 86400, lock_wait_timeout = 5, \
                            transaction_read_only = 0, sql_log_bin = 0, time_zone = 'SYSTEM'";

/// A session of the administrator.
#[derive(Debug)]
pub(super) struct Session(BufReader<UnixStream>);

impl Session {
    pub(super) fn open(socket: &Path) -> Result<Session> {
        let stream = UnixStream::connect(socket).tried("connect to the database")?;
        stream.set_read_timeout(Some(WATCHDOG)).tried("connect to the database")?;
        let mut session = Session(BufReader::new(stream));
        packet(&mut session.0)?;
        let limits = [CAPABILITIES.to_le_bytes(), (1_u32 << 24).to_le_bytes()].concat();
        // The server identifies the user by the socket's peer, so each authentication response is empty.
        session.write(
            1,
            &[&limits[..], &[UTF8MB4], &[0; 23], ADMIN.as_bytes(), b"\0\0mysql_native_password\0"].concat(),
        )?;
        let mut sequence = 1_u8;
        while packet(&mut session.0)?.first() != Some(&OK) {
            sequence = sequence.wrapping_add(2);
            session.write(sequence, &[])?;
        }
        session.query(OWN_SETTINGS).map(|_| session)
    }

    /// Wait until a starting server has recovered and accepts a session.
    pub(super) fn wait_for(site: &Site, server: &mut Program, socket: &Path) -> Result<Session> {
        let mut session = None;
        site.wait_for("the recovery of its data", || {
            server.check()?;
            session = match Session::open(socket) {
                Err(Error::Io { .. }) => None,
                opened => Some(opened?),
            };
            Ok(session.is_some())
        })?;
        Ok(session.expect("the wait ends only with a session"))
    }

    fn write(&mut self, sequence: u8, payload: &[u8]) -> Result<()> {
        let [low, middle, high, _] = u32::try_from(payload.len()).expect("statements are short").to_le_bytes();
        self.0.get_mut().write_all(&[&[low, middle, high, sequence], payload].concat()).tried("write to the database")
    }

    /// Run one statement. Null is empty.
    pub(super) fn query(&mut self, sql: &str) -> Result<Rows> {
        self.write(0, &[&[COM_QUERY], sql.as_bytes()].concat())?;
        result_set(&mut self.0)
    }

    /// As `query`, without a timeout.
    pub(super) fn query_without_timeout(&mut self, site: &Site, sql: &str) -> Result<Rows> {
        self.write(0, &[&[COM_QUERY], sql.as_bytes()].concat())?;
        self.0.get_ref().set_read_timeout(Some(HEALTH_CHECK_INTERVAL)).tried("wait for the database")?;
        site.wait(|| Ok(!self.0.fill_buf().is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)))?;
        // `CHECK TABLE` sends the column names before it starts its work.
        self.0.get_ref().set_read_timeout(None).tried("wait for the database")?;
        let rows = result_set(&mut self.0);
        self.0.get_ref().set_read_timeout(Some(WATCHDOG)).tried("wait for the database").and(rows)
    }
}

/// An identifier, quoted.
pub(super) fn identifier(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

/// A string literal. It is in hexadecimal, which means the same in every SQL mode.
pub(super) fn literal(text: &str) -> String {
    let digits = String::from_iter(
        text.bytes()
            .flat_map(|byte| [byte >> 4, byte & 15])
            .map(|digit| char::from_digit(digit.into(), 16).expect("half a byte is a digit")),
    );
    format!("_utf8mb4 x'{digits}'")
}

/// Read a packet's payload. An error packet becomes an error.
fn packet(input: &mut impl Read) -> Result<Vec<u8>> {
    let mut header = [0; 4];
    input.read_exact(&mut header).tried("read the database's response")?;
    let mut payload = vec![0; usize::from(header[0]) | usize::from(header[1]) << 8 | usize::from(header[2]) << 16];
    input.read_exact(&mut payload).tried("read the database's response")?;
    match payload.as_slice() {
        [ERR, _, _, b'#', _, _, _, _, _, message @ ..] | [ERR, _, _, message @ ..] => {
            Err(refused("MariaDB", String::from_utf8_lossy(message)))
        }
        _ => Ok(payload),
    }
}

/// Take a length-encoded string from the start of `bytes`.
fn text(bytes: &mut &[u8]) -> Option<String> {
    let (length, rest) = match *bytes {
        [0xfb, rest @ ..] => (0, rest),
        [0xfc, low, high, rest @ ..] => (u32::from_le_bytes([*low, *high, 0, 0]), rest),
        [0xfd, low, middle, high, rest @ ..] => (u32::from_le_bytes([*low, *middle, *high, 0]), rest),
        [length @ ..0xfb, rest @ ..] => (u32::from(*length), rest),
        _ => return None,
    };
    let (value, rest) = rest.split_at_checked(length as usize)?;
    *bytes = rest;
    Some(String::from_utf8_lossy(value).into_owned())
}

/// Read packets up to an `EOF` packet, and return the first `count` strings of each.
fn records(input: &mut impl Read, count: usize) -> Result<Vec<Vec<String>>> {
    let mut records = Vec::new();
    loop {
        let payload = packet(input)?;
        if payload.first() == Some(&EOF) {
            return Ok(records);
        }
        let mut rest = payload.as_slice();
        let record: Option<Vec<String>> = (0..count).map(|_| text(&mut rest)).collect();
        records.push(record.ok_or(io::ErrorKind::InvalidData).tried("read the database's response")?);
    }
}

fn result_set(input: &mut impl Read) -> Result<Rows> {
    if packet(input)?.first() == Some(&OK) {
        return Ok(Rows::default());
    }
    // A column's name follows its catalog, its schema and two names of its table.
    let columns = Vec::from_iter(records(input, 5)?.into_iter().filter_map(|mut fields| fields.pop()));
    Ok(Rows { rows: records(input, columns.len())?, columns })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn packets(payloads: &[&[u8]]) -> Vec<u8> {
        payloads.iter().flat_map(|payload| [&[payload.len().try_into().unwrap(), 0, 0, 0], *payload].concat()).collect()
    }

    #[test]
    fn fuzz_responses_never_panic_and_rows_fit_their_columns() {
        let end = b"\xfe\0\0\x02\0";
        let whole = packets(&[b"\x01", b"\x03def\0\0\0\x01a\0", end, b"\x017", b"\xfb", b"\xfc\x01\0x", end]);
        let found = result_set(&mut whole.as_slice()).unwrap();
        assert_eq!((found.columns.concat(), found.rows.concat().join(",")), ("a".into(), "7,,x".into()));
        let error = result_set(&mut packets(&[b"\xff\x15\x04#28000denied"]).as_slice()).unwrap_err();
        assert_eq!(error.to_string(), "MariaDB: denied");
        let mut rng = stdx::Rng::new(1);
        for _ in 0..5_000 {
            let mut changed = whole.clone();
            (0..2).for_each(|_| changed[rng.index(whole.len())] = rng.next_u64().to_le_bytes()[0]);
            let found = result_set(&mut changed.as_slice()).unwrap_or_default();
            assert!(found.rows.iter().all(|row| row.len() == found.columns.len()));
        }
    }
}
