//! The settings of a member's server, derived from its memory and the datastore's spec.

use std::path::{Path, PathBuf};

use types::app::Map;

use crate::site::Site;

/// Memory for the server's fixed structures, the member itself and a running backup.
const OVERHEAD_BYTES: u64 = 160 << 20;

/// Memory allowed for a connection: its stack, and buffers for a join and a sort.
const CONNECTION_BYTES: u64 = 2 << 20;

/// Connections beyond the apps' limit, for health checks, standbys, tools and backups.
const ADMIN_CONNECTIONS: u64 = 10;

/// Options of every server, including those that run briefly on a copy. Without symbolic links, the server ignores
/// `DATA DIRECTORY`, which would put a table outside the volume. Jobs may not use `io_uring`.
pub(super) const FIXED: [&str; 10] = [
    "skip-name-resolve",
    "skip-symbolic-links",
    "innodb-flush-log-at-trx-commit=1",
    "innodb-use-native-aio=0",
    "innodb-log-buffer-size=4M",
    "aria-pagecache-buffer-size=8M",
    "key-buffer-size=4M",
    "myisam-recover-options=BACKUP,FORCE",
    "character-set-server=utf8mb4",
    "wsrep-node-address=localhost",
];

/// Options of a server that has a binary log. It waits for a confirmation for about ten years, and so never falls back to
/// asynchronous replication. A standby that lags by more than the retained log is copied again.
///
/// By default MariaDB keeps every binary log while no replica is connected, and none connects to an async. A standby whose relay
/// log is at its limit receives nothing, so commits wait for a sync that far behind. `flush` syncs MyISAM's writes, which a
/// standby would otherwise lose in a power cut while it kept their positions.
pub(super) const REPLICATION: [&str; 25] = [
    "log-bin=binlog",
    "relay-log=relay",
    "sync-binlog=1",
    "binlog-format=row",
    "binlog-annotate-row-events=0",
    "max-binlog-size=64M",
    "max-binlog-total-size=512M",
    "slave-connections-needed-for-purge=0",
    "relay-log-space-limit=512M",
    "flush",
    "binlog-expire-logs-seconds=86400",
    "log-bin-trust-function-creators",
    "log-slave-updates",
    "gtid-strict-mode",
    "skip-slave-start",
    "read-only",
    "event-scheduler=off",
    "slave-net-timeout=4",
    "slave-parallel-mode=conservative",
    "slave-parallel-max-queued=1M",
    "master-retry-count=0",
    "rpl-semi-sync-master-wait-point=AFTER_SYNC",
    "rpl-semi-sync-master-timeout=300000000000",
    "rpl-semi-sync-slave-enabled",
    "rpl-semi-sync-slave-kill-conn-timeout=1",
];

/// The server id of a standby. Primaries use their generation, which is far lower.
pub(super) fn standby_id(site: &Site) -> u32 {
    u32::MAX - u32::from(site.options.seat)
}

/// The size of the buffer pool, and also the memory left for connections.
fn share(memory_bytes: u64) -> u64 {
    (memory_bytes.saturating_sub(OVERHEAD_BYTES) / 2).max(16 << 20) >> 23 << 23
}

/// The size of the redo log. It must not wrap around while a backup copies it.
pub(super) fn log_bytes(memory_bytes: u64) -> u64 {
    (memory_bytes / 8).clamp(48 << 20, 1 << 30) >> 20 << 20
}

/// The global variables that can change while the server runs. The controller has validated the chosen values.
pub(super) fn variables(memory_bytes: u64, chosen: &Map) -> Vec<(&'static str, String)> {
    let setting = |name: &'static str, default: String| (name, chosen.get(name).cloned().unwrap_or(default));
    let connections = chosen.get("max_connections").and_then(|count| count.parse().ok());
    let connections = connections.unwrap_or((share(memory_bytes) / CONNECTION_BYTES).min(1_000));
    let modes = "STRICT_TRANS_TABLES,ERROR_FOR_DIVISION_BY_ZERO,NO_AUTO_CREATE_USER,NO_ENGINE_SUBSTITUTION";
    vec![
        ("max_user_connections", connections.to_string()),
        ("max_connections", (connections + ADMIN_CONNECTIONS).to_string()),
        // A statement with huge sorts or temporary tables fails before the kernel kills the server.
        ("max_session_mem_used", (memory_bytes / 4).to_string()),
        ("tmp_table_size", (memory_bytes / 256).min(32 << 20).to_string()),
        setting("max_allowed_packet", (memory_bytes / 16).min(64 << 20).to_string()),
        setting("max_statement_time", "0".into()),
        setting("wait_timeout", "28800".into()),
        setting("innodb_lock_wait_timeout", "50".into()),
        ("sql_mode", setting("sql_mode", modes.into()).1.replace("none", "")),
        setting("transaction_isolation", "REPEATABLE-READ".into()),
        ("character_set_collations", collations(chosen.get("default_collation_for_utf8mb4").map(String::as_str))),
        // MySQL has no such check, so its apps do not retry error 1020.
        setting("innodb_snapshot_isolation", "off".into()),
        setting("event_scheduler", "on".into()),
        ("require_secure_transport", setting("require_tls", "off".into()).1),
    ]
}

/// The collations of tables and columns that name only a character set. One that is not listed gets its `general_ci`.
fn collations(of_utf8mb4: Option<&str>) -> String {
    match of_utf8mb4 {
        None | Some("utf8mb4_uca1400_ai_ci") => {
            ["utf8mb3", "ucs2", "utf8mb4", "utf16", "utf32"].map(|set| format!("{set}={set}_uca1400_ai_ci")).join(",")
        }
        Some(collation) => format!("utf8mb4={collation}"),
    }
}

/// The statement that applies the variables.
pub(super) fn statement(variables: &[(&str, String)]) -> String {
    let assignment = |(name, value): &(&str, String)| match value.parse::<u64>() {
        Ok(number) => format!("{name} = {number}"),
        Err(_) => format!("{name} = '{value}'"),
    };
    format!("set global {}", Vec::from_iter(variables.iter().map(assignment)).join(", "))
}

/// The statement that sets the time zone. As an option, a zone that its tables lack would keep the server from starting.
pub(super) fn time_zone(chosen: &Map) -> String {
    let zone = chosen.get("time_zone").map_or("SYSTEM", String::as_str);
    format!("set global time_zone = if(convert_tz('2020-01-01', '+00:00', '{zone}') is null, 'SYSTEM', '{zone}')")
}

/// The file of statements that the server runs before it accepts a session.
pub(super) fn init_file(site: &Site) -> PathBuf {
    site.options.memory.join("init.sql")
}

/// The option file.
pub(super) fn file(site: &Site, temp_dir: &Path, variables: &[(&str, String)]) -> String {
    let memory_bytes = site.options.memory_bytes;
    let path = |path: &Path| path.display().to_string();
    let own = [
        ("datadir", path(&site.database())),
        ("tmpdir", path(temp_dir)),
        ("secure_file_priv", path(temp_dir)),
        ("socket", path(&super::socket(site))),
        ("init_file", path(&init_file(site))),
        ("pid_file", path(&site.options.memory.join("mysql.pid"))),
        ("ssl_cert", path(&site.certificate())),
        ("ssl_key", path(&site.certificate())),
        ("bind_address", "0.0.0.0".into()),
        // Apps reach it through shared addresses, so one client's errors must not block the others.
        ("host_cache_size", "0".into()),
        ("log_warnings", "1".into()),
        // A session may raise these buffers, which are allocated before its memory limit is checked.
        ("maximum_tmp_memory_table_size", (memory_bytes / 8).to_string()),
        ("maximum_max_heap_table_size", (memory_bytes / 8).to_string()),
        ("maximum_sort_buffer_size", (memory_bytes / 8).to_string()),
        ("maximum_join_buffer_size", (memory_bytes / 8).to_string()),
        ("table_open_cache", (memory_bytes >> 20).min(4_000).to_string()),
        ("innodb_buffer_pool_size", share(memory_bytes).to_string()),
        ("innodb_buffer_pool_size_max", share(memory_bytes).to_string()),
        ("innodb_log_file_size", log_bytes(memory_bytes).to_string()),
    ];
    let lines: String = own.iter().chain(variables).map(|(name, value)| format!("{name}={value}\n")).collect();
    format!("[mariadbd]\n{}\n{lines}", FIXED.join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffer_pool_and_default_connections_fit_any_memory() {
        for megabytes in (256..20_000).step_by(37) {
            let connections: u64 = variables(megabytes << 20, &Map::new())[0].1.parse().unwrap();
            let total = OVERHEAD_BYTES + share(megabytes << 20) + connections * CONNECTION_BYTES;
            assert!(connections >= 24 && total <= megabytes << 20, "{megabytes}");
        }
    }

    #[test]
    fn chosen_settings_replace_the_defaults() {
        let chosen = [("max_connections", "5"), ("sql_mode", "none"), ("require_tls", "on")];
        let sql = statement(&variables(512 << 20, &chosen.map(|(name, value)| (name.into(), value.into())).into()));
        for part in ["max_user_connections = 5, max_connections = 15,", "sql_mode = '',", "transport = 'on'"] {
            assert!(sql.contains(part), "{sql}");
        }
    }
}
