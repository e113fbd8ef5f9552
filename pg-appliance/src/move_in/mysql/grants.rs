//! Reads the output of `SHOW GRANTS`. A server hides the objects that its user has no privilege for, so a dump lacks them without an error.

/// Each kind of object, with the privileges of which one shows all objects of that kind.
const NEEDED: [(&str, &[&str]); 3] = [
    ("tables and columns", &["SELECT"]),
    ("triggers", &["TRIGGER"]),
    (
        "procedures and functions",
        &["EXECUTE", "ALTER ROUTINE", "CREATE ROUTINE", "SHOW_ROUTINE", "SHOW CREATE ROUTINE"],
    ),
];

/// The kinds of objects that may be hidden in a database, each with a privilege that would show them.
pub(super) fn hidden(grants: &[String], database: &str) -> Vec<(&'static str, &'static str)> {
    let mut held = Vec::new();
    for grant in grants {
        let Some((privileges, rest)) = grant.strip_prefix("GRANT ").and_then(|rest| rest.split_once(" ON ")) else {
            continue;
        };
        if rest.split_once(".* TO ").is_some_and(|(pattern, _)| covers(pattern, database)) {
            held.extend(privileges.split(',').map(str::trim));
        }
    }
    if held.contains(&"ALL PRIVILEGES") {
        return Vec::new();
    }
    let lacking = NEEDED.iter().filter(|(_, privileges)| !privileges.iter().any(|one| held.contains(one)));
    lacking.map(|(objects, privileges)| (*objects, privileges[0])).collect()
}

/// Whether a grant's quoted pattern is for this database. Of its wildcards, only a final `%` is understood.
fn covers(pattern: &str, database: &str) -> bool {
    let name = pattern.trim_matches(['`', '"']).replace('\\', "");
    match name.strip_suffix('%') {
        Some(start) => database.starts_with(start),
        None => pattern == "*" || name == database,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_grant_for_the_whole_database_shows_its_objects() {
        let lacking = |grants: &[&str]| {
            let grants = Vec::from_iter(grants.iter().map(|grant| format!("GRANT {grant} TO `a`@`%`")));
            Vec::from_iter(hidden(&grants, "my_shop").into_iter().map(|(_, privilege)| privilege))
        };
        for scope in ["*.*", "`my_shop`.*", r"`my\\_shop`.*", "`my%`.*", "\"my_shop\".*"] {
            assert_eq!(lacking(&[&format!("ALL PRIVILEGES ON {scope}")]), [""; 0], "{scope}");
        }
        for grant in ["USAGE ON *.*", "ALL PRIVILEGES ON `shop`.*", "ALL PRIVILEGES ON `my_shop`.`t`", "`role`@`%`"] {
            assert_eq!(lacking(&[grant]), ["SELECT", "TRIGGER", "EXECUTE"], "{grant}");
        }
        assert_eq!(lacking(&["SELECT, INSERT ON `my_shop`.*", "BACKUP_ADMIN,SHOW_ROUTINE ON *.*"]), ["TRIGGER"]);
    }
}
