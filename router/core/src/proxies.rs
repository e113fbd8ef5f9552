//! Trusted proxies in front of this router: their address ranges and their forwarding headers.

use alloc::string::String;
use alloc::vec::Vec;
use core::net::IpAddr;

use http1::Headers;

/// Trusted address ranges. An empty list trusts no peer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Proxies(Vec<(IpAddr, u8)>);

impl Proxies {
    /// The empty list.
    pub const NONE: Proxies = Proxies(Vec::new());

    /// Returns the client behind a chain of proxies: the last untrusted address. Earlier entries are that client's unverified
    /// claims.
    pub(crate) fn client(&self, forwarded: &str) -> Option<IpAddr> {
        let row = forwarded.rsplit(',').map_while(|text| text.trim().parse::<IpAddr>().ok());
        // A proxy with a dual-stack socket may write IPv4 addresses as `::ffff:a.b.c.d`.
        let row = row.map(|address| address.to_canonical());
        row.clone().find(|address| !self.contains(*address)).or_else(|| row.last())
    }

    /// Adds an address, or a range such as `10.0.0.0/8`. Returns whether the text was valid.
    pub fn add(&mut self, text: &str) -> bool {
        let (address, prefix) = text.split_once('/').map_or((text, None), |(address, prefix)| (address, Some(prefix)));
        let Ok(address) = address.parse::<IpAddr>() else { return false };
        let longest = if address.is_ipv4() { 32 } else { 128 };
        let prefix = prefix.map_or(Some(longest), |text| text.parse().ok().filter(|prefix| *prefix <= longest));
        self.0.extend(prefix.map(|prefix| (address, prefix)));
        prefix.is_some()
    }

    /// Whether `address` lies in one of them.
    #[must_use]
    pub fn contains(&self, address: IpAddr) -> bool {
        let same = |one: u128, other: u128, bits: u8, prefix: u8| {
            one.checked_shr(u32::from(bits - prefix)) == other.checked_shr(u32::from(bits - prefix))
        };
        self.0.iter().any(|(range, prefix)| match (range, address) {
            (IpAddr::V4(range), IpAddr::V4(address)) => {
                same(u32::from(*range).into(), u32::from(address).into(), 32, *prefix)
            }
            (IpAddr::V6(range), IpAddr::V6(address)) => same((*range).into(), address.into(), 128, *prefix),
            _ => false,
        })
    }
}

/// Whether a header can be declared as set by trusted proxies.
#[must_use]
pub fn is_forwarding_header(name: &str) -> bool {
    let rest = name.get(..12).filter(|start| start.eq_ignore_ascii_case("x-forwarded-")).map(|_| &name[12..]);
    // The router removes that one in any case.
    rest.is_some_and(|rest| {
        !rest.is_empty()
            && rest.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
            && !rest.eq_ignore_ascii_case("server")
    })
}

/// The `X-Forwarded-*` headers of a trusted proxy.
#[derive(Debug, Default)]
pub(crate) struct Forwarded {
    /// Addresses, the client's first.
    pub(crate) client: Option<String>,
    pub(crate) proto: Option<&'static str>,
    pub(crate) port: Option<u16>,
    pub(crate) host: Option<String>,
}

impl Forwarded {
    /// Parses the conventional headers and ignores invalid values.
    pub(crate) fn by(headers: &Headers) -> Forwarded {
        let text = |name| headers.get_str(name).map(str::trim).filter(|text| !text.is_empty());
        let mut client = String::new();
        // A client must not be able to spoil the line that the proxy has added its address to.
        for line in headers.get_all("x-forwarded-for").map(String::from_utf8_lossy) {
            if !client.is_empty() {
                client.push_str(", ");
            }
            client.push_str(line.trim());
        }
        let proto = match text("x-forwarded-proto") {
            Some(proto) if proto.eq_ignore_ascii_case("https") => Some("https"),
            Some(proto) if proto.eq_ignore_ascii_case("http") => Some("http"),
            _ => None,
        };
        // Few proxies name the port, and apps put it into the links that they make.
        let usual = proto.map(|proto| if proto == "https" { 443 } else { 80 });
        let named = text("host").and_then(|host| host.rsplit_once(':')?.1.parse().ok());
        Forwarded {
            client: (!client.is_empty()).then_some(client),
            proto,
            port: text("x-forwarded-port").and_then(|port| port.parse().ok()).or(named).or(usual),
            host: text("x-forwarded-host").map(String::from),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_read_and_kept_to() {
        let mut proxies = Proxies::default();
        for range in ["10.1.0.0/16", "192.0.2.7", "2001:db8::/32"] {
            assert!(proxies.add(range), "{range}");
        }
        for bad in ["", "10.0.0.0/33", "10.0.0/8", "proxy.example", "::/129", "10.0.0.0/"] {
            assert!(!proxies.add(bad), "{bad}");
        }
        let has = |address: &str| proxies.contains(address.parse().unwrap());
        assert!(has("10.1.255.1") && has("192.0.2.7") && has("2001:db8:1::1"));
        assert!(!has("10.2.0.1") && !has("192.0.2.8") && !has("2001:db9::1") && !has("::ffff:10.1.0.1"));
        assert_eq!(proxies.client("1.1.1.1, 203.0.113.9, 10.1.0.1"), "203.0.113.9".parse().ok());
        assert_eq!(proxies.client("::ffff:203.0.113.9, ::ffff:10.1.0.1"), "203.0.113.9".parse().ok());
        assert_eq!(proxies.client("1.1.1.1, unknown"), None);
        let mut all = Proxies::default();
        assert!(all.add("0.0.0.0/0") && all.add("::/0"));
        assert!(all.contains("203.0.113.1".parse().unwrap()) && all.contains("::1".parse().unwrap()));
    }
}
