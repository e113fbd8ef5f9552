//! Reads the connections to git repositories. Their secrets stay sealed.

use api::objects::{APPS, CONNECTION_STATES, CONNECTIONS, RELEASES};
use appspec::next_release::META_COMMIT;
use store_client::{StoreClient, StoreError};

use crate::core::observation::Repository;

pub(super) fn read(store: &StoreClient) -> Result<Vec<Repository>, StoreError> {
    let mut all = Vec::new();
    for record in CONNECTIONS.select(store, |row| Some(row.value))?.into_iter() {
        let id = [record.app.as_str()];
        // An app in the trash keeps its connection.
        let Some(app) = APPS.get(store, &id)? else { continue };
        let state = CONNECTION_STATES.get(store, &id)?.map(|row| row.value);
        let mut state = state.filter(|state| state.connection == record.id).unwrap_or_default();
        state.pull_requests.clear();
        let release = app.value.release.map(|id| RELEASES.get(store, &[id.as_str()])).transpose()?.flatten();
        let running = release.and_then(|mut row| row.value.meta.remove(META_COMMIT));
        all.push(Repository { hold: record.hold(&state, running.as_deref()), app: record.app, state, running });
    }
    Ok(all)
}
