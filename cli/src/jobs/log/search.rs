//! The flags that search and page a log.

use api::logs::LogCursor;
use clap::Args;
use os::clock::WallTime;

#[derive(Debug, Args)]
#[group(skip)]
pub(super) struct Search {
    /// Only lines since this time, or of this recent period, such as 10m or 2026-03-01T14:30:00Z
    #[arg(long, value_name = "TIME", value_parser = Time::parse)]
    since: Option<Time>,
    /// Only lines before this time, or older than this period
    #[arg(long, value_name = "TIME", value_parser = Time::parse)]
    until: Option<Time>,
    /// Only lines whose message matches this regular expression
    #[arg(long, value_name = "PATTERN", allow_hyphen_values = true)]
    grep: Option<String>,
    /// Take the pattern as plain text
    #[arg(long, requires = "grep")]
    fixed_strings: bool,
    /// Ignore letter case in the pattern
    #[arg(long, requires = "grep")]
    ignore_case: bool,
    /// Print every retained line that matches
    #[arg(long)]
    all: bool,
    /// Print the page before the line with this cursor
    #[arg(long, value_name = "CURSOR", value_parser = cursor)]
    before: Option<LogCursor>,
    /// Print the page after the line with this cursor
    #[arg(long, value_name = "CURSOR", value_parser = cursor)]
    after: Option<LogCursor>,
}

fn cursor(text: &str) -> Result<LogCursor, &'static str> {
    LogCursor::parse(text).ok_or("not a cursor; `slipway log --json` shows the cursor of each line")
}

/// A point in time.
#[derive(Clone, Copy, Debug)]
enum Time {
    /// Milliseconds before now.
    Ago(u64),
    At(WallTime),
}

impl Time {
    fn parse(text: &str) -> Result<Time, String> {
        if let Ok(millis) = types::units::millis(text) {
            return Ok(Time::Ago(millis));
        }
        // A date alone is the start of that day.
        let moment = calendar::moment::parse(text)
            .or_else(|error| calendar::moment::parse(&format!("{text}T00:00Z")).map_err(|_| error));
        moment
            .map(|moment| Time::At(moment.time))
            .map_err(|error| format!("it {error}; or give a period such as 10m or 2d"))
    }

    fn resolve(self, now: WallTime) -> WallTime {
        match self {
            Time::Ago(millis) => WallTime::from_unix_millis(now.unix_millis().saturating_sub(millis)),
            Time::At(time) => time,
        }
    }
}

impl Search {
    pub(super) fn is_given(&self) -> bool {
        self.is_unlimited() || self.needs_cursors()
    }

    /// Whether the default is to print all lines.
    pub(super) fn is_unlimited(&self) -> bool {
        self.all || (self.since.is_some() && self.before.is_none() && self.after.is_none())
    }

    /// Whether the search is one that a cluster without cursors would ignore.
    pub(super) fn needs_cursors(&self) -> bool {
        self.until.is_some() || self.grep.is_some() || self.before.is_some() || self.after.is_some()
    }

    /// Whether pages go towards later lines.
    pub(super) fn is_forward(&self) -> bool {
        self.after.is_some()
    }

    pub(super) fn queries(&self, now: WallTime) -> Vec<(&'static str, String)> {
        let since = self.since.or(self.all.then_some(Time::Ago(u64::MAX)));
        let queries = [
            ("since", since.map(|time| time.resolve(now).to_string())),
            ("until", self.until.map(|time| time.resolve(now).to_string())),
            ("grep", self.grep.as_deref().map(|text| self.pattern(text))),
            ("before", self.before.as_ref().map(LogCursor::to_string)),
            ("after", self.after.as_ref().map(LogCursor::to_string)),
        ];
        queries.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
    }

    fn pattern(&self, text: &str) -> String {
        let mut pattern = if self.ignore_case { "(?i)".to_owned() } else { String::new() };
        for character in text.chars() {
            if self.fixed_strings && r"\.+*?()|[]{}^$".contains(character) {
                pattern.push('\\');
            }
            pattern.push(character);
        }
        pattern
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        search: Search,
    }

    fn queries(flags: &str) -> Result<String, clap::Error> {
        let search = Line::try_parse_from(format!("log {flags}").split(' '))?.search;
        let queries = search.queries(WallTime::parse("2026-03-02T12:00:00Z").unwrap());
        Ok(Vec::from_iter(queries.iter().map(|(name, value)| format!("{name}={value}"))).join(" "))
    }

    #[test]
    fn flags_become_queries() {
        for (flags, expected) in [
            ("--since 2026-03-01 --until 90m", "since=2026-03-01T00:00:00.000Z until=2026-03-02T10:30:00.000Z"),
            ("--since 2026-03-01T14:30:00+02:00", "since=2026-03-01T12:30:00.000Z"),
            ("--all --grep -a.b", "since=1970-01-01T00:00:00.000Z grep=-a.b"),
            ("--grep a.b[0] --fixed-strings --ignore-case", r"grep=(?i)a\.b\[0\]"),
        ] {
            assert_eq!(queries(flags).unwrap(), expected);
        }
        for flags in ["--since yesterday", "--until 2026-02-30", "--before 12", "--ignore-case"] {
            assert!(queries(flags).is_err(), "{flags}");
        }
    }
}
