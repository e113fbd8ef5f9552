//! Reads and configures WireGuard interfaces over generic netlink (`linux/wireguard.h`).

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::net::IpAddr;

use netlink_packet_core::{
    Emitable, NLM_F_ACK, NLM_F_DUMP, NLM_F_REQUEST, NLMSG_DONE, NLMSG_ERROR, NetlinkMessage, ParseableParametrized,
};
use netlink_packet_generic::ctrl::nlas::GenlCtrlAttrs;
use netlink_packet_generic::ctrl::{GenlCtrl, GenlCtrlCmd};
use netlink_packet_generic::{GenlFamily, GenlHeader, GenlMessage};
use netlink_packet_wireguard::{
    WireguardAddressFamily, WireguardAllowedIp, WireguardAllowedIpAttr as RangeAttribute,
    WireguardAttribute as Attribute, WireguardCmd, WireguardMessage, WireguardPeer,
    WireguardPeerAttribute as PeerAttribute, WireguardPeerFlags,
};
use netlink_sys::{Socket, SocketAddr};
use nix::libc::NETLINK_GENERIC;
use nix::sys::socket::{setsockopt, sockopt::ReceiveTimeout};
use nix::sys::time::{TimeVal, TimeValLike};

use crate::core::subnet::Subnet;
use crate::core::tunnel::{KernelPeer, PeerChange, PrivateKey, PublicKey};
use crate::error::NetError;
use crate::limits::{KEEPALIVE_SECONDS, NETLINK_WAIT, NFT_REPLY_BYTES, PEERS_PER_MESSAGE};
use crate::nft::{messages, receive};

/// Whether the kernel has WireGuard. Its module is loaded if necessary.
#[must_use]
pub fn has_wireguard() -> bool {
    Wireguard::open().is_ok()
}

/// The state of an interface.
#[derive(Debug, Default)]
pub(crate) struct Device {
    pub(crate) private_key: Option<PrivateKey>,
    /// The kernel derives it from the private key.
    pub(crate) public_key: PublicKey,
    pub(crate) port: u16,
    pub(crate) peers: BTreeMap<PublicKey, KernelPeer>,
}

/// A socket in the network namespace of the thread that opened it. It is not used again after an error.
pub(crate) struct Wireguard {
    socket: Socket,
    family: u16,
}

impl Wireguard {
    pub(crate) fn open() -> Result<Wireguard, NetError> {
        let open = || -> io::Result<Option<Wireguard>> {
            let socket = Socket::new(NETLINK_GENERIC)?;
            socket.bind_auto()?;
            setsockopt(&socket, ReceiveTimeout, &TimeVal::seconds(NETLINK_WAIT.as_secs().cast_signed()))?;
            let nlas = vec![GenlCtrlAttrs::FamilyName(WireguardMessage::family_name().to_owned())];
            let replies = match exchange(&socket, 0, NLM_F_ACK, GenlCtrl { cmd: GenlCtrlCmd::GetFamily, nlas }) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
                replies => replies?,
            };
            let family = replies.into_iter().flat_map(|reply| reply.nlas).find_map(|attribute| match attribute {
                GenlCtrlAttrs::FamilyId(family) => Some(family),
                _ => None,
            });
            Ok(family.map(|family| Wireguard { socket, family }))
        };
        let failed = |source| NetError::Netlink { action: "look up", subject: "WireGuard".to_owned(), source };
        open().map_err(failed)?.ok_or(NetError::NoWireguard)
    }

    pub(crate) fn device(&self, name: &str) -> Result<Device, NetError> {
        let request =
            WireguardMessage { cmd: WireguardCmd::GetDevice, attributes: vec![Attribute::IfName(name.to_owned())] };
        let failed = |source| NetError::Netlink { action: "read WireGuard link", subject: name.to_owned(), source };
        let replies = exchange(&self.socket, self.family, NLM_F_DUMP, request).map_err(failed)?;
        let mut device = Device::default();
        for attribute in replies.into_iter().flat_map(|reply| reply.attributes) {
            match attribute {
                Attribute::PrivateKey(key) => device.private_key = Some(PrivateKey::new(key)),
                Attribute::PublicKey(key) => device.public_key = key,
                Attribute::ListenPort(port) => device.port = port,
                Attribute::Peers(peers) => peers.iter().for_each(|peer| read_peer(peer, &mut device.peers)),
                _ => {}
            }
        }
        Ok(device)
    }

    /// Set the key and the port. A new key ends all sessions.
    pub(crate) fn set_identity(&self, name: &str, key: &PrivateKey, port: u16) -> Result<(), NetError> {
        self.set(name, vec![Attribute::PrivateKey(key.bytes()), Attribute::ListenPort(port)])
    }

    pub(crate) fn change_peers(&self, name: &str, changes: &[PeerChange]) -> Result<(), NetError> {
        let mut parts = changes.chunks(PEERS_PER_MESSAGE);
        parts.try_for_each(|part| self.set(name, vec![Attribute::Peers(part.iter().map(write_peer).collect())]))
    }

    fn set(&self, name: &str, mut attributes: Vec<Attribute>) -> Result<(), NetError> {
        attributes.insert(0, Attribute::IfName(name.to_owned()));
        let request = WireguardMessage { cmd: WireguardCmd::SetDevice, attributes };
        let failed =
            |source| NetError::Netlink { action: "configure WireGuard link", subject: name.to_owned(), source };
        exchange(&self.socket, self.family, NLM_F_ACK, request).map(drop).map_err(failed)
    }
}

/// Send a request, and collect the replies up to its acknowledgement or the end of its dump.
fn exchange<T>(socket: &Socket, family: u16, flags: u16, payload: T) -> io::Result<Vec<T>>
where
    T: GenlFamily + Emitable + ParseableParametrized<[u8], GenlHeader> + Debug,
{
    let mut payload = GenlMessage::from_payload(payload);
    payload.set_resolved_family_id(family);
    let mut request = NetlinkMessage::from(payload);
    request.header.flags = NLM_F_REQUEST | flags;
    request.finalize();
    let mut bytes = vec![0; request.buffer_len()];
    request.serialize(&mut bytes);
    socket.send_to(&bytes, &SocketAddr::new(0, 0), 0)?;
    let mut replies = Vec::new();
    let mut buffer = vec![0; NFT_REPLY_BYTES];
    loop {
        for message in messages(receive(socket, &mut buffer)?) {
            if matches!(message.message_type(), NLMSG_ERROR | NLMSG_DONE) {
                return match message.payload().first_chunk().map_or(0, |code| i32::from_ne_bytes(*code)) {
                    0 => Ok(replies),
                    code => Err(io::Error::from_raw_os_error(code.saturating_neg())),
                };
            }
            // The decoder's error may quote the message, which contains the private key.
            let reply = GenlMessage::<T>::parse_with_param(message.payload(), message.message_type());
            replies.push(reply.map_err(|_| io::Error::other("the kernel's reply cannot be decoded"))?.payload);
        }
    }
}

/// A peer with many ranges continues in the next message.
fn read_peer(attributes: &WireguardPeer, peers: &mut BTreeMap<PublicKey, KernelPeer>) {
    let key = attributes.iter().find_map(|attribute| match attribute {
        PeerAttribute::PublicKey(key) => Some(*key),
        _ => None,
    });
    let Some(key) = key else { return };
    let peer = peers.entry(key).or_default();
    for attribute in attributes.iter() {
        match attribute {
            PeerAttribute::Endpoint(endpoint) => peer.endpoint = Some(*endpoint),
            PeerAttribute::PersistentKeepalive(seconds) => peer.keepalive_s = *seconds,
            PeerAttribute::LastHandshake(time) => peer.handshake_s = u64::try_from(time.seconds).unwrap_or(0),
            PeerAttribute::AllowedIps(ranges) => peer.allowed.extend(ranges.iter().map(read_range)),
            _ => {}
        }
    }
}

fn read_range(attributes: &WireguardAllowedIp) -> Option<Subnet> {
    let mut address = None;
    let mut prefix = None;
    for attribute in attributes.iter() {
        match attribute {
            RangeAttribute::IpAddr(IpAddr::V4(found)) => address = Some(*found),
            RangeAttribute::Cidr(found) => prefix = Some(*found),
            _ => {}
        }
    }
    Subnet::of(address?, prefix?)
}

fn write_peer(change: &PeerChange) -> WireguardPeer {
    match *change {
        PeerChange::Remove(key) => {
            WireguardPeer(vec![PeerAttribute::PublicKey(key), PeerAttribute::Flags(WireguardPeerFlags::RemoveMe)])
        }
        PeerChange::Set { public_key, subnet, endpoint } => {
            let range = WireguardAllowedIp(vec![
                RangeAttribute::Family(WireguardAddressFamily::Ipv4),
                RangeAttribute::IpAddr(subnet.base().into()),
                RangeAttribute::Cidr(subnet.prefix()),
            ]);
            let mut attributes = vec![
                PeerAttribute::PublicKey(public_key),
                PeerAttribute::Flags(WireguardPeerFlags::ReplaceAllowedIps),
                PeerAttribute::AllowedIps(vec![range]),
                // Setting it starts the first handshake, before any job has sent a packet.
                PeerAttribute::PersistentKeepalive(KEEPALIVE_SECONDS),
            ];
            attributes.extend(endpoint.map(|endpoint| PeerAttribute::Endpoint(endpoint.into())));
            WireguardPeer(attributes)
        }
    }
}
