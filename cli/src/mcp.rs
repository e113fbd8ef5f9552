//! `mcp`: serves the Model Context Protocol over standard input and output.
//!
//! ```text
//! protocol   a line -> a response, or a call         pure
//! tools      a call's arguments -> a task            pure
//! task       runs it: most are a command of this program, in a child process
//! results    its output -> pages                     pure
//! ```
//! Invariant: the server has no rights of its own, and hides nothing that the API allows. The token's role is the only limit.

mod protocol;
mod results;
mod task;
mod tools;

use std::collections::BTreeMap;
use std::io::{BufRead as _, Read as _};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::Result;
use os::signal::Shutdown;
use serde_json::Value;

use self::protocol::{Call, Incoming};
use self::results::Results;
use self::tools::Task;
use crate::support::context::Context;
use crate::support::term;

/// The longest message.
const LINE_BYTES_MAX: u64 = 1 << 20;

/// The calls that may run at once.
const CALLS_MAX: usize = 8;

/// The time that running calls get after the end of the input.
const FINISH_TIMEOUT: Duration = Duration::from_secs(5);

struct Server<'a> {
    context: &'a Context,
    /// The means to cancel each running call, by its id as JSON.
    running: Mutex<BTreeMap<String, Shutdown>>,
    results: Mutex<Results>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn send(message: &Value) {
    term::out_bytes(format!("{message}\n").as_bytes());
}

pub(crate) fn serve(context: &Context) -> Result<()> {
    let server = &Server { context, running: Mutex::default(), results: Mutex::default() };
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
                    os::thread::scoped(scope, "call", move || server.answer(&call, &cancel))?;
                }
            }
            line.clear();
        }
        let _ = os::clock::wait_for(FINISH_TIMEOUT, || lock(&server.running).is_empty().then_some(()));
        lock(&server.running).values().for_each(Shutdown::ask);
        Ok(())
    })
}

impl Server<'_> {
    fn answer(&self, call: &Call, cancel: &Shutdown) {
        let progress = |seconds| call.progress(seconds).iter().for_each(send);
        let (text, is_error) = match call.tool.task(&call.arguments) {
            Err(problem) => (problem, true),
            Ok(Task::More(cursor)) => {
                lock(&self.results).page(&cursor).map_or_else(|problem| (problem, true), |page| (page, false))
            }
            Ok(task) => {
                let output = task::run(self.context, &task, call.arguments["app"].as_str(), cancel, &progress);
                (
                    lock(&self.results).add(&output.text, call.tool.reading, &os::entropy::secret()[..12]),
                    output.has_failed,
                )
            }
        };
        if !cancel.asked() {
            send(&call.result(&text, is_error));
        }
        lock(&self.running).remove(&call.id.to_string());
    }
}
