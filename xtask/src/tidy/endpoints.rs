//! Checks that the controller's endpoints hold no workflow: a handler makes one change, and an operation does the rest.

/// The functions that commit more than one change, with the reason why a crash between them does no harm.
const EXCEPTIONS: &[(&str, &str)] = &[
    ("access/holdings.rs::assign", "the named token is assigned last, and the same request assigns the remaining ones"),
    ("cluster/scheduled_backups.rs::resume", "the cluster is listed as paused until the last commit"),
    ("routes/acme.rs::enable", "the setting is written last, and the same request changes the remaining routes"),
    ("routes/domain.rs::migrate", "old names keep working, and the same request adds the remaining routes"),
    ("routes/maintenance.rs::set", "it is one transaction unless an app has hundreds of routes"),
];

/// The signs of a wait, and the files that may wait, because they only read or relay.
const WAITS: [&str; 2] = ["wait_for(", "clock::pause("];
const READERS: [&str; 4] = ["follow.rs", "jobs/attach.rs", "jobs/logs.rs", "jobs/logs/search.rs"];

pub(super) fn check(file: &str, text: &str) -> Vec<String> {
    let Some(name) = file.strip_prefix("controller/src/endpoints/") else { return Vec::new() };
    let code = text.split("\nmod tests {").next().unwrap_or_default();
    let mut faults = Vec::new();
    if !READERS.contains(&name) && WAITS.iter().any(|wait| code.contains(wait)) {
        faults.push(format!("{file}: an endpoint waits; write the record of an operation, and follow that"));
    }
    for function in code.split("fn ").skip(1) {
        let own = format!("{name}::{}", function.split(['(', '<']).next().unwrap_or_default());
        let packed: String = function.split_whitespace().collect();
        let commits = Vec::from_iter(packed.match_indices("writer.commit(").map(|(at, _)| &packed[..at]));
        let repeats = |before: &&str| before.contains("loop{") || before.ends_with("whilecontroller.");
        if (commits.len() > 1 || commits.iter().any(repeats)) && !EXCEPTIONS.iter().any(|(known, _)| *known == own) {
            faults.push(format!("{own} commits several changes; make it an operation"));
        }
    }
    faults
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn handler_with_two_commits_or_a_wait_is_a_workflow() {
        let count = |text| check("controller/src/endpoints/new.rs", text).len();
        assert_eq!(count("fn one() { controller.writer.commit(a) }\nfn other() { controller.writer.commit(b) }"), 0);
        assert_eq!(count("fn two() { controller.writer.commit(a); controller\n.writer\n.commit(b) }"), 1);
        assert_eq!(count("fn many() { while controller.writer.commit(a)?.0 {} }"), 1);
        assert_eq!(count("fn waits() { controller.shutdown.wait_for(POLL); }"), 1);
    }
}
