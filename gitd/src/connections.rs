//! Deploys from connected repositories: one worker for each connection, and the endpoints that wake it.

mod build;
mod job;
mod verdicts;
mod worker;

use std::io::Read;
use std::sync::Arc;
use std::time::Duration;

use api::controller::{self as endpoints, ConnectionRecord};
use builder::ForgeJobs;
use builder::error::failed;
use forge::Verifier;
use forge::messages::{Failure, Work};
use os::clock;
use os::signal::Shutdown;
use rpc_server::serve::{Call, Exchange};
use types::{ApiError, Fault};

use crate::gate::lock;
use crate::mailbox::Mailbox;
use crate::receiver::Receiver;

/// The interval at which connections are listed, in case the controller could not announce one, and the one after a failure.
const LIST_INTERVAL: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The time for which a request waits for a poll. It is below the timeout of clients.
const SYNC_TIMEOUT: Duration = Duration::from_secs(25);

/// The time for the body of a webhook. Forges give up after 10 s.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

/// The part of a delivery that is kept before it is verified. A larger one has all of the GitHub App's repositories polled.
const PAYLOAD_BYTES_MAX: usize = 256 << 10;

const TEXT: &str = "text/plain; charset=utf-8";

/// Starts the workers, now and whenever a connection is added. They end after the shutdown, once their builds have.
pub(crate) fn start(receiver: &Arc<Receiver>, shutdown: &Shutdown) -> Result<(), ApiError> {
    let (receiver, shutdown) = (Arc::clone(receiver), shutdown.clone());
    let supervise = move || {
        loop {
            let records =
                receiver.builder.controller.call(&endpoints::CONNECTION_RECORDS, &[], &()).map_err(ApiError::from);
            let started =
                records.and_then(|records| records.iter().try_for_each(|record| follow(&receiver, record).map(drop)));
            // A controller of an older release lacks the endpoint, during an upgrade.
            let is_quiet = started.as_ref().err().is_none_or(|error| error.fault() == Fault::NoSuchEndpoint);
            if let Some(error) = started.err().filter(|_| !is_quiet) {
                log::warn!(error:% = error; "connections not listed; retrying");
            }
            if shutdown.wait_for(if is_quiet { LIST_INTERVAL } else { RETRY_INTERVAL }) {
                return receiver.mailboxes.stop();
            }
        }
    };
    os::thread::spawn("connections", supervise).map(drop).map_err(failed("start a thread"))
}

/// The mailbox of a connection's worker, which is started if it is missing.
fn follow(receiver: &Arc<Receiver>, record: &ConnectionRecord) -> Result<Arc<Mailbox>, ApiError> {
    receiver.mailboxes.open(record, |mailbox| {
        let (receiver, app) = (Arc::clone(receiver), record.app.clone());
        os::thread::spawn("connection", move || worker::run(&receiver, &app, &mailbox))
            .map(drop)
            .map_err(failed("start a thread"))
    })
}

/// Serves [`api::receiver::SYNC`].
pub(crate) fn sync(receiver: &Arc<Receiver>, call: &Call) -> Result<(), ApiError> {
    let Some(record) = worker::read(receiver, call.param(0))? else {
        receiver.mailboxes.get(call.param(0)).iter().for_each(|mailbox| _ = mailbox.ask(false));
        return Ok(());
    };
    let mailbox = follow(receiver, &record)?;
    mailbox.post(|mail| (mail.is_from_user, mail.token) = (true, None));
    let request = mailbox.ask(call.flag("retry"));
    if call.flag("wait")
        && clock::wait_for(SYNC_TIMEOUT, || (lock(&mailbox.mail).answered >= request).then_some(())).is_none()
    {
        return Err(Fault::Timeout
            .error("the poll of the repository has not ended yet")
            .hint("`slipway repo` will show its result"));
    }
    Ok(())
}

/// Serves [`api::receiver::WEBHOOK_ADD`].
pub(crate) fn add_webhook(receiver: &Receiver, call: &Call, url: String) -> Result<(), ApiError> {
    let record = &worker::read(receiver, call.param(0))?
        .ok_or_else(|| ApiError::not_found("connection of app", call.param(0)))?;
    let context =
        build::context_for(receiver, receiver.builder.controller.call(&endpoints::APP, &[call.param(0)], &())?);
    let work = Work::Webhook { url, secret: record.webhook_secret.clone() };
    let failure: Option<Failure> = job::Jobs { receiver, specs: &ForgeJobs::default(), record }.ask(&context, work)?;
    failure.map_or(Ok(()), |failure| {
        let error = Fault::Validation.error(format!("the webhook was not added: {}", failure.message));
        Err(error.hint(
            "use a token that may manage webhooks, or add it by hand: `slipway repo --secret` shows its URL and secret",
        ))
    })
}

/// Serves [`api::receiver::WEBHOOK`]. A refusal costs no request to the controller.
pub(crate) fn webhook(receiver: &Receiver, call: &Call, exchange: &mut Exchange<'_>) -> Result<(), ApiError> {
    match accept(receiver, call, exchange) {
        // The API has the status 400 for this error.
        Err(error) if error.fault() == Fault::TooLarge => exchange.json(413, &error),
        accepted => accepted,
    }
}

fn accept(receiver: &Receiver, call: &Call, exchange: &mut Exchange<'_>) -> Result<(), ApiError> {
    if call.param(0) == api::receiver::GITHUB_HOOK {
        return accept_for_github_app(receiver, call, exchange);
    }
    let mailbox = receiver.mailboxes.get(call.param(0));
    let mailbox = mailbox.ok_or_else(|| {
        ApiError::not_found("connection of app", &os::text::printable(call.param(0), 40))
            .hint("`slipway repo` shows the webhook's URL")
    })?;
    verify(&mailbox, call, exchange, 0)?;
    mailbox.ask(false);
    exchange.whole(202, TEXT, b"The repository will be polled.\n");
    Ok(())
}

/// The App has one webhook and one secret for all its repositories.
fn accept_for_github_app(receiver: &Receiver, call: &Call, exchange: &mut Exchange<'_>) -> Result<(), ApiError> {
    let mailboxes = receiver.mailboxes.of_github_app();
    let Some(first) = mailboxes.first() else {
        exchange.whole(202, TEXT, b"No repository is connected through the App.\n");
        return Ok(());
    };
    let concerns = forge::github_app::concerns(&verify(first, call, exchange, PAYLOAD_BYTES_MAX)?);
    let changes_access = call.header("x-github-event").is_some_and(|event| event.starts_with("installation"));
    for mailbox in mailboxes.iter().filter(|mailbox| lock(&mailbox.mail).github_url.as_deref().is_some_and(&concerns)) {
        mailbox.post(|mail| mail.token.take_if(|_| changes_access));
        mailbox.ask(false);
    }
    exchange.whole(202, TEXT, b"The connected repositories will be polled.\n");
    Ok(())
}

/// Checks a delivery with a mailbox's secret. Returns at most `kept` bytes of its payload.
fn verify(mailbox: &Mailbox, call: &Call, exchange: &mut Exchange<'_>, kept: usize) -> Result<Vec<u8>, ApiError> {
    let mut verifier = Verifier::new(&lock(&mailbox.mail).secret, |name| call.header(name))?;
    let deadline = clock::now().after(BODY_TIMEOUT);
    let (mut body, mut piece, mut payload) = (exchange.body(), vec![0; 32 << 10], Vec::new());
    loop {
        match body.read(&mut piece).map_err(|error| Fault::Syntax.error(format!("read the delivery: {error}")))? {
            0 => return verifier.finish().and(Ok(payload)),
            _ if clock::now() >= deadline => return Err(Fault::Timeout.error("the delivery was sent too slowly")),
            count => {
                verifier.update(&piece[..count])?;
                payload.extend(&piece[..count.min(kept - payload.len())]);
            }
        }
    }
}
