//! Decides when a new receiver may build. Build locks are in a receiver's memory, so only one receiver builds at a time: the oldest.

use api::controller::Job;
use types::JobId;

/// The right of a receiver to build.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BuildAccess {
    /// An older receiver is still running.
    Waiting,
    /// No older receiver is left.
    Granted,
    /// This receiver is stopping and an older one is not, as in a rollback.
    Never,
}

/// The receivers among the `jobs` of the app that are older than `own` and have not ended.
#[must_use]
pub fn predecessors<'a>(jobs: &'a [Job], own: &JobId) -> Vec<&'a Job> {
    let own_job = jobs.iter().find(|job| job.id == *own);
    let is_older = |job: &Job| {
        own_job.is_none_or(|own| {
            job.process_type == own.process_type && (&job.created_at, &job.id) < (&own.created_at, &own.id)
        })
    };
    jobs.iter().filter(|job| job.host_id.is_some() && job.state != "down" && is_older(job)).collect()
}

/// The turn of the receiver `own`, given the `jobs` of the app.
#[must_use]
pub fn turn(jobs: &[Job], own: &JobId) -> BuildAccess {
    let older = predecessors(jobs, own);
    let is_stopping = |job: &Job| job.state == "stopping";
    if older.is_empty() {
        BuildAccess::Granted
    } else if jobs.iter().any(|job| job.id == *own && is_stopping(job)) && !older.into_iter().all(is_stopping) {
        BuildAccess::Never
    } else {
        BuildAccess::Waiting
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Jobs as `TYPE:STATE`, oldest first. `*` marks the own job.
    fn turn_among(jobs: &str) -> BuildAccess {
        let job = |(age, text): (usize, &str)| {
            let id = if text.starts_with('*') { "h1-own".to_owned() } else { format!("h2-{age}") };
            let (kind, state) = text.trim_start_matches('*').split_once(':').unwrap();
            let job = serde_json::json!({
                "id": id, "uuid": "", "app": "system-gitd", "app_name": "gitd", "type": kind, "state": state,
                "host_id": (state != "pending").then_some("h1"), "created_at": format!("2026-01-01T00:00:0{age}.000Z"),
            });
            serde_json::from_value::<Job>(job).unwrap()
        };
        turn(&jobs.split(' ').enumerate().map(job).collect::<Vec<_>>(), &"h1-own".parse().unwrap())
    }

    #[test]
    fn only_the_oldest_receiver_builds() {
        for (jobs, expected) in [
            ("*app:starting", BuildAccess::Granted),
            ("app:down app:pending run:up *app:up", BuildAccess::Granted),
            ("*app:stopping app:up", BuildAccess::Granted),
            ("app:up *app:starting", BuildAccess::Waiting),
            ("app:stopping *app:up", BuildAccess::Waiting),
            ("app:stopping *app:stopping app:up", BuildAccess::Waiting),
            ("app:up", BuildAccess::Waiting),
            ("app:up *app:stopping", BuildAccess::Never),
        ] {
            assert_eq!(turn_among(jobs), expected, "{jobs}");
        }
    }
}
