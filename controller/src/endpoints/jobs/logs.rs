//! An app's log, read from every host that may have a part of it and merged by time.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;

use api::cell::HOSTS;
use api::controller::{LogMessage, LogStream};
use api::host::APP_LOG;
use api::logs::LogSearch;
use os::signal::Shutdown;
use rpc::client::Polled;
use rpc::{CallError, Client};
use rpc_server::serve::{Call, LineWriter};
use stdx::IntoTree as _;
use types::access::Role;
use types::app::App;
use types::secret::mask;
use types::{ApiError, AppId, Code, HostId};

use crate::limits::{LOG_LINES_MAX, LOG_WAIT};
use crate::records::cluster::hosts;
use crate::records::state::Controller;
use crate::records::{jobs, releases, secrets};

mod search;

/// How often a silent stream looks whether its client is still there.
const LOOK: Duration = Duration::from_millis(250);

/// Interval at which a followed log retries unreachable hosts and checks for new ones.
const AGAIN: Duration = Duration::from_secs(1);

/// Consecutive failures of a previously reachable host before the client is notified: its daemon may only be restarting.
const SILENCES_MAX: u32 = 5;

/// Lines between the hosts' readers and the client; a slow client holds the readers back, never the jobs.
const LINES_QUEUED_MAX: usize = 256;

enum Message {
    Line(Box<LogMessage>),
    /// A host cannot be asked: its lines are missing, and everybody else's are not.
    Missing(HostId),
    Failed(ApiError),
    End,
}

/// The notice that replaces the lines of an unreachable host.
fn missing(host: &HostId, follow: bool) -> LogMessage {
    let until = if follow { "will follow when it is back" } else { "is missing here" };
    notice(host, format!("{host} is unreachable: its part of this log {until}"))
}

/// A line about a host's part of the log.
fn notice(host: &HostId, msg: String) -> LogMessage {
    LogMessage {
        host_id: host.to_string(),
        job_id: String::new(),
        msg,
        process_type: "log".to_owned(),
        source: "slipway".to_owned(),
        stream: LogStream::Init,
        timestamp: os::clock::wall().to_string(),
        cursor: None,
    }
}

pub(crate) fn get(
    controller: &Controller,
    call: &Call,
    out: &mut LineWriter<'_, '_, LogMessage>,
) -> Result<(), ApiError> {
    let app = controller.app(call.param(0))?.value;
    let lines = call.number("lines")?;
    if lines.is_some_and(|lines| lines > LOG_LINES_MAX) {
        let error = ApiError::invalid("lines", &format!("must be at most {LOG_LINES_MAX}"));
        return Err(error.hint("`slipway log --all` prints everything, and --before reads page by page"));
    }
    let search = LogSearch::parse(|name| call.query(name))?;
    let only = match check_named(controller, &app, call) {
        // A log can be retained for longer than the records of its job and its release.
        Err(error) if error.code == Code::NotFound && search::has_lines(controller, &app, call) => None,
        checked => checked?,
    };
    if call.flag("masked") {
        let values = secrets::values(controller, &app)?;
        out.rewrite(move |line| LogMessage {
            msg: values.iter().fold(line.msg.clone(), |text, env| mask(&text, env)),
            ..line.clone()
        });
    }
    let live = hosts::hosts(controller, LOG_WAIT)?;
    let mut absent: Vec<HostId> = HOSTS.list(&controller.store, &[])?.0.into_iter().map(|row| row.value.id).collect();
    absent.retain(|host| live.iter().all(|(other, _)| other != host) && only.as_ref().is_none_or(|only| only == host));
    let hosts = Hosts { live, absent };
    if search.is_empty() {
        recent(controller, call, app, hosts, out)
    } else {
        search::run(controller, call, &app, hosts, out)
    }
}

/// The hosts that may have a part of a log.
struct Hosts {
    live: Vec<(HostId, Client)>,
    /// Hosts that are down.
    absent: Vec<HostId>,
}

/// The output that a caller does not get. The lines of the platform, such as the exit status, stay.
#[derive(Clone, Copy)]
struct Hidden {
    /// That of builds is not masked here. The stored build log is masked.
    builds: bool,
    /// That of a scrub command can quote the data that it is to remove.
    scrub: bool,
}

impl Hidden {
    fn from(call: &Call, app: &App) -> Hidden {
        let grant = &call.by().grant;
        Hidden {
            builds: !grant.allows(Role::AppDeploy, app),
            scrub: !crate::records::previews::may_deploy_parent(grant, app),
        }
    }

    fn has(self, line: &LogMessage) -> bool {
        line.stream != LogStream::Init
            && ((self.builds && line.process_type == "build") || (self.scrub && line.process_type == "scrub"))
    }
}

/// The last lines, and new ones if they are followed. Hosts of every version serve these.
fn recent(
    controller: &Controller,
    call: &Call,
    app: App,
    hosts: Hosts,
    out: &mut LineWriter<'_, '_, LogMessage>,
) -> Result<(), ApiError> {
    let follow = call.flag("follow");
    // Logs stay readable while the store is not.
    let mut kept = jobs::volume_notices(controller, &app, call).unwrap_or_default();
    kept.extend(hosts.absent.iter().map(|host| missing(host, follow)));
    kept.extract_if(.., |_| follow).try_for_each(|line| out.send(&line))?;
    let (tell, told) = sync_channel(LINES_QUEUED_MAX);
    let hidden = Hidden::from(call, &app);
    let asked = LogRequest { app: app.id, hidden, query: passed_on(call), follow, tell, enough: Shutdown::new() };
    let (begin, mut known) = (os::clock::wall().to_string(), BTreeSet::new());
    let mut open = 0;
    for (host, client) in hosts.live {
        known.insert(host.clone());
        asked.listen(host, client, Seen::default())?;
        open += 1;
    }
    let mut look_at = os::clock::now().after(AGAIN);
    let result = loop {
        if (open == 0 && !follow) || controller.shutdown.asked() {
            break Ok(());
        }
        if follow && os::clock::now() >= look_at {
            look_at = os::clock::now().after(AGAIN);
            // All that a host has that came later is new. A store that does not answer stops nobody who listens.
            let later = hosts::hosts(controller, LOG_WAIT).unwrap_or_default();
            for (host, client) in later.into_iter().filter(|(host, _)| known.insert(host.clone())) {
                asked.listen(host, client, Seen { until: begin.clone(), count: 0 })?;
            }
        }
        match told.recv_timeout(LOOK) {
            Ok(Message::Line(line)) if follow => {
                if let Err(gone) = out.send(&line) {
                    break Err(gone);
                }
            }
            Ok(Message::Line(line)) => kept.push(*line),
            Ok(Message::Missing(host)) if follow => {
                if let Err(gone) = out.send(&missing(&host, follow)) {
                    break Err(gone);
                }
            }
            Ok(Message::Missing(host)) => {
                open -= 1;
                kept.push(missing(&host, follow));
            }
            Ok(Message::Failed(error)) => break Err(error),
            Ok(Message::End) => open -= 1,
            // By now a host would have refused.
            Err(_) if follow => out.begin(),
            Err(_) => {}
        }
        if out.client_gone() {
            break Ok(());
        }
    };
    asked.enough.ask();
    drop(told);
    result?;
    kept.sort_by(|a, b| a.timestamp.cmp(&b.timestamp));
    let keep = call.number("lines")?.and_then(|lines| usize::try_from(lines).ok()).unwrap_or(kept.len());
    let skip = kept.len().saturating_sub(keep);
    kept.iter().skip(skip).try_for_each(|line| out.send(line))
}

/// A job or process type that is not there has no lines, and would look as if it were silent. Returns the host of a named job.
fn check_named(controller: &Controller, app: &App, call: &Call) -> Result<Option<HostId>, ApiError> {
    let job = call.query("job_id").filter(|job| !job.is_empty()).map(|job| jobs::find(controller, app, job));
    let host = job.transpose()?.and_then(|job| job.host_id);
    let Some(wanted) = call.query("process_type").filter(|one| !one.is_empty()) else { return Ok(host) };
    let mut types = jobs::of_app(controller, app, true)?.into_iter().map(|job| job.process_type).into_set();
    for release in releases::of_app(&controller.store, app) {
        types.extend(release?.processes.into_keys());
    }
    let known: BTreeSet<&str> = types.iter().map(types::ProcessType::as_str).into_set();
    // One-off jobs of these types may have ended longer ago than their records are kept.
    if known.contains(wanted) || ["run", "build"].contains(&wanted) || wanted.starts_with("task-") {
        return Ok(host);
    }
    let known: Vec<&str> = known.into_iter().collect();
    let known = if known.is_empty() { "none yet".to_owned() } else { known.join(", ") };
    Err(ApiError::not_found("process type", wanted).hint(format!("app {} has: {known}", app.name)))
}

/// The queries that a host understands as the controller does.
fn passed_on(call: &Call) -> Vec<(&'static str, String)> {
    ["follow", "lines", "process_type", "job_id", "stream_types", "requests"]
        .into_iter()
        .filter_map(|name| call.query(name).map(|value| (name, value)))
        // To Flynn's clients, what runs once has no type.
        .map(|(name, value)| (name, if (name, value) == ("process_type", "") { "run" } else { value }.to_owned()))
        .collect()
}

/// The request that is sent to every host, and the channel for the results.
#[derive(Clone)]
struct LogRequest {
    app: AppId,
    hidden: Hidden,
    query: Vec<(&'static str, String)>,
    follow: bool,
    tell: SyncSender<Message>,
    enough: Shutdown,
}

/// How far the lines of a host were read. It gives them by time.
#[derive(Clone, Debug, Default)]
struct Seen {
    until: String,
    /// Lines of that very time.
    count: usize,
}

impl Seen {
    fn note(&mut self, line: &LogMessage) {
        match line.timestamp.cmp(&self.until) {
            Ordering::Greater => *self = Seen { until: line.timestamp.clone(), count: 1 },
            Ordering::Equal => self.count += 1,
            Ordering::Less => {}
        }
    }

    /// Whether a line that is read again was told before: one of those for which this still has to account.
    fn has(&mut self, line: &LogMessage) -> bool {
        let is_known = match line.timestamp.cmp(&self.until) {
            Ordering::Less => true,
            Ordering::Equal => self.count > 0,
            Ordering::Greater => false,
        };
        self.count = self.count.saturating_sub(usize::from(is_known && line.timestamp == self.until));
        is_known
    }
}

impl LogRequest {
    /// Start a thread that forwards a host's lines after those already seen.
    fn listen(&self, host: HostId, client: Client, seen: Seen) -> Result<(), ApiError> {
        let asked = self.clone();
        let started = os::thread::spawn("log-reader", move || {
            let last = if asked.follow { asked.keep_on(&host, &client, seen) } else { asked.once(host, &client) };
            // A receiver that is gone has seen enough.
            let _ = last.map(|last| asked.tell.send(last));
        });
        let failed =
            |error| ApiError::retryable(Code::Unavailable, format!("failed to start a log reader thread: {error}"));
        started.map(drop).map_err(failed)
    }

    fn once(&self, host: HostId, client: &Client) -> Option<Message> {
        Some(match self.read(client, &mut Seen::default(), &mut 0) {
            Ok(()) => Message::End,
            Err(CallError::Refused(error)) => Message::Failed(error),
            Err(_) => Message::Missing(host),
        })
    }

    /// Read for as long as somebody listens, through every restart of the host's daemon.
    fn keep_on(&self, host: &HostId, client: &Client, mut seen: Seen) -> Option<Message> {
        // A quiet app is quiet for as long as it likes.
        let client = client.clone().timeout(None);
        let mut silences = SILENCES_MAX - 1;
        while !self.enough.asked() {
            match self.read(&client, &mut seen, &mut silences) {
                Err(CallError::Refused(error)) if !error.retryable => return Some(Message::Failed(error)),
                _ => silences += 1,
            }
            if silences == SILENCES_MAX && self.tell.send(Message::Missing(host.clone())).is_err() {
                return None;
            }
            let _ = self.enough.wait_for(AGAIN);
        }
        None
    }

    /// Forward a host's lines until they end or the client disconnects.
    fn read(&self, client: &Client, seen: &mut Seen, silences: &mut u32) -> Result<(), CallError> {
        let (mut before, all) = (seen.clone(), LOG_LINES_MAX.to_string());
        let is_first = before.until.is_empty();
        let wanted = self.query.iter().filter(|(name, _)| is_first || *name != "lines");
        let wanted = wanted.map(|(name, value)| (*name, value.as_str()));
        let pairs: Vec<(&str, &str)> = wanted.chain((!is_first).then_some(("lines", all.as_str()))).collect();
        let mut lines = client.lines(&APP_LOG, &[self.app.as_str()], &pairs, &())?;
        *silences = 0;
        while !self.enough.asked() {
            match lines.next_within(LOOK)? {
                Polled::Item(line) if self.hidden.has(&line) => {}
                Polled::Item(line) if !is_first && before.has(&line) => {}
                Polled::Item(line) => {
                    seen.note(&line);
                    if self.tell.send(Message::Line(Box::new(line))).is_err() {
                        break;
                    }
                }
                Polled::Quiet => {}
                Polled::End => break,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(timestamp: &str) -> LogMessage {
        LogMessage { timestamp: timestamp.to_owned(), ..missing(&HostId::parse("h1").unwrap(), true) }
    }

    #[test]
    fn lines_that_are_read_again_are_told_once() {
        let mut seen = Seen::default();
        ["1", "3", "2", "3"].iter().for_each(|at| seen.note(&line(at)));
        // The host gives all it has once more, with what was written in the meantime: some of it at the time of the last.
        let fresh: Vec<&str> = ["1", "2", "3", "3", "3", "4"].into_iter().filter(|at| !seen.has(&line(at))).collect();
        assert_eq!(fresh, ["3", "4"]);
    }
}
