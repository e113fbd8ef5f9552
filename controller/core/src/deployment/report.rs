//! Notes about a deployment, and advice after the failure of an image. The commands in them work as printed.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::SocketAddr;

use stdx::IntoTree as _;
use types::app::{Artifact, Deployment, DetectedPort, Image, ProcessSpec, Release};
use types::cell::{STRAY_DATA_HOURS, StrayData};
use types::job::{CheckKind, DEFAULT_MEMORY_BYTES, DownReason, HealthCheck};
use types::process::{normal_path, quoted, volume_name};
use types::readiness::{Answer, FirstAnswer, FirstRequest, Grade, WITHIN_START_TIMEOUT};
use types::rollout::{CommandState, consent_advice};
use types::stack::APP_DIR;
use types::{AppName, Fault, JobId, ProcessType, units};

use super::roll::{count, zero};
use super::target::can_run;
use super::{Reason, Waiting};

/// Notes of one deployment, and directories in one note. Both are stored with every step.
const NOTES_MAX: usize = 16;
const DIRECTORIES_MAX: usize = 8;

/// Characters of a command line in a message.
const COMMAND_CHARS_MAX: usize = 200;

/// The defaults of a job, from which advice starts.
const WEB_PORT: u16 = 8080;
const DISK_BYTES: u64 = 16 << 30;

const EXECUTE_BIT: &str = "make the file executable: `chmod +x FILE`, `git update-index --chmod=+x FILE` on Windows, or \
                           `COPY --chmod=755` in the Dockerfile";

/// The words in which a host names the defect of a program, and their remedies.
const PROGRAM_REMEDIES: [(&str, &str); 8] = [
    ("no execute bit", EXECUTE_BIT),
    (
        "carriage return",
        "save the script with LF line ends instead of CRLF; `*.sh text eol=lf` in .gitattributes keeps them",
    ),
    ("byte order mark", "save the script as UTF-8 without a byte order mark"),
    ("no shebang line", "start the script with a line that names its interpreter, such as `#!/bin/sh`"),
    ("its interpreter", "install the interpreter in the image, or name one that it has in the script's first line"),
    ("its dynamic loader", "link the program statically, or use a base image with its C library: glibc or musl"),
    ("another CPU architecture", "build the program for the hosts' architecture"),
    ("not built for Linux", "build the program for Linux"),
];

/// A deployment with the objects that it names.
#[derive(Clone, Copy, Debug)]
pub struct Report<'a> {
    /// The app's name.
    pub app: &'a AppName,
    /// The deployment.
    pub deployment: &'a Deployment,
    /// The outgoing release.
    pub old: Option<&'a Release>,
    /// The incoming release.
    pub new: &'a Release,
    /// The image of the incoming release.
    pub image: Option<&'a Image>,
    /// The ports that earlier deployments of the app have found.
    pub detected_ports: &'a BTreeMap<ProcessType, DetectedPort>,
}

/// Data that a job has written outside its volumes.
#[derive(Clone, Debug)]
pub struct Stray {
    /// Its kind and its path, completing the sentence "it has written ...".
    pub what: String,
    /// The arguments of the command that keeps it, without the app.
    pub command: String,
    /// The step after that command, starting with a comma, or nothing.
    pub then: &'static str,
}

/// Returns the warnings about the data that a job has written outside its volumes, if `release` runs next. `copied` are the paths that new volumes
/// start with.
#[must_use]
pub fn stray_data(
    (app, release, image): (&AppName, &Release, Option<&Image>),
    (kind, job): (&ProcessType, &JobId),
    found: &[StrayData],
    copied: &[&str],
) -> Vec<String> {
    let warning = |Stray { what, command, then }| {
        format!(
            "warning: {kind} has written {what}, outside any volume, and its new job starts without these files\n  \
             they are kept for {STRAY_DATA_HOURS} hours; to keep them for good: `slipway {command} --app {app}`{then}"
        )
    };
    strays((release, image), (kind, job), found, copied).into_iter().map(warning).collect()
}

/// The same data, with one entry for each volume that would keep it.
#[must_use]
pub fn strays(
    (release, image): (&Release, Option<&Image>),
    (kind, job): (&ProcessType, &JobId),
    found: &[StrayData],
    copied: &[&str],
) -> Vec<Stray> {
    let is_below = |path: &str, top: &str| {
        path.strip_prefix(normal_path(top).as_str()).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    let mounts = release.processes.get(kind).map(|spec| spec.volumes.as_slice()).unwrap_or_default();
    let home = image.map_or(APP_DIR, |image| image.working_dir.as_str());
    let mut strays = BTreeMap::new();
    for StrayData { path, is_database } in
        found.iter().filter(|data| !copied.iter().any(|top| is_below(&data.path, top)))
    {
        let directory = if *is_database { path.rsplit_once('/').map_or("", |(directory, _)| directory) } else { path };
        // A volume there would hide the app's code.
        let has_code = directory.is_empty() || is_below(home, directory);
        let is_mounted = mounts.iter().any(|mount| is_below(directory, &mount.path));
        let (source, target, then) = match (has_code, is_mounted) {
            (true, _) if mounts.iter().any(|mount| is_below("/data", &mount.path)) => {
                (path.as_str(), "/data-old".into(), ", and point the app to one of its volumes")
            }
            (true, _) => (path.as_str(), "/data".into(), ", and point the app to that directory"),
            (false, true) => (directory, format!("{directory}-old"), ", and move them into the volume"),
            (false, false) => (directory, directory.into(), ""),
        };
        let (name, target) = (volume_name(kind, &target), quoted(&[&target]));
        let copy = quoted(&[format!("{}:{source}", job.short())]);
        let what = if *is_database { "a database" } else { "uploads" };
        let what = format!("{what} to {}", quoted(&[path]));
        let command = format!("volume attach {name} {kind} {target} --copy {copy}");
        strays.entry(source).or_insert(Stray { what, command, then });
    }
    strays.into_values().collect()
}

impl Report<'_> {
    /// Returns the warnings and choices that are known before the deployment starts, given the artifacts of both releases.
    #[must_use]
    pub fn notes(&self, artifacts: (&[Artifact], &[Artifact])) -> Vec<String> {
        let Report { app, deployment, old, new, image, .. } = *self;
        if !can_run(new) {
            return Vec::new();
        }
        let is_new_code = old.is_none_or(|old| old.artifacts.first() != new.artifacts.first());
        let running = old.filter(|old| can_run(old));
        let mut notes = running.map(|old| self.unasked_losses(old, artifacts)).unwrap_or_default();
        for (kind, spec) in new.processes.iter().filter(|(kind, _)| kind.as_str() != "release") {
            let is_added = running.is_none_or(|old| !old.processes.contains_key(kind));
            if count(&deployment.processes, kind) > 0 {
                notes.extend(self.ephemeral_volumes(kind, spec));
            } else if is_added && image.is_some() && spec.initial_count.is_none() {
                notes.push(format!("{kind} has no jobs; to start one: `slipway scale {kind}=1 --app {app}`"));
            }
            notes.extend(self.only_port_is_checked(kind, spec).filter(|_| is_new_code));
            if is_new_code && self.has_only_image_check(kind, spec) {
                notes.push(format!(
                    "web is checked by the image's HEALTHCHECK, and not by its home page; \
                     `slipway process set web --no-healthcheck --app {app}` refuses a release that breaks that page"
                ));
            }
            if is_new_code && spec.args.is_empty() && !spec.overrides.is_empty() {
                notes.push(format!("{kind} runs the command that was set for it: {}", self.command(spec)));
            }
        }
        notes.extend(self.command_lacks_volumes());
        let configured = old.filter(|_| running.is_none()).into_iter().flat_map(|old| &old.processes);
        for (kind, _) in configured.filter(|(kind, _)| !new.processes.contains_key(*kind) && kind.as_str() != "web") {
            notes.push(format!(
                "warning: the settings of {kind} were dropped, because v{} has no such process type",
                new.version
            ));
        }
        let stopped = deployment.progress.exclusive.iter().filter(|kind| count(&deployment.old_processes, kind) > 0);
        // Without an image, a job stops first only so that its files can be copied.
        notes.extend(stopped.filter(|_| image.is_some()).map(|kind| {
            format!(
                "{kind} mounts a volume, so its old job stops before the new one starts; to let them overlap: \
                 `slipway deployments set volumes=shared --app {app}`"
            )
        }));
        notes.truncate(NOTES_MAX);
        notes
    }

    /// Warnings of the jobs and mounts that end with new code or a rollback, where no command has named them.
    fn unasked_losses(&self, old: &Release, (outgoing, incoming): (&[Artifact], &[Artifact])) -> Vec<String> {
        let Report { app, deployment, new, .. } = *self;
        let (version, is_rollback) = (new.version, new.original_version() < old.original_version());
        let mut notes = Vec::new();
        let takes_code_back =
            is_rollback && old.artifacts != new.artifacts && deployment.created_by != types::verdict::AUTOMATIC;
        let is_same_build =
            !outgoing.is_empty() && outgoing.iter().map(Artifact::build_id).eq(incoming.iter().map(Artifact::build_id));
        if takes_code_back && is_same_build {
            notes.push(format!(
                "warning: v{version} is the same build on earlier stack layers, without the updates of v{}; \
                 `slipway stack` shows what it lacks, and the next stack update rebases it again",
                old.version
            ));
        } else if takes_code_back && old.processes.keys().any(|kind| kind.as_str() == "release") {
            notes.push(format!(
                "warning: the changes of the release command of v{}, such as migrations, stay, and v{version} may not fit them",
                old.version
            ));
        }
        for (kind, before) in &old.processes {
            let Some(after) = new.processes.get(kind) else {
                if count(&deployment.old_processes, kind) > 0 && (is_rollback || old.artifacts != new.artifacts) {
                    notes.push(format!(
                        "warning: v{version} has no process type {kind}, so its jobs stop; `slipway scale --app {app}` shows the counts of the others"
                    ));
                }
                continue;
            };
            for volume in &before.volumes {
                if let Some(name) = &volume.name
                    && is_rollback
                    && after.volumes.iter().all(|kept| kept.name != volume.name)
                {
                    notes.push(format!(
                        "warning: {kind} does not mount the volume {name} in v{version}; its files are kept, and \
                         `slipway volume attach {name} {kind} {} --app {app}` mounts it again",
                        quoted(&[&volume.path])
                    ));
                }
            }
        }
        notes
    }

    /// Whether the image's check takes the place of the default check of `web`, without anybody having asked for that.
    fn has_only_image_check(&self, kind: &ProcessType, spec: &ProcessSpec) -> bool {
        let has_check =
            self.image.and_then(|image| image.healthcheck.as_ref()).is_some_and(|check| check.test.len() > 1);
        let has_own = spec.check.is_some() || spec.ports.first().is_some_and(|port| port.check.is_some());
        let is_default = spec.image_check.is_none() && spec.init.is_some() && spec.container.is_none();
        kind.as_str() == "web" && has_check && is_default && !has_own
    }

    /// The note about a TCP check of `web` that a longer start timeout may have brought along, as it did in 0.1.0.
    fn only_port_is_checked(&self, kind: &ProcessType, spec: &ProcessSpec) -> Option<String> {
        let port = spec.ports.first().filter(|_| kind.as_str() == "web" && spec.container.is_none())?;
        let (check, plain) = (port.check.as_ref()?, HealthCheck::new(CheckKind::Tcp));
        (*check != plain && *check == HealthCheck { start_timeout_ms: check.start_timeout_ms, ..plain }).then(|| {
            format!(
                "only the port of web is checked; to wait for an answer too: `slipway process set web --port {} --check default --app {}`",
                port.port, self.app
            )
        })
    }

    /// Returns the note about process types that came up only after their old jobs had been stopped.
    #[must_use]
    pub fn gave_way(kind: &ProcessType) -> String {
        format!("the new {kind} seemed unable to run beside the old one, so the old one was stopped first")
    }

    /// The warning about a release command that cannot see the volumes of the other process types.
    fn command_lacks_volumes(&self) -> Option<String> {
        let (_, command) = self.new.processes.iter().find(|(kind, _)| kind.as_str() == "release")?;
        let mut mounted =
            self.new.processes.iter().flat_map(|(kind, spec)| spec.volumes.iter().map(move |one| (kind, one)));
        let (kind, volume) = mounted.find(|(_, volume)| volume.name.is_some() && command.volumes.is_empty())?;
        let (name, path) = (volume.name.as_deref()?, quoted(&[&volume.path]));
        Some(format!(
            "warning: the release command does not have the volume {name} of {kind}, so what it writes to {path} is lost; \
             to mount it: `slipway volume attach {name} release {path} --app {}`",
            self.app
        ))
    }

    /// Returns the note about the port that a host chose.
    #[must_use]
    pub fn chosen_port(&self, kind: &ProcessType, port: u16) -> String {
        let app = self.app;
        format!(
            "{kind} receives requests on port {port}; to use another: `slipway process set {kind} --port PORT --primary --app {app}`"
        )
    }

    /// Returns the note about a new job's answer to its first request. A good answer is mentioned only for new code.
    #[must_use]
    pub fn first_answer(
        &self,
        kind: &ProcessType,
        port: u16,
        request: &FirstRequest,
        first: &FirstAnswer,
    ) -> Option<String> {
        let visit = first.visit();
        let set =
            |check: &str| format!("`slipway process set {kind} --port {port} --check {check} --app {}`", self.app);
        let got = format!("{request} got {visit}");
        let is_new_code = self.old.is_none_or(|old| old.artifacts.first() != self.new.artifacts.first());
        let warning = |why: &str| {
            let log = format!("`slipway log --app {}` shows its output", self.app);
            format!("warning: {got}, and {kind} was deployed because {why}; {log}")
        };
        let why = match first.other_release {
            Some(_) if first.is_worse && self.deployment.rollout.accept_worse => "worse answers are accepted".into(),
            Some(_) if first.is_worse => "it replaces no older release that has jobs".into(),
            Some(_) if visit.loops => "the previous release did no better".into(),
            Some(other) => format!("the previous release gave {other}"),
            None => "there is no running release to compare with".into(),
        };
        Some(match (visit.answer, visit.grade()) {
            _ if first.is_worse || visit.loops => warning(&why),
            (Answer::Maintenance, _) => format!("{kind} is in its own maintenance mode: {got}"),
            (answer, _) if answer.is_guarded() && matches!(first.other_release, Some(Answer::Status(..400))) => {
                format!("{kind} asks for a login, which the previous release did not: {got}")
            }
            (_, Grade::Page | Grade::Missing) if !is_new_code => return None,
            (_, Grade::Page) => format!("{kind} is ready: {got}"),
            (_, Grade::Missing) => {
                format!("{kind} has no page to check: {got}; to check another path: {}", set("http:/PATH"))
            }
            (Answer::NotHttp, _) => format!("{kind} does not speak HTTP, so only its port was checked"),
            (Answer::Nothing, _) if visit.redirected_to.is_none() => format!(
                "warning: {got}, so only the port of {kind} was checked; if it does not speak HTTP, skip this wait: {}",
                set("tcp")
            ),
            _ => warning(&why),
        })
    }

    /// Returns the warning that a rollback leaves the work of the release command in place, if that has run.
    #[must_use]
    pub fn command_has_run(&self) -> Option<String> {
        let command = self.deployment.progress.command.as_ref()?;
        (command.state == CommandState::Done && self.old.is_some_and(can_run)).then(|| {
            let version = self.new.version;
            format!(
                "warning: the release command of v{version} had already run, and its changes, such as migrations, stay"
            )
        })
    }

    fn ephemeral_volumes(&self, kind: &ProcessType, spec: &ProcessSpec) -> Option<String> {
        let app = self.app;
        let mut paths = spec.ephemeral_volumes(self.image?);
        paths.retain(|path| spec.container.as_ref().is_none_or(|container| !container.tmpfs.contains_key(path)));
        let more = paths.len().saturating_sub(DIRECTORIES_MAX);
        paths.truncate(DIRECTORIES_MAX);
        let more = if more > 0 { format!(" and {more} more") } else { String::new() };
        let mut lines = Vec::from([format!(
            "warning: the data of {kind} in {}{more} is NOT persistent: the image declares a volume there, and none is attached. \
             It is lost whenever a job is replaced.",
            paths.join(", ")
        )]);
        lines.extend(paths.iter().map(|path| {
            let name = volume_name(kind, path);
            format!("  to attach a new volume: `slipway volume attach {name} {kind} {} --app {app}`", quoted(&[path]))
        }));
        if paths.len() > 1 {
            lines.push(format!("  to attach all of them: `{} --persist --app {app}`", self.deploy()));
        }
        (!paths.is_empty()).then(|| lines.join("\n"))
    }

    /// Returns the next steps after new code in an image has failed. Other failures have the advice of their error code.
    #[must_use]
    pub fn advice(&self, reason: &Reason) -> Vec<String> {
        let (kind, end) = match reason {
            Reason::Crashed { process_type, reason, .. } => (process_type, Some(reason)),
            Reason::StillStarting { process_type, .. } => return self.still_starting(process_type),
            Reason::Worse { .. } => {
                let log = format!("`slipway log --app {}` shows its output", self.app);
                return Vec::from([log, consent_advice(self.app)]);
            }
            Reason::StepTimeout { waiting: Waiting::Up { process_type, blocked: 0, .. }, last, .. } => {
                (process_type, last.as_ref().map(|(_, end)| end))
            }
            _ => return Vec::new(),
        };
        if end.and_then(DownReason::fault) == Some(Fault::BadResponse) {
            return self.bad_response(kind, text_of(end));
        }
        let is_deploy = self.image.is_some() && self.new.description.starts_with("deploy ");
        let Some(spec) = self.new.processes.get(kind).filter(|spec| is_deploy && spec.container.is_none()) else {
            return Vec::new();
        };
        let retry = self.retry();
        let again = if kind.as_str() == "web" { retry.clone() } else { format!("{retry} --type {kind}") };
        let doubled =
            |limit: Option<u64>, default: u64| units::format_limit(limit.unwrap_or(default).saturating_mul(2));
        let command = self.command(spec);
        let mut lines = match (end.and_then(DownReason::fault), end) {
            (Some(Fault::WrongPort), Some(DownReason::Failed { reason })) => other_ports(reason)
                .into_iter()
                .map(|port| format!("to send requests to port {port}: `{again} --port {port}`"))
                .collect(),
            (Some(Fault::OomKilled), _) => {
                let memory = doubled(spec.resources.memory_bytes, DEFAULT_MEMORY_BYTES);
                Vec::from([format!("to raise the limit: `{again} --memory {memory}`")])
            }
            (Some(Fault::ScratchFull), _) => {
                let disk = doubled(spec.resources.scratch_bytes, DISK_BYTES);
                Vec::from([format!("to raise the limit: `{again} --limit disk={disk}`")])
            }
            (Some(Fault::CommandNotFound | Fault::CommandNotExecutable), Some(end)) => self.not_started(
                end,
                format!("{kind} runs {command}; to run another program: `{again} --entrypoint PROGRAM -- ARGS`"),
            ),
            (Some(Fault::LayerFailed), _) => {
                return Vec::from([format!(
                    "`slipway host log` on the job's host shows the cause; to try again: `{retry}`"
                )]);
            }
            (Some(Fault::Crashed) | None, Some(DownReason::Exited { .. })) => Vec::from([
                format!("{kind} runs {command}; to give it other arguments: `{again} -- ARGS`"),
                format!("to set a variable that it needs: `{again} --env NAME=VALUE`"),
            ]),
            (Some(Fault::HealthCheckFailed), _) | (None, None | Some(DownReason::Failed { .. })) => {
                self.never_healthy(kind, spec, text_of(end), &retry, &again)
            }
            _ => Vec::new(),
        };
        if !lines.is_empty() {
            lines.push(format!("`slipway log --app {}` shows its output", self.app));
        }
        lines
    }

    /// Returns the next steps after a complete deployment was rolled back for its requests.
    #[must_use]
    pub fn after_rollback(&self) -> Vec<String> {
        let (app, version) = (self.app, self.new.version);
        Vec::from([
            format!("`slipway log --app {app}` shows its output"),
            format!("to deploy it again on purpose: `slipway rollback v{version} --accept-worse --app {app}`"),
            format!("to keep releases whatever they do: `slipway deployments set watch=off --app {app}`"),
        ])
    }

    fn port(&self, kind: &ProcessType) -> u16 {
        let own = self.new.processes.get(kind).and_then(|spec| spec.ports.first()).map(|port| port.port);
        let exposed = || types::listening::ranked_ports(self.image?).first().copied();
        own.or(self.kept_port(kind)).or_else(exposed).unwrap_or(WEB_PORT)
    }

    /// The port that an earlier deployment has found for the same image, if none is set.
    fn kept_port(&self, kind: &ProcessType) -> Option<u16> {
        let detected = self.detected_ports.get(kind)?;
        let is_unset = self.new.processes.get(kind)?.ports.is_empty();
        (is_unset && self.new.artifacts.first() == Some(&detected.artifact)).then_some(detected.port)
    }

    fn bad_response(&self, kind: &ProcessType, text: &str) -> Vec<String> {
        let (app, port) = (self.app, self.port(kind));
        // A setting would be deployed with the running image first, which may have another port.
        let is_other_image = self.image.is_some()
            && self.old.is_some_and(|old| can_run(old) && old.artifacts.first() != self.new.artifacts.first())
            && self.new.processes.get(kind).is_some_and(|spec| spec.ports.is_empty() && spec.container.is_none());
        let set = |flag: &str| match is_other_image {
            true => format!("deploy it again by `slipway deploy`, with `--type {kind} -p {port} {flag}`"),
            false => format!("`slipway process set {kind} --port {port} {flag} --app {app}`"),
        };
        let mut lines = Vec::new();
        if text.contains(WITHIN_START_TIMEOUT) {
            lines.push(format!("if it starts slowly: {}", set("--start-timeout 5m")));
            if let Some(kept) = self.kept_port(kind) {
                lines.push(format!(
                    "if it no longer listens on port {kept}: `slipway process set {kind} --port PORT --primary --app {app}`"
                ));
            }
        }
        lines.push(format!("`slipway log --app {app}` shows its output"));
        if self.old.is_some_and(can_run) && !self.deployment.rollout.accept_worse {
            lines.push(consent_advice(app));
        }
        lines.push(format!("to check another path: {}", set("--check http:/PATH")));
        lines.push(format!("to check only the port: {}", set("--check tcp")));
        lines
    }

    fn still_starting(&self, kind: &ProcessType) -> Vec<String> {
        let app = self.app;
        let longer = match self.new.processes.get(kind).is_some_and(|spec| spec.container.is_some()) {
            true => "set `start_period` in the service's `healthcheck`".into(),
            false => format!(
                "add `--start-timeout 10m` to `slipway deploy`, or to `slipway process set {kind} --port {}`",
                self.port(kind)
            ),
        };
        Vec::from([
            format!(
                "`slipway log --follow --app {app}` shows its progress; it comes up by itself, and a new release would interrupt it"
            ),
            format!("to wait longer next time: {longer}"),
        ])
    }

    /// The remedies for a program that cannot be run. `replace` is the advice to run another one.
    fn not_started(&self, end: &DownReason, replace: String) -> Vec<String> {
        let text = text_of(Some(end));
        match (PROGRAM_REMEDIES.iter().find(|(words, _)| text.contains(words)), end) {
            // An image that was not built here may be someone else's.
            (Some((_, remedy)), _) if self.image_name().is_some() => Vec::from([(*remedy).into(), replace]),
            (Some((_, remedy)), _) => Vec::from([(*remedy).into()]),
            // A shell or `env` has failed, and only its output has the cause.
            (None, DownReason::Exited { code: 126 }) => Vec::from([EXECUTE_BIT.into(), replace]),
            (None, DownReason::Exited { .. }) => {
                Vec::from([replace, "a script needs LF line ends, and its interpreter must be in the image".into()])
            }
            (None, _) => Vec::from([replace]),
        }
    }

    fn never_healthy(
        &self,
        kind: &ProcessType,
        spec: &ProcessSpec,
        text: &str,
        retry: &str,
        again: &str,
    ) -> Vec<String> {
        let has = |words: &[&str]| words.iter().any(|words| text.contains(words));
        let is_check_at_fault =
            has(&["the check exited", ": status ", "the image's HEALTHCHECK"]) && !has(&["opened no port"]);
        let mut lines = Vec::new();
        if has(&["the check exited"]) && has(&[": not found", "command not found", "with code 127"]) {
            lines.push("the image lacks the program of the health check: install it, or change the check".into());
        } else if is_check_at_fault {
            lines.push("the health check itself fails: correct the check, or the app's response to it".into());
        }
        // Removing `web` is no remedy for an app that serves requests.
        if kind.as_str() == "web" && zero(&self.deployment.old_processes) && !is_check_at_fault {
            lines.push(format!("if it listens on no port, run it as a worker: `{retry} --worker`"));
        }
        if self.image.is_some_and(|image| image.healthcheck.is_some()) && spec.image_check != Some(false) {
            lines.push(format!("to ignore the image's HEALTHCHECK: `{again} --no-healthcheck`"));
        }
        let exposed = self.image.and_then(|image| image.ports.first().copied()).unwrap_or(WEB_PORT);
        let needs_port = spec.ports.is_empty() && spec.check.is_none();
        let port = if needs_port { format!(" --port {exposed}") } else { String::new() };
        lines.push(format!("if it starts slowly: `{again}{port} --start-timeout 10m`"));
        lines
    }

    /// The name that the image was deployed by, unless it was built here.
    fn image_name(&self) -> Option<&str> {
        let named = self.new.meta.get("image").filter(|_| !self.new.meta.contains_key("git.commit"))?;
        Some(named.rsplit_once('@').map_or(named.as_str(), |(name, _)| name))
    }

    fn deploy(&self) -> String {
        format!("slipway deploy {}", quoted(&[self.image_name().unwrap_or(".")]))
    }

    /// The command that repeats the deployment. The settings of a first deployment are saved, and those of a later one are not.
    fn retry(&self) -> String {
        let mut command = format!("{} --app {}", self.deploy(), self.app);
        let Some(old) = self.old.filter(|old| can_run(old)) else {
            return if self.has_unsaved_volumes() { format!("{command} --persist") } else { command };
        };
        if old.processes != self.new.processes || old.env != self.new.env {
            command = format!("{command} --from v{}", self.new.version);
        }
        self.deployment
            .progress
            .scale
            .iter()
            .fold(command, |command, (kind, count)| format!("{command} --scale {kind}={count}"))
    }

    /// Whether `--persist` gave a built image its volumes. They were unknown before the build, so the saved settings lack them.
    fn has_unsaved_volumes(&self) -> bool {
        let Some(image) = self.image.filter(|_| self.image_name().is_none()) else { return false };
        self.new.processes.iter().any(|(kind, spec)| {
            let saved = self.old.and_then(|old| old.processes.get(kind)).cloned().unwrap_or_default();
            spec.ephemeral_volumes(image).is_empty() && !saved.ephemeral_volumes(image).is_empty()
        })
    }

    fn command(&self, spec: &ProcessSpec) -> String {
        let line = quoted(&spec.command_line(self.image));
        match line.char_indices().nth(COMMAND_CHARS_MAX) {
            Some((end, _)) => format!("{} ...", &line[..end]),
            None => line,
        }
    }
}

/// The host's message for the end of a job, if it has one.
fn text_of(end: Option<&DownReason>) -> &str {
    if let Some(DownReason::Failed { reason }) = end { reason } else { "" }
}

/// The reachable ports in a message of [`types::listening::advice`].
fn other_ports(message: &str) -> BTreeSet<u16> {
    let sockets = message.split_once("; it listens on ").and_then(|(_, rest)| rest.split_once(" and not on port "));
    let sockets = sockets.into_iter().flat_map(|(sockets, _)| sockets.split(" and "));
    let sockets = sockets.filter_map(|socket| socket.parse::<SocketAddr>().ok());
    sockets.filter(|socket| !socket.ip().is_loopback()).map(|socket| socket.port()).take(NOTES_MAX).into_set()
}
