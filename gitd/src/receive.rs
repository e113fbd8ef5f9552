//! The protocol of a push: request, pack and report. The `builder` crate builds the commit.

use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use api::controller::Repository;
use api::phases::Phases;
use builder::error::failed;
use builder::{BRANCH_KEY, Input, Output};
use os::clock;
use types::{ApiError, Fault};

use crate::core::receive::{PushOption, Request};
use crate::core::refs;
use crate::git::share;
use crate::limits::REPOSITORY_BYTES_MAX;
use crate::repository::{self, Workspace};
use crate::session::Session;
use crate::sideband::Sideband;
use crate::source::Commit;

/// The keep-alive interval. Over HTTP, a failed keep-alive is also how a disconnect is detected.
const KEEP_ALIVE: Duration = Duration::from_millis(500);

/// Idle timeout while the rest of a rejected pack is discarded.
const DISCARD_IDLE_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) fn serve(session: &Session<'_>, mut stream: &UnixStream) -> Result<(), ApiError> {
    let request =
        Request::read(&mut stream).map_err(|error| Fault::PushInvalid.error(format!("read the push: {error}")))?;
    if request.updates.is_empty() {
        return Ok(());
    }
    let sideband = &Sideband::new(request.has_band().then_some(stream));
    let output = &Output::new(sideband);
    let outcome = std::thread::scope(|scope| {
        let (_end, ended) = mpsc::sync_channel::<()>(0);
        let keep_alive = move || {
            while ended.recv_timeout(KEEP_ALIVE) == Err(RecvTimeoutError::Timeout) {
                sideband.keep_alive();
            }
        };
        os::thread::scoped(scope, "keep-alive", keep_alive).map_err(failed("start a thread"))?;
        let (mut commit, input) = take(session, &request, stream, output).inspect_err(|error| output.failure(error))?;
        Ok(builder::run(&session.context, output, &mut commit, input).error.map_or(Ok(()), Err))
    });
    let is_refused = outcome.is_err();
    let outcome = outcome.flatten().map_err(|error| {
        log::warn!(app:% = session.context.app.name, by:% = session.context.user, code:% = error.code; "push failed");
        error.fault()
    });
    stream.write_all(&request.report(outcome)).map_err(failed("report"))?;
    if is_refused {
        // Most clients read nothing until they have sent their whole pack.
        let mut rest = stream.take(REPOSITORY_BYTES_MAX);
        let _ = stream.set_read_timeout(Some(DISCARD_IDLE_TIMEOUT)).and_then(|()| io::copy(&mut rest, &mut io::sink()));
    }
    Ok(())
}

/// Takes the app's build lock, and stores the pack in its repository.
fn take<'a>(
    session: &'a Session<'a>,
    request: &Request,
    stream: &UnixStream,
    output: &Output<'_>,
) -> Result<(Commit<'a>, Input<'a>), ApiError> {
    let mut phases = Phases::begin(session.began, "Connecting");
    phases.enter(clock::now(), "Receiving");
    let update = refs::choose(&request.updates, session.context.app.meta.get(BRANCH_KEY).map(String::as_str))?;
    let options = request.options()?;
    let lock = session.lock(output)?;
    let (record, current) = session.repository()?;
    if options.contains(&PushOption::Reset) {
        Workspace::open(session, Repository { version: record.version, pins: record.pins, ..Repository::default() })?
            .save()?;
        return Err(Fault::Conflict
            .error("the repository was emptied; the current release keeps running")
            .hint("push again, without -o reset"));
    }
    let refs = refs::apply(&record.refs, &request.updates)?;
    let mut workspace = Workspace::open(session, record)?;
    let pack = workspace.receive(request, share(stream)?)?;
    output.step(&format!("Received {}", types::units::format_size(repository::size(&pack))));
    let tree = workspace.tree(&update.new)?;
    workspace.keep(pack, &request.updates, &update.new)?;
    let options = options.into_iter().filter_map(|option| match option {
        PushOption::Build(option) => Some(option),
        PushOption::Reset => None,
    });
    let commit = Commit { workspace, id: update.new.clone(), tree, refs };
    let revision = commit.revision(Some(update.short()))?;
    let input = Input {
        lock,
        revision,
        state: commit.state(),
        options: options.collect(),
        goal: builder::Goal::default(),
        current,
        phases,
    };
    Ok((commit, input))
}
