//! Relays terminals and streams between host and client, for one-off jobs and `exec`.

use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::time::Duration;

use api::cell::{ENDED, ONEOFFS};
use api::controller::{Job, NewJob};
use api::host::Exec;
use os::signal::Shutdown;
use rpc::attach::{Frame, PROTOCOL, read_frame, write_frame};
use rpc_server::pump::{OnEnd, pump_with};
use rpc_server::serve::{Call, Exchange};
use store_client::{Change, WatchEvent};
use types::cell::{OneOff, OneOffState};
use types::host::StopOrder;
use types::{ApiError, Code, HostId, JobId};

use crate::endpoints::jobs;
use crate::limits::PLACEMENT_WAIT;
use crate::records::cluster::hosts;
use crate::records::state::Controller;
use crate::records::{self, audit};

/// How often a waiting client is looked at.
const LOOK: Duration = Duration::from_millis(250);

/// How long a host may take to see the claim that it was given.
const CLAIM_WAIT: Duration = Duration::from_secs(10);

/// `POST /apps/:app/jobs`: run something once; with an upgrade, be its terminal.
pub(crate) fn post(controller: &Controller, call: &Call, exchange: &mut Exchange<'_>) -> Result<(), ApiError> {
    let new: NewJob = exchange.json_body()?;
    match call.header("upgrade") {
        Some(protocol) if protocol.eq_ignore_ascii_case(PROTOCOL) => attached(controller, call, &new, exchange),
        Some(protocol) => Err(ApiError::new(Code::Validation, format!("cannot upgrade to {protocol}"))),
        None => exchange.json(200, &jobs::run(controller, call, &new)?),
    }
}

/// `POST /apps/:app/jobs/:job/exec`: one more program in a job. It ends with its client.
pub(crate) fn exec(controller: &Controller, call: &Call, exchange: &mut Exchange<'_>) -> Result<(), ApiError> {
    let wish: Exec = exchange.json_body()?;
    if !call.header("upgrade").is_some_and(|protocol| protocol.eq_ignore_ascii_case(PROTOCOL)) {
        return Err(ApiError::new(Code::Validation, format!("this needs the header `Upgrade: {PROTOCOL}`")));
    }
    let app = controller.app(call.param(0))?.value;
    let job = records::jobs::find(controller, &app, call.param(1))?;
    if job.args == api::controller::PULL_JOB_ARGS {
        return Err(ApiError::new(
            Code::Forbidden,
            "no command can run in a pull job, which holds a registry's password",
        ));
    }
    if job.args == api::controller::FORGE_JOB_ARGS {
        return Err(ApiError::new(
            Code::Forbidden,
            "no command can run in a job that holds a repository's credentials",
        ));
    }
    let host = records::jobs::place(&job)?;
    let client = hosts::client(controller, host);
    let begun = client.upgrade(&api::host::EXEC, &[job.id.as_str()], &[], PROTOCOL, &wish);
    let (upstream, early) = begun.map_err(|error| hosts::told(host, error))?;
    audit::note_command(controller, call, &app.id, job.id.as_str(), &wish.args);
    let (downstream, first) = exchange.upgrade(PROTOCOL)?;
    if let Err(error) = carry(&downstream, &first, &upstream, &early) {
        log::debug!(job:% = job.id, error:% = error; "exec connection closed");
    }
    Ok(())
}

fn attached(controller: &Controller, call: &Call, new: &NewJob, exchange: &mut Exchange<'_>) -> Result<(), ApiError> {
    let request = jobs::request(controller, call, new, jobs::streams(new))?;
    let job = jobs::ask(controller, call, &request)?;
    let connected = placed(controller, &request, exchange).and_then(|(id, host)| connect(controller, &id, &host));
    let (upstream, early) = match connected {
        Ok(connected) => connected,
        Err(error) => {
            give_up(controller, &job);
            return Err(error);
        }
    };
    let (downstream, first) = match exchange.upgrade(PROTOCOL) {
        Ok(upgraded) => upgraded,
        Err(error) => {
            give_up(controller, &job);
            return Err(error);
        }
    };
    if let Err(error) = carry(&downstream, &first, &upstream, &early) {
        log::debug!(job:% = job.id, error:% = error; "attached connection ended");
    }
    // A client that went away leaves nobody to run it for; a job that has ended does not mind.
    give_up(controller, &job);
    Ok(())
}

fn give_up(controller: &Controller, job: &Job) {
    if let Err(error) = crate::changes::jobs::order_stop(&controller.store, job, StopOrder::Drain) {
        log::warn!(job:% = job.id, error:% = error; "one-off job not stopped");
    }
}

/// Wait until the job is placed on a host.
fn placed(controller: &Controller, request: &OneOff, exchange: &Exchange<'_>) -> Result<(JobId, HostId), ApiError> {
    let enough = Shutdown::new();
    let (tell, told) = sync_channel(16);
    let watch = controller.store.watch(&ONEOFFS.key(&[request.id.uuid()]), &enough);
    os::thread::spawn("placement", move || {
        for event in watch {
            if tell.send(event).is_err() {
                return;
            }
        }
    })
    .map_err(|error| ApiError::retryable(Code::Unavailable, format!("failed to start a wait thread: {error}")))?;
    let deadline = os::clock::now().after(PLACEMENT_WAIT);
    let mut blocked = None;
    let found = loop {
        match told.recv_timeout(LOOK) {
            Ok(event) => match look(controller, request, event) {
                Ok(OneOffState::Placed { job, host }) => break Ok((job, host)),
                Ok(OneOffState::Blocked { reason }) => blocked = Some(reason),
                Ok(OneOffState::Ended { reason }) => {
                    break Err(ApiError::new(Code::StartFailed, format!("the job did not start: {}", reason.told())));
                }
                Ok(OneOffState::Pending) => {}
                Err(error) => break Err(error),
            },
            Err(RecvTimeoutError::Timeout | RecvTimeoutError::Disconnected) => {}
        }
        if exchange.client_gone() {
            break Err(ApiError::new(Code::Unavailable, "the client disconnected"));
        }
        if os::clock::now() >= deadline {
            let why = blocked.map(|reason| format!(": {reason}")).unwrap_or_default();
            let text = format!("no host took the job within {} s{why}", PLACEMENT_WAIT.as_secs());
            break Err(ApiError::retryable(Code::NoCapacity, text));
        }
    };
    enough.ask();
    found
}

fn look(controller: &Controller, request: &OneOff, event: WatchEvent) -> Result<OneOffState, ApiError> {
    let record = match event {
        WatchEvent::Reset { records, .. } => records.into_iter().next(),
        WatchEvent::Changes { changes, .. } => match changes.into_iter().next_back() {
            Some(Change::Put(record)) => Some(record),
            Some(Change::Deleted { .. }) => None,
            None => return Ok(OneOffState::Pending),
        },
    };
    let Some(record) = record else { return Err(ended(controller, request)) };
    Ok(ONEOFFS.decode(&record)?.value.state)
}

/// Why a request is gone before anybody could attach.
fn ended(controller: &Controller, request: &OneOff) -> ApiError {
    let ends = ENDED.list(&controller.store, &[request.spec.app.as_str()]).map(|(rows, _)| rows).unwrap_or_default();
    let end = ends.into_iter().find(|row| row.value.job.uuid() == request.id.uuid());
    let why = end.map_or_else(|| "its request was removed".to_owned(), |row| row.value.reason.told());
    ApiError::new(Code::StartFailed, format!("the job did not start: {why}"))
}

/// Attach to the job on its host, up to where the host says that it is attached.
fn connect(controller: &Controller, job: &JobId, host: &HostId) -> Result<(UnixStream, Vec<u8>), ApiError> {
    log::debug!(job:% = job, host:% = host; "attaching");
    let client = hosts::client(controller, host);
    let mut last = ApiError::retryable(Code::Unavailable, format!("host {host} is unreachable"));
    let connected = os::clock::wait_for(CLAIM_WAIT, || {
        match client.upgrade(&api::host::ATTACH, &[job.as_str()], &[], PROTOCOL, &()) {
            Ok(connected) => Some(Ok(connected)),
            Err(error) if error.is_not_found() || error.is_retryable() => {
                last = error.into();
                None
            }
            Err(error) => Some(Err(ApiError::from(error))),
        }
    });
    connected.unwrap_or(Err(last))
}

/// Carry frames both ways until the job or the client has ended. The host's leading state is not passed on.
fn carry(downstream: &UnixStream, first: &[u8], upstream: &UnixStream, early: &[u8]) -> io::Result<()> {
    let mut from_host = early.chain(upstream);
    loop {
        match read_frame(&mut from_host)? {
            Some(Frame::Attached) => break,
            Some(Frame::Waiting) => {}
            Some(other) => {
                write_frame(&mut &*downstream, &other)?;
                break;
            }
            None => return Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }
    // The end of a stream is a frame of its own, so there is no half-close.
    let input = || (&*upstream).write_all(first).and_then(|()| rpc::attach::carry(downstream, upstream));
    let output = || io::copy(&mut from_host, &mut &*downstream).map(drop);
    pump_with(downstream, upstream, OnEnd::CloseDestination, input, output)
}
