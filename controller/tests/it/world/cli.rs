//! The real command line in the world: the whole binary for the operator, and the client-only binary for a token.
//!
//! The world has no daemon, so the commands that need one (`doctor`, `host`, the operator's `token create` and `user invite`) are for a cluster.

use std::fmt;
use std::io::{BufRead as _, BufReader};
use std::net::TcpListener;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;

use rpc::tls::ServerConfig;
use rpc_server::gateway::{self, Authorizer, Caller, Hello};
use serde_json::{Value, json};
use types::access::Role;

use super::{DOMAIN, World, binary, existing, test_switches};
use crate::host::HOST;

/// The TLS listener for clients with a token.
pub(super) struct Gateway {
    address: String,
    pin: String,
    config: Arc<ServerConfig>,
}

/// Leads every client to the controllers' sockets that ask for a token.
struct ToApi(PathBuf);

impl Authorizer for ToApi {
    fn sockets(&self, _: &str) -> Vec<PathBuf> {
        api::paths::sockets_here(&self.0, api::controller::OUTSIDE)
    }

    fn tls_config(&self, _: &str, _: &Hello<'_>) -> Option<Arc<ServerConfig>> {
        None
    }

    fn admits(&self, _: &Caller<'_>, _: &str) -> bool {
        true
    }
}

impl Gateway {
    fn open(world: &World) -> Gateway {
        let (certificate, key) = crate::routes::certificate(DOMAIN, os::clock::wall());
        let config = Arc::new(rpc::tls::for_certificate(certificate.as_bytes(), key.as_bytes()).unwrap());
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        gateway::open(listener, &config, &world.shutdown, Arc::new(ToApi(world.dir.path().into()))).unwrap();
        Gateway { address, config, pin: rpc::tls::pin_of(&trust::der_of(&certificate).unwrap()) }
    }
}

impl World {
    /// The address of a host that is cut off from every controller, and that of the working one.
    pub(crate) fn addresses(&self) -> [String; 2] {
        let working = self.gateway.get_or_init(|| Gateway::open(self));
        let run_dir = self.dir.path().join("cut");
        let socket = ToApi(self.dir.path().into()).sockets("").remove(0);
        let socket = run_dir.join(socket.strip_prefix(self.dir.path()).unwrap());
        std::fs::create_dir_all(socket.parent().unwrap()).unwrap();
        let refusal = types::ApiError::retryable(types::Code::Unavailable, "no reachable host runs api");
        let service = rpc_server::Service::new(Arc::new(refusal)).otherwise(|refusal, _, _| Err(refusal.clone()));
        service.listen(&socket, &self.shutdown).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        gateway::open(listener, &working.config, &self.shutdown, Arc::new(ToApi(run_dir))).unwrap();
        [address, working.address.clone()]
    }

    /// The command line of root on the stand-in host.
    pub(crate) fn cli(&self) -> Cli {
        self.link_daemon();
        let dir = self.dir.path();
        // With a port, no command restarts the daemon to open one. Without its data directory, none can start a real daemon.
        let config = json!({
            "cluster": "world", "instance": "world", "host": HOST, "domain": DOMAIN, "https_port": 8443,
            "address": "127.0.0.1", "port": 1, "run_dir": dir, "data_dir": dir.join("absent"),
        });
        let cli = Cli::new(self, &binary(), Vec::new());
        std::fs::write(cli.home.join("host.json"), config.to_string()).unwrap();
        cli
    }

    /// The command line of a new token with `role` for `apps`, or for all apps if there are none.
    pub(crate) fn cli_as(&self, role: Role, apps: &[&str]) -> Cli {
        self.cli_with(&crate::permissions::token(self, &format!("{role}-{:.8}", os::entropy::uuid()), role, apps))
    }

    /// The command line on another machine, with the secret of a token or of a user's login.
    pub(crate) fn cli_with(&self, secret: &str) -> Cli {
        let Gateway { address, pin, .. } = self.gateway.get_or_init(|| Gateway::open(self));
        let variables = vec![
            ("SLIPWAY_API_ADDRESS", address.clone()),
            ("SLIPWAY_API_PIN", pin.clone()),
            ("SLIPWAY_API_TOKEN", secret.to_owned()),
        ];
        Cli::new(self, &existing(binary().with_file_name("slipway-client")), variables)
    }
}

/// A user's shell with `slipway` on its path. It starts in `dir`, which all users of a world share.
#[derive(Clone)]
pub(crate) struct Cli {
    pub(crate) dir: PathBuf,
    home: PathBuf,
    variables: Vec<(&'static str, String)>,
}

impl Cli {
    fn new(world: &World, binary: &Path, variables: Vec<(&'static str, String)>) -> Cli {
        let dir = world.dir.path().join("shop");
        let home = world.dir.path().join(format!("home-{:.8}", os::entropy::uuid()));
        std::fs::create_dir_all(&dir).unwrap();
        std::fs::create_dir_all(home.join("bin")).unwrap();
        symlink(binary, home.join("bin/slipway")).unwrap();
        Cli { dir, home, variables }
    }

    /// The same with one more environment variable.
    pub(crate) fn with(mut self, name: &'static str, value: &str) -> Cli {
        self.variables.push((name, value.to_owned()));
        self
    }

    /// The same for commands about `app`.
    pub(crate) fn app(&self, app: &str) -> Cli {
        self.clone().with("SLIPWAY_APP", app)
    }

    /// Write a file below `dir`.
    pub(crate) fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        let path = self.dir.join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, &content).unwrap();
        let mode = if content.as_ref().starts_with(b"#!") { 0o700 } else { 0o600 };
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).unwrap();
    }

    /// A program in this user's environment.
    pub(crate) fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.current_dir(&self.dir).env_clear().envs(test_switches()).envs(self.variables.clone());
        command.env("HOME", &self.home).env("SLIPWAY_CONFIG", self.home.join("host.json"));
        command.env("PATH", format!("{}/bin:/usr/bin:/bin", self.home.display()));
        // A default that leads outside, such as Docker Hub, fails at once.
        command.env("ALL_PROXY", format!("http://{}", crate::host::NO_ADDRESS)).env("NO_PROXY", "127.0.0.1,localhost");
        command
    }

    /// Run a script, which ends at its first failure.
    pub(crate) fn sh(&self, script: &str) -> Output {
        run(self.command("sh").args(["-ec", script]))
    }

    /// Run `slipway` with arguments as a shell reads them.
    pub(crate) fn run(&self, arguments: &str) -> Output {
        self.sh(&format!("exec slipway {arguments}"))
    }

    /// Both outputs of a command that must succeed.
    #[track_caller]
    pub(crate) fn ok(&self, arguments: &str) -> String {
        self.run(&format!("{arguments} 2>&1")).ok()
    }

    /// Both outputs of a command that must fail.
    #[track_caller]
    pub(crate) fn fails(&self, arguments: &str) -> String {
        self.run(arguments).failed()
    }

    #[track_caller]
    pub(crate) fn json(&self, arguments: &str) -> Value {
        serde_json::from_str(&self.run(&format!("--json {arguments}")).ok()).unwrap()
    }
}

/// The end of a command.
#[derive(Debug)]
pub(crate) struct Output {
    command: String,
    /// The exit status; -1 after a signal.
    pub(crate) code: i32,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl fmt::Display for Output {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "$ {}\n{}{}(exit status {})", self.command, self.stdout, self.stderr, self.code)
    }
}

impl Output {
    /// Standard output of a success.
    #[track_caller]
    pub(crate) fn ok(self) -> String {
        assert_eq!(self.code, 0, "{self}");
        self.stdout
    }

    /// Both outputs of a failure.
    #[track_caller]
    pub(crate) fn failed(self) -> String {
        assert_ne!(self.code, 0, "this was to fail: {self}");
        self.stdout + &self.stderr
    }
}

/// Run a command to its end, without input. The error codes in its output are recorded.
pub(crate) fn run(command: &mut Command) -> Output {
    let output = command.stdin(Stdio::null()).output().unwrap();
    let words = Vec::from_iter(command.get_args().map(|word| word.to_string_lossy())).join(" ");
    let [stdout, stderr] = [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    // Documentation names codes without anything having failed.
    if !words.split(' ').any(|word| ["explain", "docs", "help", "--help", "man"].contains(&word)) {
        testkit::codes::record_in(&stdout);
        testkit::codes::record_in(&stderr);
    }
    Output { command: words, code: output.status.code().unwrap_or(-1), stdout, stderr }
}

/// Run a command, and `act` on the first line that has `cue`. Returns whether it succeeded, and what it printed after that line.
pub(crate) fn beside(cli: &Cli, arguments: &str, cue: &str, act: impl FnOnce(&str)) -> (bool, String) {
    let mut command = cli.command("sh");
    command
        .args(["-c", &format!("slipway {arguments}")])
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let mut lines = BufReader::new(child.stderr.take().unwrap()).lines().map(Result::unwrap);
    let mut before = Vec::new();
    let line = lines.by_ref().inspect(|line| before.push(line.clone())).find(|line| line.contains(cue));
    act(&line.unwrap_or_else(|| panic!("{arguments} did not print {cue:?}: {before:#?}")));
    let text = String::from_iter(lines);
    (child.wait().unwrap().success(), text)
}

#[track_caller]
pub(crate) fn has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is not in:\n{text}");
    }
}
