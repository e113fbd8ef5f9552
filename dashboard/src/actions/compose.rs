//! Deploys a pasted Compose file. It has no directory beside it, so keys that need local files are refused.

use std::path::Path;
use std::sync::{Mutex, PoisonError};

use api::controller::{self as endpoints, PullPolicy, Whoami};
use compose::{Converter, Findings, Memory, Options, Project};
use image::Reference;
use stdx::IntoTree as _;
use types::compose::{ComposeEvent, ComposeProject, ComposeService};
use types::{ApiError, Code, Fault};

use super::create::{interrupted, pull};
use crate::core::form::Form;
use crate::reply::{Outcome, Progress};
use crate::request::{Request, optional};

const DIRECTORY: &str = "/project";

const NEEDS_FILES: &str = "needs files from the project's directory";

/// Held while a project is loaded, which may take most of the memory that the dashboard has.
static LOADING: Mutex<()> = Mutex::new(());

fn load(name: &str, file: &str, env: &str) -> Result<Project, ApiError> {
    let files =
        [("compose.yaml", file), (".env", env)].map(|(name, text)| (Path::new(DIRECTORY).join(name), text.into()));
    let options = Options { working_directory: DIRECTORY.into(), name: Some(name.to_owned()), ..Options::default() };
    compose::load(&Memory { files: files.into(), ..Memory::default() }, &options).map_err(|error| {
        ApiError::new(Code::Validation, error.to_string())
            .hint(error.finding().hint.as_deref().unwrap_or("correct the file"))
    })
}

fn convert_service(converter: &mut Converter<'_>) -> ComposeService {
    let service = converter.service;
    let mut spec = converter.settings();
    let mut local = Vec::new();
    for (index, mount) in service.volumes.iter().enumerate() {
        let key = format!("volumes[{index}]");
        let before = spec.volumes.len();
        let is_bind = converter.mount(&key, mount, &mut spec).is_some();
        local.extend((is_bind || spec.volumes[before..].iter().any(|volume| volume.has_files)).then_some(key));
    }
    for (index, reference) in service.secrets.iter().enumerate() {
        match converter.project.secrets.get(&reference.source).filter(|secret| secret.file.is_none()) {
            Some(secret) => {
                _ = spec.secrets.insert(reference.target.clone(), secret.content.clone().unwrap_or_default())
            }
            None => local.push(format!("secrets[{index}]")),
        }
    }
    local.extend(service.build.as_ref().map(|_| "build".to_owned()));
    local.extend((0..service.configs.len()).map(|index| format!("configs[{index}]")));
    for key in local {
        converter.check(&key, Err::<(), _>(NEEDS_FILES));
    }
    spec
}

/// The request for the controller, and the notes for the user.
fn convert(project: &Project) -> Result<(ComposeProject, Vec<String>), ApiError> {
    let mut findings = Findings::of(project);
    let mut request =
        ComposeProject { disabled: project.disabled_services.iter().cloned().into_set(), ..ComposeProject::default() };
    for (name, service) in &project.services {
        let spec = convert_service(&mut Converter { project, name, service, findings: &mut findings });
        request.services.insert(name.clone(), spec);
    }
    let Findings { refusals, notes } = findings.sorted();
    if refusals.is_empty() {
        return Ok((request, notes.iter().map(|note| format!("note: {note}")).collect()));
    }
    let hint = refusals.iter().find_map(|finding| finding.hint.as_deref());
    let hint = hint.unwrap_or("use images and named volumes, or run `slipway compose up` in the project's directory");
    Err(ApiError::new(Code::Validation, Vec::from_iter(refusals.iter().map(ToString::to_string)).join("\n")).hint(hint))
}

pub(super) fn up(request: &Request<'_>, form: &Form, progress: &mut Progress<'_, '_>) -> Result<Outcome, ApiError> {
    let Whoami { name: user, grant, .. } = &request.user;
    if !grant.apps.is_empty() {
        return Err(Fault::RoleTooSmall
            .error(format!("a new project needs a role for all apps, and {user} is limited to some")));
    }
    let (name, (mut body, notes)) = {
        let _turn = LOADING.lock().unwrap_or_else(PoisonError::into_inner);
        let project = load(form.required("name")?, form.required("file")?, form.raw("env"))?;
        (project.name.clone(), convert(&project)?)
    };
    let name = name.as_str();
    if optional(request.api.call(&endpoints::COMPOSE, &[name], &()))?.is_some_and(|services| !services.is_empty()) {
        let error = ApiError::new(Code::Conflict, format!("the project {name} exists already"));
        return Err(error.hint("choose another name, or update it with `slipway compose up`"));
    }
    let plan = request.api.call(&endpoints::COMPOSE_PLAN, &[name], &body)?;
    notes.iter().chain(plan.services.iter().flat_map(|change| &change.notes)).for_each(|note| progress.line(note));
    let api = request.api.clone().timeout(None);
    // The controller ends a round with the images that it needs. Each round supplies at least one.
    'rounds: for _ in 0..=body.services.len() {
        for event in api.lines(&endpoints::COMPOSE_UP, &[name], &[], &body)? {
            match event? {
                ComposeEvent::Progress { text, .. } if text.is_empty() => _ = progress.write(""),
                ComposeEvent::Progress { service, text } => progress.line(&format!("{service}: {text}")),
                ComposeEvent::Done(_) => {
                    return Ok(Outcome::Go(format!("Deployed {name}"), format!("/?search={name}")));
                }
                ComposeEvent::Files(_) => return Err(ApiError::invalid("file", NEEDS_FILES)),
                ComposeEvent::Images(orders) => {
                    for (service, spec) in &mut body.services {
                        let Some(order) = orders.get(service) else { continue };
                        let image =
                            Reference::parse(&spec.image).map_err(|error| ApiError::invalid("image", error.rule))?;
                        spec.artifact =
                            Some(pull(request, order.app.as_str(), &image, PullPolicy::Missing, progress)?.id);
                    }
                    continue 'rounds;
                }
            }
        }
        break;
    }
    Err(interrupted())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(service: &str) -> Result<ComposeProject, ApiError> {
        let file = format!("services:\n  web: {{{service}}}\nvolumes: {{data: {{}}}}\n");
        Ok(convert(&load("shop", &file, "TAG=7")?)?.0)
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
