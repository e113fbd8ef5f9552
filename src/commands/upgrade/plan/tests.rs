//! A simulation of upgrades with faulty builds, power cuts and interrupted commands.

use api::upgrade::{Build, HostChange, Installation};
use stdx::Rng;
use types::Digest;

use hostd::bootstrap::SYSTEM_APPS;

use super::*;

/// One tick is a second.
const TIMEOUT: Duration = Duration::from_secs(40);

fn build(digit: char) -> Build {
    Build { digest: Digest::parse(&digit.to_string().repeat(64)).unwrap(), version: digit.to_string() }
}

fn release(number: u32) -> ReleaseId {
    ReleaseId::parse(&format!("release-{number}")).unwrap()
}

/// The defect of the new build.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Defect {
    None,
    DaemonExits(usize),
    Unhealthy(usize),
    AppFails(&'static str),
    /// Every new daemon exits at short intervals, after its installer has ended.
    DaemonExitsLater,
    /// The installer of one host dies at its start.
    InstallerDies(usize),
    /// Only the probes see that the job network is broken.
    NetworkBroken,
    /// The new controller passes its deployment, and then does not answer.
    ControllerHangs,
}

struct Host {
    running: Build,
    installed: Build,
    last: Option<Installation>,
    /// Ticks until the installer ends. The daemon is down in the middle ones.
    installing: u64,
    pid: u32,
    boots: u32,
    /// Ticks until the power returns.
    off: u64,
    /// The binary of each system app's job.
    jobs: BTreeMap<&'static str, Build>,
}

struct World {
    hosts: Vec<Host>,
    apps: BTreeMap<&'static str, SystemApp>,
    defect: Defect,
    releases: u32,
}

impl World {
    fn new(rng: &mut Rng) -> World {
        let count = 1 + rng.index(5);
        let host = |_| Host {
            running: build('a'),
            installed: build('a'),
            last: None,
            installing: 0,
            pid: 1,
            boots: 0,
            off: 0,
            jobs: SYSTEM_APPS.map(|app| (app, build('a'))).into(),
        };
        let failure = rng.index(2).checked_sub(1).map(|_| ("earlier".to_owned(), "a failure of last week".to_owned()));
        let app = SystemApp { release: release(0), is_deploying: false, failure };
        let defect = match rng.index(9) {
            0 => Defect::DaemonExits(rng.index(count)),
            1 => Defect::Unhealthy(rng.index(count)),
            2 => Defect::AppFails(SYSTEM_APPS[rng.index(SYSTEM_APPS.len())]),
            3 => Defect::DaemonExitsLater,
            4 => Defect::InstallerDies(rng.index(count)),
            5 => Defect::NetworkBroken,
            6 => Defect::ControllerHangs,
            _ => Defect::None,
        };
        let apps = SYSTEM_APPS.map(|name| (name, app.clone())).into();
        World { hosts: (0..count).map(host).collect(), apps, defect, releases: 0 }
    }

    fn id(at: usize) -> HostId {
        HostId::parse(&format!("host{at}")).unwrap()
    }

    fn seen(&self) -> Seen {
        let state = |host: &Host| {
            let outdated = host.jobs.iter().filter(|(_, binary)| **binary != host.running);
            (host.off == 0 && !(3..6).contains(&host.installing)).then(|| HostState {
                running: host.running.clone(),
                pid: host.pid,
                boot: host.boots.to_string(),
                architecture: "amd64".to_owned(),
                is_packaged: false,
                is_installing: host.installing > 0,
                is_bootstrapping: false,
                last: host.last.clone(),
                outdated: outdated
                    .map(|(app, _)| ((*app).to_owned(), [self.apps[app].release.clone()].into()))
                    .collect(),
            })
        };
        let is_sick = matches!(self.defect, Defect::Unhealthy(at) if self.hosts[at].running == build('b'));
        Seen {
            hosts: self.hosts.iter().enumerate().map(|(at, host)| (World::id(at), state(host))).collect(),
            unsupported: Vec::new(),
            problems: is_sick.then(|| ("network".to_owned(), "blocked".to_owned())).into_iter().collect(),
            apps: if self.hangs() { BTreeMap::new() } else { self.apps.clone() },
        }
    }

    fn hangs(&self) -> bool {
        self.defect == Defect::ControllerHangs && self.hosts.iter().any(|host| host.jobs["controller"] == build('b'))
    }

    fn has_broken_network(&self) -> bool {
        self.defect == Defect::NetworkBroken && self.hosts.iter().any(|host| host.running == build('b'))
    }

    fn tick(&mut self, rng: &mut Rng, has_faults: bool) {
        for (at, host) in self.hosts.iter_mut().enumerate() {
            if has_faults && rng.index(150) == 0 {
                host.installing = 0;
                host.boots += 1;
                host.pid += 1;
                host.off = 1 + rng.index(60) as u64;
            } else if host.off > 0 {
                host.off -= 1;
                // A binary that cannot start needs an operator, who restores the earlier one.
                if self.defect == Defect::DaemonExits(at) {
                    host.installed = build('a');
                }
                host.running = host.installed.clone();
                host.jobs.values_mut().for_each(|binary| *binary = host.installed.clone());
            } else if host.installing > 0 {
                host.installing -= 1;
                let last = host.last.as_mut().unwrap();
                let wanted = build(last.request.build.as_str().chars().next().unwrap());
                let fails = self.defect == Defect::DaemonExits(at) && wanted == build('b');
                match host.installing {
                    7 if self.defect == Defect::InstallerDies(at) && wanted == build('b') => host.installing = 0,
                    6 => host.installed = wanted,
                    4 if fails => host.installed = build('a'),
                    3 => (host.running, host.pid) = (host.installed.clone(), host.pid + 1),
                    0 => (last.is_finished, last.error) = (true, fails.then(|| "exited".to_owned())),
                    _ => {}
                }
            } else if self.defect == Defect::DaemonExitsLater && host.running == build('b') {
                host.pid += 1;
            }
        }
        for (name, app) in self.apps.iter_mut().filter(|(_, app)| app.is_deploying) {
            if rng.index(4) > 0 {
                continue;
            }
            app.is_deploying = false;
            self.releases += 1;
            if self.defect == Defect::AppFails(name) && self.hosts.iter().any(|host| host.installed == build('b')) {
                app.failure = Some((self.releases.to_string(), "crashed".to_owned()));
            } else {
                app.release = release(self.releases);
                self.hosts.iter_mut().for_each(|host| _ = host.jobs.insert(name, host.installed.clone()));
            }
        }
    }

    fn apply(&mut self, step: Step, wanted: &Build) -> Result<(), String> {
        if self.hosts.iter().any(|host| host.off > 0 || host.installing > 0) {
            return Err(format!("{step:?} while a host is down or installing"));
        }
        match step {
            Step::Install(id, request) => {
                let at = (0..self.hosts.len()).find(|at| World::id(*at) == id).unwrap();
                if request.build == build('b').digest && self.has_broken_network() {
                    return Err(format!("{id} gets a build that has broken the network of another host"));
                }
                self.hosts[at].installing = 8;
                self.hosts[at].last = Some(Installation { request, is_finished: false, error: None });
            }
            Step::Kill(id, app) => {
                let at = (0..self.hosts.len()).find(|at| World::id(*at) == id).unwrap();
                let host = &mut self.hosts[at];
                host.jobs.insert(app, host.installed.clone());
            }
            Step::Restart(app) if self.hosts.iter().all(|host| host.installed == *wanted) => {
                let app = self.apps.get_mut(app).unwrap();
                app.is_deploying = true;
                app.failure = None;
            }
            Step::Done if self.hosts.iter().flat_map(Host::binaries).all(|binary| binary == wanted) => {}
            step => return Err(format!("{step:?} while another build is in use")),
        }
        Ok(())
    }
}

impl Host {
    fn binaries(&self) -> impl Iterator<Item = &Build> {
        self.jobs.values().chain([&self.running, &self.installed])
    }
}

/// Runs one upgrade to its end. `distort` changes what the planner sees, to plant a bug.
fn simulate(seed: u64, distort: fn(&mut Seen)) -> Result<(), String> {
    let mut rng = Rng::new(seed);
    let mut world = World::new(&mut rng);
    let change = |at| HostChange { host: World::id(at), from: build('a'), to: build('b') };
    let mut upgrade = Upgrade { hosts: (0..world.hosts.len()).map(change).collect(), ..Upgrade::default() };
    let mut attempt = Attempt::new("first".to_owned(), &world.seen());
    let mut waited = Duration::ZERO;
    let mut is_asked = false;
    for tick in 0..2_000 {
        let has_faults = tick < 300;
        world.tick(&mut rng, has_faults);
        let mut seen = world.seen();
        distort(&mut seen);
        attempt.observe(&upgrade, &seen);
        let mut step = next(&upgrade, &attempt, &seen);
        if step == Step::Probe && world.has_broken_network() {
            step = Step::Wait(Wait::Problem("a probe fails".to_owned()));
        }
        if let Step::Wait(wait) = &step {
            waited += Duration::from_secs(1);
            step = after(&upgrade, wait, waited, TIMEOUT).unwrap_or(step);
        }
        if has_faults && rng.index(60) == 0 {
            step = Step::Stop("interrupted".to_owned());
            if rng.index(5) == 0 {
                is_asked = true;
                upgrade.is_rollback = true;
            }
        }
        let wanted = build(if upgrade.is_rollback { 'a' } else { 'b' });
        match step {
            Step::Wait(_) => continue,
            Step::Stop(reason) if tick > 400 => return Err(format!("stopped without a fault: {reason}")),
            Step::RollBack(_) | Step::Stop(_) => {
                upgrade.is_rollback |= matches!(step, Step::RollBack(_));
                attempt = Attempt::new(tick.to_string(), &seen);
            }
            Step::Probe => attempt.count(&step),
            Step::Install(..) | Step::Kill(..) | Step::Restart(_) => {
                attempt.count(&step);
                world.apply(step, &wanted)?;
            }
            Step::Done => {
                world.apply(step, &wanted)?;
                // A power cut restarts a job without a deployment, which would have shown the defect.
                let is_right = match world.defect {
                    Defect::None => upgrade.is_rollback == is_asked,
                    Defect::AppFails(app) => upgrade.is_rollback || world.apps[app].release == release(0),
                    // A reboot or an interruption may hide exits, and a reboot restarts the system apps.
                    Defect::DaemonExitsLater => {
                        upgrade.is_rollback || world.hosts.iter().any(|host| host.boots > 0) || attempt.id != "first"
                    }
                    Defect::DaemonExits(_)
                    | Defect::Unhealthy(_)
                    | Defect::InstallerDies(_)
                    | Defect::NetworkBroken
                    | Defect::ControllerHangs => upgrade.is_rollback,
                };
                return if is_right { Ok(()) } else { Err(format!("{:?} ended as {upgrade:?}", world.defect)) };
            }
        }
        waited = Duration::ZERO;
    }
    Err("the upgrade does not end".to_owned())
}

#[test]
fn sim_upgrade_ends_on_one_build_and_takes_one_host_at_a_time() {
    testkit::sweep_wide("upgrade", 2_000, |seed| simulate(seed, |_| {}));
}

#[test]
fn sim_finds_planted_bugs() {
    fn states(seen: &mut Seen) -> impl Iterator<Item = &mut HostState> {
        seen.hosts.iter_mut().filter_map(|(_, state)| state.as_mut())
    }
    let bugs: [fn(&mut Seen); 7] = [
        |seen| states(seen).for_each(|state| state.pid = 1),
        |seen| states(seen).for_each(|state| state.boot.clear()),
        |seen| seen.hosts.retain(|(_, state)| state.is_some()),
        |seen| seen.problems.clear(),
        |seen| seen.apps.values_mut().for_each(|app| app.failure = None),
        |seen| states(seen).for_each(|state| state.is_installing = false),
        |seen| states(seen).for_each(|state| state.outdated.clear()),
    ];
    for (number, bug) in bugs.into_iter().enumerate() {
        assert!(testkit::find(500, |seed| simulate(seed, bug)).is_some(), "bug {number} was not found");
    }
}
