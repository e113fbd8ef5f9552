//! A user's working directory and tokens, and the commands that the user reads in the output.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;

use super::super::routine::{self, Routine};
use super::super::step::{Caller, Disturbance, Move, SECRET};
use super::super::visit::{AnonymousClient, BASIC, Member};
use crate::Cluster;
use crate::shell::{self, Output};

/// The time for which a command may go on after Ctrl-C.
const EXIT_MAX: Duration = Duration::from_secs(30);

/// The time in which a routine must end.
const ROUTINE_MAX: Duration = Duration::from_mins(6);

#[derive(Debug)]
pub(super) struct Terminal {
    /// A repository with the app and the Compose file.
    dir: PathBuf,
    /// The variables that log in as each [`Caller`] below root.
    logins: Vec<[(&'static str, String); 3]>,
    /// The visitor who tries the private apps while commands run.
    pub(super) stranger: AnonymousClient,
}

impl Terminal {
    pub(super) fn open(host: &Cluster) -> Terminal {
        let dir = host.path("model");
        let from = shell::root().join("testbed/tests/apps/model");
        let _ = shell::sh("cp", &["-r", from.to_str().unwrap(), dir.to_str().unwrap()]).ok();
        let logins =
            ["app-read", "app-preview", "app-deploy", "app-admin"].map(|role| host.login(&[role, "--role", role]));
        let terminal = Terminal { dir, logins: logins.into(), stranger: AnonymousClient::default() };
        let _ =
            shell::run(terminal.command(host, "git".as_ref()).args(["init", "--quiet", "--initial-branch=main"])).ok();
        terminal
    }

    fn command(&self, host: &Cluster, program: &Path) -> Command {
        let mut command = host.command(program);
        command.current_dir(&self.dir);
        command
    }

    pub(super) fn member<'a>(&'a self, host: &'a Cluster) -> Member<'a> {
        let [.., (_, token)] = &self.logins[Caller::Reader as usize];
        Member { host, token }
    }

    /// The API as `app-read` sees it.
    pub(super) fn reader(&self, host: &Cluster) -> rpc::Client {
        let [.., (_, token)] = &self.logins[Caller::Reader as usize];
        rpc::Client::service(&host.path("run"), api::controller::OUTSIDE)
            .header("Authorization", format!("Bearer {token}"))
    }

    pub(super) fn slipway(&self, host: &Cluster, one: Move, words: &[&str], limit: Duration) -> Output {
        let mut command = self.command(host, &host.binary());
        command.args(words).envs(self.logins.get(one.caller as usize).into_iter().flatten().cloned());
        run(host, &self.stranger, command, one.disturbance, limit)
    }

    /// Commit `source` as the app's `version.py`, and push it.
    pub(super) fn push(
        &self,
        host: &Cluster,
        one: Move,
        (app, branch): (&str, &str),
        source: &str,
        limit: Duration,
    ) -> Output {
        fs::write(self.dir.join("version.py"), source).unwrap();
        let script = r#"git add --all; git -c user.name=testbed -c user.email=testbed@localhost commit -qm change --allow-empty
            git remote remove slipway 2>/dev/null || true
            "$0" remote "$1" >/dev/null 2>&1; url=$(git remote get-url slipway); git remote remove slipway
            exec git push --force "$url" "HEAD:refs/heads/$2""#;
        let mut command = self.command(host, "sh".as_ref());
        command.args(["-ec", script]).arg(host.binary()).args([app, branch]);
        run(host, &self.stranger, command, one.disturbance, limit)
    }

    /// Run a printed command as root, in the app's repository if there is an app.
    pub(super) fn follow(&self, host: &Cluster, app: Option<&str>, words: &[&str], limit: Duration) -> Output {
        let mut command = self.command(host, &host.binary());
        command.args(words).envs(app.map(|app| ("SLIPWAY_APP", app)));
        run(host, &self.stranger, command, Disturbance::None, limit)
    }

    /// Run a routine with these variables. Returns its output, and the number of its commands.
    pub(super) fn routine(
        &self,
        hosts: &[Cluster],
        routine: &Routine,
        variables: &[(&str, String)],
    ) -> (Output, usize) {
        let host = &hosts[0];
        let scratch = host.path("routine");
        let _ = fs::remove_dir_all(&scratch);
        fs::create_dir(&scratch).unwrap();
        for (place, machine) in hosts.iter().enumerate() {
            write_entrance(machine, &scratch.join(place.to_string()));
        }
        let trace = scratch.join("trace");
        let mut command = Command::new("bash");
        command.args(["-c", r#". "$0" && . "$1" && set -e; "$2""#]);
        command.arg(routine::dir().join("prelude.sh")).arg(routine::path(routine.file)).arg(&routine.name);
        command.current_dir(&self.dir).envs(variables.iter().cloned());
        command.env("MACHINES", &scratch).env("SCRATCH", &scratch).env("TRACE", &trace).env("BINARY", host.binary());
        command.env("TOKEN", self.member(host).token).env("BASIC", BASIC).env("SECRET", SECRET);
        command.env("EXPORTS", shell::root().join("testbed/tests/exports"));
        let output = run(host, &self.stranger, command, Disturbance::None, ROUTINE_MAX);
        (output, fs::read_to_string(trace).unwrap_or_default().lines().count())
    }
}

/// Write a program that runs its arguments on a host.
fn write_entrance(host: &Cluster, path: &Path) {
    let command = host.command("env".as_ref());
    let quoted = |text: &std::ffi::OsStr| format!("'{}'", text.to_string_lossy());
    let mut script = "#!/bin/sh\n".to_owned();
    for (name, value) in command.get_envs() {
        script += &match value {
            Some(value) => format!("export {}={}\n", name.display(), quoted(value)),
            None => format!("unset {}\n", name.display()),
        };
    }
    script += &format!("exec nsenter {} \"$@\"\n", Vec::from_iter(command.get_args().map(quoted)).join(" "));
    fs::write(path, script).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
}

/// Run a command in a process group of its own. It gets a Ctrl-C when its time is over.
pub(in crate::model) fn run(
    host: &Cluster,
    stranger: &AnonymousClient,
    mut command: Command,
    disturbance: Disturbance,
    limit: Duration,
) -> Output {
    let path = host.path("model.out");
    let out = File::create(&path).unwrap();
    let start = os::clock::now();
    let mut child =
        command.stdin(Stdio::null()).stdout(out.try_clone().unwrap()).stderr(out).process_group(0).spawn().unwrap();
    let group = Pid::from_raw(child.id().cast_signed());
    let mut wait = |limit| {
        os::clock::wait_for(limit, || {
            stranger.visit(host);
            child.try_wait().unwrap()
        })
    };
    let mut status = match disturbance {
        Disturbance::Interrupt(ms) => wait(Duration::from_millis(ms)),
        Disturbance::KillController(ms) => wait(Duration::from_millis(ms)).or_else(|| {
            kill_leader(host);
            wait(limit)
        }),
        Disturbance::None | Disturbance::Undo => wait(limit),
    };
    for signal in [Signal::SIGINT, Signal::SIGKILL] {
        if status.is_none() {
            let _ = killpg(group, signal);
            status = wait(EXIT_MAX);
            // `nsenter` ends before the command has printed its last line.
            os::clock::wait_for(EXIT_MAX, || killpg(group, None).err());
        }
    }
    let _ = child.wait();
    let words =
        Vec::from_iter(command.get_args().skip_while(|word| *word != "--").skip(2).map(|word| word.to_string_lossy()));
    Output {
        command: words.join(" "),
        code: status.and_then(|status| status.code()).unwrap_or(-1),
        stdout: String::new(),
        stderr: fs::read_to_string(path).unwrap(),
        took: os::clock::now().since(start),
    }
}

/// Kill the controller that leads, without a drain.
fn kill_leader(host: &Cluster) {
    if let Ok(Some(row)) = api::cell::LEADERS.get(&crate::model::observe::store(host), &["deployer"]) {
        let _ = host.slipway(&["kill", "--now", "--app", "controller", row.value.job.as_str()]);
    }
}

/// The arguments of the undo in a command's output.
pub(super) fn undo(printed: &str) -> Option<Vec<&str>> {
    printed.lines().find_map(|line| Some(line.split_once("undo: slipway ")?.1.split(' ').collect()))
}

/// The advice in an output, unless it has a placeholder or needs a shell. Each part has the arguments of the commands that `&&` joins.
pub(super) fn advice(printed: &str) -> Vec<Vec<Vec<&str>>> {
    let is_concrete = |text: &str| !text.contains(|c: char| c.is_ascii_uppercase() || "<>|&'\"\n".contains(c));
    let quoted = printed.split('`').skip(1).step_by(2).filter_map(|text| text.strip_prefix("slipway "));
    let next = printed.lines().filter_map(|line| Some(line.split_once("next: slipway ")?.1));
    let parts = quoted.chain(next).map(|text| text.split(" && slipway "));
    let concrete = parts.filter(|commands| commands.clone().all(is_concrete));
    concrete.map(|commands| commands.map(|text| text.split_whitespace().collect()).collect()).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn advice_has_joined_commands_but_none_with_a_placeholder_or_another_program() {
        let printed = "`slipway ps`, `slipway env set NAME=1`, `slipway remote shop && git push`, `slipway ps && slipway log JOB`\n\
                       next: slipway volume move data h2 && slipway restart";
        let joined = vec![vec!["volume", "move", "data", "h2"], vec!["restart"]];
        assert_eq!(super::advice(printed), [vec![vec!["ps"]], joined]);
    }
}
