//! The effects of a deployment, one transaction each.

use std::cell::Cell;
use std::collections::BTreeMap;

use api::cell::{self, ENDED, ONEOFFS};
use api::discovery::{SHARES, WANTED};
use api::objects::{ACTIVE_DEPLOYMENTS, APPS, DEPLOYMENTS, RELEASES, WATCHED_DEPLOYMENTS};
use api::releases::{RELEASE_BASES, Reader};
use controller_core::deployment::{Counts, Report};
use store_client::table::Row;
use types::app::{App, Artifact, Deployment, DeploymentStatus, DetectedPort, Release, Share, Strategy};
use types::cell::{OneOff, OneOffState};
use types::host::StopOrder;
use types::rollout::{CommandState, ReleaseCommand, Watch};
use types::verdict::Verdict;
use types::{ApiError, Code, DeploymentId, ProcessType, ReleaseId, ServiceName};

use super::leaders;
use crate::changes::datastores;
use crate::changes::deployments::queue;
use crate::changes::tasks::following;
use crate::limits::COMMAND_PLACEMENT_WAIT;
use crate::records::change::{By, Change, json, now_text};
use crate::records::deployments::{COMMAND_TYPE, WANTED_ID, hold_requests, shared, tell, unshare};
use crate::records::jobs::{tasks, template};
use crate::records::lookup::find_app_by_id;
use crate::records::state::Controller;
use crate::records::{flynn, formations, verdicts};

/// The revision up to which the cell has changed through a deployment.
pub(super) fn cell_revision(controller: &Controller, record: &Deployment) -> Result<u64, ApiError> {
    let (store, mut last) = (&controller.store, 0);
    for release in record.old_release.iter().chain([&record.new_release]) {
        let row = cell::FORMATIONS.get(store, &[record.app.as_str(), release.as_str()])?;
        last = last.max(row.map_or(0, |row| row.revision));
    }
    let asked = record.progress.command.as_ref().filter(|command| command.state == CommandState::Asked);
    if let Some(command) = asked {
        // Looked up in this order: its request goes in the transaction that makes the record of its end.
        let request = ONEOFFS.get(store, &[&command.job])?.map(|row| row.revision);
        let ended = ENDED.list(store, &[record.app.as_str()])?.0;
        let ended = ended.iter().find(|row| row.value.job.uuid() == command.job).map(|row| row.revision);
        last = last.max(request.or(ended).unwrap_or(0));
    }
    Ok(last)
}

/// Begin with a deployment that has waited for its turn; whether it was that.
pub(super) fn advance(controller: &Controller, row: &Row<DeploymentId>) -> Result<bool, ApiError> {
    let (is_its_turn, _) = controller.writer.commit(By::Platform, || {
        let change = queue::advance(controller, row)?;
        let is_its_turn = !change.txn.is_empty();
        Ok((change, is_its_turn))
    })?;
    Ok(is_its_turn)
}

/// The app and releases of a deployment. Only the app's settings and the sealing key can change while it is in progress.
#[derive(Clone)]
pub(super) struct Subject {
    pub(super) app: App,
    pub(super) new: (Release, Vec<Artifact>),
    old: Option<(Release, Vec<Artifact>)>,
    /// The releases' rows, and the revisions at which they were read.
    rows: Vec<(String, u64)>,
}

impl Subject {
    pub(super) fn load(controller: &Controller, record: &Deployment) -> Result<Subject, ApiError> {
        let app = find_app_by_id(&controller.store, &record.app)?;
        let app = app.ok_or_else(|| ApiError::not_found("app", record.app.as_str()))?.value;
        let mut rows = Vec::new();
        let mut whole = |id: &ReleaseId| {
            let mut reader = Reader::new(&controller.store);
            let row = reader.get(id.as_str())?.ok_or_else(|| ApiError::not_found("release", id.as_str()))?;
            rows.push((RELEASES.key(&[id.as_str()]), row.revision));
            rows.extend(reader.base().map(|base| (RELEASE_BASES.key(&[&base.id]), base.revision)));
            let artifacts = controller.artifacts(&row.value)?;
            Ok::<_, ApiError>((row.value, artifacts))
        };
        let new = whole(&record.new_release)?;
        let old = record.old_release.as_ref().map(&mut whole).transpose()?;
        Ok(Subject { app, new, old, rows })
    }

    /// The input of a deployment's notes and advice.
    pub(super) fn report<'a>(&'a self, deployment: &'a Deployment) -> Report<'a> {
        let (new, artifacts) = &self.new;
        let image = artifacts.iter().find_map(|artifact| artifact.image.as_ref());
        Report {
            app: &self.app.name,
            deployment,
            old: self.old.as_ref().map(|(old, _)| old),
            new,
            image,
            detected_ports: &self.app.detected_ports,
        }
    }
}

/// One effect of a deployment that is `before` as its machine saw it.
pub(super) struct Act<'a> {
    pub(super) controller: &'a Controller,
    pub(super) subject: &'a Subject,
    pub(super) before: &'a Deployment,
    /// The revision of the row that names it the active one. Whoever changes or ends the deployment writes that row.
    pub(super) active: u64,
}

impl Act<'_> {
    /// Commit a change; returns the revision. It fails if this controller is no longer the leader, the deployment has changed or the
    /// app was deleted. The store compares, and the cause is looked up only on a mismatch.
    fn commit(&self, build: impl Fn(Change) -> Result<Change, ApiError>) -> Result<u64, ApiError> {
        let mut is_first = true;
        let key = ACTIVE_DEPLOYMENTS.key(&[self.before.app.as_str()]);
        let change = self.controller.writer.commit(By::Platform, || {
            if !std::mem::take(&mut is_first) {
                self.still_active()?;
            }
            let change = Change::new().with(|txn| txn.if_unchanged(&key, self.active));
            Ok((build(change)?, ()))
        });
        Ok(change?.1)
    }

    /// The same with the record as it is then, and its event.
    fn tell(&self, after: &Deployment, build: impl Fn(Change) -> Result<Change, ApiError>) -> Result<u64, ApiError> {
        self.commit(|change| Ok(tell(build(change)?, after)))
    }

    fn still_active(&self) -> Result<(), ApiError> {
        let active = ACTIVE_DEPLOYMENTS.get(&self.controller.store, &[self.before.app.as_str()])?;
        match active {
            Some(row) if row.revision == self.active => Ok(()),
            Some(row) if row.value == self.before.id => {
                Err(ApiError::retryable(Code::Conflict, format!("deployment {} was changed", self.before.id)))
            }
            _ => {
                Err(ApiError::new(Code::Conflict, format!("deployment {} is no longer the active one", self.before.id)))
            }
        }
    }

    /// Ask for these counts, if the formations are still as they were seen; gives the revision. None leaves a formation as it is.
    pub(super) fn set_formations(
        &self,
        mut after: Deployment,
        seen: Vec<(String, u64)>,
        counts: (Option<&Counts>, Option<&Counts>),
    ) -> Result<(Deployment, u64), ApiError> {
        if after.status == DeploymentStatus::Pending {
            after.status = DeploymentStatus::Running;
        }
        let (subject, is_first) = (self.subject, Cell::new(true));
        let revision = self.tell(&after, |mut change| {
            // Releases are sealed anew when keys are rotated: what was read before nobody could open any more.
            for (key, revision) in seen.iter().chain(&subject.rows) {
                if !is_first.get() && self.controller.store.get(key)?.map_or(0, |found| found.revision) != *revision {
                    return Err(ApiError::retryable(Code::Conflict, "the formations or releases have changed"));
                }
                change = change.with(|txn| txn.if_unchanged(key, *revision));
            }
            is_first.set(false);
            for (side, counts) in [(subject.old.as_ref(), counts.0), (Some(&subject.new), counts.1)] {
                let (Some((release, artifacts)), Some(counts)) = (side, counts) else { continue };
                let mut spec = template::formation(&subject.app, release, artifacts, counts);
                if release.id == after.new_release {
                    formations::compare_with_old(&mut spec, &after);
                }
                if after.strategy == Strategy::LeaderLast {
                    // At every step: the lead may have moved since the last one.
                    leaders::spare(&self.controller.store, &mut spec)?;
                }
                change = formations::put_spec(&self.controller.store, change, &subject.app, release, counts, &spec)?;
            }
            Ok(hold_requests(change, &subject.app, &subject.new.0, self.before))
        })?;
        log::info!(deployment:% = after.id, old:? = counts.0, new:? = counts.1; "formations set");
        Ok((after, revision))
    }

    /// Have a part of the new requests go to the new release, or let all its jobs be alike.
    pub(super) fn set_share(&self, mut after: Deployment, share: Option<u8>) -> Result<Deployment, ApiError> {
        after.progress.share = share;
        if after.status == DeploymentStatus::Pending {
            after.status = DeploymentStatus::Running;
        }
        let release = &after.new_release;
        self.tell(&after, |change| {
            let services = self.services();
            let Some(percent) = share else { return Ok(unshare(change, services)) };
            let row = Share { release: release.clone(), percent };
            let put =
                |change: Change, service: ServiceName| change.with(|txn| SHARES.put_in(txn, &[service.as_str()], &row));
            Ok(services.fold(change, put))
        })?;
        log::info!(deployment:% = after.id, percent:? = share; "share of the requests set");
        Ok(after)
    }

    /// Ask for the job that runs the release's command; gives the revision. Its id is that of no other job, so that it is asked for
    /// once whoever does it.
    pub(super) fn run_command(&self, mut after: Deployment) -> Result<(Deployment, u64), ApiError> {
        let Some(ReleaseCommand { job, state }) = &mut after.progress.command else {
            return Err(ApiError::new(Code::Internal, "the release has no command"));
        };
        *state = CommandState::Asked;
        let job = job.clone();
        after.status = DeploymentStatus::Running;
        let process_type = ProcessType::parse(COMMAND_TYPE).expect("a literal that obeys the rule");
        let Subject { app, new: (release, artifacts), .. } = self.subject;
        let revision = self.tell(&after, |change| {
            let request = OneOff {
                id: OneOff::request_id(&job),
                spec: template::command(app, release, artifacts, &process_type),
                tags: app.tags_for(release, &process_type),
                wait_ms: u64::try_from(COMMAND_PLACEMENT_WAIT.as_millis()).unwrap_or(u64::MAX),
                stop: None,
                state: OneOffState::Pending,
                created_ms: os::clock::wall().unix_millis(),
                part: None,
            };
            Ok(change.with(|txn| ONEOFFS.put_in(txn.if_absent(&ONEOFFS.key(&[&job])), &[&job], &request)))
        })?;
        log::info!(deployment:% = after.id, job:% = job; "release command requested");
        Ok((after, revision))
    }

    /// Tell the job of the release's command to end; gives the revision.
    pub(super) fn stop_command(&self) -> Result<u64, ApiError> {
        let Some(command) = &self.before.progress.command else { return Ok(0) };
        let Some(mut row) = ONEOFFS.get(&self.controller.store, &[&command.job])? else { return Ok(0) };
        row.value.stop = Some(StopOrder::Drain);
        let key = ONEOFFS.key(&[&command.job]);
        let (_, revision) = self.controller.writer.commit(By::Platform, || {
            let change = Change::new().with(|txn| txn.if_unchanged(&key, row.revision));
            Ok((change.with(|txn| ONEOFFS.put_in(txn, &[&command.job], &row.value)), ()))
        })?;
        Ok(revision)
    }

    /// Record the rollback and its reason, before anything is undone.
    pub(super) fn roll_back(&self, mut after: Deployment, reason: &str) -> Result<Deployment, ApiError> {
        (after.status, after.error) = (DeploymentStatus::RollingBack, Some(reason.to_owned()));
        self.tell(&after, Ok)?;
        log::warn!(deployment:% = after.id, reason:% = reason; "deployment rolling back");
        Ok(after)
    }

    /// Record progress without an event.
    pub(super) fn note(&self, after: &Deployment) -> Result<(), ApiError> {
        self.commit(|change| Ok(change.with(|txn| DEPLOYMENTS.put_in(txn, &[after.id.as_str()], after))))?;
        Ok(())
    }

    fn services(&self) -> impl Iterator<Item = ServiceName> {
        shared(&self.subject.app, &self.subject.new.0).into_values()
    }

    fn ended(mut after: Deployment, status: DeploymentStatus) -> Deployment {
        after.progress.end(os::clock::wall().unix_millis());
        after.progress.share = None;
        (after.status, after.finished_at) = (status, Some(now_text()));
        after
    }

    /// All jobs are alike again, and the next deployment may begin.
    fn clear(&self, change: Change) -> Change {
        let app = self.before.app.as_str();
        let mut change = change.with(|txn| txn.delete(&ACTIVE_DEPLOYMENTS.key(&[app])));
        if !self.before.progress.exclusive.is_empty() {
            change = change.with(|txn| txn.delete(&WANTED.key(&[app, WANTED_ID])));
        }
        let shares = self.before.progress.share.is_some();
        if shares { unshare(change, self.services()) } else { change }
    }

    /// The new release is the app's; nothing is asked for of the old one any more.
    /// With an `error`, one of its jobs is still starting, and the deployment is recorded as failed.
    pub(super) fn finish(
        &self,
        after: Deployment,
        ports: &BTreeMap<ProcessType, u16>,
        error: Option<String>,
    ) -> Result<Deployment, ApiError> {
        let status = if error.is_some() { DeploymentStatus::Failed } else { DeploymentStatus::Complete };
        let mut after = Deployment { error, ..Act::ended(after, status) };
        // That watch may have ended by itself meanwhile.
        let watched =
            WATCHED_DEPLOYMENTS.get(&self.controller.store, &[after.app.as_str()])?.map(|row| row.value.deployment);
        after.progress.interrupts.take_if(|interrupted| watched.as_ref() != Some(&interrupted.deployment));
        let watch = self.watch(&after);
        after.progress.verdict = watch.as_ref().map(|watch| Verdict {
            version: self.subject.new.0.version,
            summary: "its watch has just begun".to_owned(),
            until_ms: Some(watch.until_ms),
            ..Verdict::default()
        });
        let release = &self.subject.new.0;
        if let Some((old, _)) = &self.subject.old {
            following::restore(self.controller, &self.subject.app, old, release)?;
        }
        self.tell(&after, |change| {
            // Its settings may have changed meanwhile.
            let app = find_app_by_id(&self.controller.store, &after.app)?;
            let mut app = app.ok_or_else(|| ApiError::not_found("app", after.app.as_str()))?.value;
            app.release = Some(release.id.clone());
            app.updated_at = Some(now_text());
            tasks::follow(self.controller, &app, release)?;
            let change = self.keep_ports(change, &mut app, ports)?;
            let mut change = self.clear(change).with(|txn| APPS.put_in(txn, &[app.id.as_str()], &app));
            let old = after.old_release.as_ref().filter(|old| **old != release.id).map(ReleaseId::as_str);
            let sleeps = !app.wake.is_empty() && after.processes.values().all(|count| *count == 0);
            if sleeps {
                change = formations::carry_over(self.controller, change, &app, old, release)?;
            } else if let Some(old) = old {
                change = change.with(|txn| formations::remove(txn, &app, old));
            }
            change = verdicts::end(&self.controller.store, change, &app.id)?;
            let (change, again) = verdicts::begin_again(&self.controller.store, change, &after, may_exit(release))?;
            let change = change.with(|txn| match watch.as_ref().or(again.as_ref()) {
                Some(watch) => WATCHED_DEPLOYMENTS.put_in(txn, &[app.id.as_str()], watch),
                None => txn.delete(&WATCHED_DEPLOYMENTS.key(&[app.id.as_str()])),
            });
            let shown = json(&flynn::app_release(release, after.old_release.as_ref()));
            Ok(change.tell(Some(&app.id), "app_release", release.id.as_str(), shown))
        })?;
        log::info!(deployment:% = after.id, app:% = after.app; "deployment complete");
        Ok(after)
    }

    /// Record the ports that hosts chose for the new release, and have its later jobs use them.
    fn keep_ports(
        &self,
        change: Change,
        app: &mut App,
        ports: &BTreeMap<ProcessType, u16>,
    ) -> Result<Change, ApiError> {
        let release = &self.subject.new.0;
        let before = app.detected_ports.clone();
        let is_unset = |kind: &ProcessType| release.processes.get(kind).is_some_and(|process| process.ports.is_empty());
        app.detected_ports.retain(|kind, _| is_unset(kind));
        let Some(artifact) = release.artifacts.first() else { return Ok(change) };
        for (kind, port) in ports.iter().filter(|(kind, _)| is_unset(kind)) {
            app.detected_ports.insert(kind.clone(), DetectedPort { artifact: artifact.clone(), port: *port });
        }
        let id = [app.id.as_str(), release.id.as_str()];
        if ports.is_empty() || app.detected_ports == before {
            return Ok(change);
        }
        let Some(row) = api::cell::FORMATIONS.get(&self.controller.store, &id)? else { return Ok(change) };
        let spec = formations::with_detected_ports(&self.controller.store, app, release, row.value)?;
        Ok(change.with(|txn| api::cell::FORMATIONS.put_in(txn, &id, &spec)))
    }

    /// The watch over a deployment that has replaced a running, older release. The platform's own apps have their releases chosen
    /// elsewhere.
    fn watch(&self, ended: &Deployment) -> Option<Watch> {
        let Subject { app, new: (new, _), old, .. } = self.subject;
        let (old, _) = old.as_ref()?;
        if !ended.progress.compares && ended.old_processes.values().all(|count| *count == 0) {
            return None;
        }
        let is_managed = app.is_system() || app.datastore().is_some();
        let length_ms = verdicts::length_ms(ended);
        let is_forward = old.original_version() < new.original_version();
        let is_watched = ended.error.is_none() && length_ms > 0 && is_forward && !is_managed;
        let until_ms = os::clock::wall().unix_millis() + length_ms;
        is_watched.then(|| Watch { deployment: ended.id.clone(), until_ms, may_exit: may_exit(new) })
    }

    /// The old formation is as it was; nothing is asked for of the new release any more.
    pub(super) fn fail(&self, after: Deployment) -> Result<Deployment, ApiError> {
        let mut after = Act::ended(after, DeploymentStatus::Failed);
        after.progress.interrupts = None;
        let (app, release) = (&self.subject.app, after.new_release.as_str());
        if let Some((old, _)) = &self.subject.old {
            // Somebody may have turned it back just when it was to finish.
            tasks::follow(self.controller, app, old)?;
        }
        self.tell(&after, |mut change| {
            if let Some((old, _)) = &self.subject.old
                && app.datastore().is_some()
            {
                change = datastores::undo_resize(self.controller, change, app, old, &self.subject.new.0)?;
            }
            Ok(self.clear(change).with(|txn| formations::remove(txn, app, release)))
        })?;
        log::warn!(deployment:% = after.id, app:% = after.app; "deployment failed; the old release serves");
        Ok(after)
    }
}

/// A service without a restart policy may be meant to exit.
fn may_exit(release: &Release) -> bool {
    let mut containers = release.processes.values().filter_map(|spec| spec.container.as_ref());
    containers.any(|container| container.restart != types::container::Restart::Always)
}
