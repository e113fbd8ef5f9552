//! The endpoint that turns the changes of a build step into a layer.

use std::io::{self, BufWriter, Write};

use data_encoding::HEXLOWER;
use host_api::build::Part;
use host_types::step::StepLayer;
use host_types::{ApiError, Code, Digest, JobId};
use image::gzip::Gzip;
use rpc_server::serve::{Call, Exchange};
use sha2::{Digest as _, Sha256};

use crate::agent::Agent;
use crate::layers::{Layers, TarLimits};
use crate::limits::STEP_END_WAIT;
use crate::steps::changes::Changes;
use crate::steps::export;

/// The buffer between the export and the unpacker, which lets both work at once.
const BUFFER_BYTES: usize = 1 << 20;

pub(super) fn layer(agent: &Agent, call: &Call, exchange: &mut Exchange<'_>) -> Result<(), ApiError> {
    let tools = &agent.shared.tools;
    let job = JobId::parse(call.param(0)).map_err(|_| ApiError::not_found("job", call.param(0)))?;
    let bytes = call.number("limit")?.unwrap_or(u64::MAX).min(TarLimits::STANDARD.bytes);
    // The client learns of the exit before the job is cleaned up.
    let take = || {
        let is_pending = tools.dir(&job).scratch().exists();
        Some(Changes::take(&tools.changes, &job)).filter(|taken| taken.is_ok() || !is_pending)
    };
    let changes = os::clock::wait_for(STEP_END_WAIT, take).and_then(Result::ok);
    let changes = changes.ok_or_else(|| ApiError::not_found("changes of the build step", job.as_str()))?;
    let mut out = exchange.stream("application/octet-stream");
    let mut part = Part(&mut out);
    let result = create(&tools.layers, &changes, TarLimits { bytes, ..TarLimits::STANDARD }, &mut part);
    let result = serde_json::to_vec(&result).expect("a result is plain JSON");
    if let Err(error) = part.finish().and_then(|()| out.write_all(&result)) {
        log::debug!(job:% = job, error:% = error; "transfer of a step's layer was interrupted");
    }
    Ok(())
}

/// Writes the compressed layer to `out`, and adds it to this host's layers.
fn create(layers: &Layers, changes: &Changes, limits: TarLimits, out: &mut dyn Write) -> Result<StepLayer, ApiError> {
    let failed = |error: io::Error| ApiError::new(Code::LayerFailed, format!("write the step's layer: {error}"));
    let (mut reader, pipe) = io::pipe().map_err(failed)?;
    // A smaller pipe works too.
    let _ = nix::fcntl::fcntl(&pipe, nix::fcntl::FcntlArg::F_SETPIPE_SZ(BUFFER_BYTES.try_into().unwrap_or(0)));
    let mut hash = Hash(Sha256::new());
    let (summary, unpacked) = std::thread::scope(|scope| {
        let unpacker = os::thread::scoped(scope, "step-layer", move || layers.receive(&mut reader)).map_err(failed)?;
        let mut compressed = Both(out, &mut hash);
        let mut gzip = Gzip::new(&mut compressed);
        let mut plain = BufWriter::with_capacity(BUFFER_BYTES / 4, Both(pipe, &mut gzip));
        let summary = export::write(&changes.upper(), &changes.start, limits, &mut plain);
        let closed = plain.into_inner().map(drop).map_err(|error| failed(error.into_error()));
        let summary = summary.and_then(|summary| closed.and(gzip.finish().map_err(failed)).and(Ok(summary)));
        Ok::<_, ApiError>((summary, unpacker.join().expect("a panic aborts")))
    })?;
    // If the unpacker fails first, the export sees only a broken pipe.
    let (summary, unpacked) = match (summary, unpacked) {
        (Err(error), Ok(_)) => return Err(error),
        (Err(error), Err(_)) if error.code != Code::LayerFailed => return Err(error),
        (summary, unpacked) => {
            let unpacked = unpacked?;
            (summary?, unpacked)
        }
    };
    let digest = Digest::parse(&HEXLOWER.encode(&hash.0.finalize())).expect("a SHA-256 is a digest");
    if summary.entries > 0 {
        unpacked.name(&digest)?;
    }
    Ok(StepLayer { digest, content: summary.content, entries: summary.entries, file_bytes: summary.file_bytes })
}

/// A writer that writes to two others.
struct Both<A, B>(A, B);

impl<A: Write, B: Write> Write for Both<A, B> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write_all(bytes)?;
        self.1.write_all(bytes)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush().and(self.1.flush())
    }
}

struct Hash(Sha256);

impl Write for Hash {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
