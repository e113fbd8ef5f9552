//! Runs the jobs that contact a connected repository.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufRead, Read, Seek, Write};
use std::time::Duration;

use api::controller::ConnectionRecord;
use api::keyring::Confidential;
use builder::error::failed;
use builder::{Context, ForgeJobs, Output, Sink, spool};
use forge::Ending;
use forge::messages::{Fetch, Fetched, Request, Since, Work};
use serde::de::DeserializeOwned;
use stdx::IntoTree as _;
use types::{ApiError, Code, Fault};

use crate::receiver::Receiver;

/// The time for a poll or a batch of reports, and for a fetch.
const SHORT_TIMEOUT: Duration = Duration::from_mins(3);
const FETCH_TIMEOUT: Duration = Duration::from_mins(30);

/// The time for which a token of the GitHub App is given to jobs. It lasts an hour, and must outlast a fetch.
const TOKEN_REUSE: Duration = Duration::from_mins(20);

/// The length of a reply line.
const REPLY_BYTES_MAX: u64 = 2 << 20;

const SLOT_INTERVAL: Duration = Duration::from_millis(100);

/// A sink for output that no client watches. A build's log keeps it.
pub(super) struct Unwatched;

impl Sink for Unwatched {
    fn send(&self, _: &[u8]) {}
}

/// Starts the jobs of a connection.
#[derive(Clone, Copy)]
pub(super) struct Jobs<'a> {
    pub(super) receiver: &'a Receiver,
    pub(super) specs: &'a ForgeJobs,
    pub(super) record: &'a ConnectionRecord,
}

/// A fetched pack, with its commits that lack their parents.
pub(super) type Pack = (File, BTreeSet<String>);

impl Jobs<'_> {
    fn run<T>(
        self,
        (context, output): (&Context<'_>, &Output<'_>),
        (work, timeout): (Work, Duration),
        read: impl FnOnce(&mut dyn BufRead) -> Result<T, ApiError>,
    ) -> Result<T, ApiError> {
        let mut connection = self.record.clone();
        connection.webhook_secret.0.clear();
        if connection.settings.github_app {
            connection.token = Some(self.github_token()?);
        }
        let request =
            serde_json::to_vec(&Request { connection, app: context.app.name.clone(), work }).expect("it is plain JSON");
        self.specs.run(context, output, (&request, timeout), read)
    }

    fn github_token(self) -> Result<Confidential, ApiError> {
        let (record, now) = (self.record, os::clock::now());
        let mailbox = self.receiver.mailboxes.get(record.app.as_str()).unwrap_or_default();
        let known = mailbox.post(|mail| mail.token.clone()).filter(|(id, until, _)| *id == record.id && now < *until);
        if let Some((.., token)) = known {
            return Ok(token);
        }
        let token =
            self.receiver.builder.controller.call(&api::controller::CONNECTION_TOKEN, &[record.app.as_str()], &());
        // Only the message reaches the user.
        let token = token.map_err(ApiError::from).map_err(|error| {
            ApiError::retryable(Code::Unavailable, format!("{}; {}", error.message, error.advice()))
        })?;
        mailbox.post(|mail| mail.token = Some((record.id.clone(), now.after(TOKEN_REUSE), token.clone())));
        Ok(token)
    }

    /// Polls or reports. Few of these run at once, since all connections are polled when the receiver starts.
    pub(super) fn ask<T: DeserializeOwned>(self, context: &Context<'_>, work: Work) -> Result<T, ApiError> {
        let _slot = loop {
            match self.receiver.polls.admit(context.app.id.to_string()) {
                Some(slot) => break slot,
                None => os::clock::pause(SLOT_INTERVAL),
            }
        };
        self.run((context, &Output::new(&Unwatched)), (work, SHORT_TIMEOUT), reply)
    }

    /// Fetches a commit. If it is not to be deployed, the result is the end of its build.
    pub(super) fn fetch(
        self,
        context: &Context<'_>,
        output: &Output<'_>,
        fetch: Fetch,
    ) -> Result<Result<Pack, Ending>, ApiError> {
        let running = if let Some(Since::Commit(commit)) = &fetch.since { Some(commit.clone()) } else { None };
        let options = &self.receiver.options;
        self.run((context, output), (Work::Fetch(fetch), FETCH_TIMEOUT), |input| match reply(input)? {
            Fetched::Unchanged => Ok(Err(Ending::Unchanged(running))),
            Fetched::Held => Ok(Err(Ending::Held)),
            Fetched::Failed(message) => Err(ApiError::retryable(Code::Unavailable, message)),
            Fetched::Pack(shallow) => {
                let mut file = spool::temp_file(&options.spool())?;
                let room = options.repository_bytes.min(spool::free_bytes(&options.spool())?);
                let mut bounded = Bounded { file: &mut file, room: Some(room) };
                match api::build::copy_part(input, &mut bounded) {
                    Err(_) if bounded.room.is_none() => Err(Fault::SourceTooLarge
                        .error(format!("the commit's history is larger than the {} MiB that fit", room >> 20))),
                    copied => copied.map_err(interrupted),
                }?;
                file.rewind().map_err(failed("read the pack"))?;
                Ok(Ok((file, shallow.into_iter().filter(|id| crate::core::refs::is_id(id)).into_set())))
            }
        })
    }
}

fn interrupted(error: io::Error) -> ApiError {
    ApiError::retryable(Code::Unavailable, os::text::chain(&error))
}

fn reply<T: DeserializeOwned>(input: &mut dyn BufRead) -> Result<T, ApiError> {
    let mut line = Vec::new();
    input.take(REPLY_BYTES_MAX).read_until(b'\n', &mut line).map_err(interrupted)?;
    serde_json::from_slice(&line).map_err(|error| interrupted(error.into()))
}

/// A file that takes a limited number of bytes.
struct Bounded<'a> {
    file: &'a mut File,
    room: Option<u64>,
}

impl Write for Bounded<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.room = self.room.and_then(|room| room.checked_sub(bytes.len() as u64));
        self.room.ok_or(io::ErrorKind::FileTooLarge)?;
        self.file.write_all(bytes).and(Ok(bytes.len()))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
