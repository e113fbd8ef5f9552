//! Serves git's pack protocol on an authenticated connection.

use std::io::Write;
use std::os::unix::net::UnixStream;

use builder::error::failed;
use types::ApiError;

use crate::core::command::Verb;
use crate::core::receive::{Version, advertise};
use crate::core::{pktline, refs};
use crate::git::share;
use crate::repository::Workspace;
use crate::session::Session;
use crate::{limits, previews, receive};

/// The part of the protocol that a connection carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    /// All of it, over SSH.
    Whole,
    /// The first HTTP request.
    Advertisement,
    /// A later HTTP request.
    Request,
}

/// Serves the session's command. The client has disconnected once `stream` is closed in both directions.
pub(crate) fn serve(session: &Session<'_>, version: Version, part: Part, mut stream: &UnixStream) {
    let pause = Some(limits::CLIENT_IDLE_TIMEOUT);
    let ready =
        stream.set_read_timeout(pause).and(stream.set_write_timeout(pause)).and(session.context.cancel.watch(stream));
    let outcome = ready.map_err(failed("watch the client")).and_then(|()| match session.verb {
        Verb::UploadPack => upload(session, version, part, stream),
        Verb::ReceivePack => {
            if part != Part::Request {
                let mut record = session.repository()?.0;
                refs::add_branches(&mut record, &previews::branches(session)?);
                stream.write_all(&advertise(&record, version)).map_err(failed("advertise the refs"))?;
            }
            if part == Part::Advertisement { Ok(()) } else { receive::serve(session, stream) }
        }
    });
    if let Err(error) = outcome {
        log::info!(app:% = session.context.app.name, error:% = error; "git session failed");
        // The cause may be that the client disconnected.
        let _ = stream.write_all(&pktline::line(format!("ERR {}\n", os::text::printable(&error.told(), 900))));
    }
    let _ = stream.shutdown(std::net::Shutdown::Both);
}

fn upload(session: &Session<'_>, version: Version, part: Part, stream: &UnixStream) -> Result<(), ApiError> {
    let git = Workspace::with_branches(session, session.repository()?.0, &previews::branches(session)?)?.git;
    let mut command =
        git.command(&["upload-pack", "--strict", &format!("--timeout={}", limits::CLIENT_IDLE_TIMEOUT.as_secs())]);
    command.args((part != Part::Whole).then_some("--stateless-rpc"));
    command.args((part == Part::Advertisement).then_some("--advertise-refs"));
    command
        .arg(".")
        .env("GIT_PROTOCOL", format!("version={}", version as u8))
        .stdin(share(stream)?)
        .stdout(share(stream)?);
    git.start(command)?.finish()
}
