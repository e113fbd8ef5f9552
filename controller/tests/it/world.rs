//! A store, a scheduler, a stand-in host and any number of controllers, in a directory of their own.
//!
//! A test can add the real command line ([`cli`]), routers ([`router`]) and dashboard ([`dashboard`]), as processes of the built binary.

pub(crate) mod cli;
pub(crate) mod dashboard;
pub(crate) mod http;
pub(crate) mod router;

use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::Duration;

use api::controller::{self as endpoints, Job, NewApp, NewArtifact, NewDeployment, NewFormation, NewRelease, NewScale};
use controller::{Loop, Loops};
use os::signal::Shutdown;
use rpc::{CallError, Client, Endpoint};
use rpc_server::Service;
use rpc_server::serve::Listening;
use store_client::StoreClient;
use testkit::{TempDir, wait_until};
use types::app::{App, ArtifactKind, Deployment, Map, ProcessSpec, Release};
use types::job::{CheckKind, HealthCheck};
use types::{ApiError, Digest};

pub(crate) const LIMIT: Duration = Duration::from_secs(90);

pub(crate) const DOMAIN: &str = "example.org";

/// Where and as which job [`World::process`] runs.
pub(crate) const KILL_DIR: &str = "CONTROLLER_TEST_DIR";
pub(crate) const KILL_JOB: &str = "CONTROLLER_TEST_JOB";

/// The seconds by which the clock of a process is ahead.
pub(crate) const CLOCK_OFF: &str = "SLIPWAY_TEST_CLOCK_OFF";

/// The service of the world's controllers that runs their loops. The response is false if the controller does not lead.
const LOOPS: &str = "loops";
const RUN_LOOP: Endpoint<Loop, bool> = Endpoint::post("/run");

pub(crate) struct World {
    pub(crate) dir: TempDir,
    pub(crate) store: StoreClient,
    pub(crate) client: Client,
    replica: Option<consensus::Replica>,
    pub(crate) shutdown: Shutdown,
    listening: Vec<Listening>,
    socket: Option<os::socket::SocketName>,
    scheduler: Option<(Shutdown, JoinHandle<()>)>,
    controllers: Vec<(Shutdown, JoinHandle<()>)>,
    gateway: OnceLock<cli::Gateway>,
}

impl World {
    /// With one controller that leads.
    pub(crate) fn new() -> World {
        let mut world = World::without_controller();
        world.controller("h1-00000000-c0");
        let leads = || world.client.call(&endpoints::STATUS, &[], &()).ok()?.data.leader;
        wait_until("it leads", LIMIT, leads);
        world
    }

    pub(crate) fn without_controller() -> World {
        let dir = TempDir::new("ctl");
        let shutdown = Shutdown::new();
        let mut options = consensus::Options::new(&dir.path().join("store"), "one");
        options.settings.election = Duration::from_millis(50);
        options.settings.heartbeat = Duration::from_millis(10);
        let replica = consensus::Replica::open(options).unwrap();
        let socket = api::paths::store_socket(dir.path());
        let listening = replica.serve(&socket).unwrap();
        let store = StoreClient::new(&socket);
        let ring = crate::keyring::serve(dir.path(), &shutdown);
        let host = crate::host::start(dir.path(), &store, &shutdown);
        let mut world = World {
            client: Client::service(dir.path(), endpoints::SERVICE),
            dir,
            store,
            replica: Some(replica),
            shutdown,
            listening: vec![host, ring],
            socket: Some(listening),
            scheduler: None,
            controllers: Vec::new(),
            gateway: OnceLock::new(),
        };
        world.start_scheduler();
        world
    }

    pub(crate) fn start_scheduler(&mut self) {
        let options = scheduler::Options {
            run_dir: self.dir.path().into(),
            job: "h1-00000000-s0".parse().unwrap(),
            name: "scheduler".to_owned(),
        };
        let shutdown = Shutdown::new();
        let stop = shutdown.clone();
        let role = os::thread::spawn("scheduler", move || scheduler::run(options, stop).unwrap()).unwrap();
        self.scheduler = Some((shutdown, role));
    }

    pub(crate) fn stop_scheduler(&mut self) {
        if let Some((shutdown, role)) = self.scheduler.take() {
            shutdown.ask();
            let _ = role.join();
        }
    }

    /// Start a controller as a process of its own, which can be killed.
    pub(crate) fn process(&self, job: &str) -> Process {
        let process = self.spawn(job);
        wait_until("the controller answers", LIMIT, || self.client.call(&endpoints::STATUS, &[], &()).ok());
        process
    }

    /// The same, without waiting for it.
    pub(crate) fn spawn(&self, job: &str) -> Process {
        self.spawn_in(job, None)
    }

    /// The same so many `days` from now.
    pub(crate) fn spawn_in(&self, job: &str, days: Option<u64>) -> Process {
        let child = std::process::Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "restarts::serve_for_the_kill_test"])
            .env(KILL_DIR, self.dir.path())
            .env(KILL_JOB, job)
            .envs(days.map(|days| (CLOCK_OFF, (days * 86_400).to_string())))
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        Process { child }
    }

    /// Start the controller of a `slipway` binary.
    pub(crate) fn spawn_binary(&self, binary: &std::ffi::OsStr, job: &str) -> Process {
        let mut command = std::process::Command::new(binary);
        command.args([
            "controller",
            "--job",
            job,
            "--domain",
            DOMAIN,
            "--http-port",
            "80",
            "--https-port",
            "8443",
            "--run-dir",
        ]);
        Process { child: command.arg(self.dir.path()).stderr(Stdio::null()).spawn().unwrap() }
    }

    /// Start a controller; its number is for [`World::stop`].
    pub(crate) fn controller(&mut self, job: &str) -> usize {
        let (dir, job) = (self.dir.path().to_owned(), job.to_owned());
        let shutdown = Shutdown::new();
        let stop = shutdown.clone();
        let role = os::thread::spawn("controller", move || run_controller(&dir, &job, &stop)).unwrap();
        self.controllers.push((shutdown, role));
        wait_until("the controller answers", LIMIT, || self.client.call(&endpoints::STATUS, &[], &()).ok());
        self.controllers.len() - 1
    }

    pub(crate) fn stop(&mut self, number: usize) {
        let (shutdown, role) = self.controllers.remove(number);
        shutdown.ask();
        role.join().unwrap();
    }

    /// Make the stand-in host the daemon of the machine on which the controller and the operator are.
    fn link_daemon(&self) {
        let link = api::paths::host_socket(self.dir.path());
        if !link.exists() {
            std::os::unix::fs::symlink(crate::host::socket(self.dir.path()), link).unwrap();
        }
    }

    /// Have the leader make a pass of a periodic loop now. Returns when that pass has ended, and panics if it failed.
    pub(crate) fn run_loop(&self, which: Loop) {
        let run = |socket: &PathBuf| match Client::socket(socket).timeout(Some(LIMIT)).call(&RUN_LOOP, &[], &which) {
            Ok(leads) => leads,
            // A controller that was killed leaves its socket.
            Err(CallError::Connect { .. }) => false,
            Err(error) => panic!("the pass of {which:?} failed: {error:?}"),
        };
        wait_until("a leader", LIMIT, || {
            api::paths::sockets_here(self.dir.path(), LOOPS).iter().any(run).then_some(())
        });
    }

    pub(crate) fn app(&self, name: &str) -> App {
        self.client.call(&endpoints::APP_CREATE, &[], &NewApp { name: Some(name.into()), ..NewApp::default() }).unwrap()
    }

    /// Delete an app permanently.
    pub(crate) fn purge(&self, name: &str) -> endpoints::Deleted {
        self.client.call_query(&endpoints::APP_DELETE, &[name], &[("purge", "1")], &()).unwrap()
    }

    pub(crate) fn app_id(&self, name: &str) -> types::AppId {
        self.client.call(&endpoints::APP, &[name], &()).unwrap().id
    }

    /// A release of a slug with these process types.
    pub(crate) fn release(&self, app: &str, types: &[&str], env: &[(&str, &str)]) -> Release {
        let artifact = NewArtifact {
            id: String::new(),
            kind: ArtifactKind::Slug,
            layers: vec![digest('a'), digest('b')],
            size: 10,
            meta: Map::new(),
            image: None,
            app: String::new(),
        };
        let artifact = self.client.call(&endpoints::ARTIFACT_CREATE, &[], &artifact).unwrap();
        let port = types::app::Port {
            port: 8080,
            proto: "tcp".into(),
            host_port: None,
            check: Some(HealthCheck::new(CheckKind::Tcp)),
        };
        let spec = ProcessSpec { ports: vec![port], ..ProcessSpec::default() };
        let new = NewRelease {
            app_id: app.into(),
            artifacts: vec![artifact.id.to_string()],
            env: map(env),
            processes: types.iter().map(|one| (one.parse().unwrap(), spec.clone())).collect(),
            description: "deploy 1a2b3c4".into(),
            ..NewRelease::default()
        };
        self.client.call(&endpoints::RELEASE_CREATE, &[], &new).unwrap()
    }

    /// A new app with one job of `web` that responds to HTTP. Returns its release.
    pub(crate) fn serving_app(&self, name: &str, env: &[(&str, &str)]) -> Release {
        self.app(name);
        let release = self.release(name, &["web"], &[&[crate::host_serving::SERVE], env].concat());
        self.ended(&self.deploy(name, &release).unwrap());
        self.wait_up(name, &release, 1);
        release
    }

    pub(crate) fn deploy(&self, app: &str, release: &Release) -> Result<Deployment, CallError> {
        self.client.call(
            &endpoints::DEPLOY,
            &[app],
            &NewDeployment { id: release.id.to_string(), ..Default::default() },
        )
    }

    pub(crate) fn ended(&self, deployment: &Deployment) -> Deployment {
        wait_until("the deployment ends", LIMIT, || {
            let now = self.client.call(&endpoints::DEPLOYMENT, &[deployment.id.as_str()], &()).ok()?;
            now.status.is_final().then_some(now)
        })
    }

    /// Start the deployment of another app, and return a function that lets it take its last step. When that returns, the deployer
    /// has acted on everything before the call. A whole deployment could outlast the timeouts that a test must stay within.
    pub(crate) fn other_deployment(&self) -> impl FnOnce() {
        self.app("other");
        let deployment = self.deploy("other", &self.release("other", &["web"], &[("BEHAVE", "never")])).unwrap();
        let job = wait_until("its job", LIMIT, || self.jobs("other").into_iter().find(|job| job.host_id.is_some()));
        wait_until("its start", LIMIT, || {
            api::cell::STATUS.get(&self.store, &[crate::host::HOST, job.id.as_str()]).unwrap()
        });
        move || {
            crate::host::say(&self.store, job.id.as_str(), types::job::JobState::Up);
            assert_eq!(self.ended(&deployment).status, types::app::DeploymentStatus::Complete);
        }
    }

    pub(crate) fn jobs(&self, app: &str) -> Vec<Job> {
        self.client.call_query(&endpoints::JOBS, &[app], &[("ended", "no")], &()).unwrap()
    }

    /// Wait until exactly so many jobs are up, all of that release, and nothing else is there.
    pub(crate) fn wait_up(&self, app: &str, release: &Release, count: usize) -> Vec<Job> {
        wait_until(&format!("{count} jobs of v{}", release.version), LIMIT, || {
            let jobs = self.jobs(app);
            let right = |job: &Job| job.state == "up" && job.release.as_ref() == Some(&release.id);
            (jobs.len() == count && jobs.iter().all(right)).then_some(jobs)
        })
    }

    pub(crate) fn scale(&self, app: &str, release: &Release, counts: &[(&str, u32)]) -> endpoints::ScaleRequest {
        let new_processes = counts.iter().map(|(one, count)| (one.parse().unwrap(), *count)).collect();
        let new = NewScale { new_processes, ..NewScale::default() };
        self.client.call(&endpoints::SCALE, &[app, release.id.as_str()], &new).unwrap()
    }

    pub(crate) fn set_formation(&self, app: &str, release: &Release, counts: &[(&str, u32)]) -> Result<(), CallError> {
        let processes = counts.iter().map(|(one, count)| (one.parse().unwrap(), *count)).collect();
        let new = NewFormation { processes, ..NewFormation::default() };
        self.client.call(&endpoints::FORMATION_SET, &[app, release.id.as_str()], &new).map(drop)
    }
}

/// Run a controller until `shutdown`, with the socket for [`World::run_loop`].
pub(crate) fn run_controller(dir: &Path, job: &str, shutdown: &Shutdown) {
    let options = controller::Options {
        run_dir: dir.into(),
        job: job.parse().unwrap(),
        domain: DOMAIN.into(),
        http_port: 80,
        https_port: Some(8443),
        ssh_port: 2222,
        garbage_every: controller::GARBAGE_EVERY,
    };
    let loops = Arc::new(Loops::default());
    let service =
        Service::new(Arc::clone(&loops)).on(&RUN_LOOP, |loops, _, which| Ok(loops.run(which).transpose()?.is_some()));
    let listening = service.listen(&api::paths::service_socket(dir, LOOPS, &options.job), shutdown).unwrap();
    controller::run_with_loops(options, &loops, shutdown).unwrap();
    listening.finish();
}

/// The binary under test: `SLIPWAY_BIN`, or else the one that Cargo has built beside this test.
pub(crate) fn binary() -> PathBuf {
    // A test is at `build/PACKAGE/HASH/out/NAME` in the directory of its profile.
    let beside = || std::env::current_exe().unwrap().ancestors().nth(5).unwrap().join("slipway");
    existing(std::env::var_os("SLIPWAY_BIN").map_or_else(beside, PathBuf::from))
}

fn existing(binary: PathBuf) -> PathBuf {
    assert!(
        binary.is_file(),
        "{} is missing: run `cargo build --workspace --bins`, or name the binary `slipway` in SLIPWAY_BIN",
        binary.display()
    );
    std::path::absolute(binary).unwrap()
}

/// The variables of this process that programs under test inherit. Any other could select a real cluster or a proxy.
fn test_switches() -> impl Iterator<Item = (std::ffi::OsString, std::ffi::OsString)> {
    std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"SLIPWAY_TEST_"))
}

/// A role as a process; killed when dropped.
pub(crate) struct Process {
    child: std::process::Child,
}

impl Process {
    /// Start a role of the binary as the job `job`. Its warnings become the test's output.
    #[expect(clippy::print_stderr, reason = "a failed test shows them")]
    fn of_role(world: &World, role: &str, job: &str, variables: &[(&str, &str)]) -> Process {
        let mut command = std::process::Command::new(binary());
        command.env_clear().envs(test_switches()).env("SLIPWAY_LOG", "warn");
        command.arg(role).env("SLIPWAY_JOB", job).env("SLIPWAY_RUN_DIR", world.dir.path());
        command.envs(variables.iter().copied()).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut process = Process { child: command.spawn().unwrap() };
        let log = BufReader::new(process.child.stderr.take().unwrap()).lines().map_while(Result::ok);
        // The router logs its requests at every level.
        let show = move || log.filter(|line| !line.contains(" level=info ")).for_each(|line| eprintln!("{line}"));
        os::thread::spawn("log", show).unwrap();
        process
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    /// Send a signal, such as `STOP`.
    pub(crate) fn signal(&self, name: &str) {
        let sent = std::process::Command::new("kill").args(["-s", name, &self.child.id().to_string()]).status();
        assert!(sent.unwrap().success());
    }

    /// Send `TERM`, and wait for a clean exit.
    pub(crate) fn stop(mut self) {
        self.signal("TERM");
        let status = wait_until("the exit", LIMIT, || self.child.try_wait().unwrap());
        assert!(status.success(), "{status}");
    }

    pub(crate) fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

impl Drop for World {
    fn drop(&mut self) {
        for (shutdown, role) in self.controllers.drain(..) {
            shutdown.ask();
            let _ = role.join();
        }
        self.shutdown.ask();
        self.stop_scheduler();
        for listening in self.listening.drain(..) {
            listening.finish();
        }
        self.replica.take().unwrap().close();
        self.socket.take().unwrap().remove();
    }
}

pub(crate) fn digest(byte: char) -> Digest {
    Digest::parse(&byte.to_string().repeat(64)).unwrap()
}

pub(crate) fn map(pairs: &[(&str, &str)]) -> Map {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

pub(crate) fn refusal<T: std::fmt::Debug>(result: Result<T, CallError>) -> ApiError {
    match result {
        Err(CallError::Refused(error)) => error,
        other => panic!("expected a refusal, got {other:?}"),
    }
}
