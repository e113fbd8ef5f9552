//! The system packages that a plan adds to those that the app lists.

use types::stack::{Layer, LayerName, Packages};

use super::{BUILD_COMMAND, Context, Plan};
use crate::core::implied;
use crate::core::pack::Pack;
use crate::core::project::Project;

/// The app's own commands and hooks that run during a build.
pub(super) fn build_commands(project: &Project<'_>) -> String {
    let hooks = ["bin/pre_compile", "bin/post_compile", "bin/go-pre-compile", "bin/go-post-compile"];
    let commands = Vec::from_iter(hooks.into_iter().chain(project.setting(BUILD_COMMAND)));
    implied::with_scripts(project, &commands.join("\n"))
}

/// The packages with these added, or unchanged if that would be too many.
fn with<'a>(packages: &Packages, names: impl IntoIterator<Item = &'a str>) -> Packages {
    let mut more = packages.clone();
    if names.into_iter().all(|name| more.add(name).is_ok()) { more } else { packages.clone() }
}

fn packages_in(layers: &[Layer]) -> Option<&Packages> {
    layers.iter().find_map(|layer| if let Layer::Packages(packages) = layer { Some(packages) } else { None })
}

impl Plan {
    /// The layers of packages for the build and for the app's jobs.
    pub(super) fn add_implied_packages(
        &mut self,
        project: &Project<'_>,
        context: &Context<'_>,
        packs: &[Pack],
        listed: Packages,
    ) -> (Option<Layer>, Option<Layer>) {
        if packages_in(context.unavailable).is_some() {
            return (listed.clone().into_layer(), listed.into_layer());
        }
        let jobs = implied::with_scripts(project, &self.commands(project, context));
        let needs = implied::needs(project, packs, (&jobs, &build_commands(project)));
        for need in &needs {
            let new = need.run.iter().chain(&need.build).copied().filter(|name| !listed.names().contains(*name));
            let new = Vec::from_iter(new).join(" ");
            self.notes.extend((!new.is_empty()).then(|| format!("For {}: {new}", need.cause)));
        }
        let of_jobs = with(&listed, needs.iter().flat_map(|need| need.run.iter().copied()));
        // A program that an earlier job lacked stays, as compilers do.
        let present = packages_in(context.layers).into_iter().flat_map(Packages::names).map(String::as_str);
        let of_build = with(&of_jobs, needs.iter().flat_map(|need| need.build.iter().copied()));
        let of_build = with(&of_build, present.filter(|name| implied::is_on_demand(name)));
        if of_build != listed {
            self.optional.extend(of_build.clone().into_layer());
        }
        (of_build.into_layer(), of_jobs.into_layer())
    }

    /// The layers on which to restart a job that has failed for lack of a program, unless the platform does not provide it.
    pub fn with_program(&mut self, program: &str, present: &[Layer], unavailable: &[Layer]) -> Option<Vec<Layer>> {
        let has_compilers = present.contains(&LayerName::Build.into());
        if implied::is_build_tool(program) {
            return (!has_compilers).then(|| self.with_compilers());
        }
        let package = implied::package_of(program).filter(|_| packages_in(unavailable).is_none())?;
        let base = if present.contains(&LayerName::Php.into()) { LayerName::Php } else { LayerName::Run };
        let before = packages_in(present).cloned().unwrap_or(Packages::on(base));
        let layer = Some(with(&before, [package])).filter(|more| *more != before)?.into_layer()?;
        self.optional.push(layer.clone());
        let others = present.iter().filter(|layer| !matches!(layer, Layer::Packages(_)));
        Some(others.cloned().chain([layer]).collect())
    }
}
