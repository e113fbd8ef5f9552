//! Decides whether a host without a quorum withdraws from the entry point.
//!
//! It does so only on proof that other hosts serve visitors, and have left it out. Only a quorum can leave a host out, so hosts that
//! lose one another at the same time all keep serving.

use core::net::IpAddr;
use std::collections::BTreeSet;

use discovery::core::dns::public::Zones;

/// Rounds without proof after which a host serves again. One lost packet must not bring it back.
const MISSES_MAX: u32 = 3;

/// This host's connection to the other hosts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Connection {
    /// It has a quorum, and the store says whether it is live.
    #[default]
    Joined,
    /// It has no quorum, and keeps its last answers.
    Alone,
    /// Other hosts serve without it.
    Withdrawn {
        /// Its own addresses.
        own: BTreeSet<IpAddr>,
        /// The addresses that the proof came from, or that it listed.
        others: BTreeSet<IpAddr>,
        /// The rounds since the last proof.
        misses: u32,
    },
}

/// The result of one round of questions to the outside.
#[derive(Clone, Debug, Default)]
pub(crate) struct Round {
    /// This host's public addresses.
    pub(crate) own: BTreeSet<IpAddr>,
    /// The live addresses according to a name server that has a quorum, and has left this host out.
    pub(crate) listed: BTreeSet<IpAddr>,
    /// The addresses at which a ready router has left this host out.
    pub(crate) ready_without: BTreeSet<IpAddr>,
}

impl Connection {
    /// The connection after a round without a quorum.
    pub(crate) fn after(self, round: Round) -> Connection {
        let Round { own, listed, ready_without } = round;
        if !listed.is_empty() && listed.is_disjoint(&own) {
            return Connection::Withdrawn { own, others: listed, misses: 0 };
        }
        if !ready_without.is_empty() {
            return Connection::Withdrawn { own, others: ready_without, misses: 0 };
        }
        match self {
            Connection::Withdrawn { own, others, misses } if misses + 1 < MISSES_MAX => {
                Connection::Withdrawn { own, others, misses: misses + 1 }
            }
            _ => Connection::Alone,
        }
    }

    pub(crate) fn is_withdrawn(&self) -> bool {
        matches!(self, Connection::Withdrawn { .. })
    }

    /// The data that the name server answers from, given the last from the store.
    pub(crate) fn zones(&self, last: &Zones) -> Zones {
        let mut zones = Zones { lacks_quorum: *self != Connection::Joined, ..last.clone() };
        let Connection::Withdrawn { own, others, .. } = self else { return zones };
        // A resolver may answer with anything, so only addresses of hosts are passed on.
        let known = BTreeSet::from_iter(last.servers.values().flatten().chain(&last.live).copied());
        let choices = [&(others & &known) - own, &last.live - own];
        if let Some(live) = choices.into_iter().find(|addresses| !addresses.is_empty()) {
            zones.live = live;
        }
        zones
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses(lasts: &[u8]) -> BTreeSet<IpAddr> {
        lasts.iter().map(|last| IpAddr::from([192, 0, 2, *last])).collect()
    }

    fn round(listed: &[u8], ready_without: &[u8]) -> Round {
        Round { own: addresses(&[2]), listed: addresses(listed), ready_without: addresses(ready_without) }
    }

    fn answer(connection: &Connection) -> BTreeSet<IpAddr> {
        connection.zones(&Zones { live: addresses(&[1, 2, 3]), ..Zones::default() }).live
    }

    #[test]
    fn host_withdraws_only_when_others_have_left_it_out() {
        for (round, expected) in [
            (round(&[], &[]), &[1, 2, 3][..]),
            (round(&[1, 2, 3], &[]), &[1, 2, 3]),
            (round(&[1, 3], &[]), &[1, 3]),
            (round(&[], &[3]), &[3]),
            (round(&[], &[99]), &[1, 3]),
        ] {
            assert_eq!(answer(&Connection::Joined.after(round.clone())), addresses(expected), "{round:?}");
        }
    }

    #[test]
    fn host_serves_again_when_the_others_have_fallen_silent() {
        let mut connection = Connection::Joined.after(round(&[1, 3], &[]));
        let mut seen = Vec::new();
        for _ in 0..MISSES_MAX {
            connection = connection.after(round(&[], &[]));
            seen.push(connection.is_withdrawn());
        }
        assert_eq!((seen, answer(&connection)), (vec![true, true, false], addresses(&[1, 2, 3])));
    }
}
