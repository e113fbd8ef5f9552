//! The differences between the APIs of GitHub, GitLab and Gitea: paths, bodies, and the meaning of their fields.

use api::controller::{BotPolicy, ForgeKind, HeadStatus};
use rpc::endpoint::percent_encode;
use serde_json::{Value, json};
use types::compose::ComposeAction;
use types::project::MergePlan;
use types::verdict::Outcome;

use super::messages::{BRANCH, Report, Target, is_branch, is_commit};

/// The start of the names of our own statuses, which are not checks.
pub(crate) const CONTEXT: &str = "slipway/";

/// The starts of the branches that dependency bots create. A self-hosted bot often uses a person's token.
const BOT_BRANCHES: [&str; 5] = ["dependabot/", "renovate/", "depfu/", "snyk-fix-", "snyk-upgrade-"];

/// Words in the names of bots' accounts, as in `renovate[bot]` and GitLab's `project_7_bot_1a2b`.
const BOT_WORDS: [&str; 3] = ["bot", "dependabot", "renovate"];

/// The longest description of a status that GitHub accepts.
const DESCRIPTION_CHARS_MAX: usize = 140;

/// The part of a rate limit that is kept for branches, as one in this many requests.
const RESERVE_SHARE: u64 = 5;

/// The pause after a rate limit that names none.
const DEFAULT_PAUSE_S: u64 = 60;

/// A pull request, as the API describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PullRequest {
    pub(crate) number: Target,
    pub(crate) is_open: bool,
    pub(crate) is_fork: bool,
    pub(crate) is_bot: bool,
    pub(crate) branch: String,
    pub(crate) base: Option<String>,
    pub(crate) commit: Option<String>,
    /// The time of its last update, in Unix seconds.
    pub(crate) updated_s: Option<u64>,
}

impl PullRequest {
    /// The pull request as a connection with this policy sees it. A trusted bot is a person, and an ignored one has none open.
    pub(crate) fn under(self, bots: Option<BotPolicy>) -> PullRequest {
        match bots {
            None | Some(BotPolicy::Trust) => PullRequest { is_bot: false, ..self },
            Some(BotPolicy::Approve) => self,
            Some(BotPolicy::Ignore) => PullRequest { is_open: self.is_open && !self.is_bot, ..self },
        }
    }
}

/// A request with a body. Its path is below the repository's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Change {
    pub(crate) method: &'static str,
    pub(crate) path: String,
    pub(crate) body: Value,
}

/// One forge's API.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Dialect(pub(crate) ForgeKind);

impl Dialect {
    fn is_gitlab(self) -> bool {
        self.0 == ForgeKind::Gitlab
    }

    pub(crate) fn repository(self, project: &str) -> String {
        if self.is_gitlab() { format!("/projects/{}", percent_encode(project)) } else { format!("/repos/{project}") }
    }

    /// The open pull requests, most recently updated first.
    pub(crate) fn pull_requests(self) -> &'static str {
        match self.0 {
            ForgeKind::Gitlab => "/merge_requests?state=opened&order_by=updated_at&sort=desc&per_page=100",
            ForgeKind::Gitea => "/pulls?state=open&sort=recentupdate&limit=50",
            ForgeKind::Github | ForgeKind::Git => "/pulls?state=open&sort=updated&direction=desc&per_page=100",
        }
    }

    pub(crate) fn pull_request(self, number: Target) -> String {
        format!("/{}/{number}", if self.is_gitlab() { "merge_requests" } else { "pulls" })
    }

    /// The ref that has the commit of a pull request. The forge updates the ref for a fork some time after a push.
    pub(crate) fn reference(self, pull: &PullRequest) -> String {
        match pull.is_fork {
            true => format!("refs/{}/{}/head", if self.is_gitlab() { "merge-requests" } else { "pull" }, pull.number),
            false => format!("refs/heads/{}", pull.branch),
        }
    }

    /// Reads a pull request. It counts as one from a fork unless it is clearly not.
    pub(crate) fn parse_pull_request(self, value: &Value) -> Option<PullRequest> {
        let [number, branch, base, commit, from, to] = match self.is_gitlab() {
            true => ["/iid", "/source_branch", "/target_branch", "/sha", "/source_project_id", "/target_project_id"],
            false => ["/number", "/head/ref", "/base/ref", "/head/sha", "/head/repo/id", "/base/repo/id"],
        }
        .map(|path| value.pointer(path).unwrap_or(&Value::Null));
        let number = number.as_u64().filter(|number| *number != BRANCH)?;
        // With Gitea's AGit flow, a reader of the repository opens a pull request without a fork. It has no branch.
        let branch = branch.as_str().filter(|name| is_branch(name) && !name.starts_with("refs/"));
        Some(PullRequest {
            number,
            is_open: !matches!(value["state"].as_str()?, "closed" | "merged"),
            is_fork: branch.is_none() || from.as_u64().is_none_or(|from| to.as_u64() != Some(from)),
            is_bot: is_bot(&value[if self.is_gitlab() { "author" } else { "user" }], branch.unwrap_or_default()),
            branch: branch.map_or_else(|| format!("pull/{number}"), str::to_owned),
            base: base.as_str().filter(|name| is_branch(name)).map(str::to_owned),
            commit: commit.as_str().filter(|id| is_commit(id)).map(str::to_owned),
            updated_s: value["updated_at"].as_str().and_then(parse_time),
        })
    }

    /// The webhook for pushes, pull requests and checks.
    pub(crate) fn webhook(self, url: &str, secret: &str) -> Change {
        let config = json!({ "url": url, "content_type": "json", "secret": secret });
        let body = match self.0 {
            ForgeKind::Gitlab => {
                json!({ "url": url, "token": secret, "push_events": true, "merge_requests_events": true, "pipeline_events": true })
            }
            ForgeKind::Gitea => {
                json!({ "type": "gitea", "active": true, "events": ["push", "pull_request", "status"], "config": config })
            }
            ForgeKind::Github | ForgeKind::Git => {
                json!({ "name": "web", "active": true, "events": ["push", "pull_request", "status", "workflow_run"], "config": config })
            }
        };
        Change { method: "POST", path: "/hooks".to_owned(), body }
    }

    /// The status of a commit, unless the report is only for the comment.
    pub(crate) fn status(self, app: &str, report: &Report) -> Option<Change> {
        let (state, gitlab, description) = match report.status {
            HeadStatus::Unapproved => ("pending", "pending", "A maintainer must approve this commit for a preview"),
            HeadStatus::Building => ("pending", "running", "Building and deploying"),
            HeadStatus::Deployed => match report.verdict {
                None => ("success", "success", "Deployed"),
                Some(Outcome::NotJudged) => ("success", "success", "Deployed, and not judged"),
                Some(Outcome::Good) => ("success", "success", "Deployed, and it serves requests no worse"),
                Some(Outcome::Worse) => ("failure", "failed", "Deployed, but it serves requests worse"),
                Some(Outcome::RolledBack) => ("failure", "failed", "Rolled back after its deployment"),
            },
            HeadStatus::Skipped => ("success", "success", "Skipped: there is nothing new to deploy"),
            HeadStatus::Failed => ("failure", "failed", "The build or the deployment failed"),
            HeadStatus::Closed if report.target == BRANCH => {
                ("error", "canceled", "Cancelled: automatic deployments were paused")
            }
            HeadStatus::Closed if !report.has_comment => {
                ("error", "canceled", "Cancelled: the pull request was closed")
            }
            HeadStatus::Queued | HeadStatus::Waiting | HeadStatus::Ended | HeadStatus::Closed => return None,
        };
        let mut description = description.to_owned();
        if let Some(runs) = &report.runs
            && report.target == BRANCH
            && matches!(report.status, HeadStatus::Deployed | HeadStatus::Failed)
        {
            description = format!("{description}: {runs}").chars().take(DESCRIPTION_CHARS_MAX).collect();
        }
        let name = status_name(app, report.target);
        let mut body = match self.is_gitlab() {
            true => json!({ "state": gitlab, "name": name, "description": description }),
            false => json!({ "state": state, "context": name, "description": description }),
        };
        if let Some(url) = report.url.as_ref().filter(|_| report.status == HeadStatus::Deployed) {
            body["target_url"] = url.as_str().into();
        }
        Some(Change { method: "POST", path: format!("/statuses/{}", report.commit), body })
    }

    /// The request that edits this comment of a pull request, or adds one. It quotes nothing that the author wrote.
    pub(crate) fn comment(self, app: &str, report: &Report, id: Option<u64>) -> Change {
        let commit = format!("{:.7}", report.commit);
        let news = match report.status {
            HeadStatus::Deployed if report.verdict == Some(Outcome::RolledBack) => {
                format!("was rolled back from {commit}. `slipway deployments` of the preview shows why")
            }
            HeadStatus::Deployed => format!("runs {commit}"),
            HeadStatus::Failed => format!("could not be deployed with {commit}. `slipway repo --app {app}` shows why"),
            HeadStatus::Skipped => format!("is unchanged, because no path filter matches {commit}"),
            HeadStatus::Unapproved => format!("waits for a maintainer to approve {commit}"),
            HeadStatus::Queued | HeadStatus::Waiting | HeadStatus::Building => format!("is being updated to {commit}"),
            HeadStatus::Ended => "has ended. The next commit gets a new one".to_owned(),
            HeadStatus::Closed => "has ended".to_owned(),
        };
        let item = |(service, url): (&String, &String)| format!("- {}: <{url}>", quoted(service));
        let list = Some(Vec::from_iter(report.urls.iter().map(item)).join("\n")).filter(|list| !list.is_empty());
        let url = list
            .or(report.url.as_ref().map(|url| format!("<{url}>")))
            .map(|text| format!("\n\n{text}"))
            .unwrap_or_default();
        let (method, path) = match (self.is_gitlab(), id) {
            (true, None) => ("POST", format!("/merge_requests/{}/notes", report.target)),
            (true, Some(id)) => ("PUT", format!("/merge_requests/{}/notes/{id}", report.target)),
            (false, None) => ("POST", format!("/issues/{}/comments", report.target)),
            (false, Some(id)) => ("PATCH", format!("/issues/comments/{id}")),
        };
        let merge = match &report.merge {
            Some(plan) if report.status == HeadStatus::Deployed => describe_merge(app, plan),
            _ => String::new(),
        };
        Change { method, path, body: json!({ "body": format!("The preview of **{app}** {news}.{url}{merge}") }) }
    }
}

/// The name of a service comes from the pull request.
fn quoted(service: &str) -> String {
    format!("`{}`", service.replace(['`', '\n'], ""))
}

fn describe_merge(app: &str, plan: &MergePlan) -> String {
    let mut lines = Vec::new();
    for (service, action) in &plan.changes {
        let verb = match action {
            ComposeAction::Create => "create",
            ComposeAction::Deploy => "deploy",
            ComposeAction::Update => "change the settings of",
            ComposeAction::Stop => "stop",
            ComposeAction::Remove => "remove",
            ComposeAction::Unchanged | ComposeAction::Orphan => continue,
        };
        let data = if plan.abandoning.contains(service) { ", **which would leave its data**" } else { "" };
        let visitors = if plan.exposed.contains(service) { ", **which becomes less private**" } else { "" };
        lines.push(format!("\n- {verb} {}{data}{visitors}", quoted(service)));
    }
    let effect = match (plan.is_refused, lines.is_empty()) {
        (true, _) => "be **refused**. `slipway project up --remove-orphans --dry-run` says why.",
        (false, true) => "change no service.",
        (false, false) => "do this:",
    };
    format!("\n\nIn **{app}** itself, this commit would {effect}\n{}", lines.concat())
}

/// The name of our status on a target's commits.
pub(crate) fn status_name(app: &str, target: Target) -> String {
    format!("{CONTEXT}{app}{}", if target == BRANCH { "" } else { "/preview" })
}

/// Only GitHub marks all its bots, so names count too.
fn is_bot(author: &Value, branch: &str) -> bool {
    let name = ["login", "username"].iter().find_map(|field| author[field].as_str()).unwrap_or_default();
    let name = name.to_ascii_lowercase();
    author["type"] == "Bot"
        || author["bot"] == true
        || name.split(|c: char| !c.is_ascii_alphanumeric()).any(|word| BOT_WORDS.contains(&word))
        || name.starts_with("service_account_")
        || ["gitea-actions", "forgejo-actions"].contains(&name.as_str())
        || BOT_BRANCHES.iter().any(|start| branch.starts_with(start))
}

/// Gitea's times have the offset of its server.
fn parse_time(text: &str) -> Option<u64> {
    text.parse::<jiff::Timestamp>().ok()?.as_second().try_into().ok()
}

/// The seconds to wait, if a response is a rate limit. GitHub also uses the status 403 for one.
pub(crate) fn rate_limit<'a>(
    status: u16,
    header: impl Fn(&str) -> Option<&'a str>,
    message: &str,
    now_s: u64,
) -> Option<u64> {
    let number = |name: &str| header(name)?.trim().parse::<u64>().ok();
    let reset = |prefix: &str| {
        let time = number(&format!("{prefix}-reset")).filter(|_| number(&format!("{prefix}-remaining")) == Some(0))?;
        Some(time.saturating_sub(now_s))
    };
    let stated = number("retry-after").or_else(|| reset("x-ratelimit")).or_else(|| reset("ratelimit"));
    let is_limit =
        status == 429 || (status == 403 && (stated.is_some() || message.to_ascii_lowercase().contains("rate limit")));
    is_limit.then(|| stated.unwrap_or(DEFAULT_PAUSE_S).max(1))
}

/// The seconds until GitHub renews its rate limit, if a response says that only the reserve is left. All repositories of a token or an
/// installation share that limit.
pub(crate) fn reserve<'a>(header: impl Fn(&str) -> Option<&'a str>, now_s: u64) -> Option<u64> {
    let number = |name: &str| header(&format!("x-ratelimit-{name}"))?.trim().parse::<u64>().ok();
    if number("remaining")? >= number("limit")? / RESERVE_SHARE {
        return None;
    }
    Some(number("reset")?.saturating_sub(now_s))
}

#[cfg(test)]
mod tests;
