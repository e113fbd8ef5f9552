//! The program that performs one step inside its job, whose root is the image that is being built.
//!
//! It starts as the root user of the job's namespace, with no more rights than the commands of the Dockerfile: whatever
//! either does can affect only this app's own layer.

use std::io::{self, BufRead, Write};
use std::path::Path;

use api::controller::Account;

use crate::request::{Reply, Request, Task};

mod accounts;
mod archive;
mod copy;
mod download;
mod install;
mod run;

#[cfg(test)]
mod tests;

/// The reason that a step did not succeed.
#[derive(Debug)]
enum Failure {
    Failed(String),
    TimedOut,
}

impl From<String> for Failure {
    fn from(cause: String) -> Failure {
        Failure::Failed(cause)
    }
}

/// Describes a failed operation on a path.
fn at<E: std::error::Error>(action: &str, path: &Path) -> impl FnOnce(E) -> String {
    move |error| format!("{action} {}: {}", path.display(), os::text::chain(&error))
}

/// Reads a [`Request`] from `input`, performs it, and writes the [`Reply`]. Returns whether the step succeeded.
///
/// # Errors
/// If the request cannot be read, or the reply cannot be written.
pub fn main(input: &mut dyn BufRead, reply: &mut dyn Write) -> io::Result<bool> {
    // A step changes the root file system and ends every other process, so it must never run on a host.
    if !std::env::current_exe().is_ok_and(|path| path == Path::new(types::step::BINARY)) {
        return Err(io::Error::other("this command runs only in the job of a build step"));
    }
    let mut line = Vec::new();
    input.read_until(b'\n', &mut line)?;
    let result = match perform(&serde_json::from_slice(&line)?, input) {
        Ok(account) => Reply::Done(account),
        Err(Failure::Failed(cause)) => Reply::Failed(cause),
        Err(Failure::TimedOut) => Reply::TimedOut,
    };
    reply.write_all((serde_json::to_string(&result)? + "\n").as_bytes())?;
    reply.flush()?;
    Ok(matches!(result, Reply::Done(_)))
}

fn perform(request: &Request, input: &mut dyn BufRead) -> Result<Option<Account>, Failure> {
    let root = Path::new("/");
    for directory in &request.directories {
        let account = accounts::find(root, &directory.user)?;
        install::create_directories(Path::new(&directory.path), (account.uid, account.gid))?;
    }
    match &request.task {
        Task::None => return Ok(Some(accounts::find(root, &request.final_user)?)),
        Task::Run(task) => run::run(task, request)?,
        Task::Copy(task) => copy::copy(root, task, &request.host_env, input)?,
    }
    Ok(accounts::find(root, &request.final_user).ok())
}
