//! Follows the requests of previews. A preview sleeps and wakes as a whole, with its workers and its datastores.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::thread::JoinHandle;

use api::discovery::Load;
use controller_core::sleep::{Action, Rest, Seen};
use stdx::Instant;
use store_client::table::Row;
use types::AppId;
use types::app::{App, Wake};
use types::preview::PreviewPhase;

use crate::changes::previews::sleep;
use crate::records::previews::group_of;
use crate::records::state::Controller;

#[derive(Default)]
pub(super) struct Previews {
    rests: BTreeMap<AppId, Rest>,
    /// Waking waits for datastores, so each preview has a thread for it.
    waking: BTreeMap<AppId, JoinHandle<()>>,
}

impl Previews {
    /// Returns whether no request waits for a preview.
    pub(super) fn check<'a>(
        &mut self,
        now: Instant,
        controller: &Arc<Controller>,
        apps: impl Iterator<Item = &'a App>,
        loads: &BTreeMap<String, Row<Load>>,
    ) -> bool {
        self.waking.retain(|_, thread| !thread.is_finished());
        let mut earlier = std::mem::take(&mut self.rests);
        let mut is_done = true;
        let mut groups: BTreeMap<&AppId, Vec<&App>> = BTreeMap::new();
        apps.for_each(|app| groups.entry(group_of(app).unwrap_or(&app.id)).or_default().push(app));
        for (id, all) in groups {
            let Some(app) = all.iter().copied().find(|app| app.id == *id) else { continue };
            let Some(preview) = app.preview.as_ref().filter(|preview| preview.phase == PreviewPhase::Ready) else {
                continue;
            };
            let seen = seen(&all, loads);
            let rest =
                self.rests.entry(app.id.clone()).or_insert(earlier.remove(&app.id).unwrap_or(Rest::begin(now, seen)));
            let action = rest.look_without_inspection(now, &Wake { count: 1, idle_s: preview.settings.idle_s }, seen);
            let is_half_asleep = preview.sleep.as_ref().is_some_and(|sleep| !sleep.includes_datastores);
            match action {
                _ if self.waking.contains_key(&app.id) => is_done = false,
                Some(Action::Wake(_)) => {
                    is_done = false;
                    self.wake(controller, app);
                }
                None if !is_half_asleep => {}
                Some(Action::Sleep | Action::Inspect(_)) | None => {
                    if let Err(error) = sleep::fall_asleep(controller, &app.id) {
                        log::debug!(app:% = app.name, error:% = error; "failed to put a preview to sleep; retrying");
                    }
                }
            }
        }
        is_done
    }

    fn wake(&mut self, controller: &Arc<Controller>, app: &App) {
        let controller = Arc::clone(controller);
        let id = app.id.clone();
        let wake = move || {
            if let Err(error) = sleep::wake(&controller, &id) {
                log::warn!(app:% = id, error:% = error; "failed to wake a preview; retrying");
            }
        };
        self.waking.extend(os::thread::spawn("wake", wake).ok().map(|thread| (app.id.clone(), thread)));
    }
}

/// The load of all of a preview's services.
fn seen(all: &[&App], loads: &BTreeMap<String, Row<Load>>) -> Seen {
    let own = all.iter().flat_map(|app| {
        let prefix = format!("{}-", app.service_prefix());
        loads.range(prefix.clone()..).take_while(move |(id, _)| id.starts_with(&prefix))
    });
    own.fold(
        Seen { count: u32::from(!all.iter().any(|app| app.is_sleeping_preview())), ..Seen::default() },
        |sum, (_, row)| Seen {
            waiting: sum.waiting + row.value.waiting,
            open: sum.open + row.value.open,
            requests: sum.requests.saturating_add(row.value.requests),
            ..sum
        },
    )
}
