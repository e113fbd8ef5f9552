//! Builds that the controller's API starts: of an uploaded archive, a git URL or a commit in the repository. Also pulls of images.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read, Seek};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use api::controller::{NewBuild, NewPull};
use api::phases::Phases;
use api::receiver::{INTERNAL_HEADERS, TOKEN_HEADERS};
use builder::error::{disk_full, failed};
use builder::{BuildOption, Changes, Goal, Output, spool};
use os::clock;
use rpc_server::serve::{Call, Exchange};
use stdx::IntoTree as _;
use types::git_url::GitUrl;
use types::units::format_size;
use types::{ApiError, AppName, Fault};

use crate::core::command::{Command, CommandError, Verb};
use crate::core::takeover::BuildAccess;
use crate::core::{refs, upload};
use crate::limits::{SUBJECT_CHARS_MAX, TRANSFER_TIMEOUT, VARIABLES_BYTES_MAX};
use crate::receiver::Receiver;
use crate::repository::Workspace;
use crate::session::Session;
use crate::source::{Commit, Started};
use crate::{events, gate, promoted, takeover};

/// Serves [`api::receiver::UPLOAD`].
pub(crate) fn upload(receiver: &Receiver, call: &Call, exchange: &mut Exchange<'_>) -> Result<(), ApiError> {
    let session = &open(receiver, call)?;
    let options = options(call.flag("no_cache"), call.flag("update_buildpacks"), call.flag("accept_worse"));
    let mut changes = changes(call)?;
    let subject = call.query("subject").map(str::trim).filter(|subject| !subject.is_empty()).unwrap_or("upload");
    let subject = os::text::printable(subject, SUBJECT_CHARS_MAX);
    let (sink, queue) = events::channel();
    let output = &Output::new(&sink);
    let phases = Phases::begin(session.began, "Receiving");
    // A long wait needs the keep-alive lines of the response, which starts only after the upload.
    let is_first = *gate::lock(&receiver.turn) == BuildAccess::Granted;
    let lock = is_first.then(|| session.lock(output)).transpose()?;
    let mut body = exchange.body();
    if let Some(bytes) = call.query("variables_bytes") {
        changes.variables = read_variables(bytes, &mut body)?;
    }
    let (archive, bytes) = receive(&receiver.options.spool(), receiver.options.repository_bytes, &mut body)?;
    drop(body);
    let goal = call.query("release").map_or(Goal::Deploy(Box::new(changes)), |release| Goal::Image(release.to_owned()));
    events::stream(
        exchange,
        || session.context.cancel.request(),
        &sink,
        queue,
        || {
            let lock = lock.map_or_else(|| session.lock(output), Ok)?;
            let (commit, current) = Commit::import(session, archive, &subject)?;
            output.step(&format!("Received {}", format_size(bytes)));
            Started { session, output, lock, options, goal, current, phases }.run(commit, None)
        },
    )
}

/// Serves [`api::receiver::BUILD`].
pub(crate) fn rebuild(receiver: &Receiver, call: &Call, exchange: &mut Exchange<'_>) -> Result<(), ApiError> {
    let new: NewBuild = exchange.json_body()?;
    let session = &open(receiver, call)?;
    let mut options = options(new.no_cache, new.update_buildpacks, new.accept_worse);
    let (sink, queue) = events::channel();
    let output = &Output::new(&sink);
    // Until a build is listed, nobody but its client could cancel it.
    let is_detached = &AtomicBool::new(false);
    let detach = || is_detached.store(new.detach, Ordering::Relaxed);
    let cancel = || {
        if !is_detached.load(Ordering::Relaxed) {
            session.context.cancel.request();
        }
    };
    events::stream(exchange, cancel, &sink, queue, || {
        let mut phases = Phases::begin(session.began, "Reading the source");
        let lock = session.lock(output)?;
        let goal = Goal::Deploy(Box::new(Changes { is_detached: new.detach, ..Changes::default() }));
        if let Some(url) = &new.git_url {
            let (archive, fetched) = builder::fetch_repository(&session.context, output, &mut phases, &url.0)?;
            let subject = format!("{fetched:.7} of {}", GitUrl::parse(&url.0)?);
            let (commit, current) =
                Commit::import(session, archive, &os::text::printable(&subject, SUBJECT_CHARS_MAX))?;
            detach();
            return Started { session, output, lock, options, goal, current, phases }.run(commit, None);
        }
        options.insert(BuildOption::Rebuild);
        let (record, current) = session.repository()?;
        let mut workspace = Workspace::open(session, record)?;
        let running = current.as_ref().and_then(builder::source_of);
        let id = match promoted::origin(&workspace, &new, current.as_ref())? {
            Some((app, commit)) => promoted::copy(session, &mut workspace, app, commit, output)?,
            None => find_commit(&workspace, new.commit.as_deref(), running.map(|(commit, _)| commit))?,
        };
        let branch = if workspace.git.head(&["log", "-1", "--format=%ce", &id])?.trim() == upload::COMMITTER {
            workspace.git.disable_conversions()?;
            None
        } else {
            Some(session.chosen_branch().or(running.and_then(|(_, branch)| branch)).unwrap_or("main").to_owned())
        };
        let tree = workspace.tree(&id)?;
        let refs = refs::with_branch(&workspace.record.refs, branch.as_deref(), &id);
        let commit = Commit { workspace, id, tree, refs };
        detach();
        Started { session, output, lock, options, goal, current, phases }.run(commit, branch.as_deref())
    })
}

/// Serves [`api::receiver::PULL`].
pub(crate) fn pull(receiver: &Receiver, call: &Call, exchange: &mut Exchange<'_>) -> Result<(), ApiError> {
    let new: NewPull = exchange.json_body()?;
    let name = image::Reference::parse(&new.name).map_err(|error| ApiError::invalid("name", error.rule))?;
    let context = &open(receiver, call)?.context;
    let (sink, queue) = events::channel();
    let output = &Output::new(&sink);
    events::stream(
        exchange,
        || context.cancel.request(),
        &sink,
        queue,
        || {
            takeover::wait(receiver, &context.cancel, output)?;
            builder::resolve_image(context, output, &name, new.policy)
        },
    )
}

/// Authorizes the user whose credentials the controller forwarded. Only the controller and root can reach this socket.
fn open<'a>(receiver: &'a Receiver, call: &Call) -> Result<Session<'a>, ApiError> {
    let (controller, names) = match TOKEN_HEADERS.iter().any(|name| call.header(name).is_some()) {
        true => (&receiver.outside, TOKEN_HEADERS),
        false => (&receiver.builder.controller, INTERNAL_HEADERS),
    };
    let headers = names.into_iter().filter_map(|name| Some((name, call.header(name)?.to_owned())));
    let controller = headers.fold(controller.clone(), |client, (name, value)| client.header(name, value));
    let app = AppName::parse(call.param(0)).map_err(|_| CommandError::NoApp)?;
    Session::open(receiver, controller, &Command { verb: Verb::ReceivePack, app }, clock::now())
}

fn options(no_cache: bool, update_buildpacks: bool, accept_worse: bool) -> BTreeSet<BuildOption> {
    let all = [
        (no_cache, BuildOption::NoCache),
        (update_buildpacks, BuildOption::UpdateBuildpacks),
        (accept_worse, BuildOption::AcceptWorse),
    ];
    all.into_iter().filter_map(|(is_set, option)| is_set.then_some(option)).into_set()
}

/// The changes in the query of an upload.
fn changes(call: &Call) -> Result<Changes, ApiError> {
    let settings = call.query("settings").map(serde_json::from_str).transpose();
    let settings = settings.map_err(|error| ApiError::invalid("settings", &format!("is not valid: {error}")))?;
    Ok(Changes {
        settings: settings.unwrap_or_default(),
        from: call.query("from").map(str::to_owned),
        arguments: call.query("arguments").map(os::text::plain),
        ..Changes::default()
    })
}

/// Reads the JSON object that takes up the first `bytes` bytes of a body.
fn read_variables(bytes: &str, body: &mut dyn Read) -> Result<BTreeMap<String, Option<String>>, ApiError> {
    let invalid = |rule: String| ApiError::invalid("variables_bytes", &rule);
    let bytes = bytes.parse().ok().filter(|bytes| *bytes <= VARIABLES_BYTES_MAX);
    let mut json = vec![0; bytes.ok_or_else(|| invalid(format!("must be a number up to {VARIABLES_BYTES_MAX}")))?];
    body.read_exact(&mut json).map_err(|_| invalid("is larger than the body".to_owned()))?;
    // The parser's message may quote a secret.
    serde_json::from_slice(&json).map_err(|_| invalid("does not cover a JSON object of strings and nulls".to_owned()))
}

/// Spools a request body of at most `limit` bytes, and returns it with its size.
fn receive(directory: &Path, limit: u64, body: &mut dyn Read) -> Result<(File, u64), ApiError> {
    let deadline = clock::now().after(TRANSFER_TIMEOUT);
    let mut file = spool::temp_file(directory)?;
    let mut bytes = 0;
    loop {
        // Checked for each piece, since builds of other apps write to the same disk.
        spool::free_bytes(directory).map_err(|_| disk_full("upload"))?;
        let count = io::copy(&mut body.take(1 << 20), &mut file).map_err(failed("receive the upload"))?;
        bytes += count;
        if count == 0 {
            return file.rewind().map_err(failed("read the upload")).and(Ok((file, bytes)));
        } else if bytes > limit {
            return Err(
                Fault::SourceTooLarge.error(format!("the archive is larger than the limit of {} MiB", limit >> 20))
            );
        } else if clock::now() >= deadline {
            return Err(Fault::OverLimit.error("the upload timed out").hint("deploy again"));
        }
    }
}

fn find_commit(workspace: &Workspace<'_>, name: Option<&str>, running: Option<&str>) -> Result<String, ApiError> {
    let Some(name) = name.or(running) else {
        let error = Fault::NothingToRun
            .error("the app has no source to rebuild: its current release was not built from source");
        return Err(error.hint("deploy with `git push slipway main` or `slipway deploy .`"));
    };
    workspace.find_commit(name)?.ok_or_else(|| {
        let name = os::text::printable(name, 200);
        Fault::NotFound.error(format!("the app's repository has no commit {name}")).hint(
            "`slipway builds` lists recent commits; upload others with `git push slipway main` or `slipway deploy .`",
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_are_read_up_to_the_archive() {
        let mut body = &br#"{"A":"b","C":null}tar"#[..];
        for bytes in ["17", "19", "99", "x", "99999999999"] {
            assert!(read_variables(bytes, &mut { body }).unwrap_err().message.contains("variables_bytes"));
        }
        let variables = read_variables("18", &mut body).unwrap();
        assert_eq!((Vec::from_iter(variables.into_values()), body), (vec![Some("b".to_owned()), None], &b"tar"[..]));
    }

    #[test]
    fn upload_is_accepted_up_to_its_limit() {
        let directory = testkit::TempDir::new("upload");
        let limit = 2 << 20;
        assert_eq!(receive(directory.path(), limit, &mut io::repeat(1).take(limit)).unwrap().1, limit);
        let error = receive(directory.path(), limit, &mut io::repeat(1)).unwrap_err();
        assert!(error.fault() == Fault::SourceTooLarge && error.message.contains("2 MiB"), "{error}");
    }
}
