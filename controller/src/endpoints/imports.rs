//! `POST /imports`: creates an app with all of its objects, or leaves no app.
//!
//! The request runs to its end without the client. If this controller dies first, `operations::import` deletes the app.

mod attempt;

use api::controller::{ImportRecord, ImportState, Imported, NewArtifact, NewImport};
use api::objects::IMPORTS;
use rpc_server::serve::Call;
use types::ApiError;

use self::attempt::Attempt;
use crate::changes::imports::{self, core};
use crate::endpoints::apps;
use crate::endpoints::images::artifacts;
use crate::records::change;
use crate::records::ids::{id_taken, new_id};
use crate::records::state::Controller;

pub(crate) fn create(controller: &Controller, call: &Call, new: &NewImport) -> Result<Imported, ApiError> {
    let new = &core::without_project(new);
    apps::check_new(call, &new.app)?;
    core::check(new)?;
    let id = new_id(&new.id)?;
    let earlier = || -> Result<Option<Imported>, ApiError> {
        let row = IMPORTS.get(&controller.store, &[&id])?;
        row.map(|row| core::replay(&id, row.value, &call.by().name, new.app.name.as_deref())).transpose()
    };
    if let Some(response) = earlier()? {
        return Ok(response);
    }
    // Artifacts come before the app, because their checks can be slow and unused ones are collected.
    let mut artifacts = Vec::new();
    for artifact in &new.artifacts {
        let mut unowned = NewArtifact { app: String::new(), ..artifact.clone() };
        // The file must not decide the meaning of an image's name in other apps.
        unowned.image.iter_mut().for_each(|image| image.scope = types::app::ImageScope::Apps);
        artifacts.push(artifacts::create(controller, call, &unowned)?.id.to_string());
    }
    let created = apps::create_with(controller, call, &new.app, |change, app| {
        if IMPORTS.get(&controller.store, &[&id])?.is_some() {
            return Err(id_taken("import", &id));
        }
        let record = ImportRecord {
            app: app.id.clone(),
            name: new.app.name.clone(),
            created_by: call.by().name.clone(),
            request: change::request(call),
            state: ImportState::Running,
        };
        Ok(imports::put(change, &id, &record))
    });
    let app = match created {
        Ok(app) => app,
        // A concurrent request with the same ID may have taken the name.
        Err(error) => return earlier()?.ok_or(error),
    };
    Attempt::new(controller, call, &id, &app, new).run(artifacts).inspect_err(|_| {
        if let Err(error) = imports::roll_back(controller, call.into(), &id, &app.id) {
            log::warn!(import:% = id, error:% = error; "import not rolled back; retrying in the background");
        }
    })
}
