//! Deploys a pasted Compose file. It has no directory beside it, so keys that need local files are refused.

use std::cell::RefCell;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use api::controller::{self as endpoints, BuildResult, PullPolicy, Whoami};
use compose::catalog::{self, Choices, Converted};
use compose::client::{self, BuildRequest, Deployment, Flags, Supplier};
use compose::{Memory, MountKind, Options, Project};
use image::Reference;
use rpc::Client;
use serde_json::json;
use types::{ApiError, AppName, ArtifactId, Code, Fault};

use super::create::pull;
use crate::core::form::Form;
use crate::reply::{Outcome, Progress};
use crate::request::{Request, optional};
use types::compose::{ComposeProject, META_PROJECT};
use types::project::Reuse;

const DIRECTORY: &str = "/project";

const NEEDS_FILES: &str = "needs files from the project's directory";

/// Held while a project is loaded, which may take most of the memory that the dashboard has.
static LOADING: Mutex<()> = Mutex::new(());

fn load(name: &str, file: &str, env: &str) -> Result<(Project, client::Request), ApiError> {
    let files =
        [("compose.yaml", file), (".env", env)].map(|(name, text)| (Path::new(DIRECTORY).join(name), text.into()));
    let options = Options { working_directory: DIRECTORY.into(), name: Some(name.to_owned()), ..Options::default() };
    let source = Memory { files: files.into(), ..Memory::default() };
    let project = compose::load(&source, &options).map_err(|error| {
        ApiError::new(Code::Validation, error.to_string())
            .hint(error.finding().hint.as_deref().unwrap_or("correct the file"))
    })?;
    convert(&source, &project).map(|request| (project, request))
}

/// The request for the controller.
fn convert(source: &Memory, project: &Project) -> Result<client::Request, ApiError> {
    let mut local = Vec::new();
    for (name, service) in &project.services {
        let binds =
            service.volumes.iter().enumerate().filter(|(_, mount)| matches!(mount.kind, MountKind::Bind { .. }));
        let keys = binds
            .map(|(index, _)| format!("volumes[{index}]"))
            .chain(service.build.as_ref().map(|_| "build".to_owned()));
        local.extend(keys.map(|key| project.finding(&format!("services.{name}.{key}"), NEEDS_FILES).to_string()));
    }
    if !local.is_empty() {
        let hint = "use images and named volumes, or run `slipway project up` in the project's directory";
        return Err(ApiError::new(Code::Validation, local.join("\n")).hint(hint));
    }
    client::Request::new(source, project, &Flags::default())
}

struct Browser<'a, 'b, 'c> {
    request: &'a Request<'a>,
    progress: RefCell<&'a mut Progress<'b, 'c>>,
}

impl Supplier for Browser<'_, '_, '_> {
    type Error = ApiError;

    fn controller(&self) -> &Client {
        &self.request.api
    }

    fn note(&self, line: &str) {
        self.progress.borrow_mut().line(line);
    }

    fn context(error: ApiError, text: String) -> ApiError {
        ApiError { message: format!("{text}: {}", error.message), ..error }
    }

    fn pull(&self, app: &AppName, name: &Reference, policy: PullPolicy) -> Result<ArtifactId, ApiError> {
        Ok(pull(self.request, app.as_str(), name, policy, &mut self.progress.borrow_mut())?.id)
    }

    fn build(&self, _: &BuildRequest<'_>) -> Result<BuildResult, ApiError> {
        Err(ApiError::invalid("file", NEEDS_FILES))
    }

    fn tick(&self, _: &str) -> Result<(), ApiError> {
        self.progress.borrow_mut().write("");
        Ok(())
    }
}

/// Shows a ready-made app as a file, in the form that deploys it.
pub(super) fn convert_template(request: &Request<'_>, form: &Form) -> Result<Outcome, ApiError> {
    check_role(request)?;
    let ((catalog, registries), password) = (crate::catalog::read(request)?, catalog::password());
    let choices = Choices {
        project: form.required("name")?,
        is_managed: form.switch("managed") == Some(true),
        password: &password,
        store_format: types::host::STORE_FORMAT,
    };
    let _turn = LOADING.lock().unwrap_or_else(PoisonError::into_inner);
    let Converted { file, has_url, notes } =
        catalog.convert(form.required("template")?, &choices, &|image| catalog::digest(image, &registries))?;
    let password = has_url.then(|| json!({ "text": password, "note": catalog::PASSWORD_NOTE }));
    Ok(Outcome::Show(
        "catalog-file",
        json!({ "name": choices.project, "file": file, "notes": notes, "password": password }),
    ))
}

fn check_role(request: &Request<'_>) -> Result<(), ApiError> {
    let Whoami { name: user, grant, .. } = &request.user;
    let error =
        || Fault::RoleTooSmall.error(format!("a new project needs a role for all apps, and {user} is limited to some"));
    grant.apps.is_empty().then_some(()).ok_or_else(error)
}

pub(super) fn up(request: &Request<'_>, form: &Form, progress: &mut Progress<'_, '_>) -> Result<Outcome, ApiError> {
    check_role(request)?;
    let (project, body) = {
        let _turn = LOADING.lock().unwrap_or_else(PoisonError::into_inner);
        load(form.required("name")?, form.required("file")?, form.raw("env"))?
    };
    let name = project.name.as_str();
    // A first attempt may have left apps without code, as for a secret that was still to be set.
    let known = optional(request.api.call(&endpoints::COMPOSE, &[name], &()))?.unwrap_or_default();
    let is_connected =
        optional(request.api.call_query(&endpoints::CONNECTION, &[name], crate::request::NO_VALUES, &()))?.is_some();
    if is_connected || known.iter().any(|service| service.state != "not deployed") {
        let error = ApiError::new(Code::Conflict, format!("the project {name} exists already"));
        return Err(error.hint("choose another name, or update it with `slipway project up`"));
    }
    let supplier = &Browser { request, progress: progress.into() };
    let mut deployment = Deployment { supplier, name, project: &project, request: body };
    let plan = deployment.plan(&known)?;
    let notes = deployment.request.notes.iter().map(|note| format!("note: {note}"));
    notes.chain(plan.services.iter().flat_map(|change| change.notes.clone())).for_each(|note| supplier.note(&note));
    let first = deployment.apply(&plan)?.into_iter().next();
    Ok(Outcome::Go(
        format!("Deployed {name}"),
        first.map_or("/".to_owned(), |service| format!("/apps/{}/project", service.app)),
    ))
}

pub(super) fn roll_back(request: &Request<'_>, progress: &mut Progress<'_, '_>) -> Result<Outcome, ApiError> {
    let number = request.param(1).parse().map_err(|_| ApiError::not_found("revision", request.param(1)))?;
    reuse(request, progress, Reuse::Rollback(number), &format!("Rolled back to revision {number}"))
}

pub(super) fn apply_variables(request: &Request<'_>, progress: &mut Progress<'_, '_>) -> Result<Outcome, ApiError> {
    reuse(request, progress, Reuse::Variables, "Deployed the services")
}

/// Deploys a stored revision of the project of the app in the path.
fn reuse(request: &Request<'_>, progress: &mut Progress<'_, '_>, how: Reuse, done: &str) -> Result<Outcome, ApiError> {
    let app = request.api.call(&endpoints::APP, &[request.param(0)], &())?;
    let project = app.meta.get(META_PROJECT).ok_or_else(|| ApiError::not_found("project of app", app.name.as_str()))?;
    let body = ComposeProject { reuses: Some(how), ..ComposeProject::default() };
    let plan = request.api.call(&endpoints::COMPOSE_PLAN, &[project], &body)?;
    client::reuse(&Browser { request, progress: progress.into() }, &body, &plan)?;
    Ok(Outcome::Go(done.to_owned(), format!("/apps/{}/project", app.name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(service: &str) -> Result<ComposeProject, ApiError> {
        let file = format!("services:\n  web: {{{service}}}\nvolumes: {{data: {{}}}}\n");
        Ok(load("shop", &file, "TAG=7")?.1.project)
    }

    #[test]
    fn pasted_file_takes_images_volumes_and_variables() {
        let web = &read("image: 'app:${TAG}', volumes: ['data:/data'], ports: [80]").unwrap().services["web"];
        assert_eq!((web.image.as_str(), web.volumes[0].path.as_str(), web.ports[0].target), ("app:7", "/data", 80));
    }

    #[test]
    fn keys_that_need_files_are_refused_by_name() {
        for (service, key) in [
            ("build: .", "services.web.build"),
            ("image: app, volumes: ['./site:/www']", "services.web.volumes[0]"),
            ("image: app, env_file: /etc/hostname", "/etc/hostname"),
        ] {
            let error = read(service).unwrap_err();
            assert!(error.message.contains(key), "{error}");
        }
    }
}
