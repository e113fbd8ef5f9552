//! Translates an exported app into the request that imports it.

use api::controller::{NewApp, NewArtifact, NewImport, NewRelease, NewRoute, NewScale, NewTask, Task};
use stdx::IntoTree as _;
use types::app::{Map, Release};
use types::rollout::RolloutChange;
use types::route::{Route, RouteKind};
use types::secret::HIDDEN;
use types::{AppName, ProcessType};

use crate::apps::archive::Contents;

/// The request for an app called `name` in the cluster with `domain`, and notes about the settings that it omits.
pub(super) fn build(
    contents: &Contents,
    name: &AppName,
    domain: &str,
    artifacts: Vec<NewArtifact>,
) -> (NewImport, Vec<String>) {
    let mut notes = compose_notes(&contents.app.meta, contents.release.as_ref());
    let mut new = NewImport {
        app: settings(contents, name),
        service_prefix: contents.app.service_prefix().to_string(),
        links: contents.links.clone(),
        ..NewImport::default()
    };
    if let Some(old) = &contents.release {
        let release = release(contents, old);
        if release.deploy {
            new.scale = Some(scale(contents, old)).filter(|scale| !scale.new_processes.is_empty());
            new.autoscale = contents.app.autoscale.clone();
            new.autoscale.retain(|kind, _| old.processes.contains_key(kind));
        }
        new.release = Some(release);
        new.artifacts = artifacts;
        new.tasks = contents.tasks.iter().map(|old| (old.name.to_string(), task(old, &mut notes))).into_map();
    }
    for route in &contents.routes {
        let moved = moved(route, (&contents.app.name, &contents.domain), domain);
        if route.certificate.as_ref().is_some_and(|certificate| !certificate.automatic) {
            let shown = Route { domain: moved.clone().unwrap_or_else(|| route.domain.clone()), ..route.clone() };
            notes.push(format!("route {shown} needs its certificate again: keys are not exported"));
        }
        match moved {
            Some(domain) => new.routes.push(NewRoute { domain, ..NewRoute::from(route) }),
            None => new.default_route = Some(NewRoute { domain: String::new(), ..NewRoute::from(route) }),
        }
    }
    // The controller finds that out by itself for a Compose service, also in earlier versions.
    let is_service =
        new.release.as_ref().is_some_and(|release| release.meta.contains_key(types::compose::META_SERVICE));
    new.private = new.default_route.is_none() && !is_service && !has_public_web(contents);
    (new, notes)
}

/// Whether a route leads to every path of the process type that a default route would publish.
fn has_public_web(contents: &Contents) -> bool {
    let web = format!("{}-web", contents.app.service_prefix());
    contents
        .routes
        .iter()
        .any(|route| route.kind == RouteKind::Http && route.path.len() <= 1 && route.service.as_str() == web)
}

/// Notes about the ties to a Compose project, which the controller leaves out of an import.
fn compose_notes(meta: &Map, release: Option<&Release>) -> Vec<String> {
    let specs = release.into_iter().flat_map(|release| release.processes.values());
    let shared = specs.filter_map(|spec| spec.container.as_ref()).flat_map(|container| container.volume_owners.keys());
    let volumes = shared.map(|name| {
        format!("volume {name} was shared with another service: the imported app gets an empty one of its own")
    });
    let project = meta.get(types::compose::META_PROJECT).map(|project| {
        format!(
            "the imported app is not in the Compose project {project}, and cannot resolve the names of its services"
        )
    });
    project.into_iter().chain(volumes).collect()
}

fn settings(contents: &Contents, name: &AppName) -> NewApp {
    let old = &contents.app;
    let mut meta = old.meta.clone();
    meta.retain(|name, _| !name.starts_with("slipway-system-"));
    NewApp {
        name: Some(name.to_string()),
        meta: Some(meta),
        strategy: Some(old.strategy),
        deploy_timeout: Some(old.deploy_timeout),
        rollout: Some(RolloutChange {
            batch_size: Some(old.rollout.batch_size),
            settle_s: Some(old.rollout.settle_s),
            limit_s: Some(old.rollout.limit_s),
            canary: Some(old.rollout.canary.clone()),
            share_volumes: Some(old.rollout.share_volumes),
            warmup_s: old.rollout.warmup_s,
            watch_s: old.rollout.watch_s,
            accept_worse: old.rollout.accept_worse.then_some(true),
        }),
        keep: Some(old.keep),
        visitors: Some(old.visitors.clone()).filter(|visitors| !visitors.is_default()),
    }
}

/// The first release, without its hidden variables. It is deployed only if there are none.
fn release(contents: &Contents, old: &Release) -> NewRelease {
    let missing = contents.hidden();
    let known = |env: &Map| -> Map { env.clone().into_iter().filter(|(_, value)| value != HIDDEN).into_map() };
    let mut processes = old.processes.clone();
    for spec in processes.values_mut() {
        spec.env = known(&spec.env);
    }
    NewRelease {
        env: known(&old.env),
        files: Some(old.files.clone().into_iter().filter(|(name, _)| !missing.contains(name)).into_map()),
        meta: old.meta.clone(),
        processes,
        description: format!("import {} v{}", contents.app.name, old.version),
        deploy: missing.is_empty(),
        ..NewRelease::default()
    }
}

fn scale(contents: &Contents, release: &Release) -> NewScale {
    let old = &contents.app;
    let known = |kind: &ProcessType| release.processes.contains_key(kind);
    // A first deployment starts one `web` job, even if the exported app had none.
    let none = release.processes.keys().filter(|kind| kind.as_str() == "web").map(|kind| (kind.clone(), 0));
    let counts = contents.processes.clone().into_iter().filter(|(kind, _)| known(kind));
    let asleep = || old.wake.iter().filter(|(kind, _)| known(kind));
    let awake = asleep().map(|(kind, wake)| (kind.clone(), wake.count));
    NewScale {
        new_processes: none.chain(counts).chain(awake).into_map(),
        wake: asleep().map(|(kind, wake)| (kind.clone(), wake.idle_s)).into_map(),
        new_tags: old.tags.clone().into_iter().filter(|(kind, _)| known(kind)).into_map(),
        ..NewScale::default()
    }
}

fn task(old: &Task, notes: &mut Vec<String>) -> NewTask {
    let mut schedule = old.schedule.clone();
    if calendar::timetable::is_never_due(&schedule) {
        notes.push(format!("task {} has no schedule here: {schedule} is never due", old.name));
        schedule.clear();
    }
    NewTask {
        args: old.args.clone(),
        process_type: old.process_type.clone(),
        resources: old.resources.clone(),
        volumes: old.volumes.clone(),
        schedule,
        overlap: old.overlap,
        parts: old.parts,
        parallel: old.parallel,
        retries: old.retries,
        now: false,
    }
}

/// A route's domain in the new cluster, or `None` for the default route. Names below the old cluster's domain move below the new one's.
fn moved(route: &Route, old: (&AppName, &str), new: &str) -> Option<String> {
    let (name, domain) = old;
    let below = route.domain.strip_suffix(domain).and_then(|rest| rest.strip_suffix('.'));
    match below {
        Some(below) if below == name.as_str() && route.path == "/" => None,
        Some(below) => Some(format!("{below}.{new}")),
        None => Some(route.domain.clone()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ties_to_a_compose_project_are_reported() {
        let processes = serde_json::json!({ "web": { "container": { "volume_owners": { "data": "a2" } } } });
        let release = serde_json::json!({ "id": "r1", "app_id": "a1", "processes": processes });
        let release = serde_json::from_value(release).unwrap();
        let notes = compose_notes(&[("compose.project".to_owned(), "shop".to_owned())].into(), Some(&release));
        assert!(notes[0].contains("project shop") && notes[1].starts_with("volume data "), "{notes:?}");
        assert!(compose_notes(&Map::new(), None).is_empty());
    }

    #[test]
    fn app_without_routes_stays_private_unless_its_release_tells_the_controller_so() {
        let is_marked = |app_meta: serde_json::Value, release_meta: serde_json::Value| {
            let contents = serde_json::json!({
                "version": 1,
                "exported_at": "",
                "domain": "old.example",
                "app": { "id": "a1", "name": "api", "meta": app_meta },
                "release": { "id": "r1", "app_id": "a1", "processes": {}, "meta": release_meta },
            });
            let contents = serde_json::from_value(contents).unwrap();
            build(&contents, &"copy".parse().unwrap(), "new.example", Vec::new()).0.private
        };
        let (none, member) = (serde_json::json!({}), serde_json::json!({ "compose.project": "shop" }));
        assert!(is_marked(none.clone(), none.clone()));
        assert!(is_marked(member.clone(), none), "a push to a service gives a release without the service's name");
        assert!(!is_marked(member, serde_json::json!({ "compose.service": "api" })));
    }

    #[test]
    fn routes_move_to_the_new_domain() {
        let old: AppName = "blog".parse().unwrap();
        let route = |domain: &str, path: &str| {
            let json = serde_json::json!({ "id": "r1", "parent_ref": "", "service": "blog-web", "domain": domain, "path": path });
            moved(&serde_json::from_value(json).unwrap(), (&old, "old.example"), "new.example")
        };
        assert_eq!(route("blog.old.example", "/"), None);
        assert_eq!(route("blog.old.example", "/api").as_deref(), Some("blog.new.example"));
        assert_eq!(route("www.old.example", "/").as_deref(), Some("www.new.example"));
        assert_eq!(route("www.example.com", "/").as_deref(), Some("www.example.com"));
        assert_eq!(route("notold.example", "/").as_deref(), Some("notold.example"));
    }
}
