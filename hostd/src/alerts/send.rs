//! One attempt to deliver an alert. The destination of an app is contacted only from that app's network.

use std::io::{self, ErrorKind};
use std::net::Shutdown;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use anyhow::{Context as _, Result};
use api::alerts::{Alert, AlertKind, AlertTarget, DestinationRecord, MailSecurity, QUEUE};
use outbound::{Client, Options, Stream, Trust};
use store_client::{StoreClient, Term};

use super::records::queue_key;
use crate::config::Config;
use crate::core::alerts::outbox::Outcome;
use crate::core::alerts::{http, mail, message, smtp};
use crate::keyring;
use crate::network::tenant::TenantNetwork;

/// The wait for an HTTP response, and for each write.
const STALL_TIMEOUT: Duration = Duration::from_secs(20);
/// The time for a whole HTTP request, with its connection and its retries.
const HTTP_TIMEOUT: Duration = Duration::from_secs(45);
/// The time for a whole SMTP session. Servers scan a message before they accept it.
const SMTP_TIMEOUT: Duration = Duration::from_secs(45);
/// The length of a stored error.
const ERROR_BYTES_MAX: usize = 400;

/// The reason for an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    Queued { position: u64 },
    Test,
    Heartbeat,
}

#[derive(Clone)]
pub(super) struct Attempt {
    /// Its secrets are sealed.
    pub(super) destination: DestinationRecord,
    /// The revision that created the destination.
    pub(super) created: u64,
    pub(super) purpose: Purpose,
    pub(super) alert: Alert,
    /// The cluster's domain.
    pub(super) cluster: String,
}

#[derive(Clone)]
pub(super) struct Sender {
    pub(super) config: Config,
    pub(super) store: StoreClient,
    pub(super) network: TenantNetwork,
    pub(super) term: Term,
}

impl Sender {
    /// Returns `None` if the attempt must not be made now.
    pub(super) fn send(&self, attempt: &Attempt) -> Option<Outcome> {
        let Attempt { destination, purpose, alert, .. } = attempt;
        // These reads need a quorum, so a host that is cut off neither repeats an alert nor reports the cluster as alive.
        self.term.store().check_term().ok()?;
        if api::objects::is_paused(&self.store).ok()? && !matches!(purpose, Purpose::Test) {
            return None;
        }
        if let Purpose::Queued { position } = purpose {
            let record = self.store.get(&queue_key(&destination.key(), *position)).ok()??;
            QUEUE.decode(&record).ok().filter(|row| row.value.id == alert.id)?;
        }
        if destination.settings.kind == AlertKind::Heartbeat
            && !api::health::evaluated_recently(&self.store).unwrap_or(false)
        {
            let error = "no heartbeat is sent, because no host has evaluated the conditions recently";
            return (*purpose == Purpose::Test).then(|| Outcome::failed(error));
        }
        let failed = |error: anyhow::Error| Outcome::failed(message::line(&format!("{error:#}"), ERROR_BYTES_MAX));
        // A rehearsal has the domain of the cluster that it copies.
        let is_copy = api::backup_tables::settings(&self.store).ok()?.is_some_and(|settings| settings.read_only);
        let cluster = format!("{}{}", if is_copy { "read-only-copy." } else { "" }, attempt.cluster);
        let outcome = self.deliver(&Attempt { cluster, ..attempt.clone() }).unwrap_or_else(failed);
        match outcome.error() {
            Some(error) => {
                log::warn!(destination:% = destination.id, delivery:% = alert.id, error:% = error; "alert not delivered")
            }
            None if *purpose == Purpose::Heartbeat => {}
            None => {
                log::info!(destination:% = destination.id, delivery:% = alert.id, event:% = alert.event; "alert delivered")
            }
        }
        Some(outcome)
    }

    fn deliver(&self, attempt: &Attempt) -> Result<Outcome> {
        let mut destination = attempt.destination.clone();
        let owner = destination.owner();
        for text in destination.secrets() {
            *text = keyring::open_for(&self.config, &owner, text).context("decrypt the destination's secrets")?;
        }
        let target = AlertTarget::parse(destination.settings.kind, &destination.url.0)?;
        let trust = Trust::System { extra: destination.settings.ca.clone().into_bytes() };
        let act = || match target.mail {
            Some(security) => by_mail(&destination, &target, security, &trust, attempt),
            None => by_http(&destination, &trust, attempt),
        };
        match &destination.app {
            Some(app) => self.network.run(app, act)?,
            None => act(),
        }
    }
}

fn by_http(destination: &DestinationRecord, trust: &Trust, attempt: &Attempt) -> Result<Outcome> {
    let client = Client::new(Options {
        trust: trust.clone(),
        stall_timeout: STALL_TIMEOUT,
        total_timeout: Some(HTTP_TIMEOUT),
        ..Options::default()
    })?;
    let request = http::request(destination, &attempt.alert, &attempt.cluster, os::clock::wall().unix_millis());
    let headers: Vec<(&str, &str)> = request.headers.iter().map(|(name, value)| (*name, value.as_str())).collect();
    let response =
        client.send_until_throttled(request.method, &http::url(destination), &headers, request.body.as_bytes())?;
    Ok(http::outcome(&destination.address, response.status, response.retry_after()))
}

fn by_mail(
    destination: &DestinationRecord,
    target: &AlertTarget<'_>,
    security: MailSecurity,
    trust: &Trust,
    attempt: &Attempt,
) -> Result<Outcome> {
    let address = format!("{}:{}", target.host, target.port);
    let stream = Stream::connect(&address, None, STALL_TIMEOUT)?;
    stream.socket().set_read_timeout(Some(SMTP_TIMEOUT))?;
    // A server that sends one byte at a time would never run into the timeout of a read.
    let socket = stream.socket().try_clone()?;
    let (_session, session_end) = channel::<()>();
    let limit = move || {
        if session_end.recv_timeout(SMTP_TIMEOUT) == Err(RecvTimeoutError::Timeout) {
            let _ = socket.shutdown(Shutdown::Both);
        }
    };
    os::thread::spawn("alert-timeout", limit).context("start a thread")?;
    let text = mail::message(&destination.settings, &attempt.alert, &attempt.cluster);
    let mut connection = Connection { stream, address, trust, start: os::clock::now() };
    Ok(smtp::submit(&mut connection, destination, security, &attempt.cluster, &text))
}

struct Connection<'a> {
    stream: Stream,
    address: String,
    trust: &'a Trust,
    start: stdx::Instant,
}

impl smtp::Wire for Connection<'_> {
    fn send(&mut self, bytes: &[u8]) -> Result<(), String> {
        self.stream.send(bytes).map_err(|error| error.to_string())
    }

    fn receive(&mut self, into: &mut [u8]) -> Result<usize, String> {
        let received = self.stream.receive(into);
        let is_late = os::clock::now().since(self.start) + Duration::from_secs(1) >= SMTP_TIMEOUT;
        match received {
            Ok(0) | Err(_) if is_late => Err(io::Error::from(ErrorKind::TimedOut).to_string()),
            received => received.map_err(|error| error.to_string()),
        }
    }

    fn start_tls(&mut self) -> Result<(), String> {
        self.stream.start_tls(&self.address, self.trust).map_err(|error| os::text::chain(&error))
    }
}
