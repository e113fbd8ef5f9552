use std::format;

use super::*;

#[test]
fn every_answer_of_our_own_is_in_the_catalogue() {
    let catalogue = include_str!("../../../../../docs/errors.md");
    let faults = [
        Fault::Method,
        Fault::RequestTimeout,
        Fault::NoRoute,
        Fault::NoBackend,
        Fault::Starting,
        Fault::Blocked,
        Fault::Refused,
        Fault::Gone,
        Fault::Upgrade,
        Fault::BackendTimeout,
        Fault::Overloaded,
        Fault::Maintenance,
        Fault::TooLarge,
        Fault::Login(Denial::Anonymous),
        Fault::Login(Denial::Role),
        Fault::Guarded(Refusal::Rate),
        Fault::Guarded(Refusal::Busy),
        Fault::Guarded(Refusal::CircuitOpen),
    ];
    for fault in faults {
        // The status stands in the row of a kind, and in the words of what has a code of its own.
        let (name, status) = (format!("| `{}` |", fault.code()), fault.status());
        let words = [format!("| {status} |"), format!("HTTP {status}.")];
        let is_told = |row: &str| row.starts_with(&name) && words.iter().any(|words| row.contains(words));
        assert!(catalogue.lines().any(is_told), "docs/errors.md has no row that begins {name:?} and says {status:?}");
    }
    assert!(catalogue.contains(&format!("| `{}` |", Fault::Bad(Error::BareLf).code())));
}
