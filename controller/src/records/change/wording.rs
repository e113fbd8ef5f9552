//! Puts a request into words for the audit log. Pure.
//!
//! In a phrase, `{0}` is a parameter of the path, and `{}` the name of the changed object. `{app}` stays in the stored entry, and
//! becomes the name of an app that the reader may see.

use api::controller::TABLE;
use rpc_server::serve::match_path;
use types::app::Event;

/// The placeholder for an app's name.
pub(crate) const APP: &str = "{app}";

/// The phrase of each endpoint that is recorded.
const PHRASES: &str = "\
APP_CREATE created {app}
APP_UPDATE changed the settings of {app}
APP_META changed the metadata of {app}
APP_RENAME renamed {0} to {}
APP_DELETE deleted {app}
PROTECTION_SET changed the protection of {app}
CONFIRM confirmed a request
HOST_PORT_RULE_SET changed the role that host ports need
APP_COLLECT deleted old releases of {app}
IMPORT imported {app}
DECLARED_SET applied the declared tasks and job counts of {app}
COMPOSE_UP applied the file of project {0} to {app}
COMPOSE_DOWN took {app} down with project {0}
COMPOSE_EXPORT exported the settings and variables of {app}
TRASH_UNDELETE brought {} back from the trash
TRASH_PURGE purged {} from the trash
KEEP_SET changed how long releases, events and the trash are kept
HOST_TIMEOUT_SET changed the cluster's host timeout
APP_HOST_TIMEOUT_SET changed the host timeout of {app}
DATASTORE_HOST_TIMEOUT_SET changed the host timeout of the database of {app}
LINKS_SET changed the links of {app}
NETWORK_SET changed the network policy
APP_NETWORK_SET changed the network exceptions of {app}
ENCRYPTION_CHANGE changed the encryption between hosts
APP_RELEASE_SET made a release of {app} current without a deployment
RELEASE_CREATE released {app} {}
RELEASE_DELETE deleted release {1} of {app}
VARIABLE read the variable {1} of {app}
RING_ROTATE rotated the key that encrypts config variables
ARTIFACT_CREATE stored a slug or an image
IMAGE_CREATE stored an image
IMAGE_DELETE deleted an image
IMAGE_LAYERS announced the layers of an image
IMAGE_PULL pulled an image for {app}
IMAGE_USE used an image in {app}
LAYER_CREATE uploaded a layer
REGISTRY_SET stored the cluster's settings for the registry {0}
REGISTRY_DELETE removed the cluster's settings for the registry {0}
REGISTRY_MIRROR_SET changed the mirror of Docker Hub
REGISTRY_CATALOG_SET changed the catalog of ready-made apps
APP_REGISTRY_SET stored the settings of {app} for the registry {1}
APP_REGISTRY_DELETE removed the settings of {app} for the registry {1}
FORMATION_SET scaled {app} {}
FORMATION_DELETE stopped all jobs of a release of {app}
SCALE scaled {app} {}
AUTOSCALE_SET set the autoscaling of {1} in {app}
AUTOSCALE_DELETE turned off the autoscaling of {1} in {app}
JOB_STOP stopped a job of {app}
JOB_RUN ran a command in a new job of {app}
JOB_EXEC ran a command in a running job of {app}
TASK_SET set the task {1} of {app}
TASK_RUN ran the task {1} of {app}
TASK_DELETE deleted the task {1} of {app}
DEPLOY deployed a release of {app}
DEPLOYMENT_ABORT aborted a deployment of {app}
DEPLOYMENT_PAUSE paused a deployment of {app}
DEPLOYMENT_RESUME resumed a deployment of {app}
ROUTE_CREATE added the route {} to {app}
ROUTE_UPDATE changed the route {} of {app}
ROUTE_DELETE removed the route {} from {app}
MAINTENANCE_SET switched the maintenance mode of {app}
ACME_SET turned automatic certificates on
ACME_DELETE turned automatic certificates off
PROVIDER_CREATE registered the provider {}
PROVIDER_DELETE removed the provider {0}
RESOURCE_CREATE created a resource for {app}
RESOURCE_SET registered a resource for {app}
RESOURCE_DELETE deleted a resource of {app}
RESOURCE_ROTATE rotated the credentials of a resource of {app}
RESOURCE_ATTACH attached a resource to {app}
RESOURCE_DETACH detached a resource from {app}
RESOURCE_OPERATION_START added, rotated or removed a resource of {app}
DATASTORE_CHANGE changed the database of {app}
DATASTORE_TOOL ran a tool on the database of {app}
DATASTORE_LOGINS read the logins of the database of {app}
DATASTORE_CONNECT opened a tunnel to the database of {app}
DATASTORE_EXPORT exported a backup of the database of {app}
OPERATION_CANCEL cancelled an operation of {app}
VOLUME_DECOMMISSION decommissioned the volume {1} of {app}
VOLUME_CREATE created the volume {1} of {app}
VOLUME_FILL uploaded files to the volume {1} of {app}
VOLUME_DELETE deleted the volume {1} of {app}
VOLUME_MOVE_START moved the volume {1} of {app}
VOLUME_MOVE_CANCEL cancelled the move of the volume {1} of {app}
VOLUME_RESTORE restored the volume {1} of {app} from the backups
STANDBY_SET set a standby for the volume {1} of {app}
STANDBY_DELETE removed the standby of the volume {1} of {app}
STANDBY_PROMOTE promoted the standby of the volume {1} of {app}
SNAPSHOT_CREATE took a snapshot of the volume {1} of {app}
SNAPSHOT_DELETE deleted the snapshot {1}@{2} of {app}
STACK_SET updated the stack
BUILD_CREATE started a build of {app}
BUILD_UPLOAD uploaded code to {app}
BUILD_CANCEL cancelled a build of {app}
BUILD_SET recorded a build of {app}
REPOSITORY_SET updated the git repository of {app}
RECEIVER_START started the git receiver
SINK_CREATE added a log sink to {app}
SINK_DELETE removed a log sink from {app}
LOG_RETENTION_SET changed how long logs are kept
ROUTE_TIMEOUTS_SET changed the timeouts of client connections
ALERT_DESTINATION_CREATE added an alert destination to {app}
ALERT_DESTINATION_DELETE removed an alert destination from {app}
ALERT_TEST sent a test alert for {app}
DOMAIN_SET changed the cluster's domain
ENTRY_SET changed the name servers and public addresses
BACKUP exported all apps with their secrets
BACKUP_OBJECTS exported all apps with their secrets
RESTORE_BEGIN began to restore a backup
RESTORE_OBJECT restored a part of {app} from a backup
RESTORE_END restored a backup
BACKUPS_OFF turned scheduled backups off
BACKUPS_RESUME resumed what a rehearsal had paused
BACKUP_KEY read the recovery key of the backups
BACKUP_OPERATION_START started an operation on the backups
BACKUP_OPERATION_CANCEL cancelled an operation on the backups
KEY_CREATE registered the SSH key {}
KEY_DELETE removed the SSH key {}
HOST_DRAIN drained the host {0}
HOST_UNDRAIN let the host {0} take jobs again
INVITATION_CREATE invited a host
PREVIEW_SETTINGS_SET changed the preview settings of {app}
PREVIEW_SETTINGS_DELETE turned previews off for {app}
PREVIEW_CREATE opened the preview {app}
PREVIEW_DELETE ended the preview {app}
PREVIEW_RESET reset the preview {app}
PROMOTE promoted code to {app} {}
CONNECTION_SET set the repository connection of {app}
CONNECTION_DELETE disconnected {app} from its repository
CONNECTION_SYNC polled the repository of {app}
CONNECTION_WEBHOOK added a webhook to the repository of {app}
CONNECTION_PAUSE paused deployments from the repository of {app}
CONNECTION_RESUME resumed deployments from the repository of {app}
CONNECTION_APPROVE approved a pull request of {app}
GITHUB_APP_CREATE created the GitHub App {}
GITHUB_APP_DELETE removed the GitHub App {}
TOKEN_CREATE created the token {}
TOKEN_DELETE revoked the token {}
USER_INVITE invited {}
USER_DELETE removed the user {0}
USER_ROLE_SET changed the roles of {0}
USER_ASSIGN assigned {} to {0}
PASSKEY_CREATE added a passkey
PASSKEY_DELETE removed a passkey
DEVICE_APPROVE approved a login of the CLI
SIGN_IN_DEVICE logged the CLI in with the token {}
SIGN_IN_PASSKEY signed in with a passkey
SESSION_CREATE signed a browser in with a token
SESSION_DELETE signed out a browser of {}
SIGN_IN_LINK_CREATE created a sign-in link
SIGN_IN_LINK signed in with a link
SIGN_IN_OIDC signed in through the identity provider
OIDC_SET set up the identity provider
OIDC_RULE_SET changed a rule of the identity provider
OIDC_DELETE turned the identity provider off";

/// The endpoints whose caller gets secrets or data, with a description of those.
const SECRETS: &str = "\
VARIABLE the variable {1}
COMPOSE_EXPORT all variables
JOB_RUN all variables and data, through a command
JOB_EXEC all variables and data, through a command
DATASTORE_LOGINS the logins of its database
DATASTORE_EXPORT a backup of its database
BACKUP all secrets of all apps
BACKUP_OBJECTS all secrets of all apps
BACKUP_KEY the recovery key of the backups";

fn row(table: &'static str, endpoint: &str) -> Option<&'static str> {
    table.lines().find_map(|line| line.strip_prefix(endpoint)?.strip_prefix(' '))
}

/// The table's text for a request, which is a method and a path.
fn fill(table: &'static str, request: &str, object: &str) -> Option<String> {
    let (method, path) = request.split_once(' ')?;
    let path = Vec::from_iter(path.split('/'));
    let (text, params) = TABLE.iter().filter(|entry| entry.method.eq_ignore_ascii_case(method)).find_map(|entry| {
        let params = match_path(&Vec::from_iter(entry.path.split('/')), &path)?;
        Some((row(table, entry.name)?, params))
    })?;
    let mut parts = text.split('{');
    let mut words = parts.next()?.to_owned();
    for (name, rest) in parts.filter_map(|part| part.split_once('}')) {
        let value = name.parse().ok().and_then(|index: usize| params.get(index)).map_or(object, String::as_str);
        words += &if name == "app" { APP.to_owned() } else { os::text::printable(value, 200) };
        words += rest;
    }
    Some(words.replace("  ", " ").trim_end().to_owned())
}

/// The name of the object of an event, as far as its data has one.
fn object(event: &Event) -> Option<String> {
    let data: serde_json::Value = serde_json::from_str(&event.data).ok()?;
    let text = |name: &str| data[name].as_str().filter(|text| !text.is_empty());
    Some(match event.object_type.as_str() {
        "release" => {
            format!("v{}{}", data["version"], text("description").map(|text| format!(": {text}")).unwrap_or_default())
        }
        "route" | "route_deletion" if data["type"] == "tcp" => format!("tcp:{}", data["port"]),
        "route" | "route_deletion" => {
            format!("{}{}", text("domain")?, text("path").filter(|path| *path != "/").unwrap_or_default())
        }
        "token" => format!("{} ({})", text("name")?, text("role")?),
        "key" | "key_deletion" => format!("{} {}", text("fingerprint")?, text("comment").unwrap_or_default()),
        "scale" | "scale_request" => {
            let counts = data["new_processes"].as_object().or(data["processes"].as_object())?;
            format!("to {}", Vec::from_iter(counts.iter().map(|(kind, count)| format!("{kind}={count}"))).join(" "))
        }
        _ => text("name")?.to_owned(),
    })
}

/// A request in words, with the events of its change if they are known.
pub(crate) fn action(request: &str, events: &[Event]) -> String {
    let is_release = |event: &&Event| event.object_type == "release";
    let object = events.iter().filter(is_release).chain(events).find_map(object).unwrap_or_default();
    fill(PHRASES, request, &object).unwrap_or_else(|| format!("changed {APP}"))
}

/// The secrets that a request hands out, if it always does.
pub(super) fn secret(request: &str) -> Option<String> {
    fill(SECRETS, request, "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_endpoint_that_changes_something_has_a_phrase() {
        // These only compute a response, or are written without an entry.
        let silent = "COMPOSE_PLAN PLAN NETWORK_PROBE REGISTRY_ACCESS JOB_SET JOB_ATTACH VOLUME_SET STACK_LAYER CONNECTION_STATE_SET \
            APP_LOGIN_CREATE CONNECTION_TOKEN PASSKEY_START SIGN_IN_PASSKEY_START SIGN_IN_OIDC_START";
        let is_silent = |name| silent.split(' ').any(|other| other == name);
        let lacking = TABLE
            .iter()
            .filter(|entry| entry.method != "get" && row(PHRASES, entry.name).is_none() && !is_silent(entry.name));
        assert_eq!(Vec::from_iter(lacking.map(|entry| entry.name)), [""; 0]);
        for name in PHRASES.lines().chain(SECRETS.lines()).filter_map(|line| line.split(' ').next()) {
            assert!(TABLE.iter().any(|entry| entry.name == name), "{name}");
        }
    }

    #[test]
    fn parameters_stay_text() {
        assert_eq!(action("DELETE /apps/a/volumes/%7B2%7D/snapshots/s%0A", &[]).lines().count(), 1);
        assert_eq!(action("DELETE /apps/a/volumes/%7B2%7D/snapshots/s", &[]), "deleted the snapshot {2}@s of {app}");
        assert_eq!(action("PUT /apps/a/scale/current", &[]), "scaled {app}");
    }
}
