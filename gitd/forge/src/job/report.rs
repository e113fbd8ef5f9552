//! Posts the statuses of commits, and keeps one comment on each pull request.

use std::time::Duration;

use api::controller::{ConnectionRecord, ForgeKind};
use serde_json::Value;
use stdx::Instant;

use super::api::Api;
use super::gitlab;
use crate::core::dialect::Change;
use crate::core::messages::{Failure, Report, Reported};

/// GitHub asks for this pause between requests that change something.
const GITHUB_INTERVAL: Duration = Duration::from_secs(1);

struct Reporter<'a> {
    api: Api,
    app: &'a str,
    posts_statuses: bool,
    next_at: Instant,
}

pub(super) fn run(connection: &ConnectionRecord, app: &str, reports: &[Report]) -> Reported {
    let mut result = Reported::default();
    let posted = Api::new(connection).and_then(|api| {
        let mut reporter =
            Reporter { api, app, posts_statuses: !connection.settings.no_statuses, next_at: Instant::START };
        reports.iter().try_for_each(|report| reporter.post(report, &mut result))
    });
    Reported { failure: posted.err().or(result.failure), ..result }
}

/// Whether the same request would be refused again, while others may succeed.
fn is_final(failure: &Failure) -> bool {
    failure.retry_after_s.is_none() && matches!(failure.status, Some(400 | 403 | 404 | 405 | 410 | 422 | 423))
}

impl Reporter<'_> {
    fn send(&mut self, change: &Change) -> Result<Value, Failure> {
        os::clock::pause(self.next_at.since(os::clock::now()));
        let result = self.api.change(change);
        if self.api.dialect.0 == ForgeKind::Github {
            self.next_at = os::clock::now().after(GITHUB_INTERVAL);
        }
        result
    }

    fn post_status(&mut self, report: &Report, status: Change) -> Result<Value, Failure> {
        let status = match self.api.dialect.0 {
            ForgeKind::Gitlab => gitlab::place(&self.api, self.app, report, status)?,
            _ => Some(status),
        };
        status.map_or(Ok(Value::Null), |status| self.send(&status))
    }

    fn post(&mut self, report: &Report, result: &mut Reported) -> Result<(), Failure> {
        let mut tolerate = |sent: Result<Value, Failure>| match sent {
            // GitLab's response to a repeated status.
            Err(failure) if failure.message.contains("Cannot transition status") => Ok(Value::Null),
            Err(failure) if is_final(&failure) => {
                result.failure = Some(failure);
                Ok(Value::Null)
            }
            sent => sent,
        };
        let dialect = self.api.dialect;
        if let Some(status) = dialect.status(self.app, report).filter(|_| self.posts_statuses) {
            tolerate(self.post_status(report, status))?;
        }
        let mut comment = report.comment;
        if report.has_comment {
            let sent = match self.send(&dialect.comment(self.app, report, comment)) {
                // Somebody deleted it.
                Err(Failure { status: Some(404), .. }) if comment.is_some() => {
                    self.send(&dialect.comment(self.app, report, None))
                }
                sent => sent,
            };
            comment = tolerate(sent)?["id"].as_u64().or(comment);
        }
        result.done.push(Report { comment, ..report.clone() });
        Ok(())
    }
}
