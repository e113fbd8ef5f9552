//! The record of the cluster's GitHub App, and the requests to GitHub.

use api::controller::GithubAppRecord;
use api::objects::{GITHUB_APP, LATEST};
use api::operator::{FETCH, Fetch, Fetched};
use forge::github_app::Client;
use types::access::{Principal, Role};
use types::{ApiError, Code};

use crate::records::secrets;
use crate::records::state::Controller;

/// The App with its secrets in plain text.
pub(crate) fn opened(controller: &Controller) -> Result<Option<GithubAppRecord>, ApiError> {
    let mut record = GITHUB_APP.get(&controller.store, &[LATEST])?.map(|row| row.value);
    secrets::open_texts(controller, GithubAppRecord::OWNER, record.iter_mut().flat_map(GithubAppRecord::secrets))?;
    Ok(record)
}

/// The same for a request that needs it.
pub(crate) fn get(controller: &Controller) -> Result<GithubAppRecord, ApiError> {
    opened(controller)?.ok_or_else(|| {
        ApiError::new(Code::NotFound, "this cluster has no GitHub App")
            .hint("a cluster-admin creates one in the dashboard, at /github")
    })
}

/// Whether a caller may use the App. It reads every repository on which it is installed, also those of other teams' apps.
pub(crate) fn may_use(by: &Principal) -> bool {
    by.grant.role >= Role::AppAdmin && by.grant.apps.is_empty()
}

/// The controller has no network, so its host's daemon sends the request.
pub(crate) fn send(controller: &Controller, request: &Fetch) -> Result<Fetched, ApiError> {
    Ok(rpc::Client::socket(&api::paths::host_socket(&controller.run_dir)).call(&FETCH, &[], request)?)
}

pub(crate) fn call<T>(
    controller: &Controller,
    record: &GithubAppRecord,
    work: impl FnOnce(&Client<'_>) -> Result<T, ApiError>,
) -> Result<T, ApiError> {
    work(&Client::new(&|request| send(controller, &request), record)?)
}
