//! Applies and checks changes of a connection's settings.

use std::collections::BTreeMap;

use api::controller::{
    Approval, BotPolicy, ConnectionChange, ConnectionRecord, ConnectionState, ForgeKind, HeadStatus,
};
use api::keyring::Confidential;
use stdx::IntoTree as _;
use types::{ApiError, Fault};

use super::messages::is_branch;
use super::remote::Remote;

/// The default poll intervals. A forge has webhooks, so its polls only make up for lost deliveries.
const FORGE_POLL_S: u32 = 600;
const GIT_POLL_S: u32 = 60;

/// Each poll is a job.
const POLL_S: std::ops::RangeInclusive<u32> = 5..=86_400;

const PATHS_MAX: usize = 100;
const TEXT_BYTES_MAX: usize = 1_000;
const FILE_BYTES_MAX: usize = 32 << 10;

fn default_poll_s(forge: ForgeKind) -> u32 {
    if forge == ForgeKind::Git { GIT_POLL_S } else { FORGE_POLL_S }
}

/// Applies a change to a record, which is blank for a new connection. The caller renews the id and the keys.
pub(crate) fn apply(old: &ConnectionRecord, change: &ConnectionChange) -> Result<ConnectionRecord, ApiError> {
    let mut new = old.clone();
    let change = change.clone();
    let url = change.url.as_ref().map_or(old.settings.url.as_str(), |url| url.0.trim());
    if url.is_empty() {
        return Err(ApiError::invalid("url", "is required").hint("`slipway repo connect URL` connects the app"));
    }
    let remote = Remote::parse(url)?;
    let before = Remote::parse(&old.settings.url).ok();
    let is_same_server = before.as_ref().is_some_and(|before| before.origin() == remote.origin());
    let settings = &mut new.settings;
    settings.url.clone_from(&remote.url);
    settings.forge = change.forge.unwrap_or(if is_same_server { settings.forge } else { remote.forge() });
    let is_same_forge = is_same_server && settings.forge == old.settings.forge;
    settings.api_url = match change.api_url.as_deref().map(|url| url.trim().trim_end_matches('/')) {
        None if is_same_forge => old.settings.api_url.clone(),
        None | Some("") => remote.api_url(settings.forge),
        Some(url) => url.to_owned(),
    };
    let is_default = before.is_none() || settings.poll_s == default_poll_s(old.settings.forge);
    settings.poll_s =
        change.poll_s.unwrap_or(if is_default { default_poll_s(settings.forge) } else { settings.poll_s });
    settings.branch = change.branch.unwrap_or_else(|| old.settings.branch.clone());
    settings.paths = change.paths.unwrap_or_else(|| old.settings.paths.clone());
    settings.wait_for_checks = change.wait_for_checks.unwrap_or(settings.wait_for_checks);
    settings.bots = change.bots.or(if before.is_none() { Some(BotPolicy::Approve) } else { settings.bots });
    settings.no_statuses = change.no_statuses.unwrap_or(settings.no_statuses);
    settings.ca = change.ca.unwrap_or_else(|| old.settings.ca.clone());
    // Otherwise an admin could send a token, which the API never shows, to a server of their own.
    if (&settings.url, &settings.api_url, &settings.ca) != (&old.settings.url, &old.settings.api_url, &old.settings.ca)
    {
        (new.token, settings.github_app) = (None, false);
        // A name that went with a token is no token itself.
        new.user.take_if(|user| old.token.as_ref().is_none_or(|token| token == user));
    }
    // A long name is taken for the token, unless it is known to go with another.
    let is_name = remote.user == remote.password
        && new.token.is_some()
        && old.user.as_ref().map(|user| &user.0) == remote.user.as_ref();
    if change.url.is_some()
        && (remote.user.is_some() || remote.password.is_some() || new.settings.url != old.settings.url)
    {
        new.user = remote.user.map(Confidential);
    }
    if let Some(token) = change.token.map(|token| token.0).or(remote.password.filter(|_| !is_name)) {
        new.token = Some(token.trim().to_owned()).filter(|token| !token.is_empty()).map(Confidential);
    }
    if change.github_app == Some(true) {
        (new.token, new.user) = (None, None);
    }
    new.settings.github_app = change.github_app.unwrap_or(new.settings.github_app && new.token.is_none());
    new.known_hosts =
        change.known_hosts.unwrap_or_else(|| if is_same_server { old.known_hosts.clone() } else { String::new() });
    if new.settings.url != old.settings.url {
        new.approved.clear();
    }
    check(&new).and(Ok(new))
}

/// Shortens the default interval of polls, for a cluster whose address no forge on another machine can reach.
pub fn poll_without_webhooks(record: &mut ConnectionRecord) {
    if record.settings.poll_s == FORGE_POLL_S {
        record.settings.poll_s = GIT_POLL_S;
    }
}

/// Takes the user name out of the URL of a record that an earlier release has stored.
pub fn separate_login(record: &mut ConnectionRecord) {
    if let Ok(Remote { url, user: Some(user), .. }) = Remote::parse(&record.settings.url) {
        record.settings.url = url;
        record.user = Some(Confidential(user));
    }
}

/// Checks a connection's settings.
///
/// # Errors
/// Names the field.
pub fn check(record: &ConnectionRecord) -> Result<(), ApiError> {
    let settings = &record.settings;
    let remote = Remote::parse(&settings.url)?;
    let need =
        |is_valid: bool, field: &str, rule: &str| if is_valid { Ok(()) } else { Err(ApiError::invalid(field, rule)) };
    let is_plain = |text: &str| text.len() <= TEXT_BYTES_MAX && text.bytes().all(|byte| byte.is_ascii_graphic());
    need(settings.branch.is_empty() || is_branch(&settings.branch), "branch", "is not a valid name of a branch")?;
    need(POLL_S.contains(&settings.poll_s), "poll_s", "must be between 5 seconds and one day")?;
    need(
        record.token.as_ref().is_none_or(|token| is_plain(&token.0)),
        "token",
        "must be one word of at most 1,000 ASCII characters",
    )?;
    need(
        record.user.as_ref().is_none_or(|user| !user.0.contains(char::is_control)),
        "url",
        "has an invalid user name",
    )?;
    need(settings.ca.len() <= FILE_BYTES_MAX, "ca", "is larger than 32 KiB")?;
    need(
        settings.ca.is_empty() || settings.ca.contains("BEGIN CERTIFICATE-----"),
        "ca",
        "has no certificate in PEM format",
    )?;
    need(!settings.ca.contains("PRIVATE KEY"), "ca", "must not contain a private key")?;
    need(record.known_hosts.len() <= FILE_BYTES_MAX, "known_hosts", "is larger than 32 KiB")?;
    let is_entry = |line: &str| {
        line.is_empty() || line.starts_with('#') || line.split_whitespace().any(|word| word.starts_with("AAAA"))
    };
    need(
        record.known_hosts.lines().map(str::trim).all(is_entry),
        "known_hosts",
        "must have lines as `ssh-keyscan HOST` prints them",
    )?;
    need(settings.paths.len() <= PATHS_MAX, "paths", "has more than 100 patterns")?;
    for pattern in &settings.paths {
        let path = pattern.strip_prefix('!').unwrap_or(pattern).trim_start_matches("./").trim_start_matches('/');
        need(!path.contains(['{', '}']), "paths", "has braces, which git's patterns lack: write *.html,*.css")?;
        let is_valid = !path.is_empty()
            && pattern.len() <= TEXT_BYTES_MAX
            && !path.contains(char::is_control)
            && !path.split('/').any(|part| part == "..");
        need(
            is_valid,
            "paths",
            &format!("has {:?}, which is not a pattern for paths in the repository", os::text::printable(pattern, 80)),
        )?;
    }
    if settings.forge == ForgeKind::Git {
        let forge = |error: ApiError| error.hint("name the kind of server: --forge github, gitlab or gitea");
        need(settings.api_url.is_empty(), "api_url", "needs a forge").map_err(forge)?;
        return need(!settings.wait_for_checks, "wait_for_checks", "needs a forge").map_err(forge);
    }
    let api = Remote::parse(&format!("{}/path", settings.api_url)).ok();
    let is_api = settings.api_url.starts_with("http")
        && is_plain(&settings.api_url)
        && api.is_some_and(|api| api.user.is_none() && api.password.is_none());
    need(is_api, "api_url", "must be an https or http URL without a login")?;
    need(remote.project(settings.forge, &settings.api_url).is_some(), "url", "must end with OWNER/REPOSITORY")?;
    need(!settings.wait_for_checks || record.has_token(), "wait_for_checks", "needs a token")
        .map_err(|error| error.hint("give the token too; a change of the URL or the CA removes the stored one"))
}

/// The approvals with a new one, and without those of closed pull requests.
///
/// # Errors
/// If it is not for the latest commit of an open pull request from a fork or an untrusted bot.
pub fn approve(
    approved: &BTreeMap<u64, String>,
    state: &ConnectionState,
    approval: &Approval,
) -> Result<BTreeMap<u64, String>, ApiError> {
    let Approval { pull_request: number, commit } = approval;
    let open = |number: &u64| state.pull_requests.get(number).filter(|head| head.status != HeadStatus::Closed);
    let head = open(number).ok_or_else(|| {
        ApiError::not_found("open pull request", &format!("#{number}"))
            .hint("`slipway repo sync` polls the repository, and lists them")
    })?;
    if !head.is_untrusted() {
        return Err(Fault::Conflict
            .error(format!("#{number} is not from a fork or an untrusted bot, and needs no approval"))
            .hint("`slipway repo` shows its status"));
    }
    // An author can give a second commit the same abbreviated ID.
    if !commit.eq_ignore_ascii_case(&head.commit) {
        let error = Fault::Conflict.error(format!("the latest commit of #{number} is {}", head.commit));
        return Err(error.hint("review that commit, and approve it by its whole ID"));
    }
    let others = approved.clone().into_iter().filter(|(number, _)| open(number).is_some());
    Ok(others.chain([(*number, head.commit.clone())]).into_map())
}

#[cfg(test)]
pub(super) mod tests;
