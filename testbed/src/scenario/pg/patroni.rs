//! Debian's Patroni with etcd, in strict synchronous mode: as durable as it can be made.

use std::os::unix::fs::PermissionsExt as _;

use serde_json::{Value, json};

use super::faults::{DISKS, Subject};
use super::{PATIENCE, psql};
use crate::Hosts;
use crate::cluster::Held;

/// Seconds of `ttl`, `loop_wait`, `retry_timeout`, `master_start_timeout`, and the timeouts of replication.
pub(super) const USUAL: [u32; 5] = [30, 10, 10, 300, 60];
/// The least that `loop_wait + 2 * retry_timeout <= ttl` allows with time for an election of etcd.
pub(super) const TIGHT: [u32; 5] = [7, 1, 3, 0, 5];

pub(super) struct Patroni {
    held: Vec<Held>,
    hosts: Hosts,
}

impl Patroni {
    pub(super) fn start([ttl, loop_wait, retry, start, silence]: [u32; 5]) -> Patroni {
        let mut patroni = Patroni { held: Vec::new(), hosts: Hosts::bare(&DISKS) };
        let programs = std::fs::read_dir("/usr/lib/postgresql").unwrap().next().unwrap().unwrap().path().join("bin");
        for at in 0..3 {
            let host = &patroni.hosts.hosts[at];
            let (listen, silence) = (|port| host.address(port).to_string(), format!("{silence}s"));
            let parameters = json!({"wal_sender_timeout": silence, "wal_receiver_timeout": silence, "unix_socket_directories": "", "max_connections": 500});
            let settings = json!({
                "scope": "peer", "name": format!("p{at}"), "etcd3": {"host": listen(2379)},
                "restapi": {"listen": listen(8008), "connect_address": listen(8008)},
                "bootstrap": {
                    "dcs": {
                        "ttl": ttl, "loop_wait": loop_wait, "retry_timeout": retry, "master_start_timeout": start,
                        "synchronous_mode": true, "synchronous_mode_strict": true, "postgresql": {"use_pg_rewind": true, "parameters": parameters},
                    },
                    "initdb": ["data-checksums"], "pg_hba": ["host all,replication all all trust"],
                },
                "postgresql": {
                    "listen": listen(5432), "connect_address": listen(5432), "bin_dir": programs, "data_dir": host.path("data/pg"),
                    "pgpass": host.path("data/pgpass"), "basebackup": {"checkpoint": "fast"}, "remove_data_directory_on_rewind_failure": true,
                    "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "replicator"}},
                },
            });
            std::fs::write(host.path("patroni.yml"), settings.to_string()).unwrap();
            std::fs::set_permissions(host.path(""), std::fs::Permissions::from_mode(0o755)).unwrap();
            patroni.boot(at);
        }
        patroni
    }
}

impl Subject for Patroni {
    fn hosts(&mut self) -> &mut Hosts {
        &mut self.hosts
    }

    fn settled(&mut self) -> Result<Vec<(usize, String)>, &'static str> {
        let (ways, host) = (self.ways(), &self.hosts.hosts[0]);
        let look = || {
            os::clock::pause(std::time::Duration::from_millis(250));
            let told: Value = serde_json::from_str(
                &host.inside("curl", &["-sm3", &format!("{}/cluster", host.address(8008))]).stdout,
            )
            .ok()?;
            let place = |role: &str| {
                told["members"].as_array()?.iter().find(|one| one["role"] == role)?["name"].as_str()?[1..]
                    .parse::<usize>()
                    .ok()
            };
            let places = [place("leader")?, place("sync_standby")?, place("replica")?];
            let streams =
                psql(host, &ways[places[0]], "select count(*) from pg_stat_replication where state = 'streaming'");
            (streams.stdout == "2\n").then(|| places.map(|at| (at, ways[at].clone())).into())
        };
        testkit::wait_for(PATIENCE / 2, look).ok_or("not all members follow")
    }

    fn ways(&self) -> Vec<String> {
        self.hosts.hosts.iter().map(|host| format!("host={} user=postgres", host.net.address())).collect()
    }

    fn boot(&mut self, at: usize) {
        let all = Vec::from_iter(
            self.hosts.hosts.iter().enumerate().map(|(at, host)| format!("p{at}=http://{}", host.address(2380))),
        )
        .join(",");
        let host = &self.hosts.hosts[at];
        let (clients, peers) = (host.address(2379), host.address(2380));
        let line = format!(
            "cd {}; chown postgres data; etcd --name p{at} --data-dir data/etcd --initial-cluster {all} --listen-client-urls http://{clients} \
             --advertise-client-urls http://{clients} --listen-peer-urls http://{peers} --initial-advertise-peer-urls http://{peers} & \
             exec setpriv --reuid=postgres --regid=postgres --clear-groups --reset-env patroni patroni.yml >>patroni.log 2>&1",
            host.path("").display()
        );
        self.held.push(host.hold(&["sh", "-c", &line]));
    }

    fn story(&self, host: usize) -> String {
        crate::shell::sh("tail", &["-n30", self.hosts.hosts[host].path("patroni.log").to_str().unwrap()]).stdout
    }
}
