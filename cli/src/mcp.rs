//! `mcp`: serves the Model Context Protocol over standard input and output.
//!
//! ```text
//! protocol   a line -> a response, or a call         pure
//! tools      a call's arguments -> a task            pure
//! task       runs it: most are a command of this program, in a child process
//! work       keeps it running after its call has returned
//! results    its output -> pages                     pure
//! ```
//! Invariant: the server has no rights of its own, and hides nothing that the API allows. The token's role is the only limit.

mod protocol;
mod results;
mod task;
mod tools;
mod work;

use std::collections::BTreeMap;
use std::io::{BufRead as _, Read as _};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::Scope;
use std::time::Duration;

use anyhow::Result;
use os::signal::Shutdown;
use serde_json::Value;

use self::protocol::{Call, Incoming};
use self::results::Results;
use self::tools::Task;
use self::work::{Work, Works};
use crate::support::context::Context;
use crate::support::term;

/// The longest message.
const LINE_BYTES_MAX: u64 = 1 << 20;

/// The calls that may run at once.
const CALLS_MAX: usize = 8;

/// The time that running calls get after the end of the input.
const FINISH_TIMEOUT: Duration = Duration::from_secs(5);

/// The time after which a call returns without its task's outcome. Most clients give up after 60 seconds.
const CALL_TIME_MAX: Duration = Duration::from_secs(45);

/// The interval of progress notifications, in seconds.
const PROGRESS_INTERVAL_S: u64 = 5;

struct Server<'a> {
    context: &'a Context,
    /// The means to cancel each running call, by its id as JSON.
    running: Mutex<BTreeMap<String, Shutdown>>,
    results: Mutex<Results>,
    works: Mutex<Works>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn send(message: &Value) {
    term::out_bytes(format!("{message}\n").as_bytes());
}

pub(crate) fn serve(context: &Context) -> Result<()> {
    let server = &Server { context, running: Mutex::default(), results: Mutex::default(), works: Mutex::default() };
    let version = context.program.version();
    std::thread::scope(|scope| {
        let mut input = std::io::stdin().lock();
        let mut line = Vec::new();
        while input.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line).is_ok_and(|count| count > 0) {
            if line.len() as u64 == LINE_BYTES_MAX && !line.ends_with(b"\n") {
                input.skip_until(b'\n')?;
            }
            match protocol::read(&line, &version) {
                Incoming::Ignored => {}
                Incoming::Answered(response) => send(&response),
                Incoming::Cancel(id) => lock(&server.running).get(&id.to_string()).into_iter().for_each(Shutdown::ask),
                Incoming::Call(call) if lock(&server.running).len() >= CALLS_MAX => {
                    send(&call.result(&format!("{CALLS_MAX} calls are running; wait for one to end"), true));
                }
                Incoming::Call(call) => {
                    let cancel = Shutdown::new();
                    lock(&server.running).insert(call.id.to_string(), cancel.clone());
                    os::thread::scoped(scope, "call", move || server.answer(scope, &call, &cancel))?;
                }
            }
            line.clear();
        }
        let _ = os::clock::wait_for(FINISH_TIMEOUT, || lock(&server.running).is_empty().then_some(()));
        lock(&server.running).values().for_each(Shutdown::ask);
        lock(&server.works).cancel_all();
        Ok(())
    })
}

impl Server<'_> {
    fn answer<'scope>(&'scope self, scope: &'scope Scope<'scope, '_>, call: &Call, cancel: &Shutdown) {
        let outcome = self.outcome(scope, call, cancel);
        if !cancel.asked() {
            let (Ok(text) | Err(text)) = &outcome;
            send(&call.result(text, outcome.is_err()));
        }
        lock(&self.running).remove(&call.id.to_string());
    }

    fn outcome<'scope>(
        &'scope self,
        scope: &'scope Scope<'scope, '_>,
        call: &Call,
        cancel: &Shutdown,
    ) -> Result<String, String> {
        let task = match call.tool.task(&call.arguments)? {
            Task::More(cursor) => return lock(&self.results).page(&cursor),
            Task::Wait(id) => {
                let (id, work) = lock(&self.works).find(id)?;
                return self.follow(call, cancel, &work).unwrap_or_else(|| Ok(work.pending(id)));
            }
            task => task,
        };
        let (id, work) = lock(&self.works).begin(call.tool.name, call.tool.reading)?;
        let (own, app) = (Arc::clone(&work), call.arguments["app"].clone());
        let run = move || drop(own.output.set(task::run(self.context, &task, app.as_str(), &own.cancel, &own.preview)));
        let outcome = match os::thread::scoped(scope, "task", run) {
            Ok(_) => self.follow(call, cancel, &work),
            Err(error) => Some(Err(format!("cannot start a thread: {error}"))),
        };
        if cancel.asked() {
            work.cancel.ask();
        }
        let Some(outcome) = outcome else { return Ok(work.pending(id)) };
        lock(&self.works).forget(id);
        outcome
    }

    /// The outcome of a task, unless the call has to return before it.
    fn follow(&self, call: &Call, cancel: &Shutdown, work: &Work) -> Option<Result<String, String>> {
        let start = os::clock::now();
        let mut reported = 0;
        loop {
            if let Some(output) = work.output.get() {
                let text = lock(&self.results).add(&output.text, work.reading, &os::entropy::secret()[..12]);
                return Some(if output.has_failed { Err(text) } else { Ok(text) });
            }
            let elapsed = os::clock::now().since(start);
            if cancel.wait_for(Duration::from_millis(20)) || elapsed >= CALL_TIME_MAX {
                return None;
            }
            if elapsed.as_secs() >= reported + PROGRESS_INTERVAL_S {
                reported = elapsed.as_secs();
                call.progress(reported).iter().for_each(send);
            }
        }
    }
}
