//! `--dry-run`: previews a change, and prints differences between releases.

use std::collections::BTreeMap;

use anyhow::Result;
use api::controller::{self as endpoints, Difference, NewPlan, Plan, PlanStep};
use rpc::Client;
use types::ProcessType;
use types::app::{App, Strategy};

use crate::support::context::Context;
use crate::support::term::{self, Format};

/// Steps that are printed of a long way: those at its beginning, and the last.
const STEPS_SHOWN: usize = 8;

/// Values longer than this are cut: a listing is for reading.
const VALUE_CHARS_MAX: usize = 60;

/// Request a preview of a change, and print it.
pub(crate) fn show(context: &Context, controller: &Client, app: &App, new: &NewPlan) -> Result<()> {
    let plan = controller.call(&endpoints::PLAN, &[app.id.as_str()], new)?;
    if context.format == Format::Json {
        return term::json(&plan);
    }
    let changes = &plan.changes;
    let from = changes.from.map_or_else(|| "nothing".to_owned(), |from| format!("v{from}"));
    if new.scale.is_empty() {
        term::out(&format!("{} {from} -> v{}", app.name, changes.to));
        differences(&changes.differences);
    }
    steps(&plan, &from);
    plan.notes.iter().flat_map(|note| note.lines()).for_each(term::note);
    term::note("nothing was changed");
    Ok(())
}

/// Print one line for each difference.
pub(crate) fn differences(all: &[Difference]) {
    for one in all {
        let what = readable(&one.what);
        let value = |text: &Option<String>| text.as_deref().filter(|text| *text != types::secret::HIDDEN).map(cut);
        term::out(&match (&one.before, &one.after, value(&one.before), value(&one.after)) {
            (None, _, _, Some(new)) => format!("  + {what} {new}"),
            (None, ..) => format!("  + {what}"),
            (_, None, Some(old), _) => format!("  - {what} {old}"),
            (_, None, ..) => format!("  - {what}"),
            (_, _, Some(old), Some(new)) => format!("  ~ {what} {old} -> {new}"),
            _ => format!("  ~ {what}"),
        });
    }
}

/// `processes.web.resources.memory_bytes` as people say it.
fn readable(what: &str) -> String {
    what.strip_prefix("processes.").unwrap_or(what).replace(".resources.", ".")
}

fn cut(text: &str) -> String {
    let line = text.replace('\n', "\\n");
    match line.char_indices().nth(VALUE_CHARS_MAX) {
        Some((at, _)) => format!("{}...", &line[..at]),
        None => line,
    }
}

fn counts(counts: &BTreeMap<ProcessType, u32>) -> String {
    let words: Vec<String> =
        counts.iter().filter(|(_, count)| **count > 0).map(|(one, count)| format!("{one}={count}")).collect();
    if words.is_empty() { "-".to_owned() } else { words.join(" ") }
}

fn steps(plan: &Plan, from: &str) {
    let all = &plan.steps;
    if all.len() < 2 {
        term::out("no job is replaced");
        return;
    }
    let row = |at: usize, step: &PlanStep| {
        let when = if at == 0 { "now".to_owned() } else { format!("step {at}") };
        let share = step.share.map(|percent| format!("  with {percent}% of requests")).unwrap_or_default();
        vec![when, counts(&step.old), format!("{}{share}", counts(&step.new))]
    };
    let mut rows: Vec<Vec<String>> = all.iter().enumerate().map(|(at, step)| row(at, step)).collect();
    if rows.len() > STEPS_SHOWN {
        let last = rows.split_off(rows.len() - 1);
        rows.truncate(STEPS_SHOWN - 2);
        rows.push(vec!["...".to_owned(), String::new(), String::new()]);
        rows.extend(last);
    }
    if Some(plan.changes.to) == plan.changes.from {
        rows.iter_mut().for_each(|row| row.truncate(2));
        return term::table(&["", "JOBS"], &rows);
    }
    let how = match plan.strategy {
        Strategy::AllAtOnce => "all at once",
        Strategy::OneByOne => "one by one",
        Strategy::OneDownOneUp => "one down, one up",
        Strategy::InBatches => "in batches",
        Strategy::LeaderLast => "one down, one up, the leader last",
    };
    term::out(&format!("jobs are replaced {how}, each step when the one before is up:"));
    term::table(&["", from, &format!("v{}", plan.changes.to)], &rows);
}

/// Refuse a release that the controller would refuse, before an earlier step of the same command changes anything.
pub(crate) fn check(
    context: &Context,
    controller: &Client,
    app: &App,
    how: endpoints::HowToDeploy,
    edit: impl Fn(&mut endpoints::NewRelease) -> Result<(), types::ApiError>,
) -> Result<()> {
    let mut new = endpoints::NewRelease {
        how,
        ..appspec::next_release::copy(app, context.coming(controller, app)?.as_ref(), "")
    };
    edit(&mut new)?;
    controller.call(&endpoints::PLAN, &[app.id.as_str()], &NewPlan { release: Some(new), ..NewPlan::default() })?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn differences_are_named_as_people_do() {
        assert_eq!(readable("processes.web.resources.memory_bytes"), "web.memory_bytes");
        assert_eq!(readable("env.DATABASE_URL"), "env.DATABASE_URL");
        assert_eq!(cut(&"ü".repeat(100)), format!("{}...", "ü".repeat(VALUE_CHARS_MAX)));
        assert_eq!(cut("a\nb"), "a\\nb");
    }
}
