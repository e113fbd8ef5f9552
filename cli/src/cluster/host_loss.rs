//! Prints the cost of losing a host, for `info` and `doctor`.

use std::cmp::Reverse;

use types::host_loss::{AppLoss, HostLossReport, LossRisk};

use crate::support::term;

/// The apps that `doctor` lists.
const APPS_LISTED_MAX: usize = 12;

/// The lines of `info`, after labels of nine characters.
pub(crate) fn print_app(report: &HostLossReport) {
    for loss in &report.apps {
        term::out(&format!("If lost  host {}: {}", loss.host, loss.summary));
        if let Some(outage) = &loss.longest_outage {
            term::out(&format!("         host {}: {}", outage.host, outage.summary));
        }
        print_risks(loss, 9);
    }
    for warning in &report.warnings {
        term::out_verbatim(&format!("Warning  {}", term::field(&warning.code.stamp(&warning.message))));
        term::out(&format!("         next: {}", warning.command));
    }
}

/// The section of `doctor`, worst first.
pub(crate) fn print_apps(apps: &[AppLoss]) {
    let mut apps = Vec::from_iter(apps);
    apps.sort_by_key(|loss| Reverse(loss.cost.rank()));
    for loss in apps.iter().take(APPS_LISTED_MAX) {
        term::out(&format!("-> {} without host {}: {}", loss.app, loss.host, loss.summary));
        if let Some(outage) = &loss.longest_outage {
            term::out(&format!("   {} without host {}: {}", loss.app, outage.host, outage.summary));
        }
        print_risks(loss, 5);
    }
    if let more @ 1.. = apps.len().saturating_sub(APPS_LISTED_MAX) {
        term::out(&format!("-> {more} more apps lose no more than that; --json lists them"));
    }
}

/// Parts that one command improves share a line.
fn print_risks(loss: &AppLoss, indent: usize) {
    let name = |risk: &LossRisk| {
        let place = if risk.host == loss.host { String::new() } else { format!(" on {}", risk.host) };
        let cause = risk.cause.as_ref().map_or_else(String::new, |cause| format!(" ({cause})"));
        format!("{}{place}{cause}", risk.part)
    };
    for (at, risk) in loss.risks.iter().enumerate() {
        if loss.risks[..at].iter().all(|earlier| earlier.command != risk.command) {
            let parts = Vec::from_iter(loss.risks.iter().filter(|other| other.command == risk.command).map(name));
            term::out(&format!("{:indent$}for {}: {}", "", parts.join(", "), risk.command));
        }
    }
}
