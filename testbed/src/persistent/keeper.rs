//! The process that holds one test bed, and serves the requests of the other verbs in turn.
//!
//! However it ends, its machines, servers and gateway end with it: each has a process that waits for the end of a pipe from here.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fmt::Write as _;
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::net::{UnixListener, UnixStream};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use serde::{Deserialize, Serialize};

use super::args::{MACHINES_MAX, Plan, check_name};
use super::server::{self, Server};
use super::{Bed, USAGE, machine};
use crate::cluster::{COMMON_LAYERS, Options};
use crate::gateway::Gateway;
use crate::{Cluster, Hosts};

/// Timeout for a client to send its request or to read the response.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(10);

/// A verb with its arguments, and the working directory and variables of its caller.
#[derive(Debug, Deserialize, Serialize)]
pub(super) struct Request {
    words: Vec<String>,
    pub(super) dir: PathBuf,
    pub(super) env: BTreeMap<String, String>,
}

impl Request {
    /// A request of this process.
    pub(super) fn here(words: &[&str]) -> Result<Request> {
        Ok(Request {
            words: words.iter().map(|word| (*word).to_owned()).collect(),
            dir: std::env::current_dir().context("read the working directory")?,
            env: std::env::vars_os().map(|(name, value)| (text(&name), text(&value))).collect(),
        })
    }
}

/// The response to `exec`. The client becomes this command, so that terminals and signals work.
#[derive(Debug, Deserialize, Serialize)]
pub(super) struct Invocation {
    program: String,
    args: Vec<String>,
    /// Variables without a value are removed.
    env: Vec<(String, Option<String>)>,
}

impl Invocation {
    fn encode(command: &Command) -> Result<String> {
        Ok(serde_json::to_string(&Invocation {
            program: text(command.get_program()),
            args: command.get_args().map(text).collect(),
            env: command.get_envs().map(|(name, value)| (text(name), value.map(text))).collect(),
        })?)
    }

    pub(super) fn command(self) -> Command {
        let mut command = Command::new(self.program);
        command.args(self.args);
        for (name, value) in self.env {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        command
    }
}

fn text(word: &OsStr) -> String {
    word.to_string_lossy().into_owned()
}

/// Start the test bed, and serve requests until `down`. Standard input is the listening socket.
pub(super) fn run(bed: &Bed, plan: &Plan) -> Result<()> {
    let listener = UnixListener::from(std::io::stdin().as_fd().try_clone_to_owned()?);
    listener.local_addr().context("only `up` runs `keep`")?;
    let mut keeper = Keeper::start(bed, plan)?;
    // The timeout of `accept`, between which the machines that ask for it are rebooted.
    let second = nix::sys::time::TimeVal::new(1, 0);
    nix::sys::socket::setsockopt(&listener, nix::sys::socket::sockopt::ReceiveTimeout, &second)?;
    loop {
        let stream = match listener.accept() {
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {
                let _ = catching(|| {
                    keeper.reboot_requested();
                    Ok(String::new())
                });
                continue;
            }
            accepted => accepted?.0,
        };
        // `list` connects and sends nothing.
        let Ok(request) = receive(&stream) else { continue };
        if request.words == ["down"] {
            let purged = catching(|| keeper.purge());
            drop(keeper);
            respond(&stream, bed.remove_dir().and(purged));
            return Ok(());
        }
        respond(&stream, catching(|| keeper.handle(&request)));
    }
}

fn receive(stream: &UnixStream) -> Result<Request> {
    stream.set_read_timeout(Some(CLIENT_TIMEOUT))?;
    stream.set_write_timeout(Some(CLIENT_TIMEOUT))?;
    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line)?;
    Ok(serde_json::from_str(&line)?)
}

fn respond(mut stream: &UnixStream, response: Result<String>) {
    let line = serde_json::json!(response.map_err(|error| format!("{error:#}"))).to_string() + "\n";
    // The request has taken effect even if its client has gone.
    let _ = stream.write_all(line.as_bytes());
}

/// The library panics when a step fails, which must not end a trial's test bed.
fn catching(step: impl FnOnce() -> Result<String>) -> Result<String> {
    catch_unwind(AssertUnwindSafe(step)).unwrap_or_else(|panic| {
        Err(anyhow!("{}", panic.downcast_ref::<String>().map_or("a step has panicked", String::as_str)))
    })
}

struct Keeper<'a> {
    bed: &'a Bed,
    options: Options,
    servers: BTreeMap<String, Server>,
    hosts: Hosts,
    gateway: Arc<Gateway>,
}

impl<'a> Keeper<'a> {
    fn start(bed: &'a Bed, plan: &Plan) -> Result<Keeper<'a>> {
        let gateway = Gateway::shared();
        let _ = gateway.ip(&["addr", "add", server::ADDRESS, "dev", "lo"]).ok();
        let options = plan.options();
        let hosts =
            if plan.hosts == 0 { Hosts::bare(&[]) } else { Hosts::start_with(&vec![options.clone(); plan.hosts]) };
        for (place, host) in hosts.hosts.iter().enumerate() {
            machine::install_slipway(host, &bed.name, place + 1)?;
        }
        Ok(Keeper { bed, options, servers: BTreeMap::new(), hosts, gateway })
    }

    fn purge(&mut self) -> Result<String> {
        self.hosts.heal();
        self.hosts.purge();
        Ok(String::new())
    }

    /// The index of the machine with this number.
    fn reboot_requested(&mut self) {
        for host in &mut self.hosts.hosts {
            if host.shut_down_if_requested() {
                host.boot();
            }
        }
    }

    fn place(&self, word: &str) -> Result<usize> {
        let count = self.hosts.hosts.len();
        ensure!(count > 0, "this test bed has no machine: `add` adds one");
        match word.parse::<usize>() {
            Ok(number) if (1..=count).contains(&number) => Ok(number - 1),
            _ => bail!("{word:?} is no host: use 1 to {count}"),
        }
    }

    fn server(&mut self, name: &str) -> Result<&mut Server> {
        self.servers.get_mut(name).with_context(|| format!("there is no server {name:?}: `status` lists them"))
    }

    fn handle(&mut self, request: &Request) -> Result<String> {
        let words = Vec::from_iter(request.words.iter().map(String::as_str));
        match words[..] {
            ["status"] => Ok(self.status()),
            ["add"] => self.add(),
            ["load-layers", at] => {
                self.hosts.hosts[self.place(at)?].load_layers(&COMMON_LAYERS);
                Ok(String::new())
            }
            ["exec", "gateway", program, ref args @ ..] => Invocation::encode(self.gateway.command(program).args(args)),
            ["exec", at, program, ref args @ ..] => {
                let host = &self.hosts.hosts[self.place(at)?];
                let path = request.env.get("PATH").map_or("/usr/sbin:/usr/bin", String::as_str);
                Invocation::encode(machine::command(host, program, path).args(args))
            }
            ["serve", name, port, ref command @ ..] if !command.is_empty() => self.serve(name, port, command, request),
            ["probe", name] => Ok(if self.server(name)?.is_listening()? { "listening" } else { "" }.to_owned()),
            ["log", name] => Ok(self.server(name)?.log()),
            ["stop", name] => {
                self.server(name)?.stop();
                Ok(String::new())
            }
            _ => {
                self.inject(&words)?;
                Ok(self.hosts.faults())
            }
        }
    }

    fn status(&self) -> String {
        let mut text = self.hosts.to_string();
        let _ = writeln!(text, "gateway  {}", server::ADDRESS);
        for (name, server) in &self.servers {
            let _ = writeln!(text, "server {name}  {server}");
        }
        text
    }

    fn add(&mut self) -> Result<String> {
        let number = self.hosts.hosts.len() + 1;
        ensure!(number <= MACHINES_MAX, "a test bed has at most {MACHINES_MAX} machines");
        let host = Cluster::make(Options { is_blank: true, ..self.options.clone() });
        machine::install_slipway(&host, &self.bed.name, number)?;
        let line = format!("{number}  {:<14} blank\n", host.net.address());
        self.hosts.hosts.push(host);
        Ok(line)
    }

    fn serve(&mut self, name: &str, port: &str, command: &[&str], request: &Request) -> Result<String> {
        check_name(name)?;
        let Ok(port @ 1..) = port.parse::<u16>() else {
            bail!("{port:?} is no port: use `serve SERVER PORT COMMAND ..`, with a port from 1 to 65535");
        };
        ensure!(
            !self.servers.get(name).is_some_and(Server::is_running),
            "the server {name} is running: `stop {name}` ends it"
        );
        let dir = self.bed.dir().join("servers").join(name);
        let server = Server::start(&self.gateway, dir, port, command, request)?;
        let line = format!("server {name}  {server}\n");
        self.servers.insert(name.to_owned(), server);
        Ok(line)
    }

    /// Inject or repair a fault.
    fn inject(&mut self, words: &[&str]) -> Result<()> {
        match *words {
            ["heal"] => self.hosts.heal(),
            ["powercut", "all"] => self.hosts.power_cut_all(),
            ["cut", one, other] => {
                let (one, other) = (self.place(one)?, self.place(other)?);
                self.hosts.cut(one, Some(other));
            }
            [verb, at, ref args @ ..] if FAULTS.contains(&verb) => {
                inject(self.place(at)?, verb, args, &mut self.hosts)?
            }
            _ => bail!(misuse(words.first().copied().unwrap_or_default())),
        }
        Ok(())
    }
}

/// The verbs whose first argument is a host.
const FAULTS: [&str; 11] =
    ["kill", "pause", "resume", "cut", "silence", "delay", "lose", "fill-disk", "tear", "powercut", "boot"];

fn inject(at: usize, verb: &str, args: &[&str], hosts: &mut Hosts) -> Result<()> {
    let number = at + 1;
    match (verb, args) {
        ("kill" | "tear" | "boot", []) if hosts.is_blank(at) => {
            bail!("machine {number} is blank: run `slipway join` or `slipway init` on it first");
        }
        ("kill", []) => hosts.restart_daemon(at).map_err(anyhow::Error::msg)?,
        ("pause", []) => hosts.pause(at),
        ("resume", []) => hosts.resume(at),
        ("cut", []) => hosts.cut(at, None),
        ("silence", []) => hosts.silence(at),
        ("delay", [ms]) => {
            let Ok(ms @ 1..=60_000) = ms.parse() else { bail!("MS is a number from 1 to 60000") };
            hosts.delay(at, Duration::from_millis(ms));
        }
        ("lose", [percent]) => {
            let Ok(percent @ ..=100) = percent.parse() else { bail!("PERCENT is a number up to 100") };
            hosts.lose(at, percent);
        }
        ("fill-disk", []) => hosts.fill_disk(at).map_err(anyhow::Error::msg)?,
        ("tear", []) => {
            hosts.power_off(at);
            hosts.tear(at).map_err(anyhow::Error::msg)?;
            hosts.hosts[at].boot();
        }
        ("powercut", []) => {
            hosts.power_off(at);
            hosts.hosts[at].boot();
        }
        ("powercut", ["--off"]) => hosts.power_off(at),
        ("boot", []) if hosts.hosts[at].daemon_pid().is_some() => {
            bail!("the daemon of host {number} is running: `kill {number}` restarts it");
        }
        ("boot", []) => hosts.hosts[at].boot(),
        _ => bail!(misuse(verb)),
    }
    Ok(())
}

fn misuse(verb: &str) -> String {
    if super::knows(verb) {
        format!("wrong arguments for `{verb}`\n\n{USAGE}")
    } else {
        format!("{verb:?} is no verb of a persistent test bed\n\n{USAGE}")
    }
}
