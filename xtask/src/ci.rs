//! `cargo xtask check` and `cargo xtask ci`, each in the order in which it fails soonest.

mod lint;
mod suite;

use std::process::Stdio;

use anyhow::{Context, Result, bail};

use suite::Suite;

/// Format, tidy, lints, and every test that needs neither root nor network.
pub(crate) fn check() -> Result<()> {
    crate::cargo(&["fmt", "--all", "--", "--check"], &[])?;
    crate::tidy::run()?;
    lint::run()?;
    crate::cargo(&["clippy", "--workspace", "--all-targets", "--quiet", "--", "-D", "warnings"], &[])?;
    Suite::build()?.run_unprivileged()?;
    crate::cargo(&["test", "--workspace", "--doc", "--quiet"], &[])
}

/// [`check`], the API docs, and the tests that need root. Nothing may be skipped.
pub(crate) fn run() -> Result<()> {
    if !is_ci() {
        // Every step and every test reads the variable, and a process cannot safely set its own.
        let status = std::process::Command::new(std::env::current_exe()?).arg("ci").env("CI", "true").status()?;
        return if status.success() { Ok(()) } else { bail!("ci failed") };
    }
    check()?;
    crate::cargo(&["doc", "--workspace", "--no-deps", "--quiet"], &[("RUSTDOCFLAGS", "-D warnings")])?;
    Suite::build()?.run_privileged()
}

/// Whether a missing tool is a failure.
fn is_ci() -> bool {
    std::env::var("CI").is_ok_and(|value| value == "true")
}

/// Run `cargo build`; gives its messages about the executables.
fn build(options: &[&str]) -> Result<Vec<serde_json::Value>> {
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
    let messages = text.lines().filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
    Ok(messages.filter(|message| message["executable"].is_string()).collect())
}

fn slipway_binary(messages: &[serde_json::Value]) -> Result<String> {
    let mut paths = messages.iter().rev().filter_map(|message| message["executable"].as_str());
    paths.find(|path| path.ends_with("/slipway")).map(str::to_owned).context("cargo names the binary that it built")
}

/// Build the binary; gives where it is.
pub(crate) fn build_binary(options: &[&str]) -> Result<String> {
    slipway_binary(&build(options)?)
}
