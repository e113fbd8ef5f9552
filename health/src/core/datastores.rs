//! Checks of datastores and backups.

use types::Fault;
use types::condition::Severity::{Critical, Info, Warning};
use types::datastore::{Status, View};

use super::observation::{Objects, Observation};
use super::report::{Found, Report, unowned};
use crate::limits::LONG_HOLD_MS;

pub(super) fn check(seen: &Observation, report: &mut Report) {
    for problem in &seen.cluster.backups {
        let subject = match &seen.objects {
            Some(objects) => objects.subject("backup", problem.name.clone(), problem.app.as_ref()),
            None => unowned("backup", &problem.name),
        };
        let found =
            Found::new(format!("backup/{}", problem.name), Fault::BackupFailed, subject, Warning, &problem.message);
        report.add(found.next(problem.hint.clone()));
    }
    let Some(objects) = &seen.objects else { return report.skip("datastore/") };
    for found in objects.datastores.iter().filter_map(|view| of_datastore(seen, objects, view)) {
        report.add(found);
    }
}

fn of_datastore(seen: &Observation, objects: &Objects, view: &View) -> Option<Found> {
    let wanted = &view.wanted;
    // Without a user, it is still being provisioned, or is in the trash.
    let user = objects.apps.get(objects.apps.get(&wanted.app)?.user.as_ref()?)?;
    let title = format!("datastore {} of {}", wanted.name, user.name);
    let found = |code, severity, evidence: String| {
        let subject = objects.subject("datastore", wanted.name.to_string(), Some(&wanted.app));
        let command = wanted.kind.engine().command;
        let next = format!(
            "`slipway {command} info --app {} --resource {:.8}` shows its members",
            user.name,
            wanted.app.as_str()
        );
        Found::new(format!("datastore/{}", wanted.app), code, subject, severity, &evidence)
            .next(next)
            .hold(LONG_HOLD_MS)
    };
    let status = |slot: &u8| view.members.get(slot).map(|member| member.report.status);
    let unready: Vec<u8> = wanted.seats.keys().copied().filter(|slot| !view.is_ready(*slot)).collect();
    let members = Vec::from_iter(unready.iter().map(|slot| describe(view, *slot))).join(", ");
    if view.serving().is_none() {
        // A restore or an upgrade that was requested takes as long as it takes.
        let is_requested = view.state.as_ref().is_none_or(|state| state.source.is_some());
        if is_requested && unready.iter().any(|slot| status(slot) == Some(Status::Building)) {
            return Some(found(
                Fault::DatastoreNoPrimary,
                Info,
                format!("{title} is being built, and takes no writes yet"),
            ));
        }
        return Some(found(Fault::DatastoreNoPrimary, Critical, format!("{title} takes no writes: {members}")));
    }
    let ready = wanted.seats.len() - unready.len();
    if ready >= usize::from(wanted.members) {
        return None;
    }
    let is_copying = !unready.is_empty() && unready.iter().all(|slot| status(slot) == Some(Status::Building));
    let detail = if unready.is_empty() { "no host has a slot for the others".to_owned() } else { members };
    let evidence = format!("{title} has {ready} of its {} members: {detail}", wanted.members);
    let severity = if is_copying { Info } else { Warning };
    Some(found(Fault::DatastoreNoReplica, severity, evidence).effect_if(seen.has_absent_host()))
}

fn describe(view: &View, slot: u8) -> String {
    let host = view.wanted.seats.get(&slot).map(|slot| slot.host.to_string()).unwrap_or_default();
    let Some(member) = view.members.get(&slot) else { return format!("m{slot} on {host} is not running") };
    let state = match (&member.report.trouble, member.report.status) {
        (Some(error), _) => return format!("m{slot} on {host} has failed: {error}"),
        (_, Status::Starting) => "is starting",
        (_, Status::Building) => "is copying data",
        (_, Status::Following) => "is a standby",
        (_, Status::Detached) => "has no upstream",
        (_, Status::Holding | Status::Serving) => "waits for a synchronous replica",
        (_, Status::Stopped) => "is stopped",
        (_, Status::Failed | Status::Broken) => "has failed",
    };
    format!("m{slot} on {host} {state}")
}
