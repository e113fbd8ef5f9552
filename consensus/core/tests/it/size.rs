//! The messages of a store of many hosts, all of which go to or come from its leader. `--nocapture` prints them.

use std::time::Duration;

use crate::group::Group;

const SECOND: Duration = Duration::from_secs(1);

/// The messages for each host: in a second at rest, and for one write.
fn per_host(hosts: u32) -> (f64, f64) {
    let mut group = Group::with_learners(1, (5, u64::from(hosts) - 5), 0, None);
    let messages = |group: &mut Group, writes: bool| {
        let before = group.messages;
        for _ in 0..10 {
            if writes {
                group.propose(group.leader().unwrap());
            }
            group.run_for(SECOND).unwrap();
        }
        f64::from(u32::try_from(group.messages - before).unwrap()) / 10.0 / f64::from(hosts)
    };
    messages(&mut group, false);
    let leader = group.leader();
    let (at_rest, writing) = (messages(&mut group, false), messages(&mut group, true));
    assert_eq!((group.leader(), group.acks), (leader, 10));
    (at_rest, writing - at_rest)
}

#[test]
fn host_costs_the_leader_no_more_among_a_thousand_than_among_a_hundred() {
    let (hundred, thousand) = (per_host(100), per_host(1_000));
    println!("messages per host, each second and for each write: {hundred:.1?} of 100 hosts, {thousand:.1?} of 1,000");
    assert!(thousand.0 <= hundred.0 && thousand.0 < 6.0 && thousand.1 < 4.5);
}
