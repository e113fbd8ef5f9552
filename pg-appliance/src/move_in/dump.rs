//! Loads a dump that a client uploads. The load is the job's own work, so its outcome is reported like that of any task.

use std::io::{self, Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::time::Duration;

use api::dumps::{MYSQL_LOGIN, MYSQL_RESTORE, POSTGRES_RESTORE, REDIS_RESTORE};
use types::datastore::Kind;
use types::units::format_size;

use super::program::{Program, bash};
use super::{Context, Result, TaskError};
use crate::error::{Error, Tried as _};

const SOCKET: &str = "/dev/shm/upload.sock";

/// The time for which each side waits for the other to appear, and the job for the next bytes.
const UPLOAD_WAIT: Duration = Duration::from_mins(5);

/// The bytes between two reports of progress.
const REPORT_BYTES: u64 = 16 << 20;

/// Pass standard input on to the job.
///
/// # Errors
/// If the job takes no dump, or stops reading it.
pub fn upload() -> std::result::Result<(), Error> {
    let socket = os::clock::wait_for(UPLOAD_WAIT, || UnixStream::connect(SOCKET).ok());
    let mut socket = socket.ok_or(Error::Unsupported("take a dump now"))?;
    io::copy(&mut io::stdin().lock(), &mut socket).map(drop).tried("pass the dump on")
}

fn accept() -> io::Result<UnixStream> {
    let listener = UnixListener::bind(SOCKET)?;
    listener.set_nonblocking(true)?;
    let (stream, _) = os::clock::wait_for(UPLOAD_WAIT, || listener.accept().ok()).ok_or(io::ErrorKind::TimedOut)?;
    stream.set_read_timeout(Some(UPLOAD_WAIT))?;
    Ok(stream)
}

/// The way in which the passing on of an upload has ended.
enum End {
    /// The script has all of it, or has stopped reading.
    Delivered,
    /// The client has gone before its last chunk.
    CutShort,
}

fn pass_on(context: &Context, upload: &mut impl Read, script: &mut impl Write) -> End {
    let (mut total, mut chunk) = (0, Vec::new());
    loop {
        let mut length = [0; 4];
        if upload.read_exact(&mut length).is_err() {
            return End::CutShort;
        }
        let length = u64::from(u32::from_be_bytes(length)).min(REPORT_BYTES);
        chunk.clear();
        if upload.by_ref().take(length).read_to_end(&mut chunk).is_err() || (chunk.len() as u64) < length {
            return End::CutShort;
        }
        if length == 0 || script.write_all(&chunk).is_err() {
            return End::Delivered;
        }
        if total / REPORT_BYTES != (total + length) / REPORT_BYTES {
            context.report.working(&format!("received {}", format_size(total + length)));
        }
        total += length;
    }
}

/// Wait for the upload, and load it. No failure is retried, because the dump is not kept.
pub(super) fn load(context: &Context) -> Result<()> {
    let script = match context.order.kind {
        Kind::Postgres => POSTGRES_RESTORE.to_owned(),
        Kind::Mysql => [MYSQL_LOGIN, MYSQL_RESTORE].concat(),
        Kind::Redis => format!("{} {}", REDIS_RESTORE.trim_end(), api::datastore::STATUS_PORT),
    };
    context.report.working("waiting for the dump");
    let mut upload = accept().map_err(|error| TaskError::Refused(format!("no dump has arrived: {error}")))?;
    let is_final =
        |(TaskError::Failed(text) | TaskError::Unreachable(text) | TaskError::Refused(text))| TaskError::Refused(text);
    let mut command = bash(&format!("exec >&2\n{script}"), context.target_text());
    let (mut program, mut input, _) = Program::start("the dump was not loaded", &mut command).map_err(is_final)?;
    if let End::CutShort = pass_on(context, &mut upload, &mut input) {
        // The script's children would take the end of their input for the end of the dump.
        std::mem::forget(input);
        return Err(TaskError::Refused("the upload of the dump was interrupted".to_owned()));
    }
    drop((input, upload));
    context.report.working("loading the dump");
    let lines = program.end().map_err(is_final)?;
    for line in lines.into_iter().filter(|line| !line.starts_with("Loading") && !line.starts_with("Gathering")) {
        context.report.note(line);
    }
    Ok(())
}
