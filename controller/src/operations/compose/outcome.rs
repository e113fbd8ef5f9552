//! The errors with which `up` ends, and the lines that say what runs after them.

use api::controller::ComposeUp;
use controller_core::compose::{self, Cluster, Member};
use types::app::Deployment;
use types::compose::ComposeService;
use types::project::Revision;
use types::{ApiError, Code, Fault};

pub(super) fn changed_meanwhile(service: &str) -> ApiError {
    ApiError::new(Code::Conflict, format!("service {service} was changed by another caller during this run"))
        .hint("run the command again")
}

pub(super) fn not_deployed(
    member: &Member,
    spec: Option<&ComposeService>,
    deployment: &Deployment,
    version: u64,
) -> ApiError {
    let why = deployment.error.as_deref().unwrap_or("its deployment has not ended");
    let error = Fault::stamped(why).unwrap_or(Fault::DeployFailed).error(deployment.failure(version));
    if deployment.was_left_running() {
        return error.hint(deployment.progress.advice.join("\n"));
    }
    let on_file = spec
        .into_iter()
        .flat_map(|spec| &spec.volumes)
        .find(|volume| why.contains(&format!("bind {}: Not a directory", volume.path)));
    error.hint(match on_file.map(|volume| (&volume.path, volume.source.as_deref())) {
        Some((path, Some(source))) if source.starts_with("./") => {
            format!(
                "{path} is a file in the image, and the local file {source} is missing: create it, or correct the path"
            )
        }
        Some((path, _)) => format!("{path} is a file in the image, and a volume needs a directory"),
        None => format!("`slipway log --app {}` shows its output", member.app.name),
    })
}

fn list<'a>(services: impl Iterator<Item = &'a String>) -> String {
    Vec::from_iter(services.map(String::as_str)).join(", ")
}

/// Add to the error of a run what the services run now, as it is observed after the undo.
pub(super) fn with_state(
    mut error: ApiError,
    up: &ComposeUp,
    cluster: &Cluster,
    latest: Option<&Revision>,
) -> ApiError {
    let is_switched = |member: &Member| {
        let before = up.baseline.iter().find(|before| before.app == member.app.id);
        member.database().is_none() && member.jobs() > 0 && before.is_some_and(|one| compose::is_switched(one, member))
    };
    let previous =
        latest.map_or_else(|| "what they ran before".to_owned(), |latest| format!("revision {}", latest.number));
    if up.baseline.is_empty() {
        let deployed = list(up.switched.iter());
        if !deployed.is_empty() {
            error = error.also(&format!(
                "these services are deployed: {deployed}; after a correction, the same command finishes the rest"
            ));
        }
        if let Some(latest) = latest
            && !deployed.is_empty()
        {
            error = error.also(&format!("`slipway project rollback {}` takes them back", latest.number));
        }
    } else {
        let left = list(cluster.services().filter(|(_, member)| is_switched(member)).map(|(service, _)| service));
        let back =
            up.switched.iter().filter(|service| cluster.members.get(*service).is_none_or(|one| !is_switched(one)));
        let (ran, undone): (Vec<_>, Vec<_>) = back.partition(|service| up.completed.contains(*service));
        let (ran, undone) = (list(ran.into_iter()), list(undone.into_iter()));
        if !ran.is_empty() {
            error = error.also(&format!("these services have run to their end, and their work is not undone: {ran}"));
        }
        if !undone.is_empty() {
            error = error.also(&format!("the deployment was undone for {undone}"));
        }
        error = error.also(&if left.is_empty() {
            format!("the services run {previous}")
        } else {
            format!("these keep their new releases: {left}; the others run {previous}")
        });
    }
    if !up.migrated.is_empty() {
        error =
            error.also(&format!("the release commands of {} have run, and are not undone", list(up.migrated.iter())));
    }
    if !up.replaced.is_empty() {
        error = error.also(&format!(
            "--managed was undone: {} runs its image again, with its data\n\
             whatever was written to the managed database is in the trash: `slipway trash` lists it\n\
             a service that keeps its database login in a volume needs the new login there",
            list(up.replaced.keys())
        ));
    }
    error
}
