//! `exec`: runs a command in a job on any host. Also finds a job by id or process type.

use std::io::{Cursor, Read};
use std::process::ExitCode;

use anyhow::Result;
use api::controller::{self as endpoints, Job};
use api::host::Exec as Wish;
use clap::Args;
use os::stream::LocalStream;
use rpc::attach::PROTOCOL;
use rpc::{Client, Endpoint, Upgrade};
use stdx::IntoTree as _;
use types::{AppId, JobId};

use crate::jobs::local::LocalApp;
use crate::jobs::run;
use crate::support::context::{Context, named};

#[derive(Debug, Args)]
#[command(trailing_var_arg = true)]
pub(crate) struct Exec {
    /// Do not allocate a terminal
    #[arg(long)]
    no_tty: bool,
    /// Job id or a prefix of it, or a process type for any of its jobs
    job: String,
    /// The program and its arguments
    #[arg(required = true, allow_hyphen_values = true)]
    command: Vec<String>,
}

/// A running job, with the client that reaches it.
#[derive(Debug)]
pub(crate) struct Running {
    client: Client,
    /// The job's app if the client is the controller's; `None` if it is that of the job's host.
    app: Option<AppId>,
    id: JobId,
}

/// A program that was started in a job.
#[derive(Debug)]
pub struct Program {
    /// The bytes that were read together with the upgrade response.
    pub early: Cursor<Vec<u8>>,
    pub stream: LocalStream,
}

pub(crate) fn exec(context: &Context, args: Exec) -> Result<ExitCode> {
    let tty = !args.no_tty && run::has_terminal();
    let program = running(context, &args.job)?.start(args.command, tty)?;
    let status = run::stay(program.stream, program.early.into_inner(), tty)?;
    run::end::decode(status);
    Ok(run::code(status))
}

impl Running {
    /// A job on this host, reached without the controller.
    pub(crate) fn local(local: &LocalApp, id: JobId) -> Running {
        Running { client: local.host.clone(), app: None, id }
    }

    /// Start a program in it.
    pub(crate) fn start(&self, args: Vec<String>, tty: bool) -> Result<Program> {
        match &self.app {
            Some(app) => start(&self.client, &endpoints::JOB_EXEC, &[app.as_str(), self.id.as_str()], args, tty),
            None => start(&self.client, &api::host::EXEC, &[self.id.as_str()], args, tty),
        }
    }
}

/// Start a program in a job, the last of `params`.
pub fn start(
    client: &Client,
    endpoint: &Endpoint<Wish, Upgrade>,
    params: &[&str],
    args: Vec<String>,
    tty: bool,
) -> Result<Program> {
    let (columns, rows) = run::size();
    let env = std::env::var("TERM").ok().filter(|_| tty).map(|kind| ("TERM".to_owned(), kind));
    let wish = Wish { args, env: env.into_iter().into_map(), tty, rows, columns };
    let opened = client.upgrade(endpoint, params, &[], PROTOCOL, &wish);
    let (stream, early) = opened.map_err(|error| named(error, "job", params.last().copied().unwrap_or_default()))?;
    Ok(Program { early: Cursor::new(early), stream })
}

impl Read for Program {
    fn read(&mut self, out: &mut [u8]) -> std::io::Result<usize> {
        match self.early.read(out)? {
            0 => self.stream.read(out),
            got => Ok(got),
        }
    }
}

/// Find a job by the id that `ps` prints, or any job of a process type.
pub(crate) fn running(context: &Context, typed: &str) -> Result<Running> {
    if let Some(local) = LocalApp::without_quorum(context)? {
        return Ok(Running::local(&local, local.find(typed)?));
    }
    let controller = context.controller()?;
    let app = context.app(&controller)?.id;
    let all = controller.call_query(&endpoints::JOBS, &[app.as_str()], &[("ended", "no")], &())?;
    let is_meant = |job: &Job| job.process_type.as_str() == typed && job.state == "up";
    let id = match all.into_iter().find(is_meant) {
        Some(job) => job.id,
        None => {
            let found = controller.call(&endpoints::JOB, &[app.as_str(), typed], &());
            found.map_err(|error| named(error, "job", typed))?.id
        }
    };
    Ok(Running { client: controller, app: Some(app), id })
}
