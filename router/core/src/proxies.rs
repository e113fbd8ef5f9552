//! Trusted proxies in front of this router: their address ranges and their forwarding headers.

use alloc::string::String;
use core::net::{IpAddr, SocketAddr};

use http1::Headers;
use types::ranges::{Range, Ranges};

/// Trusted address ranges. An empty list trusts no peer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Proxies(pub Ranges);

impl Proxies {
    /// The empty list.
    pub const NONE: Proxies = Proxies(Ranges::NONE);

    /// Returns the client behind a chain of proxies: the last untrusted address. Earlier entries are that client's unverified
    /// claims.
    pub(crate) fn client(&self, forwarded: &str) -> Option<IpAddr> {
        let mut client = None;
        for text in forwarded.rsplit(',').map(str::trim) {
            // Some proxies add the port, and one with a dual-stack socket may write IPv4 addresses as `::ffff:a.b.c.d`.
            let address = text.parse().or_else(|_| text.parse().map(|end: SocketAddr| end.ip())).ok()?.to_canonical();
            client = Some(address);
            if !self.contains(address) {
                break;
            }
        }
        client
    }

    /// Adds an address, or a range such as `10.0.0.0/8`. Returns whether the text was valid.
    pub fn add(&mut self, text: &str) -> bool {
        let Some(range) = Range::around(text) else { return false };
        self.0 = self.0.with(&Ranges::new([range].into()));
        true
    }

    /// Whether `address` lies in one of them.
    #[must_use]
    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.contains(address)
    }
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
        assert_eq!(proxies.client("unknown, 10.1.0.1"), None);
        assert_eq!(proxies.client("1.1.1.1, 203.0.113.9:4711"), "203.0.113.9".parse().ok());
        let mut all = Proxies::default();
        assert!(all.add("0.0.0.0/0") && all.add("::/0"));
        assert!(all.contains("203.0.113.1".parse().unwrap()) && all.contains("::1".parse().unwrap()));
    }
}
