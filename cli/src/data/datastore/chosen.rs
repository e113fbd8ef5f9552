//! The datastore that a command means, and the commands that every engine has.

use std::process::ExitCode;

use anyhow::{Result, bail};
use api::controller::{self as endpoints, DatastoreChange, NewDatastore, NewJob, Rows, Tool};
use clap::{Args, Subcommand};
use os::clock::WallTime;
use rpc::Client;
use stdx::IntoTree as _;
use types::app::App;
use types::datastore::Kind;
use types::provider::{Provider, Resource};
use types::{ApiError, Fault};

use crate::apps::compose::members;
use crate::data::resource::{self, path};
use crate::jobs::{log, run};
use crate::support::context::Context;
use crate::support::input::confirm;
use crate::support::term;

#[derive(Debug, Args)]
pub(super) struct Which {
    /// The datastore, if the app has several: the NAME of its `NAME_URL`, or a prefix of its id
    #[arg(long, global = true, value_name = "NAME")]
    pub(super) resource: Option<String>,
}

#[derive(Debug, Args)]
pub(super) struct Passed {
    /// Arguments for the program, after --
    #[arg(last = true)]
    pub(super) args: Vec<String>,
}

/// The commands of every datastore.
#[derive(Debug, Subcommand)]
pub(super) enum Verb {
    /// Show its members, backups, settings and warnings
    Info,
    /// Show its members' logs
    Logs(log::Log),
    /// Show its metrics
    Metrics,
    /// Change its plan, memory or settings; see docs/postgres.md, docs/redis.md and docs/mysql.md
    Set {
        /// Settings to change
        #[arg(required = true, value_name = "NAME=VALUE")]
        settings: Vec<String>,
    },
    /// Restart its members, one at a time
    Restart,
    /// Make another member the primary. No data is lost, and clients of PostgreSQL's pool only wait
    Switchover {
        /// Member name, as in `info`: m2; default: the synchronous replica
        member: Option<types::ProcessType>,
    },
    /// Abandon unreachable or broken members, and continue from the best remaining one or from the backups. Commits may be lost
    Failover {
        /// Skip the confirmation
        #[arg(short, long)]
        yes: bool,
    },
    /// The same as `switchover MEMBER`, or with --force as `failover`
    #[command(hide = true)]
    Promote {
        /// Member name, as in `info`: m2
        #[arg(required_unless_present = "force")]
        member: Option<types::ProcessType>,
        /// Abandon unreachable or broken members, and continue from the best remaining one or from the backups. Commits may be lost
        #[arg(long, conflicts_with = "member")]
        force: bool,
        /// Skip the confirmation
        #[arg(short, long)]
        yes: bool,
    },
    /// List or create backups, verify or export the latest, list their histories, or print their encryption key
    Backups {
        /// The action
        #[arg(value_parser = ["list", "create", "verify", "export", "histories", "key"], default_value = "list")]
        what: String,
    },
    /// Create a copy of its current data, or of an earlier time, and attach it to the app
    Fork {
        /// The time to restore, with an offset or a time zone; UTC without one
        #[arg(long, value_name = "TIME")]
        at: Option<String>,
        /// Name its variable `NAME_URL`; default: FORK, unless it is for another app
        #[arg(long = "as", value_name = "NAME")]
        alias: Option<String>,
        /// Attach it to this app instead
        #[arg(long, value_name = "APP")]
        to: Option<String>,
        /// Plan of the copy
        #[arg(long, default_value = "single")]
        plan: String,
    },
}

/// The datastore that is meant.
pub(super) struct Chosen<'a> {
    pub(super) context: &'a Context,
    pub(super) controller: Client,
    pub(super) app: App,
    pub(super) kind: Kind,
    pub(super) provider: Provider,
    pub(super) resource: Resource,
}

impl Verb {
    /// Run the command on this host alone, if the store has no quorum and the command works without one.
    pub(super) fn without_quorum(&self, context: &Context, kind: Kind, which: &Which) -> Option<Result<ExitCode>> {
        let Verb::Logs(args) = self else { return None };
        crate::data::local::logs(context, kind, which.resource.as_deref(), args).transpose()
    }
}

/// Parse a typed time, and say so if it is taken as UTC.
pub(super) fn moment(text: &str) -> Result<WallTime, ApiError> {
    let moment = calendar::moment::parse(text).map_err(|error| ApiError::invalid("the time", &error.to_string()))?;
    if !moment.has_zone {
        term::note(&format!("the time has no offset or time zone, so it is read as UTC: {}", moment.time));
    }
    Ok(moment.time)
}

impl<'a> Chosen<'a> {
    pub(super) fn find(context: &'a Context, kind: Kind, mut which: Which) -> Result<Chosen<'a>> {
        let controller = context.controller()?;
        let (mut app, name) = (context.app(&controller)?, kind.as_str());
        // Conditions name a datastore by its own app.
        if app.datastore() == Some(kind) {
            let all = controller.call(&endpoints::ALL_RESOURCES, &[], &())?;
            if let Some(user) =
                all.iter().find(|one| one.id.as_str() == app.id.as_str()).and_then(|one| one.apps.first())
            {
                which.resource = Some(app.id.to_string());
                app = controller.call(&endpoints::APP, &[user.as_str()], &())?;
            }
        }
        let providers = controller.call(&endpoints::PROVIDERS, &[], &())?;
        let provider = providers.into_iter().find(|one| one.built_in() == Some(kind)).ok_or_else(|| {
            ApiError::not_found("built-in provider", name).hint("upgrade the cluster to this version of Slipway")
        })?;
        let name = provider.name.as_str();
        let mut all = controller.call(&endpoints::RESOURCES, &[app.id.as_str()], &())?;
        all.retain(|one| one.provider == provider.id);
        if all.is_empty() {
            members::need_service(&controller, &app)?;
            let error =
                ApiError { message: format!("{} has no {name}", app.name), ..ApiError::not_found("resource", name) };
            bail!(error.hint(format!("`slipway resource add {name}` creates one")));
        }
        let alias = which.resource.as_deref().unwrap_or(kind.engine().variable_prefix);
        let find = |text| resource::one_of(all.clone(), std::slice::from_ref(&provider), text);
        let resource = find(alias).or_else(|_| find(which.resource.as_deref().unwrap_or(name)))?;
        Ok(Chosen { context, controller, app, kind, provider, resource })
    }

    pub(super) fn any(&self, verb: Verb) -> Result<()> {
        match verb {
            Verb::Info => self.describe(),
            Verb::Logs(args) => log::show(
                self.context,
                self.controller.clone(),
                &endpoints::DATASTORE_LOG,
                &path(&self.resource),
                &args,
            ),
            Verb::Metrics => self.print(Tool::Metrics),
            Verb::Set { settings } => {
                let pairs = settings.iter().map(|text| {
                    crate::support::context::pair(text).map(|(name, value)| (name.to_owned(), value.to_owned()))
                });
                let pairs: types::app::Map = pairs.collect::<Result<_, _>>()?;
                let is_on = |value: &String| ["on", "true", "yes", "1"].contains(&value.to_lowercase().as_str());
                if pairs.get("require_tls").is_some_and(is_on) {
                    term::note(
                        "warning: this applies to your apps too, from their next connection on; many drivers, such as those for Node.js, \
                         use TLS only if they are told to; require_tls=off undoes it",
                    );
                }
                self.change("Changing settings", &DatastoreChange::Set(pairs))
            }
            Verb::Restart => self.change("Restarting the members", &DatastoreChange::Restart),
            Verb::Switchover { member: None } => self.change("Switching over", &DatastoreChange::Switchover(None)),
            Verb::Switchover { member: Some(member) } | Verb::Promote { member: Some(member), .. } => {
                let seat = api::datastore::slot_of(&member)
                    .ok_or_else(|| ApiError::invalid("member", "must be one such as m2"))?;
                self.change("Switching over", &DatastoreChange::Switchover(Some(seat)))
            }
            Verb::Failover { yes } | Verb::Promote { yes, .. } => {
                if !yes {
                    confirm("abandoning members, with any commits that only they have", self.app.name.as_str())?;
                }
                self.change("Continuing with the remaining members", &DatastoreChange::Abandon)
            }
            Verb::Backups { what } if what == "export" => self.export(),
            Verb::Backups { what } => self.print(match what.as_str() {
                "histories" => Tool::Histories,
                "create" => Tool::Backup,
                "verify" => Tool::Verify,
                "key" => Tool::Key,
                _ => Tool::Backups,
            }),
            Verb::Fork { at, alias, to, plan } => {
                let app =
                    self.controller.call(&endpoints::APP, &[to.as_deref().unwrap_or(self.app.name.as_str())], &())?;
                let at = at.as_deref().map(moment).transpose()?;
                match at {
                    Some(time) => self.reaches(time).map(drop)?,
                    None if self.kind.engine().has_log => self.ensure_backup()?,
                    // The controller backs it up for the fork.
                    None => {}
                }
                if let Some(time) = at.filter(|_| !self.kind.engine().has_log) {
                    self.announce_backup(time);
                }
                let alias = alias.or_else(|| to.is_none().then(|| "FORK".to_owned()));
                let new = NewDatastore {
                    plan: Some(plan),
                    alias,
                    fork: Some(self.resource.id.to_string()),
                    at: at.map(|time| time.to_string()),
                    ..NewDatastore::default()
                };
                resource::add(self.context, &self.controller, &app, &self.provider, serde_json::to_value(new)?)
            }
        }
    }

    /// Write the latest backup to standard output.
    fn export(&self) -> Result<()> {
        use std::io::{IsTerminal as _, Write as _};
        let mut out = std::io::stdout().lock();
        let command = self.kind.engine().command;
        if out.is_terminal() {
            bail!(
                Fault::Validation
                    .error("a backup is not for a terminal")
                    .hint(format!("slipway {command} backups export > FILE"))
            );
        }
        let endpoint = &endpoints::DATASTORE_EXPORT;
        let controller = self.controller.clone().timeout(None);
        let mut backup = controller.request(
            &endpoint.method,
            &endpoint.fill(&path(&self.resource)),
            &[],
            rpc::client::Body::None,
        )?;
        std::io::copy(&mut backup, &mut out).and_then(|_| out.flush()).map_err(|error| {
            let failure = Fault::DatastoreFailed.error(format!("the export is incomplete: {error}"));
            failure
                .hint("discard its output; `slipway log --app controller` has the cause if it was in the cluster")
                .into()
        })
    }

    /// A fork starts from a backup, and a new datastore has none for its first seconds.
    pub(super) fn ensure_backup(&self) -> Result<()> {
        if self.tool(Tool::Backups).is_ok_and(|backups| backups.rows.is_empty()) {
            term::step("Taking the first backup");
            self.tool(Tool::Backup)?;
        }
        Ok(())
    }

    /// Refuse a time before the first backup, before anything is stopped. Returns the end of the latest backup, in Unix milliseconds.
    pub(super) fn reaches(&self, time: WallTime) -> Result<u64> {
        let millis = |text: &str| WallTime::parse(text).map(WallTime::unix_millis);
        let asked = time.unix_millis();
        let rows = match self.tool(Tool::Backups) {
            Ok(Rows { rows, .. }) => rows,
            // A restore would stop a working database only to fail too.
            Err(error) if self.tool(Tool::Metrics).is_ok() => return Err(error),
            // Without a member to ask, the restore finds out.
            Err(_) => return Ok(u64::MAX),
        };
        let ends = Vec::from_iter(rows.iter().filter_map(|row| millis(row.first()?)));
        let error = Fault::DatastoreFailed.error(format!("there is no backup from before {time}"));
        match ends.iter().min() {
            Some(first) if *first <= asked => Ok(ends.into_iter().max().unwrap_or_default()),
            Some(first) => bail!(error.hint(format!("the earliest time is {}", WallTime::from_unix_millis(*first)))),
            None => bail!(error.hint("the first backup is taken soon after the start; `logs` shows if it fails")),
        }
    }

    /// Run a client of the datastore's own version as a job of the app: it can do nothing that the app cannot.
    pub(super) fn client(&self, line: &str, passed: Passed) -> Result<ExitCode> {
        self.client_on(None, line, passed, run::Input::Forwarded)
    }

    /// Run a client on this artifact, or else on those of the datastore.
    pub(super) fn client_on(
        &self,
        artifact: Option<types::ArtifactId>,
        line: &str,
        passed: Passed,
        input: run::Input,
    ) -> Result<ExitCode> {
        let mut status = self.controller.call(&endpoints::DATASTORE, &path(&self.resource), &())?;
        status.artifacts = artifact.map_or(status.artifacts, |artifact| vec![artifact]);
        let (tty, (tty_columns, tty_lines)) = (run::has_terminal(), run::size());
        let url =
            self.resource.env.iter().filter(|(name, _)| name.ends_with("_URL")).min_by_key(|(name, _)| name.len());
        let prelude = match self.kind {
            Kind::Postgres => concat!(include_str!("path.sh"), include_str!("pg/database.sh")),
            Kind::Redis | Kind::Mysql => "",
        };
        let script = format!("{prelude}{line} \"$@\"");
        let request = NewJob {
            id: os::entropy::uuid(),
            artifacts: status.artifacts.iter().map(ToString::to_string).collect(),
            args: ["bash", "-ec", &script, "bash"].map(str::to_owned).into_iter().chain(passed.args).collect(),
            env: url.map(|(_, url)| ("URL".to_owned(), url.clone())).into_iter().into_map(),
            resources: Some(types::job::Resources { memory_bytes: Some(256 << 20), ..Default::default() }),
            tty,
            tty_columns,
            tty_lines,
            ..NewJob::default()
        };
        run::attached(&self.controller, &self.app, &request, input)
    }

    pub(super) fn update(&self, image: Option<&image::Reference>) -> Result<()> {
        let image = image
            .map(|name| anyhow::Ok(run::image_artifact(self.context, &self.controller, name)?.parse()?))
            .transpose()?;
        self.change("Updating the members to the latest binaries", &DatastoreChange::Update(image))
    }
}
