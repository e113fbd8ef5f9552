//! Every setting of an app in the OpenAPI document is in the file, or is excluded with a reason.

use std::collections::BTreeSet;

use serde_json::Value;

/// The requests that carry settings, each with the part of `x-slipway` that has fields of the same names.
const SETTINGS: [(&str, &str); 15] = [
    ("NewApp", "ServiceSettings"),
    ("NewRelease", "ServiceSettings"),
    ("NewScale", "ProcessSettings"),
    ("NewFormation", "ProcessSettings"),
    ("ProcessSpec", "ProcessSettings"),
    ("NewHostTimeout", "ProcessSettings"),
    ("Autoscale", "Autoscale"),
    ("NewRoute", "RouteSettings"),
    ("Policy", "Policy"),
    ("AudienceSettings", "AudienceSettings"),
    ("NewTask", "TaskSettings"),
    ("StandbySettings", "VolumeStandby"),
    ("PreviewSettingsChange", "ProjectPreviews"),
    ("NewResourceOperation", "DatastoreSettings"),
    ("RolloutChange", "RolloutChange"),
];

/// Fields with another name: a field of a definition of the schema, or a key of a Compose service.
const RENAMED: [(&str, &str); 14] = [
    ("NewApp.name", "ServiceSettings.app"),
    ("NewRelease.artifacts", "image"),
    ("NewRelease.env", "environment"),
    (
        "NewRelease.scale NewScale.new_processes NewFormation.processes ProcessSpec.initial_count",
        "ProcessSettings.count",
    ),
    ("NewScale.wake", "ProcessSettings.idle_s"),
    ("NewScale.new_tags", "ProcessSettings.tags"),
    ("ProcessSpec.overrides", "ProcessSettings.command"),
    ("ProcessSpec.container", "user"),
    ("NewHostTimeout.timeout_s", "ProcessSettings.host_timeout_s"),
    ("NewHostTimeout.process_type", "ServiceSettings.processes"),
    ("NewRoute.service", "RouteSettings.process"),
    ("NewTask.args", "TaskSettings.command"),
    ("NewResourceOperation.provider NewResourceOperation.config", "ServiceSettings.datastores"),
    ("put/links", "ServiceSettings.links"),
];

/// Fields and whole requests, with the reason why the file lacks them.
const EXCLUDED: [(&str, &str); 11] = [
    (
        "it is a secret or a key, which must not be in git",
        "NewRoute.certificate NewRoute.tls_cert NewRoute.tls_key NewRoute.ocsp NewRoute.remove_certificate RegistrySettings \
         PreviewSettingsChange.password",
    ),
    ("it decides which file is applied, and with whose permissions", "ConnectionChange Approval"),
    ("it guards the app against the file, among others", "Protection"),
    ("it is a response to an incident, which a merge must not undo", "MaintenanceMode"),
    ("it names a host, and the file must apply to any cluster", "StandbySettings.host NewAppVolume NewVolumeMove"),
    (
        "only a cluster admin may set it, and the file acts as an app admin",
        "ProcessSpec.host_network ProcessSpec.linux_capabilities",
    ),
    ("it holds the records of tools, the project's own among them", "MetaUpdate NewApp.meta NewRelease.meta"),
    ("it needs a wildcard route of the project's own app, which commands add", "PreviewSettingsChange.domain"),
    (
        "a project has `url` variables instead, and fixed names in service discovery",
        "PreviewSettingsChange.references ProcessSpec.service",
    ),
    (
        "it identifies or steers one request, and is not stored as a setting",
        "NewRelease.id NewRelease.app_id NewRelease.description NewRelease.expects NewRelease.deploy NewRelease.created_at NewRelease.when_busy \
         NewRoute.created_at NewScale.when_busy NewTask.now NewResourceOperation.id NewResourceOperation.action NewResourceOperation.resource",
    ),
    (
        "it is an action",
        "Declared AppRename ReleaseChoice NewPlan NewPull WrittenJob NewJob Exec NewDeployment NewSnapshot NewBuild NewVolumeRestore NewPreview \
         NewPromotion NewResourceOperation.move_in",
    ),
];

/// The bodies of the requests that an app's users can send for it, by the names of their schemas.
fn bodies(api: &Value) -> BTreeSet<String> {
    let is_for_users = |entry: &&rpc::endpoint::Entry| matches!(entry.needs, rpc::endpoint::Needs::App(_));
    let body = |entry: &rpc::endpoint::Entry| {
        let path = Vec::from_iter(
            entry
                .path
                .split('/')
                .map(|part| part.strip_prefix(':').map_or(part.to_owned(), |name| format!("{{{name}}}"))),
        );
        let operation = &api["paths"][path.join("/")][entry.method.to_lowercase()];
        let schema = operation.pointer("/requestBody/content/application~1json/schema")?;
        let name = schema["$ref"].as_str().and_then(|name| name.rsplit('/').next());
        Some(name.map_or_else(|| format!("{}/{}", entry.method, path.last().unwrap()), str::to_owned))
    };
    api::controller::TABLE.iter().filter(is_for_users).filter_map(body).collect()
}

#[test]
fn every_setting_of_an_app_is_in_the_file_or_excluded() {
    let (api, schema) = (rpc::openapi::document("", "", api::controller::TABLE), compose::schema());
    let has = |name: &str| match name.split_once('.') {
        Some((definition, field)) => schema["$defs"][definition]["properties"].get(field).is_some(),
        None => crate::load_web(
            &format!("{name}: a").replace("image: a", "").replace("environment: a", "environment: [A=1]"),
        )
        .is_ok(),
    };
    let mut open = bodies(&api);
    assert!(open.len() > 25, "{open:?}");
    let mut expressed = 0;
    for (request, definition) in SETTINGS {
        open.remove(request);
        let fields = api["components"]["schemas"][request]["properties"]
            .as_object()
            .unwrap_or_else(|| panic!("the API has no {request}"));
        let (same, other): (Vec<_>, Vec<_>) = fields.keys().partition(|field| has(&format!("{definition}.{field}")));
        expressed += same.len();
        open.extend(other.into_iter().map(|field| format!("{request}.{field}")));
    }
    assert!(expressed > 80 && RENAMED.iter().all(|(_, key)| has(key)));
    let listed = RENAMED.map(|(names, _)| names).into_iter().chain(EXCLUDED.map(|(_, names)| names));
    let listed = BTreeSet::from_iter(listed.flat_map(str::split_whitespace).map(str::to_owned));
    assert_eq!(
        (&open - &listed, &listed - &open),
        Default::default(),
        "neither in the file nor excluded, and listed without need"
    );
}

#[test]
fn published_schema_is_current() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/project.schema.json");
    let published: Value = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
    assert!(published == compose::schema(), "run `slipway project schema > docs/project.schema.json`");
}
