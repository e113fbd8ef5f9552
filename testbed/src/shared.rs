//! A cluster that the tests of one process use in turn, which saves each of them a start and a stop.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::ops::Deref;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use api::objects;
use store_client::StoreClient;

use crate::Cluster;
use crate::cluster::{COMMON_LAYERS, Options};

/// The clusters that no test uses at the moment. Their janitors remove them when the process ends.
static IDLE: Mutex<Vec<(Cluster, State)>> = Mutex::new(Vec::new());

/// The time that the controller gets to finish deleting a test's apps.
const RESET_TIMEOUT: Duration = Duration::from_secs(10);

/// The rows of a cluster that a later test could notice.
type State = BTreeSet<String>;

/// A cluster of one host with default settings, lent to one test.
///
/// The test's apps and tokens are deleted afterwards. The cluster is lent again only if that leaves it as it was when it was new.
#[derive(Debug)]
pub struct Shared(Option<(Cluster, State)>);

impl Shared {
    /// Take an idle cluster, or start one.
    #[must_use]
    pub fn take() -> Shared {
        let idle = IDLE.lock().unwrap_or_else(PoisonError::into_inner).pop();
        Shared(idle.or_else(|| {
            let cluster = Cluster::start(Options::default());
            cluster.load_layers(&COMMON_LAYERS);
            let state = state(&cluster);
            Some((cluster, state))
        }))
    }
}

impl Deref for Shared {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.0.as_ref().expect("it has a cluster until it is dropped").0
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        let Some((cluster, new)) = self.0.take().filter(|_| !std::thread::panicking()) else { return };
        reset(&cluster);
        if testkit::wait_for(RESET_TIMEOUT, || (state(&cluster) == new).then_some(())).is_some() {
            IDLE.lock().unwrap_or_else(PoisonError::into_inner).push((cluster, new));
        } else {
            let changed = Vec::from_iter(state(&cluster).symmetric_difference(&new).cloned());
            // Not with `say`, whose output a test that passes would hide.
            let _ = writeln!(std::io::stderr(), "testbed: a test changed the shared cluster: {changed:?}");
        }
    }
}

fn store(cluster: &Cluster) -> StoreClient {
    StoreClient::new(&api::paths::store_socket(&cluster.path("run")))
}

/// Delete what tests usually create. Whatever stays shows in the state.
fn reset(cluster: &Cluster) {
    let store = store(cluster);
    let apps = objects::APPS.select(&store, |row| Some(row.value)).unwrap().into_iter();
    for app in apps.filter(|app| !app.is_system() && app.datastore().is_none()) {
        let _ = cluster.slipway(&["delete", app.name.as_str(), "--yes", "--purge"]);
    }
    for entry in objects::TRASH.select(&store, Some).unwrap() {
        let _ = cluster.slipway(&["trash", "purge", &entry.id, "--yes"]);
    }
    for token in objects::TOKENS.select(&store, Some).unwrap() {
        let _ = cluster.controller().call(&api::controller::TOKEN_DELETE, &[&token.id], &());
    }
    for image in images(&store) {
        let _ = cluster.slipway(&["image", "remove", &image]);
    }
    // The client's logins.
    let _ = std::fs::remove_dir_all(cluster.path("home/.config"));
}

fn images(store: &StoreClient) -> impl Iterator<Item = String> {
    let artifacts = objects::ARTIFACTS.select(store, |row| Some(row.value)).unwrap().into_iter();
    artifacts.filter(types::app::Artifact::is_named_image).filter_map(|artifact| Some(artifact.image?.name))
}

fn state(cluster: &Cluster) -> State {
    let store = store(cluster);
    let prefixes = [
        objects::APPS.prefix(),
        objects::APP_NAMES.prefix(),
        objects::TRASH.prefix(),
        objects::ROUTES.prefix(),
        objects::TOKENS.prefix(),
        objects::SSH_KEYS.prefix(),
        objects::PROVIDERS.prefix(),
        objects::RESOURCES.prefix(),
        objects::REGISTRIES.prefix(),
        objects::SINKS.prefix(),
        objects::NETWORK.prefix(),
        objects::SETTINGS.prefix(),
    ];
    let records = prefixes.into_iter().flat_map(|prefix| store.scan(prefix).map(Result::unwrap));
    // This setting counts the events.
    let records = records.filter(|record| record.key != objects::SETTINGS.key(&["events"]));
    records.map(|record| format!("{} at {}", record.key, record.revision)).chain(images(&store)).collect()
}
