//! Reachability checks by ICMP echo (RFC 792).

use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::AsRawFd;
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, SockaddrIn, recv, sendto, setsockopt, socket,
    sockopt::{BindToDevice, ReceiveTimeout},
};
use nix::sys::time::{TimeVal, TimeValLike};

/// An IPv4 header without options, and that of an echo.
const HEADERS: usize = 28;

/// Send an echo request of `bytes` bytes, headers included, and return whether the reply arrived in time.
///
/// # Errors
/// If it cannot be sent: there is no route, or the packet exceeds the MTU.
pub fn ping(to: Ipv4Addr, bytes: usize, limit: Duration) -> io::Result<bool> {
    ping_through(None, to, bytes, limit)
}

/// As [`ping`], but the request leaves through `link`, if there is one. The reply may arrive on any interface.
pub(crate) fn ping_through(link: Option<&str>, to: Ipv4Addr, bytes: usize, limit: Duration) -> io::Result<bool> {
    let open = || socket(AddressFamily::Inet, SockType::Raw, SockFlag::SOCK_CLOEXEC, SockProtocol::Icmp);
    let echo = open()?;
    let bound =
        link.map(|link| open().and_then(|bound| setsockopt(&bound, BindToDevice, &link.into()).map(|()| bound)));
    let bound = bound.transpose()?;
    let sender = bound.as_ref().unwrap_or(&echo);
    let mark = os::entropy::seed().to_be_bytes();
    // The rest of a header is a number of ours, by which the answer is known.
    let mut packet = vec![8, 0, 0, 0, mark[0], mark[1], mark[2], mark[3]];
    packet.resize(bytes.saturating_sub(HEADERS - packet.len()).max(packet.len()), 0);
    let sum = checksum(&packet).to_be_bytes();
    packet[2..4].copy_from_slice(&sum);
    sendto(sender.as_raw_fd(), &packet, &SockaddrIn::from(SocketAddrV4::new(to, 0)), MsgFlags::empty())?;
    let deadline = os::clock::now().after(limit);
    let mut answer = [0; 2048];
    loop {
        let left = deadline.since(os::clock::now());
        if left.is_zero() {
            return Ok(false);
        }
        let left = TimeVal::microseconds(i64::try_from(left.as_micros()).unwrap_or(i64::MAX));
        setsockopt(&echo, ReceiveTimeout, &left)?;
        match recv(echo.as_raw_fd(), &mut answer, MsgFlags::empty()) {
            // A raw socket receives every ICMP packet for this machine.
            Ok(got) if is_answer(&answer[..got], to, &packet) => return Ok(true),
            Ok(_) | Err(Errno::EINTR) => {}
            Err(Errno::EAGAIN) => return Ok(false),
            Err(error) => return Err(error.into()),
        }
    }
}

fn is_answer(answer: &[u8], from: Ipv4Addr, asked: &[u8]) -> bool {
    let Some(echo) = answer.get(20..).filter(|_| answer[12..16] == from.octets()) else { return false };
    echo.first() == Some(&0) && echo.get(4..8) == asked.get(4..8)
}

/// See RFC 1071.
fn checksum(bytes: &[u8]) -> u16 {
    let words = bytes.chunks(2).map(|pair| u32::from(pair[0]) << 8 | u32::from(pair.get(1).copied().unwrap_or(0)));
    let mut sum: u32 = words.sum();
    while sum > 0xffff {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    !u16::try_from(sum).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checksum_is_that_of_the_rfc() {
        assert_eq!(checksum(&[0x00, 0x01, 0xf2, 0x03, 0xf4, 0xf5, 0xf6, 0xf7]), !0xddf2);
        assert_eq!(checksum(&[0xff]), !0xff00);
    }
}
