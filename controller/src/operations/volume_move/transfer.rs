//! The controller's connection to the source of a move, over which it orders passes and receives their progress.

use std::io::{self, BufRead, BufReader, Chain, Cursor, Read, Write};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use api::controller::VolumeMove;
use api::host::{CopyPass, MOVE, MOVE_SEND, PassReport};
use controller_core::volume_move::{Passes, Transfer};
use stdx::Instant;
use types::{ApiError, Code, Fault, HostId};

use crate::records::change::json;
use crate::records::cluster::hosts;
use crate::records::state::Controller;

/// One attempt's transfer. Dropping it ends the transfer on both hosts.
pub(super) struct Connection {
    pub(super) attempt: u64,
    source: HostId,
    input: BufReader<Chain<Cursor<Vec<u8>>, UnixStream>>,
    line: Vec<u8>,
    /// The running pass, and its start.
    running: Option<(CopyPass, Instant)>,
    reported_at: Instant,
    passes: Passes,
    is_sealed: bool,
    /// Bytes sent that the record does not count yet.
    pub(super) unsaved_bytes: u64,
    /// The size of the volumes, once the target has accepted them.
    pub(super) total_bytes: Option<u64>,
}

/// The error of a request to one of a move's hosts.
pub(super) fn host_error(host: &HostId, error: rpc::CallError) -> ApiError {
    too_old(hosts::told(host, error))
}

fn too_old(error: ApiError) -> ApiError {
    if error.code != Code::NoSuchEndpoint {
        return error;
    }
    Fault::VersionsDiffer
        .error("a host runs a version that cannot move volumes")
        .hint("upgrade both hosts, then try again")
}

impl Connection {
    pub(super) fn open(controller: &Controller, record: &VolumeMove) -> Result<Connection, ApiError> {
        let params = [record.app.as_str(), &record.id, &record.attempt.to_string()];
        let upgraded = hosts::client(controller, &record.from).upgrade(&MOVE_SEND, &params, &[], MOVE, &());
        let (stream, early) = upgraded.map_err(|error| host_error(&record.from, error))?;
        Ok(Connection {
            attempt: record.attempt,
            source: record.from.clone(),
            input: BufReader::new(Cursor::new(early).chain(stream)),
            line: Vec::new(),
            running: None,
            reported_at: os::clock::now(),
            passes: Passes::default(),
            is_sealed: false,
            unsaved_bytes: 0,
            total_bytes: None,
        })
    }

    pub(super) fn state(&self) -> Transfer {
        let silent = os::clock::now().since(self.reported_at);
        match self.running {
            Some(_) => Transfer::Busy { silent },
            None if self.is_sealed => Transfer::Sealed,
            None => Transfer::Idle(Passes { idle: silent, ..self.passes }),
        }
    }

    fn stream(&self) -> &UnixStream {
        self.input.get_ref().get_ref().1
    }

    fn lost(&self) -> ApiError {
        ApiError {
            retryable: true,
            ..Fault::HostAbsent.error(format!("the connection to host {} was lost", self.source))
        }
    }

    pub(super) fn start(&mut self, pass: CopyPass) -> Result<(), ApiError> {
        self.reported_at = os::clock::now();
        self.running = Some((pass, self.reported_at));
        self.stream().write_all(format!("{}\n", json(&pass)).as_bytes()).map_err(|_| self.lost())
    }

    /// Read reports until the running pass ends, or for about `limit`.
    pub(super) fn poll(&mut self, limit: Duration) -> Result<(), ApiError> {
        let until = os::clock::now().after(limit);
        self.stream().set_read_timeout(Some(limit)).map_err(|_| self.lost())?;
        loop {
            match self.input.read_until(b'\n', &mut self.line) {
                Ok(_) => {}
                // A partial line is kept for the next call.
                Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut) => {
                    return Ok(());
                }
                Err(_) => return Err(self.lost()),
            }
            let report = serde_json::from_slice(&std::mem::take(&mut self.line)).map_err(|_| self.lost())?;
            let now = os::clock::now();
            self.reported_at = now;
            match report {
                PassReport::Failed(error) => return Err(too_old(error)),
                PassReport::Progress { sent_bytes, total_bytes } => {
                    self.unsaved_bytes += sent_bytes;
                    self.total_bytes = Some(total_bytes);
                }
                PassReport::Done => {
                    let (pass, began) = self.running.take().ok_or_else(|| self.lost())?;
                    let Passes { count, last, .. } = self.passes;
                    self.passes =
                        Passes { count: count + 1, last: now.since(began), previous: last, idle: Duration::ZERO };
                    self.is_sealed = pass == CopyPass::Final;
                    return Ok(());
                }
            }
            if now >= until && self.input.buffer().is_empty() {
                return Ok(());
            }
        }
    }
}
