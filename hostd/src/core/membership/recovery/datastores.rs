//! Shrinks a datastore to its members on the surviving hosts.

use std::collections::BTreeSet;

use types::HostId;
use types::datastore::{ClusterState, Datastore, MemberId};

/// The data of a datastore that the surviving hosts have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remains {
    /// The primary or the synchronous standby, which has every acknowledged commit.
    Everything,
    /// Another standby, which may lack the latest commits.
    AsynchronousCopy,
    /// No member.
    Nothing,
}

/// The desired state without the slots on lost hosts; `None` if the datastore has none there.
///
/// Its members then take over by their own rules, since a member without a slot counts as permanently gone.
pub(crate) fn shrink(
    wanted: &Datastore,
    state: Option<&ClusterState>,
    kept: &BTreeSet<HostId>,
) -> Option<(Datastore, Remains)> {
    let mut shrunk = wanted.clone();
    shrunk.seats.retain(|_, slot| kept.contains(&slot.host));
    if shrunk.seats.len() == wanted.seats.len() {
        return None;
    }
    // A slot that was being removed may hold the last copy.
    shrunk.seats.values_mut().for_each(|slot| slot.leaving = false);
    // Commits would otherwise wait until new standbys are copied, for which the survivors may have no memory.
    shrunk.members = wanted.members.min(u8::try_from(shrunk.seats.len()).unwrap_or(u8::MAX).max(1));
    shrunk.frozen = false;
    let survives = |member: MemberId| shrunk.seats.contains_key(&member.seat);
    let remains = match state {
        _ if shrunk.seats.is_empty() => Remains::Nothing,
        Some(state) if !survives(state.primary) && !state.sync.is_some_and(survives) => Remains::AsynchronousCopy,
        _ => Remains::Everything,
    };
    Some((shrunk, remains))
}

#[cfg(test)]
mod tests {
    use types::datastore::{Kind, MemberSlot};

    use super::*;

    #[test]
    fn datastore_keeps_its_surviving_slots_and_reports_the_data_in_them() {
        let host = |seat: u8| HostId::parse(&format!("h{seat}")).unwrap();
        let member = |seat| MemberId { seat, copy: 7 };
        let state = ClusterState { primary: member(1), sync: Some(member(2)), ..ClusterState::default() };
        let mut wanted = Datastore::new("a".parse().unwrap(), "db".parse().unwrap(), Kind::Postgres);
        wanted.members = 3;
        wanted.frozen = true;
        wanted.seats = (1..=3).map(|seat| (seat, MemberSlot { host: host(seat), leaving: seat == 3 })).collect();
        let on = |hosts: &[u8]| shrink(&wanted, Some(&state), &hosts.iter().copied().map(host).collect());
        assert_eq!(on(&[1, 2, 3]), None);
        for (hosts, members, remains) in [
            (&[1][..], 1, Remains::Everything),
            (&[2], 1, Remains::Everything),
            (&[3], 1, Remains::AsynchronousCopy),
            (&[2, 3, 4], 2, Remains::Everything),
            (&[4], 1, Remains::Nothing),
        ] {
            let (shrunk, found) = on(hosts).unwrap();
            assert_eq!((shrunk.members, found, shrunk.frozen), (members, remains, false), "{hosts:?}");
            assert!(shrunk.seats.iter().all(|(seat, slot)| hosts.contains(seat) && !slot.leaving), "{hosts:?}");
        }
    }
}
