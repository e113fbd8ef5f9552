//! Runs the steps of a layer build, and turns their output into a log and a few progress lines.

use std::fs::{self, OpenOptions};
use std::io::{BufRead, BufReader, Write as _};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use super::error::{StackError, at};

/// Lines of a log that an error shows.
const LOG_LINES_SHOWN: usize = 12;

/// Time between reports of how far a long step is. They also keep the client's connection alive.
const PERCENT_INTERVAL: Duration = Duration::from_secs(20);

/// The log and the progress of one layer.
pub(super) struct Steps<'a> {
    pub(super) label: String,
    pub(super) log: PathBuf,
    pub(super) progress: &'a mut dyn FnMut(&str),
}

/// How a script has ended without a fault of its own.
pub(super) enum Outcome {
    Done,
    /// Its input cannot be installed. The script has printed `refused REASON`.
    Refused(String),
}

impl Steps<'_> {
    pub(super) fn report(&mut self, text: &str) {
        (self.progress)(&format!("{}: {text}", self.label));
    }

    /// Run a command. Its standard error goes to the log; its standard output has lines `step TEXT`, and apt's status.
    pub(super) fn execute(&mut self, command: &mut Command, what: &str) -> Result<Outcome, StackError> {
        let mut log = OpenOptions::new().append(true).open(&self.log).map_err(at("open", &self.log))?;
        let _ = writeln!(log, "== {what}");
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(log);
        let program = PathBuf::from(command.get_program());
        let mut child = command.spawn().map_err(at("run", &program))?;
        let mut step = what.to_owned();
        let mut reported = os::clock::now();
        let mut refusal = None;
        for line in child.stdout.take().into_iter().flat_map(|out| BufReader::new(out).lines().map_while(Result::ok)) {
            if let Some(reason) = line.strip_prefix("refused ") {
                refusal = Some(reason.to_owned());
            } else if let Some(text) = line.strip_prefix("step ") {
                text.clone_into(&mut step);
                self.report(text);
                reported = os::clock::now();
            } else if let Some(text) = percent(&line).filter(|_| os::clock::now().since(reported) >= PERCENT_INTERVAL) {
                self.report(&text);
                reported = os::clock::now();
            }
        }
        let status = child.wait().map_err(at("wait for", &program))?;
        if let Some(reason) = refusal {
            return Ok(Outcome::Refused(reason));
        }
        if status.success() {
            return Ok(Outcome::Done);
        }
        let text = fs::read(&self.log).unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        let lines: Vec<&str> = text.lines().collect();
        let tail = lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..].join("\n");
        Err(StackError::Step {
            layer: self.label.clone(),
            step,
            status: status.to_string(),
            log: self.log.clone(),
            tail,
        })
    }
}

/// The progress that a status line of apt reports.
fn percent(line: &str) -> Option<String> {
    let mut parts = line.split(':');
    let kind = parts.next()?;
    let percent = parts.nth(1)?.split('.').next()?.parse::<u32>().ok()?;
    match kind {
        "dlstatus" => Some(format!("downloading, {percent} %")),
        "pmstatus" => Some(format!("installing, {percent} %")),
        _ => None,
    }
}
