//! The messages for the workers that follow connected repositories.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex};

use api::controller::ConnectionRecord;
use forge::Ending;
use forge::messages::Target;
use stdx::Instant;
use types::{ApiError, Code};

use crate::gate::lock;

/// The result of a build, with the name and the URL of its app.
pub(crate) type Finished = (Target, Ending, Option<forge::Deployed>);

/// The mailboxes of all workers, by app id.
#[derive(Default)]
pub(crate) struct Mailboxes {
    all: Mutex<BTreeMap<String, Arc<Mailbox>>>,
    is_stopping: AtomicBool,
}

#[derive(Default)]
pub(crate) struct Mailbox {
    pub(crate) mail: Mutex<Mail>,
    changed: Condvar,
}

#[derive(Default)]
pub(crate) struct Mail {
    /// The webhook's secret.
    pub(crate) secret: String,
    /// The repository's URL, if the connection uses the GitHub App.
    pub(crate) github_url: Option<String>,
    /// A token of that App, with the id of its connection and the time until which it is used.
    pub(crate) token: Option<(String, Instant, api::keyring::Confidential)>,
    /// The number of requests for a poll, and of those that a poll has followed.
    pub(crate) asked: u64,
    pub(crate) answered: u64,
    pub(crate) wants_retry: bool,
    /// Whether a user is among those who asked, and may have corrected the cause of a failed report.
    pub(crate) is_from_user: bool,
    pub(crate) finished: Vec<Finished>,
    pub(crate) is_stopping: bool,
}

impl Mailboxes {
    pub(crate) fn get(&self, app: &str) -> Option<Arc<Mailbox>> {
        lock(&self.all).get(app).cloned()
    }

    /// The mailbox of a connection, with its current secret. `start` is called for a new one.
    pub(crate) fn open(
        &self,
        record: &ConnectionRecord,
        start: impl FnOnce(Arc<Mailbox>) -> Result<(), ApiError>,
    ) -> Result<Arc<Mailbox>, ApiError> {
        let mut all = lock(&self.all);
        if self.is_stopping.load(Ordering::Relaxed) {
            return Err(ApiError::retryable(Code::Unavailable, "the git receiver is being replaced"));
        }
        let mailbox = match all.get(record.app.as_str()) {
            Some(mailbox) => Arc::clone(mailbox),
            None => {
                let mailbox = Arc::<Mailbox>::default();
                start(Arc::clone(&mailbox))?;
                all.insert(record.app.to_string(), Arc::clone(&mailbox));
                mailbox
            }
        };
        let github_url = record.settings.github_app.then(|| record.settings.url.clone());
        mailbox.post(|mail| (mail.secret, mail.github_url) = (record.webhook_secret.0.clone(), github_url));
        Ok(mailbox)
    }

    /// The mailboxes of the connections that use the GitHub App.
    pub(crate) fn of_github_app(&self) -> Vec<Arc<Mailbox>> {
        lock(&self.all).values().filter(|mailbox| lock(&mailbox.mail).github_url.is_some()).cloned().collect()
    }

    /// Removes the mailbox of a worker, unless it got another request than the `asked` ones and must go on.
    pub(crate) fn close(&self, app: &str, asked: u64) -> bool {
        let mut all = lock(&self.all);
        let is_done =
            self.is_stopping.load(Ordering::Relaxed) || all.get(app).is_none_or(|one| lock(&one.mail).asked == asked);
        all.retain(|id, _| id != app || !is_done);
        is_done
    }

    /// Tells every worker to end after its builds.
    pub(crate) fn stop(&self) {
        let all = lock(&self.all);
        self.is_stopping.store(true, Ordering::Relaxed);
        all.values().for_each(|mailbox| mailbox.post(|mail| mail.is_stopping = true));
    }

    pub(crate) fn is_empty(&self) -> bool {
        lock(&self.all).is_empty()
    }
}

impl Mailbox {
    pub(crate) fn post<T>(&self, change: impl FnOnce(&mut Mail) -> T) -> T {
        let result = change(&mut lock(&self.mail));
        self.changed.notify_all();
        result
    }

    /// Requests a poll, and returns the request's number.
    pub(crate) fn ask(&self, wants_retry: bool) -> u64 {
        self.post(|mail| {
            mail.wants_retry |= wants_retry;
            mail.asked += 1;
            mail.asked
        })
    }

    /// Waits until that time, or until `is_due`.
    pub(crate) fn wait(&self, until: Instant, is_due: impl Fn(&Mail) -> bool) {
        drop(self.changed.wait_timeout_while(lock(&self.mail), until.since(os::clock::now()), |mail| !is_due(mail)));
    }
}
