//! Reconciles the member slots of datastores with the plan of [`controller_core::datastore::seats`]. A slot's volume pins its job to
//! its host.

use std::collections::BTreeMap;
use std::time::Duration;

use api::cell::{HOSTS, PRESENCE};
use controller_core::datastore::REPLACE_AFTER;
use stdx::Instant;
use stdx::IntoTree as _;
use types::datastore::View;
use types::host::HostState;
use types::{ApiError, HostId};

use super::periodic::{Periodic, Subject};
use crate::changes::datastores::slots;
use crate::operations::datastore_restore;
use crate::records::state::Controller;

/// How often they are looked at. No failover waits for this.
const LOOK: Duration = Duration::from_secs(2);

pub(super) fn periodic() -> Periodic {
    let mut away = BTreeMap::new();
    Periodic {
        first: LOOK,
        interval: LOOK,
        work: "replace the members of datastores",
        pass: Box::new(move |controller, _| look(controller, &mut away)),
        subject: Some(Subject {
            prefix: api::datastore::WANTED.prefix(),
            has_work: |store| Ok(api::datastore::WANTED.count(store, &[])? > 0),
        }),
    }
}

fn look(controller: &Controller, away: &mut BTreeMap<HostId, Instant>) -> Result<(), ApiError> {
    let (views, now) = (api::datastore::views(&controller.store)?, os::clock::now());
    if views.is_empty() {
        away.clear();
        return Ok(());
    }
    views.iter().try_for_each(|view| datastore_restore::adopt(controller, view))?;
    let present = PRESENCE.list(&controller.store, &[])?.0;
    let hosts = views.iter().flat_map(|view| view.wanted.seats.values()).map(|seat| &seat.host);
    let absent = hosts.filter(|host| present.iter().all(|row| row.id != host.as_str()));
    *away = absent.map(|host| (host.clone(), away.get(host).copied().unwrap_or(now))).into_map();
    let lost =
        away.iter().filter(|(_, since)| now.since(**since) >= REPLACE_AFTER).map(|(host, _)| host.clone()).into_set();
    let draining = HOSTS.list(&controller.store, &[])?.0.into_iter().filter(|row| row.value.state != HostState::Up);
    let draining = Vec::from_iter(draining.map(|row| row.value.id));
    // Sleeping previews must cost nothing.
    let needs_care = |view: &&View| {
        let is_left =
            view.wanted.seats.values().any(|seat| draining.contains(&seat.host) || away.contains_key(&seat.host));
        !view.wanted.asleep || !view.members.is_empty() || is_left
    };
    // One that fails does not keep the others waiting.
    Vec::from_iter(views.iter().filter(needs_care).map(|view| slots::tend(controller, view.wanted.app.as_str(), &lost)))
        .into_iter()
        .collect()
}
