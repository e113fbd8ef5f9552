//! Node.js as the second language of an app, and notes about the files that a build passes over.

use types::stack::{Language, Layer};

use super::{Context, Plan, START_COMMAND, system};
use crate::core::implied;
use crate::core::pack::Pack;
use crate::core::project::{Project, has_word, string};

/// The pin that records the state of the assets. An app without it was deployed when `package.json` was passed over.
const PIN: &str = "assets";
const BUILT: &str = "built";
const NOT_BUILT: &str = "not-built";

/// The consequence of a failure of the Node.js buildpack, if the app did not name it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Assets {
    /// A warning. The assets have never been built, and the app may not need them.
    Optional,
    /// The build fails, because the deployed release has the assets.
    Required,
}

/// Whether shell commands need Node.js.
pub(super) fn runs_nodejs(commands: &str) -> bool {
    implied::programs(commands).any(|program| ["node", "npm", "npx", "yarn", "pnpm"].contains(&program))
}

/// Whether the deployed release has assets from an added Node.js.
pub(super) fn were_built(context: &Context<'_>) -> bool {
    context.pins.get(PIN).is_some_and(|state| state == BUILT)
}

impl Plan {
    /// The command that names these buildpacks and one more.
    fn command_to_add(&self, pack: Pack) -> String {
        format!("slipway env set BUILDPACK_URL='{}'", self.buildpacks_with(pack).join(" "))
    }

    /// The last buildpack has the default command, so another goes first. The assets of PHP apps import from Composer's packages.
    fn buildpacks_with(&self, pack: Pack) -> Vec<String> {
        let mut all = self.buildpacks.clone();
        let is_after = pack == Pack::Nodejs && all == [Pack::Php.as_str()];
        all.insert(usize::from(is_after), pack.as_str().to_owned());
        all
    }

    /// The same plan with Node.js, if an app in one other language needs it.
    pub(super) fn add_assets(&mut self, project: &Project<'_>, context: &Context<'_>) -> Option<Plan> {
        let [only] = self.buildpacks.as_slice() else { return None };
        let is_server = |pack: &Pack| matches!(pack, Pack::Python | Pack::Ruby | Pack::Php | Pack::Go | Pack::Java);
        let pack = Pack::parse(only).filter(is_server)?;
        let package = project.json("package.json").unwrap_or_default();
        let has_script =
            ["/scripts/build", "/scripts/heroku-postbuild"].iter().any(|at| string(&package, at).is_some());
        // Django and Flask apps serve such packages as static files.
        let has_packages =
            pack == Pack::Python && package["dependencies"].as_object().is_some_and(|all| !all.is_empty());
        let is_run = || {
            let commands = implied::with_scripts(project, &self.commands(project, context));
            package.is_object() && runs_nodejs(&(commands + "\n" + &system::build_commands(project)))
        };
        // Plugins of Maven and Gradle install a Node.js of their own.
        let has_plugin = || {
            let build = ["pom.xml", "build.gradle", "build.gradle.kts"].map(|file| project.source(file)).concat();
            ["frontend-maven-plugin", "node-gradle", "quarkus-quinoa"].iter().any(|name| has_word(&build, name))
        };
        let is_needed = (has_script || has_packages || is_run()) && !has_plugin();
        let before = context.pins.get(PIN);
        let had_nodejs = context.deployed.runtimes.iter().any(|runtime| runtime.language == Language::Nodejs);
        if is_needed && before.is_none() && context.deployed.has_web.is_some() && !had_nodejs {
            let command = self.command_to_add(Pack::Nodejs);
            self.warnings.push(format!(
                "package.json is not used, because the app was deployed without it; to build it too: {command}"
            ));
            return None;
        }
        self.record_missing_assets();
        let is_runtime = |layer: &Layer| matches!(layer, Layer::Runtime(one) if matches!(one.language, Language::Nodejs | Language::Bun));
        let was_built = were_built(context);
        if !is_needed {
            return None;
        }
        if !was_built && context.unavailable.iter().any(is_runtime) {
            self.warnings.push("package.json is not used, because its version of Node.js is not available".to_owned());
            return None;
        }
        let assets = Some(if was_built { Assets::Required } else { Assets::Optional });
        let mut both = Plan { buildpacks: self.buildpacks_with(Pack::Nodejs), assets, ..self.clone() };
        both.pins.insert(PIN.to_owned(), BUILT.to_owned());
        both.notes.push(format!(
            "Node.js builds package.json too; to skip it: slipway env set BUILDPACK_URL={}",
            pack.as_str()
        ));
        Some(both)
    }

    /// Record that this build has no assets, so that they stay optional in the next.
    pub fn record_missing_assets(&mut self) {
        self.pins.insert(PIN.to_owned(), NOT_BUILT.to_owned());
    }

    /// Name the files of languages that detection has passed over.
    pub(super) fn note_other_languages(&mut self, project: &Project<'_>) {
        for pack in [Pack::Ruby, Pack::Python, Pack::Go, Pack::Java, Pack::Php, Pack::Rust] {
            let is_used = self.buildpacks.iter().any(|name| name == pack.as_str());
            let Some(file) = project.first(pack.marks()).filter(|_| !is_used) else { continue };
            self.notes.push(format!(
                "{file} is not used; to install {} too: {}",
                pack.title(),
                self.command_to_add(pack)
            ));
        }
    }

    /// Name a Procfile below the app's directory, or a part of its own, that has no effect.
    pub(super) fn note_unused_procfile(&mut self, project: &Project<'_>, context: &Context<'_>) {
        let is_elsewhere = |name: &&str| {
            name.ends_with("/Procfile")
                && name.split('/').count() <= 3
                && !name.contains("vendor/")
                && !name.contains("node_modules/")
        };
        if context.declared.is_empty() {
            let Some(name) = project.names().find(is_elsewhere).filter(|_| !project.has("Procfile")) else { return };
            let name = os::text::printable(name, 200);
            self.notes.push(format!(
                "{name} is not used: a Procfile must be in the app's directory, which SLIPWAY_APP_DIR sets"
            ));
        } else if !project.has("Procfile") {
            self.warnings.push("the Procfile is not used, because .slugignore excludes it".to_owned());
        } else if context.declared.contains_key("web") && project.setting(START_COMMAND).is_some() {
            self.notes.push(format!("The Procfile's web is not used; to use it: slipway env unset {START_COMMAND}"));
        }
    }
}
