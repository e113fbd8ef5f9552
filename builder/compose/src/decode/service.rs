//! The conversion of one service.

use std::collections::BTreeMap;

use stdx::IntoTree as _;

use super::{Decoder, last_of_each};
use crate::node::{Field, Value};
use crate::reader::is_remote;
use crate::{
    Attachment, Build, Condition, Dependency, Error, Healthcheck, Link, Restart, Service, Ulimit, shell_split,
};

/// The kernel's default of `cpu_period`.
const CPU_PERIOD_MICROS: f64 = 100_000.0;

impl Decoder<'_, '_> {
    pub(super) fn service(&mut self, field: &Field) -> Result<Service, Error> {
        let links = self.links(field)?;
        let service = Service {
            image: field.string("image"),
            build: field.read("build", |build| self.build(build))?,
            pull_policy: field.read("pull_policy", pull_policy)?,
            platform: field.string("platform"),
            command: field.read("command", |command| self.command(command))?,
            entrypoint: field.read("entrypoint", |command| self.command(command))?,
            environment: self.environment(field)?,
            ports: self.ports(field, "ports")?,
            expose: self.ports(field, "expose")?,
            volumes: self.mounts(field)?,
            secrets: self.file_references(field, "secrets", "/run/secrets/")?,
            configs: self.file_references(field, "configs", "/")?,
            depends_on: self.dependencies(field, &links)?,
            links,
            networks: self.networks(field)?,
            container_name: field.string("container_name"),
            hostname: field.string("hostname"),
            healthcheck: field.read("healthcheck", healthcheck)?,
            scale: either(field, "scale", "deploy.replicas", |count| count.integer().map(Some))?,
            cpus: cpus(field)?,
            mem_limit: either(field, "mem_limit", "deploy.resources.limits.memory", Field::size)?,
            pids_limit: either(field, "pids_limit", "deploy.resources.limits.pids", positive)?,
            shm_size: field.read("shm_size", Field::size)?.flatten(),
            ulimits: field.entries_of("ulimits").iter().map(ulimit).collect::<Result<_, _>>()?,
            restart: self.restart(field)?,
            user: field.string("user"),
            working_dir: field.string("working_dir"),
            init: field.read("init", Field::flag)?,
            stop_signal: field.string("stop_signal"),
            stop_grace_period: field.read("stop_grace_period", Field::duration)?,
            profiles: distinct_texts(field, "profiles"),
            settings: crate::extension::read(field)?,
        };
        if service.image.is_none() && service.build.is_none() && field.get("provider").is_none() {
            return Err(field.error("the service has neither `image` nor `build`"));
        }
        if service.container_name.is_some() && service.scale.is_some_and(|scale| scale > 1) {
            let finding = field.require("container_name")?.finding("several replicas cannot have one container name");
            return Err(finding.with_hint("Remove `container_name`.").into());
        }
        Ok(service)
    }

    fn build(&mut self, field: &Field) -> Result<Build, Error> {
        let dockerfile_inline = field.string("dockerfile_inline");
        let dockerfile = field.string("dockerfile");
        if dockerfile.is_some() && dockerfile_inline.is_some() {
            return Err(field.error("`dockerfile` and `dockerfile_inline` exclude each other"));
        }
        let args = self.pairs(field, "args")?;
        Ok(Build {
            context: match field.get("context") {
                Some(context) if is_remote(context.text()) => context.text().into(),
                Some(context) => self.reader.path(context.node, context.text()),
                None => field.node.origin.scope.directory.clone(),
            },
            dockerfile: dockerfile.or_else(|| dockerfile_inline.is_none().then(|| "Dockerfile".to_owned())),
            dockerfile_inline,
            args: args.into_iter().filter_map(|(name, value)| Some((name, value?))).into_map(),
            target: field.string("target"),
            secrets: self.file_references(field, "secrets", "")?,
            no_cache: field.is_set("no_cache")?,
        })
    }

    fn command(&mut self, field: &Field) -> Result<Vec<String>, Error> {
        if matches!(field.node.value, Value::List(_)) {
            return Ok(texts(field));
        }
        let hint = "To use a shell, write the command as a list: [sh, -c, 'COMMAND'].";
        let split = shell_split::split(field.text()).map_err(|message| field.finding(message).with_hint(hint))?;
        if let Some(operator) = split.operator {
            let message = format!("no shell runs the command, so the text from the first `{operator}` on is dropped");
            self.reader.notes.push(field.finding(message).with_hint(hint));
        }
        Ok(split.words)
    }

    /// Fails at `user` unless `name` is an enabled service.
    fn check_enabled(&self, name: &str, user: &Field) -> Result<(), Error> {
        self.defined("services", name, user)?;
        if self.enabled.contains(name) {
            return Ok(());
        }
        let finding = user.finding(format!("the service {name} is not in an enabled profile"));
        Err(finding
            .with_hint("Enable one of its profiles with --profile, or set `required: false` in `depends_on`.")
            .into())
    }

    fn links(&mut self, field: &Field) -> Result<Vec<Link>, Error> {
        let mut links = Vec::new();
        for item in last_of_each(field.items_of("links"), Field::text) {
            let (service, alias) = item.text().split_once(':').unwrap_or((item.text(), item.text()));
            if field.node.get("depends_on").and_then(|names| names.get(service)).is_none() {
                self.check_enabled(service, &item)?;
            }
            if self.enabled.contains(service) {
                links.push(Link { service: service.to_owned(), alias: alias.to_owned() });
            }
        }
        Ok(links)
    }

    fn dependencies(&mut self, field: &Field, links: &[Link]) -> Result<BTreeMap<String, Dependency>, Error> {
        let linked = Dependency { condition: Condition::Started, required: true, restart: true };
        let mut dependencies: BTreeMap<_, _> = links.iter().map(|link| (link.service.clone(), linked)).into_map();
        for (name, entry) in field.entries_of("depends_on") {
            let condition = entry.require("condition")?;
            let dependency = Dependency {
                condition: match condition.text() {
                    "service_started" => Condition::Started,
                    "service_healthy" => Condition::Healthy,
                    "service_completed_successfully" => Condition::CompletedSuccessfully,
                    _ => {
                        return Err(
                            condition.expected("service_started, service_healthy or service_completed_successfully")
                        );
                    }
                },
                required: entry.read("required", Field::flag)?.unwrap_or(true),
                restart: entry.is_set("restart")?,
            };
            self.defined("services", name, &entry)?;
            if dependency.required || self.enabled.contains(name) {
                self.check_enabled(name, &entry)?;
                dependencies.insert(name.to_owned(), dependency);
            }
        }
        Ok(dependencies)
    }

    fn networks(&mut self, field: &Field) -> Result<BTreeMap<String, Attachment>, Error> {
        let mut networks = BTreeMap::new();
        for (name, entry) in field.entries_of("networks") {
            if field.string("network_mode").is_some() {
                return Err(field.require("network_mode")?.error("`network_mode` and `networks` exclude each other"));
            }
            if name != "default" {
                self.defined("networks", name, &entry)?;
            }
            networks.insert(name.to_owned(), Attachment { aliases: distinct_texts(&entry, "aliases") });
        }
        if networks.is_empty() {
            networks.insert("default".to_owned(), Attachment::default());
        }
        Ok(networks)
    }

    fn restart(&mut self, service: &Field) -> Result<Option<Restart>, Error> {
        let given = |path| service.get(path).filter(|field| !field.text().is_empty());
        let Some(field) = given("deploy.restart_policy.condition").or_else(|| given("restart")) else {
            return Ok(None);
        };
        Ok(Some(match field.text() {
            "no" | "none" => Restart::No,
            "always" | "any" => Restart::Always,
            "unless-stopped" => Restart::UnlessStopped,
            "on-failure" => Restart::OnFailure,
            text if text.strip_prefix("on-failure:").is_some_and(|count| count.parse::<u32>().is_ok()) => {
                self.reader.notes.push(field.finding("the number of attempts has no effect: restarts are not limited"));
                Restart::OnFailure
            }
            _ => return Err(field.expected("no, always, on-failure or unless-stopped")),
        }))
    }
}

fn texts(list: &Field) -> Vec<String> {
    list.items().iter().map(|item| item.text().to_owned()).collect()
}

fn distinct_texts(parent: &Field, list: &str) -> Vec<String> {
    last_of_each(parent.get(list).as_ref().map(texts).unwrap_or_default(), String::clone)
}

/// Reads a setting that has two spellings.
fn either<'a, T: PartialEq>(
    service: &Field<'a>,
    short: &str,
    long: &str,
    convert: impl Fn(&Field<'a>) -> Result<Option<T>, Error>,
) -> Result<Option<T>, Error> {
    match (service.read(short, &convert)?.flatten(), service.read(long, &convert)?.flatten()) {
        (Some(first), Some(second)) if first != second => {
            Err(service.require(short)?.error(format!("the value differs from that of `{long}`")))
        }
        (first, second) => Ok(first.or(second)),
    }
}

/// Reads a limit, in which 0 and negative numbers mean that there is none.
fn positive(field: &Field) -> Result<Option<u64>, Error> {
    Ok(u64::try_from(field.integer::<i64>()?).ok().filter(|number| *number != 0))
}

fn cpus(service: &Field) -> Result<Option<f64>, Error> {
    let cores = either(service, "cpus", "deploy.resources.limits.cpus", |field| {
        let cores = field.text().parse::<f64>().ok().filter(|cores| cores.is_finite() && *cores >= 0.0);
        Ok(Some(cores.ok_or_else(|| field.expected("a number of CPUs such as 0.5"))?).filter(|cores| *cores > 0.0))
    })?;
    let period = service.read("cpu_period", positive)?.flatten().map_or(CPU_PERIOD_MICROS, |period| period as f64);
    match service.read("cpu_quota", positive)?.flatten() {
        Some(_) if cores.is_some() => {
            Err(service.require("cpu_quota")?.error("`cpu_quota` and `cpus` exclude each other"))
        }
        Some(quota) => Ok(Some(quota as f64 / period)),
        None => Ok(cores),
    }
}

fn ulimit((name, field): &(&str, Field)) -> Result<(String, Ulimit), Error> {
    let limit = |part| if field.is_map() { field.require(part)?.integer() } else { field.integer() };
    Ok(((*name).to_owned(), Ulimit { soft: limit("soft")?, hard: limit("hard")? }))
}

fn pull_policy(field: &Field) -> Result<String, Error> {
    match field.text() {
        "if_not_present" => Ok("missing".to_owned()),
        policy @ ("always" | "never" | "build" | "missing" | "refresh" | "daily" | "weekly") => Ok(policy.to_owned()),
        policy if policy.strip_prefix("every_").and_then(crate::units::parse_duration).is_some() => {
            Ok(policy.to_owned())
        }
        _ => Err(field.expected("always, never, build, missing, daily, weekly or every_DURATION")),
    }
}

fn healthcheck(field: &Field) -> Result<Healthcheck, Error> {
    let test = field.read("test", |test| {
        let Value::List(_) = test.node.value else { return Ok(vec!["CMD-SHELL".to_owned(), test.text().to_owned()]) };
        let words = texts(test);
        match words.first().map(String::as_str) {
            Some("CMD" | "CMD-SHELL") if words.len() == 1 => Err(test.error("the test has no command")),
            None | Some("CMD" | "CMD-SHELL" | "NONE") => Ok(words),
            Some(_) => Err(test.error("the list must start with CMD, CMD-SHELL or NONE")),
        }
    })?;
    Ok(Healthcheck {
        test: if field.is_set("disable")? {
            Some(vec!["NONE".to_owned()])
        } else {
            test.filter(|words| !words.is_empty())
        },
        interval: field.read("interval", Field::duration)?,
        timeout: field.read("timeout", Field::duration)?,
        start_period: field.read("start_period", Field::duration)?,
        start_interval: field.read("start_interval", Field::duration)?,
        retries: field.read("retries", Field::integer)?,
    })
}
