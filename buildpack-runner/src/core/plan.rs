//! The plan of a build: buildpacks, versions, layers and start command, all decided before any of the app's code runs.

use std::collections::BTreeMap;

use sha2::{Digest as _, Sha256};
use types::app::Map;
use types::manifest::Manifest;
use types::stack::{Deployed, Language, Layer, LayerName, Packages, Runtime, version_settings};

use super::dependencies::{self, Requirement};
use super::pack::{self, Pack};
use super::project::{PlanError, Project, string};
use super::python_pins::{self, Published};
use super::start::{self, Start, Web};
use super::version_files::{self, Ask, Asks};
use super::versions::{self, Choice};
use super::{lock_age, packages};

mod assets;
mod frameworks;
mod system;
#[cfg(test)]
mod tests;
mod tools;

pub use assets::Assets;
pub use types::stack::{BUILD_COMMAND, START_COMMAND};

/// The inputs of a plan besides the app's files.
#[derive(Clone, Copy, Debug)]
pub struct Context<'a> {
    /// Its `app.json`.
    pub manifest: &'a Manifest,
    /// The process types of its Procfile.
    pub declared: &'a BTreeMap<String, String>,
    /// Its current release.
    pub deployed: &'a Deployed,
    /// Values pinned by earlier builds.
    pub pins: &'a Map,
    /// Whether `NODE_MIRROR` points to a mirror of the official Node.js releases.
    pub has_node_mirror: bool,
    /// The buildpacks of an earlier plan of this build, and how many of them have run.
    pub progress: Option<(&'a [String], usize)>,
    /// The layers of this job.
    pub layers: &'a [Layer],
    /// The optional layers that could not be created.
    pub unavailable: &'a [Layer],
    /// The package index's records of [`Plan::python_requirements`], if they have been fetched.
    pub published: &'a [Published],
}

/// The decisions for one build.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The buildpacks, in order.
    pub buildpacks: Vec<String>,
    /// Whether a third-party buildpack runs before a first-party one. It may move or write any file, so the build is planned again
    /// afterwards.
    pub is_provisional: bool,
    /// The versions of its languages.
    pub choices: Vec<Choice>,
    /// Layers of the build job's root, lowest first.
    pub layers_build: Vec<Layer>,
    /// Layers below the slug, lowest first.
    pub layers_run: Vec<Layer>,
    /// The layers that the build can do without, because the app did not request them.
    pub optional: Vec<Layer>,
    /// Present if Node.js was added to the app's language, for its assets.
    pub assets: Option<Assets>,
    /// The dependencies of a Python app.
    pub python_requirements: Vec<Requirement>,
    /// Whether those dependencies decide the version of Python.
    pub is_python_open: bool,
    /// Versions to suggest if the build fails, each with the reason.
    pub alternatives: Vec<(Runtime, String)>,
    /// The default start command for `web`.
    pub start: Option<Start>,
    /// Whether the default of the last buildpack's `bin/release` is left out, because the app has only workers.
    pub is_without_web: bool,
    /// Decisions for the first-party buildpacks, which get them as variables `PLAN_NAME`.
    pub variables: BTreeMap<&'static str, String>,
    /// Values to pin for later builds.
    pub pins: Map,
    /// The file or setting that names each Debian package.
    pub package_sources: Vec<String>,
    /// Remarks for the build output.
    pub notes: Vec<String>,
    /// Warnings for the build output.
    pub warnings: Vec<String>,
}

/// Plan a build.
///
/// # Errors
/// If the app cannot be built or started, as far as its files show that.
pub fn plan(project: &Project<'_>, context: &Context<'_>) -> Result<Plan, PlanError> {
    let buildpacks =
        context.progress.map_or_else(|| pack::choose(project, context.manifest), |(names, _)| Ok(names.to_vec()))?;
    let mut plan = Plan { buildpacks, ..Plan::default() };
    if context.progress.is_none() && pack::named(project, context.manifest)?.is_empty() {
        plan.note_other_languages(project);
        match plan.add_assets(project, context).map(|both| complete(both, project, context)) {
            Some(Ok(both)) => return Ok(both),
            Some(Err(error)) if assets::were_built(context) => return Err(error),
            Some(Err(error)) => plan.warnings.push(format!("package.json is not used: {error}")),
            None => {}
        }
    }
    complete(plan, project, context)
}

/// Make the decisions that follow from the buildpacks.
fn complete(mut plan: Plan, project: &Project<'_>, context: &Context<'_>) -> Result<Plan, PlanError> {
    let is_apt = |name: &String| name.contains("heroku-buildpack-apt") || name == "heroku-community/apt";
    let is_aptfile_left = plan.leaves_aptfile(project, context);
    let has_apt_buildpack = plan.buildpacks.iter().any(is_apt)
        && (is_aptfile_left || context.progress.is_some() || packages::needs_apt_buildpack(project));
    if !has_apt_buildpack && !plan.buildpacks.iter().all(is_apt) {
        plan.buildpacks.retain(|name| !is_apt(name));
    }
    let coming = plan.buildpacks.iter().skip(context.progress.map_or(0, |(_, done)| done));
    plan.is_provisional = coming.skip_while(|name| Pack::parse(name).is_some()).any(|name| Pack::parse(name).is_some());
    let named: Vec<Pack> = plan.buildpacks.iter().filter_map(|name| Pack::parse(name)).collect();
    let has_foreign = named.len() < plan.buildpacks.len();
    // A buildpack that is not ours may need any language that the app is written in.
    let is_needed =
        |pack: &Pack| named.contains(pack) || (has_foreign && *pack != Pack::Static && pack.matches(project));
    let packs: Vec<Pack> = Pack::ALL.into_iter().filter(is_needed).collect();
    if !plan.is_provisional {
        plan.choose_start(project, context)?;
    }
    for language in packs.iter().filter_map(|pack| pack.language()) {
        plan.choose_version(project, context, language, &named)?;
    }
    if named.contains(&Pack::Python) {
        plan.choose_python_tools(project, context)?;
    }
    if named.contains(&Pack::Nodejs) {
        plan.choose_node_tools(project, context, &named)?;
    }
    if named.contains(&Pack::Deno) {
        plan.set("DENO_ENTRY", start::deno_entry(project).unwrap_or_default());
        plan.set_if("DENO_BUILD", start::deno_settings(project).pointer("/tasks/build").is_some());
    }
    if named.contains(&Pack::Php) {
        let asked = string(&project.json("composer.json")?, "/require/php").unwrap_or_default().to_owned();
        let is_tolerated = plan.tolerates(context, "php", &asked);
        plan.set_if("PHP_TOLERATED", is_tolerated);
        plan.set_if("PHP_NEW_APP", context.deployed.has_web.is_none());
    }
    plan.configure_frameworks(project, context, &named);
    plan.note_unused_procfile(project, context);
    let mut wanted =
        if packs.contains(&Pack::Php) { packages::php_extensions(project)? } else { Packages::on(LayerName::Run) };
    if !has_apt_buildpack && !is_aptfile_left {
        packages::add_aptfile(project, &mut wanted)?;
    }
    packages::add_settings(project, &mut wanted)?;
    plan.package_sources = packages::sources(project);
    let (of_build, of_jobs) = plan.add_implied_packages(project, context, &packs, wanted);
    // The apt buildpack omits packages that the build already has from the slug.
    let of_jobs = if has_apt_buildpack { of_build.clone() } else { of_jobs };
    let needs_tools = has_foreign || (packs.contains(&Pack::Php) && frameworks::composer_needs_tools(project));
    plan.choose_layers(&packs, needs_tools, has_apt_buildpack, [of_build, of_jobs]);
    Ok(plan)
}

impl Plan {
    fn set(&mut self, name: &'static str, value: impl Into<String>) {
        self.variables.insert(name, value.into());
    }

    fn set_if(&mut self, name: &'static str, is_set: bool) {
        self.set(name, if is_set { "yes" } else { "" });
    }

    /// Whether the app was deployed while this setting had no effect, and `asked` is unchanged since. Records that for
    /// the next build.
    fn tolerates(&mut self, context: &Context<'_>, wish: &str, asked: &str) -> bool {
        let (key, asked) = (format!("tolerated:{wish}"), data_encoding::HEXLOWER.encode(&Sha256::digest(asked)));
        let was_ignored = match wish.ends_with("VERSION") {
            true => context.deployed.ignored_settings.iter().any(|name| name == wish),
            false => context.deployed.ignored_versions,
        };
        let is_tolerated = was_ignored || context.pins.get(&key) == Some(&asked);
        self.pins.extend(is_tolerated.then_some((key, asked)));
        is_tolerated
    }

    /// Whether the `Aptfile` is one that cannot be installed, and that the app was deployed with. It is then treated as it was.
    fn leaves_aptfile(&mut self, project: &Project<'_>, context: &Context<'_>) -> bool {
        let is_valid = packages::add_aptfile(project, &mut Packages::on(LayerName::Run)).is_ok();
        let may_install = context.deployed.ignored_versions && is_valid && !context.deployed.lacks_package;
        let is_left =
            project.has("Aptfile") && !may_install && self.tolerates(context, "Aptfile", &project.source("Aptfile"));
        let warning = "the Aptfile cannot be installed from Debian 13; the app was previously deployed with it, so only the app's buildpacks process it until it changes";
        self.warnings.extend(is_left.then(|| warning.to_owned()));
        is_left
    }

    /// The static site that the build writes, if `web` serves one.
    #[must_use]
    pub fn site(&self) -> Option<start::Site> {
        match self.start.as_ref()?.web {
            Web::Site(site) => Some(site),
            _ => None,
        }
    }

    /// The runtimes of the build.
    pub fn runtimes(&self) -> impl Iterator<Item = Runtime> {
        self.choices.iter().map(|choice| choice.runtime)
    }

    /// The layers of the build with compilers.
    #[must_use]
    pub fn with_compilers(&self) -> Vec<Layer> {
        let mut layers: Vec<Layer> =
            self.layers_build.iter().filter(|layer| **layer != LayerName::Build).cloned().collect();
        layers.insert(1, LayerName::Build.into());
        layers
    }

    /// Whether the plan can run on these layers. Extra compilers that an earlier build needed are harmless.
    #[must_use]
    pub fn fits(&self, layers: &[Layer]) -> bool {
        // The next plan has the last word on versions and packages.
        let is_near = |wanted: &Layer| {
            layers.iter().any(|layer| match (layer, wanted) {
                (Layer::Runtime(one), Layer::Runtime(other)) => one.language == other.language,
                (Layer::Packages(_), Layer::Packages(_)) => true,
                _ => layer == wanted,
            })
        };
        layers == self.layers_build
            || layers == self.with_compilers()
            || (self.is_provisional && self.layers_build.iter().all(is_near))
    }

    fn choose_start(&mut self, project: &Project<'_>, context: &Context<'_>) -> Result<(), PlanError> {
        if context.declared.contains_key("web") {
            return Ok(());
        }
        let mut packs: Vec<Option<Pack>> = self.buildpacks.iter().map(|name| Pack::parse(name)).collect();
        if packs == [Some(Pack::Php), Some(Pack::Nodejs)] && (project.has("artisan") || self.assets.is_some()) {
            packs.pop();
        }
        // Only a foreign buildpack itself knows its default, and a missing file is for `bin/detect` to report.
        let Some(pack) = packs.pop().flatten().filter(|pack| pack.matches(project)) else { return Ok(()) };
        self.start = start::detect(project, pack)?;
        let workers: Vec<&String> =
            context.declared.iter().filter(|(name, _)| *name != "release").map(|(_, line)| line).collect();
        if project.setting(START_COMMAND).is_some() {
            self.start.take_if(|start| matches!(start.web, Web::Site(_)));
            return Ok(());
        }
        let is_worker = |start: &mut Start| {
            let runs = |text: &str| workers.iter().any(|line| line.contains(text) || text.contains(line.as_str()));
            let is_same = matches!(&start.web, Web::Command(command) if runs(command));
            let is_script = start.guess.as_ref().is_some_and(|from| pack == Pack::Python || is_same || runs(from));
            let is_tooling = matches!(start.web, Web::Site(_)) && !project.names().any(|name| name.ends_with(".html"));
            is_script || is_tooling || (start.web == Web::Built && matches!(pack, Pack::Go | Pack::Rust | Pack::Java))
        };
        let has_none = context.deployed.has_web == Some(false) || types::stack::may_lack_web(project.env);
        if !workers.is_empty() && (has_none || context.deployed.has_web.is_none()) {
            self.is_without_web = self.start.take_if(|start| has_none || is_worker(start)).is_some();
        }
        // A commit that turns the script of `web` into a worker's has no other.
        let is_moved =
            |file: &String| pack == Pack::Python && workers.iter().any(|line| line.ends_with(&format!(" {file}")));
        self.start.take_if(|start| !context.deployed.ignored_versions && start.guess.as_ref().is_some_and(is_moved));
        let is_release_only = !context.declared.is_empty() && types::stack::may_lack_web(project.env);
        if self.start.is_none() && workers.is_empty() && !is_release_only {
            let looked_for = match pack {
                Pack::Python => "Django, Flask, FastAPI, Streamlit, app.py or main.py",
                Pack::Nodejs => "a start or build script, a known framework, server.js or index.js",
                Pack::Ruby => "Rails, config.ru or Sinatra",
                _ => "a start task or main.ts",
            };
            return Err(PlanError::NoStart(format!(
                "the app has no start command: none is set in a Procfile, and none of these was found: {looked_for}"
            )));
        }
        if self.site().is_some() {
            self.buildpacks.push(Pack::Static.as_str().to_owned());
        }
        Ok(())
    }

    /// The version in a config variable. An app may have such a variable for another purpose, so an unusable one is no error.
    fn version_setting(&mut self, project: &Project<'_>, context: &Context<'_>, language: Language) -> Option<Ask> {
        let (name, text) = version_settings(language).iter().find_map(|name| Some((*name, project.setting(name)?)))?;
        if self.tolerates(context, name, text) {
            self.warnings.push(format!(
                "{name} is ignored until its value changes, because the app was deployed while it had no effect"
            ));
            return None;
        }
        let asks = Asks { pin: Some(Ask { source: name.to_owned(), text: text.to_owned() }), ..Asks::default() };
        if versions::choose(language, &asks, context.deployed).is_err() {
            self.warnings.push(format!("{name} is ignored, because it is not a version of {}", language.title()));
            return None;
        }
        asks.pin
    }

    /// The versions that the app's files and variables request, and the one that suits its dependencies.
    fn asks(&mut self, project: &Project<'_>, context: &Context<'_>, language: Language) -> Result<Asks, PlanError> {
        let mut asks = version_files::read(project, language)?;
        asks.pin = self.version_setting(project, context, language).or(asks.pin);
        let suited = match language {
            Language::Python => {
                let is_deployed = context.deployed.runtimes.iter().any(|runtime| runtime.language == language);
                self.python_requirements = dependencies::python(project);
                self.is_python_open = asks.pin.is_none() && !is_deployed;
                python_pins::suited(&self.python_requirements, context.published)
            }
            Language::Nodejs => lock_age::nodejs(project),
            Language::Ruby => lock_age::ruby(project),
            _ => None,
        };
        let is_lacking =
            context.unavailable.iter().any(|layer| matches!(layer, Layer::Runtime(one) if one.language == language));
        asks.suited = suited.filter(|_| !is_lacking);
        Ok(asks)
    }

    fn choose_version(
        &mut self,
        project: &Project<'_>,
        context: &Context<'_>,
        language: Language,
        named: &[Pack],
    ) -> Result<(), PlanError> {
        let asks = self.asks(project, context, language)?;
        let deployed = context.deployed;
        let mut chosen = versions::choose(language, &asks, context.deployed);
        let unasked = || versions::choose(language, &Asks::default(), context.deployed);
        let asked = [&asks.pin, &asks.constraint]
            .into_iter()
            .flatten()
            .map(|ask| ask.text.as_str())
            .collect::<Vec<_>>()
            .join(" ");
        let is_ours = language == Language::Bun || named.iter().any(|pack| pack.language() == Some(language));
        match (language, &chosen) {
            // A foreign buildpack reads the app's files itself, and may have versions that we lack.
            _ if !is_ours => chosen = unasked(),
            // The buildpacks fetch these from the mirror or the module proxy.
            (Language::Nodejs, Ok(choice)) if context.has_node_mirror && !asked.is_empty() => {
                let version = choice.runtime.version.to_string();
                let range =
                    asks.constraint.as_ref().filter(|_| asks.pin.is_none()).map_or(version, |ask| ask.text.clone());
                self.set("NODE_RANGE", range);
                chosen = unasked();
            }
            (Language::Go, Ok(choice))
                if asks.pin.is_none() && choice.runtime.series().version > versions::newest(language) =>
            {
                chosen = unasked();
            }
            // Once it is tolerated, it is not tried again.
            _ if let Some(kept) =
                versions::tolerate(language, &asks, deployed, deployed.lacks_version || !deployed.ignored_versions)
                && self.tolerates(context, language.as_str(), &asked) =>
            {
                chosen = Ok(kept);
            }
            _ => {}
        }
        let chosen = chosen?;
        let runtime = chosen.runtime;
        let is_for_assets =
            self.assets == Some(Assets::Optional) && matches!(language, Language::Nodejs | Language::Bun);
        if is_for_assets || (asks.suited.is_some() && asks.pin.is_none()) {
            self.optional.push(Layer::Runtime(runtime));
        }
        if is_ours {
            self.warnings.extend(versions::security_warning(runtime, &asks));
            let other = asks.suited.filter(|(version, _)| *version != runtime.series().version);
            self.alternatives.extend(other.map(|(version, reason)| (Runtime { language, version }, reason)));
        }
        self.choices.push(chosen);
        Ok(())
    }

    fn choose_layers(
        &mut self,
        packs: &[Pack],
        needs_tools: bool,
        has_apt_buildpack: bool,
        packages: [Option<Layer>; 2],
    ) {
        let [of_build, of_jobs] = packages;
        let has = |pack| packs.contains(&pack);
        let servers = [
            (LayerName::Static, has(Pack::Static) || has(Pack::Php) || self.site().is_some()),
            (LayerName::Php, has(Pack::Php)),
        ];
        let layers = |with_compilers: bool, runtimes: Vec<Runtime>, packages: Option<Layer>| {
            let named = [(LayerName::Run, true), (LayerName::Build, with_compilers)].into_iter().chain(servers);
            let named = named.filter(|(_, is_needed)| *is_needed).map(|(name, _)| Layer::from(name));
            named.chain(runtimes.into_iter().map(Layer::Runtime)).chain(packages).collect()
        };
        let is_discarded = self.variables.get("NODE_DISCARD").is_some_and(|value| !value.is_empty());
        let runs = |runtime: &Runtime| match runtime.language {
            Language::Go | Language::Rust => false,
            Language::Nodejs | Language::Bun => !is_discarded,
            _ => true,
        };
        // Hardly any Ruby app does without gems in C.
        self.layers_build =
            layers(needs_tools || has(Pack::Rust) || has(Pack::Ruby), self.runtimes().collect(), of_build);
        // The apt buildpack omits packages that the build already has from the slug.
        self.layers_run = layers(has_apt_buildpack, self.runtimes().filter(runs).collect(), of_jobs);
    }
}
