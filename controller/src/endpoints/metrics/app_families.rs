//! The metrics of the apps in the caller's scope, and of their routes, certificates, datastores and conditions.
//!
//! Counters keep the label `host`. A sum over hosts would fall whenever one is unreachable, which Prometheus reads as a reset.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::controller::BuildStatus;
use api::metrics::{ONE_OFF_TYPE, ProcessSample};
use metrics::{Labels, Seconds, Writer};
use stdx::IntoTree as _;
use types::AppId;
use types::condition::Severity;
use types::datastore::View;
use types::traffic::{BUCKETS_US, Tally};

use super::cluster_families::of_millis;
use super::snapshot::{BuildSummary, Snapshot};

pub(super) fn write(out: &mut Writer, snapshot: &Snapshot) {
    conditions(out, snapshot);
    jobs(out, snapshot);
    processes(out, snapshot);
    traffic(out, snapshot);
    routes(out, snapshot);
    builds(out, snapshot);
    datastores(out, snapshot);
    certificates(out, snapshot);
}

fn counts<V: Copy>(rows: &[(Labels, V)]) -> impl Iterator<Item = (&Labels, V)> {
    rows.iter().map(|(labels, value)| (labels, *value))
}

/// The labels of an object that may belong to no app; `None` if it is outside the scope.
fn owner(snapshot: &Snapshot, app: Option<&AppId>) -> Option<Labels> {
    let own = app.and_then(|app| snapshot.apps.get(app)).cloned();
    own.or_else(|| snapshot.cluster.is_some().then_some(Labels::NONE))
}

fn conditions(out: &mut Writer, snapshot: &Snapshot) {
    let mut open: BTreeMap<Labels, u64> = BTreeMap::new();
    let mut severities = Severity::ALL.map(|severity| (Labels::NONE.with("severity", severity), 0_u64));
    for condition in &snapshot.conditions {
        let subject = &condition.subject;
        // A shared datastore has one series, for the first of its apps that is in the scope.
        let app = subject.apps().find(|app| snapshot.apps.contains_key(*app));
        let Some(labels) = owner(snapshot, app) else { continue };
        let labels = labels.with("code", condition.code).with("kind", &subject.kind).with("subject", &subject.name);
        // Two checks can report the same code for one subject, and a series must not occur twice.
        *open.entry(labels.with("severity", condition.severity)).or_default() += 1;
        for (_, (_, count)) in
            Severity::ALL.into_iter().zip(&mut severities).filter(|(of, _)| *of == condition.severity)
        {
            *count += 1;
        }
    }
    out.described("conditions", "Open conditions of this severity.", counts(&severities));
    out.described("condition_open", "Open conditions of this code and subject.", &open);
    let evaluated = [(&Labels::NONE, of_millis(snapshot.evaluated_ms))];
    out.described("conditions_evaluated_timestamp_seconds", "Time of a recent evaluation of conditions.", evaluated);
}

fn jobs(out: &mut Writer, snapshot: &Snapshot) {
    let mut desired: BTreeMap<(&AppId, &str), Option<u32>> = BTreeMap::new();
    for formation in snapshot.formations.values() {
        for (name, count) in &formation.counts {
            let sum = desired.entry((&formation.app, name.as_str())).or_insert(Some(0));
            *sum = sum.zip(*count).map(|(sum, count)| sum.saturating_add(count));
        }
    }
    let mut states: BTreeMap<(&AppId, &str, &str), u64> =
        desired.keys().map(|(app, name)| ((*app, *name, "up"), 0)).into_map();
    let mut seen = BTreeSet::new();
    // A placed job comes before the request that it was made from.
    for job in snapshot.jobs.iter().filter(|job| seen.insert(job.uuid.as_str()) && job.state != "down") {
        let name = job.process_type.as_str();
        let name = if desired.contains_key(&(&job.app, name)) { name } else { ONE_OFF_TYPE };
        *states.entry((&job.app, name, job.state.as_str())).or_default() += 1;
    }
    let labels = |app: &AppId, name: &str| Some(snapshot.apps.get(app)?.with("type", name));
    let rows: Vec<_> = states
        .into_iter()
        .filter_map(|((app, name, state), count)| Some((labels(app, name)?.with("state", state), count)))
        .collect();
    out.described("app_jobs", "Jobs in this state.", counts(&rows));
    let rows: Vec<_> = desired.into_iter().filter_map(|((app, name), count)| labels(app, name).zip(count)).collect();
    out.described("app_jobs_desired", "Jobs that should be running.", counts(&rows));
    let deploying =
        snapshot.apps.iter().map(|(app, labels)| (labels, u8::from(snapshot.deploying.contains(app.as_str()))));
    out.described("app_deploying", "Whether a deployment is in progress.", deploying);
}

fn processes(out: &mut Writer, snapshot: &Snapshot) {
    let mut rows: Vec<(Labels, &ProcessSample)> = Vec::new();
    for (host, sample) in &snapshot.samples {
        for (labels, types) in sample.processes.iter().filter_map(|(app, types)| Some((snapshot.apps.get(app)?, types)))
        {
            rows.extend(types.iter().map(|(name, usage)| (labels.with("type", name).with("host", host), usage)));
        }
    }
    let each = |value: fn(&ProcessSample) -> u64| rows.iter().map(move |(labels, usage)| (labels, value(usage)));
    let seconds = |(labels, micros)| (labels, Seconds(Duration::from_micros(micros)));
    out.described("app_cpu_seconds_total", "CPU time of jobs.", each(|usage| usage.cpu_us).map(seconds));
    let throttled = each(|usage| usage.throttled_us).map(seconds);
    out.described("app_cpu_throttled_seconds_total", "Time for which the CPU limit throttled jobs.", throttled);
    out.described("app_memory_bytes", "Memory of jobs, with page cache.", each(|usage| usage.memory_bytes));
    out.described(
        "app_memory_limit_bytes",
        "Sum of the memory limits of jobs.",
        each(|usage| usage.memory_limit_bytes),
    );
}

fn traffic(out: &mut Writer, snapshot: &Snapshot) {
    let mut rows: Vec<(Labels, &Tally)> = Vec::new();
    for (host, sample) in &snapshot.samples {
        rows.extend(
            sample.apps.iter().filter_map(|(app, tally)| Some((snapshot.apps.get(app)?.with("host", host), tally))),
        );
    }
    let mut classes = Vec::new();
    for (labels, tally) in &rows {
        // Classes without requests are written too, so that Prometheus sees their first increase.
        for (class, statuses) in
            [("1xx", 0..200), ("2xx", 200..300), ("3xx", 300..400), ("4xx", 400..500), ("5xx", 500..600)]
        {
            let count =
                tally.statuses.range::<u16, _>(statuses).fold(0_u64, |sum, (_, count)| sum.saturating_add(*count));
            classes.push((labels.with("class", class), count));
        }
    }
    out.described(
        "app_requests_total",
        "Completed requests and TCP connections, by class of status.",
        counts(&classes),
    );
    let each = |value: fn(&Tally) -> u64| rows.iter().map(move |(labels, tally)| (labels, value(tally)));
    out.described("app_received_bytes_total", "Body bytes received from clients.", each(|tally| tally.bytes_in));
    out.described("app_sent_bytes_total", "Body bytes sent to clients.", each(|tally| tally.bytes_out));
    out.help("app_request_seconds", "Duration of requests, without WebSockets and TCP connections.");
    let series = rows.iter().map(|(labels, tally)| (labels, &tally.durations[..], tally.total_us));
    out.histogram("app_request_seconds", &BUCKETS_US, series);
}

fn routes(out: &mut Writer, snapshot: &Snapshot) {
    let mut labelled: BTreeMap<&str, Labels> = BTreeMap::new();
    for (id, route) in snapshot.routes.iter() {
        if let Some(app) = route.app.as_ref().and_then(|app| snapshot.apps.get(app)) {
            labelled.insert(id, app.with("domain", &route.domain).with("route", id));
        }
    }
    let mut rows: Vec<(Labels, (u64, u64))> = Vec::new();
    for (host, sample) in &snapshot.samples {
        let known = sample.routes.iter().filter_map(|(id, counts)| Some((labelled.get(id.as_str())?, *counts)));
        rows.extend(known.map(|(labels, counts)| (labels.with("host", host), counts)));
    }
    let requests = counts(&rows).map(|(labels, (requests, _))| (labels, requests));
    out.described("route_requests_total", "Completed requests and TCP connections.", requests);
    out.described(
        "route_errors_total",
        "Responses with a 5xx status.",
        counts(&rows).map(|(labels, (_, errors))| (labels, errors)),
    );
}

fn builds(out: &mut Writer, snapshot: &Snapshot) {
    let mut running: BTreeMap<&AppId, u64> = BTreeMap::new();
    let mut last: BTreeMap<&AppId, &BuildSummary> = BTreeMap::new();
    for (app, build) in snapshot.builds.values().filter_map(|build| Some((build.app.as_ref()?, build))) {
        *running.entry(app).or_default() += u64::from(build.status == BuildStatus::Running);
        let has_result = matches!(build.status, BuildStatus::Deployed | BuildStatus::Failed);
        if has_result && last.get(app).is_none_or(|known| known.order < build.order) {
            last.insert(app, build);
        }
    }
    let running = running.into_iter().filter_map(|(app, count)| Some((snapshot.apps.get(app)?, count)));
    out.described("app_builds_running", "Builds in progress.", running);
    let last = || last.iter().filter_map(|(app, build)| Some((snapshot.apps.get(*app)?, *build)));
    let failed = last().map(|(labels, build)| (labels, u8::from(build.status == BuildStatus::Failed)));
    out.described("app_last_build_failed", "Whether the last finished build or its deployment failed.", failed);
    let took = last().map(|(labels, build)| (labels, of_millis(build.took_ms)));
    out.described("app_last_build_duration_seconds", "Duration of that build.", took);
    let started = last().map(|(labels, build)| (labels, of_millis(build.started_ms)));
    out.described("app_last_build_timestamp_seconds", "Start of that build.", started);
}

fn datastores(out: &mut Writer, snapshot: &Snapshot) {
    let mut rows: Vec<(Labels, &View)> = Vec::new();
    let mut attached = Vec::new();
    for (view, users) in &snapshot.datastores {
        let users: Vec<&Labels> = users.iter().filter_map(|app| snapshot.apps.get(app)).collect();
        if !users.is_empty() || snapshot.apps.contains_key(&view.wanted.app) {
            let name = &view.wanted.name;
            attached.extend(users.into_iter().map(|app| (app.with("datastore", name), 1_u8)));
            rows.push((Labels::NONE.with("datastore", name).with("engine", view.wanted.kind.as_str()), view));
        }
    }
    out.described("datastore_attached", "The app uses the datastore.", counts(&attached));
    let mut gauge = |name, help, value: fn(&View) -> usize| {
        out.described(name, help, rows.iter().map(|(labels, view)| (labels, value(view))));
    };
    gauge("datastore_serving", "Whether a primary serves clients.", |view| view.serving().is_some().into());
    gauge("datastore_members_desired", "Members that the datastore should have.", |view| view.wanted.members.into());
    gauge("datastore_members_ready", "Members that serve or replicate.", |view| {
        view.members.keys().filter(|slot| view.is_ready(**slot)).count()
    });
    gauge("datastore_backup_failing", "Whether the primary fails to archive or back up.", |view| {
        view.primary().is_some_and(|primary| primary.report.backup_error.is_some()).into()
    });
}

fn certificates(out: &mut Writer, snapshot: &Snapshot) {
    let owning = snapshot.routes.values().filter(|route| route.owns_domain);
    let apps: BTreeMap<&str, &AppId> =
        owning.filter_map(|route| Some((route.domain.as_str(), route.app.as_ref()?))).into_map();
    let mut rows = Vec::new();
    for (domain, certificate) in snapshot.certificates.iter() {
        let Some(labels) = owner(snapshot, apps.get(domain.as_str()).copied()) else { continue };
        let source = if certificate.is_ordered { "acme" } else { "upload" };
        rows.push((labels.with("domain", domain).with("source", source), of_millis(certificate.expires_ms)));
    }
    out.described("certificate_expiry_timestamp_seconds", "End of the certificate's validity.", counts(&rows));
}
