//! Ranges of versions, as npm, Python, Poetry and Bundler write them.

use types::stack::Version;

type Point = [u32; 3];

/// Above every real version number.
const LATEST: u32 = 9_999_999;

/// The tool whose rules apply where tools differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// npm, Bundler and version files: `<=20.1` includes 20.1.5.
    Npm,
    /// PEP 440: `==3.12` and `<=3.12` mean 3.12.0.
    Python,
}

/// A set of versions: intervals that include their start and exclude their end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Range(Vec<(Point, Point)>);

fn padded(numbers: &[u32], with: u32) -> Point {
    std::array::from_fn(|at| numbers.get(at).copied().unwrap_or(with))
}

/// The first version that does not begin with `numbers`.
fn after(numbers: &[u32]) -> Point {
    let Some((last, before)) = numbers.split_last() else { return [u32::MAX; 3] };
    padded(&[before, &[last + 1]].concat(), 0)
}

impl Range {
    /// Parse a range; `None` if the text is not a valid range.
    #[must_use]
    pub fn parse(text: &str, dialect: Dialect) -> Option<Range> {
        let mut intervals = Vec::new();
        for alternative in text.split('|').filter(|part| !part.trim().is_empty()) {
            let mut rest = match alternative.split_once(" - ") {
                Some((low, high)) => format!(">={low} <={high}"),
                None => alternative.replace(',', " "),
            };
            let mut all = Range::any();
            while !rest.trim().is_empty() {
                let term = rest.trim_start();
                let version = term.trim_start_matches(['<', '>', '=', '!', '~', '^']);
                let operator = &term[..term.len() - version.len()];
                let version = version.trim_start();
                let (version, next) = version.split_at(version.find([' ', '\t', '<', '>']).unwrap_or(version.len()));
                all = all.and(&Range::term(operator, version, dialect)?);
                rest = next.to_owned();
            }
            intervals.extend(all.0);
        }
        (!text.trim().is_empty()).then_some(Range(intervals))
    }

    fn term(operator: &str, version: &str, dialect: Dialect) -> Option<Range> {
        let version = version.strip_prefix(['v', 'V']).unwrap_or(version);
        // What follows names a pre-release or a build.
        let version = version.split(['-', '+']).next()?;
        let parts: Vec<&str> = version.split('.').collect();
        let given = parts.iter().take_while(|part| !matches!(**part, "x" | "X" | "*")).take(3).count();
        let numbers = match given {
            0 => Vec::new(),
            _ => Version::parse(&parts[..given].join("."))?.numbers().to_vec(),
        };
        let is_exact = dialect == Dialect::Python && given == parts.len() && !matches!(operator, "" | "=");
        let start = padded(&numbers, 0);
        let end = if is_exact { after(&start) } else { after(&numbers) };
        let within = |count: usize| vec![(start, after(&numbers[..count.max(1).min(given)]))];
        Some(Range(match operator {
            "" | "=" | "==" | "===" => vec![(start, end)],
            "!=" | "<>" => vec![([0; 3], start), (end, after(&[]))],
            ">=" | "=>" => vec![(start, after(&[]))],
            ">" => vec![(end, after(&[]))],
            "<" => vec![([0; 3], start)],
            "<=" => vec![([0; 3], end)],
            "^" => within(1),
            "~" => within(2),
            "~=" | "~>" => within(given.saturating_sub(1)),
            _ => return None,
        }))
    }

    /// All versions.
    #[must_use]
    pub fn any() -> Range {
        Range(vec![([0; 3], after(&[]))])
    }

    /// The intersection of two ranges.
    #[must_use]
    pub fn and(&self, other: &Range) -> Range {
        let pairs = self.0.iter().flat_map(|one| other.0.iter().map(|two| (one.0.max(two.0), one.1.min(two.1))));
        Range(pairs.filter(|(start, end)| start < end).collect())
    }

    /// Whether the range includes the version. A partial version stands for its newest release.
    #[must_use]
    pub fn admits(&self, version: Version) -> bool {
        let point = padded(version.numbers(), LATEST);
        self.0.iter().any(|(start, end)| (*start..*end).contains(&point))
    }

    /// The best version in the highest interval, for a range that includes none of the standard series: the interval's last series, with as
    /// many components as needed to stay inside it.
    #[must_use]
    pub fn fallback(&self, series_parts: usize) -> Option<Version> {
        let (start, end) = *self.0.iter().max()?;
        // Without an end there is no knowing which newer releases exist.
        let before = |at: usize| Some([&end[..at], &[end[at].checked_sub(1)?]].concat());
        let base = if end == after(&[]) || (end[1..] == [0, 0] && series_parts > 1) {
            start.to_vec()
        } else {
            (0..3).rev().find_map(before)?
        };
        let version = Version::new(&base);
        (series_parts..=3).map(|parts| version.cut(parts)).find(|version| self.admits(*version))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_tool_gets_its_own_meaning() {
        for (dialect, text, inside, outside) in [
            (Dialect::Npm, "^20.19.0 || >=22.12", "20 22 26", "18 21 20.18.3"),
            (Dialect::Npm, ">= 18 <21", "18 20", "21"),
            (Dialect::Npm, ">=18<21", "18 20", "21"),
            (Dialect::Npm, "18 - 20", "18.0.0 20", "17 21"),
            (Dialect::Npm, "v22.x", "22", "23"),
            (Dialect::Npm, "~20.11", "20.11", "20 20.12"),
            (Dialect::Npm, "*", "0 26", ""),
            (Dialect::Npm, "~> 3.2", "3.2 3.4", "4.0"),
            (Dialect::Npm, "~> 3.2.1", "3.2", "3.2.0 3.3"),
            (Dialect::Python, ">=3.9,<3.13,!=3.11.*", "3.9 3.12", "3.11 3.13"),
            (Dialect::Python, "~=3.11.2", "3.11", "3.12"),
            (Dialect::Python, "<=3.12", "3.11 3.12.0", "3.12"),
            (Dialect::Python, "^3.10", "3.10 3.14", "3.9"),
        ] {
            let range = Range::parse(text, dialect).unwrap();
            let admits = |version: &str| range.admits(Version::parse(version).unwrap());
            assert!(inside.split_whitespace().all(admits) && !outside.split_whitespace().any(admits), "{text}");
        }
        for text in ["", "newest", ">=", "3.13t", "=<3", "pypy3.10"] {
            assert_eq!(Range::parse(text, Dialect::Npm), None, "{text}");
        }
    }

    #[test]
    fn fallback_is_as_short_as_the_range_allows() {
        for (text, version) in
            [(">=30", "30"), ("20.11.1", "20.11.1"), ("~20.11.1", "20.11"), (">=12 <19", "18"), ("12.x || 14.x", "14")]
        {
            assert_eq!(Range::parse(text, Dialect::Npm).unwrap().fallback(1), Version::parse(version), "{text}");
        }
        assert_eq!(Range::parse(">20 <18", Dialect::Npm).unwrap().fallback(1), None);
    }
}
