//! The parts of a backup's objects that belong to an app, and the order in which a restore needs them.

use std::collections::BTreeSet;

use api::controller::BackupObject;
use types::app::App;
use types::provider::Resource;
use types::{AppId, AppName, ArtifactId, Digest};

/// Whether an object starts jobs or copies a volume, and so has to wait for its app's data. Returns that app.
pub(crate) fn starts(object: &BackupObject) -> Option<&AppId> {
    match object {
        BackupObject::Formation(formation) => Some(&formation.app),
        BackupObject::Task { app, .. } | BackupObject::Standby { app, .. } => Some(app),
        _ => None,
    }
}

/// The blobs that an object refers to.
pub(crate) fn blobs(object: &BackupObject) -> Vec<&Digest> {
    match object {
        BackupObject::Artifact(artifact) => artifact.own_layers().iter().collect(),
        BackupObject::Repository { repository, .. } => repository.packs.iter().map(|pack| &pack.digest).collect(),
        _ => Vec::new(),
    }
}

/// All apps, including those of datastores.
pub(crate) fn apps(objects: &[BackupObject]) -> impl Iterator<Item = &App> {
    objects.iter().filter_map(|object| if let BackupObject::App(app) = object { Some(&**app) } else { None })
}

/// The resources that an app uses.
pub(crate) fn resources<'a>(objects: &'a [BackupObject], app: &'a AppId) -> impl Iterator<Item = &'a Resource> {
    let all = objects
        .iter()
        .filter_map(|object| if let BackupObject::Resource(resource) = object { Some(resource) } else { None });
    all.filter(move |resource| resource.apps.contains(app))
}

/// Give an app of a backup the name that it has now. The routes of its former default address are dropped, because that address
/// went with the name.
pub(crate) fn rename(objects: &mut Vec<BackupObject>, app: &App, name: &AppName, domain: &str) {
    let address = format!("{}.{domain}", app.name);
    objects.retain_mut(|object| match object {
        BackupObject::App(saved) if saved.id == app.id => {
            saved.name = name.clone();
            true
        }
        BackupObject::Route(route) => route.domain != address,
        _ => true,
    });
}

/// The objects of these apps and resources. A datastore's app has the id of its resource. References to other apps are kept
/// if those are in `existing`.
pub(crate) fn of(objects: Vec<BackupObject>, ids: &BTreeSet<String>, existing: &BTreeSet<AppId>) -> Vec<BackupObject> {
    let has = |id: &AppId| ids.contains(id.as_str());
    let stays = |id: &AppId| has(id) || existing.contains(id);
    let mut artifacts = BTreeSet::<ArtifactId>::new();
    let mut providers = BTreeSet::new();
    let mut domains = BTreeSet::new();
    let is_owned = |route: &types::route::Route| route.parent_ref.rsplit('/').next().is_some_and(|id| ids.contains(id));
    for object in &objects {
        match object {
            BackupObject::Release(release) if has(&release.app_id) => {
                artifacts.extend(release.artifacts.iter().cloned())
            }
            BackupObject::Resource(resource) if ids.contains(resource.id.as_str()) => {
                providers.insert(resource.provider.clone());
            }
            BackupObject::Route(route) if is_owned(route) => drop(domains.insert(route.domain.clone())),
            _ => {}
        }
    }
    let keep = |object: &mut BackupObject| match object {
        BackupObject::App(app) => has(&app.id),
        BackupObject::Artifact(artifact) => artifacts.contains(&artifact.id),
        BackupObject::Release(release) => has(&release.app_id),
        BackupObject::Deployment(deployment) => has(&deployment.app),
        BackupObject::Links { app, to } => {
            to.retain(stays);
            has(app)
        }
        BackupObject::Route(route) => is_owned(route),
        BackupObject::Certificate { domain, .. } => domains.contains(domain),
        BackupObject::Provider(provider) => providers.contains(&provider.id),
        BackupObject::Resource(resource) => {
            resource.apps.retain(has);
            resource.linked.retain(has);
            ids.contains(resource.id.as_str())
        }
        BackupObject::Datastore(datastore, _) | BackupObject::ArchivedDatastore { datastore, .. } => {
            has(&datastore.app)
        }
        BackupObject::Formation(formation) => has(&formation.app),
        BackupObject::HostTimeouts { app, .. } => app.as_ref().is_some_and(has),
        BackupObject::Assignment(assignment) => has(&assignment.app),
        BackupObject::AlertDestination(record) => record.app.as_ref().is_some_and(has),
        BackupObject::Connection(record, _) => has(&record.app),
        BackupObject::Registries(record) => record.app.as_ref().is_some_and(has),
        BackupObject::AppNetwork { app, .. }
        | BackupObject::Repository { app, .. }
        | BackupObject::Standby { app, .. }
        | BackupObject::Task { app, .. } => has(app),
        // A revision is of no use without the releases of all its services.
        BackupObject::Revision { revision, .. } => revision.services.values().all(|service| has(&service.app)),
        // These belong to the cluster. Restoring a revoked key or token with an app would be a surprise.
        BackupObject::Keep(_)
        | BackupObject::Network(_)
        | BackupObject::Reservation { .. }
        | BackupObject::LogRetention(_)
        | BackupObject::StackUpdates(_)
        | BackupObject::RouteTimeouts(_)
        | BackupObject::TrustedProxies(_)
        | BackupObject::SignInHost(_)
        | BackupObject::Traces { .. }
        | BackupObject::NameServers { .. }
        | BackupObject::Oidc(_)
        | BackupObject::GithubApp(_)
        | BackupObject::Sink(_)
        | BackupObject::User(_)
        | BackupObject::Key(_)
        | BackupObject::Token(_) => false,
    };
    let mut objects = objects;
    objects.retain_mut(keep);
    objects
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn app_comes_with_its_own_objects_and_no_dangling_references() {
        let objects = json!([
            {"app": {"id": "a", "name": "shop"}}, {"app": {"id": "b", "name": "blog"}},
            {"links": {"app": "a", "to": ["b", "c"]}}, {"links": {"app": "b", "to": ["a"]}},
            {"resource": {"id": "r", "provider": "p", "apps": ["a", "b"]}},
            {"formation": {"app": "a", "release": "v", "current": true, "processes": {}}},
        ]);
        let objects: Vec<BackupObject> = serde_json::from_value(objects).unwrap();
        let chosen = of(objects, &["a".to_owned(), "r".to_owned()].into(), &["c".parse().unwrap()].into());
        let chosen = json!(chosen);
        assert_eq!(chosen.as_array().unwrap().len(), 4);
        assert_eq!((&chosen[1]["links"]["to"], &chosen[2]["resource"]["apps"]), (&json!(["c"]), &json!(["a"])));
    }
}
