//! The one writer of the Prometheus text format, version 0.0.4.
//!
//! Components keep their own counters and pass them to a [`Writer`] when they are scraped: there is no registry and no global state.
#![no_std]
#![warn(missing_docs)]
#![forbid(unsafe_code)]

extern crate alloc;

use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;
use core::fmt::{Display, Write as _};
use core::time::Duration;

/// The `Content-Type` of the output.
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4";

/// The labels of a sample.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Labels(String);

impl Labels {
    /// No labels.
    pub const NONE: Labels = Labels(String::new());

    /// These labels and one more. The value is escaped.
    #[must_use]
    pub fn with(&self, name: &str, value: impl Display) -> Labels {
        let value = value.to_string().replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
        let comma = if self.0.is_empty() { "" } else { "," };
        Labels(format!("{}{comma}{name}=\"{value}\"", self.0))
    }
}

/// A duration or a Unix time, written in seconds.
#[derive(Clone, Copy, Debug)]
pub struct Seconds(pub Duration);

impl Display for Seconds {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        self.0.as_secs_f64().fmt(f)
    }
}

/// The response to one scrape.
#[derive(Debug)]
pub struct Writer {
    prefix: &'static str,
    text: String,
}

impl Writer {
    /// A writer whose metric names start with `prefix` and an underscore.
    #[must_use]
    pub fn new(prefix: &'static str) -> Writer {
        Writer { prefix, text: String::new() }
    }

    /// Write one sample, without a type.
    pub fn sample(&mut self, name: &str, labels: &Labels, value: impl Display) {
        // Writing to a string cannot fail.
        let _ = match labels.0.as_str() {
            "" => writeln!(self.text, "{}_{name} {value}", self.prefix),
            labels => writeln!(self.text, "{}_{name}{{{labels}}} {value}", self.prefix),
        };
    }

    /// Write the description of the next metric. `text` is one line without backslashes.
    pub fn help(&mut self, name: &str, text: &str) {
        let _ = writeln!(self.text, "# HELP {}_{name} {text}", self.prefix);
    }

    /// Write a metric with its description, as [`Writer::family`] does, from values of any numeric type.
    pub fn described<'a, V: Display>(
        &mut self,
        name: &str,
        help: &str,
        samples: impl IntoIterator<Item = (&'a Labels, V)>,
    ) {
        self.help(name, help);
        self.family(name, []);
        samples.into_iter().for_each(|(labels, value)| self.sample(name, labels, value));
    }

    /// Write a metric and its samples: a counter if `name` ends in `_total`, otherwise a gauge.
    pub fn family(&mut self, name: &str, samples: impl IntoIterator<Item = (Labels, u64)>) {
        self.declare(name, if name.ends_with("_total") { "counter" } else { "gauge" });
        samples.into_iter().for_each(|(labels, value)| self.sample(name, &labels, value));
    }

    /// Write a histogram of durations, in seconds, from upper bounds in microseconds.
    ///
    /// A series consists of its labels, a count for each bound and one for longer durations, and its sum in microseconds.
    pub fn histogram<'a>(
        &mut self,
        name: &str,
        bounds_us: &[u64],
        series: impl IntoIterator<Item = (&'a Labels, &'a [u64], u64)>,
    ) {
        self.declare(name, "histogram");
        let seconds = |micros: &u64| Duration::from_micros(*micros).as_secs_f64().to_string();
        let bounds: Vec<String> = bounds_us.iter().map(seconds).chain(["+Inf".into()]).collect();
        for (labels, counts, sum_us) in series {
            let comma = if labels.0.is_empty() { "" } else { "," };
            let start = format!("{}_{name}_bucket{{{}{comma}le=", self.prefix, labels.0);
            let mut total = 0_u64;
            for (bound, count) in bounds.iter().zip(counts) {
                total = total.saturating_add(*count);
                let _ = writeln!(self.text, "{start}\"{bound}\"}} {total}");
            }
            self.sample(&format!("{name}_sum"), labels, seconds(&sum_us));
            self.sample(&format!("{name}_count"), labels, total);
        }
    }

    /// The response body.
    #[must_use]
    pub fn finish(self) -> String {
        self.text
    }

    fn declare(&mut self, name: &str, kind: &str) {
        self.text += &format!("# TYPE {}_{name} {kind}\n", self.prefix);
    }
}

#[test]
fn writes_types_escaped_labels_and_cumulative_buckets() {
    let mut out = Writer::new("x");
    out.family("open", [(Labels::NONE, 2)]);
    out.family("sent_total", [(Labels::NONE.with("a", "\"\\\n").with("b", 1), 3)]);
    out.histogram("seconds", &[500], [(&Labels::NONE, &[1, 2][..], 1_500_000)]);
    let expected = r#"# TYPE x_open gauge
x_open 2
# TYPE x_sent_total counter
x_sent_total{a="\"\\\n",b="1"} 3
# TYPE x_seconds histogram
x_seconds_bucket{le="0.0005"} 1
x_seconds_bucket{le="+Inf"} 3
x_seconds_sum 1.5
x_seconds_count 3
"#;
    assert_eq!(out.finish(), expected);
}
