//! `cargo xtask check` and `cargo xtask ci`, each in the order in which it fails soonest.

mod lint;
mod pool;
mod suite;

use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};

use suite::{Scope, Suite};

/// Format, tidy, lints, and every test that needs neither root nor network.
pub(crate) fn check() -> Result<()> {
    crate::cargo(&["fmt", "--all", "--", "--check"], &[])?;
    crate::tidy::run()?;
    lint::run()?;
    crate::cargo(&["clippy", "--workspace", "--all-targets", "--quiet", "--", "-D", "warnings"], &[])?;
    Suite::build()?.run_unprivileged()
}

/// [`check`] and the tests that need root, of which none may be skipped. `--all` adds the API docs and the slow tests.
pub(crate) fn run(args: &[String]) -> Result<()> {
    let scope = match args {
        [] => Scope::Usual,
        [all] if all == "--all" => Scope::All,
        _ => bail!("usage: cargo xtask ci [--all]"),
    };
    if !is_ci() {
        // Every step and every test reads the variable, and a process cannot safely set its own.
        let status = Command::new(std::env::current_exe()?).arg("ci").args(args).env("CI", "true").status()?;
        return if status.success() { Ok(()) } else { bail!("ci failed") };
    }
    check()?;
    if scope == Scope::All {
        crate::cargo(&["doc", "--workspace", "--no-deps", "--quiet"], &[("RUSTDOCFLAGS", "-D warnings")])?;
        crate::cargo(&["test", "--workspace", "--doc", "--quiet"], &[])?;
    }
    Suite::build()?.run_privileged(scope)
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
