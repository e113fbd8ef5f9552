//! `doctor`: what is wrong with this host and its cluster, or with a cluster elsewhere, and what to do. Also where nothing runs yet, or any more.

use std::process::ExitCode;

use anyhow::Result;
use serde::Serialize;

use super::Context;
use crate::Exit;
use crate::term::{self, Format};

mod judge;
mod look;

use judge::{Finding, Weight};

#[derive(Debug, Serialize)]
struct Report {
    findings: Vec<Finding>,
    /// What was looked at and is as it should be.
    fine: Vec<String>,
    /// The probes that could not be run.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    skipped: Vec<String>,
}

pub(super) fn doctor(context: &Context) -> Result<ExitCode> {
    let seen = look::look(context)?;
    let report = Report { findings: judge::judge(&seen), fine: judge::fine(&seen), skipped: judge::skipped(&seen) };
    let wrong = report.findings.iter().filter(|finding| finding.weight == Weight::Wrong).count();
    match context.format {
        Format::Json => term::json(&report)?,
        Format::Table => print(&report, wrong),
    }
    if context.format == Format::Table && context.is_remote()? {
        term::note("the machines themselves were not looked at: `slipway doctor` on a host does that");
    }
    Ok(if wrong == 0 { Exit::Success } else { Exit::Failure }.into())
}

fn print(report: &Report, wrong: usize) {
    for finding in &report.findings {
        let mark = if finding.weight == Weight::Wrong { term::paint("1;31", " !") } else { "  ".to_owned() };
        term::out(&format!("{mark} {}", finding.code.stamp(&finding.what)));
        for todo in &finding.todo {
            term::out(&format!("     {todo}"));
        }
    }
    if !report.findings.is_empty() {
        term::out("");
    }
    for fine in &report.fine {
        term::out(&format!("ok {fine}"));
    }
    for skipped in &report.skipped {
        term::out(&format!("-- not tested on {skipped}"));
    }
    term::note(&match wrong {
        0 => "nothing is wrong".to_owned(),
        1 => "one thing is wrong; `slipway explain CODE` tells more of it".to_owned(),
        more => format!("{more} things are wrong; `slipway explain CODE` tells more of each"),
    });
}
