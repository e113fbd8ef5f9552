//! What CI runs, in the order in which it fails soonest.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};

pub(crate) fn run() -> Result<()> {
    crate::cargo(&["fmt", "--all", "--", "--check"], &[])?;
    crate::tidy::run()?;
    crate::cargo(&["clippy", "--workspace", "--all-targets", "--quiet", "--", "-D", "warnings"], &[])?;
    crate::cargo(&["doc", "--workspace", "--no-deps", "--quiet"], &[("RUSTDOCFLAGS", "-D warnings")])?;
    // Together with the tests: by itself it would have its dependencies built once more, with fewer features.
    let binary = build_binary(&["--workspace", "--all-targets"])?;
    test(&binary)
}

/// Run all tests, and say once more at the end which failed and why: there are thousands of lines before.
fn test(binary: &str) -> Result<()> {
    let mut tests = crate::plain_cargo()
        .args(["test", "--workspace", "--no-fail-fast"])
        .envs([("CI", "true"), ("SLIPWAY_BIN", binary)])
        .stdout(Stdio::piped())
        .spawn()
        .context("start cargo test")?;
    let told = tests.stdout.take().context("cargo test tells what it does")?;
    let mut failures = Failures::default();
    let mut out = std::io::stdout().lock();
    for line in BufReader::new(told).split(b'\n') {
        let mut line = line.context("read what cargo test tells")?;
        failures.take(&String::from_utf8_lossy(&line));
        line.push(b'\n');
        out.write_all(&line).context("tell it")?;
    }
    if tests.wait().context("wait for cargo test")?.success() {
        return Ok(());
    }
    bail!("tests failed\n{}\n{}", failures.told.join("\n"), machine())
}

/// Lines of a failure's reason that are repeated.
const REASON_LINES_MAX: usize = 6;

/// The names of tests that failed, each with the beginning of its reason.
#[derive(Default)]
struct Failures {
    told: Vec<String>,
    /// So many lines of the reason under way are still wanted.
    wanted: usize,
}

impl Failures {
    fn take(&mut self, line: &str) {
        if line.starts_with("---- ") && line.ends_with(" stdout ----") {
            self.told.push(line.to_owned());
        } else if line.contains("' panicked at ") || line.contains(") panicked at ") {
            self.wanted = REASON_LINES_MAX;
        } else if line == "stack backtrace:" {
            self.wanted = 0;
        }
        if self.wanted > 0 {
            self.told.push(format!("  {line}"));
            self.wanted -= 1;
        }
    }
}

/// What a machine may have had too little of.
fn machine() -> String {
    let df = Command::new("df").args(["-h", "/tmp", "."]).output().map(|output| output.stdout).unwrap_or_default();
    let memory = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let memory: Vec<&str> = memory.lines().take(3).collect();
    let load = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    format!("{}{}\nload {load}", String::from_utf8_lossy(&df), memory.join("\n"))
}

/// Build the binary; gives where it is.
pub(crate) fn build_binary(options: &[&str]) -> Result<String> {
    let output = crate::plain_cargo()
        .args(["build", "--message-format=json-render-diagnostics"])
        .args(options)
        .stderr(Stdio::inherit())
        .output()
        .context("start cargo build")?;
    if !output.status.success() {
        bail!("cargo build failed");
    }
    let text = String::from_utf8_lossy(&output.stdout);
    let executable = |line: &str| -> Option<String> {
        let message: serde_json::Value = serde_json::from_str(line).ok()?;
        message["executable"].as_str().filter(|path| path.ends_with("/slipway")).map(str::to_owned)
    };
    text.lines().rev().find_map(executable).context("cargo names the binary that it built")
}
