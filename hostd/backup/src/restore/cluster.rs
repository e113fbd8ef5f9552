//! Restores everything into a cluster without apps, which continues the backups in a history of its own.

use api::backup_tables::{self, RESULTS, SAVED_DATASTORES, SAVED_VOLUMES, SETTINGS, Settings};
use api::controller::{self as endpoints, BackupObject, RestoreChoice};
use api::objects::{self, LATEST, PAUSED_SETTING, Setting};
use store_client::Txn;
use types::{AppId, Fault};

use super::data::{self, Plan};
use super::objects::Target;
use super::{SNAPSHOT, choose_cluster, remembered};
use crate::context::{Result, failed, time};
use crate::core::catalog::{CLUSTER, Catalog, Snapshot};
use crate::core::selection;
use crate::format;
use crate::task::{self, Task};

/// The snapshot that this cluster was restored from before, if the request is to finish that restore.
fn earlier<'a>(catalog: &'a Catalog, current: Option<&Settings>, choice: &RestoreChoice) -> Option<&'a Snapshot> {
    let parent =
        current?.ancestors.first().filter(|(id, _)| choice.history.as_ref().is_none_or(|chosen| chosen == id))?;
    let is_same = |snapshot: &&Snapshot| snapshot.at_ms() == parent.1;
    catalog.find(CLUSTER, |_| true, std::slice::from_ref(parent), choice.at_ms).filter(is_same)
}

pub(crate) fn run(task: &Task<'_>, choice: &RestoreChoice) -> Result<()> {
    let options = task.options;
    let alive = &|| task.check();
    let sealed = task.record.destination.clone().unwrap_or_default();
    let repository = options.repository(&sealed)?;
    let catalog = repository.catalog(alive)?;
    let current = backup_tables::settings(&options.store)?.filter(|settings| settings.shown == repository.shown());
    let unfinished =
        api::objects::RESTORES.get(&options.store, &[LATEST])?.is_some_and(|row| row.value.completed_at.is_none());
    let snapshot = remembered(task, &catalog, || {
        earlier(&catalog, current.as_ref().filter(|_| unfinished), choice)
            .map_or_else(|| choose_cluster(&catalog, choice), Ok)
    })?;
    let manifest = format::manifest(&repository, &snapshot.id, alive)?;
    if !choice.read_only {
        let probed = repository.bucket.probe().map_err(failed(&repository.shown()));
        probed.map_err(|error| error.hint("add --read-only to restore without writing backups"))?;
    }
    let all = format::objects(&repository, &snapshot.id, alive)?;
    let target = Target { task, repository: &repository, manifest: &manifest, at_ms: choice.at_ms, is_partial: false };
    if !choice.start_empty && task.recall(SNAPSHOT).is_none() {
        data::check_complete(&target, &all)?;
    }
    let controller = task.controller().repeating();
    if let Some(at) = controller.call(&endpoints::RESTORE_BEGIN, &[], &manifest.head)?.completed_at {
        return task.step(&format!("The restore of this backup was completed at {at}"));
    }
    task.remember(SNAPSHOT, &snapshot.id)?;
    task.step(&format!(
        "Restoring the backup of {} from history {}",
        time(snapshot.at_ms()),
        snapshot.text("history")
    ))?;
    let parent = (snapshot.text("history").to_owned(), snapshot.at_ms());
    if current.is_none_or(|current| current.ancestors.first() != Some(&parent)) {
        let settings = Settings {
            destination: sealed,
            shown: repository.shown(),
            schedule: manifest.schedule,
            history: crate::setup::new_history(),
            ancestors: [parent].into_iter().chain(manifest.ancestors.iter().cloned()).collect(),
            read_only: choice.read_only,
            since_ms: os::clock::wall().unix_millis(),
        };
        let txn = Txn::new()
            .delete(&RESULTS.key(&[LATEST]))
            .delete_prefix(SAVED_VOLUMES.prefix())
            .delete_prefix(SAVED_DATASTORES.prefix());
        while !task.commit(SETTINGS.put_in(txn.clone(), &[LATEST], &settings))? {}
    }
    if choice.read_only {
        pause(task, &all)?;
    }
    await_hosts(task, choice.hosts)?;
    restore(&target, &all)?;
    if !choice.read_only {
        options.host.adopt_acme(&format::identity(&repository, &snapshot.id, alive)?)?;
    }
    controller.call(&endpoints::RESTORE_END, &[&manifest.head.id], &())?;
    Ok(())
}

/// Keep a rehearsal from speaking to the outside as the cluster that it copies, and list the objects that would.
fn pause(task: &Task<'_>, all: &[BackupObject]) -> Result<()> {
    let row = Setting { value: String::new() };
    while !task.commit(objects::SETTINGS.put_in(Txn::new(), &[PAUSED_SETTING], &row))? {}
    let name = |id: &AppId| {
        selection::apps(all).find(|app| app.id == *id).map_or(id.as_str(), |app| app.name.as_str()).to_owned()
    };
    for object in all {
        let paused = match object {
            BackupObject::AlertDestination(record) => format!("the alerts or heartbeats to {}", record.address),
            BackupObject::Sink(sink) => format!("log sink {}", sink.id),
            BackupObject::Connection(record, _) => format!("the repository connection of {}", name(&record.app)),
            BackupObject::Task { app, name: own, task } if !task.schedule.is_empty() => {
                format!("task {own} of {}", name(app))
            }
            _ => continue,
        };
        task.step(&format!("Paused: {paused}"))?;
    }
    Ok(())
}

fn await_hosts(task: &Task<'_>, count: u32) -> Result<()> {
    if task.recall("hosts").is_some() {
        return Ok(());
    }
    let missing = || Ok::<_, types::ApiError>((count as usize).saturating_sub(task::present(task.options)?.len()));
    if missing()? > 0 {
        task.step(&format!("Waiting until {count} hosts have joined"))?;
        task.wait(|| Ok((missing()? == 0).then_some(())))?;
    }
    task.remember("hosts", "joined")
}

fn restore(target: &Target<'_>, all: &[BackupObject]) -> Result<()> {
    // The hosts of volumes are chosen before the other objects are restored.
    for object in all.iter().filter(|object| matches!(object, BackupObject::Reservation { .. })) {
        target.send(object)?;
    }
    let plan = Plan::start(target, all, false)?;
    target.restore(all)?;
    plan.finish(target, all).map_err(|error| match error.fault() {
        Fault::DatastoreFailed | Fault::DiskFull => {
            error.also("the other apps are running; `slipway restore --from URL` continues the restore")
        }
        _ => error,
    })
}
