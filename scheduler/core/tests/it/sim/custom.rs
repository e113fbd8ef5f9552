//! The simulation with a custom scheduler, `app2`, that works from stale views, forges choices, and gains and loses its assignments.
//!
//! Besides all other checks: a job of an assigned process type is placed only by a choice of its scheduler, or where it crashed.

use host_types::cell::FormationSpec;
use host_types::host::Claim;
use host_types::job::Lifecycle;
use host_types::scheduling::{Choice, Placement};
use host_types::{AppId, JobId};
use scheduler_core::{Transaction, Write, custom};
use stdx::Instant;

use super::{Checked, SCHEDULERS, Sim, Tick, host_id};
use crate::model::{Value, assignment, spec, want};

const SCHEDULER: &str = "app2";

impl Sim {
    pub(super) fn custom_step(&mut self) {
        if self.calm {
            self.keep_scheduler_up();
            return self.choose();
        }
        let app = format!("app{}", self.rng.index(2));
        match self.rng.index(40) {
            0 | 1 => drop(self.store.put(&format!("assignment/{app}/web"), assignment(&app, "web", SCHEDULER))),
            2 if self.rng.chance(1, 3) => self.store.delete(&format!("assignment/{app}/web")),
            3..=6 => self.forge(),
            _ => self.choose(),
        }
    }

    fn keep_scheduler_up(&mut self) {
        let key = format!("formation/{SCHEDULER}/r0");
        let is_up = |formation: &FormationSpec| formation.processes.values().any(|process| process.count > 0);
        if matches!(self.store.keys.get(&key), Some((_, Value::Formation(formation))) if is_up(formation)) {
            return;
        }
        let processes = [("web".parse().unwrap(), want(1, spec(SCHEDULER, Some("r0"), "web", Lifecycle::Service)))];
        let (app, app_name) = (SCHEDULER.parse().unwrap(), SCHEDULER.parse().unwrap());
        let formation = FormationSpec { app, app_name, release: "r0".parse().unwrap(), processes: processes.into() };
        self.store.put(&key, Value::Formation(formation));
    }

    /// Place or move a job as the API would let it, from the view of any built-in scheduler.
    fn choose(&mut self) {
        let (now, scheduler) = (self.world.now(), AppId::parse(SCHEDULER).unwrap());
        let view = &self.schedulers[self.rng.index(SCHEDULERS)].view;
        let Ok(state) = custom::state(view, 0, &scheduler, now) else { return };
        let open = Vec::from_iter(state.processes.iter().filter(|process| !process.hosts.is_empty()));
        if open.is_empty() {
            return;
        }
        let process = open[self.rng.index(open.len())];
        let mut replaces = None;
        if process.waiting == 0 && !self.calm && !process.jobs.is_empty() {
            replaces = Some(process.jobs[self.rng.index(process.jobs.len())].id.clone());
        }
        let host = process.hosts[self.rng.index(process.hosts.len())].clone();
        let request = Placement { process: process.id.clone(), host, replaces, revision: None };
        if let Ok(choice) = custom::admit(view, &scheduler, &request, &format!("c{}", self.rng.next_u64()), now) {
            self.offer(choice);
        }
    }

    /// Write a choice that nothing has checked, also for an app that is not assigned, or as another scheduler.
    fn forge(&mut self) {
        let jobs = Vec::from_iter(self.store.claims().map(|claim| claim.job.clone()));
        let host = host_id(self.rng.index(self.hosts.len() + 1));
        let choice = Choice {
            app: format!("app{}", self.rng.index(4)).parse().unwrap(),
            release: format!("r{}", self.rng.index(2)).parse().unwrap(),
            process_type: "web".parse().unwrap(),
            scheduler: if self.rng.chance(1, 2) { SCHEDULER } else { "stranger" }.parse().unwrap(),
            job: JobId::on(&host, &format!("c{}", self.rng.next_u64())),
            replaces: jobs.get(self.rng.index(2 * jobs.len() + 1)).cloned(),
            revision: None,
        };
        self.offer(choice);
    }

    fn offer(&mut self, choice: Choice) {
        let key = format!("choice/{}/{}", choice.app, choice.process_type);
        if self.store.revision_of(&key) == 0 {
            self.store.put(&key, Value::Choice(choice));
        }
    }

    /// The last choice that was written for an app.
    fn last_choice(&self, app: &AppId) -> Option<&Choice> {
        self.store.log.iter().rev().find_map(|(_, _, value)| match value {
            Some(Value::Choice(choice)) if choice.app == *app => Some(choice),
            _ => None,
        })
    }

    pub(super) fn check_chosen(&mut self, claim: &Claim, transaction: &Transaction) -> Checked {
        let (job, app) = (&claim.job, &claim.spec.app);
        if claim.history.placed.contains("chose the host") {
            let is_answer = |write: &Write| matches!(write, Write::ChoiceGone { app: of, .. } if of == app);
            let is_own = |choice: &Choice| choice.job == *job && choice.scheduler.as_str() == SCHEDULER;
            if !transaction.writes.iter().any(is_answer) || !self.last_choice(app).is_some_and(is_own) {
                return Err(format!("{job} follows no choice of its scheduler"));
            }
            if !["app0", "app1"].contains(&app.as_str()) {
                return Err(format!("{job} was chosen for an app that was never assigned"));
            }
            self.chosen += 1;
            self.moved += u64::from(claim.history.is_move);
            return Ok(());
        }
        let assigned_at = self.store.revision_of(&format!("assignment/{app}/web"));
        let is_in_place = claim.history.restart_of.as_ref().is_some_and(|crashed| crashed.host() == job.host());
        if (1..=self.planned_at).contains(&assigned_at) && !is_in_place {
            return Err(format!("{job} was placed without its scheduler"));
        }
        Ok(())
    }
}

#[test]
fn sim_custom_scheduler_chooses_hosts_and_nothing_else() {
    let (mut chosen, mut moved) = (0, 0);
    testkit::sweep("sim_custom_scheduler_chooses_hosts_and_nothing_else", |seed| {
        let mut sim = Sim::new(seed);
        sim.world.at(Instant::START, 52, Tick::Custom);
        let verdict = sim.run(testkit::steps(8_000));
        chosen += sim.chosen;
        moved += sim.moved;
        verdict
    });
    println!("{chosen} chosen, {moved} of them moves");
    if std::env::var("SIM_SEED").is_err() {
        assert!(chosen > moved && moved > 0, "the simulation is too tame");
    }
}
