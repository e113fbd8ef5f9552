//! Operator tools. Each runs as a separate process in the member's job.

use std::path::Path;
use std::sync::Arc;

use api::controller::{Rows, Tool};
use os::clock::WallTime;
use pg_appliance_core::archive::{Backup, gap};
use pg_appliance_core::lineage::Lineage;
use types::datastore::View;

use crate::appliance::Appliance;
use crate::archive::source::{self, Found};
use crate::archive::{self, Archive, Whose};
use crate::error::{Error, Result};
use crate::forks;
use crate::site::{Options, Site};
use crate::volume::clear;

/// The name of the rows of a summary that an operator should act on.
pub(crate) const WARNING: &str = "warning";

fn time(millis: u64) -> String {
    WallTime::from_unix_millis(millis).to_string()
}

fn listed(backups: &[Backup]) -> Rows {
    let row = |one: &Backup| {
        vec![
            time(one.ended_ms),
            one.bytes.to_string(),
            one.ended_ms.saturating_sub(one.begun_ms).div_ceil(1_000).to_string(),
        ]
    };
    Rows { columns: ["ended", "bytes", "seconds"].map(str::to_owned).into(), rows: backups.iter().map(row).collect() }
}

/// The backups, each with the state of the log after it.
fn listed_with_gaps(archive: &Archive, view: &View) -> Result<Rows> {
    let mut lineage = archive.lineage()?;
    let backups = restorable(&lineage, view);
    let gaps_in = |lineage: &Lineage| {
        let history = |backup: &Backup| lineage.0.iter().find(|history| history.epochs.contains(&backup.epoch));
        Vec::from_iter(backups.iter().map(|backup| gap(&history(backup)?.names, backup)))
    };
    let mut gaps = gaps_in(&lineage);
    if gaps.iter().any(Option::is_some) {
        // A listing can miss pieces that are merged meanwhile.
        lineage = archive.lineage()?;
        gaps =
            gaps.into_iter().zip(gaps_in(&lineage)).map(|(first, second)| first.filter(|_| first == second)).collect();
    }
    let mut rows = listed(&backups);
    rows.columns.push("log".to_owned());
    for (row, gap) in rows.rows.iter_mut().zip(gaps) {
        row.push(gap.map_or_else(|| "complete".to_owned(), |segment| format!("has a gap at segment {segment:X}")));
    }
    Ok(rows)
}

/// Run a tool.
///
/// # Errors
/// Those of the database and the archive.
pub fn run_tool<A: Appliance>(options: Options, tool: Tool) -> Result<Rows> {
    let site = Site::new(&Arc::new(options));
    let view = site.member_api().call(&api::datastore::VIEW, &[], &())?;
    let archive = archive::own(&site, &view)?;
    let mut appliance = A::new(site.clone());
    match tool {
        Tool::Metrics | Tool::Sessions | Tool::Analyze | Tool::Writes => appliance.inspect(tool),
        Tool::Slow => match std::env::var(Tool::PERIOD_VARIABLE).ok().and_then(|text| text.parse().ok()) {
            Some(period_s) => appliance.slow_statements(period_s),
            None => appliance.inspect(tool),
        },
        Tool::EndSession => match std::env::var(Tool::SESSION_VARIABLE).ok().and_then(|text| text.parse().ok()) {
            Some(id) => appliance.end_session(id),
            None => Err(Error::Unsupported("end a session without its id")),
        },
        Tool::ClearTraces if view.wanted.temporary => appliance.inspect(tool),
        Tool::ClearTraces => Err(Error::Unsupported("have its traces cleared, except in a preview")),
        Tool::Summary => {
            let mut summary = appliance.inspect(tool)?;
            summary.rows.extend(Rows::named(state_of(&site, &view, &archive)).rows);
            let unknown = |error| Rows::named([("notice", format!("bloat and unused indexes are unknown: {error}"))]);
            summary.rows.extend(appliance.waste(&view).unwrap_or_else(unknown).rows);
            Ok(summary)
        }
        Tool::Backups if view.wanted.kind.engine().has_log => listed_with_gaps(&archive, &view),
        Tool::Backups => Ok(listed(&restorable(&archive.lineage()?, &view))),
        Tool::Histories => Ok(histories(&archive.lineage()?, &view)),
        Tool::Checkpoint => appliance.flush().map(|()| Rows::default()),
        Tool::Copy => match std::env::var(Tool::VOLUME_VARIABLE).ok().and_then(|text| text.parse().ok()) {
            Some(volume) => forks::prepare(&site, &mut appliance, &volume).map(|()| Rows::default()),
            None => forks::check(&site).map(|()| Rows::default()),
        },
        Tool::Probe => archive.probe().map(|()| Rows::default()),
        Tool::Backup if view.wanted.temporary && view.wanted.kind.engine().has_log => {
            Err(Error::Unsupported("be backed up in a preview"))
        }
        Tool::Backup => {
            let own = view.serving().filter(|primary| primary.report.id.seat == site.options.seat);
            let epoch = own
                .and_then(|own| own.report.position)
                .ok_or(Error::Unsupported("be backed up except on its primary"))?
                .epoch;
            Ok(listed(&[archive.back_up(&site, epoch, |out| appliance.backup(out))?]))
        }
        Tool::Key => {
            let location = site.options.archive.clone();
            let url = location.url.map(|url| ("fork_url", url.0 + &history_option(&archive, &view)));
            Ok(Rows::named(url.into_iter().chain([("fork_key", location.key.0)])))
        }
        Tool::Verify | Tool::Rehearse => {
            let _alone = site.lock("sandbox")?;
            let sandbox = site.options.volume.join("sandbox");
            let found = clear(&sandbox).and_then(|()| try_out(&site, &mut appliance, &view, tool, &sandbox));
            clear(&sandbox).and(found)
        }
    }
}

/// Write the latest backup in the engine's own format.
///
/// # Errors
/// Those of the archive and of `out`.
pub fn export<A: Appliance>(options: Options, out: &mut dyn std::io::Write) -> Result<()> {
    let site = Site::new(&Arc::new(options));
    let view = site.member_api().call(&api::datastore::VIEW, &[], &())?;
    // A finishing backup may expire the objects that are being read.
    let _alone = site.lock("backup")?;
    let latest = source::find(&site, &view, Whose::Own, epoch(&view), None)?;
    latest.check_log()?;
    A::new(site.clone()).export(&latest.archive, &latest.backup, out)
}

fn epoch(view: &View) -> u64 {
    view.state.as_ref().map_or(0, |state| state.epoch)
}

/// The backups of the datastore's history, and those of its ancestors from before it branched, the oldest first.
fn restorable(lineage: &Lineage, view: &View) -> Vec<Backup> {
    let ancestry = lineage.own(view.wanted.history, epoch(view)).map(|own| lineage.ancestry(own)).unwrap_or_default();
    let past = ancestry.into_iter().rev();
    let mut backups = Vec::new();
    for (history, until_ms) in past {
        backups.extend(history.backups().into_iter().filter(|backup| backup.ended_ms < until_ms));
    }
    // Without a log to replay, a backup from during a move has only a part of the data.
    if !view.wanted.kind.engine().has_log {
        backups.retain(|backup| backup.begun_ms >= view.wanted.moved_in_ms.unwrap_or(0));
    }
    backups
}

fn histories(lineage: &Lineage, view: &View) -> Rows {
    let own = lineage.own(view.wanted.history, epoch(view));
    let rows = lineage.0.iter().map(|history| {
        vec![
            history.id().to_string(),
            source::parent(lineage, history).map_or("-".to_owned(), |id| id.to_string()),
            history.backups().len().to_string(),
            source::last_write(history).to_string(),
            if own == Some(history) { "this datastore" } else { "another" }.to_owned(),
        ]
    });
    Rows {
        columns: ["history", "parent", "backups", "written", "owner"].map(str::to_owned).into(),
        rows: rows.collect(),
    }
}

/// The option of a URL that names the datastore's history, if the archive has others or cannot tell.
fn history_option(archive: &Archive, view: &View) -> String {
    let is_alone = archive.lineage().is_ok_and(|lineage| lineage.0.len() <= 1);
    match view.wanted.history {
        0 if is_alone => String::new(),
        0 => format!("&history={}", epoch(view)),
        history => format!("&history={history}"),
    }
}

/// Summary rows for the available backups and any backup problems.
fn state_of(site: &Site, view: &View, archive: &Archive) -> Vec<(&'static str, String)> {
    if view.wanted.temporary {
        return vec![("backups", "none, because it belongs to a preview".to_owned())];
    }
    let lineage = match archive.lineage() {
        Ok(lineage) => lineage,
        Err(error) => return vec![(WARNING, format!("backups fail: {}", os::text::chain(&error)))],
    };
    let own = restorable(&lineage, view);
    let mut rows = Vec::from_iter(own.first().map(|first| {
        let from_ms = first.ended_ms.max(view.wanted.moved_in_ms.unwrap_or(0));
        ("backups", format!("{}, restorable from {}", own.len(), time(from_ms)))
    }));
    if own.last().is_none_or(|last| last.epoch != epoch(view)) {
        rows.push((WARNING, "there is no backup of the current data yet".to_owned()));
    }
    if lineage.0.len() > 1 {
        rows.push(("histories", format!("{} in the archive; `backups histories` lists them", lineage.0.len())));
    }
    let unarchived =
        if view.wanted.kind.engine().has_log { "new commits are not archived" } else { "backups cannot be stored" };
    for (path, what) in site.failure_files().iter().zip([unarchived, "the last backup has failed"]) {
        let why = std::fs::read_to_string(path).ok().filter(|why| !why.is_empty());
        rows.extend(why.map(|why| (WARNING, format!("{what}: {why}"))));
    }
    rows
}

fn try_out(site: &Site, appliance: &mut impl Appliance, view: &View, tool: Tool, sandbox: &Path) -> Result<Rows> {
    let latest = source::find(site, view, Whose::Own, epoch(view), None)?;
    latest.check_log()?;
    let Found { archive, backup, .. } = latest;
    let mut found = vec![("backup", time(backup.ended_ms))];
    let mut step = |name, make: &mut dyn FnMut(&Path) -> Result<()>| {
        let (dir, start) = (sandbox.join(name), os::clock::now());
        site.need_space(backup.bytes)?;
        os::file::make_dir(&dir, 0o700)?;
        make(&dir)?;
        found.push((name, format!("in {:.1} s", os::clock::now().since(start).as_secs_f64())));
        Ok::<_, Error>(dir)
    };
    let mut last = step("restored", &mut |dir| appliance.restore(&archive, &backup, None, dir))?;
    if tool == Tool::Rehearse {
        last = step("upgraded", &mut |dir| appliance.upgrade(&last, dir))?;
    }
    found.push(("checked", appliance.verify(&last)?));
    Ok(Rows::named(found))
}
