//! The config variables, job counts and tasks that `app.json` declares.

use std::collections::BTreeMap;

use api::controller::NewTask;
use stdx::IntoTree as _;
use types::ProcessType;
use types::app::{Map, ProcessSpec};
use types::manifest::{Cron, Manifest, Variable};

type Processes = BTreeMap<ProcessType, ProcessSpec>;

/// The default values of the variables that `env` lacks, and the names of required variables that have no default.
pub(crate) fn default_env(manifest: &Manifest, env: &Map, generate: impl Fn() -> String) -> (Map, Vec<String>) {
    let mut defaults = Map::new();
    let mut missing = Vec::new();
    for (name, variable) in manifest.env.iter().filter(|(name, _)| !env.contains_key(*name)) {
        match variable {
            Variable::Described { generator: Some(_), .. } => drop(defaults.insert(name.clone(), generate())),
            Variable::Value(value) | Variable::Described { value: Some(value), .. } => {
                defaults.insert(name.clone(), value.clone());
            }
            Variable::Described { required: Some(false), .. } => {}
            Variable::Described { .. } => missing.push(name.clone()),
        }
    }
    (defaults, missing)
}

/// The job counts for the process types that exist. A later manifest overrides an earlier one.
pub(crate) fn formation<'m>(
    manifests: impl Iterator<Item = &'m Manifest>,
    processes: &Processes,
) -> BTreeMap<ProcessType, u32> {
    let counts = manifests.flat_map(|manifest| &manifest.formation).filter(|(kind, _)| *kind != "release");
    let counts = counts.filter_map(|(kind, formation)| Some((ProcessType::parse(kind).ok()?, formation.quantity?)));
    counts.filter(|(kind, _)| processes.contains_key(kind)).into_map()
}

/// Whether a manifest has this cron entry. An import from Dokku repeats the entries of the app's own file.
pub(crate) fn declares(manifest: &Manifest, entry: &Cron) -> bool {
    manifest.cron.iter().any(|other| other.command == entry.command && other.schedule == entry.schedule)
}

/// Whether a task was created for a cron entry beyond the `count` that remain.
pub(crate) fn is_obsolete(task: &str, prefix: &str, count: usize) -> bool {
    task.strip_prefix(prefix).and_then(|number| number.parse().ok()).is_some_and(|number: usize| number > count)
}

/// The task for a cron entry, whose command may name a process type. A suspended entry has no schedule.
pub(crate) fn task(entry: &Cron, processes: &Processes) -> NewTask {
    let process = processes.iter().find(|(kind, _)| kind.as_str() == entry.command);
    let args = process.map_or_else(|| vec![entry.command.clone()], |(_, process)| process.args.clone());
    let schedule = if is_manual(entry) { String::new() } else { entry.schedule.clone() };
    NewTask { args, schedule, ..NewTask::default() }
}

pub(crate) fn is_manual(entry: &Cron) -> bool {
    entry.maintenance || calendar::timetable::is_never_due(&entry.schedule)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(json: &str) -> Manifest {
        appspec::manifest::parse(json.as_bytes()).unwrap()
    }

    #[test]
    fn defaults_fill_only_unset_variables() {
        let manifest = parse(
            r#"{"env": {"SET": "new", "PLAIN": "x", "KEY": {"generator": "secret"}, "NEEDED": {}, "FREE": {"required": false}}}"#,
        );
        let (defaults, missing) = default_env(&manifest, &[("SET".into(), "old".into())].into(), || "random".into());
        assert_eq!(defaults, [("KEY".into(), "random".into()), ("PLAIN".into(), "x".into())].into());
        assert_eq!(missing, ["NEEDED"]);
    }

    #[test]
    fn formation_and_tasks_follow_the_process_types() {
        let web = ProcessType::parse("web").unwrap();
        let processes = [(web.clone(), ProcessSpec { args: vec!["serve".into()], ..ProcessSpec::default() })].into();
        let manifest = parse(
            r#"{"formation": {"web": {"quantity": 2}, "gone": {"quantity": 1}},
                "cron": [{"command": "web", "schedule": "@daily"}, {"command": "ls", "schedule": "@daily", "maintenance": true}]}"#,
        );
        assert_eq!(formation([&manifest].into_iter(), &processes), [(web, 2)].into());
        let tasks = manifest.cron.iter().map(|entry| task(entry, &processes));
        assert_eq!(
            Vec::from_iter(tasks.map(|task| format!("{}:{}", task.args[0], task.schedule))),
            ["serve:@daily", "ls:"]
        );
        assert_eq!(["a-2", "a-3", "b-3", "a-x"].map(|name| is_obsolete(name, "a-", 2)), [false, true, false, false]);
    }
}
