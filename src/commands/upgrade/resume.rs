//! Decides whether an unfinished upgrade is continued, extended or replaced. Pure.

use api::upgrade::{Build, HostChange, Upgrade};
use types::{ApiError, HostId};

use super::refusal;

/// The upgrade that leads to these builds. The same builds continue an unfinished one, and with `force` others replace it.
pub(super) fn choose(
    mut hosts: Vec<HostChange>,
    unfinished: Option<Upgrade>,
    force: bool,
    now_ms: u64,
) -> Result<Upgrade, ApiError> {
    if let Some(mut unfinished) = unfinished {
        let agrees = |new: &HostChange| unfinished.hosts.iter().all(|old| old.host != new.host || old.to == new.to);
        if !unfinished.is_rollback && hosts.iter().all(agrees) {
            // A host may have joined since.
            hosts.retain(|new| unfinished.hosts.iter().all(|old| old.host != new.host));
            unfinished.hosts.extend(hosts);
            return Ok(unfinished);
        }
        if !force {
            let hint = "`slipway upgrade` finishes it, `slipway upgrade --rollback` undoes it, and --force replaces it";
            return Err(refusal("an earlier upgrade or rollback is not finished").hint(hint));
        }
    } else if hosts.iter().all(|change| change.from == change.to) {
        // Without a change, the record of the latest upgrade stays, and with it the way back.
        hosts.clear();
    }
    Ok(Upgrade { hosts, started_ms: now_ms, ..Upgrade::default() })
}

/// Refuse to continue or undo an upgrade that would overwrite a build from elsewhere, or leave a new host on another version.
pub(super) fn check_builds<'a>(
    unfinished: &Upgrade,
    running: impl IntoIterator<Item = (&'a HostId, &'a Build)>,
) -> Result<(), ApiError> {
    let is_target = |change: &HostChange, build: &Build| {
        build.version == if unfinished.is_rollback { &change.from } else { &change.to }.version
    };
    for (host, build) in running {
        let is_expected = match unfinished.hosts.iter().find(|change| change.host == *host) {
            Some(change) => [&change.from.digest, &change.to.digest].contains(&&build.digest),
            None => unfinished.hosts.iter().any(|change| is_target(change, build)),
        };
        if !is_expected {
            let text = format!("{host} has joined or changed its binary during an unfinished upgrade");
            return Err(refusal(text).hint("`slipway upgrade FILE --force` installs one build on every host"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use types::Digest;

    use super::*;

    fn build(digit: char) -> Build {
        Build { digest: Digest::parse(&digit.to_string().repeat(64)).unwrap(), version: digit.to_string() }
    }

    fn change(host: &str, from: char, to: char) -> HostChange {
        HostChange { host: HostId::parse(host).unwrap(), from: build(from), to: build(to) }
    }

    fn unfinished(is_rollback: bool) -> Upgrade {
        Upgrade { hosts: vec![change("one", 'a', 'b')], is_rollback, ..Upgrade::default() }
    }

    #[test]
    fn host_that_has_joined_becomes_part_of_the_upgrade() {
        let hosts = vec![change("one", 'b', 'b'), change("two", 'a', 'b')];
        let chosen = choose(hosts, Some(unfinished(false)), false, 0).unwrap();
        assert_eq!(chosen.hosts, [change("one", 'a', 'b'), change("two", 'a', 'b')]);
    }

    #[test]
    fn only_force_replaces_an_unfinished_upgrade_or_rollback() {
        for (is_rollback, new) in [(true, change("one", 'b', 'c')), (false, change("one", 'c', 'c'))] {
            choose(vec![new.clone()], Some(unfinished(is_rollback)), false, 0).unwrap_err();
            let chosen = choose(vec![new.clone()], Some(unfinished(is_rollback)), true, 0).unwrap();
            assert_eq!((chosen.hosts, chosen.is_rollback), (vec![new], false));
        }
    }

    #[test]
    fn build_from_elsewhere_is_never_overwritten_or_left_behind() {
        let cases =
            [("one", 'a', true), ("one", 'b', true), ("one", 'c', false), ("two", 'b', true), ("two", 'a', false)];
        for (host, digit, may_continue) in cases {
            let checked = check_builds(&unfinished(false), [(&HostId::parse(host).unwrap(), &build(digit))]);
            assert_eq!(checked.is_ok(), may_continue, "{host} {digit}");
        }
    }
}
