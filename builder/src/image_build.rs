//! Builds a Dockerfile into an image artifact.

use std::collections::BTreeMap;

use api::controller::{self as endpoints, NewArtifact};
use dockerfile::core::plan::{self, PROXY_ARGUMENTS, Plan};
use image::{Platform, Reference};
use stdx::IntoTree as _;
use types::app::{Artifact, ArtifactKind, Image, ImageOrigin, ImageScope, META_DOCKERFILE, Map};
use types::manifest::{META_IMPORTED, Manifest};
use types::stack::{BUILD_ARG_PREFIX, DOCKERFILE, NO_PROCFILE, RailsDatabases};
use types::units::format_size;
use types::{ApiError, Code, Fault};

use crate::archive::Archive;
use crate::build_context::BuildContext;
use crate::core::choice::{self, Facts, Method};
use crate::core::heroku_yml::{self, HerokuYml};
use crate::core::image_settings::{self, Settings};
use crate::core::release::Product;
use crate::core::step_cache::StepCache;
use crate::core::{rails, unused_files};
use crate::deadline::Deadline;
use crate::pipeline::Pipeline;
use crate::pull::{self, Freshness};
use crate::source::BuildOption;
use crate::stages::{Inputs, Root, Stages};

/// The build argument with the commit, as buildpacks have it.
const SOURCE_VERSION: &str = "SOURCE_VERSION";

/// The use of an image.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// The app's next release runs it.
    Release,
    /// The caller decides, and chooses the config variables.
    ImageOnly,
}

impl Pipeline<'_> {
    /// Chooses the builder, and prints the builder and the files that are passed over.
    pub(crate) fn method(&mut self, env: &Map, manifest: Option<&Manifest>) -> Result<Method, ApiError> {
        let directory = types::stack::app_dir(env).unwrap_or_default();
        let mut names = self.source.names(&directory);
        if names.iter().any(|name| name == "public")
            && names.iter().any(|name| choice::DOCKERFILE_NAMES.contains(&&**name))
        {
            names.extend(self.source.names(&format!("{directory}public/")).iter().map(|name| format!("public/{name}")));
        }
        let heroku = self.source.file(&format!("{directory}{}", heroku_yml::FILE))?;
        let running = self.current_slug()?.map_or_else(|| self.parent_slug(), |own| Ok(Some(own)))?;
        let before = running.and_then(|artifact| match artifact.kind {
            ArtifactKind::Slug => Some(Method::Buildpacks),
            _ => artifact.meta.contains_key(META_DOCKERFILE).then_some(Method::Dockerfile),
        });
        let (method, note) = choice::choose(&Facts {
            env,
            names: &names,
            has_heroku_dockerfile: heroku.is_some_and(|bytes| heroku_yml::names_dockerfile(&bytes)),
            prefers_buildpacks: manifest.is_some_and(|manifest| !manifest.buildpacks.is_empty())
                || self.context.app.meta.contains_key(META_IMPORTED),
            before,
        })?;
        note.iter().for_each(|note| self.output.note(&os::text::plain(note)));
        let above = if directory.is_empty() { Vec::new() } else { self.source.names("") };
        unused_files::notes(&names, &above, method, env).iter().for_each(|note| self.output.note(note));
        self.chosen = Some((method, env.clone()));
        Ok(method)
    }

    pub(crate) fn build_image(&mut self, env: &Map, purpose: Purpose) -> Result<Product, ApiError> {
        let Pipeline { context, output, .. } = *self;
        self.enter("Reading the Dockerfile");
        let deadline = &Deadline::start(context);
        context.builder.cache_saves.abandon(context.builder, &context.app.id);
        let mut archive = Archive::spool(&context.builder.options.spool_dir, &mut self.source.archive()?)?;
        let directory = types::stack::app_dir(env).unwrap_or_default();
        let heroku = archive.read(&format!("{directory}{}", heroku_yml::FILE))?;
        let heroku = heroku.map(|bytes| heroku_yml::parse(&bytes)).transpose()?.unwrap_or_default();
        heroku.warnings.iter().for_each(|warning| output.warn(warning));
        let declared = self.declared_commands(&archive, env, &heroku)?;
        let settings = image_settings::read(env, &heroku, &|path| !matches!(archive.read(path), Ok(None)))?;
        let mut submodules = self.revision.submodules.clone();
        if !submodules.is_empty() {
            // A context inside a submodule does not exist yet.
            let files = BuildContext::open(&archive, &settings, deadline).ok();
            submodules.retain(|path, _| files.as_ref().is_none_or(|files| files.overlaps(path.as_ref())));
        }
        if !submodules.is_empty() {
            self.fetch_submodules(&mut archive, submodules, env)?;
        }
        let files = BuildContext::open(&archive, &settings, deadline)?;
        let (plan, images) = self.plan(&archive, &settings)?;
        argument_warnings(&plan, &settings, env).for_each(|warning| output.warn(&os::text::plain(&warning)));
        let starts_empty = self.options.contains(&BuildOption::NoCache);
        let mut cache = StepCache::new(if starts_empty { Vec::new() } else { self.state.steps.clone() });
        let inputs = Inputs {
            context,
            output,
            deadline,
            settings: &settings,
            files: &files,
            images: &images,
            env,
            secrets: &self.secrets,
        };
        let mut stages = Stages::new(inputs, &mut cache, &mut self.phases);
        if starts_empty {
            stages.caches_bytes_max = Some(0);
        }
        let root = stages.build(&plan);
        // The steps before a failed one are kept too.
        self.state.steps = cache.into_entries(context.builder.options.limits.disk_bytes / 4);
        self.state.cache = None;
        let root = root?;
        self.enter("Publishing");
        let config = plan.stages.into_iter().next_back().expect("a plan has its target").config;
        let artifact = self.publish_image(root, config, &settings)?;
        let image = artifact.image.expect("an image's artifact has its configuration");
        let commands = image_settings::process_types(&image, &declared);
        let overrides_command = heroku.commands.is_empty() && declared.contains_key("web") && !image.args().is_empty();
        let default_env = match purpose {
            Purpose::Release => self.rails_defaults(&archive, &files, env, &image),
            Purpose::ImageOnly => Map::new(),
        };
        Ok(Product {
            artifacts: vec![artifact.id],
            default_env,
            commands,
            overrides_command,
            image: Some(image),
            ..Product::default()
        })
    }

    /// The default config variables of a Rails app. Other apps have none.
    fn rails_defaults(&self, archive: &Archive, files: &BuildContext<'_>, env: &Map, image: &Image) -> Map {
        let directory = types::stack::app_dir(env).unwrap_or_default();
        let has = |name: &str| files.has(format!("{directory}{name}").as_ref());
        if !has("config/application.rb") || !has("Gemfile") {
            return Map::new();
        }
        let databases = archive.text(&format!("{directory}{}", RailsDatabases::FILE)).ok().flatten();
        let facts = rails::Facts {
            env: &image.env.clone().into_iter().chain(env.clone()).into_map(),
            databases: databases.as_deref().unwrap_or_default(),
            has_key_file: rails::KEY_FILES.into_iter().any(has),
            is_deployed: !self.is_first(),
        };
        let (defaults, warnings) = rails::defaults(&facts, os::entropy::secret);
        if !defaults.is_empty() {
            let names = Vec::from_iter(defaults.keys().map(String::as_str)).join(", ");
            self.output.detail(&format!("New config variables for Rails: {names}"));
        }
        warnings.iter().for_each(|warning| self.output.warn(warning));
        defaults
    }

    /// The commands of `heroku.yml` if it has any, otherwise those of the Procfile.
    fn declared_commands(
        &self,
        archive: &Archive,
        env: &Map,
        heroku: &HerokuYml,
    ) -> Result<BTreeMap<String, Option<String>>, ApiError> {
        let directory = types::stack::app_dir(env).unwrap_or_default();
        if env.get(NO_PROCFILE).is_some_and(|value| !value.is_empty() && types::units::switch(value) != Ok(false)) {
            return Ok(heroku.commands.clone());
        }
        let Some(text) = archive.text(&format!("{directory}Procfile"))? else { return Ok(heroku.commands.clone()) };
        if !heroku.commands.is_empty() {
            self.output.note("The Procfile is not used: heroku.yml has the process types");
            return Ok(heroku.commands.clone());
        }
        let commands =
            types::procfile::parse(&text).map_err(|error| ApiError::new(Code::Procfile, error.to_string()))?;
        let names = Vec::from_iter(commands.keys().map(String::as_str)).join(", ");
        if !names.is_empty() {
            self.output.note(&format!(
                "The Procfile has the commands of {names}; to ignore it: slipway env set {NO_PROCFILE}=1"
            ));
        }
        types::procfile::misnamed(&commands).iter().for_each(|warning| self.output.warn(warning));
        Ok(commands.into_iter().map(|(kind, line)| (kind, Some(line))).into_map())
    }

    /// Plans the build, and pulls the images that it needs.
    fn plan(&mut self, archive: &Archive, settings: &Settings) -> Result<(Plan, BTreeMap<String, Artifact>), ApiError> {
        let Pipeline { context, output, .. } = *self;
        let file = os::text::plain(&settings.dockerfile);
        let text = archive.text(&settings.dockerfile)?.ok_or_else(|| {
            let hint = format!("commit it, or set another path: slipway env set {DOCKERFILE}=PATH");
            Fault::DockerfileInvalid.error(format!("the repository has no file {file}")).hint(hint)
        })?;
        output.step(&format!("Building {file}"));
        let mut arguments = settings.arguments.clone();
        arguments.entry(SOURCE_VERSION.to_owned()).or_insert_with(|| self.revision.commit.clone());
        let architecture = Platform::host().architecture;
        let options = plan::Options { file, target: settings.target.clone(), arguments, architecture };
        let freshness = if self.options.is_empty() { Freshness::Cached } else { Freshness::Latest };
        self.enter("Base images");
        let mut images = BTreeMap::new();
        let plan = plan::plan(&text, &options, &mut |name| {
            let invalid = |error| {
                Fault::DockerfileInvalid.error(format!("{name:?} is not the name of a stage or an image: {error}"))
            };
            let artifact = pull::image(context, output, &Reference::parse(name).map_err(invalid)?, freshness)?;
            let config = artifact.image.clone().ok_or_else(|| ApiError::not_found("image", name))?;
            images.insert(name.to_owned(), artifact);
            Ok(config)
        })?;
        Ok((plan, images))
    }

    fn publish_image(&self, root: Root, mut config: Image, settings: &Settings) -> Result<Artifact, ApiError> {
        let app = &self.context.app;
        let file = &settings.dockerfile;
        if root.layers.is_empty() {
            return Err(Fault::DockerfileInvalid.error(format!("the image of {file} has no files")));
        }
        let unresolved = || Fault::StepFailed.error(format!("the user {:?} of {file} cannot be resolved", config.user));
        let account = root.account.ok_or_else(unresolved)?;
        config.has_default_home = !config.env.contains_key("HOME");
        config.env.entry("HOME".to_owned()).or_insert(account.home);
        let mut image = Image {
            name: format!("localhost/{}:{:.12}", app.name, self.revision.commit),
            origin: ImageOrigin::File,
            scope: ImageScope::Apps,
            uid: account.uid,
            gid: account.gid,
            groups: account.groups,
            index_digest: None,
            account_layers: None,
            ..config
        };
        image.digest = image::digest_of(&serde_json::to_vec(&(&image, &root.layers)).expect("an image is plain JSON"));
        self.output.step(&format!("Built an image of {} in {} layers", format_size(root.bytes), root.layers.len()));
        let new = NewArtifact {
            id: os::entropy::uuid(),
            kind: ArtifactKind::Image,
            layers: root.layers,
            size: root.bytes,
            meta: [(META_DOCKERFILE.to_owned(), file.clone())].into(),
            image: Some(image),
            app: app.id.to_string(),
        };
        Ok(self.context.builder.controller.call(&endpoints::ARTIFACT_CREATE, &[], &new)?)
    }
}

/// Warnings for arguments that the Dockerfile does not declare, and for config variables that it may be meant to get.
fn argument_warnings<'a>(plan: &'a Plan, settings: &'a Settings, env: &'a Map) -> impl Iterator<Item = String> + 'a {
    let is_proxy = |name: &str| PROXY_ARGUMENTS.contains(&name.to_ascii_uppercase().as_str());
    let unused = settings.arguments.keys().filter(move |name| !plan.declared.contains(*name) && !is_proxy(name));
    let unused = unused.map(|name| format!("the build argument {name} is not used: no ARG declares it"));
    let withheld = plan.unset.iter().filter(|name| env.contains_key(*name)).map(|name| {
        format!("ARG {name} has no value: a build gets no config variables. Set {BUILD_ARG_PREFIX}{name}, or mount it as a secret")
    });
    unused.chain(withheld)
}
