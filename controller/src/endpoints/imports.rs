//! `POST /imports`: creates an app with all of its objects, or leaves no app.
//!
//! This creates the app and the import's record, and `operations::import` everything else.

use api::controller::{ImportRecord, ImportRun, ImportState, Imported, NewArtifact, NewImport};
use api::objects::IMPORTS;
use rpc_server::serve::Call;
use types::{ApiError, AppId};

use super::follow;
use crate::changes::apps;
use crate::changes::images::artifacts;
use crate::changes::imports::{self, core};
use crate::records::change::Caller;
use crate::records::ids::{id_taken, new_id};
use crate::records::state::Controller;
use crate::records::{change, inputs};

pub(crate) fn create(controller: &Controller, call: &Call, new: &NewImport) -> Result<Imported, ApiError> {
    let new = &core::without_project(new);
    apps::new::check_new(&Caller::of(call), &new.app)?;
    core::check(new)?;
    let id = new_id(&new.id)?;
    let app = match earlier(controller, call, &id, new)? {
        Some(app) => app,
        // A concurrent request with the same ID may have taken the name.
        None => begin(controller, call, &id, new).or_else(|error| earlier(controller, call, &id, new)?.ok_or(error))?,
    };
    follow::until(controller, || core::outcome(&id, imports::find(controller, &id, &app)?.map(|row| row.value)))
}

/// The app of the same request, unless that was rolled back.
fn earlier(controller: &Controller, call: &Call, id: &str, new: &NewImport) -> Result<Option<AppId>, ApiError> {
    let record = IMPORTS.get(&controller.store, &[id])?.map(|row| row.value);
    record.map_or(Ok(None), |record| core::repeated(id, record, &call.by().name, new.app.name.as_deref()))
}

fn begin(controller: &Controller, call: &Call, id: &str, new: &NewImport) -> Result<AppId, ApiError> {
    // Artifacts come before the app, because their checks can be slow and unused ones are collected.
    let mut artifacts = Vec::new();
    for artifact in &new.artifacts {
        let mut unowned = NewArtifact { app: String::new(), ..artifact.clone() };
        // The file must not decide the meaning of an image's name in other apps.
        unowned.image.iter_mut().for_each(|image| image.scope = types::app::ImageScope::Apps);
        artifacts.push(artifacts::create(controller, &Caller::of(call), &unowned)?.id.to_string());
    }
    let input = inputs::new_id();
    inputs::put(controller, &input, 0, &(new, artifacts))?;
    let run = ImportRun {
        author: inputs::author(&Caller::of(call)),
        input,
        has_begun: false,
        failure: None,
        rolled_back_ms: None,
    };
    let created = apps::new::create_with(controller, &Caller::of(call), &new.app, |change, app| {
        if earlier(controller, call, id, new)?.is_some() {
            return Err(id_taken("import", id));
        }
        let record = ImportRecord {
            app: app.id.clone(),
            name: new.app.name.clone(),
            created_by: call.by().name.clone(),
            request: change::request(call),
            state: ImportState::Running,
            run: Some(run.clone()),
        };
        Ok(imports::put(change, id, &record))
    });
    if created.as_ref().is_err_and(|error| !error.retryable) {
        controller.store.txn(inputs::delete(store_client::Txn::new(), &run.input), store_client::Repeat::Harmless)?;
    }
    Ok(created?.id)
}
