//! `doctor`: finds problems on this host and in its cluster, and suggests fixes. It also works while the daemon is stopped.

use std::process::ExitCode;

use anyhow::Result;
use api::controller as endpoints;
use clap::Args;
use serde::Serialize;
use types::{ApiError, Code};

use crate::support::context::Context;
use crate::support::failure::Exit;
use crate::support::term::{self, Format};

pub mod findings;
pub mod protect;

use findings::{Finding, Seen, Weight};

/// The findings of one code that are printed, and the probes that were not run. One cause can concern every host.
const ALIKE_LISTED_MAX: usize = 12;
const SKIPPED_LISTED_MAX: usize = 6;

#[derive(Debug, Serialize)]
struct Report {
    findings: Vec<Finding>,
    /// The checks that passed.
    fine: Vec<String>,
    /// The probes that could not be run.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    skipped: Vec<String>,
    /// The cost to each app of losing its worst host.
    host_loss: Vec<types::host_loss::AppLoss>,
    /// Whether the cluster is known to have no window for updates.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    lacks_update_window: bool,
}

impl Report {
    /// The findings that follow from no other one.
    fn causes(&self) -> impl Iterator<Item = &Finding> {
        self.findings.iter().filter(|finding| !self.findings.iter().any(|other| finding.follows_from(other)))
    }
}

#[derive(Debug, Args)]
pub(crate) struct Doctor {
    /// Replicate every database, give every volume a standby and every web process a second job, after showing the cost
    #[arg(long)]
    protect: bool,
    /// With --protect: do it without asking
    #[arg(short, long, requires = "protect")]
    yes: bool,
}

pub(crate) fn doctor(context: &Context, args: &Doctor) -> Result<ExitCode> {
    if args.protect {
        return protect::run(context, args.yes).map(|()| Exit::Success.into());
    }
    let mut seen =
        if context.is_remote()? { inspect_remote(context)? } else { context.local_host()?.inspect(context)? };
    let host_loss = ask_controller(context, &mut seen);
    let report = Report {
        host_loss,
        lacks_update_window: seen.lacks_update_window,
        findings: findings::judge(&seen),
        fine: findings::fine(&seen),
        skipped: findings::skipped(&seen),
    };
    let count = |weight| report.causes().filter(|finding| finding.weight == weight).count();
    let (wrong, unknown) = (count(Weight::Wrong), count(Weight::Unknown));
    match context.format {
        Format::Json => term::json(&report)?,
        Format::Table => print(&report, wrong, unknown),
    }
    if context.format == Format::Table && context.is_remote()? {
        term::note("the machines themselves were not checked: run `slipway doctor` on a host for that");
    }
    Ok(if wrong + unknown == 0 { Exit::Success } else { Exit::Failure }.into())
}

fn print<'a>(report: &'a Report, wrong: usize, unknown: usize) {
    let mut counts = std::collections::BTreeMap::<&str, usize>::new();
    let mut print_one = |finding: &'a Finding, indent: usize| {
        let count = counts.entry(finding.code.as_str()).or_default();
        *count += 1;
        if *count > ALIKE_LISTED_MAX {
            return;
        }
        let mark = match finding.weight {
            _ if indent > 0 => " -".to_owned(),
            Weight::Wrong => term::paint("1;31", " !"),
            Weight::Unknown => term::paint("1;33", " ?"),
            Weight::Note => "  ".to_owned(),
        };
        term::out_verbatim(&format!("{:indent$}{mark} {}", "", term::field(&finding.code.stamp(&finding.what))));
        for todo in &finding.todo {
            term::out(&format!("{:indent$}     {todo}", ""));
        }
    };
    for cause in report.causes() {
        print_one(cause, 0);
        for effect in report.findings.iter().filter(|finding| finding.follows_from(cause)) {
            print_one(effect, 4);
        }
    }
    for (code, count) in counts.into_iter().filter(|(_, count)| *count > ALIKE_LISTED_MAX) {
        term::out(&format!("   {} more with the code {code}; --json lists them", count - ALIKE_LISTED_MAX));
    }
    if !report.findings.is_empty() {
        term::out("");
    }
    for fine in &report.fine {
        term::out(&format!("ok {fine}"));
    }
    for skipped in report.skipped.iter().take(SKIPPED_LISTED_MAX) {
        term::out(&format!("-- not tested on {skipped}"));
    }
    if let more @ 1.. = report.skipped.len().saturating_sub(SKIPPED_LISTED_MAX) {
        term::out(&format!("-- {more} more probes were not run; --json lists them"));
    }
    super::host_loss::print_apps(&report.host_loss);
    if report.host_loss.iter().flat_map(|loss| &loss.risks).any(|risk| risk.remedy.is_some()) {
        term::out(&format!("-> {}", protect::ADVICE));
    }
    if report.lacks_update_window {
        term::out("-> `slipway stack set window=weekly` installs security updates and reboots hosts every week");
    }
    term::note(&match wrong {
        0 if unknown > 0 => "it is unknown whether anything is wrong: not every check has a result".to_owned(),
        0 => "nothing is wrong".to_owned(),
        1 => "one thing is wrong; `slipway explain CODE` has details".to_owned(),
        more => format!("{more} things are wrong; `slipway explain CODE` has details"),
    });
}

/// Add the checks that need a controller. One that is down, or of an older version, leaves them out.
fn ask_controller(context: &Context, seen: &mut Seen) -> Vec<types::host_loss::AppLoss> {
    let conditions = seen.cluster.as_ref().filter(|cluster| cluster.store.leader.is_some()).map(health::conditions_of);
    let is_up = conditions.is_some_and(|all| all.iter().all(|condition| condition.id != "controller"));
    let Some(controller) = is_up.then(|| context.controller().ok()).flatten() else { return Vec::new() };
    seen.dns = known(seen, "the domain's DNS", crate::routes::domain::serve::check(&controller)).unwrap_or_default();
    let rule = known(seen, "host ports", controller.call(&endpoints::HOST_PORT_RULE, &[], &()));
    seen.has_open_host_ports = rule.is_some_and(|rule| !rule.restricted);
    seen.access = known(seen, "guards and sign-ins", controller.call(&endpoints::ACCESS_REVIEW, &[], &()));
    if let Some(proxies) = known(seen, "trusted proxies", controller.call(&endpoints::PROXIES, &[], &())) {
        seen.trusted_headers =
            if proxies.settings.trusted_proxies.is_empty() { None } else { Some(proxies.settings.trusted_headers) };
    }
    let updates = known(seen, "the window for updates", controller.call(&endpoints::STACK_SETTINGS, &[], &()));
    seen.lacks_update_window = updates.is_some_and(|settings| settings.window.is_empty());
    let report = known(seen, "failover", protect::losses(&controller)).unwrap_or_default();
    seen.loss_warnings = report.warnings;
    report.apps
}

/// The result of a check, unless the controller gave none. An earlier version lacks some checks.
fn known<T>(seen: &mut Seen, subject: &'static str, result: Result<T, impl Into<ApiError>>) -> Option<T> {
    match result.map_err(Into::into) {
        Ok(value) => return Some(value),
        Err(error) if error.code == Code::NoSuchEndpoint => {}
        Err(error) => seen.unknown.push((subject, error.message)),
    }
    None
}

fn inspect_remote(context: &Context) -> Result<Seen> {
    let version = context.program.build();
    let cluster = Some(context.controller()?.call(&endpoints::CLUSTER, &[], &())?);
    let controller = context.controller()?.timeout(Some(api::host::PROBE_TIMEOUT * 2));
    let mut seen = Seen { cluster, version, ..Seen::default() };
    let probes = controller.call(&endpoints::NETWORK_PROBE, &[], &());
    seen.probes = known(&mut seen, "the network of jobs", probes).unwrap_or_default();
    Ok(seen)
}
