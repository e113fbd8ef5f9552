//! Resolves host names as the system does.
//!
//! The Linux binary is linked statically. Its C library would load the system's NSS modules, which may belong to another
//! version, so the system's `getent` is run instead. The C library is used on other systems, and in a root without `getent`.

use std::cell::RefCell;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs as _};
use std::process::{Command, Stdio};

use ureq::config::Config;
use ureq::http::Uri;
use ureq::unversioned::resolver::{ResolvedSocketAddrs, Resolver};
use ureq::unversioned::transport::NextTimeout;

/// The most addresses of one host that are tried.
const ADDRESSES_MAX: usize = 16;

/// Returns the addresses of a host name, or none if the name is unknown.
type Lookup = Box<dyn Fn(&str) -> io::Result<Vec<IpAddr>>>;

thread_local! {
    static CONFINED: RefCell<Option<Lookup>> = const { RefCell::new(None) };
}

/// For the rest of this thread's life, resolve names with `lookup` alone and use no proxy. For a thread in another network
/// namespace, to which the host's resolvers and proxies do not apply.
pub fn confine_thread(lookup: impl Fn(&str) -> io::Result<Vec<IpAddr>> + 'static) {
    CONFINED.set(Some(Box::new(lookup)));
}

/// Whether this thread has called [`confine_thread`].
pub(crate) fn is_confined() -> bool {
    CONFINED.with_borrow(Option::is_some)
}

/// [`resolve`] as ureq's resolver.
#[derive(Debug)]
pub(crate) struct SystemResolver;

impl Resolver for SystemResolver {
    fn resolve(&self, url: &Uri, _: &Config, _: NextTimeout) -> Result<ResolvedSocketAddrs, ureq::Error> {
        let host = url.host().ok_or(ureq::Error::HostNotFound)?;
        let mut found = self.empty();
        for address in resolve(host.trim_matches(['[', ']']), port_of(url))? {
            found.push(address);
        }
        if found.is_empty() { Err(ureq::Error::HostNotFound) } else { Ok(found) }
    }
}

/// The port of a URL, or the default of its scheme.
pub(crate) fn port_of(url: &Uri) -> u16 {
    url.port_u16().unwrap_or(if url.scheme_str() == Some("https") { 443 } else { 80 })
}

/// The addresses of a host, in the system's order of preference. Empty if the name is unknown.
pub(crate) fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    Ok(addresses(host)?.into_iter().take(ADDRESSES_MAX).map(|address| SocketAddr::new(address, port)).collect())
}

fn addresses(host: &str) -> io::Result<Vec<IpAddr>> {
    if let Ok(address) = host.parse() {
        return Ok(vec![address]);
    }
    if host == "localhost" {
        return Ok(vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()]);
    }
    let plain = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'.' | b'_');
    if !host.bytes().all(plain) || host.starts_with('-') {
        return Ok(Vec::new());
    }
    if let Some(found) = CONFINED.with_borrow(|lookup| lookup.as_ref().map(|lookup| lookup(host))) {
        return found;
    }
    if cfg!(target_os = "linux") {
        match Command::new("getent").args(["ahosts", host]).stdin(Stdio::null()).output() {
            Ok(output) => return Ok(listed(&String::from_utf8_lossy(&output.stdout))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(io::Error::new(error.kind(), format!("resolve {host} with getent: {error}"))),
        }
    }
    Ok((host, 0).to_socket_addrs().into_iter().flatten().map(|address| address.ip()).collect())
}

/// Parse the output of `getent ahosts`, which repeats each address for every socket type.
fn listed(text: &str) -> Vec<IpAddr> {
    let mut found: Vec<IpAddr> = Vec::new();
    for address in text.lines().filter_map(|line| line.split_whitespace().next()?.parse().ok()) {
        if !found.contains(&address) {
            found.push(address);
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_taken_once_and_in_order() {
        let text =
            "2001:db8::1    STREAM example.com\n2001:db8::1    DGRAM  \n192.0.2.1      STREAM \nfe80::1%eth0 STREAM\n";
        let wanted: Vec<IpAddr> = vec!["2001:db8::1".parse().unwrap(), "192.0.2.1".parse().unwrap()];
        assert_eq!(listed(text), wanted);
    }

    #[test]
    fn a_confined_thread_uses_only_its_own_lookup() {
        let confined = os::thread::spawn("confined", || {
            confine_thread(|name| {
                Ok((name == "logs.test").then_some(Ipv4Addr::LOCALHOST.into()).into_iter().collect())
            });
            (is_confined(), addresses("logs.test").unwrap().len(), addresses("other.test").unwrap().len())
        });
        assert_eq!(confined.unwrap().join().unwrap(), (true, 1, 0));
        assert!(!is_confined());
    }

    #[test]
    fn names_are_no_options() {
        assert_eq!(addresses("-s").unwrap(), Vec::<IpAddr>::new());
        assert_eq!(addresses("127.0.0.1").unwrap().len() + addresses("localhost").unwrap().len(), 3);
    }
}
