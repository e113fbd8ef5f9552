//! Follows a deployment to its end and yields its progress and release command output, for display.

use std::time::Duration;

use rpc::client::{CallError, Client, LineReader, Polled};
use types::Fault;
use types::app::{Deployment, DeploymentStatus};
use types::rollout::{CommandState, Phase};

use crate::controller::{self as endpoints, LogMessage};

/// The interval at which the deployment is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The maximum number of lines to buffer before returning them.
const LINES_MAX: usize = 256;

/// The silence after which a finished command's log counts as fully read. Hosts poll the log ten times a second.
const QUIET: Duration = Duration::from_millis(300);

/// A progress event of a deployment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeploymentEvent {
    /// The release command started.
    Command,
    /// The release command wrote this line.
    Line(LogMessage),
    /// This phase ended.
    Phase(Phase),
    /// The deployment has been waiting for this reason.
    Waits(String),
    /// The deployment has this warning, which may have several lines.
    Warning(String),
}

/// A deployment that is followed.
#[derive(Debug)]
pub struct Following {
    controller: Client,
    now: Deployment,
    phases: usize,
    warnings: usize,
    waiting: Option<String>,
    command: Command,
    /// The number of the command's lines already returned.
    lines: usize,
    log: Option<LineReader<LogMessage>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Command {
    NotStarted,
    Started,
    Over,
}

impl Following {
    /// Follow `deployment`, which may be of any age.
    #[must_use]
    pub fn new(controller: &Client, deployment: Deployment) -> Following {
        let (command, controller) = (Command::NotStarted, controller.clone());
        Following { controller, now: deployment, phases: 0, warnings: 0, waiting: None, command, lines: 0, log: None }
    }

    /// The last polled state of the deployment.
    #[must_use]
    pub fn deployment(&self) -> &Deployment {
        &self.now
    }

    /// The same for a client that has printed the events. The error of a release command then lacks the excerpt of its output.
    #[must_use]
    pub fn without_shown_output(&self) -> Deployment {
        let mut deployment = self.now.clone();
        if let Some(error) = &mut deployment.error
            && self.lines > 0
            && Fault::stamped(error) == Some(Fault::ReleaseCommandFailed)
        {
            error.truncate(error.find('\n').unwrap_or(error.len()));
        }
        deployment
    }

    /// Whether the deployment has ended and all its events were returned.
    #[must_use]
    pub fn ended(&self) -> bool {
        self.now.status.is_final() && self.log.is_none() && self.now.warnings().count() <= self.warnings
    }

    /// Return the events since the last call, waiting briefly if there are none.
    ///
    /// # Errors
    /// If the deployment was deleted with its app, or the controller is unreachable for longer than the client's
    /// timeout.
    pub fn poll(&mut self) -> Result<Vec<DeploymentEvent>, CallError> {
        let mut events = self.listen();
        if !self.now.status.is_final() {
            if self.log.is_none() {
                os::clock::pause(POLL_INTERVAL);
            }
            self.now = self.controller.call(&endpoints::DEPLOYMENT, &[self.now.id.as_str()], &())?;
        }
        let phases = self.now.progress.phases.iter().skip(self.phases).take_while(|phase| phase.took_ms.is_some());
        let ended: Vec<DeploymentEvent> = phases.cloned().map(DeploymentEvent::Phase).collect();
        // A command's output comes before the end of its phase.
        if self.log.is_none() {
            self.phases += ended.len();
            events.extend(ended);
        }
        let warnings = Vec::from_iter(self.now.warnings().skip(self.warnings).map(str::to_owned));
        self.warnings += warnings.len();
        events.extend(warnings.into_iter().map(DeploymentEvent::Warning));
        let waiting = match self.now.progress.queued {
            true => Some("queued behind other deployments of the app".to_owned()),
            false => self.now.progress.waiting.clone(),
        };
        // While a command runs, its output shows the progress.
        let waiting = waiting.filter(|_| self.log.is_none());
        if let Some(text) = waiting.filter(|text| self.waiting.as_ref() != Some(text)) {
            self.waiting = Some(text.clone());
            events.push(DeploymentEvent::Waits(text));
        }
        Ok(events)
    }

    /// Read the release command's new output.
    fn listen(&mut self) -> Vec<DeploymentEvent> {
        let mut events = Vec::new();
        let Some(command) = self.now.progress.command.clone().filter(|_| self.command != Command::Over) else {
            return events;
        };
        let back = self.now.status == DeploymentStatus::RollingBack || self.now.status.is_final();
        let over = command.state == CommandState::Done || (back && command.state == CommandState::Asked);
        if command.state == CommandState::Wanted {
            return events;
        }
        if self.command == Command::NotStarted {
            self.command = Command::Started;
            events.push(DeploymentEvent::Command);
        }
        if self.log.is_none() {
            self.log = self.open(&command.job);
        }
        let timeout = if over { QUIET } else { POLL_INTERVAL };
        while let Some(log) = &mut self.log {
            match log.next_within(timeout) {
                Ok(Polled::Item(line)) => {
                    self.lines += 1;
                    events.push(DeploymentEvent::Line(line));
                    if events.len() >= LINES_MAX {
                        // Return early, so that a command that never pauses still has its output shown.
                        return events;
                    }
                    continue;
                }
                Ok(Polled::Quiet) if !over => break,
                // An interrupted stream is reopened at the same line.
                Ok(Polled::End) | Err(_) if !over => self.log = None,
                Ok(Polled::Quiet | Polled::End) | Err(_) => (self.log, self.command) = (None, Command::Over),
            }
        }
        if over && self.log.is_none() {
            self.command = Command::Over;
            // A busy host can be silent for longer than `QUIET`. A stream that does not follow ends when it is complete.
            let rest = self.request_log(&command.job, "false").into_iter().flatten().map_while(Result::ok);
            for line in rest.skip(self.lines) {
                self.lines += 1;
                events.push(DeploymentEvent::Line(line));
            }
        }
        events
    }

    /// The log of the command's job from its start. There is none before a host has the job.
    fn request_log(&self, job: &str, follow: &str) -> Option<LineReader<LogMessage>> {
        let app = self.now.app.as_str();
        let placed = self.controller.call(&endpoints::JOB, &[app, job], &()).ok()?;
        placed.host_id.as_ref()?;
        let query = [("job_id", job), ("follow", follow), ("lines", "10000"), ("stream_types", "stdout,stderr")];
        self.controller.lines(&endpoints::LOG, &[app], &query, &()).ok()
    }

    /// The log of the command's job from where it was read up to.
    fn open(&self, job: &str) -> Option<LineReader<LogMessage>> {
        let mut log = self.request_log(job, "true")?;
        for _ in 0..self.lines {
            let Ok(Polled::Item(_)) = log.next_within(QUIET) else { break };
        }
        Some(log)
    }
}
