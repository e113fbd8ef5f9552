//! Commands to a Redis server on its Unix socket, as the appliance's own user.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;

use crate::error::{Result, Tried as _, refused};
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

    /// Send an inline command whose reply is a string or a number.
    pub(super) fn call(&self, command: &str) -> Result<String> {
        let exchange = || {
            let mut stream = UnixStream::connect(&self.socket)?;
            stream.set_read_timeout(Some(WATCHDOG))?;
            stream.write_all(format!("AUTH {ADMIN} {}\r\n{command}\r\n", self.password).as_bytes())?;
            let mut replies = BufReader::new(stream);
            let line = replies.by_ref().lines().nth(1).ok_or(std::io::ErrorKind::UnexpectedEof)??;
            let length = line.strip_prefix('$').and_then(|length| length.parse().ok());
            length.map_or(Ok(line), |length| std::io::read_to_string(replies.take(length)))
        };
        let reply = exchange().tried("query Redis")?;
        if reply.starts_with('-') { Err(refused("Redis", reply)) } else { Ok(reply) }
    }
}

/// The names and values in a reply to `INFO`.
pub(super) fn fields(info: &str) -> impl Iterator<Item = (&str, &str)> {
    info.lines().filter_map(|line| line.split_once(':'))
}

/// The number of keys in all databases, from a reply to `INFO`.
pub(super) fn key_count(info: &str) -> u64 {
    let count = |(_, value): (&str, &str)| value.strip_prefix("keys=")?.split(',').next()?.parse::<u64>().ok();
    fields(info).filter_map(count).sum()
}
