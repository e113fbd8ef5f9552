//! Takes part in the election among controllers, and starts the leader's work for each term.
//!
//! That work gets a [`Controller`] of its own, whose writes are fenced by the term and whose `shutdown` is the term's end. So
//! none of it has to check who leads.

use std::sync::Arc;

use api::cell::{LEADERS, Leader};
use store_client::{Election, Term};

use super::periodic::{Loop, Loops};
use super::{
    blocked, datastores, drains, garbage, layer_copies, logins, migration, previews, resources, stack, standbys, trash,
};
use crate::limits::LEADER_TTL;
use crate::records::cluster::leader::LEADER;
use crate::records::state::Controller;

/// The controller of one term.
#[derive(Clone)]
pub(crate) struct Leading {
    pub(super) controller: Arc<Controller>,
    /// The revision at which the term began.
    pub(super) since: u64,
}

impl Leading {
    pub(super) fn has_ended(&self) -> bool {
        self.controller.shutdown.asked()
    }
}

/// Campaign until the shutdown. `announce` passes each term to the loops that also run between terms.
pub(crate) fn run(controller: &Controller, loops: &Loops, announce: impl Fn(&Leading)) {
    let candidate = LEADERS.encode(&Leader { job: controller.job.clone() });
    // A host runs a job only once at a time.
    let election = Election::new(&controller.store, LEADERS.key(&[LEADER]), candidate, LEADER_TTL).unique();
    while let Some(term) = election.campaign(&controller.shutdown) {
        log::info!(revision = term.since(); "this controller leads");
        let started = start(controller, loops, &term).inspect(&announce);
        match &started {
            Ok(_) => term.end().wait(),
            Err(error) => log::warn!(error:% = error; "cannot start the leader's threads"),
        }
        term.resign();
        log::info!("this controller no longer leads");
        if started.is_err() {
            controller.shutdown.wait_for(LEADER_TTL);
        }
    }
}

fn start(controller: &Controller, loops: &Loops, term: &Term) -> std::io::Result<Leading> {
    let controller = Arc::new(controller.for_term(term));
    crate::operations::start(&controller)?;
    previews::run(&controller)?;
    // Each has a thread, so that a slow provider or host delays no other.
    loops.start(&controller, Loop::Garbage, garbage::periodic(controller.garbage_every))?;
    loops.start(&controller, Loop::Migration, migration::periodic())?;
    loops.start(&controller, Loop::Drains, drains::periodic())?;
    loops.start(&controller, Loop::Resources, resources::periodic())?;
    loops.start(&controller, Loop::Trash, trash::periodic())?;
    loops.start(&controller, Loop::Slots, datastores::periodic())?;
    loops.start(&controller, Loop::Stack, stack::periodic())?;
    loops.start(&controller, Loop::Layers, layer_copies::periodic(&controller)?)?;
    let others = [
        ("promotions", standbys::promote as fn(&Controller)),
        ("standbys", standbys::tend),
        ("blocked", blocked::run),
        ("logins", logins::run),
    ];
    for (name, run) in others {
        let controller = Arc::clone(&controller);
        os::thread::spawn(name, move || run(&controller))?;
    }
    Ok(Leading { controller, since: term.since() })
}
