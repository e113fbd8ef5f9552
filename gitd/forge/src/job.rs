//! The job that contacts a connected repository. It has the app's network policy, and no access to the platform.

mod api;
mod checks;
mod fetch;
mod git;
mod gitlab;
mod poll;
mod report;
mod webhook;

use std::io::{self, BufWriter, Read, Write};

use serde::Serialize;

use crate::core::messages::{Request, Work};

/// Performs the request on `input`, and writes its reply.
///
/// # Errors
/// If the request cannot be read or the reply cannot be written. The reply has all other failures.
pub fn run(input: &mut dyn Read, output: &mut dyn Write) -> io::Result<()> {
    // The parser's message may quote a secret.
    let request: Request = serde_json::from_reader(input).map_err(|_| io::Error::other("the request is not valid"))?;
    let output = &mut BufWriter::with_capacity(64 << 10, output);
    match &request.work {
        Work::Poll(poll) => reply(output, &poll::run(&request.connection, poll)),
        Work::Report(reports) => reply(output, &report::run(&request.connection, request.app.as_str(), reports)),
        Work::Webhook { url, secret } => reply(output, &webhook::add(&request.connection, url, &secret.0).err()),
        Work::Fetch(asked) => {
            let (fetched, clone) = fetch::run(&request.connection, asked);
            reply(output, &fetched)?;
            clone.map_or(Ok(()), |git| fetch::send(&git, &asked.tip.commit, output))
        }
    }
}

fn reply(output: &mut dyn Write, reply: &impl Serialize) -> io::Result<()> {
    serde_json::to_writer(&mut *output, reply)?;
    output.write_all(b"\n").and_then(|()| output.flush())
}
