//! Registers job instances in discovery and polls the progress of observers. One thread does both, so that changes to
//! an instance reach the store in order.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::Duration;

use discovery::agent::AgentError;
use host_api::discovery::{Instance, OBSERVERS, Observer, observer_interval};
use host_types::{JobId, ServiceName};
use os::signal::Shutdown;
use store_client::StoreClient;

use crate::core::job::Event;
use crate::limits::{INBOX, OBSERVERS_PAUSE, REPORT_AGAIN, SHUTDOWN_CHECK};

/// A change to an instance.
#[derive(Clone, Debug)]
pub(crate) enum Order {
    /// Register the instance.
    Register { run: u32, instance: Box<Instance> },
    /// Mark the instance as draining, for at most `time`.
    Drain { run: u32, instance: Box<Instance>, time: Duration },
    /// Deregister the instance.
    Deregister { service: ServiceName, job: JobId },
    /// Deregister every instance of this host except those of these jobs.
    Retain(BTreeSet<JobId>),
}

/// The registrar's inbox.
#[derive(Clone, Debug)]
pub(crate) struct Registrar {
    orders: SyncSender<Order>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Wait {
    Seen { run: u32, revision: u64 },
    Drained { run: u32, revision: u64, is_seen: bool },
}

type Emit = Box<dyn Fn(&JobId, Event) + Send>;

struct State {
    agent: discovery::Agent,
    store: StoreClient,
    shutdown: Shutdown,
    emit: Emit,
    waits: BTreeMap<JobId, Wait>,
}

impl Registrar {
    pub(crate) fn start(
        agent: discovery::Agent,
        store: &StoreClient,
        shutdown: &Shutdown,
        emit: Emit,
    ) -> io::Result<Registrar> {
        let (orders, inbox) = sync_channel(INBOX);
        let store = store.clone().retry_timeout(Duration::from_millis(500));
        let state = State { agent, store, shutdown: shutdown.clone(), emit, waits: BTreeMap::new() };
        os::thread::spawn("instances", move || state.run(&inbox))?;
        Ok(Registrar { orders })
    }

    /// Queue an order. Blocks when the queue is full, so that jobs do not run ahead of a slow store.
    pub(crate) fn order(&self, order: Order) {
        // It ends only with the daemon.
        let _ = self.orders.send(order);
    }
}

impl State {
    fn run(mut self, inbox: &Receiver<Order>) {
        let mut pause = OBSERVERS_PAUSE;
        while !self.shutdown.asked() {
            match inbox.recv_timeout(if self.waits.is_empty() { os::clock::until_turn(SHUTDOWN_CHECK) } else { pause })
            {
                Ok(order) => {
                    pause = OBSERVERS_PAUSE;
                    self.execute(&order);
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            while let Ok(order) = inbox.try_recv() {
                self.execute(&order);
            }
            // A read that fails is repeated as rarely as one in the largest cluster.
            pause = (pause * 4).min(observer_interval(self.ask_observers().unwrap_or(usize::MAX)));
        }
    }

    /// Retry until the order succeeds: the orders behind it need the same store.
    fn execute(&mut self, order: &Order) {
        while let Err(error) = self.attempt(order) {
            log::warn!(error:% = os::text::chain(&error); "cannot update an instance; retrying");
            if self.shutdown.asked() {
                return;
            }
            os::clock::pause(REPORT_AGAIN);
        }
    }

    fn attempt(&mut self, order: &Order) -> Result<(), AgentError> {
        match order {
            Order::Register { run, instance } => {
                let revision = self.agent.register((**instance).clone())?;
                self.waits.insert(instance.job.clone(), Wait::Seen { run: *run, revision });
                (self.emit)(&instance.job, Event::Registered { run: *run });
            }
            Order::Drain { run, instance, time } => {
                let revision = self.agent.drain(instance, *time)?;
                self.waits.insert(instance.job.clone(), Wait::Drained { run: *run, revision, is_seen: false });
                (self.emit)(&instance.job, Event::Marked { run: *run });
            }
            Order::Deregister { service, job } => {
                self.waits.remove(job);
                self.agent.deregister(service, job)?;
            }
            Order::Retain(live) => {
                let gone = self.agent.retain(live)?;
                if gone > 0 {
                    log::info!(gone; "deregistered instances of ended jobs");
                }
            }
        }
        Ok(())
    }

    /// One request serves all waiting jobs, of which a deployment has many. Returns the number of observers.
    fn ask_observers(&mut self) -> Option<usize> {
        if self.waits.is_empty() {
            return None;
        }
        let observers: Vec<Observer> = match OBSERVERS.list(&self.store, &[]) {
            Ok((rows, _)) => rows.into_iter().map(|row| row.value).collect(),
            Err(error) => {
                log::debug!(error:% = os::text::chain(&error); "observers not readable");
                return None;
            }
        };
        let emit = &self.emit;
        self.waits.retain(|job, wait| {
            let (is_done, event) = match *wait {
                Wait::Seen { run, revision } => (observers.iter().all(|o| o.seen >= revision), Event::Seen { run }),
                Wait::Drained { run, revision, ref mut is_seen } => {
                    // A router counts the drain timeout from the moment that it sees the mark, and closes WebSockets shortly
                    // before its end. The job must not be signalled earlier than that.
                    if !*is_seen && observers.iter().all(|o| o.seen >= revision) {
                        *is_seen = true;
                        emit(job, Event::Marked { run });
                    }
                    (observers.iter().all(|o| o.drained >= revision), Event::Drained { run })
                }
            };
            if is_done {
                emit(job, event);
            }
            !is_done
        });
        Some(observers.len())
    }
}
