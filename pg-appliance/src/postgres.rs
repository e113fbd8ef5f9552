//! PostgreSQL as an appliance: the roles of a running server. The `copies` module creates new copies.

use std::io::Write;
use std::path::Path;

use api::controller::{Rows, Tool};
use nix::sys::signal::Signal;
use pg_appliance_core::archive::Backup;
use pg_appliance_core::checks::Sample;
use pg_appliance_core::{Commits, Health};
use stdx::Instant;
use types::datastore::{IntegerKey, Phase, PoolState, Status, View};

use crate::appliance::{Appliance, Scrubbed, Shipped};
use crate::archive::Archive;
use crate::error::{Error, Result};
use crate::limits::COPY_START_WAIT;
use crate::site::Site;

mod capacity;
mod checks;
mod conf;
mod copies;
mod export;
mod health;
mod log;
mod memory;
mod pool;
mod rewind;
mod roles;
mod server;
mod sql;
mod statements;
mod traces;
mod waste;

pub use self::log::fetch_log;
use capacity::Capacity;
use rewind::REWOUND;
use server::Server;
use sql::Session;

/// The database of the tenant, and the role that owns it.
const APP: &str = "app";

/// The role of the logins that may only read.
const READER: &str = "app_reader";

/// The role by which members reach one another.
const REPLICATOR: &str = "replicator";

/// A commit that changes nothing.
const EMPTY_COMMIT: &str = "select pg_logical_emit_message(true, 'slipway', '')";

/// The work that a promotion waits for.
const REPLAY: &str = "the replay of the log that it has received";

/// Whether a standby has stopped replaying, which it does when its primary's capacity exceeds its own.
const IS_PAUSED: &str = "case when pg_is_in_recovery() then pg_get_wal_replay_pause_state() = 'paused' else false end";

/// Ends the replication sessions of tenants that use the name of the sync, with which they could confirm commits.
const END_FALSE_SYNCS: &str =
    "select pg_terminate_backend(pid) from pg_stat_replication where sync_priority > 0 and usename <> 'replicator'";

/// A member's PostgreSQL.
#[derive(Debug)]
pub struct Postgres {
    site: Site,
    server: Server,
    settings: conf::Settings,
    /// Whether backends may still assume that commits need no confirmation.
    was_alone: bool,
    /// Since when commits wait for a copy that has their log, and does not start.
    stuck_since: Option<Instant>,
    watch: health::Watch,
    shipper: log::Shipper,
    pool: pool::Pool,
    guard: Option<memory::Guard>,
}

impl Postgres {
    /// Start it, or have it read its settings again.
    fn apply(&mut self) -> Result<()> {
        if !self.server.is_started() {
            self.guard = None;
            self.settings.running = self.settings.desired.for_database(&self.site, &self.server.dir)?;
        }
        self.server.set(&self.settings.text(&self.site), &self.settings.access())?;
        self.server.start()?;
        if let Some(postmaster) = self.server.pid().filter(|_| self.guard.is_none()) {
            match memory::limit_backends(&self.site, postmaster) {
                Err(Error::Superseded) => return Err(Error::Superseded),
                Err(error) => ::log::warn!(error:% = error; "queries have no memory limit of their own"),
                Ok(()) => {}
            }
            self.guard = Some(memory::Guard::start(&self.site, self.settings.running.buffer_megabytes << 20)?);
        }
        Ok(())
    }

    /// Restart the server if its capacity must change.
    fn resize(&mut self) -> Result<()> {
        let conf::Settings { desired, running, .. } = self.settings;
        if desired == running && self.server.query(&format!("select {IS_PAUSED}"))?.first() != "t" {
            return Ok(());
        }
        let capacity = desired.for_database(&self.site, &self.server.dir)?;
        if capacity == running {
            return Ok(());
        }
        ::log::info!(capacity:? = capacity; "restarting the server to change its capacity");
        self.flush()?;
        self.server.stop()?;
        self.apply()
    }

    /// The desired state. Tools are not given it.
    fn view(&self) -> Result<View> {
        Ok(self.site.member_api().call(&api::datastore::VIEW, &[], &())?)
    }

    /// Keep a rewound copy until the next order, unless the members that have the rest of its log are lost.
    fn await_upstream(&self) -> Result<()> {
        self.site.wait_for("a primary that has the rest of its log", || {
            let Ok(view) = self.view() else { return Ok(false) };
            let Some(state) = &view.state else { return Ok(false) };
            Ok(view.is_gone(state.primary) && state.sync.is_none_or(|sync| view.is_gone(sync)))
        })?;
        Err(Error::CopyLost)
    }

    fn summary(&mut self) -> Result<Rows> {
        let view = self.view()?;
        let desired = Capacity::desired(&view.wanted, self.site.options.memory_bytes);
        let sql = include_str!("postgres/sql/summary.sql")
            .replace(":target", &view.wanted.postgres.version.unwrap_or_else(server::newest).to_string())
            .replace(":connections", &desired.connections.to_string())
            .replace(":buffers", &desired.buffer_megabytes.to_string());
        let mut summary = self.server.connect()?.query(&sql)?;
        // The summary says so if the database was dropped.
        if let Ok(mut app) = Session::admin(&self.server.socket(), APP, &[]) {
            summary.rows.extend(app.query(include_str!("postgres/sql/unlogged.sql"))?.rows);
        }
        if !roles::is_applied(&self.site, &mut self.server, &view)? {
            summary.rows.extend(Rows::named([("pending", "logins".to_owned())]).rows);
        }
        if u64::from(desired.connections) > self.site.options.memory_bytes >> 22 {
            let text =
                "max_connections does not fit the memory: `slipway pg set max_connections=` derives it from the memory";
            summary.rows.extend(Rows::named([("notice", text.to_owned())]).rows);
        }
        Ok(summary)
    }

    fn analyze(&mut self) -> Result<Rows> {
        for database in self.server.databases()? {
            Session::admin(&self.server.socket(), &database, &[])?.query_without_timeout(&self.site, "analyze")?;
        }
        Ok(Rows::default())
    }

    /// Return when no commit is acknowledged any more. Each walsender, and the checkpointer for all backends, learns of it in its own time.
    fn hold(&mut self) -> Result<()> {
        self.server.wait("not exists (select from pg_stat_replication where sync_priority > 0)")?;
        while self.was_alone {
            let mut probe = self.server.connect()?;
            let pid = probe.query("set synchronous_commit = on; select pg_backend_pid()")?.first().to_owned();
            probe.send(EMPTY_COMMIT)?;
            let is_probe = format!("from pg_stat_get_activity({pid})");
            self.server
                .wait(&format!("(select wait_event = 'SyncRep' or (state = 'idle' and query ~ 'emit') {is_probe})"))?;
            let waits = self
                .server
                .query(&format!("select pg_terminate_backend(pid) {is_probe} where wait_event = 'SyncRep'"))?;
            self.was_alone = waits.rows.is_empty();
            self.site.go_on()?;
        }
        Ok(())
    }

    /// A new copy does not start while a transaction with over 64 subtransactions is open, and that may be one whose commit waits for
    /// this copy. Clients whose sessions are ended here get no acknowledgement of their commits.
    fn let_copies_start(&mut self, view: &View) -> Result<()> {
        let starting = view.members.values().filter(|member| member.report.status == Status::Starting);
        let names = Vec::from_iter(starting.map(|member| member.report.id.to_string())).join(",");
        let is_stuck = self.server.query(&format!(
            "select bool_or(application_name = any('{{{names}}}') and replay_lsn = sent_lsn) and max(sync_priority) = 0 \
             from pg_stat_replication where state = 'streaming'"
        ))?;
        let now = os::clock::now();
        self.stuck_since = (is_stuck.first() == "t").then(|| self.stuck_since.unwrap_or(now));
        if self.stuck_since.is_some_and(|since| now.since(since) >= COPY_START_WAIT) {
            ::log::warn!("waiting commits prevent their new standby from starting; terminating their sessions");
            self.server
                .query("select pg_terminate_backend(pid, 100) from pg_stat_activity where wait_event = 'SyncRep'")?;
            self.server.query("checkpoint")?;
        }
        Ok(())
    }
}

impl Appliance for Postgres {
    const VITAL: &'static str = "pg_wal";
    const FENCE_SIGNAL: Signal = Signal::SIGQUIT;

    fn new(site: Site) -> Postgres {
        let (server, (settings, was_alone, watch, shipper, pool)) =
            (Server::new(&site, &site.database()), Default::default());
        Postgres { site, server, settings, was_alone, stuck_since: None, watch, shipper, pool, guard: None }
    }

    fn provision(&mut self, dir: &Path) -> Result<()> {
        copies::provision(&self.site, &self.view()?.wanted.postgres, dir)
    }

    fn configure(&mut self, view: &View) -> Result<()> {
        self.settings.take(view, &self.site);
        if self.server.is_started() {
            self.server.set(&self.settings.text(&self.site), &self.settings.access())?;
            self.server.query(&log::slots(view, self.site.options.seat))?;
            if self.settings.commits.is_some_and(|commits| commits != Commits::Alone) {
                self.server.query(END_FALSE_SYNCS)?;
                self.let_copies_start(view)?;
            }
            if let Some(guard) = &mut self.guard {
                guard.follow_size(&mut self.server)?;
            }
            // A restart moves a standby's position back, which must not happen while a successor is chosen.
            let has_role = self.settings.commits.is_some() || self.settings.upstream.is_some();
            if has_role
                && view.serving().is_some()
                && view.state.as_ref().is_some_and(|state| state.phase == Phase::Steady)
            {
                self.resize()?;
            }
        }
        Ok(())
    }

    fn credentials(&mut self, view: &View) -> Result<()> {
        roles::apply(&self.site, &mut self.server, view)
    }

    fn promote(&mut self, commits: Commits) -> Result<()> {
        (self.settings.commits, self.settings.upstream) = (Some(commits), None);
        self.was_alone |= commits == Commits::Alone;
        self.apply()?;
        if self.server.query("select pg_promote(false) where pg_is_in_recovery()")?.first() == "t" {
            self.site.wait_for(REPLAY, || Ok(self.server.query("select pg_is_in_recovery()")?.first() == "f"))?;
        }
        self.server.wait(&format!("current_setting('synchronous_standby_names') = '{}'", self.settings.confirmer()))?;
        match commits {
            Commits::Held => self.hold(),
            // Commits that wait are let go by the sync's next answer, which only new log brings soon.
            Commits::Confirmed(_) => self.server.query(EMPTY_COMMIT).map(drop),
            Commits::Alone => Ok(()),
        }
    }

    fn replicate(&mut self, upstream: Option<&str>) -> Result<()> {
        if self.settings.commits.take().is_some() {
            self.fence();
        }
        self.settings.upstream = upstream.map(str::to_owned);
        self.server.signal("standby.signal")?;
        let rewound = self.server.dir.join(REWOUND);
        if upstream.is_none() && rewound.exists() {
            return self.await_upstream();
        }
        self.apply()?;
        os::file::remove_if_exists(&rewound)?;
        if upstream.is_some() {
            return Ok(());
        }
        let has_replayed = "exists (select from pg_stat_activity where wait_event = 'RecoveryRetrieveRetryInterval')";
        self.site.clone().wait_for(REPLAY, || {
            let [has_replayed, is_paused] = self.server.row(&format!("select {has_replayed}, {IS_PAUSED}"))?;
            if is_paused == "t" {
                self.resize()?;
            }
            Ok(has_replayed == "t")
        })
    }

    fn copy(&mut self, from: &str, dir: &Path) -> Result<()> {
        copies::copy(&self.site, from, dir)
    }

    fn copy_running(&mut self, dir: &Path) -> Result<()> {
        copies::copy_running(&self.site, &self.server, dir)
    }

    fn rewind(&mut self, from: &str, begin: &dyn Fn() -> Result<()>) -> Result<()> {
        self.stop()?;
        rewind::run(&self.site, from, begin)?;
        self.server.signal(REWOUND)
    }

    fn flush(&mut self) -> Result<()> {
        self.server.connect()?.query_without_timeout(&self.site, "checkpoint").map(drop)
    }

    fn close(&mut self) -> Result<()> {
        self.promote(Commits::Held)
    }

    fn stop(&mut self) -> Result<()> {
        self.server.stop()
    }

    fn fence(&mut self) {
        self.server.fence();
        self.was_alone = false;
    }

    fn health(&mut self) -> Result<Health> {
        self.watch.look(&mut self.server)
    }

    fn backup(&mut self, out: &mut dyn Write) -> Result<u64> {
        copies::back_up(&self.site, &mut self.server, out)
    }

    fn scrub(&mut self, pace: &mut dyn Write) -> Result<Scrubbed> {
        Scrubbed::of_program(copies::read_all(&self.site, &self.server, pace), &checks::CHECKSUM_ERRORS)
    }

    fn ship(&mut self, archive: &Archive, epoch: u64, mark_ms: u64) -> Result<Shipped> {
        self.shipper.ship(&mut self.server, archive, epoch, mark_ms)
    }

    fn restore(&mut self, archive: &Archive, backup: &Backup, moment_ms: Option<u64>, dir: &Path) -> Result<()> {
        copies::restore(&self.site, archive, backup, moment_ms, dir)
    }

    fn export(&mut self, archive: &Archive, backup: &Backup, out: &mut dyn Write) -> Result<()> {
        export::write(archive, backup, out)
    }

    fn verify(&mut self, dir: &Path) -> Result<String> {
        copies::verify(&self.site, dir)
    }

    fn upgrade(&mut self, from: &Path, dir: &Path) -> Result<()> {
        copies::upgrade(&self.site, &self.view()?.wanted.postgres, from, dir)
    }

    fn pool(&mut self, view: &View, primary: Option<&str>) -> Result<()> {
        self.pool.set(&self.site, &self.server, view, primary)
    }

    fn inspect(&mut self, tool: Tool) -> Result<Rows> {
        let sql = match tool {
            Tool::Summary => return self.summary(),
            Tool::Metrics => include_str!("postgres/sql/metrics.sql"),
            Tool::Sessions => include_str!("postgres/sql/sessions.sql"),
            Tool::Writes => "select txid_snapshot_xmax(txid_current_snapshot())",
            Tool::Slow => include_str!("postgres/sql/slow.sql"),
            Tool::Analyze => return self.analyze(),
            Tool::ClearTraces => return traces::clear(&self.site, &mut self.server),
            _ => return Err(Error::Unsupported("provide that report")),
        };
        self.server.connect()?.query(sql)
    }

    fn sample(&mut self) -> Result<Sample> {
        checks::sample(&mut self.server)
    }

    fn integer_keys(&mut self) -> Result<Vec<IntegerKey>> {
        checks::fullest_key(&mut self.server).map(Vec::from_iter)
    }

    fn has_checksum_failure(&mut self) -> Result<Option<bool>> {
        checks::has_checksum_failure(&self.site, &mut self.server).map(Some)
    }

    fn pool_state(&mut self) -> Result<Option<PoolState>> {
        pool::state(&self.site).map(Some)
    }

    fn record_statements(&mut self) -> Result<()> {
        statements::record(&self.site, &mut self.server)
    }

    fn slow_statements(&mut self, period_s: u64) -> Result<Rows> {
        statements::slow(&self.site, &mut self.server, period_s)
    }

    fn end_session(&mut self, id: u32) -> Result<Rows> {
        checks::end_session(&mut self.server, id)
    }

    fn waste(&mut self, view: &View) -> Result<Rows> {
        waste::rows(&self.site, &mut self.server, view)
    }
}
