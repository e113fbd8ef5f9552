//! Checks that no code branches on the text of a message. Text is for people: a decision takes a fault, a typed field or a capability.

/// The names of values that hold a text for people.
const SUBJECTS: [&str; 6] = ["message", "note", "advice()", "reason", "why", "warning"];

const SEARCHES: [&str; 6] = ["contains", "starts_with", "ends_with", "split_once", "strip_prefix", "split"];

/// The files that read the messages of other programs and protocols, which have nothing else to go by.
const FOREIGN: &[&str] = &[
    "consensus/src/external/request.rs",
    "controller/src/endpoints/access/oidc.rs",
    "gitd/forge/src/job/fetch.rs",
    "gitd/forge/src/job/report.rs",
    "gitd/src/repository.rs",
    "lib/store-client/src/lib.rs",
    "pg-appliance/src/mysql.rs",
];

/// The files that still read a message of our own. Each needs a typed field from the writer of that message. None may join them.
const REMAINING: &[&str] = &[
    "builder/src/core/rollout.rs",
    "builder/src/job.rs",
    "builder/src/pull/advice.rs",
    "builder/src/step.rs",
    "cli/src/apps/compose/hints.rs",
    "cli/src/cluster/backup.rs",
    "controller/core/src/deployment/report.rs",
    "controller/src/operations/compose/outcome.rs",
    "hostd/health/src/history.rs",
    "lib/host-types/src/listening.rs",
    "lib/types/src/app.rs",
];

fn searches_a_message(code: &str) -> bool {
    let is_search = |rest: &str| {
        let is_text = |argument: &str| argument.starts_with("(\"") || argument.starts_with("(&format!");
        SEARCHES.iter().any(|search| rest.strip_prefix(search).is_some_and(is_text))
    };
    SUBJECTS.iter().any(|subject| code.split(&format!("{subject}.")).skip(1).any(is_search))
}

pub(super) fn check(file: &str, text: &str) -> Option<String> {
    let code = text.split("\nmod tests {").next().unwrap_or_default();
    let lines = code.lines().filter_map(|line| line.split(" //").next());
    let is_found = searches_a_message(&String::from_iter(lines.map(str::trim)));
    match (is_found, FOREIGN.contains(&file) || REMAINING.contains(&file)) {
        (true, false) => {
            Some(format!("{file}: it branches on the text of a message; use a fault, a typed field or a capability"))
        }
        (false, true) => Some(format!("{file} reads no message; remove it from xtask/src/tidy/messages.rs")),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn search_in_a_message_is_refused_also_across_lines() {
        for (code, is_refused) in [
            ("if error.message.contains(\"unknown field\") {}", true),
            ("notes.iter().any(|note| note\n    .starts_with(\"warning\"))", true),
            ("why.contains(&format!(\"service {name}\"))", true),
            ("notes.contains(&other) || message.contains('\\n')", false),
            ("#[cfg(test)]\nmod tests {\n assert!(error.message.contains(\"x\")); }", false),
        ] {
            assert_eq!(check("cli/src/new.rs", code).is_some(), is_refused, "{code}");
        }
    }
}
