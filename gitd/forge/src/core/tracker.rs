//! Decides what is built, ended and reported for one connection.
//!
//! The caller polls serially, and stores [`Tracker::state`] before it performs the actions of [`Tracker::plan`]. So after a crash
//! the stored state never claims that a commit runs while another one does.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::controller::{Baseline, ConnectionRecord, ConnectionState, FailedCommit, ForgeKind, Head, HeadStatus};
use stdx::Instant;
use stdx::IntoTree as _;
use types::AppName;
use types::project::MergePlan;
use types::verdict::Outcome;

use super::messages::{BRANCH, Checks, Failure, Poll, Report, Reported, Snapshot, Target, Tip};
use super::pace::{Pace, RUNNING_INTERVAL};

/// Concurrent builds of pull requests. The branch does not wait for them.
const BUILDS_MAX: usize = 2;

/// Interrupted builds of one commit before it counts as failed.
const INTERRUPTIONS_MAX: u32 = 5;

/// Closed pull requests that are remembered, so that a reopened one keeps its comment.
const CLOSED_MAX: usize = 50;

/// Reports of one job.
const REPORTS_MAX: usize = 10;

/// The time after a new commit for which awaited checks cause polls.
const CHECKS_PATIENCE: Duration = Duration::from_hours(2);

/// The longest pause that a forge can demand.
const PAUSE_MAX: Duration = Duration::from_hours(1);

/// The state of the app, read after the last call of [`Tracker::finish`].
#[derive(Clone, Debug)]
pub struct Facts<'a> {
    /// The connection.
    pub record: &'a ConnectionRecord,
    /// The maximum number and the lifetime in seconds of previews, if pull requests get them.
    pub limits: Option<(usize, u32)>,
    /// The pull requests that have a preview.
    pub previews: BTreeSet<Target>,
    /// The commit that each of those previews runs, or `None` if it has failed. One that is being prepared has no entry.
    pub commits: BTreeMap<Target, Option<String>>,
    /// The number of previews of pushed branches.
    pub other_previews: usize,
}

/// Something that the caller does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Build and deploy a commit, and then call [`Tracker::finish`]. The path filters apply unless it is forced.
    Build {
        /// The target.
        target: Target,
        /// The commit.
        tip: Tip,
        /// Whether a user asked for it.
        is_forced: bool,
        /// Whether a user has resumed the branch, which ends the holds of a project's services.
        is_resumed: bool,
        /// For the branch, the commit that holds it back if other code has replaced it.
        baseline: Option<Baseline>,
    },
    /// Cancel the target's build.
    Cancel(Target),
    /// End the preview of a pull request. It is repeated while the preview exists.
    End(Target),
}

/// The result of a build.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ending {
    /// The commit runs.
    Deployed,
    /// No matching file differs from the running commit, which is given, or from the base of a new pull request.
    Unchanged(Option<String>),
    /// No matching file differs from the commit that was rolled back.
    Held,
    /// A user has deployed a descendant of the commit.
    Overtaken,
    /// Another attempt would fail too.
    Failed(String),
    /// The commit was built, and its deployment failed.
    Refused(String),
    /// Another attempt may succeed.
    Interrupted(String),
}

/// The app that a build was for.
#[derive(Clone, Debug)]
pub struct Deployed {
    /// Its name.
    pub app: AppName,
    /// Its URL.
    pub url: Option<String>,
    /// For a project, the URL of each service.
    pub urls: BTreeMap<String, String>,
    /// For a project, a line on what its services run.
    pub runs: Option<String>,
    /// For the preview of a project, the effect of the commit on that project.
    pub merge: Option<MergePlan>,
}

#[derive(Clone, Debug)]
struct Running {
    tip: Tip,
    is_cancelled: bool,
}

/// The progress of one connection.
#[derive(Clone, Debug, Default)]
pub struct Tracker {
    heads: BTreeMap<Target, Head>,
    /// The stored state, without its heads.
    rest: ConnectionState,
    /// The latest poll. Nothing is built that is not in it.
    snapshot: Snapshot,
    running: BTreeMap<Target, Running>,
    forced: BTreeSet<Target>,
    /// Whether a user has resumed the branch, and no build of it has ended since.
    is_resumed: bool,
    /// The earliest times for new attempts of interrupted builds.
    retries: BTreeMap<Target, Instant>,
    /// The results of commits that were replaced while the forge showed them as pending.
    late_reports: Vec<Report>,
    polled_at: Option<Instant>,
    changed_at: Instant,
    /// Polls in a row that failed or were unsettled.
    bad_polls: u32,
    /// The end of a rate limit.
    api_at: Instant,
    /// Failed report jobs in a row, and the time for the next.
    bad_reports: u32,
    report_at: Instant,
    /// Failed attempts in a row to end previews, and the time for the next.
    bad_ends: u32,
    end_at: Instant,
    pace: Pace,
}

fn backoff(failures: u32) -> Duration {
    Duration::from_secs(1 << failures.min(12))
}

fn is_undecided(head: &Head) -> bool {
    matches!(head.status, HeadStatus::Queued | HeadStatus::Unapproved | HeadStatus::Waiting)
}

fn set(head: &mut Head, status: HeadStatus, message: &str) {
    (head.status, head.message) = (status, message.to_owned());
}

/// Corrects the result of a build, after a user has reset or rebuilt its preview.
fn follow_preview(head: &mut Head, runs: Option<&String>) {
    match head.status {
        HeadStatus::Deployed if runs.is_none() => {
            set(
                head,
                HeadStatus::Failed,
                "its preview was replaced, and the new one has failed; `slipway previews` has the reason",
            );
        }
        HeadStatus::Failed if runs == Some(&head.commit) => set(head, HeadStatus::Deployed, ""),
        _ => {}
    }
}

impl Tracker {
    /// Continues from a stored state. Its builds were interrupted.
    #[must_use]
    pub fn new(mut state: ConnectionState) -> Tracker {
        let mut heads = std::mem::take(&mut state.pull_requests);
        heads.extend(state.branch.take().map(|head| (BRANCH, head)));
        for head in heads.values_mut().filter(|head| head.status == HeadStatus::Building) {
            interrupt(head, "the git receiver was restarted");
        }
        // The state may predate these two fields.
        match heads.get(&BRANCH) {
            Some(head) if head.status == HeadStatus::Deployed => state.baseline = Some(baseline(&head.commit, None)),
            Some(head) if head.status == HeadStatus::Failed => {
                state.failed = state.failed.filter(|one| one.commit == head.commit).or(Some(failed(head, false)));
            }
            _ => {}
        }
        Tracker { heads, rest: state, ..Tracker::default() }
    }

    /// The state to store.
    #[must_use]
    pub fn state(&self) -> ConnectionState {
        let mut pull_requests = self.heads.clone();
        ConnectionState { branch: pull_requests.remove(&BRANCH), pull_requests, ..self.rest.clone() }
    }

    /// The request for the next poll.
    #[must_use]
    pub fn poll(&self, now: Instant, facts: &Facts<'_>) -> Poll {
        let has_api = now >= self.api_at;
        let open = self.heads.iter().filter(|(target, head)| **target != BRANCH && head.status != HeadStatus::Closed);
        let is_settled = |target, head: &Head| {
            head.status != HeadStatus::Closed && (!is_undecided(head) || !is_approved(facts.record, target, head))
        };
        let settled = self.heads.iter().filter(|(target, head)| is_settled(**target, head));
        let mut poll = Poll {
            pull_request_age_s: None,
            known: open.map(|(target, _)| *target).chain(facts.previews.iter().copied()).into_set(),
            reads_checks: has_api && facts.record.settings.wait_for_checks,
            probes_api: false,
            settled: settled.map(|(target, head)| (*target, head.commit.clone())).into_map(),
        };
        if has_api && !self.pace.is_reserved(now) {
            poll.pull_request_age_s = facts.limits.map(|(_, lifetime_s)| lifetime_s);
            poll.probes_api = facts.record.has_api();
        }
        if is_limited(facts.record) {
            poll.settled.extend(self.pace.postponed(now));
        }
        poll
    }

    /// Has the next poll read all checks, because a user has asked for it.
    pub fn hurry(&mut self) {
        self.pace.hurry();
    }

    /// Takes the result of a poll.
    pub fn observe(&mut self, now: Instant, mut snapshot: Snapshot) {
        // During a rate limit the poll asks only git, and the limit's message stays.
        if snapshot.failure.is_some() || now >= self.api_at {
            self.rest.error = snapshot.failure.as_ref().map(|failure| failure.message.clone());
            self.rest.error_code = snapshot.failure.as_ref().map(Failure::code);
        }
        self.pause(now, snapshot.failure.as_ref());
        self.bad_polls = if snapshot.failure.is_some() || snapshot.is_unsettled { self.bad_polls + 1 } else { 0 };
        self.polled_at = Some(now);
        self.pace.observe(now, &snapshot);
        if self.pace.is_reserved(now) && self.rest.error.is_none() {
            self.rest.error =
                Some("pull requests wait for the forge's rate limit, whose rest is kept for branches".to_owned());
        }
        if self.rest.known_hosts.is_empty() {
            self.rest.known_hosts = std::mem::take(&mut snapshot.known_hosts);
        }
        for (target, tip) in &snapshot.open {
            let old = self.heads.get(target);
            if old.is_none_or(|old| old.status == HeadStatus::Closed || !is_at(old, tip)) {
                self.replace(*target, tip);
                self.changed_at = now;
            }
        }
        for target in snapshot.closed.iter().filter(|target| **target != BRANCH) {
            self.heads.get_mut(target).into_iter().for_each(|head| set(head, HeadStatus::Closed, ""));
        }
        self.snapshot = snapshot;
    }

    fn pause(&mut self, now: Instant, failure: Option<&Failure>) {
        if let Some(seconds) = failure.and_then(|failure| failure.retry_after_s) {
            self.api_at = now.after(Duration::from_secs(seconds).min(PAUSE_MAX));
        }
    }

    fn replace(&mut self, target: Target, tip: &Tip) {
        let old = self.heads.remove(&target).unwrap_or_default();
        if old.reported == Some(HeadStatus::Building) && matches!(old.status, HeadStatus::Deployed | HeadStatus::Failed)
        {
            self.report_late(target, &old);
        }
        self.retries.remove(&target);
        self.forced.remove(&target);
        let Tip { branch, commit, is_fork, is_bot, .. } = tip.clone();
        let Head { app, url, urls, comment, .. } = old;
        self.heads.insert(target, Head { branch, commit, is_fork, is_bot, app, url, urls, comment, ..Head::default() });
    }

    fn report_late(&mut self, target: Target, head: &Head) {
        self.late_reports.retain(|report| report.commit != head.commit || report.target != target);
        self.late_reports.insert(0, Report { has_comment: false, ..report(target, head) });
        self.late_reports.truncate(REPORTS_MAX);
    }

    /// Queues the commits that failed, were skipped, or lost their preview.
    pub fn retry(&mut self) {
        for (target, head) in &mut self.heads {
            if matches!(head.status, HeadStatus::Failed | HeadStatus::Skipped | HeadStatus::Ended) {
                set(head, HeadStatus::Queued, "");
                head.interruptions = 0;
                self.forced.insert(*target);
            }
        }
    }

    /// Ends the hold after a rollback, if a user has asked for that since the last call. Call it before a poll.
    pub fn resume(&mut self, record: &ConnectionRecord) {
        if std::mem::replace(&mut self.rest.resumes, record.resumes) == record.resumes {
            return;
        }
        self.rest.baseline = None;
        if let Some(head) = self.heads.get_mut(&BRANCH).filter(|head| head.status != HeadStatus::Building) {
            set(head, HeadStatus::Queued, "");
            head.interruptions = 0;
            self.forced.insert(BRANCH);
            self.is_resumed = true;
        }
    }

    /// After a failed report, posts the branch's status again without delay, since the cause may have been corrected.
    /// Returns whether a report is due.
    pub fn report_again(&mut self, record: &ConnectionRecord) -> bool {
        if self.rest.report_error.is_none() {
            return false;
        }
        self.heads.get_mut(&BRANCH).into_iter().for_each(|head| head.reported = None);
        self.report_at = Instant::START;
        let is_due = record.has_api() && self.next_report().is_some();
        if !is_due {
            (self.rest.report_error, self.rest.report_error_code) = (None, None);
        }
        is_due
    }

    /// Takes the result of a build, with the app that it was for, if that exists.
    pub fn finish(&mut self, now: Instant, target: Target, ending: &Ending, app: Option<Deployed>) {
        let Some(running) = self.running.remove(&target) else { return };
        let Some(head) = self.heads.get_mut(&target) else { return };
        if let Some(Deployed { app, url, urls, runs, merge }) = app {
            (head.app, head.url, head.urls) = (Some(app), url, urls);
            (head.runs, head.merge) = (runs, merge);
        }
        let is_current = head.status == HeadStatus::Building;
        let mut built = Head { commit: running.tip.commit, ..head.clone() };
        let is_failure = matches!(ending, Ending::Failed(_) | Ending::Refused(_) | Ending::Interrupted(_));
        let is_paused = target == BRANCH && running.is_cancelled && is_failure;
        match ending {
            _ if is_paused => set(&mut built, HeadStatus::Queued, ""),
            Ending::Deployed => {
                set(&mut built, HeadStatus::Deployed, "");
                (built.verdict, built.is_watched) = (None, true);
            }
            Ending::Unchanged(_) => {
                set(&mut built, HeadStatus::Skipped, "it changes no file that the path filters match")
            }
            Ending::Held => set(&mut built, HeadStatus::Skipped, "it has the code that was rolled back or replaced"),
            Ending::Overtaken => set(&mut built, HeadStatus::Skipped, "a user has deployed a later commit"),
            Ending::Failed(why) | Ending::Refused(why) => set(&mut built, HeadStatus::Failed, why),
            Ending::Interrupted(why) if !is_current => set(&mut built, HeadStatus::Failed, why),
            Ending::Interrupted(why) => {
                interrupt(&mut built, why);
                self.retries.insert(target, now.after(backoff(built.interruptions)));
                // The commit may be gone after a force push, so the next attempt follows a poll.
                self.snapshot.open.remove(&target);
            }
        }
        let is_replaced = built.commit != head.commit;
        if is_current {
            head.clone_from(&built);
        }
        if target == BRANCH {
            self.note_result(&built, ending);
        }
        if is_paused || is_replaced {
            let is_cancelled = is_paused || (running.is_cancelled && target != BRANCH);
            self.report_late(
                target,
                &Head { status: if is_cancelled { HeadStatus::Closed } else { built.status }, ..built },
            );
        }
    }

    /// Takes the line on what a project's services run now, and the commit of that revision. The deployed commit's status is posted again if that has changed.
    pub fn observe_services(&mut self, runs: String, commit: Option<&str>) {
        let Some(head) = self.heads.get_mut(&BRANCH).filter(|head| head.status == HeadStatus::Deployed) else { return };
        let runs = if commit == Some(&head.commit) { runs } else { format!("since replaced by other files; {runs}") };
        if head.runs.as_ref() != Some(&runs) {
            (head.runs, head.reported) = (Some(runs), None);
        }
    }

    /// The deployed commits whose verdicts may still change.
    pub fn watched(&self) -> impl Iterator<Item = (Target, &Head)> {
        let watched = self.heads.iter().filter(|(_, head)| head.status == HeadStatus::Deployed && head.is_watched);
        watched.map(|(target, head)| (*target, head))
    }

    /// Takes the verdict on a target's commit. Its status is posted again if that has changed.
    pub fn observe_verdict(&mut self, target: Target, verdict: Option<Outcome>, is_open: bool) {
        let Some(head) = self.heads.get_mut(&target) else { return };
        head.is_watched = is_open;
        // Each status costs a request, and few are allowed. Only a bad verdict cannot wait.
        let is_due = !is_open || verdict >= Some(Outcome::Worse);
        if is_due && head.verdict != verdict {
            (head.verdict, head.reported) = (verdict, None);
        }
    }

    /// Updates the baseline and the failure of the branch, after a build of one of its commits.
    fn note_result(&mut self, built: &Head, ending: &Ending) {
        match ending {
            Ending::Deployed | Ending::Overtaken => self.rest.baseline = Some(baseline(&built.commit, None)),
            Ending::Unchanged(running) => self.rest.baseline = Some(baseline(&built.commit, running.as_deref())),
            _ => {}
        }
        self.is_resumed &= built.status == HeadStatus::Queued;
        match built.status {
            HeadStatus::Deployed | HeadStatus::Skipped => self.rest.failed = None,
            HeadStatus::Failed => self.rest.failed = Some(failed(built, matches!(ending, Ending::Refused(_)))),
            _ => {}
        }
    }

    /// The next actions.
    pub fn plan(&mut self, now: Instant, facts: &Facts<'_>) -> Vec<Action> {
        let mut actions = self.close(now, facts);
        if let Some(running) = self.running.get_mut(&BRANCH).filter(|_| facts.record.paused_by.is_some())
            && !std::mem::replace(&mut running.is_cancelled, true)
        {
            actions.push(Action::Cancel(BRANCH));
        }
        let mut taken = &facts.previews | &self.running.keys().copied().filter(|target| *target != BRANCH).into_set();
        // The branch, and then the newest pull requests.
        let order =
            Vec::from_iter([BRANCH].into_iter().chain(self.heads.keys().rev().copied().filter(|one| *one != BRANCH)));
        for target in order {
            let Some((head, tip)) = self.heads.get_mut(&target).zip(self.snapshot.open.get(&target)) else { continue };
            if !is_undecided(head) || self.retries.get(&target).is_some_and(|time| now < *time) {
                continue;
            }
            let max = facts.limits.map_or(0, |(max, _)| max);
            let builds = self.running.keys().filter(|target| **target != BRANCH).count();
            if target == BRANCH && facts.record.paused_by.is_some() {
                set(head, HeadStatus::Queued, "automatic deployments are paused");
            } else if !is_approved(facts.record, target, head) {
                let origin = if head.is_fork { "a fork" } else { "a bot" };
                set(head, HeadStatus::Unapproved, &format!("it is from {origin}, and needs an approval"));
            } else if let Some(reason) = unpassed(tip.checks.as_ref()).filter(|_| facts.record.settings.wait_for_checks)
            {
                if tip.checks.is_some() || head.status != HeadStatus::Waiting {
                    set(head, HeadStatus::Waiting, &reason);
                }
            } else if target != BRANCH && !taken.contains(&target) && taken.len() + facts.other_previews >= max {
                set(head, HeadStatus::Queued, &format!("the app has its maximum of {max} previews"));
            } else if self.running.contains_key(&target) || (target != BRANCH && builds >= BUILDS_MAX) {
                set(head, HeadStatus::Queued, "another build is running");
            } else {
                set(head, HeadStatus::Building, "");
                taken.extend(Some(target).filter(|target| *target != BRANCH));
                self.retries.remove(&target);
                self.running.insert(target, Running { tip: tip.clone(), is_cancelled: false });
                let baseline = self.rest.baseline.clone().filter(|_| target == BRANCH);
                let is_forced = self.forced.contains(&target);
                let is_resumed = self.is_resumed && target == BRANCH;
                actions.push(Action::Build { target, tip: tip.clone(), is_forced, is_resumed, baseline });
            }
        }
        actions
    }

    /// Ends the previews of closed pull requests, and notes those that ended by other means.
    fn close(&mut self, now: Instant, facts: &Facts<'_>) -> Vec<Action> {
        let mut actions = Vec::new();
        for (target, head) in self.heads.iter_mut().filter(|(target, _)| **target != BRANCH) {
            if facts.limits.is_none() {
                set(head, HeadStatus::Closed, "");
            }
            if let Some(running) = self.running.get_mut(target) {
                if head.status == HeadStatus::Closed && !std::mem::replace(&mut running.is_cancelled, true) {
                    actions.push(Action::Cancel(*target));
                }
            } else if !facts.previews.contains(target) && head.app.take().is_some() {
                (head.url, head.urls) = (None, BTreeMap::new());
                if head.status != HeadStatus::Closed && !is_undecided(head) {
                    set(head, HeadStatus::Ended, "its preview has expired or was removed");
                }
            } else if let Some(runs) = facts.commits.get(target) {
                follow_preview(head, runs.as_ref());
            }
        }
        let is_closed = |target: &Target| match self.heads.get(target) {
            Some(head) => head.status == HeadStatus::Closed,
            None => facts.limits.is_none() || self.snapshot.closed.contains(target),
        };
        let due = facts.previews.iter().filter(|target| is_closed(target) && !self.running.contains_key(target));
        let due = Vec::from_iter(due.copied().map(Action::End));
        let is_clear = due.is_empty();
        if now >= self.end_at {
            actions.extend(due);
        }
        let over = self.heads.keys().rev().filter(|target| is_closed(target)).skip(CLOSED_MAX);
        let over = over
            .copied()
            .filter(|target| !self.running.contains_key(target) && !facts.previews.contains(target))
            .into_set();
        self.heads.retain(|target, _| !over.contains(target));
        if is_clear {
            (self.bad_ends, self.end_at, self.rest.end_error) = (0, Instant::START, None);
        }
        actions
    }

    /// Takes the reason why a preview has not ended. It is tried again after a pause, and all other work goes on.
    pub fn not_ended(&mut self, now: Instant, reason: String) {
        self.bad_ends += 1;
        self.end_at = now.after(backoff(self.bad_ends.min(8)));
        self.rest.end_error = Some(reason);
    }

    fn pending_reports(&self) -> impl Iterator<Item = Report> {
        let is_due = |head: &Head| match head.status {
            HeadStatus::Queued | HeadStatus::Waiting => false,
            HeadStatus::Ended | HeadStatus::Closed
                if head.comment.is_none() && head.reported != Some(HeadStatus::Building) =>
            {
                false
            }
            // The comment says that the preview is gone only once it is.
            HeadStatus::Closed if head.app.is_some() => false,
            status => head.reported != Some(status),
        };
        let due = self.heads.iter().filter(move |(_, head)| is_due(head));
        self.late_reports.iter().cloned().chain(due.map(|(target, head)| report(*target, head)))
    }

    /// The reports to post now.
    #[must_use]
    pub fn reports(&self, now: Instant) -> Vec<Report> {
        self.pending_reports().take(if now >= self.report_at.max(self.api_at) { REPORTS_MAX } else { 0 }).collect()
    }

    /// Takes the result of reports.
    pub fn reported(&mut self, now: Instant, result: &Reported) {
        for done in &result.done {
            self.late_reports.retain(|late| (late.target, &late.commit) != (done.target, &done.commit));
            if let Some(head) = self.heads.get_mut(&done.target).filter(|head| head.commit == done.commit) {
                (head.reported, head.comment) = (Some(done.status), done.comment.or(head.comment));
            }
        }
        self.rest.report_error = result.failure.as_ref().map(|failure| failure.message.clone());
        self.rest.report_error_code = result.failure.as_ref().map(Failure::code);
        self.pause(now, result.failure.as_ref());
        self.bad_reports = if result.failure.is_some() { self.bad_reports + 1 } else { 0 };
        self.report_at = if result.failure.is_some() { now.after(backoff(self.bad_reports.min(9))) } else { now };
    }

    /// The time for the next poll, unless a webhook or a user causes one earlier.
    #[must_use]
    pub fn next_poll(&self, record: &ConnectionRecord) -> Instant {
        let Some(last) = self.polled_at else { return Instant::START };
        let mut sooner = vec![self.api_at, self.end_at];
        if self.bad_polls > 0 {
            sooner.push(last.after(backoff(self.bad_polls)));
        }
        if last.since(self.changed_at) < CHECKS_PATIENCE {
            for (target, _) in self.heads.iter().filter(|(_, head)| head.status == HeadStatus::Waiting) {
                let paced = if is_limited(record) { self.pace.next_at(*target) } else { last };
                sooner.push(paced.max(last.after(RUNNING_INTERVAL)));
            }
        }
        let times = sooner.into_iter().chain(self.retries.values().copied()).filter(|time| *time > last);
        times.fold(last.after(Duration::from_secs(record.settings.poll_s.into())), Instant::min)
    }

    /// The time for the next reports, if any are pending.
    #[must_use]
    pub fn next_report(&self) -> Option<Instant> {
        self.pending_reports().next().map(|_| self.report_at.max(self.api_at))
    }
}

/// Whether the forge allows few requests.
fn is_limited(record: &ConnectionRecord) -> bool {
    record.settings.forge == ForgeKind::Github
}

fn is_at(head: &Head, tip: &Tip) -> bool {
    head.commit == tip.commit && head.is_fork == tip.is_fork && head.is_bot == tip.is_bot
}

fn is_approved(record: &ConnectionRecord, target: Target, head: &Head) -> bool {
    !head.is_untrusted() || record.approved.get(&target) == Some(&head.commit)
}

/// The baseline for a commit. `deployed` is the commit that runs in its place, if it was skipped.
fn baseline(commit: &str, deployed: Option<&str>) -> Baseline {
    Baseline { commit: commit.to_owned(), deployed: deployed.unwrap_or(commit).to_owned() }
}

fn failed(head: &Head, was_built: bool) -> FailedCommit {
    FailedCommit { commit: head.commit.clone(), message: head.message.clone(), was_built }
}

fn interrupt(head: &mut Head, why: &str) {
    head.interruptions += 1;
    match head.interruptions < INTERRUPTIONS_MAX {
        true => set(head, HeadStatus::Queued, &format!("it will be tried again: {why}")),
        false => set(head, HeadStatus::Failed, &format!("it was tried {INTERRUPTIONS_MAX} times: {why}")),
    }
}

/// The reason why checks hold a commit back.
fn unpassed(checks: Option<&Checks>) -> Option<String> {
    match checks {
        Some(Checks::Passed) => None,
        Some(Checks::Pending(name)) => Some(format!("the check {name} has not ended")),
        Some(Checks::Failed(name)) => Some(format!("the check {name} has failed")),
        Some(Checks::Absent) => Some("no check has been reported for it".to_owned()),
        None => Some("its checks have not been read yet".to_owned()),
    }
}

fn report(target: Target, head: &Head) -> Report {
    let Head { branch, commit, status, url, urls, runs, merge, verdict, comment, .. } = head.clone();
    let has_comment =
        target != BRANCH && (comment.is_some() || matches!(status, HeadStatus::Deployed | HeadStatus::Failed));
    Report { target, branch, commit, status, url, urls, runs, merge, verdict, has_comment, comment }
}

#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;
