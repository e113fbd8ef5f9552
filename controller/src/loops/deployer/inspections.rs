//! Feeds the routers' counts to `controller_core::verdict`, from the start of a deployment to the end of its watch.
//!
//! The counts stay in memory. A new leader begins each comparison again, with the old release's record that the routers still have.

mod survey;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::thread::JoinHandle;

use api::host::JOB_ANSWER;
use controller_core::verdict::{Evaluator, Finding, SAMPLE_INTERVAL, Sample, Stage};
use stdx::{Instant, IntoTree as _};
use types::app::{Deployment, DeploymentStatus};
use types::readiness::Answer;
use types::rollout::CommandState;
use types::verdict::Outcome;
use types::{AppId, DeploymentId, JobId};

use self::survey::{Link, Settings, Survey};
use super::mirror::Mirror;
use crate::limits::PROBE_ANSWER_WAIT;
use crate::records::cluster::hosts;
use crate::records::state::Controller;

/// The result of a thread that has asked the routers or a host.
pub(super) enum Report {
    Surveyed(Survey),
    /// Whether a job of a deployment has answered its host's request, if that is known.
    Probed(DeploymentId, JobId, Option<bool>),
}

/// Passes a report to the deployer's thread, which gives it to [`Inspections::receive`].
type Reporter = Arc<dyn Fn(Report) + Send + Sync>;

/// The comparison of one deployment's releases.
struct Inspection {
    record: Deployment,
    /// Absent until the first survey has read the app's settings.
    evaluator: Option<(Evaluator, Settings)>,
    /// The generation of each of the app's datastores. A failover begins another.
    generations: BTreeMap<AppId, u64>,
    finding: Option<Finding>,
    /// Whether it was missing from the last list of deployments.
    is_unlisted: bool,
}

pub(super) struct Inspections {
    reporter: Reporter,
    /// The latest survey, until it is evaluated.
    survey: Option<Survey>,
    all: BTreeMap<DeploymentId, Inspection>,
    surveyor: Option<JoinHandle<()>>,
    due: Option<Instant>,
}

/// Whether the requests of an active deployment can withdraw its release.
pub(super) fn applies_to(record: &Deployment) -> bool {
    let is_wanted = record.progress.share.is_some() || record.rollout.watch_s != Some(0);
    record.progress.compares && is_wanted && record.status != DeploymentStatus::RollingBack
}

fn is_migrating(record: &Deployment) -> bool {
    let command = record.progress.command.as_ref();
    !record.status.is_final() && command.is_some_and(|command| command.state != CommandState::Wanted)
}

impl Inspections {
    pub(super) fn new(reporter: Reporter) -> Inspections {
        Inspections { reporter, survey: None, all: BTreeMap::new(), surveyor: None, due: None }
    }

    /// Drop the comparisons of an earlier term.
    pub(super) fn clear(&mut self) {
        self.all.clear();
    }

    /// Follow these deployments and no others, and start a survey if one is due.
    pub(super) fn follow<'a>(&mut self, controller: &Arc<Controller>, records: impl Iterator<Item = &'a Deployment>) {
        let now = os::clock::now();
        if self.due.is_some_and(|due| now < due) || self.surveyor.as_ref().is_some_and(|thread| !thread.is_finished()) {
            return;
        }
        let mut known = std::mem::take(&mut self.all);
        for record in records {
            let inspection = match known.remove(&record.id) {
                Some(inspection) => Inspection { record: record.clone(), is_unlisted: false, ..inspection },
                None => Inspection {
                    record: record.clone(),
                    evaluator: None,
                    generations: BTreeMap::new(),
                    finding: None,
                    is_unlisted: false,
                },
            };
            self.all.insert(record.id.clone(), inspection);
        }
        // The watch over a deployment arrives a moment after its end.
        for (id, mut inspection) in known {
            if !std::mem::replace(&mut inspection.is_unlisted, true) {
                self.all.insert(id, inspection);
            }
        }
        if self.all.is_empty() {
            return;
        }
        self.due = Some(now.after(SAMPLE_INTERVAL));
        let wanted = Vec::from_iter(self.all.values().map(|one| (one.record.clone(), one.evaluator.is_none())));
        let (controller, report) = (Arc::clone(controller), Arc::clone(&self.reporter));
        let run = move || report(Report::Surveyed(survey::take(&controller, &wanted)));
        self.surveyor = os::thread::spawn("survey", run).ok();
    }

    /// The latest finding about a deployment's release.
    pub(super) fn finding(&self, id: &DeploymentId) -> Option<&Finding> {
        self.all.get(id)?.finding.as_ref()
    }

    /// The reason not to roll a deployment back, if there is one.
    pub(super) fn rollback_warning(&self, id: &DeploymentId) -> Option<String> {
        self.all.get(id)?.evaluator.as_ref()?.0.rollback_warning()
    }

    pub(super) fn receive(&mut self, report: Report) {
        match report {
            Report::Surveyed(survey) => self.survey = Some(survey),
            Report::Probed(id, job, has_answered) => {
                if let Some((evaluator, _)) = self.all.get_mut(&id).and_then(|one| one.evaluator.as_mut()) {
                    evaluator.probed(&job, has_answered);
                }
            }
        }
    }

    /// Evaluate the latest survey. Returns whether there was one.
    pub(super) fn evaluate(&mut self, controller: &Controller, mirror: &Mirror) -> bool {
        let Some(survey) = self.survey.take() else { return false };
        let now = os::clock::now();
        let migrating = self.all.values().map(|one| &one.record).filter(|record| is_migrating(record));
        let migrating = migrating.map(|record| (record.app.clone(), record.id.clone())).into_map();
        for (id, found) in survey.0 {
            let Some(inspection) = self.all.get_mut(&id) else { continue };
            let mut outage = inspection.outage(mirror, &found.links);
            if let Some(host) = mirror.full_host(&inspection.record) {
                outage = Some(format!("disk space on {host}"));
            }
            // The release command of its successor may lock or change its tables.
            if migrating.get(&inspection.record.app).is_some_and(|successor| *successor != id) {
                outage = Some("the schema that it expects".to_owned());
            }
            if let (Some(settings), None) = (found.settings, &inspection.evaluator) {
                let mut evaluator = Evaluator::new(settings.rules);
                // The previous leader may have died together with a database.
                let was_good =
                    inspection.record.progress.verdict.as_ref().is_some_and(|one| one.outcome == Outcome::Good);
                if was_good && !found.links.is_empty() {
                    evaluator.resume();
                }
                inspection.evaluator = Some((evaluator, settings));
            }
            let (record, Some((evaluator, settings))) = (&inspection.record, &mut inspection.evaluator) else {
                continue;
            };
            // The release answers 503 on purpose.
            if mirror.first_answers(record).values().any(|(.., first)| first.answer == Answer::Maintenance) {
                evaluator.accept_worse();
            }
            let jobs = mirror.serving_jobs(record);
            let locked = found.links.iter().find_map(|link| match link {
                Link::Datastore { name, is_locked: true, .. } => Some(format!("its database {name}")),
                _ => None,
            });
            for job in evaluator.observe(now, Sample { routers: found.routers, jobs, outage, locked }) {
                if probe(controller, Arc::clone(&self.reporter), &id, &job).is_err() {
                    evaluator.probed(&job, None);
                }
            }
            let stage = match record.progress.share {
                Some(_) if settings.is_sticky => Stage::StickyCanary,
                Some(_) => Stage::Canary,
                None => Stage::Live,
            };
            inspection.finding = Some(evaluator.finding(now, stage));
        }
        true
    }
}

impl Inspection {
    /// The name of a linked app that is unavailable, or has failed over since the last survey.
    fn outage(&mut self, mirror: &Mirror, links: &[Link]) -> Option<String> {
        let mut outage = None;
        for link in links {
            match link {
                Link::Datastore { app, name, generation, is_serving, .. } => {
                    let before = self.generations.insert(app.clone(), *generation);
                    let has_changed = before.is_some_and(|before| before != *generation);
                    if has_changed || !is_serving || mirror.has_paused_job(app) {
                        outage = Some(format!("its database {name}"));
                    }
                }
                Link::App(app) => {
                    if let Some(name) = mirror.unavailable(app) {
                        outage = Some(format!("the linked app {name}"));
                    }
                }
            }
        }
        outage
    }
}

/// Have a job's host send it a request. The result comes as a report.
fn probe(controller: &Controller, report: Reporter, id: &DeploymentId, job: &JobId) -> std::io::Result<()> {
    let host = job.host().ok_or(std::io::ErrorKind::InvalidInput)?;
    let client = hosts::client(controller, &host).timeout(Some(PROBE_ANSWER_WAIT));
    let (id, job) = (id.clone(), job.clone());
    let run = move || {
        let answer = client.call(&JOB_ANSWER, &[job.as_str()], &()).ok();
        let has_answered = answer.map(|answer| !matches!(answer, Answer::Nothing | Answer::Gateway(_)));
        report(Report::Probed(id, job, has_answered));
    };
    os::thread::spawn("probe", run).map(drop)
}
