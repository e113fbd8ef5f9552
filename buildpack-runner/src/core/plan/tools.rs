//! The decisions for the Python and Node.js buildpacks.

use std::collections::BTreeMap;

use types::app::Map;
use types::stack::Language;

use super::{BUILD_COMMAND, Context, Plan, START_COMMAND, assets, system};
use crate::core::pack::{NODE_LOCKS, Pack};
use crate::core::project::{PlanError, Project, has_word, string};
use crate::core::start::{Start, Web, javascript, python};

impl Plan {
    /// All commands that the app's jobs may run.
    pub(super) fn commands(&self, project: &Project<'_>, context: &Context<'_>) -> String {
        let default = self
            .start
            .iter()
            .filter_map(|start| if let Web::Command(line) = &start.web { Some(line.as_str()) } else { None });
        let lines = context.declared.values().map(String::as_str).chain(project.setting(START_COMMAND)).chain(default);
        lines.collect::<Vec<_>>().join("\n")
    }

    pub(super) fn choose_python_tools(
        &mut self,
        project: &Project<'_>,
        context: &Context<'_>,
    ) -> Result<(), PlanError> {
        let (tool, file) = python::tool(project)?;
        self.set("PYTHON_TOOL", tool);
        self.set("PYTHON_FILE", file);
        let top = project.upwards().find(|dir| {
            dir.has("uv.lock") && (dir.dir == project.dir || dir.source("pyproject.toml").contains("tool.uv.workspace"))
        });
        self.set("PYTHON_LOCK", top.map(|top| format!("{}uv.lock", top.dir)).unwrap_or_default());
        let commands = self.commands(project, context) + project.setting(BUILD_COMMAND).unwrap_or_default();
        let tools = ["uv", "poetry", "pipenv", "pdm"].into_iter().filter(|tool| has_word(&commands, tool));
        self.set("PYTHON_KEPT_TOOLS", Vec::from_iter(tools).join(" "));
        // The server of a command that we have chosen is ours to install.
        let default = self
            .commands(&Project { env: &Map::new(), ..*project }, &Context { declared: &BTreeMap::new(), ..*context });
        self.set(
            "PYTHON_SERVER",
            ["gunicorn", "uvicorn"].into_iter().find(|server| has_word(&default, server)).unwrap_or_default(),
        );
        Ok(())
    }

    pub(super) fn choose_node_tools(
        &mut self,
        project: &Project<'_>,
        context: &Context<'_>,
        named: &[Pack],
    ) -> Result<(), PlanError> {
        let (tool, package) = (javascript::tool(project)?, project.json("package.json")?);
        let locks = NODE_LOCKS.into_iter().filter(|lock| project.has(lock) && Some(*lock) != tool.lock);
        self.warnings
            .extend(locks.map(|lock| format!("{lock} is ignored, because {} installs the packages", tool.name)));
        // The Bun that `packageManager` names is installed like any other package manager.
        let needs_bun =
            if tool.name == "bun" { tool.version.is_none() } else { javascript::is_for_bun(project, &package) };
        if needs_bun {
            self.choose_version(project, context, Language::Bun, named)?;
        }
        self.set("NODE_TOOL", tool.name);
        self.warnings.extend(tool.overruled.map(|name| {
            format!("packageManager specifies {name:.20}, but the lock file belongs to {0}; using {0}", tool.name)
        }));
        let mut version = tool.version.unwrap_or_default();
        if tool.name == "npm" && !version.is_empty() && self.tolerates(context, "npm", &version) {
            self.warnings.push(format!("package.json requires npm {version:.40}; the app was previously deployed without it, and keeps the npm bundled with Node.js until the requirement changes"));
            version.clear();
        }
        self.set("NODE_TOOL_VERSION", version);
        self.set_if("NODE_ALONE", named.iter().all(|pack| matches!(pack, Pack::Nodejs | Pack::Static)));
        self.set("NODE_LOCK", tool.lock.unwrap_or_default());
        self.set("NODE_DIR", tool.dir);
        let commands = self.commands(project, context)
            + "\n"
            + string(&package, "/scripts/start").filter(|_| self.site().is_none()).unwrap_or_default();
        let is_development =
            |name: &&str| package["devDependencies"].get(name).is_some() && package["dependencies"].get(name).is_none();
        let is_program = |name: &str| commands.split_whitespace().any(|word| word == name);
        let mut needed = package["devDependencies"]
            .as_object()
            .into_iter()
            .flatten()
            .map(|(name, _)| name.as_str())
            .filter(is_development);
        self.set_if("NODE_KEEP", self.assets.is_some() && assets::runs_nodejs(&system::build_commands(project)));
        // An app that was deployed with all packages may use one that it does not declare.
        let is_pruned = match project.setting("SLIPWAY_PRUNE") {
            Some(value) => !["0", "false", "no", "off"].contains(&&*value.to_ascii_lowercase()),
            None => *context.deployed == Default::default() || context.pins.contains_key(types::stack::PIN_PRUNED),
        };
        self.pins.extend(is_pruned.then(|| (types::stack::PIN_PRUNED.to_owned(), "yes".to_owned())));
        self.set_if("NODE_PRUNE", is_pruned);
        self.set("NODE_KEEP_FOR", needed.find(|name| is_program(name)).unwrap_or_default());
        self.set_if(
            "NODE_DISCARD",
            self.site().is_some() && context.declared.is_empty() && context.manifest.cron.is_empty(),
        );
        self.set_if(
            "NODE_DEFAULT_START",
            matches!(&self.start, Some(Start { web: Web::Command(line), .. }) if line == "npm start"),
        );
        // With another language after it, the build command runs when that is installed too.
        let is_last = named.iter().rfind(|pack| **pack != Pack::Static) == Some(&Pack::Nodejs) && self.assets.is_none();
        self.set("BUILD_COMMAND", project.setting(BUILD_COMMAND).filter(|_| is_last).unwrap_or_default());
        Ok(())
    }
}
