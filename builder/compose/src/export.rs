//! Writes a project as a Compose file, and the values that may be secret as its `.env`.

use serde_json::{Map, Value, json};
use types::compose::{Builder, ComposeProject, ComposeService};

use crate::emit::{self, DOLLAR};

/// The text of the two files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Files {
    /// `compose.yaml`.
    pub compose: String,
    /// `.env`. It is empty if the project has no variables for it.
    pub env: String,
}

#[derive(Default)]
struct Writer {
    /// The variables of `.env`.
    values: std::collections::BTreeMap<String, String>,
    volumes: Map<String, Value>,
    networks: Map<String, Value>,
    secrets: Map<String, Value>,
}

/// Whether a value is certainly no secret.
fn is_public(name: &str, value: &str) -> bool {
    let is_word =
        value.len() <= 24 && value.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-/".contains(&byte));
    let is_setting = name.starts_with("SLIPWAY_") && !name.starts_with(types::stack::BUILD_ARG_PREFIX);
    ["", "0", "1", "true", "false"].contains(&value)
        || (is_word
            && (is_setting
                || ["_ENV", "_VERSION", "PORT", "_LEVEL", "LANG", "TZ"].iter().any(|end| name.ends_with(end))))
}

fn millis(time: u64) -> Value {
    if time == 0 { Value::Null } else { format!("{time}ms").into() }
}

impl Writer {
    /// The variable of `.env` that has a value. Services with the same value share it.
    fn variable(&mut self, service: &str, name: &str, value: &str) -> String {
        let plain = |text: &str| text.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
        // A bare name could be one of the shell's, which would take precedence.
        let mut name = format!("APP_{}", plain(name));
        let suffix = plain(&service.to_ascii_uppercase());
        while self.values.entry(name.clone()).or_insert_with(|| value.to_owned()) != value {
            name = format!("{name}_{suffix}");
        }
        name
    }

    fn hide(&mut self, service: &str, values: &mut types::app::Map) {
        for (name, value) in values.iter_mut().filter(|(name, value)| !is_public(name, value)) {
            *value = format!("{DOLLAR}{{{}?}}", self.variable(service, name, value));
        }
    }

    fn mounts(&mut self, project: &str, spec: &ComposeService) -> Vec<Value> {
        let mut mounts = Vec::new();
        for mount in &spec.volumes {
            if let Some(key) = &mount.source {
                let name = mount.name.as_ref().filter(|name| **name != format!("{project}_{key}"));
                self.volumes.insert(key.clone(), name.map_or(json!({}), |name| json!({ "name": name })));
            }
            let volume = mount.subpath.as_ref().map(|subpath| json!({ "subpath": subpath }));
            let read_only = mount.read_only.then_some(true);
            mounts.push(set(json!({ "type": "volume", "source": mount.source, "target": mount.path, "read_only": read_only, "volume": volume })));
        }
        mounts.extend(
            spec.tmpfs.iter().map(|(path, size)| json!({ "type": "tmpfs", "target": path, "tmpfs": { "size": size } })),
        );
        mounts
    }

    fn service(&mut self, project: &str, name: &str, mut spec: ComposeService) -> Value {
        self.hide(name, &mut spec.environment);
        spec.settings.processes.values_mut().flat_map(|process| &mut process.env).for_each(|env| self.hide(name, env));
        spec.settings.routes.iter_mut().for_each(|route| self.hide(name, &mut route.policy.request_headers));
        let mut secrets = Vec::new();
        for (number, (path, content)) in spec.secrets.iter().enumerate() {
            let (key, variable) =
                (format!("{name}-{number}"), self.variable(name, &format!("SECRET_{number}"), content));
            self.secrets.insert(key.clone(), json!({ "environment": variable }));
            secrets.push(json!({ "source": key, "target": path }));
        }
        let port = |port: &types::compose::ComposePort| {
            let (published, host_ip) =
                (port.published.map(|port| port.to_string()), port.is_private.then_some("127.0.0.1"));
            set(
                json!({ "target": port.target, "published": published, "host_ip": host_ip, "app_protocol": port.app_protocol }),
            )
        };
        let depends_on = spec.depends_on.iter().map(|(other, one)| {
            let condition = if one.completes { "service_completed_successfully" } else { "service_started" };
            (other.clone(), set(json!({ "condition": condition, "restart": one.restart.then_some(true) })))
        });
        let is_plain = spec.networks.iter().all(|(network, aliases)| network == "default" && aliases.is_empty());
        let networks = spec
            .networks
            .iter()
            .filter(|_| !is_plain)
            .map(|(network, aliases)| (network.clone(), set(json!({ "aliases": aliases }))));
        self.networks.extend(
            spec.networks.keys().filter(|network| *network != "default").map(|network| (network.clone(), json!({}))),
        );
        let (check, limits) = (&spec.healthcheck, &spec.resources);
        let healthcheck = set(json!({
            "test": check.test, "interval": millis(check.interval_ms), "timeout": millis(check.timeout_ms),
            "start_period": millis(check.start_period_ms), "retries": (check.retries > 0).then_some(check.retries),
        }));
        let mut service = set(json!({
            "image": Some(&spec.image).filter(|image| !image.is_empty()),
            "build": (spec.settings.builder == Some(Builder::None)).then_some("."),
            "environment": spec.environment,
            "ports": Vec::from_iter(spec.ports.iter().map(port)),
            "expose": spec.expose,
            "volumes": self.mounts(project, &spec),
            "secrets": secrets,
            "depends_on": Map::from_iter(depends_on),
            "networks": Map::from_iter(networks),
            "hostname": spec.hostname,
            "healthcheck": healthcheck,
            "scale": spec.replicas,
            "mem_limit": limits.memory_bytes,
            "cpus": limits.cpu_milli.map(|milli| f64::from(milli) / 1_000.0),
            "pids_limit": limits.pids,
            "ulimits": limits.open_files.map(|count| json!({ "nofile": count })),
            "restart": spec.never_restarts.then_some("no").or(spec.restarts_on_failure.then_some("on-failure")),
            "user": spec.user,
            "working_dir": spec.working_dir,
            "init": spec.init.then_some(true),
            "stop_signal": spec.stopping.signal.map(|signal| signal.to_string()),
            "stop_grace_period": spec.stopping.grace_ms.map(|time| format!("{time}ms")),
            "x-slipway": spec.settings,
        }));
        // An empty list removes the image's.
        for (key, words) in [("entrypoint", spec.entrypoint), ("command", spec.command)] {
            words.into_iter().for_each(|words| service[key] = words.into());
        }
        service
    }
}

/// An object without its entries that are null or empty.
fn set(mut object: Value) -> Value {
    let is_empty = |value: &Value| value.is_null() || *value == json!([]) || *value == json!({});
    object.as_object_mut().into_iter().for_each(|entries| entries.retain(|_, value| !is_empty(value)));
    object
}

/// The files of a project. `slipway project up` reads them as the same project.
#[must_use]
pub fn files(name: &str, project: &ComposeProject) -> Files {
    let mut writer = Writer::default();
    let services = Map::from_iter(
        project.services.iter().map(|(service, spec)| (service.clone(), writer.service(name, service, spec.clone()))),
    );
    let sections = [
        ("services", services),
        ("networks", writer.networks),
        ("volumes", writer.volumes),
        ("secrets", writer.secrets),
        (
            "x-slipway",
            Map::from_iter(project.previews.as_ref().map(|previews| ("previews".to_owned(), json!(previews)))),
        ),
    ];
    let compose = emit::document(name, sections);
    let line = |(name, value): (&String, &String)| {
        let escapes = [('\\', "\\\\"), ('"', "\\\""), ('$', "\\$"), ('\n', "\\n"), ('\r', "\\r")];
        format!("{name}=\"{}\"\n", escapes.iter().fold(value.clone(), |value, (from, to)| value.replace(*from, to)))
    };
    Files { compose, env: writer.values.iter().map(line).collect() }
}
