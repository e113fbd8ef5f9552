//! Changes the transports to other hosts.

use super::Owner;
use crate::core::tunnel::Transports;
use crate::error::NetError;
use crate::events::Changes;
use crate::limits::{OVERLAY_BYTES, TUNNEL_BYTES};
use crate::overlay;
use crate::tunnel::{self, Tunnels};

impl Owner {
    /// Rules come first, then links, and routes last: traffic moves only to a link that is ready and filtered.
    pub(super) fn encrypt(&mut self, transports: Transports) -> Result<Tunnels, NetError> {
        let Some(overlay) = &mut self.options.overlay else { return Err(NetError::NoOverlay) };
        if overlay.transports.active.is_none() && transports.active.is_some() {
            self.ways.straight.clear();
            // The known path MTUs were measured with smaller headers.
            self.ways.narrow.values_mut().for_each(|bytes| *bytes -= TUNNEL_BYTES - OVERLAY_BYTES);
        }
        overlay.transports = transports;
        self.exemptions.iter().for_each(|exemptions| exemptions.update(&self.options));
        self.ways.near = overlay::near(&self.netlink, &self.options, self.uplink.as_ref())?;
        self.replace_rules()?;
        let mut changes = Changes::default();
        self.check_links(&mut changes, &mut Vec::new())?;
        self.changes.all_links |= changes.all_links;
        let tunnels = tunnel::ensure(&self.netlink, &self.options, self.mtu, &mut Vec::new())?;
        overlay::lead(&self.netlink, &self.options, &self.ways)?;
        Ok(tunnels)
    }

    /// Only the active tunnel's failure is an error of the network. That of the other one holds up a change.
    pub(super) fn check_tunnels(&mut self, restored: &mut Vec<String>) -> Result<(), NetError> {
        let mut tunnels = tunnel::ensure(&self.netlink, &self.options, self.mtu, restored)?;
        let active = self.options.active_tunnel().and_then(|active| tunnels.remove(&active.generation));
        active.transpose().map(drop)
    }
}
