//! The newest Python that an app's pinned dependencies work with.
//!
//! Old releases have no wheel for a newer Python and do not compile on it, or import modules that it has dropped. The package index
//! knows the date and the wheels of every release. A table of well-known packages serves where the index does not respond.

use std::ops::RangeInclusive;

use serde::Deserialize;
use types::stack::Version;

use super::dependencies::Requirement;
use super::range::{Dialect, Range};

/// The minor versions of Python 3 that may be chosen, and the default among them.
const MINORS: RangeInclusive<u32> = 8..=14;
const DEFAULT_MINOR: u32 = 13;

/// Code is often newer than its pins, and little that ran on 3.9 fails on this version. Only wheels justify an older one.
const OLDEST_USUAL_MINOR: u32 = 11;

/// Fewer pins say nothing about the age of an app.
const DATED_PINS_MIN: usize = 3;

/// A package, and its first releases for Python 3.12 and for Python 3.13.
const FIRST_RELEASES: [(&str, &str, &str); 20] = [
    ("aiohttp", "3.9.0", "3.10.5"),
    ("asyncpg", "0.29.0", "0.30.0"),
    ("cffi", "1.16.0", "1.17.0"),
    ("django", "4.1.0", "4.1.0"),
    ("gevent", "23.7.0", "24.10.1"),
    ("greenlet", "3.0.0", "3.1.0"),
    ("grpcio", "1.59.0", "1.66.2"),
    ("httptools", "0.6.1", "0.6.2"),
    ("lxml", "4.9.3", "5.3.0"),
    ("numpy", "1.26.0", "2.1.0"),
    ("pandas", "2.1.1", "2.2.3"),
    ("pillow", "10.1.0", "10.4.0"),
    ("psycopg-binary", "3.1.12", "3.2.2"),
    ("psycopg2", "2.9.9", "2.9.10"),
    ("psycopg2-binary", "2.9.9", "2.9.10"),
    ("pydantic", "1.10.15", "1.10.17"),
    ("pydantic-core", "2.6.0", "2.20.0"),
    ("pyyaml", "6.0.1", "6.0.2"),
    ("scipy", "1.11.2", "1.14.1"),
    ("uvloop", "0.18.0", "0.21.0"),
];

/// The package index's record of a pinned release.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Published {
    /// The package's name.
    pub name: String,
    /// The time of its first upload (RFC 3339). Not every index has it.
    pub uploaded: Option<String>,
    /// The range of Python versions that it declares.
    pub requires_python: Option<String>,
    /// The tags, such as `cp311-cp311` or `py3-none`, of its wheels for this machine.
    pub wheels: Vec<String>,
}

impl Published {
    fn allows(&self, minor: u32) -> bool {
        let range = self.requires_python.as_deref().and_then(|text| Range::parse(text, Dialect::Python));
        range.is_none_or(|range| range.admits(python(minor)))
    }

    /// Whether it has wheels, but only for other versions.
    fn lacks_wheel(&self, minor: u32) -> bool {
        let own = format!("cp3{minor}-");
        let fits = |tag: &String| tag.starts_with(&own) || tag.ends_with("-abi3") || tag.ends_with("-none");
        !self.wheels.is_empty() && !self.wheels.iter().any(fits)
    }

    /// The year and the month.
    fn date(&self) -> Option<(u32, u32)> {
        let mut parts = self.uploaded.as_deref()?.split('-');
        Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
    }
}

fn python(minor: u32) -> Version {
    Version::new(&[3, minor])
}

fn is_allowed(published: &[Published], minor: u32) -> bool {
    published.iter().all(|release| release.allows(minor))
}

fn missing_wheels(published: &[Published], minor: u32) -> usize {
    published.iter().filter(|release| release.lacks_wheel(minor)).count()
}

/// The limit that the table sets, and the reason.
fn known_limit(requirements: &[Requirement]) -> Option<(u32, String)> {
    let limit = |(name, for_12, for_13): (&str, &str, &str)| {
        // A lock file for several versions of Python may have a package twice.
        let own = requirements.iter().filter(|requirement| requirement.name == name);
        let pinned = own.filter_map(|requirement| Version::parse(requirement.version.as_deref()?)).max()?;
        let is_before =
            |first: &str| Version::parse(first).is_some_and(|first| pinned < first.cut(pinned.numbers().len()));
        let minor = [(11, for_12), (12, for_13)].into_iter().find(|(_, first)| is_before(first))?.0;
        Some((minor, format!("the newest for {name} {pinned}")))
    };
    FIRST_RELEASES.into_iter().filter_map(limit).min()
}

/// The version for the age and the wheels of the pinned releases, and the reason.
fn by_index(requirements: &[Requirement], published: &[Published]) -> Option<(u32, String)> {
    // Whatever is not pinned is installed in today's release.
    let is_dated = published.len() >= DATED_PINS_MIN && published.len() * 3 >= requirements.len() * 2;
    let dates: Option<Vec<_>> = published.iter().map(Published::date).collect();
    let newest = dates.filter(|_| is_dated).and_then(|dates| dates.into_iter().max());
    // Python 3.9 appeared in October 2020, and one version in every October since.
    let current = newest.map(|(year, month)| (year.saturating_sub(2012) + u32::from(month >= 10)).min(DEFAULT_MINOR));
    let (oldest, first) = match current {
        Some(..=8) => (8, 9),
        Some(minor) => (minor - 1, minor.max(OLDEST_USUAL_MINOR)),
        None => (OLDEST_USUAL_MINOR, DEFAULT_MINOR),
    };
    let allowed = MINORS.filter(|minor| is_allowed(published, *minor));
    let near = allowed.clone().filter(|minor| (oldest..=first).contains(minor));
    let minor = near.min_by_key(|minor| (missing_wheels(published, *minor), first - minor));
    let minor = minor.or_else(|| allowed.min_by_key(|minor| minor.abs_diff(first)))?;
    let is_cause =
        |release: &&Published| !release.allows(first) || (release.lacks_wheel(first) && !release.lacks_wheel(minor));
    let reason = match (published.iter().find(is_cause), newest) {
        (Some(release), _) => format!("it suits the pinned release of {}", release.name),
        (None, Some((year, _))) => format!("it suits the pinned packages, of which the newest is from {year}"),
        (None, None) => return None,
    };
    Some((minor, reason))
}

/// The version for an app that names none, if it is not the default, and the reason.
#[must_use]
pub fn suited(requirements: &[Requirement], published: &[Published]) -> Option<(Version, String)> {
    let known = known_limit(requirements).filter(|(minor, _)| is_allowed(published, *minor));
    let (minor, reason) = known.into_iter().chain(by_index(requirements, published)).min_by_key(|(minor, _)| *minor)?;
    (minor != DEFAULT_MINOR).then(|| (python(minor), reason))
}

/// After a failed installation: the nearest version that more of the pinned releases support, and the reason.
#[must_use]
pub fn better_than(used: Version, published: &[Published]) -> Option<(Version, String)> {
    let used = *used.numbers().get(1)?;
    let allowed = MINORS.filter(|minor| is_allowed(published, *minor));
    let best = allowed.min_by_key(|minor| (missing_wheels(published, *minor), minor.abs_diff(used)))?;
    let is_cause =
        |release: &&Published| !release.allows(used) || (release.lacks_wheel(used) && !release.lacks_wheel(best));
    Some((python(best), format!("it suits the pinned release of {}", published.iter().find(is_cause)?.name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each entry is `DATE RANGE TAG...`, with `-` for an absent value.
    fn published(entries: &[&str]) -> Vec<Published> {
        let release = |(number, entry): (usize, &&str)| {
            let mut words = entry.split(' ').map(str::to_owned);
            let mut next = || words.next().filter(|word| word != "-");
            Published { name: format!("p{number}"), uploaded: next(), requires_python: next(), wheels: words.collect() }
        };
        entries.iter().enumerate().map(release).collect()
    }

    fn chosen(entries: &[&str], unpinned: usize) -> Option<String> {
        let requirements = vec![Requirement { name: "other".to_owned(), version: None }; entries.len() + unpinned];
        suited(&requirements, &published(entries)).map(|(version, _)| version.to_string())
    }

    #[test]
    fn version_follows_the_newest_pin_and_the_wheels() {
        let old = "2019-05-01 - py3-none";
        for (last, unpinned, version) in [
            ("2025-06-01 - py3-none", 0, None),
            ("2024-03-01 - py3-none", 0, Some("3.12")),
            ("2021-06-01 - py3-none", 0, Some("3.11")),
            ("2020-02-01 - py3-none", 0, Some("3.9")),
            ("2020-02-01 - py3-none", 4, None),
            ("2021-06-01 - cp38-cp38 cp39-cp39", 0, Some("3.9")),
            ("2021-06-01 - cp36-abi3", 0, Some("3.11")),
            ("- - cp311-cp311 cp312-cp312", 0, Some("3.12")),
            ("- - cp37-cp37m", 0, None),
            ("2022-04-01 >=3.7,<3.11 cp310-cp310", 9, Some("3.10")),
            ("2026-01-01 >=3.14 py3-none", 0, Some("3.14")),
        ] {
            assert_eq!(chosen(&[old, old, last], unpinned).as_deref(), version, "{last}");
        }
        let one_old_wheel = ["2025-06-01 - py3-none", "2025-06-01 - py3-none", "2021-06-01 - cp39-cp39"];
        assert_eq!(chosen(&one_old_wheel, 0), None);
        assert_eq!(chosen(&[], 3), None);
    }

    #[test]
    fn failed_installation_gets_a_version_only_if_it_is_better() {
        let better = |entries: &[&str]| better_than(python(13), &published(entries));
        let (version, reason) = better(&["- - py3-none", "- - cp39-cp39 cp310-cp310"]).unwrap();
        assert!(version == python(10) && reason.ends_with("p1"), "{version} {reason}");
        assert_eq!(better(&["- - cp312-cp312 cp313-cp313", "- -", "- - cp36-cp36m"]), None);
    }
}
