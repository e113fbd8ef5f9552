//! The steps from options to a project.

use std::path::{Path, PathBuf};
use std::rc::Rc;

use types::compose::FILE_NAMES;

use crate::assemble::Assembler;
use crate::node::{Field, Node, Scope, Variables};
use crate::reader::{Reader, clean, is_remote};
use crate::{Error, Finding, Location, Project, Source, decode, keys};

/// The names of an override file, in the order of preference.
const OVERRIDE_NAMES: [&str; 4] =
    ["compose.override.yml", "compose.override.yaml", "docker-compose.override.yml", "docker-compose.override.yaml"];

/// The options that `docker compose` takes before its command. Relative paths start at `working_directory`.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The absolute path of the directory in which the search for a Compose file starts.
    pub working_directory: PathBuf,
    /// `--file`. The default is `COMPOSE_FILE`, or the nearest Compose file and its override file.
    pub files: Vec<PathBuf>,
    /// `--project-name`. The default is `COMPOSE_PROJECT_NAME`, the key `name` or the project directory's name.
    pub name: Option<String>,
    /// `--project-directory`. The default is the directory of the first file.
    pub project_directory: Option<PathBuf>,
    /// `--env-file`. The default is `.env` in the project directory.
    pub env_files: Vec<PathBuf>,
    /// `--profile`. The default is `COMPOSE_PROFILES`.
    pub profiles: Vec<String>,
    /// The environment. Its file, such as `compose.staging.yaml`, takes the place of the override file.
    pub environment: Option<String>,
    /// Whether `compose.preview.yaml` is read last, if there is one.
    pub is_preview: bool,
}

/// The environment whose project has no suffix.
pub const PRODUCTION: &str = "production";

/// The name of a project in an environment.
#[must_use]
pub fn environment_name(project: &str, environment: &str) -> String {
    let suffix = format!("-{environment}");
    if environment == PRODUCTION || project.ends_with(&suffix) {
        project.to_owned()
    } else {
        project.to_owned() + &suffix
    }
}

/// The file beside `first` that has `word` before its extension.
fn variant(reader: &Reader, first: &Path, word: &str) -> Result<PathBuf, PathBuf> {
    let [yaml, yml] = ["yaml", "yml"].map(|extension| first.with_extension(format!("{word}.{extension}")));
    [yaml.clone(), yml].into_iter().find(|path| reader.source.kind(path).is_some()).ok_or(yaml)
}

/// Reads a project. The caller must show its `notes`, and must not deploy it if it has `refusals`.
pub fn load(source: &dyn Source, options: &Options) -> Result<Project, Error> {
    let mut reader = Reader::new(source, &options.working_directory);
    let mut result = read_project(&mut reader, options);
    match &mut result {
        Ok(project) => {
            project.refusals = in_order(std::mem::take(&mut reader.refusals));
            project.refusals.iter_mut().for_each(|refusal| reader.explain(refusal));
            project.notes = in_order(reader.notes);
        }
        Err(Error::Missing(finding) | Error::Invalid(finding)) => reader.explain(finding),
    }
    result
}

fn read_project(reader: &mut Reader, options: &Options) -> Result<Project, Error> {
    let (mut files, scope) = locate(reader, options)?;
    let mut missing = None;
    let mut own_file = None;
    if let Some(environment) = &options.environment {
        if environment.is_empty() || normal_name(environment) != *environment {
            return Err(Finding::new(format!("{environment:?} is not a valid name of an environment")).into());
        }
        match variant(reader, &files[0], environment) {
            Ok(file) => files.push(own_file.insert(file).clone()),
            Err(file) => missing = (environment != PRODUCTION).then_some((environment, file)),
        }
    }
    files.extend(variant(reader, &files[0], "preview").ok().filter(|_| options.is_preview));
    let scope = Rc::new(scope);
    let mut documents = Vec::new();
    let mut with_own_routes = Vec::new();
    for file in &files {
        let read = reader.documents(file, &scope.directory, &scope, None)?;
        if Some(file) == own_file.as_ref() {
            with_own_routes.extend(read.iter().flat_map(services_with_routes));
        }
        documents.extend(read);
    }
    let base_name = project_name(reader, options, &scope, &documents)?;
    let name =
        options.environment.as_ref().map_or(base_name.clone(), |environment| environment_name(&base_name, environment));
    documents.iter().for_each(|document| reader.declare(document));
    reader.name = Some(name.clone());
    let Some(root) = Assembler::new(reader).assemble(documents)? else {
        let location = Location { file: reader.display(&files[0]), line: 0 };
        return Err(Finding::new("the file is empty")
            .at(location)
            .with_hint("Define a service under `services`.")
            .into());
    };
    let root = Field::new(&root, "");
    keys::check(&root)?;
    let profiles = match options.profiles.as_slice() {
        [] => split(reader.variable(&scope.variables, "COMPOSE_PROFILES"), ","),
        profiles => profiles.to_vec(),
    };
    let environment = options.environment.clone();
    let mut project =
        Project { name, base_name, environment, directory: scope.directory.clone(), files, ..Project::default() };
    decode::project(reader, &root, &scope, &profiles, &mut project)?;
    if let Some((environment, file)) = missing.filter(|(name, _)| !project.settings.environments.contains(name)) {
        let finding = Finding::new(format!("the environment {environment} has no file {}", reader.display(&file)));
        return Err(Error::Missing(Box::new(
            finding.with_hint("Create it, or list the name under x-slipway.environments."),
        )));
    }
    if let Some(environment) = options.environment.as_ref().filter(|environment| *environment != PRODUCTION) {
        reader.notes.extend(leave_out_domains(&mut project, environment, &with_own_routes));
    }
    Ok(project)
}

/// The services whose `routes` a document sets.
fn services_with_routes(document: &Node) -> Vec<String> {
    let services = Field::new(document, "").entries_of("services").into_iter();
    services.filter(|(_, service)| service.get("x-slipway.routes").is_some()).map(|(name, _)| name.to_owned()).collect()
}

/// Remove the domains that an environment's own file does not name, since they are production's. Returns a note for each service.
fn leave_out_domains(project: &mut Project, environment: &str, with_own_routes: &[String]) -> Vec<Finding> {
    for (name, service) in project.services.iter_mut().filter(|(name, _)| !with_own_routes.contains(name)) {
        let (domains, others): (Vec<_>, Vec<_>) =
            std::mem::take(&mut service.settings.routes).into_iter().partition(|route| !route.domain.is_empty());
        service.settings.routes = others;
        if !domains.is_empty() {
            project.inherited_routes.insert(name.clone(), domains);
        }
    }
    let note = |(service, routes): (&String, &Vec<types::compose::RouteSettings>)| {
        let domains = Vec::from_iter(routes.iter().map(|route| format!("{}{}", route.domain, route.path))).join(", ");
        let text = format!("the environment {environment} does not get {domains}, unless it has that already");
        let hint = format!("To give it domains, set the service's `routes` in compose.{environment}.yaml.");
        project.finding(&format!("services.{service}.x-slipway.routes"), text).with_hint(hint)
    };
    project.inherited_routes.iter().map(note).collect()
}

fn in_order(mut findings: Vec<Finding>) -> Vec<Finding> {
    findings.sort();
    findings.dedup();
    findings
}

fn split(list: Option<String>, separator: &str) -> Vec<String> {
    let list = list.unwrap_or_default();
    list.split(separator).map(str::trim).filter(|item| !item.is_empty()).map(str::to_owned).collect()
}

fn parent(file: &Path) -> PathBuf {
    file.parent().unwrap_or(file).to_owned()
}

/// Finds the Compose files, of which there is at least one, the project directory and the variables.
fn locate(reader: &mut Reader, options: &Options) -> Result<(Vec<PathBuf>, Scope), Error> {
    let absolute = |path: &Path| clean(&options.working_directory.join(path));
    let compose_file = |path: &Path| {
        if path == Path::new("-") || is_remote(&path.to_string_lossy()) {
            let finding = Finding::new(format!("{} is not a local file", path.display()));
            return Err(Error::from(finding.with_hint("Save the Compose file in the project, and give its path.")));
        }
        Ok(absolute(path))
    };
    let mut files = options.files.iter().map(|file| compose_file(file)).collect::<Result<Vec<_>, _>>()?;
    let chosen = options.project_directory.as_deref().map(absolute);
    let start = chosen.clone().or(files.first().map(|file| parent(file))).unwrap_or(reader.working_directory.clone());

    let mut env_files: Vec<PathBuf> = options.env_files.iter().map(|file| absolute(file)).collect();
    if env_files.is_empty() {
        let listed = split(reader.source.variable("COMPOSE_ENV_FILES"), ",");
        env_files = listed.iter().map(|file| absolute(Path::new(file))).collect();
    }
    let disabled = reader.source.variable("COMPOSE_DISABLE_ENV_FILE").unwrap_or_default().to_lowercase();
    let reads_default = env_files.is_empty() && !matches!(disabled.as_str(), "1" | "t" | "true");
    if reads_default {
        env_files = reader.default_env_files(&start);
    }
    // The first `.env` can name Compose files in another directory, whose own `.env` then adds to it.
    let mut variables = reader.with_env_files(Variables::new(), &env_files, None)?;
    if files.is_empty() {
        let separator = reader.variable(&variables, "COMPOSE_PATH_SEPARATOR").filter(|text| !text.is_empty());
        let separator = separator.as_deref().unwrap_or(if cfg!(windows) { ";" } else { ":" });
        let listed = split(reader.variable(&variables, "COMPOSE_FILE"), separator);
        files = listed.iter().map(|file| compose_file(Path::new(file))).collect::<Result<_, _>>()?;
    }
    if files.is_empty() {
        files = search(reader, &start)?;
        files.truncate(if options.environment.is_some() { 1 } else { 2 });
    }
    let directory = chosen.unwrap_or_else(|| parent(&files[0]));
    if reads_default && directory != start {
        variables = reader.with_env_files(variables, &reader.default_env_files(&directory), None)?;
    }
    Ok((files, Scope { directory, variables }))
}

/// Finds the Compose file of a directory or of its nearest parent, and the override file beside it.
fn search(reader: &mut Reader, start: &Path) -> Result<Vec<PathBuf>, Error> {
    for directory in start.ancestors() {
        if let Some(file) = preferred(reader, directory, FILE_NAMES) {
            return Ok([file].into_iter().chain(preferred(reader, directory, OVERRIDE_NAMES)).collect());
        }
    }
    let finding =
        Finding::new(format!("there is no compose.yaml or docker-compose.yml in {} or above it", start.display()));
    Err(Error::Missing(Box::new(finding.with_hint("Change to the project's directory, or name the file with --file."))))
}

fn preferred(reader: &mut Reader, directory: &Path, names: [&str; 4]) -> Option<PathBuf> {
    let mut present = names.into_iter().filter(|name| reader.source.kind(&directory.join(name)).is_some());
    let first = present.next()?;
    for other in present {
        let location = Location { file: reader.display(&directory.join(other)), line: 0 };
        reader.notes.push(Finding::new(format!("the file is not read, because {first} takes precedence")).at(location));
    }
    Some(directory.join(first))
}

fn project_name(reader: &mut Reader, options: &Options, scope: &Scope, documents: &[Node]) -> Result<String, Error> {
    let given = options.name.clone().or_else(|| reader.variable(&scope.variables, "COMPOSE_PROJECT_NAME"));
    if let Some(name) = given.filter(|name| !name.is_empty()) {
        if normal_name(&name) != name {
            let hint = "Use lower-case letters, digits, `-` and `_`, and start with a letter or a digit.";
            return Err(Finding::new(format!("{name:?} is not a valid project name")).with_hint(hint).into());
        }
        return Ok(name);
    }
    let hint = "Set `name` in the Compose file, or give --project-name.";
    if let Some(node) =
        documents.iter().rev().filter_map(|root| root.get("name")).find(|node| !Field::new(node, "").text().is_empty())
    {
        let mut node = node.clone();
        reader.interpolate(&mut node, "name")?;
        let field = Field::new(&node, "name");
        let name = Some(normal_name(field.text())).filter(|name| !name.is_empty());
        return name.ok_or_else(|| field.finding("the name has no letter or digit").with_hint(hint).into());
    }
    let name = normal_name(&scope.directory.file_name().unwrap_or_default().to_string_lossy());
    if name.is_empty() {
        let message = format!("no project name can be derived from the directory {}", scope.directory.display());
        return Err(Finding::new(message).with_hint(hint).into());
    }
    Ok(name)
}

fn normal_name(text: &str) -> String {
    let mut name = text.to_lowercase();
    name.retain(|c| c.is_ascii_alphanumeric() || c == '_' || c == '-');
    name.trim_start_matches(['_', '-']).to_owned()
}
