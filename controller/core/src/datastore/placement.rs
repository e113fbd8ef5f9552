//! The placement of a datastore's member slots on hosts.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::time::Duration;

use stdx::IntoTree as _;
use types::HostId;
use types::datastore::{MemberSlot, View};

/// Time a host may be unreachable before its members are recreated elsewhere. It is longer than a reboot, because recreating a
/// member copies all data.
pub const REPLACE_AFTER: Duration = Duration::from_mins(10);

/// A candidate host for datastore members.
#[derive(Clone, Debug, Default)]
pub struct CandidateHost {
    /// The host's zone.
    pub zone: String,
    /// Number of further members that fit in the host's memory; 0 if the host is unreachable or unschedulable.
    pub room: u64,
    /// Whether the host is draining, has been unreachable for [`REPLACE_AFTER`], or must not run datastores.
    pub is_left: bool,
    /// Whether the host is draining. Its members then move even to hosts that have one already.
    pub is_draining: bool,
}

/// Computes the desired member slots of a datastore. `unused` lists the slot numbers that have no volume.
#[must_use]
pub fn seats(view: &View, hosts: &BTreeMap<HostId, CandidateHost>, unused: &[u8]) -> BTreeMap<u8, MemberSlot> {
    let (mut seats, state, members) =
        (view.wanted.seats.clone(), view.state.clone().unwrap_or_default(), usize::from(view.wanted.members));
    seats.retain(|number, seat| hosts.contains_key(&seat.host) && !(seat.leaving && state.released.contains(number)));
    let unused = Vec::from_iter(
        unused.iter().filter(|number| !view.wanted.seats.contains_key(number) && !state.released.contains(number)),
    );
    let on = |seats: &BTreeMap<u8, MemberSlot>, is_it: &dyn Fn(&HostId) -> bool| {
        seats.values().filter(|seat| !seat.leaving && is_it(&seat.host)).count()
    };
    let misfit = |number: &u8| {
        let host = &seats[number].host;
        (hosts[host].is_left, on(&seats, &|other| other == host) > 1)
    };
    // Removal order: least important member first.
    let mut staying = Vec::from_iter(seats.iter().filter(|(_, seat)| !seat.leaving).map(|(number, _)| *number));
    staying.sort_by_key(|number| {
        (
            view.members.contains_key(number),
            Reverse(misfit(number)),
            state.primary.seat == *number,
            state.sync.is_some_and(|sync| sync.seat == *number),
        )
    });
    let has_better = hosts.iter().any(|(id, host)| host.room > 0 && on(&seats, &|other| other == id) == 0);
    let can_move = view.wanted.replicates() && !view.wanted.frozen && !view.members.is_empty() && !unused.is_empty();
    let must_leave = staying.first().is_some_and(|number| hosts[&seats[number].host].is_draining);
    let should_leave =
        staying.first().map(misfit).is_some_and(|(is_left, is_shared)| is_left || (is_shared && view.is_settled()));
    let moves = can_move && ((should_leave && has_better) || (must_leave && hosts.values().any(|host| host.room > 0)));
    let going = staying.len().saturating_sub(members - usize::from(moves));
    seats.iter_mut().filter(|(number, _)| staying[..going].contains(number)).for_each(|(_, seat)| seat.leaving = true);
    let mut room = hosts.iter().map(|(id, host)| (id, host.room)).into_map();
    for number in unused.into_iter().take(members - (staying.len() - going)) {
        let crowd = |(id, host): &(&HostId, &CandidateHost)| {
            (on(&seats, &|other| other == *id), on(&seats, &|other| hosts[other].zone == host.zone), Reverse(host.room))
        };
        let Some((host, _)) = hosts.iter().filter(|(id, _)| room[id] > 0).min_by_key(crowd) else { break };
        room.insert(host, room[host] - 1);
        seats.insert(*number, MemberSlot { host: host.clone(), leaving: false });
    }
    seats
}

#[cfg(test)]
mod tests {
    use alloc::format;

    use types::datastore::{ClusterState, Datastore, Kind, Member, MemberId, Report};

    use super::*;

    fn wanted() -> Datastore {
        Datastore::new("a".parse().unwrap(), "db".parse().unwrap(), Kind::Postgres)
    }

    #[test]
    fn seats_spread_move_only_to_better_hosts_and_go_only_when_released() {
        let berth = |(id, zone): (&str, &str)| {
            (id.parse().unwrap(), CandidateHost { zone: zone.into(), room: 1, ..CandidateHost::default() })
        };
        let mut hosts = BTreeMap::from([("a", "east"), ("b", "east"), ("c", "west")].map(berth));
        let state = Some(ClusterState { primary: MemberId { seat: 1, copy: 0 }, ..ClusterState::default() });
        let mut view = View {
            revision: 1,
            wanted: Datastore { members: 3, ..wanted() },
            state,
            state_revision: 1,
            wanted_revision: 1,
            members: [].into(),
        };
        let step = |view: &mut View, hosts: &BTreeMap<HostId, CandidateHost>| {
            view.wanted.seats = seats(view, hosts, &[1, 2, 3, 4, 5]);
            let member = Member { job: "j".parse().unwrap(), address: String::new(), report: Report::default() };
            view.members = view.wanted.seats.keys().map(|seat| (*seat, member.clone())).collect();
            String::from_iter(
                view.wanted
                    .seats
                    .iter()
                    .map(|(at, seat)| format!("{at}{}{} ", seat.host, if seat.leaving { "!" } else { "" })),
            )
        };
        assert_eq!(step(&mut view, &hosts), "1a 2c 3b ");
        hosts.insert("c".parse().unwrap(), CandidateHost { is_left: true, ..CandidateHost::default() });
        assert_eq!(step(&mut view, &hosts), "1a 2c 3b ");
        hosts.extend([berth(("d", "west"))]);
        assert_eq!(step(&mut view, &hosts), "1a 2c! 3b 4d ");
        view.state.as_mut().unwrap().released.insert(2);
        assert_eq!(step(&mut view, &hosts), "1a 3b 4d ");
        hosts.retain(|id, _| id.as_str() != "b");
        assert_eq!(step(&mut view, &hosts), "1a 4d 5a ");
        view.wanted.members = 2;
        assert_eq!(step(&mut view, &hosts), "1a 4d 5a! ");
        // A drain does not wait for a host without a member.
        view.wanted.seats.remove(&5);
        hosts.insert(
            "d".parse().unwrap(),
            CandidateHost { is_left: true, is_draining: true, ..CandidateHost::default() },
        );
        assert_eq!(step(&mut view, &hosts), "1a 3a 4d! ");
    }
}
