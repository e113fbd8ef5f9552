//! Restores and checks one datastore in a job of its own, with the key that the backup has.

use api::cell::{ENDED, FORMATIONS, ONEOFFS, VOLUMES};
use api::controller::{LogStream, Rows, Tool};
use api::datastore::{DRILL, DRILL_BUCKET};
use api::paths;
use rpc::Client;
use store_client::{Repeat, Txn};
use types::app::Release;
use types::cell::{OneOff, OneOffState, VolumeHome};
use types::host::{EndedJob, StopOrder};
use types::job::{JobSpec, Lifecycle, NetworkMode};
use types::{ApiError, Fault, VolumeName};

use crate::context::{Result, now_ms, transient};
use crate::task::Task;

/// Memory of the job, whatever the datastore's plan.
const MEMORY_BYTES: u64 = 512 << 20;

/// The priority of one-off jobs, which yield to services.
const PRIORITY: u8 = 80;

/// Time for a host with capacity to be found.
const PLACEMENT_MS: u64 = 60_000;

/// The job of a member, changed so that it has no network, no service and an empty volume.
fn sandboxed(task: &Task<'_>, mut spec: JobSpec, release: &Release, volume: &VolumeName) -> Result<JobSpec> {
    spec.lifecycle = Lifecycle::Batch;
    spec.network = NetworkMode::Loopback;
    spec.service = None;
    spec.published.clear();
    spec.priority = PRIORITY;
    spec.process_type = DRILL.parse().expect("a word is a name");
    spec.resources.memory_bytes = spec.resources.memory_bytes.min(Some(MEMORY_BYTES));
    spec.args.extend(["tool".to_owned(), serde_json::json!(Tool::Verify).to_string()]);
    spec.volumes.iter_mut().for_each(|mount| mount.volume = volume.clone());
    spec.env.retain(|name, _| !["BACKUP_URL", "FORK_URL"].contains(&name.as_str()));
    for (saved, name) in [("BACKUP_KEY", "BACKUP_KEY"), ("BACKUP_URL", DRILL_BUCKET)] {
        if let Some(value) = release.env.get(saved) {
            spec.env.insert(name.to_owned(), task.options.host.seal(spec.app.as_str(), value)?);
        }
    }
    Ok(spec)
}

/// Returns the summary of the restored content.
pub(super) fn verify(task: &Task<'_>, release: &Release) -> Result<String> {
    let store = &task.options.store;
    let app = release.app_id.as_str();
    let formations = FORMATIONS.list(store, &[app])?.0.into_iter();
    let Some(member) = formations.flat_map(|row| row.value.processes.into_values()).next() else {
        return Ok("not checked: it was deleted after the backup".to_owned());
    };
    let uuid = os::entropy::uuid();
    let volume =
        VolumeName::of_app(&release.app_id, &format!("{DRILL}-{uuid:.4}")).map_err(|error| transient(error.rule))?;
    clean_up(task, release)?;
    let request = OneOff {
        id: OneOff::request_id(&uuid),
        spec: sandboxed(task, member.template.spec, release, &volume)?,
        tags: member.template.tags,
        wait_ms: PLACEMENT_MS,
        stop: None,
        state: OneOffState::Pending,
        created_ms: now_ms(),
        part: None,
    };
    ONEOFFS.put(store, &[&uuid], &request, None)?;
    let ended = task.wait(|| match ONEOFFS.get(store, &[&uuid])? {
        Some(_) => Ok(None),
        None => Ok(Some(
            ENDED.list(store, &[app])?.0.into_iter().map(|row| row.value).find(|ended| ended.job.uuid() == uuid),
        )),
    });
    let result = ended.and_then(|ended| result_of(task, &ended.ok_or_else(|| transient("its job left no record"))?));
    clean_up(task, release).and(result)
}

/// Stop the datastore's drill jobs and have their volumes removed, including those of an interrupted drill.
fn clean_up(task: &Task<'_>, release: &Release) -> Result<()> {
    let store = &task.options.store;
    let mut txn = Txn::new();
    for row in ONEOFFS.scan(store) {
        let row = row?;
        if row.value.spec.app == release.app_id
            && row.value.spec.process_type.as_str() == DRILL
            && row.value.stop.is_none()
        {
            let stopped = OneOff { stop: Some(StopOrder::Kill), ..row.value };
            txn = ONEOFFS.put_in(txn.if_unchanged(&ONEOFFS.key(&[&row.id]), row.revision), &[&row.id], &stopped);
        }
    }
    for row in VOLUMES.select(store, Some)?.into_iter().filter(|row| !row.value.unwanted) {
        if VolumeName::parse(&row.id)
            .is_ok_and(|name| name.is_of(&release.app_id) && name.within(&release.app_id).starts_with(DRILL))
        {
            let unwanted = VolumeHome { unwanted: true, ..row.value };
            txn = VOLUMES.put_in(txn.if_unchanged(&VOLUMES.key(&[&row.id]), row.revision), &[&row.id], &unwanted);
        }
    }
    if store.txn(txn, Repeat::Harmless)?.succeeded { Ok(()) } else { clean_up(task, release) }
}

/// The tool's result, from the job's output.
fn result_of(task: &Task<'_>, ended: &EndedJob) -> Result<String> {
    let failure = |why: &str| Fault::DatastoreFailed.error(os::text::plain(why));
    let no_result = |said: &str| failure(&format!("its job gave no result: {} {said}", ended.reason.told()));
    let host = ended.job.host().filter(|_| ended.started_ms > 0).ok_or_else(|| no_result(""))?;
    let client = Client::socket(&paths::host_socket_of(&task.options.run_dir, &host));
    let mut output = String::new();
    let mut last_error = String::new();
    for line in client.lines(&api::host::JOB_LOG, &[ended.job.as_str()], &[("lines", "1000")], &())? {
        let line = line.map_err(ApiError::from)?;
        match line.stream {
            LogStream::Stdout => output.push_str(&line.msg),
            LogStream::Stderr => last_error = line.msg,
            _ => {}
        }
    }
    let rows: std::result::Result<Rows, String> = serde_json::from_str(&output).map_err(|_| no_result(&last_error))?;
    Ok(Vec::from_iter(rows.map_err(|why| failure(&why))?.rows.iter().map(|row| row.join(" "))).join(", "))
}
