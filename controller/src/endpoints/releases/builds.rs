//! The git receiver's state in the cluster: builds, repositories, and its host key.
//!
//! Their blobs stay on the list of garbage from the day they are announced, and are spared for as long as `records::releases::builds::held` names them.

pub(crate) mod start;

use api::blobs::BlobClient;
use stdx::IntoTree as _;

use api::controller::{Build, BuildStatus, Repository};
use api::keyring::Confidential;
use api::objects::{APPS, BUILDS, GARBAGE, HOST_KEYS, LATEST, REPOSITORIES};
use api::receiver;
use rpc::Client;
use rpc_server::serve::{Call, Exchange};
use store_client::{Repeat, StoreClient, Txn};
use types::access::Role;
use types::app::App;
use types::secret::HIDDEN;
use types::{ApiError, AppId, Code, Digest};

use crate::changes::garbage::blob_store;
use crate::limits::BUILDS_MAX;
use crate::records::audit;
use crate::records::change::{By, Change, json};
use crate::records::ids::new_id;
use crate::records::secrets;
use crate::records::state::Controller;

/// Newest first.
fn of_app(store: &StoreClient, app: &AppId) -> Result<Vec<Build>, ApiError> {
    let mut rows = BUILDS.list(store, &[app.as_str()])?.0;
    rows.sort_by_key(|row| std::cmp::Reverse(row.created));
    Ok(rows.into_iter().map(|row| row.value).collect())
}

pub(crate) fn list(controller: &Controller, call: &Call) -> Result<Vec<Build>, ApiError> {
    of_app(&controller.store, &controller.app(call.param(0))?.value.id)
}

pub(crate) fn set(controller: &Controller, call: &Call, new: Build) -> Result<Build, ApiError> {
    let build = Build { id: new_id(call.param(1))?, ..new };
    controller.writer.commit(By::Platform, || {
        let app = controller.app(call.param(0))?.value.id;
        let others = of_app(&controller.store, &app)?.into_iter().filter(|other| other.id != build.id);
        let change = Change::new().with(|txn| {
            let txn =
                others.skip(BUILDS_MAX - 1).fold(txn, |txn, old| txn.delete(&BUILDS.key(&[app.as_str(), &old.id])));
            BUILDS.put_in(txn, &[app.as_str(), &build.id], &build)
        });
        Ok((change.tell(Some(&app), "build", &build.id, json(&build)), ()))
    })?;
    Ok(build)
}

/// The build that the path names.
fn find(controller: &Controller, call: &Call) -> Result<Build, ApiError> {
    let build = list(controller, call)?.into_iter().find(|build| build.id.starts_with(call.param(1)));
    build.ok_or_else(|| ApiError::not_found("build", call.param(1)).hint("`slipway builds` lists them"))
}

/// `POST /apps/:app/builds/:build/cancel`
pub(crate) fn cancel(controller: &Controller, call: &Call) -> Result<(), ApiError> {
    let build = find(controller, call)?;
    if build.status != BuildStatus::Running {
        return Err(ApiError::new(Code::Conflict, format!("build {:.8} has ended", build.id)));
    }
    Client::service(&controller.run_dir, receiver::SERVICE).call(&receiver::CANCEL, &[&build.id], &())?;
    let app = controller.app(call.param(0))?.value.id;
    audit::note(controller, call, Some(&app), format!("cancellation of build {}", build.id));
    Ok(())
}

/// The output of a running build. A secret that is half written cannot be masked, so it is only for those who may read them.
fn output_so_far(controller: &Controller, call: &Call, app: &App, build: &Build) -> Result<String, ApiError> {
    if build.status != BuildStatus::Running || !call.by().grant.allows(Role::AppDeploy, app) {
        return Err(ApiError::not_found("log of build", call.param(1))
            .hint("it is kept when the build ends; until then, it needs the role app-deploy"));
    }
    let text = Client::service(&controller.run_dir, receiver::SERVICE).call(&receiver::OUTPUT, &[&build.id], &())?;
    let Some(release) = &app.release else { return Ok(text) };
    Ok(secrets::masked(controller, release.as_str(), vec![text]).concat())
}

pub(crate) fn log(controller: &Controller, call: &Call, exchange: &mut Exchange<'_>) -> Result<(), ApiError> {
    let build = find(controller, call)?;
    let app = controller.app(call.param(0))?.value;
    let Some(digest) = &build.log else {
        exchange.whole(200, "text/plain; charset=utf-8", output_so_far(controller, call, &app, &build)?.as_bytes());
        return Ok(());
    };
    let mut text = Vec::new();
    BlobClient::service(&controller.run_dir).copy(digest, &mut text)?;
    if let Some(release) = app.release.as_ref().filter(|_| !call.by().grant.allows(Role::AppDeploy, &app)) {
        // Logs are masked before they are stored, but earlier versions left out the variables of process types.
        let masked = secrets::masked(controller, release.as_str(), vec![String::from_utf8_lossy(&text).into_owned()]);
        let unreadable =
            || ApiError::new(Code::SecretKeyMissing, "the log cannot be masked: the app's variables are unreadable");
        text = masked.into_iter().next().ok_or_else(unreadable)?.into_bytes();
    }
    exchange.whole(200, "text/plain; charset=utf-8", &text);
    Ok(())
}

pub(crate) fn repository(controller: &Controller, call: &Call) -> Result<Repository, ApiError> {
    let app = controller.app(call.param(0))?.value.id;
    Ok(REPOSITORIES.get(&controller.store, &[app.as_str()])?.map(|row| row.value).unwrap_or_default())
}

pub(crate) fn set_repository(controller: &Controller, call: &Call, new: Repository) -> Result<Repository, ApiError> {
    let (store, app) = (&controller.store, controller.app(call.param(0))?.value.id);
    let id = [app.as_str()];
    let (revision, old) = REPOSITORIES.get(store, &id)?.map(|row| (row.revision, row.value)).unwrap_or_default();
    let is_next = new.version == old.version;
    let new = Repository { version: new.version.saturating_add(1), ..new };
    let txn = Txn::new().if_present(&APPS.key(&id)).if_unchanged(&REPOSITORIES.key(&id), revision);
    let is_written = is_next && store.txn(REPOSITORIES.put_in(txn, &id, &new), Repeat::Harmless)?.succeeded;
    // The answer to an earlier try may have been lost.
    if !is_written && repository(controller, call)? != new {
        return Err(ApiError::new(Code::PreconditionFailed, "the repository has changed meanwhile").hint("push again"));
    }
    // Caches are large and change often: a day of them would use up the app's share.
    let kept = new.cache_blobs().into_set();
    if let Err(error) = remove_now(controller, old.cache_blobs().filter(|blob| !kept.contains(blob))) {
        log::warn!(app:% = app, error:% = error; "old build cache left to the garbage collection");
    }
    Ok(new)
}

fn remove_now<'a>(controller: &Controller, blobs: impl Iterator<Item = &'a Digest>) -> Result<(), ApiError> {
    let mut rows = Vec::new();
    for blob in blobs.into_set() {
        rows.extend(GARBAGE.get(&controller.store, &[blob.as_str()])?);
    }
    if rows.is_empty() {
        return Ok(());
    }
    blob_store::remove_blobs(controller, rows, os::clock::wall().unix_millis())
}

/// `GET /ssh-host-key`
pub(crate) fn host_key(controller: &Controller) -> Result<String, ApiError> {
    let mut private = HOST_KEYS.get(&controller.store, &[LATEST])?.map(|row| row.value.0);
    secrets::open_texts(controller, receiver::SERVICE, private.iter_mut())?;
    let public = private.as_deref().and_then(public_half);
    public.ok_or_else(|| ApiError::not_found("SSH host key", receiver::SERVICE))
}

/// The public key in an OpenSSH private key (PROTOCOL.key): after the magic come cipher, KDF, its options, a count and that key.
fn public_half(private: &str) -> Option<String> {
    fn string(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
        let (length, rest) = bytes.split_first_chunk()?;
        rest.split_at_checked(usize::try_from(u32::from_be_bytes(*length)).ok()?)
    }
    let text: String = private.lines().filter(|line| !line.starts_with("-----")).collect();
    let bytes = data_encoding::BASE64.decode(text.as_bytes()).ok()?;
    let rest = (0..3).try_fold(bytes.strip_prefix(b"openssh-key-v1\0")?, |rest, _| Some(string(rest)?.1))?;
    let (key, _) = string(rest.get(4..)?)?;
    Some(format!("{} {}", std::str::from_utf8(string(key)?.0).ok()?, data_encoding::BASE64.encode(key)))
}

/// `POST /receiver`
pub(crate) fn receiver_starts(
    controller: &Controller,
    call: &Call,
    offered: &Confidential,
) -> Result<Confidential, ApiError> {
    if !offered.0.contains("PRIVATE KEY") {
        return Err(ApiError::invalid("the body", "is not a private SSH key"));
    }
    let store = &controller.store;
    let is_running = |row: store_client::table::Row<Build>| (row.value.status == BuildStatus::Running).then_some(row);
    let builds = if call.flag("key_only") { Vec::new() } else { BUILDS.select(store, is_running)? };
    for row in builds {
        let error =
            Some("the git receiver ended during this push; `slipway releases` shows the current release".to_owned());
        let unchanged = Txn::new().if_unchanged(&BUILDS.key(&[&row.id]), row.revision);
        let failed = Build { status: BuildStatus::Failed, error, ..row.value };
        store.txn(BUILDS.put_in(unchanged, &[&row.id], &failed), Repeat::Harmless)?;
    }
    let (key, _) = controller.writer.commit(By::Platform, || {
        let mut known = HOST_KEYS.get(store, &[LATEST])?.map(|row| row.value.0);
        secrets::open_texts(controller, receiver::SERVICE, known.iter_mut())?;
        if let Some(known) = known.filter(|known| known != HIDDEN) {
            return Ok((Change::new(), Confidential(known)));
        }
        let mut sealed = offered.clone();
        secrets::seal_texts(controller, receiver::SERVICE, std::iter::once(&mut sealed.0))?;
        Ok((Change::new().with(|txn| HOST_KEYS.put_in(txn, &[LATEST], &sealed)), offered.clone()))
    })?;
    Ok(key)
}
