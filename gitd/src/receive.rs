//! A push as git sees it: request, pack, report. What is done with the commit is in `push`.

use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use api::controller::Repository;
use api::phases::{Phases, size};
use os::clock;
use types::{ApiError, Fault};

use crate::core::receive::{PushOption, Request};
use crate::core::refs;
use crate::output::Screen;
use crate::push::Push;
use crate::repository::{self, Workspace};
use crate::session::{Session, share};
use crate::{failed, release};

/// How often a client hears that nothing is wrong. By HTTP that is also how one that has gone is noticed.
const KEEP_ALIVE: Duration = Duration::from_millis(500);

/// How long a client that was refused may pause before it is taken to have sent everything.
const REST_PAUSE_MAX: Duration = Duration::from_secs(5);

pub(crate) fn serve(session: &Session<'_>, mut stream: &UnixStream) -> Result<(), ApiError> {
    let request =
        Request::read(&mut stream).map_err(|error| Fault::PushInvalid.error(format!("read the push: {error}")))?;
    if request.updates.is_empty() {
        return Ok(());
    }
    let screen = &Screen::new(request.has_band().then_some(stream));
    let outcome = std::thread::scope(|scope| {
        let (_end, ended) = mpsc::sync_channel::<()>(0);
        let keep_alive = move || {
            while ended.recv_timeout(KEEP_ALIVE) == Err(RecvTimeoutError::Timeout) {
                screen.keep_alive();
            }
        };
        os::thread::scoped(scope, "keep-alive", keep_alive).map_err(failed("start a thread"))?;
        take(session, &request, stream, screen).inspect_err(|error| screen.failure(error)).map(Push::run)
    });
    let is_refused = outcome.is_err();
    let outcome = outcome.flatten().map_err(|error| {
        log::warn!(app:% = session.app.name, by:% = session.by, code:% = error.code; "push failed");
        error.fault()
    });
    stream.write_all(&request.report(outcome)).map_err(failed("report"))?;
    if is_refused {
        // Most clients read nothing before all of their pack is sent.
        let mut rest = stream.take(crate::REPOSITORY_BYTES_MAX);
        let _ = stream.set_read_timeout(Some(REST_PAUSE_MAX)).and_then(|()| io::copy(&mut rest, &mut io::sink()));
    }
    Ok(())
}

/// Have the app's turn, and the pack in its repository.
fn take<'a>(
    session: &'a Session<'a>,
    request: &'a Request,
    stream: &UnixStream,
    screen: &'a Screen<'a>,
) -> Result<Push<'a>, ApiError> {
    let mut phases = Phases::begin(session.began, "Connecting");
    phases.enter(clock::now(), "Receiving");
    let update = refs::choose(&request.updates, session.app.meta.get(release::BRANCH).map(String::as_str))?;
    let options = request.options()?;
    let turn = session
        .receiver
        .turn(session, || screen.detail("waiting: an earlier push was cancelled and is being undone"))?;
    let (record, current) = session.repository()?;
    if options.contains(&PushOption::Reset) {
        Workspace::open(session, Repository { version: record.version, pins: record.pins, ..Repository::default() })?
            .save()?;
        return Err(Fault::Conflict
            .error("the repository is empty now; what runs goes on")
            .hint("push again, without -o reset"));
    }
    let refs = refs::apply(&record.refs, &request.updates)?;
    let mut workspace = Workspace::open(session, record)?;
    let pack = workspace.receive(request, share(stream)?)?;
    screen.step(&format!("Received {}", size(repository::size(&pack))));
    let tree = workspace.tree(&update.new)?;
    workspace.keep(pack, request, &update.new)?;
    Ok(Push { session, screen, workspace, update, refs, tree, options, current, phases, _turn: turn })
}
