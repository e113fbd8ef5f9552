//! A forge, a cluster and a receiver that crashes at any point, with random pushes, closes, approvals and failures.

use stdx::Rng;

use super::*;
use crate::core::settings::tests::connected;

const TARGETS: u64 = 5;
const FORK: Target = 4;

struct World {
    rng: Rng,
    now: Instant,
    record: ConnectionRecord,
    /// The commits that each target has had. They repeat, as after a force push of an older one.
    tips: BTreeMap<Target, Vec<String>>,
    closed: BTreeSet<Target>,
    /// The commit of the app and of each preview, with its position in `tips`.
    runs: BTreeMap<Target, (String, usize)>,
    /// The builds in progress, each with its position, and whether it was cancelled.
    builds: BTreeMap<Target, (String, usize, bool)>,
    /// The position of each target at the last poll.
    polled: BTreeMap<Target, usize>,
    tracker: Tracker,
    stored: ConnectionState,
    /// The planted bug: actions are performed before the state is stored.
    acts_first: bool,
}

impl World {
    fn change_the_forge(&mut self) {
        let target = self.rng.below(TARGETS);
        match self.rng.below(6) {
            0 if target != BRANCH && !self.closed.remove(&target) => drop(self.closed.insert(target)),
            1 => self
                .record
                .approved
                .extend(self.tips.get(&FORK).and_then(|tips| tips.last()).map(|commit| (FORK, commit.clone()))),
            _ => self.tips.entry(target).or_default().push(self.rng.below(3).to_string()),
        }
    }

    fn crash(&mut self) {
        self.tracker = Tracker::new(self.stored.clone());
        for (target, (commit, position, _)) in std::mem::take(&mut self.builds) {
            if self.rng.chance(1, 2) {
                self.deploy(target, commit, position);
            }
        }
    }

    fn deploy(&mut self, target: Target, commit: String, position: usize) {
        assert!(
            self.runs.get(&target).is_none_or(|(_, running)| *running <= position),
            "an older commit replaces a newer one"
        );
        self.runs.insert(target, (commit, position));
    }

    fn finish(&mut self, is_calm: bool) {
        let Some(target) = self.builds.keys().nth(self.rng.index(self.builds.len().max(1))).copied() else { return };
        let (commit, position, is_cancelled) = self.builds.remove(&target).unwrap();
        let ending = match is_cancelled {
            true if self.rng.chance(1, 2) => Ending::Failed("cancelled".into()),
            _ if !is_calm && self.rng.chance(1, 8) => Ending::Interrupted("lost".into()),
            _ => Ending::Deployed,
        };
        if ending == Ending::Deployed || self.rng.chance(1, 2) {
            self.deploy(target, commit, position);
        }
        let app = self.runs.contains_key(&target).then(|| Deployed {
            app: "app".parse().unwrap(),
            url: None,
            urls: [].into(),
            runs: None,
            merge: None,
        });
        self.tracker.finish(self.now, target, &ending, app);
    }

    fn poll(&mut self, known: &BTreeSet<Target>, is_calm: bool) {
        let mut snapshot = Snapshot::default();
        for (target, tips) in self.tips.iter().filter(|_| is_calm || self.rng.chance(7, 8)) {
            if self.closed.contains(target) {
                snapshot.closed.extend(known.get(target));
            } else {
                snapshot.open.insert(
                    *target,
                    Tip { commit: tips[tips.len() - 1].clone(), is_fork: *target == FORK, ..Tip::default() },
                );
                self.polled.insert(*target, tips.len());
            }
        }
        self.tracker.observe(self.now, snapshot);
    }

    fn round(&mut self, is_calm: bool) {
        self.now = self.now.after(Duration::from_secs(5));
        let record = self.record.clone();
        let previews = self.runs.keys().copied().filter(|target| *target != BRANCH).collect();
        let facts = Facts { record: &record, limits: Some((4, 60)), previews, commits: [].into(), other_previews: 0 };
        if is_calm || self.rng.chance(2, 3) {
            self.poll(&self.tracker.poll(self.now, &facts).known, is_calm);
        }
        let actions = self.tracker.plan(self.now, &facts);
        for is_store in [!self.acts_first, self.acts_first] {
            if !is_calm && self.rng.chance(1, 16) {
                return self.crash();
            } else if is_store {
                self.stored = self.tracker.state();
            } else {
                actions.iter().for_each(|action| self.perform(action));
            }
        }
        self.tracker.reported(self.now, &Reported { done: self.tracker.reports(self.now), failure: None });
    }

    fn perform(&mut self, action: &Action) {
        match action {
            Action::Build { target, tip, .. } => {
                assert!(
                    *target != FORK || self.record.approved.get(&FORK) == Some(&tip.commit),
                    "an unapproved commit is built"
                );
                assert_eq!(self.builds.insert(*target, (tip.commit.clone(), self.polled[target], false)), None);
                assert!(self.builds.len() <= BUILDS_MAX + 1);
            }
            Action::Cancel(target) => self.builds.get_mut(target).unwrap().2 = true,
            Action::End(target) => assert!(!self.builds.contains_key(target) && self.runs.remove(target).is_some()),
        }
    }
}

fn run(seed: u64, acts_first: bool) -> Result<(), String> {
    let mut world = World {
        rng: Rng::new(seed),
        now: Instant::START,
        record: connected(),
        tips: BTreeMap::new(),
        closed: BTreeSet::new(),
        runs: BTreeMap::new(),
        builds: BTreeMap::new(),
        polled: BTreeMap::new(),
        tracker: Tracker::default(),
        stored: ConnectionState::default(),
        acts_first,
    };
    for _ in 0..10 {
        for _ in 0..30 {
            match world.rng.below(3) {
                0 => world.change_the_forge(),
                1 => world.finish(false),
                _ => world.round(false),
            }
        }
        for _ in 0..30 {
            world.round(true);
            world.finish(true);
        }
        for (target, tips) in &world.tips {
            let wanted = tips.last().filter(|_| !world.closed.contains(target));
            let is_held = wanted.is_some() && *target == FORK && world.record.approved.get(&FORK) != wanted;
            let has_given_up = wanted.is_some() && world.tracker.heads[target].interruptions >= INTERRUPTIONS_MAX;
            if !is_held && !has_given_up && world.runs.get(target).map(|(commit, _)| commit) != wanted {
                return Err(format!("{target} should run {wanted:?}: {:?}, {:?}", world.runs, world.tracker));
            }
        }
        assert_eq!(world.tracker.next_report(), None);
    }
    Ok(())
}

#[test]
fn sim_right_commits_run_in_the_end() {
    testkit::sweep("sim_right_commits_run_in_the_end", |seed| run(seed, false));
}

#[test]
fn sim_finds_actions_before_the_store() {
    assert!(testkit::find(2_000, |seed| run(seed, true)).is_some());
}
