//! `compose`: deploys the services of Compose files. This reads the files and uploads; the controller plans and takes the steps.

mod export;
mod from_commits;
mod habits;
mod hints;
pub(crate) mod members;
mod new;
pub(crate) mod revisions;
mod secrets;
mod show;
mod stored;
mod supplier;
mod target;

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use api::controller as endpoints;
use clap::{Args, Subcommand};
use compose::client::{Deployment, Flags, Request};
use compose::{Disk, PRODUCTION, Project};
use rpc::CallError;
use stdx::IntoTree as _;
use types::ApiError;
use types::compose::{ComposeAction, ComposePlan, META_ENVIRONMENT};

use self::stored::follower;
use self::supplier::Terminal;
use crate::data::resource::operation::explain_old_controller;
use crate::releases::deployments::DeployOptions;
use crate::support::context::Context;
use crate::support::failure::{Exit, invalid};
use crate::support::input::{Consent, confirm};
use crate::support::term::{self, Format};

#[derive(Debug, Args)]
pub(crate) struct Compose {
    #[command(flatten)]
    files: Files,
    #[command(subcommand)]
    verb: Option<Verb>,
}

#[derive(Clone, Debug, Default, Args)]
struct Files {
    /// Compose file; repeat to merge several. Default: the nearest compose.yaml and its override file
    #[arg(short, long, global = true, value_name = "FILE")]
    file: Vec<PathBuf>,
    /// Project name, which starts the names of its apps. Default: `name` in the file, or its directory's name
    #[arg(short, long, global = true, value_name = "NAME")]
    project_name: Option<String>,
    /// Directory at which relative paths start. Default: that of the first file
    #[arg(long, global = true, value_name = "DIR")]
    project_directory: Option<PathBuf>,
    /// Enable the services of a profile
    #[arg(long, global = true, value_name = "NAME")]
    profile: Vec<String>,
    /// File with the variables for interpolation. Default: .env
    #[arg(long, global = true, value_name = "FILE")]
    env_file: Vec<PathBuf>,
    /// Use compose.NAME.yaml as the override file, and the project PROJECT-NAME unless NAME is production
    #[arg(long, global = true, value_name = "NAME")]
    environment: Option<String>,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Deploy each service as the app PROJECT-SERVICE, or apply the differences
    Up(Up),
    /// List the services with their state and addresses
    Ps {
        /// Accepted for scripts: stopped services are always listed
        #[arg(long, hide = true)]
        all: bool,
        #[arg(hide = true)]
        services: Vec<String>,
    },
    /// List the revisions: the states in which all services have run together
    Releases {
        /// Number of recent revisions
        #[arg(short = 'n', long, default_value_t = 20)]
        lines: usize,
    },
    /// Take all services back to an earlier revision, without a build
    Rollback {
        /// Number of the revision, as r3; default: the previous one
        revision: Option<String>,
        /// Show the changes without making them
        #[arg(long)]
        dry_run: bool,
    },
    /// Print the merged and interpolated project as JSON, and check that it can run here
    Config,
    /// Stop the services; their apps keep their domains, variables and data
    Down(Down),
    /// Give the next environment the code of all services of --environment, and apply its own files
    Promote(Promote),
    /// Write apps, or the project, as compose.yaml and .env
    Export {
        /// Apps to add to those that the project has
        apps: Vec<String>,
    },
    /// Search a catalog of ready-made apps, or write one as compose.yaml
    New(new::New),
    /// Print the JSON Schema of the keys x-slipway
    Schema,
    #[command(external_subcommand)]
    Other(Vec<String>),
}

#[derive(Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
struct Down {
    /// Move the apps to the trash, with their domains, variables, volumes and managed databases
    #[arg(short, long)]
    volumes: bool,
    /// Skip the confirmation of --volumes
    #[arg(short, long)]
    yes: bool,
    /// Show the changes without making them
    #[arg(long)]
    dry_run: bool,
    /// Accepted for scripts: the command always includes the services that the files do not define
    #[arg(long, hide = true)]
    remove_orphans: bool,
    #[arg(hide = true)]
    services: Vec<String>,
}

#[derive(Debug, Args)]
struct Promote {
    /// Environment that gets the code. Default: the next in x-slipway.environments, or production
    #[arg(long, value_name = "NAME")]
    to: Option<String>,
    #[command(flatten)]
    review: Review,
}

#[derive(Debug, Default, Args)]
struct Review {
    /// Show the changes without making them
    #[arg(long)]
    dry_run: bool,
    /// With --dry-run, exit with 5 if there are changes
    #[arg(long, requires = "dry_run")]
    exit_code: bool,
    /// Refuse unless the plan is still the one that --dry-run gave this id
    #[arg(long, value_name = "PLAN")]
    expect: Option<String>,
    #[command(flatten)]
    consent: Consent,
}

#[derive(Debug, Default, Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
struct Up {
    /// Replace a postgres, redis, mysql or mariadb service with a managed resource; later runs keep it
    #[arg(long, value_name = "SERVICE", value_delimiter = ',')]
    managed: Vec<String>,
    /// Start a managed resource empty, without the data of the service that it replaces
    #[arg(long)]
    no_copy: bool,
    /// Let existing apps become those of the services that name them
    #[arg(long)]
    adopt: bool,
    /// Move removed datastores to the trash, and with --remove-orphans also services that have data
    #[arg(long)]
    delete_data: bool,
    /// Let services move from their data to new, empty volumes and databases; the old data stays
    #[arg(long)]
    start_empty: bool,
    /// Deploy and keep services even if they answer worse than the running ones
    #[arg(long)]
    accept_worse: bool,
    /// Build the images even if their contexts are unchanged
    #[arg(long)]
    build: bool,
    /// Check whether the tags of the images have moved
    #[arg(long)]
    pull: bool,
    /// Remove the services that the files do not define; those with volumes are only stopped
    #[arg(long)]
    remove_orphans: bool,
    #[command(flatten)]
    review: Review,
    /// Accepted for scripts: services always run in the background, and the command waits until they are up
    #[arg(short, long, hide = true)]
    detach: bool,
    #[arg(long, hide = true)]
    wait: bool,
    /// Accepted for scripts: an unchanged service is never restarted
    #[arg(long, hide = true)]
    no_deps: bool,
    #[arg(long, hide = true)]
    force_recreate: bool,
    #[arg(hide = true)]
    services: Vec<String>,
}

impl Compose {
    /// Refuse the commands and arguments that only Docker Compose has.
    fn refuse_habits(&self) -> Result<(), ApiError> {
        let refusal = |verb, words| habits::refusal(self.files.load().ok().as_ref(), verb, words);
        match &self.verb {
            Some(Verb::Other(words)) => Err(refusal(&words[0], &words[1..])),
            Some(Verb::Up(flags)) if flags.force_recreate => {
                let message = "`project up` has no --force-recreate".to_owned();
                Err(ApiError { message, ..refusal("up", &flags.services) })
            }
            // Docker's `--pull` takes a policy.
            Some(Verb::Up(flags)) if flags.pull && flags.services == ["always"] => Ok(()),
            Some(Verb::Up(Up { services, .. })) if !services.is_empty() => Err(refusal("up", services)),
            Some(Verb::Down(Down { services, .. })) if !services.is_empty() => Err(refusal("down", services)),
            Some(Verb::Ps { services, .. }) if !services.is_empty() => Err(refusal("ps", services)),
            _ => Ok(()),
        }
    }
}

pub(crate) fn compose(context: &Context, args: Compose) -> Result<Exit> {
    args.refuse_habits()?;
    let files = args.files;
    match &args.verb {
        Some(
            Verb::Up(Up { review: Review { dry_run: false, .. }, .. })
            | Verb::Down(Down { dry_run: false, .. })
            | Verb::Rollback { dry_run: false, .. },
        ) => target::check(context, &files, true)?,
        Some(Verb::Up(_) | Verb::Down(_) | Verb::Rollback { .. } | Verb::Releases { .. } | Verb::Ps { .. }) | None => {
            target::check(context, &files, false)?;
        }
        _ => {}
    }
    match args.verb {
        Some(Verb::Up(flags)) => return up(context, &files, &flags, None),
        Some(Verb::Promote(flags)) => return promote(context, files, flags),
        Some(Verb::Down(flags)) => down(context, &files.name()?, &flags)?,
        Some(Verb::Releases { lines }) => revisions::list(context, &files.name()?, lines)?,
        Some(Verb::Rollback { revision, dry_run }) => {
            revisions::rollback(context, &files.name()?, revision.as_deref(), dry_run)?
        }
        Some(Verb::Config) => {
            let project = files.load()?;
            term::json(&project)?;
            request(&project, &Up::default())?;
        }
        Some(Verb::New(args)) => new::new(context, &args, files.project_name.as_deref(), files.output())?,
        Some(Verb::Schema) => term::json(&compose::schema())?,
        Some(Verb::Export { apps }) => {
            let name = files.project_name.as_ref().map(|_| files.name()).transpose()?.or(apps.first().cloned());
            let name = name.ok_or_else(|| {
                invalid("`project export` needs apps, or a project").hint("name them, or add --project-name")
            })?;
            export::export(context, &name, &apps, files.output())?;
        }
        Some(Verb::Ps { .. } | Verb::Other(_)) | None => {
            let name = files.name()?;
            let services = context.controller()?.call(&endpoints::COMPOSE, &[&name], &()).map_err(explain)?;
            show::services(context, &name, &services)?;
        }
    }
    Ok(Exit::Success)
}

fn down(context: &Context, name: &str, flags: &Down) -> Result<()> {
    let controller = context.controller()?.timeout(None);
    let id = os::entropy::uuid();
    let call = |dry_run| {
        let bit = |is_set| if is_set { "1" } else { "0" };
        let query = [("volumes", bit(flags.volumes)), ("dry_run", bit(dry_run)), ("id", &id)];
        controller.call_query(&endpoints::COMPOSE_DOWN, &[name], &query, &())
    };
    let plan = call(true).map_err(explain)?;
    if flags.dry_run {
        return show::down(context, &plan, true);
    }
    if flags.volumes && !flags.yes {
        show::plan(&plan, term::note);
        confirm(&format!("deleting the apps of {name} with their releases, routes, databases and volumes"), name)?;
    }
    show::down(context, &follower("down", &plan, &id).await_end(|| call(false))?, false)
}

/// `slipway deploy compose.yaml`
pub(crate) fn deploy(context: &Context, file: &Path, options: &DeployOptions) -> Result<()> {
    let files = Files { file: vec![file.to_owned()], ..Files::default() };
    let hint = |error: &ApiError| {
        let flag = ["--project-name", "--remove-orphans", "--file", "--no-copy", "--start-empty"]
            .into_iter()
            .find(|flag| error.advice().contains(flag))?;
        Some(format!("{}\n{flag} is a flag of `slipway project up --file {}`", error.advice(), file.display()))
    };
    let flags = Up {
        review: Review { dry_run: options.dry_run, ..Review::default() },
        accept_worse: options.accept_worse,
        ..Up::default()
    };
    up(context, &files, &flags, None).map(drop).map_err(|error| hints::rewrite(error, hint))
}

fn explain(error: CallError) -> anyhow::Error {
    explain_old_controller(error, "compose")
}

impl Files {
    fn load(&self) -> Result<Project> {
        self.load_from(&Disk)
    }

    fn load_from(&self, source: &dyn compose::Source) -> Result<Project> {
        let options = compose::Options {
            working_directory: std::env::current_dir().context("find the working directory")?,
            files: self.file.clone(),
            name: self.project_name.clone(),
            project_directory: self.project_directory.clone(),
            env_files: self.env_file.clone(),
            profiles: self.profile.clone(),
            environment: self.environment.clone(),
            is_preview: false,
        };
        compose::load(source, &options).map_err(|error| {
            let hint = error.finding().hint.as_deref().unwrap_or("correct the file, or name another with --file");
            invalid(error.to_string()).hint(hint).into()
        })
    }

    /// A project that commits deploy is read as they are. Any that was deployed as the environment production keeps that environment's files, which lack the override file.
    fn load_as_deployed(&self, context: &Context) -> Result<Project> {
        if let Some((name, source, environment)) = from_commits::find(context, self.name().ok())? {
            let environment = self.environment.clone().or(Some(environment));
            return Files { project_name: Some(name), environment, ..self.clone() }.load_from(&source);
        }
        let plain = self.load()?;
        if self.environment.is_some() || !self.file.is_empty() {
            return Ok(plain);
        }
        let production = Files { environment: Some(PRODUCTION.to_owned()), ..self.clone() }.load();
        let Some(production) = production.ok().filter(|project| project.files != plain.files) else { return Ok(plain) };
        let controller = context.controller()?;
        let services = controller.call(&endpoints::COMPOSE, &[&plain.name], &()).map_err(explain)?;
        for service in services.iter().filter(|service| service.desired > 0) {
            let app = controller.call(&endpoints::APP, &[service.app.as_str()], &())?;
            if app.meta.get(META_ENVIRONMENT).is_some_and(|environment| environment == PRODUCTION) {
                term::note(&format!(
                    "project {} is the environment production, so it gets compose.production.yaml and no override file",
                    plain.name
                ));
                return Ok(production);
            }
        }
        Ok(plain)
    }

    /// The file that a command writes.
    fn output(&self) -> &Path {
        self.file.first().map_or(Path::new("compose.yaml"), PathBuf::as_path)
    }

    /// A project that is named needs no files.
    fn name(&self) -> Result<String> {
        let Some(name) = &self.project_name else { return Ok(self.load()?.name) };
        Ok(self
            .environment
            .as_ref()
            .map_or_else(|| name.clone(), |environment| compose::environment_name(name, environment)))
    }
}

/// The request for a project, after its notes are shown.
fn request(project: &Project, flags: &Up) -> Result<Request> {
    let mut request = Request::new(&Disk, project, &Flags { build: flags.build, pull: flags.pull })?;
    for note in &request.notes {
        term::note(&format!(
            "note: {note}{}",
            note.hint.as_ref().map(|hint| format!("\n      {hint}")).unwrap_or_default()
        ));
    }
    let body = &mut request.project;
    body.managed = flags.managed.iter().cloned().into_set();
    body.remove_orphans = flags.remove_orphans;
    body.deletes_data = flags.delete_data;
    body.starts_empty = flags.start_empty;
    body.accepts_worse = flags.accept_worse;
    body.adopts = flags.adopt;
    body.copies_data = !flags.no_copy
        && (!body.managed.is_empty() || body.services.values().any(|one| one.settings.managed.is_some()));
    body.expects.clone_from(&flags.review.expect);
    Ok(request)
}

fn promote(context: &Context, mut files: Files, flags: Promote) -> Result<Exit> {
    let from = files.environment.clone().ok_or_else(|| {
        invalid("`project promote` needs the environment whose code is promoted")
            .hint("slipway project promote --environment staging")
    })?;
    let source = files.load()?;
    let order = &source.settings.environments;
    let next = order
        .iter()
        .skip_while(|name| **name != from)
        .nth(1)
        .cloned()
        .or((!order.contains(&from)).then(|| PRODUCTION.to_owned()));
    let to = flags.to.or(next).filter(|to| *to != from);
    files.environment =
        Some(to.ok_or_else(|| invalid(format!("no environment follows {from}")).hint("name one with --to"))?);
    up(context, &files, &Up { review: flags.review, ..Up::default() }, Some(source.name))
}

/// `promotes` is the project whose code the services get.
fn up(context: &Context, files: &Files, flags: &Up, promotes: Option<String>) -> Result<Exit> {
    let project = &files.load_as_deployed(context)?;
    let mut request = request(project, flags)?;
    let supplier = &Terminal { context, controller: context.controller()?, project };
    let (name, review) = (project.name.as_str(), &flags.review);
    let services = supplier.controller.call(&endpoints::COMPOSE, &[name], &()).map_err(explain)?;
    request.project.values = secrets::values(project, review.dry_run)?;
    request.project.promotes.clone_from(&promotes);
    let mut deployment = Deployment { supplier, name, project, request };
    let plan = deployment.plan(&services)?;
    let shown = deployment.shown(&plan);
    if review.dry_run {
        if let Err(error) = deployment.request.project.check_consent(plan.services.iter()) {
            show::preview(context, &ComposePlan { id: String::new(), ..shown })?;
            return Err(error.into());
        }
        show::preview(context, &shown)?;
        return Ok(if review.exit_code && show::has_changes(&shown) { Exit::Changes } else { Exit::Success });
    }
    show::plan(&shown, term::note);
    let has_revisions = revisions::are_known(&supplier.controller)?;
    let mut questions = Vec::from_iter(
        promotes.filter(|_| show::has_changes(&plan)).map(|source| (format!("promoting {source} to {name}"), name)),
    );
    for change in &plan.services {
        let service = change.service.as_str();
        // An interrupted run may have left its app, which then has nothing to replace.
        let has_run = services.iter().any(|status| status.app == change.app && status.version > 0);
        if change.managed && change.action == ComposeAction::Deploy && has_run {
            // An earlier controller does not say which, and its plan above has a note on it.
            let data = match (change.gets_copy, has_revisions) {
                (true, _) => "a copy of its",
                (false, true) => "an empty",
                (false, false) => "a managed",
            };
            questions.push((format!("replacing service {service} with {data} database"), service));
        }
        questions.extend(change.deletes.iter().map(|data| (format!("deleting {data} of service {service}"), service)));
    }
    for (action, answer) in &questions {
        review.consent.confirm(action, answer)?;
        // The answer is about this plan.
        deployment.request.project.expects = Some(plan.id.clone()).filter(|id| !id.is_empty());
    }
    let services = deployment.apply(&plan)?;
    match context.format {
        Format::Json => term::json(&serde_json::json!({ "plan": shown, "services": services }))?,
        _ => show::services(context, name, &services)?,
    }
    Ok(Exit::Success)
}
