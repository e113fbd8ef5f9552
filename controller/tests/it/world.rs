//! A store, a scheduler, a fake host and any number of controllers, in a directory of their own.

use std::thread::JoinHandle;
use std::time::Duration;

use api::controller::{self as endpoints, Job, NewApp, NewArtifact, NewDeployment, NewFormation, NewRelease, NewScale};
use os::signal::Shutdown;
use rpc::{CallError, Client};
use rpc_server::serve::Listening;
use store_client::StoreClient;
use testkit::{TempDir, wait_until};
use types::app::{App, ArtifactKind, Deployment, Map, ProcessSpec, Release};
use types::job::{CheckKind, HealthCheck};
use types::{ApiError, Digest};

pub(crate) const LIMIT: Duration = Duration::from_secs(90);

/// Where and as which job [`World::process`] runs.
pub(crate) const KILL_DIR: &str = "CONTROLLER_TEST_DIR";
pub(crate) const KILL_JOB: &str = "CONTROLLER_TEST_JOB";

/// The seconds by which the clock of such a process is ahead.
pub(crate) const CLOCK_OFF: &str = "SLIPWAY_TEST_CLOCK_OFF";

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

    /// The same so many `days` from now. Such a controller collects garbage a thousand times as often.
    pub(crate) fn spawn_in(&self, job: &str, days: Option<u64>) -> Process {
        let child = std::process::Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "restarts::serve_for_the_kill_test"])
            .env(KILL_DIR, self.dir.path())
            .env(KILL_JOB, job)
            .envs(days.map(|days| (CLOCK_OFF, (days * 86_400).to_string())))
            .stdout(std::process::Stdio::null())
            .stderr(std::process::Stdio::null())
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
            "example.org",
            "--http-port",
            "80",
            "--https-port",
            "8443",
            "--run-dir",
        ]);
        Process { child: command.arg(self.dir.path()).stderr(std::process::Stdio::null()).spawn().unwrap() }
    }

    /// Start a controller; its number is for [`World::stop`].
    pub(crate) fn controller(&mut self, job: &str) -> usize {
        let options = controller::Options {
            run_dir: self.dir.path().into(),
            job: job.parse().unwrap(),
            domain: "example.org".into(),
            http_port: 80,
            https_port: Some(8443),
            ssh_port: 2222,
            garbage_every: controller::GARBAGE_EVERY,
        };
        let shutdown = Shutdown::new();
        let stop = shutdown.clone();
        let role = os::thread::spawn("controller", move || controller::run(options, &stop).unwrap()).unwrap();
        self.controllers.push((shutdown, role));
        wait_until("the controller answers", LIMIT, || self.client.call(&endpoints::STATUS, &[], &()).ok());
        self.controllers.len() - 1
    }

    pub(crate) fn stop(&mut self, number: usize) {
        let (shutdown, role) = self.controllers.remove(number);
        shutdown.ask();
        role.join().unwrap();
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

/// A controller as a process; killed when dropped.
pub(crate) struct Process {
    child: std::process::Child,
}

impl Process {
    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    /// Send a signal, such as `STOP`.
    pub(crate) fn signal(&self, name: &str) {
        let sent = std::process::Command::new("kill").args(["-s", name, &self.child.id().to_string()]).status();
        assert!(sent.unwrap().success());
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
