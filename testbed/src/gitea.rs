//! A real Gitea on the loopback address of a cluster's host, with the administrator `owner`.

use std::time::Duration;

use crate::cluster::Held;
use crate::{Cluster, shell};

/// Its address, as the host sees it.
pub const URL: &str = "http://localhost:3999";

/// The password of `owner`.
pub const PASSWORD: &str = "only-for-tests-1";

const START_TIMEOUT: Duration = Duration::from_secs(120);

/// It asks no outside service for updates or pictures.
const SETTINGS: &str = "I_AM_BEING_UNSAFE_RUNNING_AS_ROOT = true
[server]
HTTP_ADDR = 127.0.0.1
HTTP_PORT = 3999
ROOT_URL = http://localhost:3999/
DISABLE_SSH = true
OFFLINE_MODE = true
[database]
DB_TYPE = sqlite3
SQLITE_JOURNAL_MODE = WAL
[security]
INSTALL_LOCK = true
[oauth2]
JWT_SIGNING_ALGORITHM = ES256
[cron.update_checker]
ENABLED = false
";

/// Start it. It runs until the result is dropped.
///
/// # Panics
/// If it does not come up.
#[must_use]
pub fn start(cluster: &Cluster) -> Held {
    let directory = cluster.path("gitea");
    std::fs::create_dir_all(directory.join("custom/conf")).unwrap();
    std::fs::write(directory.join("custom/conf/app.ini"), SETTINGS).unwrap();
    let program = shell::root().join("target/gitea/bin/gitea");
    let gitea = [program.to_str().unwrap(), "--work-path", directory.to_str().unwrap()];
    let server = cluster.hold(&[&gitea[..], &["web"]].concat());
    let health = format!("{URL}/api/healthz");
    testkit::wait_until("Gitea", START_TIMEOUT, || {
        (cluster.inside("curl", &["--fail", "--noproxy", "*", &health]).code == 0).then_some(())
    });
    let create = format!("admin user create --admin --username owner --email owner@example.test --password {PASSWORD}");
    let _ = cluster.inside(gitea[0], &Vec::from_iter(gitea[1..].iter().copied().chain(create.split(' ')))).ok();
    server
}
