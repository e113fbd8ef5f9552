//! Pending jobs: those that a formation requires but that do not exist yet. They are listed so that users can see the reason.

use api::cell::TROUBLE;
use api::controller::Job;
use api::objects::{FORMATIONS, RELEASES};
use store_client::StoreClient;
use types::app::{App, Formation, Map};
use types::cell::{OneOff, ProcessCondition};
use types::{ApiError, Fault, ProcessType};

use super::convert;
use crate::records::ids::uuid_of;

/// The jobs that an app lacks, beside those that are there.
pub(crate) fn of_app(store: &StoreClient, app: &App, there: &[Job]) -> Result<Vec<Job>, ApiError> {
    let mut waiting = Vec::new();
    for row in FORMATIONS.list(store, &[app.id.as_str()])?.0 {
        let id = [app.id.as_str(), row.value.release.as_str()];
        let trouble = TROUBLE.get(store, &id)?.map(|row| row.value.processes).unwrap_or_default();
        for (process_type, count) in &row.value.processes {
            let stands = |job: &&Job| {
                let state = job.state.as_str();
                let same = job.release.as_ref() == Some(&row.value.release) && job.process_type == *process_type;
                same && !matches!(state, "stopping" | "down")
            };
            let have = u32::try_from(there.iter().filter(stands).count()).unwrap_or(u32::MAX);
            let missing = match trouble.get(process_type) {
                Some(trouble) if trouble.blocked > 0 => trouble.blocked,
                // Of those that run on each host nobody but the scheduler knows how many there are to be.
                _ if have >= *count || is_omni(store, &row.value, process_type)? => 0,
                _ => count - have,
            };
            let of_type = (0..missing).map(|nth| job(app, &row.value, process_type, nth, trouble.get(process_type)));
            waiting.extend(of_type);
        }
    }
    Ok(waiting)
}

fn is_omni(store: &StoreClient, formation: &Formation, process_type: &ProcessType) -> Result<bool, ApiError> {
    let release = RELEASES.get(store, &[formation.release.as_str()])?;
    Ok(release.is_some_and(|row| row.value.processes.get(process_type).is_some_and(|spec| spec.omni)))
}

fn job(
    app: &App,
    formation: &Formation,
    process_type: &ProcessType,
    nth: u32,
    trouble: Option<&ProcessCondition>,
) -> Job {
    // It has no id before it is placed; the same one each time lets people and programs follow it.
    let uuid = uuid_of(&format!("{}/{}/{process_type}/{nth}", app.id, formation.release));
    let (state, reason) = match trouble {
        Some(trouble) if trouble.blocked > 0 => ("blocked", trouble.reason.clone()),
        Some(ProcessCondition { scheduler: Some(scheduler), .. }) if nth < scheduler.waiting => {
            ("pending", format!("waiting for its scheduler, the app {}, to choose a host", scheduler.name))
        }
        Some(trouble) if trouble.host_fault().is_some() => {
            ("pending", format!("{}; tried {} times", trouble.reason, trouble.crashes))
        }
        Some(trouble) if trouble.crashes > 0 => {
            let wait = trouble.backoff_ms.div_ceil(1000);
            let text = format!("exited {} times; restarts {wait} s after the last exit", trouble.crashes);
            ("pending", Fault::CrashLoop.stamp(&text))
        }
        _ => ("pending", "waiting for the scheduler".to_owned()),
    };
    let count = formation.processes.get(process_type).map_or(1, |count| (*count).max(1));
    let waits = trouble.filter(|trouble| trouble.blocked == 0 && trouble.crashed_ms > 0);
    Job {
        id: OneOff::request_id(&uuid),
        uuid,
        host_id: None,
        app: app.id.clone(),
        app_name: app.name.clone(),
        release: Some(formation.release.clone()),
        process_type: process_type.clone(),
        state: state.to_owned(),
        args: Vec::new(),
        address: None,
        exit_status: None,
        reason: Some(reason),
        host_error: None,
        restarts: trouble.map_or(0, |trouble| trouble.crashes.div_ceil(count)),
        chosen_port: None,
        paused: false,
        limits: Vec::new(),
        volumes: Vec::new(),
        meta: Map::new(),
        run_at: waits.and_then(|trouble| convert::time(trouble.crashed_ms.saturating_add(trouble.backoff_ms))),
        created_at: None,
        started_at: None,
        ended_at: None,
        updated_at: None,
    }
}
