//! Input validation. Each error names the field and the allowed values.

mod container;
mod network;
mod provider;
mod rollout;
mod route;

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString};

use types::app::{Autoscale, Image, Map, Port, ProcessSpec, Release, ScaleTarget, Stopping};
use types::job::{CheckKind, FileMount, FileSource, HealthCheck, Resources, VolumeMount};
use types::{ApiError, AppId, ProcessType, VolumeName};

use crate::limits::{
    ARGS_BYTES_MAX, ARGS_COUNT_MAX, ARTIFACTS_MAX, DEPLOY_TIMEOUT_SECS_MAX, DEPLOY_TIMEOUT_SECS_MIN,
    DESCRIPTION_BYTES_MAX, ENV_BYTES_MAX, ENV_COUNT_MAX, ENV_NAME_BYTES_MAX, ENV_VALUE_BYTES_MAX, FILES_BYTES_MAX,
    FILES_MAX, HOST_PORT_MIN, IDLE_SECS, IMAGE_NAME_BYTES_MAX, IMAGE_PORTS_MAX, LAYERS_MAX, MEMORY_BYTES_MIN,
    META_COUNT_MAX, META_KEY_BYTES_MAX, META_VALUE_BYTES_MAX, PATH_BYTES_MAX, PORTS_MAX, PROCESS_COUNT_MAX,
    PROCESS_TYPES_MAX, SCRATCH_BYTES_MIN, STOP_MS_MAX, TAGS_MAX, USER_MAX, VOLUME_NAME_BYTES_MAX, VOLUMES_MAX,
};

pub use network::{app_network, network_policy, restorable_exceptions};
pub use provider::{ProviderAddress, provider_name, provider_url};
pub use rollout::rollout;
pub use route::{domain, path};

/// A field whose value is not allowed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field} {why}")]
pub struct Invalid {
    /// Path of the field, such as `processes.web.env.PORT`.
    pub field: String,
    /// The problem and the allowed values.
    pub why: String,
}

impl Invalid {
    /// `field` is not allowed because `why`.
    #[must_use]
    pub fn new(field: impl Into<String>, why: impl Into<String>) -> Invalid {
        Invalid { field: field.into(), why: why.into() }
    }
}

impl From<Invalid> for ApiError {
    fn from(invalid: Invalid) -> ApiError {
        ApiError::invalid(&invalid.field, &invalid.why)
    }
}

/// Validates an environment: names must be valid in a shell, and values acceptable to the kernel.
///
/// # Errors
/// Names the variable but never its value, because values are secrets.
pub fn env(field: &str, env: &Map) -> Result<(), Invalid> {
    if env.len() > ENV_COUNT_MAX {
        return Err(Invalid::new(field, format!("has {} variables, at most {ENV_COUNT_MAX} are allowed", env.len())));
    }
    let mut total = 0;
    for (name, value) in env {
        env_name(field, name)?;
        let named = || format!("{field}.{name}");
        if value.len() > ENV_VALUE_BYTES_MAX {
            return Err(Invalid::new(named(), format!("is longer than {ENV_VALUE_BYTES_MAX} bytes")));
        }
        if value.contains('\0') {
            return Err(Invalid::new(named(), "contains a NUL byte"));
        }
        total += name.len() + value.len() + 2;
    }
    if total > ENV_BYTES_MAX {
        return Err(Invalid::new(field, format!("is {total} bytes in all, at most {ENV_BYTES_MAX} are allowed")));
    }
    Ok(())
}

fn env_name(field: &str, name: &str) -> Result<(), Invalid> {
    let head = |b: u8| b.is_ascii_alphabetic() || b == b'_';
    let plain = name.bytes().next().is_some_and(head) && name.bytes().all(|b| head(b) || b.is_ascii_digit());
    if !plain || name.len() > ENV_NAME_BYTES_MAX {
        let shown: String = name.chars().take(40).collect();
        return Err(Invalid::new(
            field,
            format!("name {shown:?} is not valid: use letters, digits and _, no digit first, at most 256 bytes"),
        ));
    }
    Ok(())
}

/// Validates an object's metadata.
///
/// # Errors
/// Names the key.
pub fn meta(field: &str, meta: &Map) -> Result<(), Invalid> {
    if meta.len() > META_COUNT_MAX {
        return Err(Invalid::new(field, format!("has {} keys, at most {META_COUNT_MAX} are allowed", meta.len())));
    }
    for (key, value) in meta {
        if key.is_empty() || key.len() > META_KEY_BYTES_MAX || key.chars().any(char::is_control) {
            let shown: String = key.chars().take(40).collect();
            return Err(Invalid::new(field, format!("key {shown:?} is not valid: use 1 to 256 printable bytes")));
        }
        if value.len() > META_VALUE_BYTES_MAX {
            return Err(Invalid::new(format!("{field}.{key}"), format!("is longer than {META_VALUE_BYTES_MAX} bytes")));
        }
    }
    Ok(())
}

/// Validates a formation's counts against the process types of its release.
///
/// # Errors
/// Names the process type that is unknown or whose count is too high.
pub fn counts(release: &Release, processes: &BTreeMap<ProcessType, u32>) -> Result<(), Invalid> {
    for (process_type, count) in processes {
        let field = || format!("processes.{process_type}");
        if !release.processes.contains_key(process_type) {
            let known: alloc::vec::Vec<&str> = release.processes.keys().map(ProcessType::as_str).collect();
            let known = if known.is_empty() { "none, since nothing was pushed".to_string() } else { known.join(", ") };
            return Err(Invalid::new(
                field(),
                format!("is not a process type of release v{}; it has: {known}", release.version),
            ));
        }
        if *count > PROCESS_COUNT_MAX {
            return Err(Invalid::new(field(), format!("is {count}, at most {PROCESS_COUNT_MAX} jobs are allowed")));
        }
    }
    Ok(())
}

/// Validates a new release.
///
/// # Errors
/// Names the first invalid field.
pub fn release(release: &Release) -> Result<(), Invalid> {
    if release.artifacts.len() > ARTIFACTS_MAX {
        return Err(Invalid::new("artifacts", format!("has more than {ARTIFACTS_MAX} entries")));
    }
    if release.description.len() > DESCRIPTION_BYTES_MAX {
        return Err(Invalid::new("description", format!("is longer than {DESCRIPTION_BYTES_MAX} bytes")));
    }
    if release.processes.len() > PROCESS_TYPES_MAX {
        return Err(Invalid::new("processes", format!("has more than {PROCESS_TYPES_MAX} process types")));
    }
    container::release_env(release, "env", &release.env)?;
    meta("meta", &release.meta)?;
    for (process_type, spec) in &release.processes {
        process(&format!("processes.{process_type}"), spec)?;
        let mut all = release.env.clone();
        all.extend(spec.env.clone());
        container::release_env(release, &format!("processes.{process_type}.env"), &all)?;
    }
    secret_files(release)
}

fn secret_files(release: &Release) -> Result<(), Invalid> {
    if release.files.len() > FILES_MAX {
        return Err(Invalid::new("files", format!("has more than {FILES_MAX} entries")));
    }
    for (name, path) in &release.files {
        let field = format!("files.{name}");
        mount_path(&field, path)?;
        let is_set = release.env.contains_key(name) || release.processes.values().any(|one| one.env.contains_key(name));
        if !is_set {
            return Err(Invalid::new(field, "names a variable that is not set"));
        }
        if release.files.iter().any(|(other, same)| other != name && same == path) {
            return Err(Invalid::new(field, "is also the path of another variable"));
        }
    }
    Ok(())
}

/// Validates one process type of a release.
///
/// # Errors
/// Names the first field that is not allowed.
pub fn process(field: &str, spec: &ProcessSpec) -> Result<(), Invalid> {
    args(&format!("{field}.args"), &spec.args)?;
    args(&format!("{field}.overrides.entrypoint"), spec.overrides.entrypoint.as_deref().unwrap_or_default())?;
    args(&format!("{field}.overrides.command"), spec.overrides.command.as_deref().unwrap_or_default())?;
    if spec.initial_count.is_some_and(|count| count > PROCESS_COUNT_MAX) {
        return Err(Invalid::new(
            format!("{field}.initial_count"),
            format!("must be at most {PROCESS_COUNT_MAX} jobs"),
        ));
    }
    if spec.ports.len() > PORTS_MAX {
        return Err(Invalid::new(format!("{field}.ports"), format!("has more than {PORTS_MAX} entries")));
    }
    for (at, one) in spec.ports.iter().enumerate() {
        port(&format!("{field}.ports[{at}]"), one)?;
    }
    if let Some(own) = &spec.check {
        if !matches!(own.kind, CheckKind::Exec { .. }) {
            return Err(Invalid::new(format!("{field}.check.kind"), "must be exec: other checks belong to a port"));
        }
        check(field, own)?;
    }
    if spec.volumes.len() > VOLUMES_MAX {
        return Err(Invalid::new(format!("{field}.volumes"), format!("has more than {VOLUMES_MAX} entries")));
    }
    for (at, volume) in spec.volumes.iter().enumerate() {
        mount_path(&format!("{field}.volumes[{at}].path"), &volume.path)?;
        if volume
            .name
            .as_ref()
            .is_some_and(|name| name.len() > VOLUME_NAME_BYTES_MAX || VolumeName::parse(name).is_err())
        {
            let rule = format!("must be lower-case letters, digits, - and _, at most {VOLUME_NAME_BYTES_MAX}");
            return Err(Invalid::new(format!("{field}.volumes[{at}].name"), rule));
        }
    }
    tags(&format!("{field}.tags"), &spec.tags)?;
    for capability in &spec.linux_capabilities {
        let known = capability.strip_prefix("CAP_").is_some_and(|rest| {
            !rest.is_empty() && rest.len() < 40 && rest.bytes().all(|b| b.is_ascii_uppercase() || b == b'_')
        });
        if !known {
            return Err(Invalid::new(format!("{field}.linux_capabilities"), "must be names such as CAP_NET_ADMIN"));
        }
    }
    spec.container.iter().try_for_each(|settings| container::container(&format!("{field}.container"), settings))?;
    stopping(&format!("{field}.stopping"), &spec.stopping)?;
    resources(&format!("{field}.resources"), &spec.resources)
}

/// Validates the idle time before sleep, in seconds.
///
/// # Errors
/// When it is outside [`IDLE_SECS`].
pub fn idle(field: &str, seconds: u32) -> Result<(), Invalid> {
    if IDLE_SECS.contains(&seconds) {
        return Ok(());
    }
    let (least, most) = (IDLE_SECS.start(), IDLE_SECS.end());
    Err(Invalid::new(field, format!("is {seconds} s without a request; it must be from {least} to {most}")))
}

/// Validates the bounds and target of an autoscaling rule.
///
/// # Errors
/// Names the invalid field.
pub fn autoscale(rule: &Autoscale) -> Result<(), Invalid> {
    if rule.min == 0 {
        return Err(Invalid::new("min", "must be at least 1: `slipway scale web=1 --wake` lets a process type sleep"));
    }
    if rule.max < rule.min {
        return Err(Invalid::new("max", format!("is {}, and min is {}", rule.max, rule.min)));
    }
    match rule.target {
        ScaleTarget::Requests(0) => Err(Invalid::new("requests", "must be at least 1")),
        ScaleTarget::CpuPercent(percent) if !(1..=100).contains(&percent) => {
            Err(Invalid::new("cpu_percent", format!("is {percent}; it must be from 1 to 100")))
        }
        ScaleTarget::Requests(_) | ScaleTarget::CpuPercent(_) => Ok(()),
    }
}

fn stopping(field: &str, stopping: &Stopping) -> Result<(), Invalid> {
    for (name, value) in [("drain_ms", stopping.drain_ms), ("grace_ms", stopping.grace_ms)] {
        if value.is_some_and(|value| value > STOP_MS_MAX) {
            return Err(Invalid::new(format!("{field}.{name}"), format!("must be at most {STOP_MS_MAX}, an hour")));
        }
    }
    // SIGKILL and SIGSTOP cannot be caught.
    if stopping.signal.is_some_and(|signal| !(1..=64).contains(&signal) || matches!(signal, 9 | 19)) {
        return Err(Invalid::new(format!("{field}.signal"), "must be the number of a signal that can be caught"));
    }
    Ok(())
}

/// Validates a mount point in a job's root.
///
/// # Errors
/// When it is not an absolute path below `/`.
pub fn mount_path(field: &str, path: &str) -> Result<(), Invalid> {
    let inside = path.starts_with('/') && path.len() > 1 && path.len() <= PATH_BYTES_MAX;
    if !inside || path.split('/').any(|part| part == "..") || path.contains('\0') {
        return Err(Invalid::new(field, "must be an absolute path below /, without .."));
    }
    Ok(())
}

/// Validates the volumes and files of a job that runs on its own artifacts.
///
/// # Errors
/// Names the first entry that belongs to another app, has an invalid mount point, or exceeds a limit.
pub fn mounts(app: &AppId, volumes: &[VolumeMount], files: &[FileMount]) -> Result<(), Invalid> {
    if volumes.len() > VOLUMES_MAX {
        return Err(Invalid::new("volumes", format!("has more than {VOLUMES_MAX} entries")));
    }
    for (at, volume) in volumes.iter().enumerate() {
        if !volume.volume.is_of(app) {
            return Err(Invalid::new(
                format!("volumes[{at}].volume"),
                format!("must be a volume of the app: build-cache-{app}, or one whose name begins with {app}-"),
            ));
        }
        mount_path(&format!("volumes[{at}].path"), &volume.path)?;
    }
    if files.len() > FILES_MAX {
        return Err(Invalid::new("files", format!("has more than {FILES_MAX} entries")));
    }
    let mut total = 0;
    for (at, file) in files.iter().enumerate() {
        mount_path(&format!("files[{at}].path"), &file.path)?;
        if let FileSource::Text(text) = &file.source {
            total += text.len();
        }
    }
    if total > FILES_BYTES_MAX {
        return Err(Invalid::new("files", format!("hold more than {FILES_BYTES_MAX} bytes together")));
    }
    Ok(())
}

/// Validates a command's arguments.
///
/// # Errors
/// When it is too long or holds a NUL byte.
pub fn args(field: &str, args: &[String]) -> Result<(), Invalid> {
    if args.len() > ARGS_COUNT_MAX {
        return Err(Invalid::new(field, format!("has more than {ARGS_COUNT_MAX} entries")));
    }
    if args.iter().map(String::len).sum::<usize>() > ARGS_BYTES_MAX {
        return Err(Invalid::new(field, format!("is longer than {ARGS_BYTES_MAX} bytes")));
    }
    if args.iter().any(|arg| arg.contains('\0')) {
        return Err(Invalid::new(field, "contains a NUL byte"));
    }
    Ok(())
}

fn port(field: &str, port: &Port) -> Result<(), Invalid> {
    if port.port == 0 {
        return Err(Invalid::new(format!("{field}.port"), "must be from 1 to 65535"));
    }
    if port.host_port.is_some_and(|host| host < HOST_PORT_MIN) {
        return Err(Invalid::new(format!("{field}.host_port"), format!("must be from {HOST_PORT_MIN} to 65535")));
    }
    if port.proto != "tcp" {
        return Err(Invalid::new(format!("{field}.proto"), "must be tcp"));
    }
    port.check.iter().try_for_each(|one| check(field, one))
}

fn check(field: &str, check: &HealthCheck) -> Result<(), Invalid> {
    if let CheckKind::Exec { args: program } = &check.kind {
        let field = format!("{field}.check.kind.exec.args");
        if program.is_empty() {
            return Err(Invalid::new(field, "is empty: give the program to run and its arguments"));
        }
        args(&field, program)?;
    }
    if let CheckKind::Http { path } = &check.kind
        && (!path.starts_with('/') || path.len() > PATH_BYTES_MAX || path.bytes().any(|b| b <= b' ' || b >= 0x7f))
    {
        return Err(Invalid::new(format!("{field}.check.kind.http.path"), "must be a URL path that begins with /"));
    }
    for (name, value) in [
        ("interval_ms", check.interval_ms),
        ("timeout_ms", check.timeout_ms),
        ("start_timeout_ms", check.start_timeout_ms),
        ("threshold", u64::from(check.threshold)),
    ] {
        if value == 0 || value > 86_400_000 {
            return Err(Invalid::new(format!("{field}.check.{name}"), "must be from 1 to 86400000"));
        }
    }
    Ok(())
}

/// Validates a job's resource limits.
///
/// # Errors
/// Names the limit that is out of its range.
pub fn resources(field: &str, resources: &Resources) -> Result<(), Invalid> {
    let low = resources.memory_bytes.is_some_and(|bytes| bytes < MEMORY_BYTES_MIN);
    if low {
        return Err(Invalid::new(format!("{field}.memory_bytes"), format!("must be at least {MEMORY_BYTES_MIN}")));
    }
    if resources.cpu_milli == Some(0) {
        return Err(Invalid::new(format!("{field}.cpu_milli"), "must be at least 1"));
    }
    if resources.cpu_weight.is_some_and(|weight| !(1..=10_000).contains(&weight)) {
        return Err(Invalid::new(format!("{field}.cpu_weight"), "must be from 1 to 10000"));
    }
    if resources.pids == Some(0) {
        return Err(Invalid::new(format!("{field}.pids"), "must be at least 1"));
    }
    if resources.open_files.is_some_and(|files| files < 16) {
        return Err(Invalid::new(format!("{field}.open_files"), "must be at least 16"));
    }
    if resources.scratch_bytes.is_some_and(|bytes| bytes < SCRATCH_BYTES_MIN) {
        return Err(Invalid::new(format!("{field}.scratch_bytes"), format!("must be at least {SCRATCH_BYTES_MIN}")));
    }
    Ok(())
}

/// Validates the number of layers under an artifact.
///
/// # Errors
/// When there are too many.
pub fn layers(count: usize) -> Result<(), Invalid> {
    if count > LAYERS_MAX {
        return Err(Invalid::new("layers", format!("has {count} entries, at most {LAYERS_MAX} are allowed")));
    }
    Ok(())
}

/// Validates an image's configuration. Images come from third parties, so only settings that cannot run are rejected.
///
/// # Errors
/// Names the first invalid field.
pub fn image(field: &str, image: &Image) -> Result<(), Invalid> {
    let named = |part: &str| format!("{field}.{part}");
    if image.name.is_empty() || image.name.len() > IMAGE_NAME_BYTES_MAX || image.name.chars().any(char::is_control) {
        return Err(Invalid::new(named("name"), format!("must have 1 to {IMAGE_NAME_BYTES_MAX} printable bytes")));
    }
    args(&named("entrypoint"), &image.entrypoint)?;
    args(&named("command"), &image.command)?;
    let bytes: usize = image.env.iter().map(|(name, value)| name.len() + value.len() + 2).sum();
    if bytes > ENV_BYTES_MAX || image.env.len() > ENV_COUNT_MAX {
        return Err(Invalid::new(
            named("env"),
            format!("is {bytes} bytes in all, at most {ENV_BYTES_MAX} are allowed"),
        ));
    }
    let odd = |(name, value): (&String, &String)| name.is_empty() || name.contains(['=', '\0']) || value.contains('\0');
    if image.env.iter().any(odd) {
        return Err(Invalid::new(named("env"), "has a variable with an invalid name or a NUL byte"));
    }
    let dir = &image.working_dir;
    if !dir.is_empty() && (!dir.starts_with('/') || dir.len() > PATH_BYTES_MAX || dir.contains('\0')) {
        return Err(Invalid::new(named("working_dir"), "must be an absolute path"));
    }
    if image.uid.max(image.gid) > USER_MAX {
        return Err(Invalid::new(named("uid"), format!("and gid must be at most {USER_MAX}: jobs have no higher ids")));
    }
    if image.ports.len() > IMAGE_PORTS_MAX || image.ports.contains(&0) {
        return Err(Invalid::new(named("ports"), format!("must be at most {IMAGE_PORTS_MAX} ports from 1 to 65535")));
    }
    Ok(())
}

/// Validates the timeout of one deployment step.
///
/// # Errors
/// When it is out of its range.
pub fn deploy_timeout(seconds: u32) -> Result<(), Invalid> {
    if (DEPLOY_TIMEOUT_SECS_MIN..=DEPLOY_TIMEOUT_SECS_MAX).contains(&seconds) {
        return Ok(());
    }
    Err(Invalid::new("deploy_timeout", "must be from 1 to 86400 seconds"))
}

/// Validates the host tags that a process type requires.
///
/// # Errors
/// When there are too many, or one is too long.
pub fn tags(field: &str, tags: &Map) -> Result<(), Invalid> {
    let fits = |(name, value): (&String, &String)| !name.is_empty() && name.len() <= 63 && value.len() <= 255;
    if tags.len() > TAGS_MAX || !tags.iter().all(fits) {
        let rule = format!("must be at most {TAGS_MAX}, with names of 1 to 63 bytes and values of at most 255");
        return Err(Invalid::new(field, rule));
    }
    Ok(())
}

#[cfg(test)]
mod tests;
