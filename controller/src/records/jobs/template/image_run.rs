//! Runs a job's image as Docker does: its first process, its declared volumes, its port and its health check.
//!
//! Process types whose `init` is absent belong to releases that ran otherwise, and keep doing so.

use types::app::{Image, ImageHealthcheck, ProcessSpec};
use types::job::{CheckKind, FirstProcess, HealthCheck, ImageRun, JobSpec, NetworkMode};
use types::listening::ranked_ports;

/// Docker's defaults for a health check.
const INTERVAL_MS: u64 = 30_000;
const TIMEOUT_MS: u64 = 30_000;
const RETRIES: u32 = 3;

/// The most that retries add to the start timeout, so that a rare check does not delay the rollback of a deployment.
const RETRIES_MS_MAX: u64 = 5 * 60_000;

/// The longest time of a health check, as for those that users set.
const CHECK_MS_MAX: u64 = 86_400_000;

/// The most declared volumes whose directories are created. Each is stored with every job.
const DIRECTORIES_MAX: usize = 64;

/// The settings of any job of an image. `init` is that of its process type.
pub(super) fn settings(image: &Image, init: bool) -> ImageRun {
    ImageRun {
        first_process: if init { FirstProcess::Init } else { FirstProcess::Program },
        directories: image.volumes.iter().take(DIRECTORIES_MAX).cloned().collect(),
        ..ImageRun::default()
    }
}

/// A one-off command in a terminal gets an init, unless it is the image's own.
pub(super) fn adapt_to_one_off(job: &mut JobSpec, image: Option<&Image>) {
    let is_own = image.is_some_and(|image| image.args().first() == job.args.first());
    if let Some(run) = job.image.as_mut().filter(|run| run.first_process == FirstProcess::Program && !is_own) {
        run.first_process = FirstProcess::InitWithTerminal;
    }
}

/// Set the port and the health check of a formation's job, which has its service already.
pub(super) fn adapt_to_formation(job: &mut JobSpec, image: Option<&Image>, spec: &ProcessSpec) {
    let check = check(image, spec, job.service.is_some());
    let has_inherited = check.as_ref() != own_check(spec);
    let Some(service) = &mut job.service else {
        job.check = check;
        return;
    };
    service.check = check.or(service.check.take());
    let Some(image) = image else { return };
    let Some(run) = &mut job.image else {
        if spec.ports.is_empty() {
            service.port = image.ports.first().copied().unwrap_or(service.port);
        }
        return;
    };
    // A Compose service has the ports and variables of its file.
    if spec.container.is_some() {
        return;
    }
    let ports = if spec.ports.is_empty() { ranked_ports(image) } else { Vec::new() };
    service.port = ports.first().copied().unwrap_or(service.port);
    if !spec.ports.is_empty() {
        job.env.insert("PORT".to_owned(), service.port.to_string());
    }
    // The image's check says nothing about the port that gets the requests.
    if super::is_web(&job.process_type)
        && job.network == NetworkMode::Bridge
        && (spec.ports.is_empty() || has_inherited)
    {
        run.any_port = spec.ports.is_empty() && image.ports.is_empty();
        run.ports = if ports.is_empty() { vec![service.port] } else { ports };
    }
}

pub(super) fn own_check(spec: &ProcessSpec) -> Option<&HealthCheck> {
    spec.ports.first().and_then(|port| port.check.as_ref()).or(spec.check.as_ref())
}

/// The check of a process type: its image's where that applies, or else its own.
pub(super) fn check(image: Option<&Image>, spec: &ProcessSpec, has_port: bool) -> Option<HealthCheck> {
    let own = own_check(spec);
    let applies = match spec.image_check {
        Some(is_wanted) => is_wanted && own.is_none_or(|own| own.kind == CheckKind::Tcp),
        None => spec.init.is_some() && has_port && own.is_none(),
    };
    let inherited = image.filter(|_| applies).and_then(|image| convert(image.healthcheck.as_ref()?, &image.shell));
    let Some(mut check) = inherited else { return own.cloned() };
    check.start_timeout_ms = check.start_timeout_ms.max(own.map_or(0, |own| own.start_timeout_ms));
    Some(check)
}

/// The start timeout is the time after which Docker would call a container unhealthy that never passes.
fn convert(check: &ImageHealthcheck, shell: &[String]) -> Option<HealthCheck> {
    let args = match check.test.split_first()? {
        (_, []) => return None,
        (form, args) if form == "CMD" => args.to_vec(),
        (form, line) if form == "CMD-SHELL" && shell.is_empty() => vec!["/bin/sh".into(), "-c".into(), line.join(" ")],
        (form, line) if form == "CMD-SHELL" => shell.iter().cloned().chain([line.join(" ")]).collect(),
        _ => return None,
    };
    let or = |millis: u64, default| if millis == 0 { default } else { millis.min(CHECK_MS_MAX) };
    let interval_ms = or(check.interval_ms, INTERVAL_MS);
    let threshold = if check.retries == 0 { RETRIES } else { check.retries };
    let retries_ms = interval_ms.saturating_mul(threshold.into()).min(RETRIES_MS_MAX);
    let default = HealthCheck::new(CheckKind::Exec { args });
    let start_timeout_ms =
        check.start_period_ms.saturating_add(retries_ms).clamp(default.start_timeout_ms, CHECK_MS_MAX);
    Some(HealthCheck {
        interval_ms,
        timeout_ms: or(check.timeout_ms, TIMEOUT_MS),
        threshold,
        start_timeout_ms,
        ..default
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use types::ProcessType;
    use types::app::{App, Artifact, Release};

    use super::super::{formation, once};
    use super::*;

    fn objects(image: &Value, kind: &str, spec: &Value) -> (App, Release, [Artifact; 1]) {
        let mut image = image.clone();
        image["name"] = json!("web:1");
        image["digest"] = json!("a".repeat(64));
        let app = json!({ "id": "a", "name": "blog" });
        let release = json!({ "id": "r", "app_id": "a", "processes": { kind: spec } });
        let artifact = json!({ "id": "i", "type": "image", "layers": [], "image": image });
        (
            serde_json::from_value(app).unwrap(),
            serde_json::from_value(release).unwrap(),
            [serde_json::from_value(artifact).unwrap()],
        )
    }

    fn job(image: &Value, kind: &str, spec: &Value) -> JobSpec {
        let (app, release, artifacts) = objects(image, kind, spec);
        let kind = ProcessType::parse(kind).unwrap();
        formation(&app, &release, &artifacts, &[(kind.clone(), 1)].into())
            .processes
            .remove(&kind)
            .unwrap()
            .template
            .spec
    }

    #[test]
    fn release_without_the_init_setting_runs_as_it_always_did() {
        let image = json!({ "ports": [22, 3000], "volumes": ["/data"], "healthcheck": { "test": ["CMD", "true"] } });
        let job = job(&image, "web", &json!({}));
        assert_eq!((&job.image, job.service.as_ref().unwrap().port), (&None, 22));
        assert_eq!(job.health_check().unwrap().kind, CheckKind::Tcp);
    }

    #[test]
    fn ports_are_ranked_unless_the_user_sets_one() {
        for (image, ports, any_port) in [
            (json!({ "ports": [22, 443, 2368, 3000, 8443, 9090] }), vec![3000, 2368, 22, 443, 8443, 9090], false),
            (json!({ "ports": [80, 4567], "env": { "PORT": "4567" } }), vec![4567, 80], false),
            (json!({ "ports": [80], "env": { "PORT": "3000" } }), vec![80, 3000], false),
            (json!({ "env": { "PORT": "3000" } }), vec![3000], true),
            (json!({ "env": { "PORT": "tcp://x" } }), vec![8080], true),
        ] {
            let job = job(&image, "web", &json!({ "init": false }));
            let run = job.image.unwrap();
            assert_eq!((job.service.unwrap().port, &run.ports, run.any_port), (ports[0], &ports, any_port), "{image}");
        }
        let job = job(
            &json!({ "ports": [80], "env": { "PORT": "80" } }),
            "web",
            &json!({ "init": true, "ports": [{ "port": 81 }] }),
        );
        assert_eq!((job.env["PORT"].as_str(), job.image.unwrap()), ("81", ImageRun::default()));
    }

    #[test]
    fn health_check_of_the_image_applies_to_ports_without_their_own() {
        let image = json!({ "healthcheck": { "test": ["CMD-SHELL", "a || b"], "start_period_ms": 5_000 } });
        let of_image = CheckKind::Exec { args: ["/bin/sh", "-c", "a || b"].map(String::from).into() };
        let own = CheckKind::Exec { args: vec!["own".to_owned()] };
        let tcp = json!([{ "port": 80, "check": { "kind": "tcp" } }]);
        for (kind, spec, wanted) in [
            ("web", json!({ "init": false }), Some(&of_image)),
            ("db", json!({ "init": false, "ports": [{ "port": 5432 }] }), Some(&of_image)),
            ("web", json!({ "init": false, "ports": tcp }), Some(&CheckKind::Tcp)),
            ("web", json!({ "init": false, "ports": tcp, "image_check": true }), Some(&of_image)),
            ("web", json!({ "init": false, "image_check": false }), Some(&CheckKind::Tcp)),
            ("worker", json!({ "init": false }), None),
            ("worker", json!({ "init": false, "image_check": true }), Some(&of_image)),
            ("worker", json!({ "init": false, "image_check": true, "check": { "kind": own } }), Some(&own)),
        ] {
            assert_eq!(job(&image, kind, &spec).health_check().map(|check| &check.kind), wanted, "{kind} {spec}");
        }
        let wanted = HealthCheck {
            kind: of_image,
            interval_ms: 30_000,
            timeout_ms: 30_000,
            threshold: 3,
            start_timeout_ms: 95_000,
        };
        assert_eq!(job(&image, "web", &json!({ "init": false })).health_check(), Some(&wanted));
    }

    #[test]
    fn one_off_command_of_its_own_gets_an_init_in_a_terminal() {
        let (app, release, artifacts) = objects(&json!({ "entrypoint": ["/init"] }), "web", &json!({ "init": false }));
        let first =
            |program: &str| once(&app, &release, &artifacts, None, &[program.to_owned()]).image.unwrap().first_process;
        assert_eq!([first("/init"), first("sh")], [FirstProcess::Program, FirstProcess::InitWithTerminal]);
    }
}
