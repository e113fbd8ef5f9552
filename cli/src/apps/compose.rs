//! `compose`: deploys the services of Compose files. This reads the files and uploads; the controller plans and takes the steps.

mod archive;
mod context;
mod habits;
mod hints;
mod images;
mod mounts;
mod request;
mod show;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use api::controller as endpoints;
use clap::{Args, Subcommand};
use compose::{Disk, Finding, Project};
use rpc::client::Body;
use rpc::{CallError, Client};
use types::ApiError;
use types::compose::{ComposeAction, ComposeEvent, ComposeFilesOrder, ComposeImageOrder, ComposePlan, ComposeStatus};

use self::request::Request;
use crate::data::resource::operation::explain_old_controller;
use crate::support::context::Context;
use crate::support::failure::invalid;
use crate::support::follow::Follower;
use crate::support::input::{Consent, confirm};
use crate::support::term::{self, Format};

#[derive(Debug, Args)]
pub(crate) struct Compose {
    #[command(flatten)]
    files: Files,
    #[command(subcommand)]
    verb: Option<Verb>,
}

#[derive(Debug, Default, Args)]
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
    /// Print the merged and interpolated project as JSON, and check that it can run here
    Config,
    /// Stop the services; their apps keep their domains, variables and data
    Down(Down),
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

#[derive(Debug, Default, Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
struct Up {
    /// Replace a postgres, redis, mysql or mariadb service with a managed resource; later runs keep it
    #[arg(long, value_name = "SERVICE", value_delimiter = ',')]
    managed: Vec<String>,
    /// Build the images even if their contexts are unchanged
    #[arg(long)]
    build: bool,
    /// Check whether the tags of the images have moved
    #[arg(long)]
    pull: bool,
    /// Remove the services that the files do not define; those with volumes are only stopped
    #[arg(long)]
    remove_orphans: bool,
    /// Show the changes without making them
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    consent: Consent,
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
                let message = "`compose up` has no --force-recreate".to_owned();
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

pub(crate) fn compose(context: &Context, args: Compose) -> Result<()> {
    args.refuse_habits()?;
    match args.verb {
        Some(Verb::Up(flags)) => up(context, &args.files, &flags),
        Some(Verb::Down(flags)) => down(context, &args.files.name()?, &flags),
        Some(Verb::Config) => {
            let project = args.files.load()?;
            term::json(&project)?;
            Request::new(&project, &Up::default()).map(drop)
        }
        Some(Verb::Ps { .. } | Verb::Other(_)) | None => {
            let name = args.files.name()?;
            let services = context.controller()?.call(&endpoints::COMPOSE, &[&name], &()).map_err(explain)?;
            show::services(context, &name, &services)
        }
    }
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
pub(crate) fn deploy(context: &Context, file: &Path, dry_run: bool) -> Result<()> {
    let files = Files { file: vec![file.to_owned()], ..Files::default() };
    let hint = |error: &ApiError| {
        let flag =
            ["--project-name", "--remove-orphans", "--file"].into_iter().find(|flag| error.advice().contains(flag))?;
        Some(format!("{}\n{flag} is a flag of `slipway compose up --file {}`", error.advice(), file.display()))
    };
    up(context, &files, &Up { dry_run, ..Up::default() }).map_err(|error| hints::rewrite(error, hint))
}

fn explain(error: CallError) -> anyhow::Error {
    explain_old_controller(error, "compose")
}

/// The error for keys that cannot be read or honoured.
fn refusal(findings: &[Finding]) -> ApiError {
    let lines = Vec::from_iter(findings.iter().map(ToString::to_string));
    let mut hints = Vec::from_iter(findings.iter().filter_map(|finding| finding.hint.as_deref()));
    hints.sort_unstable();
    hints.dedup();
    hints.push("nothing was changed; edit the file, or replace the key in an override file");
    invalid(lines.join("\n")).hint(hints.join("\n"))
}

impl Files {
    fn load(&self) -> Result<Project> {
        let options = compose::Options {
            working_directory: std::env::current_dir().context("find the working directory")?,
            files: self.file.clone(),
            name: self.project_name.clone(),
            project_directory: self.project_directory.clone(),
            env_files: self.env_file.clone(),
            profiles: self.profile.clone(),
        };
        compose::load(&Disk, &options).map_err(|error| {
            let hint = error.finding().hint.as_deref().unwrap_or("correct the file, or name another with --file");
            invalid(error.to_string()).hint(hint).into()
        })
    }

    /// A project that is named needs no files.
    fn name(&self) -> Result<String> {
        self.project_name.clone().map_or_else(|| Ok(self.load()?.name), Ok)
    }
}

fn up(context: &Context, files: &Files, flags: &Up) -> Result<()> {
    let project = files.load()?;
    let mut request = Request::new(&project, flags)?;
    let controller = context.controller()?;
    let name = project.name.as_str();
    images::find(&controller, &controller.call(&endpoints::COMPOSE, &[name], &()).map_err(explain)?, &mut request)?;
    let plan = plan(&controller, name, &mut request)?;
    images::check(&controller, &project, &plan, &request)?;
    let shown = images::with_tag_checks(&project, flags.pull, plan.clone());
    if flags.dry_run {
        return show::preview(context, &shown);
    }
    show::plan(&shown, term::note);
    for change in plan.services.iter().filter(|change| change.managed && change.action == ComposeAction::Deploy) {
        flags
            .consent
            .confirm(&format!("replacing service {} with an empty database", change.service), &change.service)?;
    }
    images::forget_movable(&project, flags.pull, &mut request);
    for change in plan.services.iter().filter(|change| !change.managed) {
        let is_needed = matches!(change.action, ComposeAction::Create | ComposeAction::Deploy);
        if let Some((digest, content)) = request.layers.get(&change.service).filter(|_| is_needed) {
            let upload = &endpoints::LAYER_CREATE;
            let headers = [("Content-Type", "application/x-tar")];
            controller.request(&upload.method, &upload.fill(&[digest.as_str()]), &headers, Body::Bytes(content))?;
        }
    }
    let mut uploaded = Vec::new();
    let services = loop {
        match follow(&controller, &plan, &request)? {
            Outcome::Done(services) => break services,
            Outcome::Files(order) if uploaded.contains(&order) => {
                let text = format!("the volume {} was filled, but the project does not find it", order.volume);
                return Err(invalid(text).hint("give the volume another name").into());
            }
            Outcome::Files(order) => {
                upload(&controller, &project, &order)?;
                uploaded.push(order);
            }
            Outcome::Images(orders) => {
                images::provide(context, &controller, (&project, &plan), flags.pull, &orders, &mut request)?
            }
        }
    };
    if context.format == Format::Json {
        return term::json(&serde_json::json!({ "plan": shown, "services": services }));
    }
    show::services(context, name, &services)
}

/// An earlier controller refuses the names of volumes and `on-failure`. It gets the request without them.
fn plan(controller: &Client, name: &str, request: &mut Request) -> Result<ComposePlan, CallError> {
    match controller.call(&endpoints::COMPOSE_PLAN, &[name], &request.project) {
        Err(CallError::Refused(error)) if error.message.contains("unknown field `restarts_on_failure`") => {
            term::note("note: this cluster's version restarts a service with `on-failure` after status 0 too");
            request.project.services.values_mut().for_each(|service| service.restarts_on_failure = false);
            plan(controller, name, request)
        }
        Err(CallError::Refused(error)) if error.message.contains("unknown field `name`") => {
            let mounts = request.project.services.values_mut().flat_map(|service| &mut service.volumes);
            mounts
                .filter(|mount| !mount.source.as_ref().is_some_and(|source| source.contains('/')))
                .for_each(|mount| mount.name = None);
            request.project.services.values_mut().for_each(|service| service.restarts_on_failure = false);
            controller.call(&endpoints::COMPOSE_PLAN, &[name], &request.project)
        }
        outcome => outcome,
    }
}

fn upload(controller: &Client, project: &Project, order: &ComposeFilesOrder) -> Result<()> {
    let path =
        mounts::first_files(project, &order.source).context("the controller asks for files that the project lacks")?;
    term::note(&format!("copying {} to the volume {} of {}", path.display(), order.volume, order.app));
    let host = order.host.as_ref().map_or("", types::HostId::as_str);
    crate::data::volume::upload::fill(controller, order.app.as_str(), &order.volume, host, &path)
}

/// The temporary errors after which a run is followed again. Each restart of a controller causes one.
const REFUSALS_MAX: u32 = 10;

enum Outcome {
    Images(BTreeMap<String, ComposeImageOrder>),
    Files(ComposeFilesOrder),
    Done(Vec<ComposeStatus>),
}

fn follow(controller: &Client, plan: &ComposePlan, request: &Request) -> Result<Outcome> {
    let (name, id) = (plan.project.as_str(), os::entropy::uuid());
    let follower = follower("up", plan, &id);
    let controller = controller.clone().timeout(None);
    let (mut seen, mut refusals) = (0_u64, 0);
    follower.await_end(|| {
        let query = [("id", id.as_str()), ("seen", &seen.to_string())];
        for event in controller.lines(&endpoints::COMPOSE_UP, &[name], &query, &request.project)? {
            match event {
                Ok(ComposeEvent::Progress { service, text }) if !text.is_empty() => {
                    seen += 1;
                    term::note(&format!("{service}: {text}"));
                }
                Ok(ComposeEvent::Images(orders)) => return Ok(Outcome::Images(orders)),
                Ok(ComposeEvent::Files(order)) => return Ok(Outcome::Files(order)),
                Ok(ComposeEvent::Done(services)) => return Ok(Outcome::Done(services)),
                // A keep-alive, or an event of a newer version.
                Ok(_) | Err(CallError::Decode { .. }) => {}
                // A controller of 103bc085 begins again with each request, and may end each run with the same temporary error.
                Err(CallError::Refused(error)) => {
                    refusals += 1;
                    return Err(CallError::Refused(ApiError {
                        retryable: error.retryable && refusals < REFUSALS_MAX,
                        ..error
                    }));
                }
                Err(error) => return Err(error),
            }
        }
        let lost = "the connection to the controller was lost before the project was deployed";
        Err(CallError::Refused(ApiError::retryable(types::Code::Unavailable, lost)))
    })
}

fn follower(verb: &str, plan: &ComposePlan, id: &str) -> Follower {
    // Each app of the project lists the operation, and the first one exists first.
    let (project, app) = (&plan.project, plan.services.first().map_or("", |change| change.app.as_str()));
    Follower::new(format!(
        "`compose {verb}` continues as operation {id:.8}; `slipway compose ps --project-name {project}` shows the apps, \
         and `slipway kill {id:.8} --app {app}` cancels it"
    ))
}
