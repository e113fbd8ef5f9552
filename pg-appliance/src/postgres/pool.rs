//! `PgBouncer` in transaction mode. It runs in every member and forwards to the current primary.

use std::process::Command;

use types::datastore::{MemberId, PoolState, PostgresSpec, View};

use super::server::Server;
use super::sql::Session;
use super::{APP, conf, roles};
use crate::error::Result;
use crate::program::Program;
use crate::site::{self, Site};

#[derive(Debug, Default)]
pub(super) struct Pool {
    program: Option<Program>,
    is_paused: bool,
    /// The minor version of the program: 24 for 1.24.1.
    release: Option<u32>,
}

/// Maximum number of clients.
const CLIENTS_MAX: u32 = 5_000;

/// The wait for a connection that is reported, in seconds.
const WAIT_LONG_S: u32 = 5;

fn release(site: &Site) -> Result<u32> {
    let mut output = Vec::new();
    Program::read(site, Command::new("pgbouncer").arg("--version"), &mut output)?;
    Ok(String::from_utf8_lossy(&output).split(['.', '\n']).nth(1).and_then(|minor| minor.parse().ok()).unwrap_or(0))
}

/// The addresses of the standbys for readers. The sync is the last choice, because a failover needs it.
fn standbys(view: &View) -> Option<String> {
    let state = view.state.as_ref()?;
    let ready = |ids: &[MemberId]| {
        let members = ids.iter().filter(|id| view.is_ready(id.seat)).filter_map(|id| view.member(*id));
        Some(Vec::from_iter(members.map(|member| member.address.as_str())).join(",")).filter(|list| !list.is_empty())
    };
    ready(&state.asyncs).or_else(|| ready(state.sync.as_slice()))
}

/// The section `[databases]`, and the settings that depend on the plan or on the program's version.
fn databases(view: &View, host: &str, release: u32) -> String {
    let usable = view.wanted.postgres.max_connections.map(|all| all.saturating_sub(PostgresSpec::RESERVED_CONNECTIONS));
    // An idle connection must not occupy a slot for long, or prevent a test runner from dropping its database.
    let brief = if release >= 23 { "server_lifetime=2" } else { "" };
    format!(
        "[databases]\n{APP} = host={host}\n\
         {read} = host={standbys} dbname={APP} pool_mode=session pool_size={servers} {brief}\n\
         * = host={host} {brief}\n\
         [pgbouncer]\nmax_db_connections = {servers}\nmax_client_conn = {clients}\n{prepared}",
        read = PostgresSpec::READ_DATABASE,
        standbys = standbys(view).as_deref().unwrap_or(host),
        servers = usable.unwrap_or(400),
        clients = usable.map_or(CLIENTS_MAX, |usable| (usable * 25).clamp(500, CLIENTS_MAX)),
        prepared = if release >= 21 { "max_prepared_statements = 200\n" } else { "" },
    )
}

fn console(site: &Site) -> Result<Session> {
    Session::open(&site.options.memory.join(".s.PGSQL.6432"), &[("user", "pgbouncer"), ("database", "pgbouncer")])
}

/// Whether clients have waited long for a connection.
pub(super) fn state(site: &Site) -> Result<PoolState> {
    let pools = console(site)?.query("SHOW POOLS")?;
    let mut state = PoolState::Free;
    for row in &pools.rows {
        let value =
            |name: &str| pools.columns.iter().zip(row).find(|(column, _)| *column == name).map(|(_, value)| value);
        if value("maxwait").and_then(|seconds| seconds.parse().ok()) >= Some(WAIT_LONG_S) {
            let is_read = value("database").is_some_and(|name| name == PostgresSpec::READ_DATABASE);
            state = state.max(if is_read { PoolState::ReadersWait } else { PoolState::Full });
        }
    }
    Ok(state)
}

/// No CA is used, but without a CA file each reload would read all public CAs while clients wait.
fn settings(site: &Site, view: &View, databases: &str) -> String {
    let (chosen, certificate) = (&view.wanted.settings, site.certificate());
    format!(
        "{databases}listen_addr = 0.0.0.0\nunix_socket_dir = {memory}\nauth_type = scram-sha-256\nauth_file = {memory}/pool.users\n\
         pool_mode = transaction\ndefault_pool_size = {size}\nignore_startup_parameters = extra_float_digits\n\
         client_tls_sslmode = {tls}\nclient_tls_key_file = {pem}\nclient_tls_cert_file = {pem}\nserver_tls_sslmode = require\n\
         client_tls_ca_file = {pem}\nserver_tls_ca_file = {pem}\n\
         server_connect_timeout = 3\nserver_login_retry = 0.2\ntcp_keepidle = 2\ntcp_keepintvl = 1\ntcp_keepcnt = 3\ntcp_user_timeout = 15000\n\
         log_connections = 0\nlog_disconnections = 0\nlog_stats = 0\n# {written:?}\n",
        memory = site.options.memory.display(),
        size = chosen.get("pool_size").cloned().unwrap_or_else(|| PostgresSpec::POOL_SIZE.to_string()),
        tls = if conf::requires_tls(chosen) { "require" } else { "allow" },
        pem = certificate.display(),
        written = rpc::tls::written(&certificate),
    )
}

impl Pool {
    pub(super) fn set(&mut self, site: &Site, server: &Server, view: &View, primary: Option<&str>) -> Result<()> {
        if let Some(Err(error)) = self.program.as_mut().map(Program::check) {
            *self = Pool::default();
            return Err(error);
        }
        let Some(primary) = primary else {
            if self.program.is_some() && !std::mem::replace(&mut self.is_paused, true) {
                console(site)?.query_without_timeout(site, &format!("PAUSE {APP}"))?;
            }
            return Ok(());
        };
        let is_here = view.members.get(&site.options.seat).is_some_and(|me| me.address == primary);
        let host = if is_here { &server.run_dir.display().to_string() } else { primary };
        let logins = roles::logins(site, view);
        let users: String = logins.iter().map(|(user, password, _)| format!("\"{user}\" \"{password}\"\n")).collect();
        let release = self.release.map_or_else(|| release(site), Ok)?;
        self.release = Some(release);
        let file = site.options.memory.join("pool.ini");
        let is_new = site::write(&site.options.memory.join("pool.users"), &users)?
            | site::write(&file, &settings(site, view, &databases(view, host, release)))?;
        if self.program.is_none() {
            site.wait(|| Ok(site.certificate().exists()))?;
            let mut program = Program::start(Command::new("pgbouncer").arg(file))?;
            site.wait(|| program.check().map(|()| console(site).is_ok()))?;
            self.program = Some(program);
            return Ok(());
        }
        let commands =
            [is_new.then(|| "RELOAD".to_owned()), std::mem::take(&mut self.is_paused).then(|| format!("RESUME {APP}"))];
        // Restart a pool whose command failed.
        commands
            .iter()
            .flatten()
            .try_for_each(|command| console(site)?.query(command).map(drop))
            .inspect_err(|_| self.program = None)
    }
}
