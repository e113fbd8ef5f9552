//! The protocol of a push: request, pack and report. The `builder` crate builds the commit.

use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use api::controller::{BuildResult, NewPreview, Repository};
use api::phases::Phases;
use builder::error::failed;
use builder::{BuildOption, Goal, Output};
use os::clock;
use stdx::IntoTree as _;
use types::{ApiError, Fault};

use crate::core::receive::{PushOption, Request};
use crate::core::refs::{self, Update};
use crate::git::share;
use crate::limits::REPOSITORY_BYTES_MAX;
use crate::previews;
use crate::repository::{self, Workspace};
use crate::session::Session;
use crate::sideband::Sideband;
use crate::source::{Commit, Started};

/// The keep-alive interval. Over HTTP, a failed keep-alive is also how a disconnect is detected.
const KEEP_ALIVE: Duration = Duration::from_millis(500);

/// The interval at which a push is authenticated again.
const CREDENTIAL_CHECK: Duration = Duration::from_secs(3);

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
            let mut check_at = clock::now().after(CREDENTIAL_CHECK);
            while ended.recv_timeout(KEEP_ALIVE) == Err(RecvTimeoutError::Timeout) {
                sideband.keep_alive();
                if clock::now() >= check_at {
                    check_at = clock::now().after(CREDENTIAL_CHECK);
                    if session.is_revoked() {
                        session.context.cancel.request();
                        let _ = stream.shutdown(std::net::Shutdown::Both);
                    }
                }
            }
        };
        os::thread::scoped(scope, "keep-alive", keep_alive).map_err(failed("start a thread"))?;
        let outcome = deploy(session, &request, stream, output).inspect_err(|error| output.failure(error));
        if matches!(outcome, Ok(Ok(()))) {
            api::barrier::wait(&session.context.user_controller).iter().for_each(|warning| output.warn(warning));
        }
        outcome
    });
    let is_refused = outcome.is_err();
    if let Err(error) = &outcome {
        crate::session::record_refusal(&session.context.user_controller, &session.context.app.name, error);
    }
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

/// An error is a refusal, and has not been shown yet. The inner one is that of the build.
fn deploy(
    session: &Session<'_>,
    request: &Request,
    stream: &UnixStream,
    output: &Output<'_>,
) -> Result<Result<(), ApiError>, ApiError> {
    let mut phases = Phases::begin(session.began, "Connecting");
    phases.enter(clock::now(), "Receiving");
    let mut others = refs::for_previews(&request.updates, session.chosen_branch());
    others.retain(|_| session.context.app.previews.is_some());
    let result = match others[..] {
        [] => deploy_app(session, request, stream, output, phases)?,
        [update] if update.new != refs::NONE => deploy_preview(session, (request, update), stream, output, phases)?,
        _ => return others.iter().try_for_each(|update| previews::end(session, update.short(), output)).map(Ok),
    };
    Ok(result.error.map_or(Ok(()), Err))
}

fn build_options(request: &Request) -> Result<BTreeSet<BuildOption>, ApiError> {
    let options = request.options()?.into_iter().filter_map(|option| match option {
        PushOption::Build(option) => Some(option),
        PushOption::Reset => None,
    });
    Ok(options.into_set())
}

fn read_pack(
    workspace: &mut Workspace<'_>,
    request: &Request,
    stream: &UnixStream,
    output: &Output<'_>,
) -> Result<PathBuf, ApiError> {
    let pack = workspace.receive(request, share(stream)?)?;
    output.step(&format!("Received {}", types::units::format_size(repository::size(&pack))));
    Ok(pack)
}

fn deploy_app(
    session: &Session<'_>,
    request: &Request,
    stream: &UnixStream,
    output: &Output<'_>,
    phases: Phases,
) -> Result<BuildResult, ApiError> {
    let update = refs::choose(&request.updates, session.chosen_branch())?;
    let options = build_options(request)?;
    let lock = session.lock(output)?;
    let (record, current) = session.repository()?;
    if request.options()?.contains(&PushOption::Reset) {
        Workspace::open(session, Repository { version: record.version, pins: record.pins, ..Repository::default() })?
            .save()?;
        return Err(Fault::Conflict
            .error("the repository was emptied; the current release keeps running")
            .hint("push again, without -o reset"));
    }
    let refs = refs::apply(&record.refs, &request.updates)?;
    let branches = previews::branches(session)?;
    let mut workspace = Workspace::open(session, record.clone())?;
    let pack = if branches.is_empty() {
        read_pack(&mut workspace, request, stream, output)?
    } else {
        // The client leaves out the objects of previews, as after the merge of a branch.
        let mut all = Workspace::with_branches(session, record, &branches)?;
        read_pack(&mut all, request, stream, output)?;
        workspace.receive_from(&all, &request.updates)?
    };
    let commit = Commit::keep(workspace, pack, (&request.updates, &update.new), refs)?;
    Started { session, output, lock, options, goal: Goal::default(), current, phases }.run(commit, Some(update.short()))
}

fn deploy_preview(
    parent: &Session<'_>,
    (request, update): (&Request, &Update),
    stream: &UnixStream,
    output: &Output<'_>,
    mut phases: Phases,
) -> Result<BuildResult, ApiError> {
    let branch = update.short();
    if request.options()?.contains(&PushOption::Reset) {
        let error = Fault::Validation.error("-o reset is only for the branch that deploys the app");
        return Err(error.hint(format!("`git push slipway --delete {branch}` ends the preview")));
    }
    let mut all = Workspace::with_branches(parent, parent.repository()?.0, &previews::branches(parent)?)?;
    refs::check_nesting(&all.record.refs, update)?;
    read_pack(&mut all, request, stream, output)?;
    if request.updates.len() > 1 {
        output.detail("the tags of this push are not stored, because a preview has none");
    }
    let new = NewPreview { branch: branch.to_owned(), ..NewPreview::default() };
    let app = previews::open(parent, &new, output, &mut phases)?;
    let session = &parent.switch_to(app.name, parent.context.user_controller.clone())?;
    let lock = session.lock(output)?;
    let (record, current) = session.repository()?;
    let running =
        current.as_ref().and_then(builder::source_of).filter(|(commit, _)| record.tips.iter().any(|tip| tip == commit));
    let updates = std::slice::from_ref(update);
    let refs =
        refs::apply(&running.and_then(|(commit, _)| refs::head(branch, commit)).into_iter().into_map(), updates)?;
    let mut workspace = Workspace::open(session, record)?;
    let pack = workspace.receive_from(&all, updates)?;
    drop(all);
    let commit = Commit::keep(workspace, pack, (updates, &update.new), refs)?;
    let is_first = running.is_none();
    let started =
        Started { session, output, lock, options: build_options(request)?, goal: Goal::default(), current, phases };
    let result = started.run(commit, Some(branch))?;
    if is_first && result.error.is_some() {
        // git cannot delete a branch that was never advertised.
        output.detail(&format!(
            "the preview stays for your next push; `slipway previews end {}` ends it",
            session.context.app.name
        ));
    }
    Ok(result)
}
