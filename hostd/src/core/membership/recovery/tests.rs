use stdx::Rng;

use super::*;

const OLD: u64 = 100;

fn host(at: usize) -> HostId {
    HostId::parse(&format!("h{at}")).unwrap()
}

fn hosts(places: impl IntoIterator<Item = usize>) -> BTreeSet<HostId> {
    places.into_iter().map(host).collect()
}

/// Hosts without a leader, whose first five vote.
struct World {
    hosts: Vec<Own>,
    /// The pairs of prober and target between which a probe succeeds.
    links: BTreeSet<(usize, usize)>,
}

impl World {
    fn new(count: usize) -> World {
        let state = MemberState { cluster: OLD, position: (1, 10), ..MemberState::default() };
        let own = |at| Own { host: host(at), key: format!("key-h{at}"), state: state.clone() };
        World { hosts: (0..count).map(own).collect(), links: BTreeSet::new() }
    }

    fn connect(&mut self, side: &[usize]) {
        self.links.extend(side.iter().flat_map(|from| side.iter().map(|to| (*from, *to))));
    }

    fn survey(&self, at: usize) -> Survey {
        let own = self.hosts[at].clone();
        let last = own.state.recoveries.last();
        let is_listed = |other: &usize| *other != at && last.is_none_or(|last| last.kept.contains(&host(*other)));
        let response = |other: usize| match self.links.contains(&(at, other)) {
            true => Response::State(self.hosts[other].state.clone()),
            false => Response::Unreachable("no route".to_owned()),
        };
        let others = (0..self.hosts.len()).filter(is_listed).map(|other| (host(other), response(other))).collect();
        let voters = last.map_or_else(|| hosts(0..self.hosts.len().min(5)), |last| [last.by.clone()].into());
        Survey { own, voters, others }
    }

    /// Runs the command on a host.
    fn recover(&mut self, at: usize, named: Option<&BTreeSet<HostId>>) -> Result<Decision, Refusal> {
        let decision = self.survey(at).decide(named)?;
        let state = &mut self.hosts[at].state;
        match decision.clone() {
            Decision::Lead { kept, lost } => {
                let contact = |host: HostId| (host.clone(), Contact { address: None, key: format!("key-{host}") });
                let lost = lost.into_iter().map(contact).collect();
                let to = state.cluster * 10 + at as u64;
                state.recoveries.push(Recovery { from: state.cluster, to, by: host(at), at_ms: 0, kept, lost });
            }
            Decision::Follow(recoveries) => state.recoveries = recoveries,
            Decision::Resume => {}
        }
        state.cluster = state.recoveries.last().unwrap().to;
        state.has_leader = true;
        Ok(decision)
    }
}

/// Runs one command line on random hosts while the network changes, also asymmetrically. The planted bug ignores the names.
fn simulate(seed: u64, checks_names: bool) -> Result<(), String> {
    let mut rng = Rng::new(seed);
    let count = 3 + rng.index(5);
    let mut world = World::new(count);
    for own in &mut world.hosts {
        own.state.position = (1 + rng.below(2), rng.below(3));
    }
    let positions: Vec<(u64, u64)> = world.hosts.iter().map(|own| own.state.position).collect();
    let side: Vec<usize> = (0..count).filter(|_| rng.chance(1, 3)).collect();
    let rest: Vec<usize> = (0..count).filter(|at| !side.contains(at)).collect();
    let named = hosts(rest.clone());
    let mut leader = None;
    for _ in 0..40 {
        world.links.clear();
        world.connect(&side);
        world.connect(&rest);
        for _ in 0..rng.index(2 * count) {
            let link = (rng.index(count), rng.index(count));
            if !world.links.remove(&link) {
                world.links.insert(link);
            }
        }
        let at = rng.index(count);
        let Ok(Decision::Lead { kept, .. }) = world.recover(at, checks_names.then_some(&named)) else {
            continue;
        };
        if let Some(first) = leader.replace(at) {
            return Err(format!("both h{first} and h{at} have created a cluster"));
        }
        let kept = || (0..count).filter(|other| kept.contains(&host(*other)));
        if kept().any(|other| positions[other] > positions[at]) {
            return Err(format!("h{at} has discarded the later log of a survivor"));
        }
        if kept().filter(|other| *other < 5).count() > count.min(5) / 2 {
            return Err(format!("h{at} has replaced a store whose majority responds"));
        }
    }
    let Some(leader) = leader.filter(|_| checks_names) else { return Ok(()) };
    let announced = world.hosts[leader].state.recoveries.clone();
    for (at, own) in world.hosts.iter().enumerate() {
        match own.verdict(&announced) {
            Verdict::Removed(_) if rest.contains(&at) => {}
            Verdict::Kept(_) if side.contains(&at) && own.state.cluster == OLD => {}
            Verdict::Unaffected if side.contains(&at) && own.state.cluster != OLD => {}
            verdict => return Err(format!("h{at} concludes {verdict:?}")),
        }
    }
    Ok(())
}

#[test]
fn sim_one_list_of_lost_hosts_creates_at_most_one_cluster() {
    testkit::sweep("sim_one_list_of_lost_hosts_creates_at_most_one_cluster", |seed| simulate(seed, true));
    let found = testkit::find(500, |seed| simulate(seed, false));
    assert!(found.is_some_and(|(_, why)| why.contains("both")), "the planted bug is not found");
}

#[test]
fn recovery_is_refused_unless_the_names_are_exactly_the_unreachable_hosts() {
    let mut world = World::new(5);
    world.connect(&[0, 1]);
    for (named, refusal) in [
        (hosts([2, 3]), Refusal::Unnamed(hosts([4]))),
        (hosts(1..5), Refusal::Responds(host(1))),
        (hosts([0, 2, 3, 4]), Refusal::NamesOwnHost),
        (hosts(2..6), Refusal::Unknown(host(5))),
    ] {
        assert_eq!(world.recover(0, Some(&named)), Err(refusal));
    }
    let named = hosts(2..5);
    let mut survey = world.survey(0);
    for response in [Response::Unresponsive, Response::State(MemberState { cluster: 7, ..MemberState::default() })] {
        survey.others.insert(host(1), response);
        assert_eq!(survey.decide(Some(&named)), Err(Refusal::Unclear(host(1))));
    }
    world.hosts[1].state.has_leader = true;
    assert_eq!(world.recover(0, Some(&named)), Err(Refusal::HasLeader(host(1))));
    world.hosts[1].state.has_leader = false;
    world.connect(&[0, 2]);
    assert_eq!(world.recover(0, Some(&hosts([3, 4]))), Err(Refusal::Majority(hosts(0..3))));
}

#[test]
fn survivor_with_the_latest_log_leads_and_the_other_follows() {
    let mut world = World::new(5);
    world.connect(&[0, 1]);
    world.hosts[1].state.position = (2, 5);
    let named = hosts(2..5);
    assert_eq!(world.recover(0, Some(&named)), Err(Refusal::Behind(host(1))));
    assert_eq!(world.recover(1, Some(&named)), Ok(Decision::Lead { kept: hosts([0, 1]), lost: named.clone() }));
    assert!(matches!(world.recover(0, Some(&named)), Ok(Decision::Follow(_))));
    assert_eq!([0, 1].map(|at| world.recover(at, Some(&named))), [Ok(Decision::Resume), Ok(Decision::Resume)]);
    world.connect(&[0, 4]);
    assert!(matches!(world.recover(4, Some(&hosts(1..4))), Err(Refusal::Removed(_))));
}

#[test]
fn removed_host_is_known_by_its_key_and_separate_recoveries_are_a_split() {
    let mut world = World::new(3);
    world.recover(0, Some(&hosts([1, 2]))).unwrap();
    world.recover(1, Some(&hosts([0, 2]))).unwrap();
    let announced = &world.hosts[0].state.recoveries;
    assert_eq!(world.hosts[1].verdict(announced), Verdict::Split(&announced[0]));
    let without_store = Own { state: MemberState::default(), ..world.hosts[2].clone() };
    assert_eq!(without_store.verdict(announced), Verdict::Removed(&announced[0]));
    let successor = Own { key: "new".to_owned(), ..without_store };
    assert_eq!(successor.verdict(announced), Verdict::Unaffected);
}
