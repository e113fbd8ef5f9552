//! Converts a project and its files to the request that the controller takes.

use std::collections::BTreeMap;
use std::io;

use image::Reference;
use stdx::IntoTree as _;
use types::app::Map;
use types::compose::{Builder, ComposeBuild, ComposeProject, ComposeService};
use types::{ApiError, Digest, Fault};

use super::archive::Archive;
use super::{context, manifest, mounts};
use crate::convert::{Converter, Findings};
use crate::{Finding, Project, Service, Source};

/// The choices of a deployment that change its images.
#[derive(Clone, Copy, Debug, Default)]
pub struct Flags {
    /// Whether to build even the images whose inputs are unchanged.
    pub build: bool,
    /// Whether to check if the tags of images have moved.
    pub pull: bool,
}

/// A project with everything that may have to be uploaded for it, by service.
#[derive(Default)]
pub struct Request {
    /// The body for the controller.
    pub project: ComposeProject,
    /// The keys that have no effect, or another one than with Docker.
    pub notes: Vec<Finding>,
    pub(super) flags: Flags,
    /// The layers with mounted files.
    pub(super) layers: BTreeMap<String, (Digest, Vec<u8>)>,
    /// The contexts of builds.
    pub(super) contexts: BTreeMap<String, Archive>,
}

/// The error for keys that cannot be read or honoured.
fn refusal(findings: &[Finding], environment: Option<&String>) -> ApiError {
    let lines = Vec::from_iter(findings.iter().map(ToString::to_string));
    let mut hints = Vec::from_iter(findings.iter().filter_map(|finding| finding.hint.as_deref()));
    hints.sort_unstable();
    hints.dedup();
    let file = environment.map_or_else(|| "an override file".to_owned(), |name| format!("compose.{name}.yaml"));
    let last = format!("nothing was changed; edit the file, or replace the key in {file}");
    hints.push(&last);
    Fault::Validation.error(lines.join("\n")).hint(hints.join("\n"))
}

impl Request {
    /// Reads the files that the services mount and build.
    ///
    /// # Errors
    /// With all refusals of the project, if it has any.
    pub fn new(source: &dyn Source, project: &Project, flags: &Flags) -> Result<Request, ApiError> {
        let mut findings = Findings::of(project);
        let mut request = Request { flags: *flags, ..Request::default() };
        request.project = ComposeProject {
            disabled: project.disabled_services.iter().cloned().into_set(),
            variables: project.settings.variables.clone(),
            previews: project.settings.previews.clone(),
            inherited_routes: project.inherited_routes.clone(),
            keeps_partial: project.settings.rollback_on_failure == Some(false),
            environment: project.environment.clone().unwrap_or_default(),
            ..ComposeProject::default()
        };
        for (name, service) in &project.services {
            let mut reader = Converter { project, source, name, service, findings: &mut findings };
            let mut spec = reader.settings();
            let layer = mounts::add(&mut reader, &mut spec).zip(spec.files.as_ref());
            request.layers.extend(layer.map(|(content, files)| (name.clone(), (files.layer.clone(), content))));
            if let Some((archive, build)) = build(&mut reader, flags) {
                request.contexts.insert(name.clone(), archive);
                spec.build = Some(build);
            }
            manifest::add(&mut reader, &mut spec);
            check_references(&mut reader, spec.clone());
            request.project.services.insert(name.clone(), spec);
        }
        if mounts::has_reference(project, &serde_json::to_string(&project.settings).unwrap_or_default()) {
            findings.refusals.push(project.finding("x-slipway", "cannot use its own variables"));
        }
        let Findings { refusals, notes } = findings.sorted();
        if refusals.is_empty() {
            Ok(Request { notes, ..request })
        } else {
            Err(refusal(&refusals, project.environment.as_ref()))
        }
    }

    /// Whether a service builds or mounts local files.
    #[must_use]
    pub fn needs_files(&self) -> bool {
        !self.contexts.is_empty()
            || self.project.services.values().flat_map(|spec| &spec.volumes).any(|volume| volume.has_files)
    }
}

/// Refuse a variable of `x-slipway` in a place where the controller would not resolve it.
fn check_references(reader: &mut Converter<'_>, mut spec: ComposeService) {
    spec.texts().into_iter().flatten().for_each(String::clear);
    let serde_json::Value::Object(mut parts) = serde_json::json!(spec) else { return };
    let settings = parts.remove("settings").map(|settings| ("x-slipway".to_owned(), settings));
    for (key, _) in
        parts.into_iter().chain(settings).filter(|(_, part)| mounts::has_reference(reader.project, &part.to_string()))
    {
        let text = "a variable of x-slipway can be only in variables, commands, health checks, secrets, configs and build arguments";
        reader.check(&key, Err::<(), _>(text));
    }
}

/// The service whose `build` produces the image of `service`. An image without a name is called `PROJECT-SERVICE`, as with Docker.
pub(super) fn builder<'a>(project: &'a Project, service: &'a Service) -> Option<&'a Service> {
    if !service.is_pulled() || service.settings.builder.is_some() || service.settings.managed.is_some() {
        return service.is_built().then_some(service);
    }
    let wanted = Reference::parse(service.image.as_deref()?).ok()?;
    project.services.iter().filter(|(_, other)| other.is_built() && other.settings.builder.is_none()).find_map(
        |(name, other)| {
            let built = other.image.clone().unwrap_or_else(|| format!("{}-{name}", project.name).to_lowercase());
            Reference::parse(&built).is_ok_and(|built| built == wanted).then_some(other)
        },
    )
}

fn build(reader: &mut Converter<'_>, flags: &Flags) -> Option<(Archive, ComposeBuild)> {
    let Converter { project, source, .. } = *reader;
    let builder = builder(project, reader.service)?;
    let build = builder.build.as_ref().filter(|_| project.refusals.is_empty())?;
    let read = || -> io::Result<_> {
        let (archive, settings) = match builder.settings.builder {
            Some(Builder::Buildpacks) => context::for_buildpacks(source, build, &builder.settings)?,
            _ => context::with_dockerfile(source, build, &builder.settings.paths)?,
        };
        let secrets =
            build.secrets.iter().map(|secret| Ok((secret.target.clone(), mounts::secret(source, project, secret)?)));
        let secrets = secrets.collect::<io::Result<Map>>()?;
        // As with Docker, a changed secret builds nothing again.
        let digest = archive.digest(source, &serde_json::to_vec(&settings)?)?.to_string();
        let force =
            flags.build || [reader.service, builder].iter().any(|one| one.pull_policy.as_deref() == Some("build"));
        Ok((archive, ComposeBuild { digest, force, settings, secrets }))
    };
    let outcome = read();
    reader.check("build", outcome)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn request(root: &testkit::TempDir, service: &str) -> Result<Request, ApiError> {
        fs::write(root.path().join("compose.yaml"), format!("name: p\nservices:\n  web: {{image: app, {service}}}\n"))
            .unwrap();
        let options = crate::Options { working_directory: root.path().to_owned(), ..crate::Options::default() };
        Request::new(&crate::Disk, &crate::load(&crate::Disk, &options).unwrap(), &Flags::default())
    }

    #[test]
    fn local_files_form_a_layer_and_empty_directories_become_volumes() {
        let root = testkit::TempDir::new("compose");
        for (name, content) in [("site/index", &b"\xff\0"[..]), ("logs/.gitkeep", b""), ("app.conf", b"a")] {
            fs::create_dir_all(root.path().join(name).parent().unwrap()).unwrap();
            fs::write(root.path().join(name), content).unwrap();
        }
        let mounts = "volumes: ['./site:/www', './data:/www/up/loads', './logs:/logs', './app.conf:/www/app.conf']";
        let first = request(&root, mounts).unwrap();
        let spec = &first.project.services["web"];
        assert_eq!(Vec::from_iter(spec.volumes.iter().flat_map(|volume| &volume.source)), ["./data", "./logs"]);
        assert_eq!(spec.files.as_ref().unwrap().paths, ["/www", "/www/app.conf"]);
        let mut layer = tar::Archive::new(first.layers["web"].1.as_slice());
        let names = layer
            .entries()
            .unwrap()
            .map(|entry| entry.unwrap().path().unwrap().iter().skip(1).collect::<std::path::PathBuf>());
        assert_eq!(
            Vec::from_iter(names),
            ["", "0", "0/app.conf", "0/index", "0/up", "0/up/loads", "1"].map(std::path::PathBuf::from)
        );

        fs::write(root.path().join("app.conf"), "a").unwrap();
        assert_eq!(request(&root, mounts).unwrap().project, first.project);
        fs::write(root.path().join("app.conf"), "b").unwrap();
        assert_ne!(request(&root, mounts).unwrap().project, first.project);
    }

    fn load(root: &testkit::TempDir, services: &str) -> Project {
        fs::write(root.path().join("Dockerfile"), "FROM scratch\n").unwrap();
        fs::write(root.path().join("compose.yaml"), format!("name: p\nservices: {{{services}}}\n")).unwrap();
        let options = crate::Options { working_directory: root.path().to_owned(), ..crate::Options::default() };
        crate::load(&crate::Disk, &options).unwrap()
    }

    #[test]
    fn an_image_that_another_service_builds_is_not_pulled() {
        let root = testkit::TempDir::new("compose");
        let services = "a: {build: ., image: app}, b: {image: app}, c: {image: 'app:latest'}, d: {image: 'app:2'}, \
            e: {build: .}, f: {image: p-e}";
        let request = Request::new(&crate::Disk, &load(&root, services), &Flags::default()).unwrap();
        assert_eq!(Vec::from_iter(request.contexts.keys()), ["a", "b", "c", "e", "f"]);
        assert!(request.project.services.iter().all(|(name, spec)| spec.build.is_some() == (name != "d")));
    }

    #[test]
    fn services_share_an_image_only_if_their_builds_are_the_same() {
        let root = testkit::TempDir::new("compose");
        let services = "a: {image: app}, b: {build: ., image: app}, c: {build: ./}, d: {build: {context: ., target: t}}, \
            e: {build: {context: ., args: [A=1]}}, f: {build: {context: ., no_cache: true}}, g: {image: other}, \
            h: {build: .}, i: {build: {context: ., target: t}}";
        let project = load(&root, services);
        let mut request = Request::new(&crate::Disk, &project, &Flags::default()).unwrap();
        request.project.services.get_mut("h").unwrap().build.as_mut().unwrap().secrets.insert("key".into(), "1".into());
        let change = |name| serde_json::json!({ "service": name, "app": format!("p-{name}"), "action": "create" });
        let changes = Vec::from_iter(project.services.keys().rev().map(change));
        let plan = serde_json::from_value(serde_json::json!({ "project": "p", "services": changes })).unwrap();
        let origins = project.services.keys().map(|name| {
            super::super::images::origin(&project, &plan, &request, name).map_or("-", |origin| origin.service.as_str())
        });
        assert_eq!(String::from_iter(origins), "b-b-----d");
    }

    #[test]
    fn a_read_only_source_is_a_volume_only_if_a_service_writes_to_it() {
        let root = testkit::TempDir::new("compose");
        fs::create_dir(root.path().join("empty")).unwrap();
        let read = |source: &str, other: &str| {
            let services = format!("web: {{image: x, volumes: ['{source}:/srv:ro']}}, other: {{image: x, {other}}}");
            Request::new(&crate::Disk, &load(&root, &services), &Flags::default())
                .map(|request| request.project.services["web"].clone())
        };
        let long = "profiles: [tools], volumes: [{type: bind, source: dist, target: /a, read_only: true}]";
        for other in ["", "volumes: ['./dist:/a:ro', './out:/b']", "profiles: [tools], volumes: ['./dist:/a:ro']", long]
        {
            let message = read("./dist", other).unwrap_err().message;
            assert!(message.contains("services.web.volumes[0]: ./dist does not exist"), "{message}");
        }
        for other in
            ["volumes: ['./dist/:/a', './empty:/b']", "profiles: [tools], volumes: ['./dist:/a', './empty:/b']"]
        {
            for source in ["./dist", "./empty"] {
                let spec = read(source, other).unwrap();
                assert_eq!((spec.volumes[0].source.as_deref(), spec.files), (Some(source), None));
            }
        }
        let spec = read("./empty", "").unwrap();
        assert!(spec.volumes.is_empty() && spec.files.unwrap().paths == ["/srv"]);
    }

    #[test]
    fn a_directory_around_a_written_one_is_a_volume_unless_it_has_files() {
        let root = testkit::TempDir::new("compose");
        fs::create_dir_all(root.path().join("data/db")).unwrap();
        let services = "backup: {image: x, volumes: ['./data:/d:ro']}, db: {image: x, volumes: ['./data/db:/d']}";
        let volumes = || {
            Request::new(&crate::Disk, &load(&root, services), &Flags::default()).unwrap().project.services["backup"]
                .volumes
                .len()
        };
        assert_eq!(volumes(), 1);
        fs::write(root.path().join("data/file"), "").unwrap();
        assert_eq!(volumes(), 0);
        let message = request(&root, "volumes: ['/mnt/films:/films:ro']").err().unwrap().message;
        assert!(message.contains("x-slipway: {copy: [/mnt/films]}"), "{message}");
    }

    #[test]
    fn a_service_whose_tag_is_to_be_checked_is_not_shown_as_unchanged() {
        let root = testkit::TempDir::new("compose");
        let services =
            "a: {image: x}, b: {image: x, pull_policy: always}, c: {image: x, pull_policy: never}, d: {build: .}";
        let project = load(&root, services);
        let changes = ["a", "b", "c", "d"]
            .map(|name| serde_json::json!({ "service": name, "app": format!("p-{name}"), "action": "unchanged" }));
        for (forced, expected) in [(false, "b"), (true, "ab")] {
            let plan = serde_json::from_value(serde_json::json!({ "project": "p", "services": changes })).unwrap();
            let mut shown = super::super::images::with_tag_checks(&project, forced, plan).services;
            shown.retain(|change| change.action != types::compose::ComposeAction::Unchanged);
            assert_eq!(String::from_iter(shown.into_iter().map(|change| change.service)), expected);
        }
    }

    #[test]
    fn all_refusals_are_reported_together_with_their_keys() {
        let root = testkit::TempDir::new("compose");
        let service = "privileged: true, stop_signal: SIGNO, ports: ['443:443', '443:443/udp', '51820:51820/udp', '10.0.0.5:80:80']";
        let message = request(&root, service).err().unwrap().message;
        let keys = Vec::from_iter(
            message.lines().filter_map(|line| line.strip_prefix("compose.yaml:3: services.web.")?.split(':').next()),
        );
        assert_eq!(keys, ["ports[2]", "ports[3]", "privileged", "stop_signal"], "{message}");
    }
}
