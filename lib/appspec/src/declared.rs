//! The job counts and cron entries of `app.json`, and of an import, as the settings of a project's service.

use types::compose::{ServiceSettings, TaskSettings};
use types::manifest::Manifest;
use types::{ProcessType, TaskName};

/// The starts of the names of tasks from `app.json`, and from an import.
pub const OF_MANIFEST: &str = "app-json-";
/// See [`OF_MANIFEST`].
pub const OF_IMPORT: &str = "imported-";

/// Adds the cron entries that `settings` lacks. `command_of` gives the command of a process type, which an entry may name.
pub fn add_tasks(
    settings: &mut ServiceSettings,
    (manifest, prefix): (&Manifest, &str),
    command_of: &dyn Fn(&str) -> Option<Vec<String>>,
) {
    for (number, entry) in (1..).zip(&manifest.cron) {
        let is_manual = entry.maintenance || calendar::timetable::is_never_due(&entry.schedule);
        let task = TaskSettings {
            command: command_of(&entry.command).unwrap_or_else(|| vec![entry.command.clone()]),
            schedule: if is_manual { String::new() } else { entry.schedule.clone() },
            ..TaskSettings::default()
        };
        if let Ok(name) = TaskName::parse(&format!("{prefix}{number}")) {
            settings.tasks.entry(name).or_insert(task);
        }
    }
}

/// Adds the job counts that `settings` lacks, for the process types that exist.
pub fn add_counts(settings: &mut ServiceSettings, manifest: &Manifest, exists: &dyn Fn(&str) -> bool) {
    let counts = manifest.formation.iter().filter(|(kind, _)| *kind != "release" && exists(kind));
    for (kind, count) in counts.filter_map(|(kind, one)| Some((ProcessType::parse(kind).ok()?, one.quantity?))) {
        settings.processes.entry(kind).or_default().count.get_or_insert(count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_and_tasks_follow_the_process_types() {
        let manifest = br#"{"formation": {"web": {"quantity": 2}, "gone": {"quantity": 1}},
            "cron": [{"command": "web", "schedule": "@daily"}, {"command": "ls", "schedule": "@daily", "maintenance": true}]}"#;
        let (manifest, mut settings) = (crate::manifest::parse(manifest).unwrap(), ServiceSettings::default());
        add_counts(&mut settings, &manifest, &|kind| kind == "web");
        add_tasks(&mut settings, (&manifest, "a-"), &|kind| (kind == "web").then(|| vec!["serve".to_owned()]));
        let tasks =
            serde_json::json!({ "a-1": { "command": ["serve"], "schedule": "@daily" }, "a-2": { "command": ["ls"] } });
        assert_eq!(
            serde_json::json!(settings),
            serde_json::json!({ "processes": { "web": { "count": 2 } }, "tasks": tasks })
        );
    }
}
