//! The table of tests in `tests.txt`, which decides what the gate runs and records what each job costs.

use std::fmt;

use anyhow::{Context, Result, bail, ensure};

/// The table's file.
pub(crate) const PATH: &str = "xtask/src/ci/tests.txt";

/// The binary whose tests start clusters.
pub(crate) const CLUSTER: &str = "testbed cluster";

/// The end of the only pattern that cluster tests may have. Its tests take turns on one cluster.
const SHARED: &str = "::shared_*";

const HEADER: &str = "\
# The jobs of `script/test` (gate), and those that `--all` adds. CONTRIBUTING.md explains this table, under \"The gate\".
# A test belongs to the longest pattern that matches it. `cargo xtask test --record WORD` measures the figures again.
#
# tier  CPU s  elapsed s  tests  package, target and pattern
";

/// The runs that include a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Tier {
    /// Every run.
    Gate,
    /// Only `--all`.
    All,
}

/// One job: the tests of a binary that run in one process.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Row {
    pub(crate) tier: Tier,
    /// User and system time, with that of its test hosts.
    pub(crate) cpu_seconds: Option<f64>,
    pub(crate) elapsed_seconds: Option<f64>,
    /// The number of tests that the figures cover.
    pub(crate) tests: Option<usize>,
    /// Package and target.
    pub(crate) binary: String,
    /// The name of a test, or the beginning of names and `*`.
    pub(crate) pattern: String,
}

impl Row {
    /// A row without figures.
    pub(super) fn new(tier: Tier, binary: &str, pattern: &str) -> Row {
        Row {
            tier,
            cpu_seconds: None,
            elapsed_seconds: None,
            tests: None,
            binary: binary.to_owned(),
            pattern: pattern.to_owned(),
        }
    }

    fn parse(line: &str) -> Result<Row> {
        let (tier, cpu, elapsed, tests, package, target, pattern) = match Vec::from_iter(line.split_whitespace())[..] {
            [tier, cpu, elapsed, package, target, pattern] => (tier, cpu, elapsed, None, package, target, pattern),
            [tier, cpu, elapsed, tests, package, target, pattern] => {
                let tests = tests.parse().with_context(|| format!("{tests} is not a number of tests"))?;
                (tier, cpu, elapsed, Some(tests), package, target, pattern)
            }
            _ => bail!(
                "a row has a tier, CPU seconds, elapsed seconds, perhaps a count, a package, a target and a pattern"
            ),
        };
        let tier = match tier {
            "gate" => Tier::Gate,
            "all" => Tier::All,
            _ => bail!("the tier is `gate` or `all`"),
        };
        let binary = format!("{package} {target}");
        if binary == CLUSTER && pattern.ends_with('*') {
            ensure!(tier == Tier::All && pattern.ends_with(SHARED), "a cluster test needs a row of its own");
        }
        let (cpu_seconds, elapsed_seconds) = (parse_seconds(cpu)?, parse_seconds(elapsed)?);
        Ok(Row { tier, cpu_seconds, elapsed_seconds, tests, binary, pattern: pattern.to_owned() })
    }

    /// The name of its job.
    pub(crate) fn label(&self) -> String {
        format!("{} {}", self.binary, self.pattern)
    }

    fn matches(&self, test: &str) -> bool {
        match self.pattern.strip_suffix('*') {
            Some(prefix) => test.starts_with(prefix),
            None => test == self.pattern,
        }
    }
}

fn parse_seconds(text: &str) -> Result<Option<f64>> {
    if text == "-" {
        return Ok(None);
    }
    match text.parse::<f64>() {
        Ok(seconds) if seconds.is_finite() && seconds >= 0.0 => Ok(Some(seconds)),
        _ => bail!("{text} is neither a number of seconds nor `-`"),
    }
}

/// All rows.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Table {
    pub(crate) rows: Vec<Row>,
}

impl Table {
    /// The committed table.
    pub(crate) fn read() -> Result<Table> {
        Table::parse(&std::fs::read_to_string(PATH).with_context(|| format!("read {PATH}"))?)
    }

    pub(crate) fn parse(text: &str) -> Result<Table> {
        let mut table = Table::default();
        for (line, number) in text.lines().zip(1..) {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let row = Row::parse(line).with_context(|| format!("{PATH}:{number}"))?;
            let label = row.label();
            ensure!(table.rows.iter().all(|other| other.label() != label), "{PATH}:{number}: a second row for {label}");
            table.rows.push(row);
        }
        Ok(table)
    }

    /// The row to which a test belongs.
    pub(crate) fn row_of(&self, binary: &str, test: &str) -> Option<&Row> {
        let matching = self.rows.iter().filter(|row| row.binary == binary && row.matches(test));
        matching.max_by_key(|row| (row.pattern == test, row.pattern.len()))
    }

    /// Replace the row that has the same label, or add this one.
    pub(super) fn set(&mut self, row: Row) {
        self.rows.retain(|other| other.label() != row.label());
        self.rows.push(row);
    }

    pub(super) fn write(&self) -> Result<()> {
        std::fs::write(PATH, self.to_string()).with_context(|| format!("write {PATH}"))
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut rows = Vec::from_iter(&self.rows);
        rows.sort_by_key(|row| (row.tier, row.label()));
        f.write_str(HEADER)?;
        for row in rows {
            f.write_str(if row.tier == Tier::Gate { "gate" } else { "all " })?;
            for seconds in [row.cpu_seconds, row.elapsed_seconds] {
                match seconds {
                    Some(seconds) => write!(f, " {seconds:>8.1}")?,
                    None => write!(f, " {:>8}", "-")?,
                }
            }
            let tests = row.tests.map(|count| count.to_string()).unwrap_or_default();
            writeln!(f, " {tests:>8}  {}", row.label())?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn test_belongs_to_its_own_row_or_else_to_the_longest_pattern() {
        let table =
            Table::parse("all - - a it x::*\ngate 1 2 a it x::one\nall - - a it x::one*\ngate 1 2 a it *").unwrap();
        let pattern = |binary, test| table.row_of(binary, test).map(|row| row.pattern.as_str());
        assert_eq!(pattern("a it", "x::one"), Some("x::one"));
        assert_eq!(pattern("a it", "x::one_more"), Some("x::one*"));
        assert_eq!(pattern("a it", "x::two"), Some("x::*"));
        assert_eq!(pattern("a it", "y::one"), Some("*"));
        assert_eq!(pattern("a lib", "x::one"), None);
    }

    #[test]
    fn table_is_read_as_written() {
        let table = Table::parse("# a comment\ngate 1.5 2 9 a it *\nall - 7 testbed cluster x::shared_*").unwrap();
        assert_eq!(Table::parse(&table.to_string()).unwrap(), table);
    }

    #[test]
    fn invalid_row_is_refused_with_its_line() {
        for (text, cause) in [
            ("gate 1 2 a *", ":1: a row has"),
            ("slow 1 2 a it *", ":1: the tier is"),
            ("gate -1 2 a it *", ":1: -1 is neither"),
            ("gate NaN 2 a it *", ":1: NaN is neither"),
            ("gate 1 2 a it *\nall 1 2 a it *", ":2: a second row"),
            ("all 1 2 testbed cluster *", ":1: a cluster test needs"),
            ("gate 1 2 testbed cluster x::shared_*", ":1: a cluster test needs"),
        ] {
            let error = format!("{:#}", Table::parse(text).unwrap_err());
            assert!(error.contains(cause), "{text}: {error}");
        }
    }
}
