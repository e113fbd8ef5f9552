//! Converts API objects to gRPC messages, and gRPC messages to request bodies of the HTTP API.

use std::collections::BTreeMap;

use api::controller::{Event, NewRelease, NewScale, ScaleRequest, ScaleState};
use os::clock::WallTime;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use stdx::IntoTree as _;
use types::app::{App, Deployment, DeploymentStatus, Map, Port, ProcessSpec, ProcessVolume, Release, Strategy};
use types::job::{CheckKind, HealthCheck};
use types::{ApiError, AppId, ProcessType, ReleaseId};

use super::wire;
use crate::records::flynn;
use crate::records::formations::Counts;

/// The first second of the year 10000, which RFC 3339 cannot write.
const END_OF_TIME_S: i64 = 253_402_300_800;

/// The object of an event, if the event is of one of these types.
pub(super) fn object<T: DeserializeOwned>(event: &Event, types: &[&str]) -> Option<T> {
    types.contains(&event.object_type.as_str()).then(|| serde_json::from_slice(event.data.as_bytes()).ok())?
}

pub(super) fn scale_of(event: &Event) -> Option<ScaleRequest> {
    object(event, &["scale_request", "scale_request_cancelation"])
}

pub(super) fn millis(text: Option<&str>) -> Option<u64> {
    text.and_then(WallTime::parse).map(WallTime::unix_millis)
}

pub(super) fn time(text: Option<&str>) -> Option<wire::Time> {
    millis(text).map(span)
}

fn span(millis: u64) -> wire::Time {
    wire::Time { seconds: (millis / 1_000).cast_signed(), nanos: small(millis % 1_000 * 1_000_000) }
}

fn small(number: impl TryInto<i32>) -> i32 {
    number.try_into().unwrap_or(i32::MAX)
}

fn strategy(strategy: Strategy) -> String {
    json!(strategy).as_str().unwrap_or_default().to_owned()
}

fn counts(counts: &Counts) -> BTreeMap<String, i32> {
    counts.iter().map(|(one, count)| (one.to_string(), small(*count))).into_map()
}

fn tags(all: BTreeMap<ProcessType, Map>) -> BTreeMap<String, wire::DeploymentProcessTags> {
    all.into_iter().map(|(one, tags)| (one.to_string(), wire::DeploymentProcessTags { tags })).into_map()
}

fn release_name(app: &AppId, release: &ReleaseId) -> String {
    format!("apps/{app}/releases/{release}")
}

pub(super) fn deployment_name(deployment: &Deployment) -> String {
    format!("apps/{}/deployments/{}", deployment.app, deployment.id)
}

pub(super) fn app(app: App) -> wire::App {
    wire::App {
        name: format!("apps/{}", app.id),
        display_name: app.name.to_string(),
        labels: app.meta,
        deploy_timeout: small(app.deploy_timeout),
        strategy: strategy(app.strategy),
        release: app.release.map(|release| release_name(&app.id, &release)).unwrap_or_default(),
        create_time: time(app.created_at.as_deref()),
        update_time: time(app.updated_at.as_deref()),
        delete_time: None,
    }
}

/// A release whose values were opened or hidden already.
pub(super) fn release(release: Release) -> wire::Release {
    wire::Release {
        name: release_name(&release.app_id, &release.id),
        artifacts: release.artifacts.iter().map(ToString::to_string).collect(),
        env: release.env,
        labels: release.meta,
        processes: release.processes.into_iter().map(|(one, spec)| (one.to_string(), process_type(spec))).into_map(),
        create_time: time(release.created_at.as_deref()),
        delete_time: None,
    }
}

fn process_type(spec: ProcessSpec) -> wire::ProcessType {
    let service = spec.service.map(|name| name.to_string()).unwrap_or_default();
    let port = |port: Port| {
        let service = wire::HostService { display_name: service.clone(), check: port.check.and_then(check) };
        wire::Port { port: port.port.into(), proto: port.proto, service: Some(Box::new(service)) }
    };
    let volume = |volume: ProcessVolume| wire::VolumeReq { path: volume.path, delete_on_stop: false };
    let resources = types::flynn::specs(&spec.resources).into_iter().map(|(name, spec)| {
        let limit = spec.limit.unwrap_or(0).try_into().unwrap_or(i64::MAX);
        (name.to_owned(), wire::HostResourceSpec { request: limit, limit })
    });
    wire::ProcessType {
        args: spec.args,
        env: spec.env,
        ports: spec.ports.into_iter().map(port).collect(),
        volumes: spec.volumes.into_iter().map(volume).collect(),
        omni: spec.omni,
        host_network: spec.host_network,
        service,
        resources: resources.into_map(),
        linux_capabilities: spec.linux_capabilities,
        ..wire::ProcessType::default()
    }
}

/// A check that the message cannot hold whole is left out: a changed copy of the release then keeps it as it is.
fn check(check: HealthCheck) -> Option<Box<wire::HostHealthCheck>> {
    let (kind, path) = match check.kind {
        _ if check.timeout_ms != HealthCheck::new(CheckKind::Tcp).timeout_ms => return None,
        CheckKind::Exec { .. } => return None,
        CheckKind::Tcp => ("tcp", String::new()),
        CheckKind::Http { path } => ("http", path),
    };
    Some(Box::new(wire::HostHealthCheck {
        kind: kind.to_owned(),
        interval: Some(span(check.interval_ms)),
        threshold: small(check.threshold),
        start_timeout: Some(span(check.start_timeout_ms)),
        path,
    }))
}

pub(super) fn scale(scale: ScaleRequest) -> wire::ScaleRequest {
    let parent = release_name(&scale.app, &scale.release);
    let state = match scale.state {
        ScaleState::Pending => wire::ScaleRequestState::Pending,
        ScaleState::Complete => wire::ScaleRequestState::Complete,
        ScaleState::Cancelled => wire::ScaleRequestState::Cancelled,
    };
    wire::ScaleRequest {
        name: format!("{parent}/scales/{}", scale.id),
        parent,
        state: state.into(),
        old_processes: counts(&scale.old_processes),
        new_processes: counts(&scale.new_processes),
        old_tags: tags(scale.old_tags),
        new_tags: tags(scale.new_tags),
        create_time: time(scale.created_at.as_deref()),
        update_time: time(scale.updated_at.as_deref()),
    }
}

pub(super) fn status(status: DeploymentStatus) -> wire::DeploymentStatus {
    match status {
        DeploymentStatus::Pending => wire::DeploymentStatus::Pending,
        DeploymentStatus::Running | DeploymentStatus::RollingBack => wire::DeploymentStatus::Running,
        DeploymentStatus::Complete => wire::DeploymentStatus::Complete,
        DeploymentStatus::Failed => wire::DeploymentStatus::Failed,
    }
}

/// A deployment with those of its releases that are still there.
pub(super) fn deployment(record: Deployment, old: Option<Release>, new: Option<Release>) -> wire::ExpandedDeployment {
    let before = if record.old_release.is_some() { old.as_ref().map(|old| &old.artifacts[..]) } else { Some(&[][..]) };
    let kind = match (before, &new) {
        (Some(before), Some(new)) if before == new.artifacts => wire::ReleaseType::Config,
        (Some(_), Some(_)) => wire::ReleaseType::Code,
        _ => wire::ReleaseType::Any,
    };
    let deleted = |id| wire::Release { name: release_name(&record.app, id), ..wire::Release::default() };
    wire::ExpandedDeployment {
        name: deployment_name(&record),
        old_release: old.map(release).or_else(|| record.old_release.as_ref().map(deleted)),
        new_release: Some(new.map_or_else(|| deleted(&record.new_release), release)),
        kind: kind.into(),
        strategy: strategy(record.strategy),
        status: status(record.status).into(),
        processes: counts(&record.processes),
        tags: tags(record.tags),
        deploy_timeout: small(record.deploy_timeout),
        create_time: time(record.created_at.as_deref()),
        end_time: time(record.finished_at.as_deref()),
    }
}

pub(super) fn job_state(state: &str) -> wire::JobState {
    match state {
        "blocked" => wire::JobState::Blocked,
        "starting" => wire::JobState::Starting,
        "up" => wire::JobState::Up,
        "stopping" => wire::JobState::Stopping,
        "down" => wire::JobState::Down,
        _ => wire::JobState::Pending,
    }
}

/// Read a field by the rules that hold for it in a JSON body.
pub(super) fn field<T: DeserializeOwned>(name: &str, value: Value) -> Result<T, ApiError> {
    serde_json::from_value(value).map_err(|error| ApiError::invalid(name, &format!("is not valid: {error}")))
}

pub(super) fn new_scale(asked: &wire::CreateScaleRequest) -> Result<NewScale, ApiError> {
    let tags: BTreeMap<_, _> = asked.tags.iter().map(|(one, of_one)| (one, &of_one.tags)).into_map();
    let new_processes = field("processes", json!(asked.processes))?;
    Ok(NewScale { new_processes, new_tags: field("tags", json!(tags))?, ..NewScale::default() })
}

pub(super) fn new_release(sent: wire::Release) -> Result<NewRelease, ApiError> {
    let read_at = |time: wire::Time| match (time.seconds, time.nanos) {
        (seconds @ 0..END_OF_TIME_S, nanos @ 0..1_000_000_000) => {
            let millis = seconds * 1_000 + i64::from(nanos) / 1_000_000;
            Ok(WallTime::from_unix_millis(millis.unsigned_abs()).to_string())
        }
        _ => Err(ApiError::invalid("create_time", "is out of range")),
    };
    let mut processes = BTreeMap::new();
    for (name, spec) in sent.processes {
        processes.insert(field("processes", json!(name))?, new_process_type(&name, spec)?);
    }
    Ok(NewRelease {
        artifacts: sent.artifacts,
        env: sent.env,
        meta: sent.labels,
        processes,
        created_at: sent.create_time.map(read_at).transpose()?,
        ..NewRelease::default()
    })
}

fn new_process_type(name: &str, sent: wire::ProcessType) -> Result<ProcessSpec, ApiError> {
    flynn::check_processes(&json!({ "processes": { name: {
        "mounts": !sent.mounts.is_empty(),
        "allowed_devices": !sent.allowed_devices.is_empty(),
        "writeable_cgroups": sent.writeable_cgroups,
        "host_pid_namespace": sent.host_pid_namespace,
        "volumes": [{ "delete_on_stop": sent.volumes.iter().any(|volume| volume.delete_on_stop) }],
    }}}))?;
    let at = |part: &str| format!("processes.{name}.{part}");
    let limits = sent.resources.into_iter().filter(|(_, spec)| spec.limit != 0);
    let limits = limits.map(|(what, spec)| (what, json!({ "limit": spec.limit })));
    let volume = |volume: wire::VolumeReq| ProcessVolume { path: volume.path, name: None, each_host: false };
    Ok(ProcessSpec {
        args: sent.args,
        env: sent.env,
        ports: sent.ports.into_iter().map(|port| field(&at("ports"), new_port(port))).collect::<Result<_, _>>()?,
        service: field(&at("service"), json!(Some(sent.service).filter(|service| !service.is_empty())))?,
        omni: sent.omni,
        host_network: sent.host_network,
        volumes: sent.volumes.into_iter().map(volume).collect(),
        resources: field(&at("resources"), limits.collect())?,
        linux_capabilities: sent.linux_capabilities,
        ..ProcessSpec::default()
    })
}

/// A port in Flynn's JSON.
fn new_port(sent: wire::Port) -> Value {
    let nanos = |time: &wire::Time| time.seconds.saturating_mul(1_000_000_000).saturating_add(time.nanos.into());
    let check = sent.service.and_then(|service| service.check).map(|check| {
        json!({
            "type": check.kind,
            "path": check.path,
            "threshold": check.threshold,
            "interval": check.interval.as_ref().map_or(0, nanos),
            "start_timeout": check.start_timeout.as_ref().map_or(0, nanos),
        })
    });
    let proto = if sent.proto.is_empty() { "tcp" } else { &sent.proto };
    json!({ "port": sent.port, "proto": proto, "service": { "check": check } })
}
