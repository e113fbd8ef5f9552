//! Lookups of an app's jobs.

mod container;
pub(crate) mod convert;
mod pending;
pub(crate) mod tasks;
pub(crate) mod template;
pub(crate) mod view;

use api::cell::{CLAIMS, ENDED, STATUS};
use api::controller::{Job, LogMessage, LogStream};
use rpc_server::serve::Call;
use types::app::App;
use types::{ApiError, Fault, HostId, ProcessType};

use crate::records::state::Controller;

/// The first characters of a UUID that name a job.
const PREFIX_MIN: usize = 4;

pub(crate) fn of_app(controller: &Controller, app: &App, with_ended: bool) -> Result<Vec<Job>, ApiError> {
    let mut jobs = controller.view.jobs(&controller.store, &app.id)?;
    jobs.splice(0..0, pending::of_app(&controller.store, app, &jobs)?);
    if with_ended {
        let (mut rows, _) = ENDED.list(&controller.store, &[app.id.as_str()])?;
        rows.sort_by_key(|row| std::cmp::Reverse((row.value.ended_ms, row.revision)));
        let there: Vec<String> = jobs.iter().map(|job| job.uuid.clone()).collect();
        jobs.extend(rows.iter().map(|row| convert::from_ended(&row.value)).filter(|job| !there.contains(&job.uuid)));
    }
    Ok(jobs)
}

/// A log line for each process type that a volume blocks. Such jobs have no host, and so no log of their own.
pub(crate) fn volume_notices(controller: &Controller, app: &App, call: &Call) -> Result<Vec<LogMessage>, ApiError> {
    let filter = |name| call.query(name).filter(|value| !value.is_empty());
    if filter("job_id").is_some() || filter("stream_types").is_some_and(|types| !types.contains("init")) {
        return Ok(Vec::new());
    }
    let mut notices: Vec<LogMessage> = Vec::new();
    for job in of_app(controller, app, false)?.into_iter().filter(|job| job.state == "blocked") {
        let kind = job.process_type.as_str();
        let reason = job.reason.unwrap_or_default();
        let is_volume = matches!(Fault::stamped(&reason), Some(Fault::VolumeMissing | Fault::VolumeElsewhere));
        let is_wanted = filter("process_type").is_none_or(|wanted| wanted == kind);
        if is_volume && is_wanted && notices.iter().all(|notice| notice.process_type != kind) {
            notices.push(LogMessage {
                host_id: String::new(),
                job_id: String::new(),
                msg: format!("blocked: {reason}"),
                process_type: kind.to_owned(),
                source: "slipway".to_owned(),
                stream: LogStream::Init,
                cursor: None,
                timestamp: os::clock::wall().to_string(),
            });
        }
    }
    Ok(notices)
}

pub(crate) fn find(controller: &Controller, app: &App, text: &str) -> Result<Job, ApiError> {
    let jobs = of_app(controller, app, true)?;
    // People also type TYPE.UUID, as logs show it.
    let text = text.rsplit('.').next().unwrap_or(text);
    if let Some(job) = jobs.iter().find(|job| job.id.as_str() == text || job.uuid == text) {
        return Ok(job.clone());
    }
    let named: Vec<&Job> = jobs.iter().filter(|job| text.len() >= PREFIX_MIN && job.uuid.starts_with(text)).collect();
    match named.as_slice() {
        [one] => Ok((*one).clone()),
        [] => Err(ApiError::not_found("job", text).hint(format!("`slipway ps -A --app {}` lists them", app.name))),
        [_, _, ..] => Err(Fault::JobAmbiguous.error(format!("{text} names {} jobs", named.len()))),
    }
}

/// The same, but a job whose end is in the store is down. A client that has seen it exit asks for the reason at once.
pub(crate) fn find_current(controller: &Controller, app: &App, text: &str) -> Result<Job, ApiError> {
    let store = &controller.store;
    let job = find(controller, app, text)?;
    let Some(host) = &job.host_id else { return Ok(job) };
    if job.state == "down" {
        return Ok(job);
    }
    let id = [host.as_str(), job.id.as_str()];
    let has_ended = match STATUS.get(store, &id)? {
        Some(status) => status.value.state.is_down(),
        None => CLAIMS.get(store, &id)?.is_none(),
    };
    // A full store refuses the write, and the view's state is then the best there is.
    if has_ended && view::View::settle(store).is_ok() { find(controller, app, text) } else { Ok(job) }
}

/// The host of a job that something is to be done with while it runs.
pub(crate) fn place(job: &Job) -> Result<&HostId, ApiError> {
    let name = format!("{}.{}", job.process_type, job.id.short());
    let error = |fault: Fault| fault.error(format!("{name} is {}", job.state));
    match &job.host_id {
        _ if job.state == "down" => Err(error(Fault::JobDown)),
        None => Err(error(Fault::Conflict).hint(format!("`slipway why {name}` shows why it is pending"))),
        Some(host) => Ok(host),
    }
}

pub(crate) fn known_type(release: &types::app::Release, text: &str) -> Result<ProcessType, ApiError> {
    let parsed = ProcessType::parse(text).map_err(|error| ApiError::invalid("process_type", &error.to_string()))?;
    match release.processes.contains_key(&parsed) {
        true => Ok(parsed),
        false => Err(ApiError::invalid(
            "process_type",
            &format!("{text} is not a process type of release v{}", release.version),
        )),
    }
}

/// The request for a job that the platform runs once, on any host.
pub(crate) fn request(uuid: &str, spec: types::job::JobSpec) -> types::cell::OneOff {
    types::cell::OneOff {
        id: types::cell::OneOff::request_id(uuid),
        spec,
        tags: [].into(),
        wait_ms: u64::try_from(crate::limits::PLACEMENT_WAIT.as_millis()).unwrap_or(u64::MAX),
        stop: None,
        state: types::cell::OneOffState::Pending,
        created_ms: os::clock::wall().unix_millis(),
        part: None,
    }
}
