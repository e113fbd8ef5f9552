//! `ports` and `expose`.

use std::net::IpAddr;
use std::ops::RangeInclusive;

use super::{Decoder, last_of_each};
use crate::limits::NODE_BYTES;
use crate::node::Field;
use crate::{Error, Port, Protocol, keys};

impl Decoder<'_, '_> {
    /// Reads the list `ports` or `expose` of a service.
    pub(super) fn ports(&mut self, service: &Field, list: &str) -> Result<Vec<Port>, Error> {
        let items = service.items_of(list);
        let mut ports = Vec::new();
        for item in &items {
            if list == "expose" && item.text().is_empty() {
                keys::ignore(self.reader, item, "the entry is empty");
                continue;
            }
            let expanded = if item.is_map() { vec![long_form(item)?] } else { short_form(item)? };
            if list == "expose" && item.text().contains(':') {
                return Err(item.expected("a port of the container, such as 8080 or 53/udp"));
            }
            self.reader.budget.spend(expanded.len() * NODE_BYTES, || item.node.location())?;
            ports.extend(expanded.into_iter().map(|port| (port, item)));
        }
        let ports = last_of_each(ports, |(port, _)| {
            (port.host_ip.unwrap_or([0; 4].into()), port.published.clone(), port.target, port.protocol as u8)
        });
        ports.iter().enumerate().for_each(|(index, (_, item))| self.locate(service, list, index, item));
        Ok(ports.into_iter().map(|(port, _)| port).collect())
    }
}

fn long_form(item: &Field) -> Result<Port, Error> {
    let target = item.require("target")?;
    let published = item.get("published").filter(|field| !field.text().is_empty());
    if let Some(published) = published.as_ref().filter(|field| range(field.text()).is_none()) {
        return Err(published.expected("a port or a range such as 8080-8089"));
    }
    Ok(Port {
        target: number(target.text())
            .filter(|port| *port != 0)
            .ok_or_else(|| target.expected("a port from 1 to 65535"))?,
        published: published.map(|field| field.text().to_owned()),
        host_ip: item.read("host_ip", |field| address(field.text()).ok_or_else(|| field.expected("an IP address")))?,
        protocol: protocol(&item.string("protocol").unwrap_or_default(), item)?,
        app_protocol: item.string("app_protocol"),
    })
}

/// Reads `[[ADDRESS:]PUBLISHED:]TARGET[/PROTOCOL]`, in which both ports can be ranges.
fn short_form(item: &Field) -> Result<Vec<Port>, Error> {
    let invalid = || item.expected("a port from 1 to 65535, as in 80, 8080:80 or 127.0.0.1:8080:80/tcp");
    let mut parts = item.text().rsplitn(3, ':');
    let last = parts.next().unwrap_or_default();
    let (targets, name) = last.split_once('/').unwrap_or((last, ""));
    let protocol = protocol(name, item)?;
    let targets = range(targets).filter(|targets| *targets.start() != 0).ok_or_else(invalid)?;
    let published =
        parts.next().filter(|text| !text.is_empty()).map(|text| range(text).ok_or_else(invalid)).transpose()?;
    let host_ip =
        parts.next().filter(|text| !text.is_empty()).map(|text| address(text).ok_or_else(invalid)).transpose()?;
    if targets.len() > 1 && published.as_ref().is_some_and(|published| published.len() != targets.len()) {
        return Err(item.expected("two ranges of the same length"));
    }
    let port = |target: u16| {
        let published = published.as_ref().map(|published| match published.len() == targets.len() {
            true => (published.start() + (target - targets.start())).to_string(),
            false => format!("{}-{}", published.start(), published.end()),
        });
        Port { target, published, host_ip, protocol, app_protocol: None }
    };
    Ok(targets.clone().map(port).collect())
}

fn number(text: &str) -> Option<u16> {
    text.parse().ok()
}

fn range(text: &str) -> Option<RangeInclusive<u16>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    Some(number(first)?..=number(last)?).filter(|range| !range.is_empty())
}

fn address(text: &str) -> Option<IpAddr> {
    text.strip_prefix('[').and_then(|text| text.strip_suffix(']')).unwrap_or(text).parse().ok()
}

fn protocol(name: &str, item: &Field) -> Result<Protocol, Error> {
    match name.to_ascii_lowercase().as_str() {
        "" | "tcp" => Ok(Protocol::Tcp),
        "udp" => Ok(Protocol::Udp),
        "sctp" => Ok(Protocol::Sctp),
        _ => Err(item.error(format!("expected the protocol tcp, udp or sctp, found {name:?}"))),
    }
}
