//! A real Gitea on a test machine, with the administrator `owner`.

use std::time::Duration;

use crate::Cluster;
use crate::cluster::Held;

/// Its address, as the host sees it.
pub const URL: &str = "http://localhost:3999";

/// The password of `owner`.
pub const PASSWORD: &str = "only-for-tests-1";

const START_TIMEOUT: Duration = Duration::from_secs(120);

/// It asks no outside service for updates or pictures.
const SETTINGS: &str = "I_AM_BEING_UNSAFE_RUNNING_AS_ROOT = true
[server]
HTTP_PORT = 3999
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

/// Start it on the loopback address of a host. It runs until the result is dropped.
///
/// # Panics
/// If it does not come up.
#[must_use]
pub fn start(cluster: &Cluster) -> Held {
    start_at(cluster, URL, "[server]\nHTTP_ADDR = 127.0.0.1\nDISABLE_SSH = true\n")
}

/// Start it for this URL, with more settings.
pub(crate) fn start_at(cluster: &Cluster, url: &str, settings: &str) -> Held {
    let directory = cluster.path("gitea");
    std::fs::create_dir_all(directory.join("custom/conf")).unwrap();
    std::fs::write(directory.join("custom/conf/app.ini"), format!("{SETTINGS}{settings}[server]\nROOT_URL = {url}/\n"))
        .unwrap();
    let program = testkit::cached("gitea/bin/gitea");
    let gitea = [program.to_str().unwrap(), "--work-path", directory.to_str().unwrap()];
    let server = cluster.hold(&[&gitea[..], &["web"]].concat());
    let health = format!("{url}/api/healthz");
    testkit::wait_until("Gitea", START_TIMEOUT, || {
        (cluster.inside("curl", &["--fail", "--noproxy", "*", &health]).code == 0).then_some(())
    });
    let create = format!("admin user create --admin --username owner --email owner@example.test --password {PASSWORD}");
    let _ = cluster.inside(gitea[0], &Vec::from_iter(gitea[1..].iter().copied().chain(create.split(' ')))).ok();
    server
}
