//! Lists of IPv4 and IPv6 address ranges.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use core::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The ranges of one list. Each change of an app stores its lists again.
pub const RANGES_MAX: usize = 2_000;

/// The ranges that a summary names.
const NAMED_MAX: usize = 3;

/// An address with a prefix length, whose other bits are zero.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Range {
    first: IpAddr,
    prefix: u8,
}

impl Range {
    /// The range around an address, such as `10.0.0.0/8` for `10.1.2.3/8`.
    #[must_use]
    pub fn around(text: &str) -> Option<Range> {
        let (address, prefix) = split(text)?;
        let first = match address {
            IpAddr::V4(address) => Ipv4Addr::from_bits(address.to_bits() & !host_bits_v4(prefix)).into(),
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & !host_bits_v6(prefix)).into(),
        };
        Some(Range { first, prefix })
    }
}

fn host_bits_v4(prefix: u8) -> u32 {
    u32::MAX.checked_shr(prefix.into()).unwrap_or(0)
}

fn host_bits_v6(prefix: u8) -> u128 {
    u128::MAX.checked_shr(prefix.into()).unwrap_or(0)
}

fn bits(address: IpAddr) -> u8 {
    if address.is_ipv4() { 32 } else { 128 }
}

fn split(text: &str) -> Option<(IpAddr, u8)> {
    let (address, prefix): (IpAddr, u8) = match text.split_once('/') {
        Some((address, prefix)) => (address.parse().ok()?, prefix.parse().ok()?),
        None => text.parse().ok().map(|address| (address, bits(address)))?,
    };
    if prefix > bits(address) {
        return None;
    }
    // Routers see `::ffff:a.b.c.d` as the IPv4 address.
    if address != address.to_canonical() && prefix >= 96 {
        return Some((address.to_canonical(), prefix - 96));
    }
    Some((address, prefix))
}

impl FromStr for Range {
    type Err = String;

    /// A mistyped prefix length would cover far more than was meant, so the address must be the range's first.
    fn from_str(text: &str) -> Result<Range, String> {
        let (Some((address, _)), Some(range)) = (split(text), Range::around(text)) else {
            let shown = format!("{text:.60}");
            return Err(format!("{shown:?} is not an address or a range, such as 203.0.113.0/24 or 2001:db8::/32"));
        };
        if address != range.first {
            return Err(format!(
                "{text} is not the start of a range: write {range}, or {address} for that address alone"
            ));
        }
        Ok(range)
    }
}

impl fmt::Display for Range {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.prefix == bits(self.first) {
            write!(f, "{}", self.first)
        } else {
            write!(f, "{}/{}", self.first, self.prefix)
        }
    }
}

/// A sorted list of addresses and ranges, such as `203.0.113.0/24`. A range of one IP version has no address of the other.
#[derive(Clone, Default, PartialEq, Eq, JsonSchema)]
#[schemars(with = "Vec<String>")]
pub struct Ranges(Option<Arc<Sorted>>);

#[derive(Default, PartialEq, Eq)]
struct Sorted {
    list: Vec<Range>,
    /// The first and last addresses of the same ranges, merged so that a binary search finds an address.
    v4: Vec<(u32, u32)>,
    v6: Vec<(u128, u128)>,
}

fn merge<T: Copy + Ord + Into<u128>>(spans: &mut Vec<(T, T)>, (first, last): (T, T)) {
    match spans.last_mut() {
        Some((_, end)) if first.into() <= (*end).into().saturating_add(1) => *end = last.max(*end),
        _ => spans.push((first, last)),
    }
}

fn holds<T: Copy + Ord>(spans: &[(T, T)], (first, last): (T, T)) -> bool {
    let after = spans.partition_point(|(start, _)| *start <= first);
    after > 0 && last <= spans[after - 1].1
}

impl Ranges {
    /// The empty list.
    pub const NONE: Ranges = Ranges(None);

    /// The list of these ranges.
    #[must_use]
    pub fn new(mut ranges: Vec<Range>) -> Ranges {
        if ranges.is_empty() {
            return Ranges::NONE;
        }
        let mut sorted = Sorted::default();
        ranges.sort_unstable();
        ranges.dedup();
        for range in ranges {
            match range.first {
                IpAddr::V4(first) => {
                    merge(&mut sorted.v4, (first.to_bits(), first.to_bits() | host_bits_v4(range.prefix)))
                }
                IpAddr::V6(first) => {
                    merge(&mut sorted.v6, (first.to_bits(), first.to_bits() | host_bits_v6(range.prefix)))
                }
            }
            sorted.list.push(range);
        }
        Ranges(Some(Arc::new(sorted)))
    }

    /// The ranges, in order.
    #[must_use]
    pub fn as_slice(&self) -> &[Range] {
        self.0.as_ref().map_or(&[], |sorted| &sorted.list)
    }

    /// Whether it has no range.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Whether an address lies in one of the ranges.
    #[must_use]
    pub fn contains(&self, address: IpAddr) -> bool {
        self.covers(Range { first: address, prefix: bits(address) })
    }

    /// Whether all addresses of a range do.
    #[must_use]
    pub fn covers(&self, Range { first, prefix }: Range) -> bool {
        let Some(sorted) = &self.0 else { return false };
        match first {
            IpAddr::V4(first) => holds(&sorted.v4, (first.to_bits(), first.to_bits() | host_bits_v4(prefix))),
            IpAddr::V6(first) => holds(&sorted.v6, (first.to_bits(), first.to_bits() | host_bits_v6(prefix))),
        }
    }

    /// The ranges of both lists.
    #[must_use]
    pub fn with(&self, other: &Ranges) -> Ranges {
        if other.is_empty() { self.clone() } else { Ranges::new([self.as_slice(), other.as_slice()].concat()) }
    }

    /// The ranges that `other` does not cover.
    #[must_use]
    pub fn beyond(&self, other: &Ranges) -> Ranges {
        Ranges::new(self.as_slice().iter().copied().filter(|range| !other.covers(*range)).collect())
    }

    /// The ranges as text.
    #[must_use]
    pub fn texts(&self) -> Vec<String> {
        self.as_slice().iter().map(ToString::to_string).collect()
    }

    fn of_words<'a>(words: impl Iterator<Item = &'a str>) -> Result<Ranges, String> {
        let ranges = Ranges::new(words.map(str::parse).collect::<Result<_, _>>()?);
        match ranges.as_slice().len() {
            ..=RANGES_MAX => Ok(ranges),
            count => Err(format!("a list can have {RANGES_MAX} ranges, and this one has {count}")),
        }
    }
}

impl FromStr for Ranges {
    type Err = String;

    /// Commas, spaces and line breaks separate the ranges. A comment starts with `#` or `;`, as in published lists.
    fn from_str(text: &str) -> Result<Ranges, String> {
        let mut words = Vec::new();
        for line in text.split(['\n', '\r']) {
            let (line, comment) = line.split_at(line.find(['#', ';']).unwrap_or(line.len()));
            if !line.is_empty()
                && comment
                    .strip_prefix(';')
                    .is_some_and(|rest| rest.trim().split(';').any(|word| split(word).is_some()))
            {
                return Err("a semicolon starts a comment: separate ranges with commas".into());
            }
            words.extend(line.split(|c: char| c == ',' || c.is_whitespace()).filter(|word| !word.is_empty()));
        }
        Ranges::of_words(words.into_iter())
    }
}

/// The first few ranges, and the number of the others.
impl fmt::Display for Ranges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let named = Vec::from_iter(self.as_slice().iter().take(NAMED_MAX).map(ToString::to_string));
        match self.as_slice().len() - named.len() {
            0 => f.write_str(&named.join(", ")),
            more => write!(f, "{} and {more} more", named.join(", ")),
        }
    }
}

impl fmt::Debug for Ranges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.texts().fmt(f)
    }
}

impl Serialize for Ranges {
    fn serialize<S: Serializer>(&self, output: S) -> Result<S::Ok, S::Error> {
        self.texts().serialize(output)
    }
}

impl<'de> Deserialize<'de> for Ranges {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Ranges, D::Error> {
        Ranges::of_words(Vec::<String>::deserialize(input)?.iter().map(String::as_str))
            .map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests;
