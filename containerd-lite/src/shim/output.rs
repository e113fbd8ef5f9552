//! Delivers a program's output and exit status to the log and to clients.

use data_dir::stored::{StoredExit, VERSION};
use host_types::job::DownReason;
use os::file::Durability;
use rpc::attach::{Frame, Stream};
use stdx::Instant;

use super::client::{Pace, Role};
use super::session::exit_status;
use super::{AttachRequest, JOB, Lines, Shim, Source, names, write_json};
use crate::limits::STALL_MAX;

impl Shim {
    pub(super) fn read_output(&mut self, now: Instant, number: u64, stream: Stream, buffer: &mut [u8]) {
        let Some(count) = self.session(number).and_then(|session| session.read(stream, buffer)) else { return };
        let bytes = &buffer[..count];
        if number == JOB && self.is_logged(stream) {
            let source = if stream == Stream::Stderr { Source::Err } else { Source::Out };
            let mut records = Vec::new();
            let wall_ms = os::clock::wall().unix_millis();
            self.lines.push(now, wall_ms, source, bytes, &mut records);
            self.write_log(&records);
            if let Some(request_logs) = &mut self.request_logs
                && source == Source::Err
            {
                request_logs.push(now, wall_ms, bytes);
            }
        }
        for client in &mut self.clients {
            let Role::Attached { session, wish, pace } = client.role else { continue };
            if session != number || !wants(wish, stream) {
                continue;
            }
            client.send_output(stream, bytes);
            client.is_gone |= pace == Pace::Drops && client.is_full();
        }
        // Only now: to write the log may have taken a while.
        if let Some(session) = self.session(number).filter(|_| count > 0) {
            session.heard(os::clock::now());
        }
    }

    fn is_logged(&self, stream: Stream) -> bool {
        if stream == Stream::Stderr { self.plan.logs_error } else { self.plan.logs_output }
    }

    pub(super) fn write_log(&mut self, records: &[u8]) {
        if records.is_empty() {
            return;
        }
        if let Err(error) = self.log.append(records) {
            // Most likely a full disk. The job keeps running, and the log reports the loss once there is space.
            log::warn!(job:% = self.plan.job, error:% = os::text::chain(&error); "log not written");
            self.lines.lose(records.len() as u64);
        }
    }

    pub(super) fn note(&mut self, text: &str) {
        let mut records = Vec::new();
        Lines::note(os::clock::wall().unix_millis(), text, &mut records);
        self.write_log(&records);
    }

    /// Log how often the job hit its limits. The daemon reports that live, but this is the only report for a short run
    /// or while the daemon is down.
    fn note_refusals(&mut self) {
        let refusals = self.session(JOB).map(|job| job.program.refusals()).unwrap_or_default();
        let kills = refusals.oom_kills.unwrap_or(0);
        if kills > 0 && self.session(JOB).is_some_and(|job| job.program.stayed_within_memory()) {
            self.note(&crate::core::limit_monitor::host_oom_note(kills));
        } else if kills > 0 {
            let limit = self.plan.memory_bytes.map(|bytes| format!(" of {} MB", bytes >> 20)).unwrap_or_default();
            let hint = self.plan.memory_hint.as_ref().map(|hint| format!("; {hint}")).unwrap_or_default();
            self.note(&format!("the kernel killed {kills} of its processes over the memory limit{limit}{hint}"));
        }
        if let Some(count) = refusals.pids.filter(|count| *count > 0) {
            self.note(&format!("{count} new processes or threads were over the limit, and refused"));
        }
    }

    /// A program ended and all its output was read.
    pub(super) fn finish(&mut self, now: Instant, number: u64, reason: &DownReason) {
        if number == JOB {
            self.finish_job(now, reason.clone());
        }
        let is_whole = !self.is_held_back(number);
        let status = exit_status(reason);
        // Streams that ended earlier were already closed, and some clients treat a second EOF as late output.
        let open: Vec<Stream> = self.session(number).map(|session| session.open_outputs()).unwrap_or_default();
        for client in &mut self.clients {
            let Role::Attached { session, wish, .. } = client.role else { continue };
            if session != number {
                continue;
            }
            open.iter().filter(|stream| wants(wish, **stream)).for_each(|stream| client.send_output(*stream, &[]));
            client.role = Role::Done;
            // Half an output with a good status would be taken for a whole one.
            client.send(&match reason {
                // It never ran: there is no status, and its output has no word of why.
                DownReason::Failed { reason } => Frame::Error(reason.clone()),
                _ if is_whole => Frame::Exit(status),
                _ => Frame::Error(format!("it exited with status {status}, and the rest of its output was not read")),
            });
        }
        self.sessions.retain(|session| session.number != number);
    }

    fn finish_job(&mut self, now: Instant, mut reason: DownReason) {
        if let DownReason::Signaled { oom: true, limit_bytes, .. } = &mut reason {
            *limit_bytes = self.plan.memory_bytes;
        }
        if self.has_lost_lease {
            reason = DownReason::Lost;
        }
        let wall_ms = os::clock::wall().unix_millis();
        let mut records = Vec::new();
        self.lines.finish(wall_ms, &mut records);
        self.write_log(&records);
        if !matches!(reason, DownReason::Exited { code: 0 }) {
            self.note(&format!("{}: {}", self.plan.job, reason.told()));
        }
        self.note_refusals();
        if let Some(job) = self.session(JOB) {
            job.program.delete();
        }
        let exit = StoredExit { version: VERSION, run: self.plan.run, reason: reason.clone(), ended_ms: wall_ms };
        if let Err(error) = write_json(&self.dir.join(names::EXIT), &exit, Durability::Synced) {
            // The daemon still receives the exit over the socket, if both stay alive.
            log::error!(job:% = self.plan.job, error:% = os::text::chain(&error); "cannot write the exit record");
        }
        self.ended = Some(reason);
        self.linger_until = Some(now.after(STALL_MAX));
        self.tell_watchers();
    }
}

fn wants(wish: AttachRequest, stream: Stream) -> bool {
    match stream {
        Stream::Stdout => wish.stdout,
        Stream::Stderr => wish.stderr,
        Stream::Stdin | Stream::Init => false,
    }
}
