//! Conversions between our objects and those of Flynn's clients.
//!
//! These clients read a release, change it, and send it back as a new one. They drop the fields that they do not know, so those are
//! restored from the release that they read.

pub(crate) mod hints;

use std::collections::{BTreeMap, BTreeSet};

use api::controller::{Deleted, NewJob};
use data_encoding::HEXLOWER;
use os::clock::WallTime;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha512_256};
use stdx::IntoTree as _;
use types::app::{App, Artifact, ArtifactKind, Formation, Map, Port, ProcessSpec, ProcessVolume, Release};
use types::job::Resources;
use types::route::Route;
use types::{ApiError, AppId, Code, ProcessType, ReleaseId, ResourceId, flynn};

use crate::records::{releases, routes};

/// The socket on which a request arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Listener {
    /// That of root and of the platform's parts, which may be of an older version.
    Inside,
    /// That for those who come from a network.
    Outside,
}

/// A release in a response. Flynn's clients fail on a limit that is a plain number, so they get only their own format.
pub(crate) fn release(release: &Release, listener: Listener) -> Value {
    let mut told = json!(release);
    for (process_type, spec) in &release.processes {
        let limits = &mut told["processes"][process_type.as_str()]["resources"];
        let theirs = json!(flynn::specs(&spec.resources));
        match (listener, limits.as_object_mut(), theirs) {
            (Listener::Inside, Some(ours), Value::Object(theirs)) => ours.extend(theirs),
            (_, _, theirs) => *limits = theirs,
        }
    }
    // They ask the controller's app for the domain.
    if let (Listener::Outside, Some(domain)) = (listener, release.env.get("SLIPWAY_DOMAIN")) {
        told["env"]["DEFAULT_ROUTE_DOMAIN"] = domain.as_str().into();
    }
    told
}

/// An artifact in a response to a caller with these apps, or all if there are none, with a readable name in place of an address.
pub(crate) fn artifact(own: &BTreeSet<AppId>, artifact: &Artifact) -> Value {
    // Whose else it is, is nobody's business who sees one of its apps.
    let mut told = json!(Artifact {
        apps: if own.is_empty() { artifact.apps.clone() } else { BTreeSet::new() },
        ..artifact.clone()
    });
    told["uri"] = match (&artifact.image, artifact.layers.last()) {
        (Some(image), _) => format!("{}@sha256:{}", image.name, image.digest).into(),
        (None, Some(layer)) if artifact.kind == ArtifactKind::Slug => format!("sha256:{layer}").into(),
        (None, _) => Value::Null,
    };
    let layers: Vec<Value> =
        artifact.layers.iter().map(|id| json!({ "id": id, "type": "tar", "hashes": { "sha256": id } })).collect();
    let mut manifest =
        json!({ "_type": "application/vnd.flynn.image.manifest.v1+json", "rootfs": [{ "layers": layers }] });
    if let Some(image) = &artifact.image {
        let args = [image.entrypoint.as_slice(), &image.command].concat();
        manifest["entrypoints"] = json!({ "_default": { "env": image.env, "cwd": image.working_dir, "args": args, "uid": image.uid, "gid": image.gid } });
    }
    told["hashes"] = json!({ "sha512_256": HEXLOWER.encode(&Sha512_256::digest(manifest.to_string())) });
    told["manifest"] = manifest;
    if let Some(app) = artifact.apps.iter().find(|app| own.is_empty() || own.contains(app)) {
        told["layer_url_template"] = format!("/apps/{app}/layers/{{id}}").into();
    }
    told
}

/// The event for an app's new release. The previous one is only named: the event must fit beside the formations in one change.
pub(crate) fn app_release(release: &Release, before: Option<&ReleaseId>) -> Value {
    json!({ "release": self::release(&releases::without_secrets(release), Listener::Outside), "prev_release": before.map(|id| json!({ "id": id })) })
}

/// A formation in a response. One that an older version wrote has its tags in its release.
pub(crate) fn formation(app: &App, formation: &Formation, release: &Release) -> Value {
    let mut told = json!(formation);
    if formation.created_at.is_none() {
        told["tags"] = json!(tags(app, release));
        told["created_at"] = json!(formation.updated_at);
    }
    told
}

/// The tags that hosts must have for the process types of a release.
pub(crate) fn tags(app: &App, release: &Release) -> BTreeMap<ProcessType, Map> {
    let all = release.processes.keys().map(|one| (one.clone(), app.tags_for(release, one)));
    all.filter(|(_, tags)| !tags.is_empty()).into_map()
}

/// The event for a deleted release.
pub(crate) fn release_deleted(release: &Release) -> Value {
    let mut told = json!(releases::without_secrets(release));
    told["release_deletion"] =
        json!({ "app": release.app_id, "release": release.id, "remaining_apps": [], "deleted_files": [] });
    told["error"] = "".into();
    told
}

/// The event for a deleted app, with the objects that were deleted with it.
pub(crate) fn app_deleted(
    deleted: &Deleted,
    routes: &[Route],
    releases: &[ReleaseId],
    resources: &[ResourceId],
) -> Value {
    let ids = |ids: Vec<&str>| ids.iter().map(|id| json!({ "id": id })).collect::<Vec<_>>();
    let mut told = json!(deleted);
    told["app_deletion"] = json!({
        "app": deleted.id,
        "deleted_routes": routes.iter().map(routes::without_policy).collect::<Vec<_>>(),
        "deleted_releases": ids(releases.iter().map(ReleaseId::as_str).collect()),
        "deleted_resources": ids(resources.iter().map(ResourceId::as_str).collect()),
    });
    told["error"] = "".into();
    told
}

/// Put the older fields of a release that Flynn still takes into today's form, and check it.
pub(crate) fn accept_release(body: &mut Value) -> Result<(), ApiError> {
    let is_unset = |list: &Value| list.is_null() || *list == json!([]);
    if body["artifact"].as_str().is_some_and(|id| !id.is_empty()) && is_unset(&body["artifacts"]) {
        body["artifacts"] = json!([body["artifact"]]);
    }
    let processes = body.get_mut("processes").and_then(Value::as_object_mut);
    for (_, spec) in processes.into_iter().flatten() {
        if !is_unset(&spec["entrypoint"]) {
            spec["args"] = spec["entrypoint"].take();
        }
        if let Some(more) = spec["cmd"].as_array() {
            spec["args"] = spec["args"].as_array().into_iter().flatten().chain(more).cloned().collect();
        }
        if spec["data"] == true && is_unset(&spec["volumes"]) {
            spec["volumes"] = json!([{ "path": "/data" }]);
        }
    }
    check_processes(body)
}

/// Reject Flynn's process type settings that are not supported here, since jobs would not run as intended.
pub(crate) fn check_processes(body: &Value) -> Result<(), ApiError> {
    const NOT_HERE: [&str; 5] = ["mounts", "profiles", "allowed_devices", "writeable_cgroups", "host_pid_namespace"];
    let is_set = |value: &Value| !matches!(value, Value::Null | Value::Bool(false)) && value != &json!([]);
    for (kind, spec) in body["processes"].as_object().into_iter().flatten() {
        if let Some(name) = NOT_HERE.iter().find(|name| is_set(&spec[**name])) {
            return Err(not_supported(
                &format!("processes.{kind}.{name}"),
                "a job has a root, a network and limits of its own, and no privileges on its host",
            ));
        }
        let volumes = spec["volumes"].as_array().into_iter().flatten();
        if volumes.into_iter().any(|volume| is_set(&volume["delete_on_stop"])) {
            return Err(not_supported(
                &format!("processes.{kind}.volumes.delete_on_stop"),
                "files that a job writes outside its volumes are deleted with the job",
            ));
        }
    }
    Ok(())
}

/// The error for an unsupported Flynn feature. Flynn's clients print only the message, so it includes the alternative.
pub(crate) fn not_supported(what: &str, instead: &str) -> ApiError {
    ApiError::new(Code::NotSupported, format!("{what} is not supported: {instead}"))
}

/// Whether a release is the one that a client read, judged by the creation time that the client sent back.
pub(crate) fn is_source(release: &Release, sent_back: Option<&str>) -> bool {
    let made = |text: Option<&str>| text.and_then(WallTime::parse);
    made(sent_back).is_some_and(|sent_back| made(release.created_at.as_deref()) == Some(sent_back))
}

/// A process type from such a client, with its unknown fields restored from the release that it read.
pub(crate) fn restore(sent: ProcessSpec, known: &ProcessSpec) -> ProcessSpec {
    let port = |port: Port| match known.ports.iter().find(|known| known.port == port.port) {
        Some(known) => Port { host_port: known.host_port, check: port.check.or(known.check.clone()), ..port },
        None => port,
    };
    let volume = |volume: ProcessVolume| match known.volumes.iter().find(|known| known.path == volume.path) {
        Some(known) => known.clone(),
        None => volume,
    };
    ProcessSpec {
        args: sent.args,
        env: sent.env,
        ports: sent.ports.into_iter().map(port).collect(),
        service: sent.service,
        omni: sent.omni,
        host_network: sent.host_network,
        volumes: sent.volumes.into_iter().map(volume).collect(),
        resources: sent.resources,
        linux_capabilities: sent.linux_capabilities,
        ..known.clone()
    }
}

/// Flynn's clients copy the environment of an image into its release. The port in it is the image's idea, and ours is given out.
pub(crate) fn leave_port_out(release: &mut Release, artifacts: &[Artifact]) {
    let port = artifacts.iter().find_map(|artifact| artifact.image.as_ref()?.env.get("PORT"));
    if port.is_some() && release.env.get("PORT") == port {
        release.env.remove("PORT");
    }
}

/// The launcher that Flynn's clients put before a command of a git release. Ours is added when the job runs.
const LAUNCHER: &str = "/runner/init";

/// The command that is meant.
pub(crate) fn command<'a>(release: &Release, args: &'a [String]) -> &'a [String] {
    match args {
        [first, rest @ ..] if first == LAUNCHER && release.meta.get("git").is_some_and(|git| git == "true") => rest,
        _ => args,
    }
}

/// Whether a job on a release gets its environment. Flynn's command line leaves out what is false, but always sends `release_env` or
/// `disable_log`: one that is true makes the missing one false. A request with neither keeps the meaning that it had before.
pub(crate) fn wants_release_env(new: &NewJob) -> bool {
    new.release_env.unwrap_or(new.disable_log != Some(true))
}

/// Whether the output of a job is to be logged, if the request says so: see [`wants_release_env`].
pub(crate) fn wants_log(new: &NewJob) -> Option<bool> {
    new.disable_log.map(|disabled| !disabled).or(new.release_env.filter(|wanted| *wanted))
}

/// The default description of a release: a summary of its changes.
pub(crate) fn describe(before: Option<&Release>, after: &Release) -> String {
    let Some(before) = before else { return String::new() };
    let names = |of: &Release, not_in: &Release| -> Vec<String> {
        of.env
            .iter()
            .filter(|(name, value)| not_in.env.get(*name) != Some(*value))
            .map(|(name, _)| name.clone())
            .collect()
    };
    let set = names(after, before);
    let unset: Vec<String> = before.env.keys().filter(|name| !after.env.contains_key(*name)).cloned().collect();
    let limited = after.processes.iter().filter(|(one, spec)| {
        let usual = Resources::default();
        before.processes.get(*one).map_or(&usual, |spec| &spec.resources) != &spec.resources
    });
    let limited: Vec<String> = limited.map(|(one, _)| one.to_string()).collect();
    let parts = [("set", set), ("unset", unset), ("limit", limited)];
    let parts = parts.iter().filter(|(_, names)| !names.is_empty());
    parts.map(|(verb, names)| format!("{verb} {}", names.join(", "))).collect::<Vec<_>>().join("; ")
}

#[cfg(test)]
mod tests;
