//! `env`: the config variables of an app or of one process type. A change creates and deploys a release.

use std::io::IsTerminal as _;

use anyhow::Result;
use api::controller::NewRelease;
use clap::{Args, Subcommand};
use rpc::Client;
use types::app::{App, Map, Release};
use types::dotenv::is_name;
use types::secret::HIDDEN;
use types::{ApiError, Code, Fault, ProcessType};

use crate::apps::compose::revisions;
use crate::releases::deployments::DeployOptions;
use crate::releases::release;
use crate::support::context::Context;
use crate::support::input::asked;
use crate::support::term::{self, Format};
use anyhow::Context as _;

mod import;

pub(crate) use import::read as read_file;

pub(crate) use import::Import;

#[derive(Debug, Args)]
pub(crate) struct Env {
    #[command(flatten)]
    scope: Scope,
    #[command(subcommand)]
    verb: Option<Verb>,
}

/// The scope of a variable: the app, or one process type.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct Scope {
    /// Use the variables of this process type, which override the app's
    #[arg(short = 't', long = "type", global = true, value_name = "TYPE")]
    kind: Option<ProcessType>,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// List all variables
    List,
    /// Print one variable
    Get {
        /// Variable name
        name: String,
    },
    /// Set variables: NAME=VALUE
    Set {
        /// NAME=VALUE; `NAME=-` reads the value from standard input
        #[arg(required = true)]
        pairs: Vec<String>,
        #[command(flatten)]
        options: DeployOptions,
    },
    /// Set the variables of a .env or JSON file
    Import(Import),
    /// Remove variables
    Unset {
        /// Variable names
        #[arg(required = true)]
        names: Vec<String>,
        #[command(flatten)]
        options: DeployOptions,
    },
}

impl Scope {
    /// The variables that jobs in this scope get.
    fn seen(&self, release: &Release) -> Result<Map> {
        let mut env = release.env.clone();
        if let Some(kind) = &self.kind {
            let own = release.processes.get(kind).map(|process| process.env.clone());
            let known: Vec<&str> = release.processes.keys().map(ProcessType::as_str).collect();
            let missing =
                || ApiError::not_found("process type", kind.as_str()).hint(format!("there are: {}", known.join(", ")));
            env.extend(own.ok_or_else(missing)?);
        }
        Ok(env)
    }

    /// The map that a change edits.
    pub(crate) fn of<'a>(&self, new: &'a mut NewRelease) -> Result<&'a mut Map, ApiError> {
        match &self.kind {
            Some(kind) => Ok(&mut release::process(new, kind)?.env),
            None => Ok(&mut new.env),
        }
    }

    /// ` for web`, for descriptions.
    pub(crate) fn words(&self) -> String {
        self.kind.as_ref().map(|kind| format!(" for {kind}")).unwrap_or_default()
    }
}

pub(crate) fn env(context: &Context, args: Env) -> Result<()> {
    let controller = context.controller()?;
    let app = context.app(&controller)?;
    let scope = args.scope;
    let seen = || match context.release_at(&controller, &app, &[("purpose", "show")])? {
        Some(release) => scope.seen(&release),
        None => Ok(Map::new()),
    };
    match args.verb.unwrap_or(Verb::List) {
        Verb::List => {
            let now = seen()?;
            if context.format == Format::Json {
                return term::json(&now);
            }
            now.iter().for_each(|(name, value)| term::out_value(&format!("{name}={value}")));
            Ok(())
        }
        Verb::Get { name } => match seen()?.get(&name) {
            Some(value) if value == HIDDEN => {
                let error = ApiError::new(Code::Forbidden, format!("the value of {name} is not shown"));
                Err(error
                    .hint("reading values needs the role app-deploy; if its encryption key was lost, set it again")
                    .into())
            }
            Some(value) => {
                term::out_value(value);
                Ok(())
            }
            None => Err(not_set(&name).into()),
        },
        Verb::Set { pairs, options } => {
            let pairs = pairs.iter().map(|pair| crate::support::context::pair(pair)).collect::<Result<Vec<_>, _>>()?;
            set(context, &controller, &app, &scope, &options, &values(&pairs)?)
        }
        Verb::Import(import) => import.run(context, &controller, &app, &scope),
        Verb::Unset { names, options } => {
            let what = format!("unset {}{}", names.join(", "), scope.words());
            release::change(context, &controller, &app, &options, &what, |new| unset(&scope, new, &names))?;
            let names = Vec::from_iter(names.iter().map(String::as_str));
            pass_on(context, &controller, &app, &options, &names)?;
            warn_of_overrides(context, &controller, &app, &scope, &names);
            Ok(())
        }
    }
}

fn set(
    context: &Context,
    controller: &Client,
    app: &App,
    scope: &Scope,
    options: &DeployOptions,
    given: &Map,
) -> Result<()> {
    let names: Vec<&str> = given.keys().map(String::as_str).collect();
    let what = format!("set {}{}", names.join(", "), scope.words());
    release::change(context, controller, app, options, &what, |new| {
        scope.of(new)?.extend(given.clone());
        Ok(())
    })?;
    pass_on(context, controller, app, options, &names)?;
    warn_of_overrides(context, controller, app, scope, &names);
    for name in names.iter().filter(|name| types::stack::is_build_setting(name)) {
        term::note(&format!("{name} takes effect with the next build"));
    }
    Ok(())
}

/// Warn of the process types that a change of the app's variables does not reach.
fn warn_of_overrides(context: &Context, controller: &Client, app: &App, scope: &Scope, names: &[&str]) {
    if scope.kind.is_some() {
        return;
    }
    // Only a warning depends on it.
    let Ok(Some(release)) = context.release_at(controller, app, &[("coming", "true"), ("values", "no")]) else {
        return;
    };
    for (kind, spec) in &release.processes {
        for name in names.iter().filter(|name| spec.env.contains_key(**name)) {
            term::note(&format!(
                "warning: {kind} keeps its own {name}; `slipway env unset -t {kind} {name} --app {}` removes that",
                app.name
            ));
        }
    }
}

/// Deploy the services that use the changed variables of a project, or say what else the change affects.
fn pass_on(context: &Context, controller: &Client, app: &App, options: &DeployOptions, names: &[&str]) -> Result<()> {
    let may_deploy = !options.dry_run && !options.no_wait;
    let applied = if may_deploy { revisions::apply_variables(context, controller, app, names) } else { Ok(false) };
    if !applied.context("the variables are saved, but the project's services do not have them")? {
        mind_resources(controller, app, names);
    }
    Ok(())
}

/// Warn if any of the changed variables belongs to a resource or to a project's file.
fn mind_resources(controller: &Client, app: &App, names: &[&str]) {
    // Only a warning depends on it.
    let resources = api::resources::in_use(controller, app.id.as_str()).unwrap_or_default();
    appspec::next_release::managed_warnings(names, &resources).for_each(|warning| term::note(&warning));
    let is_member = app.meta.contains_key(types::compose::META_PROJECT);
    let release =
        is_member.then(|| controller.call(&api::controller::APP_RELEASE, &[app.id.as_str()], &()).ok()).flatten();
    appspec::next_release::project_note(app, &release.map(|one| one.meta).unwrap_or_default(), names)
        .inspect(|note| term::note(note));
}

/// The variables of typed `NAME=VALUE` pairs. The value `-` is read from standard input.
pub(crate) fn values(pairs: &[(&str, &str)]) -> Result<Map> {
    if pairs.iter().filter(|(_, value)| *value == "-").count() > 1 && !std::io::stdin().is_terminal() {
        let error = Fault::Validation.error("standard input has the value of one NAME");
        return Err(error.hint("`slipway env import -` reads several from it").into());
    }
    let mut given = Map::new();
    for &(name, value) in pairs {
        let assigns = |line: &str| {
            line.split_once('=').is_some_and(|(name, rest)| is_name(name) && !rest.trim_matches('=').is_empty())
        };
        if value.ends_with('\r') || value.lines().skip(1).any(assigns) {
            term::note(&format!(
                "the value of {name} is set as given, but looks like part of a .env file: `slipway env import FILE` reads those"
            ));
        }
        given.insert(name.to_owned(), if value == "-" { asked(name)? } else { value.to_owned() });
    }
    Ok(given)
}

fn not_set(name: &str) -> ApiError {
    ApiError::not_found("variable", name).hint("`slipway env` lists them")
}

pub(crate) fn unset(scope: &Scope, new: &mut NewRelease, names: &[String]) -> Result<(), ApiError> {
    for name in names {
        scope.of(new)?.remove(name).ok_or_else(|| not_set(name))?;
        let is_left =
            new.env.contains_key(name) || new.processes.values().any(|process| process.env.contains_key(name));
        if let Some(files) = new.files.as_mut().filter(|_| !is_left) {
            files.remove(name);
        }
    }
    Ok(())
}
