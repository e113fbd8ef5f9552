//! The commands and faults that each step consists of.

use super::guard::{Guard, MISTAKES};
use super::routine;
use super::setting::{CLUSTER_SETTINGS, SETTINGS};
use super::state::State;
use super::step::{Caller, Disturbance, Engine, Move, Name, PORT, SECRET, Step};

/// A part of a step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// The arguments of `slipway`. A word that begins with `$` is a placeholder: see `World::fill`.
    Cli(String),
    /// The same for a command that may fail.
    Attempt(String),
    Push {
        app: Name,
        branch: &'static str,
        code: u32,
        is_broken: bool,
    },
    Write(Name, u32),
    WriteRow(Name, Engine, u32),
    /// Run the undo that the last command has printed.
    Undo,
    PowerOff(Name),
    PowerOn,
    /// Cut the power of the host with the app's volume, once its standby has all writes.
    LoseVolume(Name),
    /// Wait until the volume's snapshots are on its present host.
    AwaitSnapshots(Name),
    /// Wait until each datastore has its members on different hosts again. It has one more while it moves one.
    AwaitSpread,
    /// Restart two daemons with a clock that is ahead by so many seconds.
    SetClocks(i64),
    Routine(Name, &'static str, u32),
    /// Cut the power of the host at this place for good.
    Destroy(usize),
    /// Have a new host join at the place of a removed one.
    Join(usize),
}

impl Action {
    /// Whether it runs `slipway` or `git push`, unlike a request, a fault or a wait.
    pub(super) fn is_command(&self) -> bool {
        use Action::{Attempt, Cli, Join, Push, Routine, Undo, WriteRow};
        matches!(self, Cli(_) | Attempt(_) | Push { .. } | WriteRow(..) | Undo | Routine(..) | Join(_))
    }

    /// Whether the cluster may need time to recover from it.
    pub(super) fn is_fault(&self) -> bool {
        match self {
            Action::Routine(_, name, _) => routine::named(name).disturbs,
            Action::PowerOff(_) | Action::PowerOn | Action::LoseVolume(_) | Action::SetClocks(_) => true,
            Action::Destroy(_) | Action::Join(_) => true,
            _ => false,
        }
    }
}

/// A rehearsal that then takes the place of the cluster.
fn restore_cluster(state: &State) -> Vec<Action> {
    let mut lines = vec!["backups create".to_owned()];
    lines.extend(state.apps.keys().map(|name| format!("delete {name} --purge --yes")));
    lines.extend(
        [
            "restore --from $BACKUPS --key-file $KEY_FILE --history $HISTORY --at $TIME --read-only --yes",
            "backups resume",
            "backups setup",
        ]
        .map(str::to_owned),
    );
    lines.into_iter().map(Action::Cli).collect()
}

fn toggle_user(app: Name, user: Option<u32>, mark: u32) -> Vec<Action> {
    let lines = match user {
        Some(mark) => vec![format!("user revoke u{mark} --for {app}"), format!("user remove u{mark} --yes")],
        None => vec![
            format!("user invite u{mark} --role app-preview --for {app}"),
            format!("user grant u{mark} --role app-deploy --for {app}"),
            format!("token create u{mark} --role app-deploy --for {app}"),
            format!("user assign u{mark} --token u{mark}"),
        ],
    };
    lines.into_iter().map(Action::Cli).collect()
}

impl Move {
    /// Its parts, in a state that it fits.
    pub(super) fn actions(self, state: &State) -> Vec<Action> {
        let mut actions = self.commands(state);
        actions.extend((self.disturbance == Disturbance::Undo).then_some(Action::Undo));
        if let Step::RestoreSnapshot(name) = self.step {
            actions.push(Action::Cli(format!("scale web=1 --app {name}")));
        }
        if !self.is_permitted(state) {
            actions.truncate(1);
        }
        actions
    }

    #[expect(clippy::too_many_lines, reason = "a table with a row for each step")]
    fn commands(self, state: &State) -> Vec<Action> {
        use Step::*;
        let name = self.step.names().first().copied().unwrap_or_default();
        let app = state.apps.get(name).cloned().unwrap_or_default();
        let cli = |words: &str| {
            let (own, passed) = words.split_at(words.find(" -- ").unwrap_or(words.len()));
            Action::Cli(format!("{own} --app {name}{passed}"))
        };
        let engine = app.rows.as_ref().map(|(engine, _)| *engine);
        let is_postgres = engine == Some(Engine::Postgres);
        let global = |words: &str| Action::Cli(words.to_owned());
        let push = |branch, code, is_broken| Action::Push { app: name, branch, code, is_broken };
        let toggle = |is_on: bool, on: &str, off: &str| vec![cli(if is_on { off } else { on })];
        match self.step {
            Create(_, code) => vec![global(&format!("create {name} --no-remote")), push("main", code, false)],
            Write(_, mark) => [Action::Write(name, mark)]
                .into_iter()
                .chain(engine.map(|one| Action::WriteRow(name, one, mark)))
                .collect(),
            AddVolume(_) => vec![cli("volume attach data web /data")],
            AddRedis(_) => vec![cli("resource add redis")],
            MoveRedisIn(_) => vec![
                global("create old --no-remote"),
                global("resource add redis --plan single --app old"),
                cli("link add $OLD_REDIS"),
                cli("resource add redis --from $OLD_URL"),
                cli("resource add redis --finish"),
                cli("link remove $OLD_REDIS"),
                global("delete old --yes"),
                global("trash purge old --yes"),
            ],
            Backup => vec![global("backups create")],
            SetUpdates => vec![global("stack set check=24h window=off")],
            Push(_, code) => vec![push("main", code, false)],
            PushBroken(_, code) => vec![push("main", code, true)],
            SetMark(_, mark) => vec![cli(&format!("env set MARK={mark}"))],
            SetSecret(_) => vec![cli(&format!("env set KEY={SECRET}"))],
            // The address is that of the job which polls it.
            Connect(_) => ["repo connect http://SECRET@127.0.0.1:9/team/app.git", "repo disconnect"]
                .map(|words| Action::Attempt(format!("{} --app {name}", words.replace("SECRET", SECRET))))
                .into(),
            HandBack(_) => vec![
                global("create placer --no-remote"),
                cli("process set web --scheduler placer"),
                global("process hand-back --app placer"),
                global("delete placer --yes"),
                global("trash purge placer --yes"),
            ],
            Rename(_, new) => vec![cli(&format!("rename {new}"))],
            Delete(_) => vec![global(&format!("delete {name} --yes"))],
            Undelete(_) => vec![global(&format!("undelete {name}"))],
            Promote(_, from) => vec![cli(&format!("promote --from {from} --yes"))],
            ToggleLink(_, to) => {
                toggle(app.links.contains(&state.apps[to].id), &format!("link add {to}"), &format!("link remove {to}"))
            }
            TogglePort(_) => toggle(app.has_port, &format!("network open {PORT}"), &format!("network close {PORT}")),
            ToggleDomain(_) => {
                let domain = app.domain();
                toggle(app.has_domain, &format!("route add {domain}"), &format!("route remove {domain}"))
            }
            ToggleToken(_) if app.has_token => vec![global(&format!("token remove for-{}", app.id))],
            ToggleToken(_) => vec![global(&format!("token create for-{} --role app-read --for {name}", app.id))],
            ToggleUser(_, mark) => toggle_user(name, app.user, mark),
            ToggleProtection(_) => toggle(app.is_protected, "apps protect", "apps unprotect"),
            ToggleGuard(_, guard) => {
                vec![cli(&format!("route visitors {}", guard.toggle(app.guards.contains(&guard))))]
            }
            ToggleProjectLogin => vec![global(&format!(
                "route visitors {} --app project-writer",
                Guard::Login.toggle(state.has_project_login)
            ))],
            ToggleTcp(_) if app.has_tcp => vec![cli(&format!("route remove tcp:{}", app.tcp_port()))],
            ToggleTcp(_) => vec![cli(&format!("route add tcp:{}", app.tcp_port()))],
            Mistake(_, index) => vec![cli(MISTAKES[index])],
            DetachRedis(_) => vec![cli("resource detach redis"), cli("resource attach $REDIS")],
            TogglePreview(..) if app.has_preview => vec![cli("previews end try")],
            TogglePreview(_, code) => vec![cli("previews on"), push("try", code, false)],
            ResetPreview(_) => vec![cli("previews reset try")],
            Snapshot(_, mark) => vec![cli(&format!("volume snapshot data s{mark}"))],
            RestoreSnapshot(_) => {
                let snapshot = app.snapshot.map_or(0, |(mark, _)| mark);
                vec![cli("scale web=0"), cli(&format!("volume restore data@s{snapshot}"))]
            }
            RestoreVolume(_) => vec![cli("volume restore data --from-backup")],
            MoveVolume(_) => vec![cli("volume move data")],
            AddStandby(_) => vec![cli("volume standby data")],
            RemoveStandby(_) => vec![cli("volume standby data --no-wait"), cli("volume standby data --off")],
            PromoteStandby(_) => vec![
                cli("volume standby data"),
                Action::LoseVolume(name),
                cli("volume failover data --yes"),
                Action::PowerOn,
                Action::AwaitSnapshots(name),
            ],
            SwitchRedis(_) => vec![cli("redis switchover")],
            ReplanRedis(_) => toggle(app.is_redis_single, "redis set plan=single", "redis set plan=standard"),
            ReplanSql(_) => {
                let command = engine.unwrap_or(Engine::Postgres).command();
                vec![cli(&format!("{command} set members={}", if app.is_sql_single { 3 } else { 1 }))]
            }
            ForkRedis(_, from) => vec![global(&format!("redis fork --to {name} --app {from}"))],
            ForkSql(_, from) => {
                let command = state.apps[from].rows.as_ref().map_or("", |(engine, _)| engine.command());
                vec![global(&format!("{command} fork --to {name} --app {from}"))]
            }
            DetachVolume(_) => vec![cli("volume detach data web")],
            DeleteVolume(_) => vec![cli("volume delete data")],
            Routine(_, routine, mark) => vec![Action::Routine(name, routine, mark)],
            ToggleCluster(index) if state.settings.contains(&index) => vec![global(CLUSTER_SETTINGS[index].off)],
            ToggleCluster(index) => vec![global(CLUSTER_SETTINGS[index].on)],
            ReplaceHost(host) => vec![
                global(&format!("host drain $HOST{host}")),
                global(&format!("host remove $HOST{host}")),
                Action::Join(host),
                Action::AwaitSpread,
            ],
            AbandonHost(host) => {
                vec![
                    Action::Destroy(host),
                    global(&format!("host remove $HOST{host} --force --yes")),
                    Action::Join(host),
                    Action::AwaitSpread,
                ]
            }
            RecoverCluster => vec![
                Action::Destroy(1),
                Action::Destroy(2),
                global("host recover --lost $HOST1,$HOST2 --yes"),
                Action::Join(1),
                Action::Join(2),
                Action::AwaitSpread,
            ],
            RestoreCluster => restore_cluster(state),
            RollBackRedis(_) if state.is_host_away => vec![cli("redis restore --at $TIME --no-backup --yes")],
            RollBackRedis(_) => vec![cli("redis restore --at $TIME --yes")],
            RemoveRedis(_) => vec![cli("resource remove redis --yes")],
            RestoreApp(_) => vec![cli("backups restore --at $TIME --yes")],
            AddSql(_, Engine::Postgres) => vec![cli("resource add postgres")],
            AddSql(_, Engine::Mysql) => vec![cli("resource add mysql")],
            RollBackSql(_) if is_postgres => vec![cli("pg restore --at $TIME --yes")],
            RollBackSql(_) => vec![cli("mysql restore --at $TIME --yes")],
            RemoveSql(_) if is_postgres => vec![cli("resource remove postgres --yes")],
            RemoveSql(_) => vec![cli("resource remove mysql --yes")],
            RotateRedis(_) => vec![cli("resource rotate redis")],
            Toggle(_, index) => toggle(app.settings.contains(&index), SETTINGS[index].on, SETTINGS[index].off),
            Restart(_) => vec![cli("restart")],
            PushAndRollBack(_, code) => vec![push("main", code, false), cli("rollback")],
            Import(_, from, _) => vec![
                global(&format!("export --with-secrets -f ../app.tar --app {from}")),
                global(&format!("import -f ../app.tar --name {name}")),
            ],
            Purge(_) => vec![global(&format!("trash purge {name} --yes"))],
            ComposeDown => vec![global("project down")],
            ComposeUp if state.project == Some(true) => vec![global("project down"), global("project up")],
            ComposeUp | ComposeStart => vec![global("project up")],
            ComposePromote => [
                "project up --environment staging",
                "env set TONE=loud --app project-staging",
                "project rollback --environment staging",
                "project releases --environment staging",
                "project promote --yes --environment staging",
                "project down --volumes --yes --environment staging",
            ]
            .map(global)
            .into(),
            KillWriter => vec![global("kill $JOB --app project-writer")],
            Drain(host) => vec![
                global(&format!("host drain $HOST{host}")),
                global(&format!("host undrain $HOST{host}")),
                Action::AwaitSpread,
            ],
            ToggleHost(_) if state.is_host_away => vec![Action::PowerOn],
            ToggleHost(app) => vec![Action::PowerOff(app)],
            ToggleClock => vec![Action::SetClocks(if state.is_clock_ahead() { 0 } else { 780 })],
        }
    }

    /// Its parts as a person would repeat them.
    pub(super) fn lines(self, state: &State) -> Vec<String> {
        let caller = if self.caller == Caller::Root { String::new() } else { format!("  # as {:?}", self.caller) };
        let disturbance = match self.disturbance {
            Disturbance::Interrupt(ms) => format!("  # Ctrl-C after {ms} ms"),
            Disturbance::KillController(ms) => format!("  # the leading controller is killed after {ms} ms"),
            Disturbance::None | Disturbance::Undo => String::new(),
        };
        let line = |action| match action {
            Action::Cli(words) | Action::Attempt(words) => format!("slipway {words}"),
            Action::Push { app, branch, code, is_broken } => {
                format!(
                    "git push {app} {branch}  # code {code}{}",
                    if is_broken { ", with a syntax error" } else { "" }
                )
            }
            Action::Write(app, mark) => format!("curl {app}/write/{mark}"),
            Action::WriteRow(app, engine, mark) => {
                let words = engine.query(app, &format!("insert into marks values ({mark})"));
                format!("slipway {} --app {app}", words[2..].join(" "))
            }
            Action::Undo => "(the printed undo)".to_owned(),
            Action::PowerOff(app) => format!("(a host goes down: that of the Redis of {app}, unless it is the first)"),
            Action::LoseVolume(app) => format!("(the host of the volume of {app} goes down, unless it is the first)"),
            Action::AwaitSnapshots(_) => "(the snapshots follow)".to_owned(),
            Action::AwaitSpread => "(the datastores spread over the hosts)".to_owned(),
            Action::PowerOn => "(the host returns)".to_owned(),
            Action::Routine(app, routine, mark) => {
                format!("(the routine {routine} runs for {app}, with the mark {mark})")
            }
            Action::Destroy(place) => format!("(host {place} is lost)"),
            Action::Join(place) => format!("slipway join $(slipway invite)  # as the new host {place}"),
            Action::SetClocks(seconds) => format!("(the clocks of two hosts are {seconds} s ahead)"),
        };
        self.actions(state).into_iter().map(|action| line(action) + &caller + &disturbance).collect()
    }
}
