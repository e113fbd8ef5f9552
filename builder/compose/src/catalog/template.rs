//! Converts one template to a Compose file with `x-slipway`.

use std::collections::BTreeMap;
use std::path::Path;

use image::Reference;
use serde_json::{Map, Value, json};
use types::{ApiError, Digest};

use super::variables::{Variables, address};
use crate::client::{Flags, Request};
use crate::{Memory, MountKind, Options, emit};

/// Finds the digest of an image.
pub(super) type Pin<'a> = &'a dyn Fn(&Reference) -> Result<Digest, ApiError>;

/// The keys that would read files of the user's machine.
const LOCAL_KEYS: [&str; 7] = ["build", "configs", "develop", "env_file", "extends", "label_file", "secrets"];

/// The keys that only Docker or Coolify would use.
const DROPPED_KEYS: [&str; 4] = ["exclude_from_hc", "labels", "logging", "platform"];

/// The keys in which the controller resolves variables.
const REFERRING_KEYS: [&str; 4] = ["command", "entrypoint", "environment", "healthcheck"];

const SYSTEM_DIRECTORIES: [&str; 10] = ["bin", "boot", "dev", "etc", "lib", "proc", "run", "sys", "usr", "var"];

/// The user's choices.
#[derive(Clone, Copy, Debug)]
pub struct Choices<'a> {
    /// The name of the project.
    pub project: &'a str,
    /// Whether PostgreSQL is a managed resource.
    pub is_managed: bool,
    /// The password of its URLs.
    pub password: &'a str,
    /// The newest format of the store that the cluster's controller has.
    pub store_format: u32,
}

/// A template as a project.
#[derive(Clone, Debug)]
pub struct Converted {
    /// The text of `compose.yaml`.
    pub file: String,
    /// Whether it has a URL, which then needs the password.
    pub has_url: bool,
    /// The things that a user should know.
    pub notes: Vec<String>,
}

type Object = Map<String, Value>;

#[derive(Default)]
struct Converter {
    variables: Variables,
    volumes: Object,
    configs: Object,
    notes: Vec<String>,
}

fn text_of(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// A service's `environment` as a mapping. A bare name stands for the variable of that name.
fn environment(service: &Object) -> Object {
    let pair = |(name, value): (&str, Option<String>)| {
        (name.to_owned(), value.unwrap_or_else(|| format!("${{{name}}}")).into())
    };
    let item = |item: &Value| {
        let text = text_of(item);
        pair(text.split_once('=').map_or((text.as_str(), None), |(name, value)| (name, Some(value.to_owned()))))
    };
    match service.get("environment") {
        Some(Value::Array(items)) => items.iter().map(item).collect(),
        // Coolify's own tools write a merged list as a mapping with numbers for its keys.
        Some(Value::Object(all)) => {
            let entry = |(key, value): (&String, &Value)| match key.parse::<u32>() {
                Ok(_) => item(value),
                Err(_) => pair((key, (!value.is_null()).then(|| text_of(value)))),
            };
            all.iter().map(entry).collect()
        }
        _ => Object::new(),
    }
}

fn slug(text: &str) -> String {
    Vec::from_iter(text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').filter(|word| !word.is_empty()))
        .join("-")
}

impl Converter {
    fn expand(&self, value: &mut Value, may_refer: bool) -> Result<(), String> {
        match value {
            Value::String(text) => self.variables.expand(text, may_refer).map(|expanded| *text = expanded),
            Value::Array(items) => items.iter_mut().try_for_each(|item| self.expand(item, may_refer)),
            Value::Object(entries) => entries.values_mut().try_for_each(|item| self.expand(item, may_refer)),
            _ => Ok(()),
        }
    }

    /// Finds the port behind a service's URL. A variable such as `SERVICE_URL_NAME_PORT` declares it.
    fn declare(
        &mut self,
        name: &str,
        environment: &mut Object,
        usual_port: Option<u16>,
    ) -> Result<Option<u16>, String> {
        let mut ports = Vec::new();
        for (variable, value) in environment {
            let written = text_of(value);
            let Some((label, port)) = address(variable) else {
                self.variables.suggest(variable, &written);
                continue;
            };
            if self.variables.labels.entry(label.to_owned()).or_insert_with(|| name.to_owned()) == name {
                ports.push(port);
            } else if written.starts_with('/') {
                return Err("its services share one domain by their paths".to_owned());
            }
            *value = format!("${{{variable}}}").into();
        }
        let main = ports.first().map(|_| {
            ports.iter().flatten().min_by_key(|port| Some(**port) != usual_port).copied().or(usual_port).unwrap_or(80)
        });
        let others = ports.iter().flatten().filter(|port| Some(**port) != main);
        self.notes.extend(others.map(|port| format!("warning: {name} has one URL, so its port {port} is not public")));
        Ok(main)
    }

    /// Turns directories into named volumes, and files with inline content into configs.
    fn mounts(&mut self, name: &str, service: &mut Object) -> Result<(), String> {
        let Some(Value::Array(items)) = service.remove("volumes") else { return Ok(()) };
        let (mut mounts, mut configs) = (Vec::new(), Vec::new());
        for mut item in items {
            let content =
                item.as_object_mut().and_then(|item| item.remove("content")).filter(|content| !content.is_null());
            self.expand(&mut item, false)?;
            let short = Vec::from_iter(item.as_str().unwrap_or_default().splitn(3, ':'));
            let part = |key: &str| item[key].as_str().unwrap_or_default();
            let (source, target, is_read_only) = match short[..] {
                _ if item.is_object() => (part("source"), part("target"), item["read_only"] == true),
                [source, target, ref options @ ..] => {
                    (source, target, options.iter().any(|all| all.split(',').any(|one| one == "ro")))
                }
                _ => ("", short[0], false),
            };
            let top = source.strip_prefix('/').map(|path| path.split('/').next().unwrap_or_default());
            if target.contains(':') {
                return Err(format!("{name} has a mount whose path has a colon"));
            } else if let Some(content) = content.as_ref().map(text_of) {
                let key = slug(&format!("{name}-{}", configs.len() + 1));
                configs.push(
                    json!({ "source": key, "target": target, "mode": content.starts_with("#!").then_some(0o755) }),
                );
                self.notes.extend(
                    content
                        .trim()
                        .is_empty()
                        .then(|| format!("warning: the file {target} of {name} is empty and read-only")),
                );
                self.configs.insert(key, json!({ "content": if content.is_empty() { "\n" } else { &content } }));
            } else if ["/etc/localtime", "/etc/timezone"].contains(&target) {
            } else if top.is_some_and(|top| top.is_empty() || SYSTEM_DIRECTORIES.contains(&top)) {
                return Err(format!("{name} mounts {source} of the host"));
            } else if part("type") == "tmpfs" || source.is_empty() {
                mounts.push(
                    json!({ "type": if part("type") == "tmpfs" { "tmpfs" } else { "volume" }, "target": target }),
                );
            } else {
                let key = Some(slug(source)).filter(|key| !key.is_empty()).unwrap_or_else(|| "data".to_owned());
                mounts.push(format!("{key}:{target}{}", if is_read_only { ":ro" } else { "" }).into());
                self.volumes.insert(key, json!({}));
            }
        }
        let lists = [("volumes", mounts), ("configs", configs)].into_iter().filter(|(_, list)| !list.is_empty());
        service.extend(lists.map(|(key, list)| (key.to_owned(), list.into())));
        Ok(())
    }

    /// Leaves the service one public port, behind the password. The others are bound to the loopback address.
    fn ports(&mut self, name: &str, service: &mut Object, http: Option<u16>) -> Result<(), String> {
        let mut ports = Vec::from_iter(http.map(|port| json!({ "target": port, "app_protocol": "http" })));
        let listed = service.remove("ports").and_then(|ports| ports.as_array().cloned()).unwrap_or_default();
        let (mut closed, mut has_udp) = (Vec::new(), false);
        for port in &listed {
            let text = text_of(port.get("target").unwrap_or(port));
            let mut parts = text.trim_end_matches("/tcp").rsplit(':');
            match (parts.next().unwrap_or_default(), parts.next().filter(|published| !published.is_empty())) {
                (target, _) if target.ends_with("/udp") || port["protocol"] == "udp" => has_udp = true,
                (target, _) if target.parse().ok() == http && http.is_some() => {}
                (target, published) => closed.push(format!("127.0.0.1:{}:{target}", published.unwrap_or(target))),
            }
        }
        if has_udp && http.is_none() && closed.is_empty() {
            return Err(format!("{name} needs a public UDP port"));
        }
        self.notes.extend(has_udp.then(|| format!("warning: the UDP ports of {name} are not public")));
        self.notes.extend(
            (!closed.is_empty())
                .then(|| format!("the TCP ports of {name} are closed; remove `127.0.0.1:` to open one")),
        );
        ports.extend(closed.into_iter().map(Value::from));
        service.extend((!ports.is_empty()).then(|| ("ports".to_owned(), ports.into())));
        Ok(())
    }

    fn service(
        &mut self,
        name: &str,
        service: &mut Object,
        http: Option<u16>,
        choices: &Choices<'_>,
    ) -> Result<(), String> {
        let restart =
            if service.get("exclude_from_hc") == Some(&true.into()) { "on-failure" } else { "unless-stopped" };
        service.retain(|key, value| {
            !key.starts_with("x-") && !DROPPED_KEYS.contains(&key.as_str()) && !value.is_null() && *value != json!({})
        });
        service.entry("restart").or_insert_with(|| restart.into());
        let networks =
            service.remove("networks").and_then(|networks| networks.as_object().cloned()).unwrap_or_default();
        let aliases = Vec::from_iter(networks.values().filter_map(|network| network["aliases"].as_array()).flatten());
        service.extend(
            (!aliases.is_empty()).then(|| ("networks".to_owned(), json!({ "default": { "aliases": aliases } }))),
        );
        for (key, value) in service.iter_mut().filter(|(key, _)| *key != "volumes") {
            self.expand(value, REFERRING_KEYS.contains(&key.as_str()))?;
        }
        self.mounts(name, service)?;
        self.ports(name, service, http)?;
        let image = Reference::parse(service.get("image").and_then(Value::as_str).unwrap_or_default()).ok();
        let image = image.filter(|image| !image.is_loopback()).ok_or_else(|| format!("{name} has no valid image"))?;
        let is_postgres = ["library/postgres", "postgis/postgis", "pgvector/pgvector"].contains(&image.repository())
            && http.is_none();
        let password = image::digest_of(choices.password.as_bytes());
        let mut settings = match http {
            Some(_) if choices.store_format < types::host::VISITORS_FORMAT => {
                Some(json!({ "routes": [{ "policy": { "password_sha256": password } }] }))
            }
            Some(_) => Some(json!({ "visitors": { "password_sha256": password } })),
            None => (is_postgres && choices.is_managed).then(|| json!({ "managed": true })),
        };
        self.notes.extend((is_postgres && !choices.is_managed).then(|| format!("{name} can be a managed PostgreSQL, with backups and failover: add `x-slipway: {{managed: true}}` to it")));
        // Its app and its URL would have the name twice.
        if let Some(settings) = &mut settings
            && name == choices.project
        {
            settings["app"] = json!(name);
        }
        service.extend(settings.map(|settings| ("x-slipway".to_owned(), settings)));
        Ok(())
    }

    fn file(&self, project: &str, services: &BTreeMap<String, Object>) -> String {
        let variables = self.variables.declared.borrow();
        let settings = Object::from_iter((!variables.is_empty()).then(|| ("variables".to_owned(), json!(*variables))));
        let services = services.iter().map(|(name, service)| (name.clone(), service.clone().into())).collect();
        emit::document(
            project,
            [
                ("services", services),
                ("volumes", self.volumes.clone()),
                ("configs", self.configs.clone()),
                ("x-slipway", settings),
            ],
        )
    }

    /// Adds its digest to the name of each image. A registry that fails is not asked again.
    fn pin(&mut self, services: &mut BTreeMap<String, Object>, pin: Pin<'_>) {
        let (mut digests, mut failed) = (BTreeMap::new(), Vec::new());
        for service in
            services.values_mut().filter(|service| service.get("x-slipway").is_none_or(|own| own["managed"].is_null()))
        {
            let written = text_of(&service["image"]);
            let Some(name) = Reference::parse(&written).ok().filter(|name| name.digest().is_none()) else { continue };
            let known = digests.entry(written.clone()).or_insert_with(|| {
                let found = (!failed.contains(&name.registry().to_owned())).then(|| pin(&name));
                let cause = found.as_ref().and_then(|found| found.as_ref().err());
                failed.extend(
                    cause
                        .filter(|error| error.fault() == types::Fault::RegistryUnreachable)
                        .map(|_| name.registry().to_owned()),
                );
                let cause = cause.map_or("its registry is unreachable", |error| &error.message);
                let note =
                    format!("warning: {written} has no digest, so another cluster may get another image: {cause}");
                found.and_then(Result::ok).or_else(|| {
                    self.notes.push(note);
                    None
                })
            });
            service
                .extend(known.as_ref().map(|digest| ("image".to_owned(), format!("{written}@sha256:{digest}").into())));
        }
    }
}

/// Reads a file as `project up` would, in a directory that has nothing else.
fn check(file: &str) -> Result<(), String> {
    let directory = Path::new("/template");
    let source = Memory { files: [(directory.join("compose.yaml"), file.into())].into(), ..Memory::default() };
    let without_place = |text: String| {
        let line = |line: &str| {
            line.strip_prefix("compose.yaml:")
                .and_then(|rest| rest.split_once(": "))
                .map_or(line, |(_, rest)| rest)
                .to_owned()
        };
        Vec::from_iter(text.lines().map(line)).join("\n")
    };
    let project = crate::load(&source, &Options { working_directory: directory.into(), ..Options::default() });
    let project = project.map_err(|error| without_place(error.to_string()))?;
    let mut mounts = project.services.values().flat_map(|service| &service.volumes);
    if mounts.any(|mount| matches!(mount.kind, MountKind::Bind { .. } | MountKind::Outside { .. })) {
        return Err("it mounts local files".to_owned());
    }
    Request::new(&source, &project, &Flags::default()).map(drop).map_err(|error| without_place(error.message))
}

/// `usual_port` is the port of a URL that names none.
pub(super) fn convert(
    text: &[u8],
    usual_port: Option<u16>,
    choices: &Choices<'_>,
    pin: Pin<'_>,
) -> Result<Converted, String> {
    let root = crate::parse_yaml("the template", text).map_err(|error| error.to_string())?;
    if root.to_string().contains("\\u0000") {
        return Err("it has a NUL character".to_owned());
    }
    let mut services: BTreeMap<String, Object> =
        serde_json::from_value(root["services"].clone()).map_err(|_| "it has no valid services")?;
    let (mut converter, mut ports) = (Converter::default(), BTreeMap::new());
    converter.variables.scan(&root["services"]);
    for (name, service) in &mut services {
        if let Some(key) = LOCAL_KEYS.into_iter().find(|key| service.contains_key(*key)) {
            return Err(format!("{name} has the key {key}, which needs local files"));
        }
        let mut variables = environment(service);
        ports.insert(name.clone(), converter.declare(name, &mut variables, usual_port)?);
        service.insert("environment".to_owned(), variables.into());
    }
    for (name, service) in &mut services {
        converter.service(name, service, ports[name], choices)?;
    }
    if choices.is_managed
        && services.values().all(|service| service.get("x-slipway").is_none_or(|own| own["managed"].is_null()))
    {
        converter.notes.push("warning: it has no PostgreSQL that could be managed".to_owned());
    }
    converter.notes.extend(
        ports
            .values()
            .all(Option::is_none)
            .then(|| "warning: it declares no URL; add `ports` to a service for one".to_owned()),
    );
    check(&converter.file(choices.project, &services))?;
    converter.pin(&mut services, pin);
    let file = converter.file(choices.project, &services);
    let declared = converter.variables.declared.take();
    let is_name_taken =
        services.values().any(|service| service.get("x-slipway").is_some_and(|own| !own["app"].is_null()));
    let home = format!("{}{}", choices.project, if is_name_taken { "-project" } else { "" });
    for (is_required, text) in [(true, "warning: it needs"), (false, "it takes the optional")] {
        let names = declared
            .iter()
            .filter(|(_, one)| one.stored && one.default.is_none() == is_required)
            .map(|(name, _)| name.as_str());
        let names = Vec::from_iter(names).join(", ");
        let note = format!("{text} {names}; after `slipway project up`: slipway env set NAME=- --app {home}");
        converter.notes.extend((!names.is_empty()).then_some(note));
    }
    let notes = converter.notes.iter().map(|note| os::text::printable(note, 2_000)).collect();
    Ok(Converted { file, has_url: ports.values().any(Option::is_some), notes })
}
