//! Copies a commit from another app's repository, so that promoted code can be built with the target's config.

use api::controller::{self as endpoints, NewBuild};
use appspec::next_release::META_PROMOTED_FROM;
use builder::Output;
use types::app::Release;
use types::{ApiError, Fault};

use crate::core::command::{Command, Verb};
use crate::core::refs::{HEADS, NONE, Update};
use crate::repository::Workspace;
use crate::session::Session;

/// The apps that are searched. Code may have been promoted from a preview to staging, and from there on.
const APPS_MAX: usize = 4;

/// The app that has the commit of a build, with the commit's name if that is known. `None` stands for the app itself.
pub(crate) fn origin(
    workspace: &Workspace<'_>,
    new: &NewBuild,
    current: Option<&Release>,
) -> Result<Option<(String, Option<String>)>, ApiError> {
    if let Some(from) = &new.from {
        return Ok(Some((from.clone(), new.commit.clone())));
    }
    let promoted = current.and_then(|release| release.meta.get(META_PROMOTED_FROM).zip(builder::source_of(release)));
    let Some((from, (commit, _))) = promoted.filter(|_| new.commit.is_none()) else { return Ok(None) };
    Ok(workspace.find_commit(commit)?.is_none().then(|| (from.clone(), Some(commit.to_owned()))))
}

/// Stores a commit of the app `from` in this repository, and returns its ID. The user must be able to fetch from that app.
pub(crate) fn copy(
    session: &Session<'_>,
    workspace: &mut Workspace<'_>,
    mut from: String,
    mut commit: Option<String>,
    output: &Output<'_>,
) -> Result<String, ApiError> {
    let controller = &session.context.user_controller;
    let missing = |message: String| {
        Fault::NotFound
            .error(message)
            .hint("push the commit to this app with `git push slipway main`, or `slipway deploy .`")
    };
    for _ in 0..APPS_MAX {
        let app = controller.call(&endpoints::APP, &[&from], &()).map_err(|error| match error.is_not_found() {
            true => {
                let name = os::text::printable(&from, 64);
                missing(format!("app {name}, which has the source, does not exist, or you may not read it"))
            }
            false => error.into(),
        })?;
        let command = Command { verb: Verb::UploadPack, app: app.name.clone() };
        let mut source = Session::open(session.receiver, controller.clone(), &command, session.began)?;
        source.context.cancel = session.context.cancel.clone();
        let (record, release) = source.repository()?;
        commit = commit.or_else(|| Some(builder::source_of(release.as_ref()?)?.0.to_owned()));
        let Some(name) = &commit else {
            return Err(
                Fault::NothingToRun.error(format!("the current release of {} was not built from source", app.name))
            );
        };
        let theirs = Workspace::open(&source, record)?;
        if let Some(id) = theirs.find_commit(name)? {
            output.step(&format!("Copying {id:.7} from the repository of {}", app.name));
            let updates = [Update { old: NONE.to_owned(), new: id.clone(), name: format!("{HEADS}promoted") }];
            let pack = workspace.receive_from(&theirs, &updates)?;
            workspace.tree(&id)?;
            return workspace.keep(pack, &[], &id).and(Ok(id));
        }
        match release.and_then(|mut release| release.meta.remove(META_PROMOTED_FROM)) {
            Some(earlier) => from = earlier,
            None => break,
        }
    }
    let name = os::text::printable(&commit.unwrap_or_default(), 200);
    Err(missing(format!("the repository of the source app has no commit {name}")))
}
