//! Commands to a Redis server on its Unix socket, as the appliance's own user.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::Duration;

use crate::error::{Error, Result, Tried as _, refused};
use crate::limits::WATCHDOG;
use crate::site::Site;

/// The user of the appliance itself.
pub(super) const ADMIN: &str = "admin";

/// Opens a connection for each command.
#[derive(Debug)]
pub(super) struct Client {
    pub(super) socket: PathBuf,
    pub(super) password: String,
}

impl Client {
    /// A client for the socket of this name in the member's memory directory.
    pub(super) fn new(site: &Site, socket: &str) -> Client {
        Client { socket: site.options.memory.join(socket), password: site.password("default") }
    }

    pub(super) fn connect(&self) -> Result<Connection> {
        Connection::new(UnixStream::connect(&self.socket), &self.password, WATCHDOG)
    }

    /// Send an inline command whose reply is a string or a number.
    pub(super) fn call(&self, command: &str) -> Result<String> {
        self.connect()?.call(command)
    }
}

/// A connection of the appliance's own user, to this member's server or to another's.
#[derive(Debug)]
pub(super) struct Connection(BufReader<UnixStream>);

impl Connection {
    /// Log in on a socket of any family.
    pub(super) fn new(socket: io::Result<impl Into<OwnedFd>>, password: &str, timeout: Duration) -> Result<Connection> {
        let stream = UnixStream::from(socket.tried("query Redis")?.into());
        stream.set_read_timeout(Some(timeout)).tried("query Redis")?;
        let mut connection = Connection(BufReader::new(stream));
        connection.call(&format!("AUTH {ADMIN} {password}")).map(|_| connection)
    }

    /// See [`Client::call`].
    pub(super) fn call(&mut self, command: &str) -> Result<String> {
        let mut exchange = || {
            self.0.get_mut().write_all(format!("{command}\r\n").as_bytes())?;
            let line = self.0.by_ref().lines().next().ok_or(io::ErrorKind::UnexpectedEof)??;
            let Some(length) = line.strip_prefix('$').and_then(|length| length.parse::<u64>().ok()) else {
                return Ok(line);
            };
            io::read_to_string(self.0.by_ref().take(length + 2)).map(|text| text.trim_end().to_owned())
        };
        let reply = exchange().tried("query Redis")?;
        if reply.starts_with('-') { Err(refused("Redis", reply)) } else { Ok(reply) }
    }
}

/// Whether the server has refused a command because a long script runs.
pub(super) fn is_busy(error: &Error) -> bool {
    matches!(error, Error::Refused { said, .. } if said.starts_with("-BUSY"))
}

/// The names and values in a reply to `INFO`.
pub(super) fn fields(info: &str) -> impl Iterator<Item = (&str, &str)> {
    info.lines().filter_map(|line| line.split_once(':'))
}

/// The value of a field in a reply to `INFO`; empty if it has none.
pub(super) fn field<'a>(info: &'a str, name: &str) -> &'a str {
    fields(info).find(|field| field.0 == name).map_or("", |field| field.1)
}

/// The value of a numeric field; 0 if the reply has none.
pub(super) fn number(info: &str, name: &str) -> u64 {
    field(info, name).parse().unwrap_or(0)
}

/// The number of keys in all databases, from a reply to `INFO`.
pub(super) fn key_count(info: &str) -> u64 {
    let count = |(_, value): (&str, &str)| value.strip_prefix("keys=")?.split(',').next()?.parse::<u64>().ok();
    fields(info).filter_map(count).sum()
}
