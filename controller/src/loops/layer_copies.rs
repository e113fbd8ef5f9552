//! Keeps each stack layer that a release uses on two hosts, by `controller_core::layer_copies`.

use std::collections::BTreeSet;
use std::time::Duration;

use api::cell::{HOSTS, PRESENCE};
use api::host::{STACK_LAYER, STACK_LIST};
use api::objects::ARTIFACTS;
use controller_core::layer_copies::{Holder, plan};
use stdx::Instant;
use store_client::Changed;
use types::host::HostState;
use types::{ApiError, Code, Digest};

use super::periodic::Periodic;
use crate::changes::stack::used_layers;
use crate::records::cluster::hosts;
use crate::records::state::Controller;

const INTERVAL: Duration = Duration::from_secs(10);

/// The time in which a host must list its layers, and fetch one.
const LIST_WAIT: Duration = Duration::from_secs(10);
const FETCH_WAIT: Duration = Duration::from_mins(10);

/// The wait after a failed pass, unless the hosts change. Each attempt may transfer whole layers.
const RETRY_AFTER: Duration = Duration::from_mins(5);

struct Copier {
    artifacts_changed: Changed,
    hosts_changed: Changed,
    /// `None` if the artifacts must be read.
    used: Option<BTreeSet<Digest>>,
    /// Whether a pass has succeeded since the last change of those layers or of the hosts.
    is_done: bool,
    /// The error of the last pass, with the time of the next attempt.
    failure: Option<(ApiError, Instant)>,
}

pub(super) fn periodic(controller: &Controller) -> std::io::Result<Periodic> {
    let (store, shutdown) = (&controller.store, &controller.shutdown);
    let mut copier = Copier {
        artifacts_changed: store.changed(&[ARTIFACTS.prefix()], shutdown)?,
        hosts_changed: store.changed(&[HOSTS.prefix(), PRESENCE.prefix()], shutdown)?,
        used: None,
        is_done: false,
        failure: None,
    };
    let pass = Box::new(move |controller: &Controller, _| copier.pass(controller));
    Ok(Periodic {
        first: INTERVAL,
        interval: INTERVAL,
        work: "copy stack layers to a second host",
        pass,
        subject: None,
    })
}

impl Copier {
    fn pass(&mut self, controller: &Controller) -> Result<(), ApiError> {
        if self.hosts_changed.take() {
            (self.is_done, self.failure) = (false, None);
        }
        if let Some((error, retry_at)) = &self.failure
            && os::clock::now() < *retry_at
        {
            return Err(error.clone());
        }
        if self.artifacts_changed.take() || self.used.is_none() {
            let before = self.used.take();
            self.used = Some(used_layers(&controller.store)?);
            self.is_done &= self.used == before;
        }
        if let Some(used) = &self.used
            && !self.is_done
        {
            // A host that did not list its layers has cost no transfer, and is asked again in the next pass.
            let (holders, listed) = holders(controller)?;
            if let Err(error) = fetch(controller, used, holders) {
                self.failure = Some((error.clone(), os::clock::now().after(RETRY_AFTER)));
                return Err(error);
            }
            listed?;
            self.is_done = true;
        }
        Ok(())
    }
}

/// The hosts that have listed their layers, and the error of one that has not.
fn holders(controller: &Controller) -> Result<(Vec<Holder>, Result<(), ApiError>), ApiError> {
    let present = PRESENCE.list(&controller.store, &[])?.0;
    if present.len() < 2 {
        return Ok((Vec::new(), Ok(())));
    }
    let mut outcome = Ok(());
    let mut holders = Vec::new();
    for presence in present.into_iter().map(|row| row.value) {
        let Some(record) = HOSTS.get(&controller.store, &[presence.host.as_str()])? else { continue };
        match hosts::client(controller, &presence.host).timeout(Some(LIST_WAIT)).call(&STACK_LIST, &[], &()) {
            Ok(layers) => holders.push(Holder {
                host: presence.host,
                layers,
                is_leaving: record.value.state == HostState::Draining && !record.value.restarting,
                is_fit: presence.unfit.is_none(),
            }),
            // It runs an earlier version. Its upgrade changes its presence, which starts another pass.
            Err(error) if error.code() == Some(Code::NoSuchEndpoint) => {}
            Err(error) => outcome = Err(hosts::told(&presence.host, error)),
        }
    }
    Ok((holders, outcome))
}

fn fetch(controller: &Controller, used: &BTreeSet<Digest>, holders: Vec<Holder>) -> Result<(), ApiError> {
    let mut outcome = Ok(());
    for (layer, host) in plan(used, holders) {
        let client = hosts::client(controller, &host).timeout(Some(FETCH_WAIT));
        if let Err(error) = client.call(&STACK_LAYER, &[layer.as_str()], &()) {
            outcome = Err(hosts::told(&host, error));
        }
    }
    outcome
}
