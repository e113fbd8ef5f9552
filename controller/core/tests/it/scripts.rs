//! `tests/scripts/*.txt`: one deployment per file, told as commands and the effects they give.
//!
//! `begin STRATEGY OLD -> NEW [batch=N] [timeout=S] [limit=S] [settle=S] [canary=10%:60s,..] [command] [old-hosts=TYPE=N,..]
//! [new-hosts=TYPE=N,..]` (what runs on every host, and on how many), `up`, `let go` (by routers), `gone`, `settle`, `crash N`,
//! `exit` (with 0), `conflict` (the output of a failed job suggests one), `late TYPE` (`warms-up=TYPE`, `may-be-late=TYPE` and `one-way` are options of `begin`), `unhealthy`, `blocked on|off`, `after S`, `abort WHO`, `pause`, `resume`, `command CODE` (it ends), `die` (another controller goes on), `run` (settle to the end).

use std::time::Duration;

use controller_core::deployment::{Command, Deployer, Effect, Event, Failure, Order, Pause};
use stdx::{Instant, Machine};
use types::app::Strategy;
use types::job::DownReason;
use types::rollout::Trial;

use crate::cell::{Cell, Job, State, Which, counts, show};

#[test]
fn scripts_every_strategy_and_failure() {
    testkit::script::run_sessions("tests/scripts", |_| {
        let mut session = Session::default();
        move |commands: &str| session.run(commands)
    });
}

#[derive(Default)]
struct Session {
    cell: Cell,
    order: Option<Order>,
    deployer: Option<Deployer>,
    back: Option<String>,
    now: Instant,
    paused: Instant,
    out: String,
}

fn trials(options: &[&str]) -> Vec<Trial> {
    let given = options.iter().find_map(|text| text.strip_prefix("canary="));
    given.into_iter().flat_map(|text| text.split(',')).map(|text| text.parse().unwrap()).collect()
}

fn strategy(word: &str) -> Strategy {
    match word {
        "all-at-once" => Strategy::AllAtOnce,
        "one-by-one" => Strategy::OneByOne,
        "one-down-one-up" => Strategy::OneDownOneUp,
        "in-batches" => Strategy::InBatches,
        other => panic!("no strategy {other}"),
    }
}

impl Session {
    fn run(&mut self, commands: &str) -> String {
        self.out.clear();
        for line in commands.lines().filter(|line| !line.starts_with('#')) {
            let words: Vec<&str> = line.split_whitespace().collect();
            self.command(&words);
        }
        std::mem::take(&mut self.out)
    }

    fn command(&mut self, words: &[&str]) {
        match words {
            ["begin", name, old, "->", new, options @ ..] => self.begin(name, old, new, options),
            ["up"] => {
                self.cell.jobs.iter_mut().filter(|j| j.state == State::Starting).for_each(|j| j.state = State::Up)
            }
            ["let", "go"] => {
                self.cell.jobs.iter_mut().filter(|j| j.state == State::Routed).for_each(|j| j.state = State::Stopping);
            }
            ["gone"] => self.cell.jobs.retain(Job::stays),
            ["settle"] => self.cell.settle(),
            ["crash", count] => (0..count.parse().unwrap()).for_each(|_| {
                self.crash(DownReason::Exited { code: 1 }, Duration::from_millis(50));
                self.observe();
            }),
            ["pause"] => (self.cell.record.pause, self.paused) = (Pause::Paused, self.now),
            ["resume"] => {
                let record = &mut self.cell.record;
                record.pause = Pause::None;
                // Its time stood still.
                record.step = record.step.after(self.now.since(self.paused));
                record.begun = record.begun.after(self.now.since(self.paused));
            }
            ["command", code] => {
                let code = code.parse().unwrap();
                self.cell.record.command = match (code, &self.cell.record.command) {
                    (0, Command::Running { .. }) => Command::Over,
                    _ => Command::Failed { job: "h-1".parse().unwrap(), reason: DownReason::Exited { code } },
                };
            }
            ["unhealthy"] => self.crash(
                DownReason::Failed { reason: "nothing listens on port 8080 after 60 s".into() },
                Duration::from_secs(60),
            ),
            ["exit"] => self.crash(DownReason::Exited { code: 0 }, Duration::from_millis(50)),
            ["late", kind] => self.cell.late.push(Failure {
                is_final: false,
                job: "h-1".parse().unwrap(),
                process_type: kind.parse().unwrap(),
                reason: DownReason::Failed {
                    reason: "did not pass its health check within 60 s (health_check_failed)".into(),
                },
                lived: Duration::ZERO,
            }),
            ["conflict"] => self.cell.suspects_conflict = true,
            ["blocked", word] => self.cell.blocked = *word == "on",
            ["after", seconds] => {
                self.now = self.now.after(Duration::from_secs(seconds.parse().unwrap()));
                self.feed(Event::Tick);
                return;
            }
            ["abort", who] => drop(self.feed(Event::Abort { by: (*who).into() })),
            ["die"] => self.resume(),
            ["run"] => {
                for _ in 0..40 {
                    self.cell.settle();
                    self.observe();
                }
                return;
            }
            other => panic!("no command {other:?}"),
        }
        self.observe();
    }

    fn begin(&mut self, name: &str, old: &str, new: &str, options: &[&str]) {
        let option = |key: &str, default: u32| {
            let found = options.iter().find_map(|text| text.strip_prefix(key)?.strip_prefix('='));
            found.map_or(default, |text| text.parse().unwrap())
        };
        let types = |key: &str| options.iter().filter_map(|text| text.strip_prefix(key)?.parse().ok()).collect();
        let order = Order {
            strategy: strategy(name),
            batch: option("batch", 1),
            timeout: Duration::from_secs(u64::from(option("timeout", 120))),
            start_timeout: Duration::from_secs(60),
            original: counts(old),
            target: counts(new),
            limit: Duration::from_secs(u64::from(option("limit", 0))),
            settle: Duration::from_secs(u64::from(option("settle", 0))),
            warmup: Duration::from_secs(5),
            warms_up: types("warms-up="),
            may_be_late: types("may-be-late="),
            is_one_way: options.contains(&"one-way"),
            replaces_broken: false,
            canary: trials(options),
            shared: ["web".parse().unwrap()].into(),
            ..Order::default()
        };
        let hosts = |key: &str| counts(options.iter().find_map(|text| text.strip_prefix(key)).unwrap_or("-"));
        let hosts = [(Which::Old, hosts("old-hosts=")), (Which::New, hosts("new-hosts="))];
        self.cell = Cell::before_on(&order, hosts.into());
        if options.contains(&"command") {
            self.cell.record.command = Command::Wanted;
        }
        self.deployer = Some(Deployer::new(order.clone()));
        self.order = Some(order);
    }

    fn crash(&mut self, reason: DownReason, lived: Duration) {
        let at = self.cell.jobs.iter().rposition(|job| job.side == Which::New && job.stays());
        // None is left once it has gone back.
        if let Some(at) = at {
            self.cell.fail(at, reason, lived);
            self.cell.rectify();
        }
    }

    fn resume(&mut self) {
        let order = self.order.clone().unwrap();
        self.deployer = Some(match self.back.clone() {
            Some(why) => Deployer::going_back(order, why),
            None => Deployer::new(order),
        });
    }

    fn observe(&mut self) {
        while self.feed(Event::Observed(self.cell.observed(self.now))) {}
    }

    /// Whether something was executed, so that the cell is to be looked at again.
    fn feed(&mut self, event: Event) -> bool {
        let mut effects = Vec::new();
        self.deployer.as_mut().unwrap().handle(self.now, event, &mut effects);
        let again = effects.iter().any(Effect::acts) && !self.deployer.as_ref().unwrap().ended();
        for effect in effects {
            let called = self.deployer.as_ref().unwrap().phase(&self.cell.observed(self.now), &effect);
            let line = match effect {
                Effect::SetFormations { old, new } => {
                    let line = format!("set old {} new {}", show(&old), show(&new));
                    self.cell.ask(self.now, old, new);
                    self.cell.rectify();
                    line
                }
                Effect::SetShare(share) => {
                    (self.cell.record.share, self.cell.record.step) = (share, self.now);
                    share.map_or_else(|| "share no more".into(), |percent| format!("share {percent} %"))
                }
                Effect::RunCommand => {
                    self.cell.record.command = Command::Running { blocked: None };
                    self.cell.record.step = self.now;
                    "run the command".into()
                }
                Effect::StopCommand => {
                    self.cell.record.command = Command::Stopping;
                    "stop the command".into()
                }
                Effect::Wait(waiting) => format!("wait {waiting}"),
                Effect::GiveUp(waiting) => format!("give up: {waiting}"),
                Effect::Rollback(reason) => {
                    self.cell.record.step = self.now;
                    self.back = Some(reason.to_string());
                    let is_timeout = reason.fault() == types::Fault::DeployTimeout;
                    let log = if is_timeout && reason.job().is_some() { "; shows its output" } else { "" };
                    format!("rollback: {reason}{log}")
                }
                Effect::Finish => "finish".into(),
                Effect::LeaveRunning(reason) => format!("leave running: {reason}"),
                Effect::Fail(reason) => format!("fail: {reason}"),
            };
            self.out.push_str(&line);
            if let Some(called) = called {
                self.out.push_str(&format!("  ({called})"));
            }
            self.out.push('\n');
        }
        again
    }
}
