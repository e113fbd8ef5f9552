//! Runs a one-off command, and shows its output.

use std::io::{ErrorKind, Read as _};
use std::time::Duration;

use api::controller::{self as endpoints, NewJob};
use rpc::attach::{Frame, PROTOCOL, Stream, take_frame, write_bytes};
use types::{ApiError, Code};

use super::create::interrupted;
use crate::core::form::Form;
use crate::limits::OUTPUT_BYTES_MAX;
use crate::reply::{Outcome, Progress};
use crate::request::Request;

/// The interval at which a silent command checks that the browser is still there.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// The job has no input and no terminal. It ends with its connection, and so when the browser leaves.
pub(super) fn run(request: &Request<'_>, form: &Form, progress: &mut Progress<'_, '_>) -> Result<Outcome, ApiError> {
    request.of_app(&endpoints::APP)?;
    let args = ["sh", "-c", form.required("command")?].map(str::to_owned).into();
    let new = NewJob { id: os::entropy::uuid(), args, ..NewJob::default() };
    let (mut job, mut received) =
        request.api.upgrade(&endpoints::JOB_ATTACH, &[request.param(0)], &[], PROTOCOL, &new)?;
    job.set_read_timeout(Some(PROBE_INTERVAL)).map_err(|_| interrupted())?;
    // If the job has ended, its last frame has the reason.
    let _ = write_bytes(&mut job, Stream::Stdin, &[]);
    let mut output = Vec::new();
    let mut shown = 0;
    loop {
        let mut status = None;
        while let Some(frame) = take_frame(&mut received).map_err(|_| interrupted())? {
            match frame {
                Frame::Bytes(_, bytes) if shown <= OUTPUT_BYTES_MAX => output.extend(bytes),
                Frame::Exit(code) => status = Some(code),
                Frame::Error(reason) => return Err(ApiError::new(Code::StartFailed, reason)),
                _ => {}
            }
        }
        // The last bytes may be the start of a character.
        let incomplete = output.utf8_chunks().last().map_or(0, |chunk| chunk.invalid().len());
        let end = output.len() - if status.is_some() { 0 } else { incomplete };
        let is_watched = progress.write(&String::from_utf8_lossy(output.drain(..end).as_slice()));
        if shown <= OUTPUT_BYTES_MAX && shown + end > OUTPUT_BYTES_MAX {
            progress.line("\n[further output is not shown]");
        }
        shown += end;
        match status {
            Some(0) => return Ok(Outcome::Done("The command ended with status 0".to_owned())),
            Some(code) => {
                let error = serde_json::json!({ "message": format!("The command ended with status {code}") });
                return Ok(Outcome::Show("error", serde_json::json!({ "error": error })));
            }
            None if !is_watched => return Err(interrupted()),
            None => {}
        }
        let mut buffer = [0; 16 << 10];
        match job.read(&mut buffer) {
            Ok(count @ 1..) => received.extend(&buffer[..count]),
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
            _ => return Err(interrupted()),
        }
    }
}
