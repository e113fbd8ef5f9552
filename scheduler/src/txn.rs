//! Converts the core's transactions into store transactions.

use host_api::cell;
use host_types::cell::VolumeHome;
use host_types::host::StopOrder;
use host_types::{HostId, JobId};
use scheduler_core::{Execution, Guard, Outcome, Transaction, Write};
use store_client::{Repeat, StoreClient, StoreError, Txn};

/// Run a whole execution. Refusals are left in it.
pub(crate) fn execute(store: &StoreClient, execution: &mut Execution) -> Result<(), StoreError> {
    while let Some(transaction) = execution.next_transaction() {
        let outcome = commit(store, &transaction)?;
        execution.done(outcome);
    }
    Ok(())
}

fn commit(store: &StoreClient, transaction: &Transaction) -> Result<Outcome, StoreError> {
    let mut txn = Txn::new();
    for guard in &transaction.guards {
        txn = guarded(txn, guard);
    }
    for write in &transaction.writes {
        txn = match write {
            Write::Stop { host, job, order, why } => match stopped(store, transaction, host, job, (*order, why))? {
                Some(value) => txn.put(&cell::CLAIMS.key(&[host.as_str(), job.as_str()]), value),
                None => return Ok(Outcome::Refused),
            },
            write => written(txn, write),
        };
    }
    // A retry is harmless: either a guard has moved and it is refused, or it writes the same values again.
    let outcome = store.txn(txn, Repeat::Harmless)?;
    Ok(if outcome.succeeded { Outcome::Committed { revision: outcome.revision } } else { Outcome::Refused })
}

fn guarded(txn: Txn, guard: &Guard) -> Txn {
    match guard {
        // The client of a term adds this to every transaction.
        Guard::Leads { .. } => txn,
        Guard::Ledger { host, revision } => txn.if_unchanged(&cell::LEDGERS.key(&[host.as_str()]), *revision),
        Guard::Formation { app, release, revision } => {
            txn.if_unchanged(&cell::FORMATIONS.key(&[app.as_str(), release.as_str()]), *revision)
        }
        Guard::Request { id, revision } => txn.if_unchanged(&cell::ONEOFFS.key(&[id.uuid()]), *revision),
        Guard::Task { app, name, revision } => {
            txn.if_unchanged(&cell::TASKS.key(&[app.as_str(), name.as_str()]), *revision)
        }
        Guard::Progress { app, name, revision } => {
            txn.if_unchanged(&cell::TASK_PROGRESS.key(&[app.as_str(), name.as_str()]), *revision)
        }
        Guard::Choice { app, process_type, revision } => {
            txn.if_unchanged(&cell::CHOICES.key(&[app.as_str(), process_type.as_str()]), *revision)
        }
        Guard::Claim { host, job, revision } => {
            txn.if_unchanged(&cell::CLAIMS.key(&[host.as_str(), job.as_str()]), *revision)
        }
        Guard::NoClaim { host, job } => txn.if_absent(&cell::CLAIMS.key(&[host.as_str(), job.as_str()])),
        Guard::Absent { host } => txn.if_absent(&cell::PRESENCE.key(&[host.as_str()])),
        Guard::Volume { volume, revision } => txn.if_unchanged(&cell::VOLUMES.key(&[volume.as_str()]), *revision),
        Guard::VolumeUnplaced { volume } => txn.if_absent(&cell::VOLUMES.key(&[volume.as_str()])),
    }
}

fn written(txn: Txn, write: &Write) -> Txn {
    match write {
        Write::Ledger { host, ledger } => cell::LEDGERS.put_in(txn, &[host.as_str()], ledger),
        Write::Claim(claim) => cell::CLAIMS.put_in(txn, &[claim.host.as_str(), claim.job.as_str()], claim),
        Write::Stop { .. } => txn, // Needs the claim as it is; see `stopped`.
        Write::ClaimGone { host, job } => txn.delete(&cell::CLAIMS.key(&[host.as_str(), job.as_str()])),
        Write::StatusGone { host, job } => txn.delete(&cell::STATUS.key(&[host.as_str(), job.as_str()])),
        Write::Volume { volume, host, each_host } => cell::VOLUMES.put_in(
            txn,
            &[volume.as_str()],
            &VolumeHome { each_host: *each_host, blank: true, ..VolumeHome::on(host.clone()) },
        ),
        Write::Request(one_off) => cell::ONEOFFS.put_in(txn, &[one_off.id.uuid()], one_off),
        Write::Progress(progress) => {
            cell::TASK_PROGRESS.put_in(txn, &[progress.app.as_str(), progress.task.as_str()], progress)
        }
        Write::RequestGone(id) => txn.delete(&cell::ONEOFFS.key(&[id.uuid()])),
        Write::Ended(ended) => cell::ENDED.put_in(txn, &[ended.app.as_str(), ended.job.as_str()], ended),
        Write::EndedGone { app, job } => txn.delete(&cell::ENDED.key(&[app.as_str(), job.as_str()])),
        Write::Trouble(trouble) => {
            cell::TROUBLE.put_in(txn, &[trouble.app.as_str(), trouble.release.as_str()], trouble)
        }
        Write::ChoiceGone { app, process_type } => {
            txn.delete(&cell::CHOICES.key(&[app.as_str(), process_type.as_str()]))
        }
        Write::TroubleGone { app, release } => txn.delete(&cell::TROUBLE.key(&[app.as_str(), release.as_str()])),
    }
}

/// The claim with the stop order added, if it is still at the guarded revision. The core keeps no specifications.
fn stopped(
    store: &StoreClient,
    transaction: &Transaction,
    host: &HostId,
    job: &JobId,
    (order, why): (StopOrder, &str),
) -> Result<Option<Vec<u8>>, StoreError> {
    let Some(mut row) = cell::CLAIMS.get(store, &[host.as_str(), job.as_str()])? else { return Ok(None) };
    let guard = Guard::Claim { host: host.clone(), job: job.clone(), revision: row.revision };
    if !transaction.guards.contains(&guard) {
        return Ok(None);
    }
    row.value.stop = Some(order);
    why.clone_into(&mut row.value.history.stopped);
    Ok(Some(cell::CLAIMS.encode(&row.value)))
}
