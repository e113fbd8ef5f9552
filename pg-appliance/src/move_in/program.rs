//! The engines' client programs. Passwords reach them in variables or files, never as arguments.

use std::io::{BufRead as _, BufReader, Read, Write as _};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::thread::JoinHandle;

use super::{Result, TaskError};

/// The lines of standard error that are kept.
const LINES_MAX: usize = 200;

/// The last of them that explain a failure.
const CAUSE_LINES: usize = 3;

/// The mark before a statement that has failed, which psql prints with `ECHO=errors`.
const STATEMENT: &str = ": STATEMENT: ";

/// A running program. It is killed when this is dropped.
pub(super) struct Program {
    /// The start of its error messages.
    subject: String,
    child: Child,
    errors: Option<JoinHandle<Vec<String>>>,
}

fn last_lines(from: impl Read) -> Vec<String> {
    let (mut from, mut lines, mut line) = (BufReader::new(from), Vec::new(), Vec::new());
    while from.by_ref().take(1 << 12).read_until(b'\n', &mut line).is_ok_and(|count| count > 0) {
        // Its first line names its object, and the others would push the error out.
        if lines.last().is_none_or(|last: &String| !last.contains(STATEMENT)) {
            lines.drain(..lines.len().saturating_sub(LINES_MAX - 1));
            lines.push(String::from_utf8_lossy(&line).trim().to_owned());
        }
        line.clear();
    }
    lines
}

/// A script of [`api::dumps`], or one that uses their functions.
pub(super) fn bash(script: &str, url: &str) -> Command {
    let mut command = Command::new("bash");
    command.args(["-ec", script, "bash"]).env("URL", url).env("LANG", "C.UTF-8");
    command
}

impl Program {
    pub(super) fn start(subject: &str, command: &mut Command) -> Result<(Program, ChildStdin, ChildStdout)> {
        let failed = |error| TaskError::Failed(format!("{subject}: cannot start its client: {error}"));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().map_err(failed)?;
        let pipes = (child.stdin.take(), child.stdout.take(), child.stderr.take());
        let (Some(input), Some(output), Some(errors)) = pipes else { unreachable!("all three are pipes") };
        let errors = os::thread::spawn("errors", move || last_lines(errors)).map_err(failed)?;
        Ok((Program { subject: subject.to_owned(), child, errors: Some(errors) }, input, output))
    }

    /// Run a program to its end. Returns its output, and the lines of its standard error.
    pub(super) fn run(subject: &str, command: &mut Command, input: &[u8]) -> Result<(Vec<u8>, Vec<String>)> {
        let (mut program, mut to, mut from) = Program::start(subject, command)?;
        let mut output = Vec::new();
        std::thread::scope(|scope| {
            // A program that stops reading has failed, which its status shows.
            let _writer = os::thread::scoped(scope, "input", move || to.write_all(input));
            let _ = from.read_to_end(&mut output);
        });
        Ok((output, program.end()?))
    }

    /// Wait for its exit, and return the lines of its standard error.
    pub(super) fn end(&mut self) -> Result<Vec<String>> {
        let status = self.child.wait();
        let lines = self.errors.take().and_then(|thread| thread.join().ok()).unwrap_or_default();
        let cause = match status {
            Ok(status) if status.success() => return Ok(lines),
            Ok(status) if lines.is_empty() => format!("its client has ended with {status}"),
            Ok(_) => cause(&lines),
            Err(error) => error.to_string(),
        };
        Err(TaskError::Failed(format!("{}: {cause}", self.subject)))
    }

    /// The error of a program that has closed a pipe too early.
    pub(super) fn failure(&mut self) -> TaskError {
        self.end().err().unwrap_or_else(|| TaskError::Failed(format!("{}: its client has exited", self.subject)))
    }
}

/// The last errors, without psql's line numbers, which differ between two attempts that fail alike.
fn cause(lines: &[String]) -> String {
    let errors = Vec::from_iter(
        lines
            .iter()
            .filter(|line| !line.is_empty() && !line.starts_with("left out: ") && !line.starts_with("Loading ")),
    );
    let tail = errors.len().saturating_sub(CAUSE_LINES);
    // The server's message may be followed by a whole statement.
    let message = errors[..tail].iter().rfind(|line| line.contains("ERROR"));
    let chosen = match message {
        Some(line) if !errors[tail..].iter().any(|line| line.contains("ERROR")) => std::slice::from_ref(line),
        _ => &errors[tail..],
    };
    let last = chosen.iter().map(|line| {
        let message = line.strip_prefix("psql:").and_then(|rest| Some(rest.split_once(": ")?.1));
        let words = Vec::from_iter(message.unwrap_or(line).split_whitespace()).join(" ");
        words
            .strip_prefix("STATEMENT: ")
            .map_or_else(|| words.clone(), |text| format!("in {}", text.trim_end_matches(" (")))
    });
    Vec::from_iter(last).join("; ")
}

impl Drop for Program {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Take the failure of a first request for a server that cannot be reached.
pub(super) fn as_unreachable(error: TaskError) -> TaskError {
    match error {
        TaskError::Failed(text) => TaskError::Unreachable(text),
        other => other,
    }
}
