//! Changes config variables: a preview first, and then the release.

use api::controller::{self as endpoints, NewPlan, NewRelease};
use appspec::next_release;
use serde_json::json;
use types::app::Map;
use types::provider::Resource;
use types::{ApiError, Code, ProcessType};

use crate::core::form::Form;
use crate::reply::Outcome;
use crate::request::{Request, optional};

/// A copy of the release that the app has after its pending deployments.
pub(super) fn next_release(request: &Request<'_>, app: &str, description: &str) -> Result<NewRelease, ApiError> {
    let app = request.api.call(&endpoints::APP, &[app], &())?;
    let coming = request.api.call_query(&endpoints::APP_RELEASE, &[app.id.as_str()], &[("coming", "true")], &());
    Ok(next_release::copy(&app, optional(coming)?.as_ref(), description))
}

/// The name of an app, if it is a project's own.
fn project_app(request: &Request<'_>, app: &str) -> Result<Option<types::AppName>, ApiError> {
    let app = request.api.call(&endpoints::APP, &[app], &())?;
    Ok(types::compose::home_of(&app).is_some().then_some(app.name))
}

pub(super) fn deploy(request: &Request<'_>, new: &NewRelease) -> Result<Outcome, ApiError> {
    let release = request.api.call(&endpoints::RELEASE_CREATE, &[], new)?;
    if let Some(name) = project_app(request, release.app_id.as_str())? {
        let text = "Saved. Services that use the change are listed as pending until you deploy them".to_owned();
        return Ok(Outcome::Go(text, format!("/apps/{name}/project")));
    }
    let verb = if release.artifacts.is_empty() { "Saved" } else { "Deploying" };
    Ok(Outcome::Done(format!("{verb} v{}: {}", release.version, release.description)))
}

/// The variables of a pasted `.env` file, and a note about those that are left out.
pub(super) fn pasted(form: &Form, resources: &[Resource]) -> Result<(Map, Option<String>), ApiError> {
    let file = types::text::decode(form.raw("env").as_bytes()).and_then(|text| types::dotenv::parse(&text));
    let invalid = |error: types::text::LineError| {
        ApiError::new(Code::Validation, format!("line {} of the variables: {}", error.line, error.cause))
            .hint("write one NAME=VALUE on each line, and quote a value that has several lines")
    };
    let mut variables = file.map_err(invalid)?.variables;
    if let Some((name, _)) = variables.iter().find(|(_, value)| *value == types::secret::HIDDEN) {
        return Err(ApiError::invalid(name, "has a mask instead of its value"));
    }
    let left_out = next_release::leave_out_managed(&mut variables, resources).join("; ");
    let note = (!left_out.is_empty()).then(|| format!("Left out: {left_out}."));
    Ok((variables, note))
}

/// The release with the variables of a form, which has a name and a value, or a pasted file; and the notes about it.
fn edited(request: &Request<'_>, form: &Form) -> Result<(NewRelease, Vec<String>), ApiError> {
    let resources = api::resources::in_use(&request.api, request.param(0))?;
    let (mut variables, left_out) = pasted(form, &resources)?;
    if form.raw("env").is_empty() {
        variables.insert(form.required("name")?.to_owned(), form.raw("value").to_owned());
    } else if variables.is_empty() {
        let error = ApiError::invalid("the file", "has no variables to set");
        return Err(left_out.into_iter().fold(error, ApiError::hint));
    }
    let names = Vec::from_iter(variables.keys().map(String::as_str));
    let mut new = next_release(request, request.param(0), &format!("set {}", names.join(", ")))?;
    let app = request.api.call(&endpoints::APP, &[request.param(0)], &())?;
    let mut notes = Vec::from_iter(left_out.into_iter().chain(next_release::managed_warnings(&names, &resources)));
    if types::compose::home_of(&app).is_none() {
        notes.extend(next_release::project_note(&app, &new.meta, &names));
    }
    let settings = names.iter().filter(|name| types::stack::is_build_setting(name));
    notes.extend(
        settings
            .map(|name| format!("{name} takes effect with the next build, which Rebuild on the page History starts.")),
    );
    scope(&mut new, form)?.extend(variables);
    Ok((new, notes))
}

pub(super) fn preview(request: &Request<'_>, form: &Form) -> Result<Outcome, ApiError> {
    let (new, notes) = edited(request, form)?;
    let base = new.expects.clone();
    let plan = request.api.call(
        &endpoints::PLAN,
        &[request.param(0)],
        &NewPlan { release: Some(new), ..NewPlan::default() },
    )?;
    let is_project = project_app(request, request.param(0))?.is_some();
    let fields = json!({ "name": form.raw("name"), "value": form.raw("value"), "type": form.text("type"), "env": form.raw("env"), "base": base });
    Ok(Outcome::Show(
        "config-preview",
        json!({ "name": request.param(0), "plan": plan, "fields": fields, "notes": notes, "is_project": is_project }),
    ))
}

pub(super) fn apply(request: &Request<'_>, form: &Form) -> Result<Outcome, ApiError> {
    let (new, _) = edited(request, form)?;
    if new.expects.as_deref() != Some(form.raw("base")) {
        let error =
            ApiError::new(Code::Conflict, "the app got another release after the preview, so nothing was changed");
        return Err(error.hint("preview the change again"));
    }
    deploy(request, &new)
}

/// The variables of the app, or of the process type in the field `type`.
fn scope<'a>(new: &'a mut NewRelease, form: &Form) -> Result<&'a mut Map, ApiError> {
    match form.text("type") {
        "" => Ok(&mut new.env),
        name => {
            let kind = ProcessType::parse(name).map_err(|error| ApiError::invalid("type", error.rule))?;
            Ok(&mut next_release::process(new, &kind)?.env)
        }
    }
}

pub(super) fn reveal(request: &Request<'_>, form: &Form) -> Result<Outcome, ApiError> {
    let params = [request.param(0), form.required("name")?];
    let value = request.api.call_query(&endpoints::VARIABLE, &params, &[("type", form.text("type"))], &())?;
    Ok(Outcome::Show("secret", json!({ "secret": value })))
}

pub(super) fn unset(request: &Request<'_>, form: &Form) -> Result<Outcome, ApiError> {
    let name = form.text("name");
    let mut new = next_release(request, request.param(0), &format!("unset {name}"))?;
    form.confirm(name)?;
    scope(&mut new, form)?.remove(name).ok_or_else(|| ApiError::not_found("variable", name))?;
    let is_left = new.env.contains_key(name) || new.processes.values().any(|process| process.env.contains_key(name));
    if let Some(files) = new.files.as_mut().filter(|_| !is_left) {
        files.remove(name);
    }
    let resources = api::resources::in_use(&request.api, request.param(0))?;
    Ok(match (deploy(request, &new)?, next_release::managed_warnings(&[name], &resources).next()) {
        (Outcome::Done(text), Some(warning)) => Outcome::Done(format!("{text}; {warning}")),
        (outcome, _) => outcome,
    })
}
