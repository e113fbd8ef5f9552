//! Named threads.

use std::io;
use std::thread::{Builder, JoinHandle};

/// Stack of every thread we start: enough for serde on nested JSON, small enough for many threads.
const STACK_BYTES: usize = 512 * 1024;

/// Start a thread that `ps -L` and a core dump show as `name` (the kernel keeps 15 bytes of it).
///
/// # Errors
/// If the thread cannot be created.
pub fn spawn<T: Send + 'static>(name: &str, body: impl FnOnce() -> T + Send + 'static) -> io::Result<JoinHandle<T>> {
    // Boxed, so that the code which starts a thread is not generated again for every caller.
    let body: Box<dyn FnOnce() -> T + Send> = Box::new(body);
    Builder::new().name(name.to_owned()).stack_size(STACK_BYTES).spawn(body)
}

/// Start a named scoped thread, which may borrow data and is joined before `scope` ends.
///
/// # Errors
/// If the thread cannot be created.
pub fn scoped<'scope, T: Send + 'scope>(
    scope: &'scope std::thread::Scope<'scope, '_>,
    name: &str,
    body: impl FnOnce() -> T + Send + 'scope,
) -> io::Result<std::thread::ScopedJoinHandle<'scope, T>> {
    let body: Box<dyn FnOnce() -> T + Send + 'scope> = Box::new(body);
    Builder::new().name(name.to_owned()).spawn_scoped(scope, body)
}
