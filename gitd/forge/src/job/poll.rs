//! Reads the latest commits of the branch and of the open pull requests, with their checks.

use std::collections::BTreeMap;

use api::controller::{BotPolicy, ConnectionRecord};
use stdx::IntoTree as _;
use stdx::Rng;

use super::api::Api;
use super::checks;
use super::git::Git;
use crate::core::dialect::{Dialect, PullRequest};
use crate::core::messages::{BRANCH, Failure, Poll, Snapshot, Target, Tip};

/// The pull requests that are followed. All of them are in one stored row.
const PULL_REQUESTS_MAX: usize = 300;

/// Bounds the requests of one poll: for missing pull requests, and for commits whose checks are read.
const LOOKUPS_MAX: usize = 20;

/// A failure of the API does not stop the branch from deploying.
pub(super) fn run(connection: &ConnectionRecord, poll: &Poll) -> Snapshot {
    let mut snapshot = Snapshot::default();
    let mut pulls = BTreeMap::new();
    let api = Api::new(connection);
    let api = || api.as_ref().map_err(Failure::clone);
    let listed = match poll.pull_request_age_s {
        Some(age_s) => api().and_then(|api| list(api, poll, (age_s, connection.settings.bots), &mut pulls)),
        None if poll.probes_api => api().and_then(probe),
        None => Ok(()),
    };
    snapshot.closed = pulls.iter().filter(|(_, pull)| pull.is_none()).map(|(number, _)| *number).into_set();
    let read =
        read_tips(connection, &Vec::from_iter(pulls.into_values().flatten()), &mut snapshot).map_err(Failure::from);
    let is_limited = listed.as_ref().is_err_and(|failure| failure.retry_after_s.is_some());
    let checked = if poll.reads_checks && !is_limited {
        api().and_then(|api| read_checks(api, poll, &mut snapshot))
    } else {
        Ok(())
    };
    snapshot.reserve_s = api().ok().and_then(|api| api.reserve_s.get());
    let failures = [read, listed, checked].into_iter().filter_map(Result::err);
    snapshot.failure =
        failures.reduce(|first, other| Failure { retry_after_s: first.retry_after_s.or(other.retry_after_s), ..first });
    snapshot
}

/// Adds the open pull requests, and `None` for the known ones that are closed or ignored.
fn list(
    api: &Api,
    poll: &Poll,
    (age_s, bots): (u32, Option<BotPolicy>),
    pulls: &mut BTreeMap<Target, Option<PullRequest>>,
) -> Result<(), Failure> {
    let oldest_s = (os::clock::wall().unix_millis() / 1_000).saturating_sub(age_s.into());
    let mut room = PULL_REQUESTS_MAX.saturating_sub(poll.known.len());
    api.list(api.dialect.pull_requests(), "", |page| {
        let mut is_recent = true;
        for value in page {
            let pull = parse(api, value, bots)?;
            is_recent = pull.updated_s.is_none_or(|time| time >= oldest_s);
            let is_known = poll.known.contains(&pull.number);
            if pull.is_open && (is_known || (is_recent && room > 0)) {
                room -= usize::from(!is_known);
                pulls.insert(pull.number, Some(pull));
            }
        }
        Ok((is_recent && room > 0) || poll.known.iter().any(|number| !pulls.contains_key(number)))
    })?;
    // An update between two pages moves a pull request, so its absence does not prove that it is closed.
    let mut missing = Vec::from_iter(poll.known.iter().copied().filter(|number| !pulls.contains_key(number)));
    Rng::new(os::entropy::seed()).shuffle(&mut missing);
    for number in missing.into_iter().take(LOOKUPS_MAX) {
        let value = match api.get(&api.dialect.pull_request(number)) {
            // The list was readable, so this one was deleted.
            Err(Failure { status: Some(404 | 410), .. }) => None,
            value => Some(value?),
        };
        pulls.insert(number, value.map(|value| parse(api, &value, bots)).transpose()?.filter(|pull| pull.is_open));
    }
    Ok(())
}

fn parse(api: &Api, value: &serde_json::Value, bots: Option<BotPolicy>) -> Result<PullRequest, Failure> {
    Ok(api.dialect.parse_pull_request(value).ok_or_else(|| api.unexpected())?.under(bots))
}

fn read_tips(connection: &ConnectionRecord, pulls: &[PullRequest], snapshot: &mut Snapshot) -> Result<(), String> {
    let dialect = Dialect(connection.settings.forge);
    let git = Git::new(connection)?;
    let refs = git.refs(&Vec::from_iter(pulls.iter().filter(|pull| pull.is_fork).map(|pull| dialect.reference(pull))));
    snapshot.known_hosts = git.file("known_hosts");
    let refs = refs?;
    for pull in pulls {
        let reference = dialect.reference(pull);
        let commit = refs.commits.get(&reference).cloned();
        snapshot.is_unsettled |= pull.is_fork && commit != pull.commit;
        let PullRequest { branch, base, is_fork, is_bot, .. } = pull.clone();
        snapshot.open.extend(
            commit.map(|commit| (pull.number, Tip { branch, reference, base, commit, is_fork, is_bot, checks: None })),
        );
    }
    let branch = Some(connection.settings.branch.clone()).filter(|name| !name.is_empty()).or(refs.default);
    let branch = branch
        .ok_or("the repository is empty or has no default branch; `slipway repo set --branch NAME` chooses one")?;
    let reference = format!("refs/heads/{branch}");
    let commit = refs.commits.get(&reference).ok_or_else(|| {
        format!(
            "the repository has no branch {}; `slipway repo set --branch NAME` chooses another",
            os::text::printable(&branch, 200)
        )
    })?;
    snapshot.open.insert(BRANCH, Tip { branch, reference, commit: commit.clone(), ..Tip::default() });
    Ok(())
}

/// Reads the checks of the branch, and of pull requests in random order so that each gets its turn.
fn read_checks(api: &Api, poll: &Poll, snapshot: &mut Snapshot) -> Result<(), Failure> {
    let mut due =
        Vec::from_iter(snapshot.open.iter_mut().filter(|(target, tip)| poll.settled.get(target) != Some(&tip.commit)));
    Rng::new(os::entropy::seed()).shuffle(&mut due);
    due.sort_by_key(|(target, _)| **target != BRANCH);
    for (target, tip) in due.into_iter().take(LOOKUPS_MAX) {
        if *target != BRANCH && api.reserve_s.get().is_some() {
            break;
        }
        tip.checks = Some(checks::read(api, *target, tip)?);
    }
    Ok(())
}

/// git works on with a deploy key after the token is revoked, and follows the redirect of a renamed repository. Other
/// failures do not matter until a status is due.
fn probe(api: &Api) -> Result<(), Failure> {
    match api.get("") {
        Err(failure) if matches!(failure.status, Some(300..=399 | 401)) => Err(failure),
        _ => Ok(()),
    }
}
