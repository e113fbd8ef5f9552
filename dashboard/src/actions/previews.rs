//! The actions on an app's previews.

use api::controller::{self as endpoints, PreviewSettingsChange};
use serde_json::json;
use stdx::IntoTree as _;
use types::ApiError;

use crate::core::form::Form;
use crate::reply::Outcome;
use crate::request::Request;

pub(super) fn turn_on(request: &Request<'_>, form: &Form) -> Result<Outcome, ApiError> {
    let app = [request.param(0)];
    let old = request.api.call(&endpoints::PREVIEWS, &app, &())?;
    let text = |name| Some(form.text(name).to_owned());
    // Only an admin of the source may name it, and the form does not show one that the user cannot see.
    let shown = old.source_name.as_ref().map_or("", |name| name.as_str());
    let change = PreviewSettingsChange {
        references: None,
        service: None,
        inherit: Some(form.list("inherit").into_iter().into_set()),
        source: text("fork").filter(|name| name != shown),
        scrub: text("scrub"),
        seed: text("seed"),
        max: form.number("max")?,
        idle_s: form.seconds("idle")?,
        lifetime_s: form.seconds("lifetime")?,
        domain: text("domain"),
        password: form.switch("password"),
        login: form.switch("login"),
        cron: form.switch("cron"),
        alerts: form.switch("alerts"),
    };
    let note = "Saved. Previews take this password with any user name. It is not shown again.";
    Ok(match request.api.call(&endpoints::PREVIEW_SETTINGS_SET, &app, &change)?.password {
        Some(password) => Outcome::Show("secret", json!({ "note": note, "secret": password })),
        None => Outcome::Done("Saved the settings of previews".to_owned()),
    })
}

pub(super) fn turn_off(request: &Request<'_>, form: &Form) -> Result<Outcome, ApiError> {
    let app = request.api.call(&endpoints::APP, &[request.param(0)], &())?;
    form.confirm(app.name.as_str())?;
    request.api.clone().timeout(None).call(&endpoints::PREVIEW_SETTINGS_DELETE, &[app.id.as_str()], &())?;
    Ok(Outcome::Done("Previews are off".to_owned()))
}

pub(super) fn end(request: &Request<'_>, form: &Form) -> Result<Outcome, ApiError> {
    request.of_app(&endpoints::APP)?;
    form.confirm(request.param(1))?;
    request.api.call(&endpoints::PREVIEW_DELETE, &[request.param(0), request.param(1)], &())?;
    Ok(Outcome::Done(format!("Ended {}", request.param(1))))
}
