//! Persistent test hosts, for inspection and fault injection from any terminal.
//!
//! `up` leaves a background process that holds the hosts; all other verbs are requests to it over a socket in `target/`.

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::net::{UnixListener, UnixStream};
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};

use crate::hosts::Hosts;
use crate::shell;

/// The verbs, for people.
pub const USAGE: &str =
    "  up [N] [--disks]            N hosts (3) that run until `down`, with --disks each on its own disk; HOST below is a
                              number from 1
  down                        stop the hosts and remove all their state
  status                      list the hosts and their network faults
  exec HOST COMMAND ..        run a command on a host: `exec 1 slipway ps`, `exec 2 bash`; hosts are reachable only from hosts
  kill HOST                   kill -9 of its daemon, and start it again
  pause HOST, resume HOST     freeze or thaw all its processes
  cut HOST [HOST]             drop all packets between the two, or between the first and all others
  delay HOST MS               delay its incoming packets by MS milliseconds
  lose HOST PERCENT           drop PERCENT of its incoming packets
  fill-disk HOST              fill its data disk completely
  tear HOST                   cut its power, leave half a record at the end of its store's log, and start it
  powercut HOST|all           cut the power and restore it; `--off` leaves it off, `boot HOST` starts it; with --disks,
                              unsynced writes are lost
  heal                        repair the network, free the disks and thaw paused hosts
";

/// The size of a host's disk, which is a sparse file.
const DISK_BYTES: u64 = 4 << 30;

fn socket() -> PathBuf {
    shell::root().join("target/testbed.sock")
}

/// Whether the word is one of ours.
#[must_use]
pub fn knows(verb: &str) -> bool {
    let usages = USAGE.lines().flat_map(|line| line[..28].split(','));
    verb == "boot" || usages.filter_map(|usage| usage.split_whitespace().next()).any(|word| word == verb)
}

/// Do what the words say.
///
/// # Errors
/// If no hosts stand, or those that stand refuse.
pub fn run(words: &[String]) -> Result<()> {
    match words.first().map(String::as_str) {
        Some("up") => {
            let disks = words.iter().any(|word| word == "--disks");
            up(words.get(1).filter(|word| *word != "--disks").map_or("3", String::as_str), disks)
        }
        Some("exec") => exec(words),
        _ => ask(words).map(|answer| {
            let _ = std::io::stdout().write_all(answer.as_bytes());
        }),
    }
}

fn up(count: &str, disks: bool) -> Result<()> {
    if ask(&["status".to_owned()]).is_ok() {
        bail!("hosts stand already: `cargo xtask testbed down` ends them");
    }
    // Of one that was killed.
    let _ = std::fs::remove_file(socket());
    let log = shell::root().join("target/testbed.log");
    let file = std::fs::File::create(&log).with_context(|| format!("make {}", log.display()))?;
    let mut keeper = Command::new(std::env::current_exe()?)
        .args(["keep", count])
        .args(disks.then_some("--disks"))
        .stdin(Stdio::null())
        .stdout(file.try_clone()?)
        .stderr(file)
        .process_group(0)
        .spawn()?;
    let standing = testkit::wait_for(Duration::from_secs(1_200), || {
        let ended = keeper.try_wait().ok().flatten();
        (ended.is_some() || socket().exists()).then_some(ended.is_none())
    });
    if standing != Some(true) {
        let text = std::fs::read_to_string(&log).unwrap_or_default();
        bail!("the hosts did not come up:\n{text}");
    }
    run(&["status".to_owned()])
}

/// Ask the process that holds the hosts.
fn ask(words: &[String]) -> Result<String> {
    let stream = UnixStream::connect(socket()).context("no hosts stand: `cargo xtask testbed up` makes some")?;
    writeln!(&stream, "{}", serde_json::to_string(words)?)?;
    let mut answer = String::new();
    BufReader::new(stream).read_line(&mut answer)?;
    let answer: std::result::Result<String, String> = serde_json::from_str(&answer)
        .context("the process that holds the hosts died; its log is target/testbed.log")?;
    answer.map_err(anyhow::Error::msg)
}

/// Becomes the command, so that terminals and signals work.
fn exec(words: &[String]) -> Result<()> {
    let answer = ask(words)?;
    let (words, env): (Vec<String>, Vec<(String, Option<String>)>) = serde_json::from_str(&answer)?;
    let mut command = Command::new(&words[0]);
    command.args(&words[1..]);
    for (name, value) in env {
        match value {
            Some(value) => command.env(name, value),
            None => command.env_remove(name),
        };
    }
    Err(command.exec().into())
}

/// Make hosts and do as told until `down`.
///
/// # Errors
/// If there can be no socket.
pub fn keep(count: usize, disks: bool) -> Result<()> {
    let mut hosts = Hosts::start_on_disks(&vec![disks.then_some(DISK_BYTES); count]);
    let _ = std::fs::remove_file(socket());
    let listener = UnixListener::bind(socket())?;
    for stream in listener.incoming() {
        let stream = stream?;
        let mut line = String::new();
        BufReader::new(&stream).read_line(&mut line)?;
        let words: Vec<String> = serde_json::from_str(&line).unwrap_or_default();
        // Whoever asked may have gone; what was asked is done.
        let reply = |answer: std::result::Result<String, String>| {
            let _ = writeln!(&stream, "{}", serde_json::json!(answer));
        };
        if words.first().is_some_and(|verb| verb == "down") {
            hosts.heal();
            hosts.purge();
            drop(hosts);
            let _ = std::fs::remove_file(socket());
            reply(Ok(String::new()));
            break;
        }
        reply(obey(&mut hosts, &words));
    }
    Ok(())
}

fn obey(hosts: &mut Hosts, words: &[String]) -> std::result::Result<String, String> {
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let count = hosts.hosts.len();
    let host = |word: &str| match word.parse::<usize>() {
        Ok(number) if (1..=count).contains(&number) => Ok(number - 1),
        _ => Err(format!("{word:?} is no host: use 1 to {count}")),
    };
    match words[..] {
        ["status"] => return Ok(hosts.to_string()),
        ["exec", at, program, ref args @ ..] => {
            let cluster = &hosts.hosts[host(at)?];
            let program = if program == "slipway" { shell::binary() } else { program.into() };
            let mut command = cluster.command(&program);
            command.args(args);
            return describe(&command);
        }
        ["kill", at] => hosts.restart_daemon(host(at)?)?,
        ["pause", at] => hosts.pause(host(at)?),
        ["resume", at] => hosts.resume(host(at)?),
        ["cut", at] => hosts.cut(host(at)?, None),
        ["cut", one, other] => hosts.cut(host(one)?, Some(host(other)?)),
        ["delay", at, ms] => {
            let ms = ms.parse().ok().filter(|ms| (1..=60_000).contains(ms)).ok_or("MS is a number from 1 to 60000")?;
            hosts.delay(host(at)?, Duration::from_millis(ms));
        }
        ["lose", at, percent] => {
            let percent = percent.parse().ok().filter(|percent| *percent <= 100);
            hosts.lose(host(at)?, percent.ok_or("PERCENT is a number up to 100")?);
        }
        ["fill-disk", at] => hosts.fill_disk(host(at)?)?,
        ["tear", at] => {
            let at = host(at)?;
            hosts.power_off(at);
            hosts.tear(at)?;
            hosts.hosts[at].boot();
        }
        ["powercut", "all"] => hosts.power_cut_all(),
        ["powercut", at] => {
            let at = host(at)?;
            hosts.power_off(at);
            hosts.hosts[at].boot();
        }
        ["powercut", at, "--off"] => hosts.power_off(host(at)?),
        ["boot", at] if hosts.hosts[host(at)?].daemon_pid().is_some() => {
            return Err(format!("the daemon of host {at} is running: `kill {at}` restarts it"));
        }
        ["boot", at] => hosts.hosts[host(at)?].boot(),
        ["heal"] => hosts.heal(),
        _ => return Err(format!("{words:?} is none of these:\n{USAGE}")),
    }
    Ok(hosts.faults())
}

fn describe(command: &Command) -> std::result::Result<String, String> {
    let text = |word: &std::ffi::OsStr| word.to_string_lossy().into_owned();
    let words: Vec<String> = std::iter::once(command.get_program()).chain(command.get_args()).map(text).collect();
    let env: Vec<(String, Option<String>)> =
        command.get_envs().map(|(name, value)| (text(name), value.map(text))).collect();
    serde_json::to_string(&(words, env)).map_err(|error| error.to_string())
}
