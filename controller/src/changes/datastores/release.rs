//! The release that a datastore's members run.

use api::controller::NewDatastore;
use api::datastore::STATUS_PORT;
use api::objects::{ARTIFACTS, stack_generation};
use controller_core::datastore::SLOTS_MAX;
use stdx::IntoTree as _;
use types::app::{App, Artifact, ArtifactKind, Map, Port, Priority, ProcessSpec, ProcessVolume, Release, Stopping};
use types::datastore::{Kind, META_DATASTORE};
use types::job::{CheckKind, HealthCheck, Resources};
use types::stack::{Distribution, Layer, LayerName, META_DISTRIBUTION, META_LAYERS, PostgresServer};
use types::{ApiError, Code, ProcessType};

use crate::changes::stack::{self, LayerRequest, layer_names};
use crate::records::change::now_text;
use crate::records::jobs::template;
use crate::records::state::Controller;

/// A restore or a copy takes as long as it takes.
const START_MS: u64 = 86_400_000;

/// For a handover and a checkpoint.
const GRACE_MS: u64 = 90_000;

/// The package, and the key of an artifact with its version.
const PGVECTOR: &str = "pgvector";

pub(super) fn process_type(seat: u8) -> ProcessType {
    format!("m{seat}").parse().expect("a letter and digits are a name")
}

/// An artifact of these layers of the latest stack. Its metadata names the major version of their programs.
pub(crate) fn stack(
    controller: &Controller,
    names: &[Layer],
    distribution: Distribution,
) -> Result<Artifact, ApiError> {
    let artifact = nearest_stack(controller, names, distribution)?;
    match (names.last(), major(&artifact)) {
        (Some(Layer::Postgres(server)), Some(found)) if found != server.major => {
            Err(server.unavailable().hint(format!("Debian's server has version {found}")))
        }
        _ => Ok(artifact),
    }
}

/// As [`stack`], with Debian's PostgreSQL server, of whichever version, in place of one that conda-forge lacks.
fn nearest_stack(controller: &Controller, names: &[Layer], distribution: Distribution) -> Result<Artifact, ApiError> {
    let generation = stack_generation(&controller.store)?;
    let mut layers = Vec::new();
    let mut made_names = Vec::new();
    let mut major = None;
    let mut pgvector = None;
    for name in names {
        let request = LayerRequest { layer: name.clone(), distribution, generation, replaces: None, app: None };
        let made = stack::made(controller, &request)?;
        major = match made.name {
            Layer::Postgres(server) => Some(server.major),
            _ => major.or(made.packages.keys().find_map(|name| name.strip_prefix("postgresql-")?.parse().ok())),
        };
        pgvector = pgvector.or(made.packages.get(PGVECTOR).cloned());
        layers.push(made.digest);
        made_names.push(if matches!(name, Layer::Postgres(_)) { made.name } else { name.clone() });
    }
    let mut meta: Map = [
        (META_LAYERS.to_owned(), Layer::join(&made_names)),
        (META_DATASTORE.to_owned(), major.map(|major| major.to_string()).unwrap_or_default()),
        (META_DISTRIBUTION.to_owned(), distribution.as_str().to_owned()),
    ]
    .into();
    meta.extend(pgvector.map(|version| (PGVECTOR.to_owned(), version)));
    let id = os::entropy::uuid().parse().expect("a UUID is an id");
    let artifact = Artifact {
        id,
        kind: ArtifactKind::Stack,
        layers,
        size: 0,
        image: None,
        meta,
        apps: [].into(),
        created_at: Some(now_text()),
    };
    // If no release comes to have it, it is collected.
    ARTIFACTS.put(&controller.store, &[artifact.id.as_str()], &artifact, None)?;
    Ok(artifact)
}

/// The programs of a new datastore that is not a fork within this cluster.
pub(crate) fn programs(controller: &Controller, kind: Kind, new: &NewDatastore) -> Result<Vec<Artifact>, ApiError> {
    let mut artifacts = Vec::new();
    // A backup from elsewhere may be of the version that the host's distribution has.
    if kind == Kind::Postgres && new.fork_url.is_some() && new.version.is_none() {
        match stack(controller, &[LayerName::Run.into(), kind.layer().into()], Distribution::Host) {
            Ok(artifact) => artifacts.push(artifact),
            Err(error) if error.retryable => return Err(error),
            // Only a Debian host can build it.
            Err(error) => log::warn!(error:% = error; "the new database has no server of the host's distribution"),
        }
    }
    for names in new.layers(kind)? {
        // The distribution's build of an old version has ICU and LZ4, which its backups may need.
        let is_covered = |server: PostgresServer| {
            server.major < 17 && !server.has_postgis && artifacts.iter().any(|one| major(one) == Some(server.major))
        };
        if !matches!(names.last(), Some(Layer::Postgres(server)) if is_covered(*server)) {
            let make = if new.version.is_some() { stack } else { nearest_stack };
            update(&mut artifacts, make(controller, &names, Distribution::CURRENT)?)?;
        }
    }
    Ok(artifacts)
}

/// The major version of the programs in a stack artifact.
pub(super) fn major(artifact: &Artifact) -> Option<u32> {
    artifact.meta.get(META_DATASTORE)?.parse().ok()
}

/// The PostgreSQL server of an artifact, unless that is the distribution's or an image's.
pub(crate) fn server(artifact: &Artifact) -> Option<PostgresServer> {
    layer_names(artifact).into_iter().find_map(|name| match name {
        Layer::Postgres(server) => Some(server),
        _ => None,
    })
}

/// The same programs from the latest stack, each within its distribution.
pub(crate) fn latest(controller: &Controller, artifacts: &[Artifact]) -> Result<Vec<Artifact>, ApiError> {
    let stacks = Vec::from_iter(artifacts.iter().filter(|artifact| artifact.image.is_none()));
    let mut newer = Vec::new();
    for (index, old) in stacks.iter().enumerate() {
        let new = stack(controller, &layer_names(old), Distribution::of(&old.meta))?;
        if let Some(lost) = server(old).filter(|_| server(&new).is_none()) {
            return Err(lost.unavailable());
        }
        // The host's distribution may have moved on to a major version that an upper artifact provides.
        if major(&new) == major(old) || index + 1 == stacks.len() {
            newer.push(new);
        }
    }
    Ok(newer)
}

/// Newer programs take the place of those of the same major version or image. Others stay below them: an upgrade needs both.
///
/// # Errors
/// If the new programs lack pgvector, which on arm64 is left out where it has no build, and the old ones have it.
pub(crate) fn update(artifacts: &mut Vec<Artifact>, new: Artifact) -> Result<(), ApiError> {
    let line = |one: &Artifact| {
        one.image.as_ref().map(|image| image.name.clone()).or_else(|| one.meta.get(META_DATASTORE).cloned())
    };
    match artifacts.iter_mut().find(|old| line(old) == line(&new)) {
        Some(old) if old.layers == new.layers => {}
        Some(old) if old.meta.contains_key(PGVECTOR) && !new.meta.contains_key(PGVECTOR) => {
            let text = "the new server has no pgvector for this architecture, so tables with vectors could not be read";
            return Err(ApiError::new(Code::Conflict, text)
                .hint("nothing was changed; after `slipway stack update`, hosts ask conda-forge again"));
        }
        Some(old) => *old = new,
        None => artifacts.push(new),
    }
    Ok(())
}

pub(super) fn first(app: &App, env: Map, memory_bytes: u64, artifacts: &[Artifact]) -> Release {
    let check =
        HealthCheck { start_timeout_ms: START_MS, ..HealthCheck::new(CheckKind::Http { path: "/ready".to_owned() }) };
    let member = ProcessSpec {
        args: [template::BINARY, "member"].map(str::to_owned).into(),
        ports: vec![Port { port: STATUS_PORT, proto: "tcp".to_owned(), host_port: None, check: Some(check) }],
        service: template::service_name(app, "metrics"),
        priority: Priority::High,
        volumes: vec![ProcessVolume { path: "/data".to_owned(), name: None, each_host: false }],
        resources: Resources { memory_bytes: Some(memory_bytes), pids: Some(2_048), ..Resources::default() },
        stopping: Stopping { grace_ms: Some(GRACE_MS), ..Stopping::default() },
        ..ProcessSpec::default()
    };
    Release {
        id: os::entropy::uuid().parse().expect("a UUID is an id"),
        app_id: app.id.clone(),
        artifacts: artifacts.iter().map(|artifact| artifact.id.clone()).collect(),
        env,
        files: Map::new(),
        meta: Map::new(),
        processes: (1..=SLOTS_MAX).map(|seat| (process_type(seat), member.clone())).into_map(),
        version: 1,
        description: "set up".to_owned(),
        copy_of: None,
        created_by: String::new(),
        created_at: Some(now_text()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(layer: char, has_pgvector: bool) -> Artifact {
        let mut meta = Map::from([(META_DATASTORE.to_owned(), "18".to_owned())]);
        meta.extend(has_pgvector.then(|| (PGVECTOR.to_owned(), "0.8.1".to_owned())));
        Artifact {
            id: os::entropy::uuid().parse().unwrap(),
            kind: ArtifactKind::Stack,
            layers: vec![layer.to_string().repeat(64).parse().unwrap()],
            size: 0,
            image: None,
            meta,
            apps: [].into(),
            created_at: None,
        }
    }

    #[test]
    fn update_never_takes_pgvector_away() {
        for (had, has) in [(false, false), (false, true), (true, true), (true, false)] {
            let (old, new) = (server('1', had), server('2', has));
            let mut artifacts = vec![old.clone()];
            let is_refused = update(&mut artifacts, new.clone()).is_err();
            assert_eq!((is_refused, artifacts), if had && !has { (true, vec![old]) } else { (false, vec![new]) });
        }
    }
}
