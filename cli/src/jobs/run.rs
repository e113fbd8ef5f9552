//! `run`: a one-off job, attached to this terminal.

use std::io::{IsTerminal, Read, Write};
use std::net::Shutdown;
use std::process::ExitCode;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use api::controller::{self as endpoints, NewJob};
use clap::Args;
use image::Reference;
use os::stream::LocalStream;
use rpc::Client;
use rpc::attach::{Frame, PROTOCOL, Stream, read_frame, write_bytes, write_frame};
use stdx::IntoTree as _;
use types::app::Release;
use types::job::Resources;
use types::process::quoted;
use types::{ApiError, Fault, ProcessType};

use crate::apps::compose::members;
use crate::data::volume;
use crate::jobs::limit;
use crate::releases::images;
use crate::support::context::Context;
use crate::support::term;
use crate::support::terminal::{self, Event};

pub mod end;

#[derive(Debug, Args)]
#[command(trailing_var_arg = true)]
pub(crate) struct Run {
    /// Run in the background, and print the job's id
    #[arg(short, long, alias = "detach")]
    detached: bool,
    /// Release to run, by id or as v3; default: the current one
    #[arg(short, long)]
    release: Option<String>,
    /// Run this image instead of a release, without the app's variables; it is pulled if needed
    #[arg(long, value_name = "NAME", conflicts_with = "release")]
    image: Option<Reference>,
    /// Memory and CPU: 512M and half a core, 1G and one, 2G and two, or 8G and four
    #[arg(long, value_name = "SIZE", value_parser = limit::sizes())]
    size: Option<String>,
    /// Set a limit: memory=2G cpu=1.5 processes=200 files=4096 disk=2G
    #[arg(short, long = "limit", value_name = "NAME=VALUE")]
    limits: Vec<String>,
    /// Mount a volume of the app
    #[arg(short, long = "volume", value_name = "NAME:PATH")]
    volumes: Vec<String>,
    /// Set an extra variable
    #[arg(short, long = "env", value_name = "NAME=VALUE")]
    env: Vec<String>,
    /// Use the variables, limits and files of this process type
    #[arg(short = 't', long = "type", value_name = "TYPE", conflicts_with = "image")]
    process_type: Option<ProcessType>,
    /// Also write the output to the app's log
    #[arg(long)]
    enable_log: bool,
    /// Do not allocate a terminal
    #[arg(long)]
    no_tty: bool,
    /// The command and its arguments; default for an image: its own command
    #[arg(required_unless_present = "image", allow_hyphen_values = true)]
    command: Vec<String>,
}

/// The note about an app's volumes, which a one-off job does not get unless it asks.
fn unmounted(release: &Release) -> Option<String> {
    let volumes = release.processes.values().flat_map(|spec| &spec.volumes);
    let flags =
        volumes.filter_map(|volume| Some(quoted(&["-v", &format!("{}:{}", volume.name.as_ref()?, volume.path)])));
    let flags = Vec::from_iter(flags.into_set()).join(" ");
    (!flags.is_empty()).then(|| {
        format!("the app's volumes are not mounted, and what this job writes is discarded; to mount them: {flags}")
    })
}

pub(crate) fn run(context: &Context, args: &Run) -> Result<ExitCode> {
    let controller = context.controller()?;
    let app = context.app(&controller)?;
    let artifacts = match &args.image {
        Some(name) => vec![image_artifact(context, &controller, name)?],
        None => {
            members::need_service(&controller, &app)?;
            let release = context.deployed(&controller, &app)?;
            if let Some(note) = unmounted(&release).filter(|_| args.volumes.is_empty()) {
                term::note(&note);
            }
            Vec::new()
        }
    };
    let tty = !args.detached && !args.no_tty && has_terminal();
    let (columns, rows) = size();
    let mut request = NewJob {
        // Ours, so that the job can be asked for before there is an answer, and after its end.
        id: os::entropy::uuid(),
        release: args.release.clone().unwrap_or_default(),
        artifacts,
        args: args.command.clone(),
        env: args.env.iter().map(|pair| variable(pair)).collect::<Result<_, _>>()?,
        process_type: args.process_type.as_ref().map(ToString::to_string).unwrap_or_default(),
        volumes: args.volumes.iter().map(|typed| volume::mount(&app.id, typed)).collect::<Result<_>>()?,
        tty,
        tty_columns: columns,
        tty_lines: rows,
        disable_log: args.enable_log.then_some(false),
        ..NewJob::default()
    };
    let size = args.size.iter().map(|size| format!("size={size}"));
    let limits: Vec<String> = size.chain(args.limits.iter().cloned()).collect();
    if !limits.is_empty() {
        let mut resources = Resources::default();
        limits.iter().try_for_each(|pair| limit::apply(&mut resources, pair))?;
        request.resources = Some(resources);
    }
    if tty && let Ok(kind) = std::env::var("TERM") {
        request.env.insert("TERM".to_owned(), kind);
    }
    if args.detached {
        let job = controller.call(&endpoints::JOB_RUN, &[app.id.as_str()], &request)?;
        term::out(job.id.short());
        term::note(&format!("next: slipway log --app {} --job {}", app.name, job.id.short()));
        return Ok(ExitCode::SUCCESS);
    }
    attached(&controller, &app, &request, Input::Forwarded)
}

/// Run a job attached to this terminal.
pub(crate) fn attached(controller: &Client, app: &types::app::App, request: &NewJob, input: Input) -> Result<ExitCode> {
    // Placing the job, fetching its layers and starting it all happen before the answer.
    let patient = controller.clone().timeout(Some(Duration::from_secs(600)));
    let open = || patient.upgrade(&endpoints::JOB_ATTACH, &[app.id.as_str()], &[], PROTOCOL, request);
    let (stream, early) = end::telling_why(controller, app, &request.id, open)?;
    let status = stay_with(stream, early, request.tty, input)
        .map_err(|error| end::instead(controller, app, &request.id, error))?;
    end::explain(controller, app, &request.id, status);
    Ok(code(status))
}

fn variable(pair: &str) -> Result<(String, String), ApiError> {
    let (name, value) = crate::support::context::pair(pair)?;
    Ok((name.to_owned(), value.to_owned()))
}

/// This command's exit code for a program's status.
pub fn code(status: u32) -> ExitCode {
    ExitCode::from(u8::try_from(status & 0xff).unwrap_or(1))
}

pub fn has_terminal() -> bool {
    std::io::stdin().is_terminal() && std::io::stdout().is_terminal()
}

/// Columns and rows of this terminal.
pub(crate) fn size() -> (u16, u16) {
    terminal_size::terminal_size().map_or((80, 24), |(width, height)| (width.0, height.0))
}

/// Stay attached to a program until it ends. Returns its status.
pub fn stay(stream: LocalStream, early: Vec<u8>, tty: bool) -> Result<u32> {
    stay_with(stream, early, tty, Input::Forwarded)
}

/// The standard input of a program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Input {
    /// This command's.
    Forwarded,
    /// None. This command leaves its own unread, for the script that has started it.
    Closed,
}

pub(crate) fn stay_with(stream: LocalStream, early: Vec<u8>, tty: bool, input: Input) -> Result<u32> {
    let raw = if tty { Some(terminal::Mode::raw().context("set the terminal to raw mode")?) } else { None };
    let status = attach(stream, early, tty, input);
    drop(raw);
    status
}

/// An image that the cluster has is not pulled again.
pub(crate) fn image_artifact(context: &Context, controller: &Client, name: &Reference) -> Result<String> {
    let artifact = images::cached(context, controller, name).inspect_err(|error| {
        if error.downcast_ref::<ApiError>().is_none_or(|error| error.fault() != Fault::ImageNotFound) {
            term::note(&format!("`slipway image pull {name}` takes options for its registry; then run this again"));
        }
    })?;
    Ok(artifact.id.to_string())
}

/// Copy both ways until the job has ended; gives its exit status.
fn attach(stream: LocalStream, early: Vec<u8>, tty: bool, input: Input) -> Result<u32> {
    let sender = Arc::new(Mutex::new(stream.try_clone().context("share the connection")?));
    match input {
        Input::Forwarded => send_input(Arc::clone(&sender))?,
        // The job may have ended already, and its frames say how.
        Input::Closed => {
            drop(write_bytes(&mut *sender.lock().unwrap_or_else(PoisonError::into_inner), Stream::Stdin, &[]))
        }
    }
    send_signals(sender, stream.try_clone().context("share the connection")?, tty)?;
    let mut input = std::io::Cursor::new(early).chain(stream);
    loop {
        match read_frame(&mut input).map_err(|error| Fault::Unavailable.error(format!("read from the job: {error}")))? {
            Some(Frame::Bytes(Stream::Stdout, bytes)) => term::out_bytes(&bytes),
            Some(Frame::Bytes(Stream::Stderr | Stream::Init, bytes)) => {
                // Standard error of the job is standard error here.
                let _ = std::io::stderr().lock().write_all(&bytes);
            }
            Some(Frame::Exit(status)) => return Ok(status),
            Some(Frame::Error(why)) => {
                let fault = Fault::stamped(&why).unwrap_or(Fault::Crashed);
                bail!(fault.error(format!("the job did not run: {why}")))
            }
            Some(_) => {}
            None => bail!(
                Fault::Unavailable
                    .error("the connection to the job ended before the job did")
                    .hint("`slipway ps -A` shows its state")
            ),
        }
    }
}

fn send(sender: &Mutex<LocalStream>, frame: &Frame) -> std::io::Result<()> {
    write_frame(&mut *sender.lock().unwrap_or_else(PoisonError::into_inner), frame)
}

fn send_input(sender: Arc<Mutex<LocalStream>>) -> Result<()> {
    os::thread::spawn("run-stdin", move || {
        let mut buffer = [0; 16 * 1024];
        loop {
            // A broken input ends the job's input too.
            let got = std::io::stdin().lock().read(&mut buffer).unwrap_or(0);
            let sent = {
                let mut out = sender.lock().unwrap_or_else(PoisonError::into_inner);
                write_bytes(&mut *out, Stream::Stdin, &buffer[..got])
            };
            if got == 0 || sent.is_err() {
                return;
            }
        }
    })?;
    Ok(())
}

/// In a terminal, keys arrive as input and only resizes are sent; otherwise signals are forwarded. A second signal, or one
/// while the job's input is blocked, disconnects, which stops the job.
fn send_signals(sender: Arc<Mutex<LocalStream>>, line: LocalStream, tty: bool) -> Result<()> {
    let events = terminal::events(tty)?;
    os::thread::spawn("run-signals", move || {
        let mut is_first = true;
        for event in events {
            let sent = match event {
                Event::Resize => {
                    let Some((width, height)) = terminal_size::terminal_size() else { continue };
                    send(&sender, &Frame::Resize { rows: height.0, columns: width.0 })
                }
                Event::Signal(number) => match sender.try_lock() {
                    Ok(mut out) if std::mem::take(&mut is_first) => write_frame(&mut *out, &Frame::Signal(number)),
                    _ => line.shutdown(Shutdown::Both),
                },
            };
            if sent.is_err() {
                return;
            }
        }
    })?;
    Ok(())
}
