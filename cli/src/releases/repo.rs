//! `repo`: the connection of an app to a git repository, from which it is deployed.

use std::io::IsTerminal as _;
use std::path::PathBuf;

use anyhow::{Result, bail};
use api::controller::{
    self as endpoints, Approval, BotPolicy, Connection, ConnectionChange, ForgeKind, Head, HeadStatus,
};
use api::keyring::Confidential;
use clap::{Args, Subcommand};
use rpc::Client;
use types::app::App;
use types::{Fault, units};

use crate::apps::compose::members;
use crate::data::resource::explain_old_controller;
use crate::jobs::limit;
use crate::releases::hold::{note_hold, word};
use crate::support::context::Context;
use crate::support::input;
use crate::support::term::{self, Format};

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Repo {
    #[command(subcommand)]
    verb: Option<Verb>,
    /// Also show the webhook's secret
    #[arg(long)]
    secret: bool,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Connect the app to a repository, and deploy its latest commit
    Connect {
        /// The URL that `git clone` takes
        url: String,
        #[command(flatten)]
        settings: Box<Settings>,
    },
    /// Change the connection's settings
    Set(Box<Settings>),
    /// Poll the repository now
    Sync {
        /// Also build the commits that failed, were skipped or lost their preview
        #[arg(long)]
        retry: bool,
    },
    /// Stop deploying the branch's commits; pull requests keep their previews
    Pause,
    /// Deploy the branch's latest commit and those that follow, after a pause or a rollback
    Resume,
    /// Let one commit of a pull request from a fork or a bot have a preview, without variables or forked data
    Approve {
        /// Number of the pull request
        number: u64,
        /// The whole ID of the commit that you reviewed; default: its latest, after asking
        commit: Option<String>,
    },
    /// Stop deploying from the repository, and end the previews of its pull requests
    Disconnect,
    /// Show the cluster's GitHub App and its repositories; the dashboard creates it
    Github {
        /// Forget the App; the connections that use it fail until they get a token
        #[arg(long)]
        remove: bool,
    },
}

#[derive(Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
struct Settings {
    /// Branch that deploys the app; '' for the repository's default branch
    #[arg(long, value_name = "NAME")]
    branch: Option<String>,
    /// Kind of server: github, gitlab, gitea, forgejo or git; default: by the host name
    #[arg(long, value_name = "KIND", value_parser = forge)]
    forge: Option<ForgeKind>,
    /// Read an access token from standard input; statuses, checks and pull requests need one
    #[arg(long, conflicts_with = "no_token")]
    token: bool,
    /// Use the cluster's GitHub App, which is the default where it is installed; =off stops it
    #[arg(long, value_name = "on|off", num_args = 0..=1, require_equals = true, default_missing_value = "on", value_parser = units::switch)]
    github_app: Option<bool>,
    /// Remove the stored token
    #[arg(long)]
    no_token: bool,
    /// Deploy only commits that change a matching file: web/**,!**/*.md; '' for all commits
    #[arg(long, value_name = "PATTERNS", value_delimiter = ',')]
    paths: Option<Vec<String>>,
    /// Deploy a commit only after its checks have passed; =off undoes it
    #[arg(long, value_name = "on|off", num_args = 0..=1, require_equals = true, default_missing_value = "on", value_parser = units::switch)]
    wait_for_checks: Option<bool>,
    /// Pull requests of bots: approve, as for forks, which is the default; trust; or ignore
    #[arg(long, value_name = "POLICY", value_parser = bots)]
    bots: Option<BotPolicy>,
    /// Post a status on each commit, which is the default; =off stops it
    #[arg(long, value_name = "on|off", num_args = 0..=1, require_equals = true, default_missing_value = "on", value_parser = units::switch)]
    statuses: Option<bool>,
    /// Time between polls; default: 1m, or 10m for a forge that can send webhooks
    #[arg(long, value_name = "TIME", value_parser = units::seconds)]
    poll: Option<u32>,
    /// Base URL of the forge's API; default: by the repository's URL
    #[arg(long, value_name = "URL")]
    api_url: Option<String>,
    /// Also trust the CA certificates in this file
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// The server's SSH host keys, as ssh-keyscan prints them; default: trust the first contact
    #[arg(long, value_name = "FILE")]
    known_hosts: Option<PathBuf>,
    /// Replace the deploy key and the webhook's secret
    #[arg(long)]
    rotate: bool,
    /// Add the webhook through the forge's API; the token must be allowed to
    #[arg(long)]
    webhook: bool,
}

fn forge(name: &str) -> Result<ForgeKind, String> {
    serde_json::from_value(name.to_ascii_lowercase().into())
        .map_err(|_| "use github, gitlab, gitea, forgejo or git".to_owned())
}

fn bots(name: &str) -> Result<BotPolicy, String> {
    serde_json::from_value(name.into()).map_err(|_| "use approve, trust or ignore".to_owned())
}

pub(crate) fn repo(context: &Context, args: Repo) -> Result<()> {
    let controller = context.controller()?;
    if let Some(Verb::Github { remove }) = args.verb {
        return github(context, &controller, remove);
    }
    let app = context.app(&controller)?;
    let id = [app.id.as_str()];
    let get =
        || controller.call(&endpoints::CONNECTION, &id, &()).map_err(|error| explain_old_controller(error, "repo"));
    let (mut shows_secret, mut adds_webhook) = (args.secret, false);
    let polls = matches!(args.verb, Some(Verb::Sync { .. }));
    let connects = matches!(args.verb, Some(Verb::Connect { .. }));
    let mut connection = match args.verb {
        None | Some(Verb::Github { .. }) => get()?,
        Some(Verb::Connect { url, settings }) => {
            (shows_secret, adds_webhook) = (!settings.webhook, settings.webhook);
            set(&controller, &app, &change(Some(url), *settings)?, adds_webhook)?
        }
        Some(Verb::Set(settings)) => {
            (shows_secret, adds_webhook) = (settings.rotate && !settings.webhook, settings.webhook);
            set(&controller, &app, &change(None, *settings)?, adds_webhook)?
        }
        Some(Verb::Sync { retry }) => {
            controller.call_query(&endpoints::CONNECTION_SYNC, &id, &[("retry", "1")][..usize::from(retry)], &())?
        }
        Some(Verb::Pause) => controller
            .call(&endpoints::CONNECTION_PAUSE, &id, &())
            .map_err(|error| explain_old_controller(error, "repo pause"))?,
        Some(Verb::Resume) => {
            let resumed = controller.call(&endpoints::CONNECTION_RESUME, &id, &());
            poll(&controller, &app, resumed.map_err(|error| explain_old_controller(error, "repo resume"))?)
        }
        Some(Verb::Approve { number, commit }) => {
            let commit = commit.map_or_else(|| ask_for_commit(&get()?, number), Ok)?;
            let approved =
                controller.call(&endpoints::CONNECTION_APPROVE, &id, &Approval { pull_request: number, commit })?;
            poll(&controller, &app, approved)
        }
        Some(Verb::Disconnect) => {
            let deleted = controller.call(&endpoints::CONNECTION_DELETE, &id, &())?;
            term::note(&format!(
                "{} is disconnected; remove its webhook and its deploy key from the repository",
                app.name
            ));
            return if context.format == Format::Json { term::json(&deleted) } else { Ok(()) };
        }
    };
    let has_own_webhook = !connection.settings.github_app;
    if shows_secret && has_own_webhook && connection.webhook_secret.is_none() {
        bail!(Fault::RoleTooSmall.error("the webhook's secret is shown only to admins of the app"));
    }
    connection.webhook_secret.take_if(|_| !shows_secret);
    match context.format {
        Format::Json => term::json(&connection)?,
        Format::Table => {
            show(&app, &connection);
            members::note_held(&controller, &app);
        }
    }
    match connection.state.error {
        Some(error) if polls => bail!(
            Fault::Unavailable.error(format!("the poll failed: {error}")).hint("correct the cause, and poll again")
        ),
        // A deploy key can be added to the repository only after this command.
        Some(error) if connects && connection.deploy_key.is_none() => bail!(
            Fault::Unavailable
                .error(format!("the connection is stored, but the first poll failed: {error}"))
                .hint("correct the cause and connect again, or run `slipway repo disconnect`")
        ),
        Some(error) => term::note(&format!("warning: the last poll failed: {error}")),
        None => {}
    }
    if adds_webhook && has_own_webhook {
        let added = controller.call(&endpoints::CONNECTION_WEBHOOK, &id, &());
        added.map_err(|error| explain_old_controller(error, "repo --webhook").context("the connection is stored"))?;
        term::note("the webhook is added to the repository");
        if let Some(host) = connection.webhook_url.split('/').nth(2).filter(|host| types::route::is_localhost(host)) {
            let poll = limit::time(u64::from(connection.settings.poll_s) * 1_000);
            term::note(&format!(
                "warning: a forge on another machine cannot reach {host}, so commits are found by the poll, every {poll}; \
                 `slipway domain set` gives the cluster a public name"
            ));
        }
    }
    Ok(())
}

fn github(context: &Context, controller: &Client, remove: bool) -> Result<()> {
    let status = controller
        .call(&endpoints::GITHUB_APP, &[], &())
        .map_err(|error| explain_old_controller(error, "repo github"))?;
    if remove {
        let after = controller.call(&endpoints::GITHUB_APP_DELETE, &[], &())?;
        term::note("removed the GitHub App from this cluster; delete it at GitHub too, which ends its key");
        return if context.format == Format::Json { term::json(&after) } else { Ok(()) };
    }
    let listed = status.app.as_ref().map(|_| controller.call(&endpoints::GITHUB_REPOSITORIES, &[], &())).transpose()?;
    if context.format == Format::Json {
        return term::json(&serde_json::json!({ "app": status.app, "repositories": listed }));
    }
    let Some((app, listed)) = status.app.zip(listed) else {
        term::note("this cluster has no GitHub App; a cluster-admin creates one in the dashboard, at /github");
        return Ok(());
    };
    term::note(&format!("the GitHub App is {}; add repositories at {}", app.name, app.install_url));
    listed.urls.iter().for_each(|url| term::out(url));
    if listed.has_more {
        term::note("it has more repositories than these, and all of them can be connected");
    }
    Ok(())
}

fn change(url: Option<String>, settings: Settings) -> Result<ConnectionChange> {
    let file = |path: Option<PathBuf>| path.map(|path| input::text(&path)).transpose();
    let token = settings.token.then(|| input::asked("the token")).transpose()?;
    if token.as_ref().is_some_and(|token| token.trim().is_empty()) {
        bail!(Fault::Validation.error("the token is empty").hint("--token reads it from standard input"));
    }
    Ok(ConnectionChange {
        url: url.map(Confidential),
        branch: settings.branch,
        forge: settings.forge,
        api_url: settings.api_url,
        token: token.or(settings.no_token.then(String::new)).map(Confidential),
        paths: settings.paths.map(|paths| paths.into_iter().filter(|path| !path.is_empty()).collect()),
        wait_for_checks: settings.wait_for_checks,
        poll_s: settings.poll,
        ca: file(settings.ca)?,
        known_hosts: file(settings.known_hosts)?,
        rotate: settings.rotate,
        bots: settings.bots,
        github_app: settings.github_app,
        no_statuses: settings.statuses.map(|is_on| !is_on),
    })
}

fn set(controller: &Client, app: &App, change: &ConnectionChange, adds_webhook: bool) -> Result<Connection> {
    let id = [app.id.as_str()];
    let had_token = controller.call(&endpoints::CONNECTION, &id, &()).is_ok_and(|old| old.has_token);
    let new = controller
        .call_query(&endpoints::CONNECTION_SET, &id, &[("webhook", "1")][..usize::from(adds_webhook)], change)
        .map_err(|error| explain_old_controller(error, "repo"))?;
    let settings = &new.settings;
    if had_token && !new.has_token && change.token.is_none() {
        term::note(
            "warning: the token was removed, because a URL or the CA changed; `slipway repo set --token` stores one",
        );
    }
    if new.has_token && [&settings.url, &settings.api_url].iter().any(|url| url.starts_with("http://")) {
        term::note("warning: the token is sent without encryption, because a URL starts with http://");
    }
    if new.has_token && settings.forge == ForgeKind::Git {
        term::note(
            "statuses and pull requests need the kind of server: `slipway repo set --forge gitea --token`, or github or gitlab",
        );
    }
    Ok(poll(controller, app, new))
}

/// The connection after a poll. The change stands even if the poll cannot be awaited.
fn poll(controller: &Client, app: &App, changed: Connection) -> Connection {
    controller.call(&endpoints::CONNECTION_SYNC, &[app.id.as_str()], &()).unwrap_or_else(|error| {
        term::note(&format!("warning: {}", types::ApiError::from(error).message));
        changed
    })
}

fn ask_for_commit(connection: &Connection, number: u64) -> Result<String> {
    // The controller explains why this one needs no approval.
    let Some(head) = connection.state.pull_requests.get(&number).filter(|head| head.is_untrusted()) else {
        return Ok(String::new());
    };
    if !std::io::stdin().is_terminal() {
        let error = Fault::Validation.error("without a terminal, an approval must name the commit");
        bail!(error.hint(format!("review {0}, and then run `slipway repo approve {number} {0}`", head.commit)));
    }
    input::confirm(&format!("letting commit {} of #{number} run on this cluster", head.commit), &number.to_string())?;
    Ok(head.commit.clone())
}

fn show(app: &App, connection: &Connection) {
    let Connection { settings, state, .. } = connection;
    let token = match (settings.github_app, connection.has_token) {
        (true, _) => "through the GitHub App",
        (false, true) => "with a token",
        (false, false) => "without a token",
    };
    let has_api = connection.has_token && settings.forge != ForgeKind::Git;
    let poll = limit::time(u64::from(settings.poll_s) * 1_000);
    let lines = [
        ("Repository", format!("{}  ({}, {token})", settings.url, word(settings.forge))),
        ("API", settings.api_url.clone()),
        ("Branch", if settings.branch.is_empty() { "the default branch".to_owned() } else { settings.branch.clone() }),
        ("Paths", settings.paths.join(", ")),
        ("Checks", if settings.wait_for_checks { "must pass".to_owned() } else { String::new() }),
        ("Statuses", if settings.no_statuses { "off".to_owned() } else { String::new() }),
        ("Bots", if has_api { word(settings.bots.unwrap_or(BotPolicy::Trust)) } else { String::new() }),
        ("Poll", format!("every {poll}, and after each webhook")),
        ("Connector", connection.connected_by.clone().unwrap_or_default()),
        ("Webhook", connection.webhook_url.clone()),
        ("Secret", connection.webhook_secret.clone().map(|secret| secret.0).unwrap_or_default()),
        ("Deploy key", connection.deploy_key.clone().unwrap_or_default()),
    ];
    lines
        .iter()
        .filter(|(_, value)| !value.is_empty())
        .for_each(|(name, value)| term::out(&format!("{name:<11} {value}")));
    let row = |number: String, head: &Head| {
        let detail =
            Some(head.message.clone()).filter(|text| !text.is_empty()).or(head.url.clone()).unwrap_or_default();
        let is_held = number.is_empty() && connection.hold.as_ref().is_some_and(|hold| hold.replaced.is_some());
        let (status, detail) = match head.status {
            HeadStatus::Deployed | HeadStatus::Skipped if is_held => ("held".to_owned(), "other code runs".to_owned()),
            status => (word(status), detail),
        };
        vec![number + &head.branch, format!("{:.7}", head.commit), status, detail]
    };
    let open = state.pull_requests.iter().rev().filter(|(_, head)| head.status != HeadStatus::Closed);
    let rows = state.branch.iter().map(|head| row(String::new(), head));
    let rows = Vec::from_iter(rows.chain(open.map(|(number, head)| row(format!("#{number} "), head))));
    if !rows.is_empty() {
        term::out("");
    }
    term::table(&["BRANCH", "COMMIT", "STATUS", ""], &rows);
    note_hold(app, connection);
    if has_api && app.previews.is_none() {
        term::note(
            "`slipway previews on`, or `x-slipway.previews` in a project's file, gives each pull request a preview",
        );
    } else if has_api && settings.bots.is_none() {
        term::note(
            "warning: the previews of bots' pull requests get variables and data without a review; \
             choose with `slipway repo set --bots approve`, or trust or ignore",
        );
    }
    state
        .report_error
        .iter()
        .for_each(|error| term::note(&format!("warning: the last status or comment was not posted: {error}")));
}
