//! Fetches, detects and runs one buildpack.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use sha2::{Digest as _, Sha256};
use stdx::Instant;
use types::stack::{BuildRequest, STACK};

use crate::child::{self, Bounds, End};
use crate::core::pack::Pack;
use crate::core::plan::Plan;
use crate::core::reference::{self, Reference};
use crate::core::release::{self, Release};
use crate::failure::{Failure, FailureCode, at};
use crate::limits::{ANSWER_BYTES_MAX, FETCH_TIME_MAX, OUTPUT_BYTES_MAX};
use crate::output::Output;
use crate::workspace::Workspace;
use crate::{fetch, packs, planning};

/// Sources the exports of the buildpacks before it, then becomes the program.
const WITH_EXPORTS: &str = r#"
exports=$1; shift
while IFS= read -r export; do [ -r "$export" ] && . "$export"; done <<<"$exports"
unset exports export
exec "$@"
"#;

/// A buildpack that can be run.
#[derive(Clone, Debug)]
pub(crate) struct Buildpack {
    dir: PathBuf,
    pub(crate) first_party: Option<Pack>,
    /// As the app named it.
    text: String,
    /// As it calls itself.
    pub(crate) title: String,
    /// For a fetched buildpack: the SHA-256 of its URL, which may hold a password, and the fetched commit or digest.
    pub(crate) pin: Option<(String, String)>,
}

/// The environment shared by every program of a build.
pub(crate) struct Surroundings<'a> {
    pub(crate) workspace: Workspace,
    pub(crate) plan: Plan,
    pub(crate) request: &'a BuildRequest,
    pub(crate) deadline: Instant,
    /// The `export` files of the buildpacks before.
    pub(crate) exports: Vec<PathBuf>,
}

impl Surroundings<'_> {
    fn command(&self, dir: &Path, program: &str, args: &[&Path]) -> Command {
        let exports: Vec<String> = self.exports.iter().map(|path| path.display().to_string()).collect();
        let mut command = Command::new("/bin/bash");
        command.args(["-c", WITH_EXPORTS, "slipway", &exports.join("\n")]).arg(dir.join(program)).args(args);
        // The job's own environment is the platform's (certificates, mirrors, proxies), never the app's.
        let stack = self.request.env.get("BUILDPACK_STACK").map_or(STACK, String::as_str);
        command.env("HOME", self.workspace.home()).env("STACK", stack).env("LANG", "C.UTF-8").env("TMPDIR", "/tmp");
        command.env("SOURCE_VERSION", &self.request.source_version).env("REQUEST_ID", &self.request.build);
        command.env("PATH", crate::run::PATH).current_dir(dir);
        command
    }

    fn bounds(&self, output_bytes: u64) -> Bounds {
        Bounds { deadline: self.deadline, output_bytes }
    }

    /// The same environment with a shorter deadline.
    pub(crate) fn briefly(&self) -> Surroundings<'_> {
        let deadline = self.deadline.min(os::clock::now().after(FETCH_TIME_MAX));
        Surroundings {
            deadline,
            exports: Vec::new(),
            workspace: self.workspace.clone(),
            plan: self.plan.clone(),
            ..*self
        }
    }

    /// Run a line of the app's own as it would run in a job, with its config variables.
    pub(crate) fn script(&self, name: &str, line: &str, source: &str, output: &mut Output<'_>) -> Result<(), Failure> {
        output.step(name, &format!("Running {name}"));
        let mut command = self.command(&self.workspace.build(), "/bin/bash", &[]);
        command
            .args(["-c", crate::launch::SCRIPT, "slipway", "line", line])
            .envs(&self.request.env)
            .env("HOME", self.workspace.build());
        let end = child::run(&mut command, self.bounds(OUTPUT_BYTES_MAX), &mut |bytes| output.pass(bytes));
        output.end_of_child();
        match end.map_err(at("run a script in", &self.workspace.build()))? {
            End::Exited(0) => Ok(()),
            end => Err(Failure::new(FailureCode::CompileFailed, format!("{name} failed ({})", end.told()), source)),
        }
    }

    /// Run a program and capture its output.
    pub(crate) fn ask(&self, command: &mut Command) -> io::Result<(End, String)> {
        let mut answer = Vec::new();
        let end = child::run(command, self.bounds(ANSWER_BYTES_MAX), &mut |bytes| answer.extend_from_slice(bytes))?;
        Ok((end, String::from_utf8_lossy(&answer).into_owned()))
    }
}

/// Bring a buildpack to the build.
pub(crate) fn fetch(
    reference: &Reference,
    named: &str,
    index: usize,
    around: &Surroundings<'_>,
    output: &mut Output<'_>,
) -> Result<Buildpack, Failure> {
    let dir = around.workspace.packs.join(index.to_string());
    let text = &reference::shown(named);
    let mut buildpack =
        Buildpack { dir: dir.clone(), first_party: None, text: text.to_owned(), title: text.to_owned(), pin: None };
    match reference {
        Reference::FirstParty(pack) => {
            // One of ours can stand for several of Heroku's.
            packs::unpack(*pack, &dir).and_then(|()| fs::write(dir.join("named"), named)).map_err(at("write", &dir))?;
            pack.title().clone_into(&mut buildpack.title);
            buildpack.first_party = Some(*pack);
            return Ok(buildpack);
        }
        // A copy, since its files must become executable and the slug is to hold what was pushed.
        Reference::InRepo(path) => {
            let from = around.workspace.build().join(path);
            if !from.join("bin/compile").is_file() {
                let what = format!("the buildpack {text} has no bin/compile in this repository");
                let todo = "a buildpack is a directory with bin/detect, bin/compile and bin/release; check the path";
                return Err(Failure::new(FailureCode::BuildpackUnavailable, what, todo));
            }
            crate::files::copy_tree(&from, &dir).map_err(at("copy", &from))?;
        }
        Reference::Git { url, commit } => {
            let clone = |pinned: Option<&str>| fetch::clone(url, pinned.or(commit.as_deref()), &dir, around);
            buildpack.pin = Some(pinned(named, around, output, clone)?);
        }
        Reference::Tarball(url) => {
            buildpack.pin = Some(pinned(named, around, output, |pinned| fetch::download(url, pinned, &dir, around))?);
        }
    }
    buildpack.dir = root_of(&dir).ok_or_else(|| unavailable(text, "it has no bin/compile"))?;
    make_executable(&buildpack.dir.join("bin")).map_err(at("make executable", &buildpack.dir))?;
    Ok(buildpack)
}

/// Fetch the version that the app first used, so that taking over the URL does not compromise the app.
fn pinned(
    url: &str,
    around: &Surroundings<'_>,
    output: &mut Output<'_>,
    fetch: impl FnOnce(Option<&str>) -> Result<String, String>,
) -> Result<(String, String), Failure> {
    const UPDATE: &str = "`git push -o update-buildpacks` fetches the latest version";
    let (text, key) = (reference::shown(url), data_encoding::HEXLOWER.encode(&Sha256::digest(url)));
    let before = around.request.pins.get(&key).map(String::as_str);
    output.step("Fetching buildpack", &format!("Fetching buildpack {text}"));
    let pin = fetch(before).map_err(|why| unavailable(&text, &format!("{why}\n{}", before.map_or("", |_| UPDATE))))?;
    output.detail(&format!("pinned to {pin:.12}; {UPDATE}"));
    Ok((key, pin))
}

fn unavailable(text: &str, why: &str) -> Failure {
    let what = format!("could not fetch the buildpack {text}: {}", why.trim());
    let todo = "check BUILDPACK_URL or .buildpacks, and that this host can reach the URL; a buildpack in a directory \
                of the repository (./buildpack) needs no network";
    Failure::new(FailureCode::BuildpackUnavailable, what, todo)
}

/// The directory itself, or its only subdirectory, as is common in archives.
fn root_of(dir: &Path) -> Option<PathBuf> {
    if dir.join("bin/compile").is_file() {
        return Some(dir.to_path_buf());
    }
    let mut folders = fs::read_dir(dir).ok()?.flatten().map(|entry| entry.path()).filter(|path| path.is_dir());
    let only = folders.next()?;
    (folders.next().is_none() && only.join("bin/compile").is_file()).then_some(only)
}

/// Some public buildpacks carry no executable bits.
fn make_executable(bin: &Path) -> io::Result<()> {
    for entry in fs::read_dir(bin)? {
        let path = entry?.path();
        if path.is_file() {
            fs::set_permissions(&path, fs::Permissions::from_mode(0o755))?;
        }
    }
    Ok(())
}

impl Buildpack {
    /// Run `bin/detect`.
    pub(crate) fn detect(&mut self, around: &Surroundings<'_>) -> Result<(), Failure> {
        if !self.dir.join("bin/detect").is_file() {
            return Ok(());
        }
        let mut command = around.command(&self.dir, "bin/detect", &[&around.workspace.build()]);
        let (end, said) = around.ask(&mut command).map_err(|error| Failure::io("run", &self.dir, &error))?;
        if end != End::Exited(0) {
            let said = if said.trim().is_empty() { "no output".to_owned() } else { said.trim().to_owned() };
            let what = format!("the buildpack {} is not compatible with this app ({}): {said}", self.text, end.told());
            let todo = "set another buildpack (BUILDPACK_URL or .buildpacks), or add the files that it requires";
            return Err(Failure::new(FailureCode::DetectFailed, what, todo));
        }
        if let Some(name) = said.lines().map(str::trim).find(|line| !line.is_empty()) {
            self.title = name.chars().take(60).collect();
        }
        Ok(())
    }

    /// Run it; its `export` file goes before the next one.
    pub(crate) fn compile(
        &self,
        around: &mut Surroundings<'_>,
        cache: &Path,
        output: &mut Output<'_>,
    ) -> Result<(), Failure> {
        let build = around.workspace.build();
        if self.first_party == Some(Pack::Static) {
            let root = crate::static_site::configure(&build, &around.request.env, around.plan.site(), output)?;
            fs::write(self.dir.join("root"), root).map_err(at("write", &self.dir))?;
        }
        let mut command = around.command(&self.dir, "bin/compile", &[&build, cache, &around.workspace.env]);
        if self.first_party.is_some() {
            command.envs(around.plan.variables.iter().map(|(name, value)| (format!("PLAN_{name}"), value)));
        }
        let ran = child::run(&mut command, around.bounds(OUTPUT_BYTES_MAX), &mut |bytes| output.pass(bytes));
        output.end_of_child();
        let end = ran.map_err(|error| Failure::io("run", &self.dir.join("bin/compile"), &error))?;
        match (end, self.first_party) {
            (End::Exited(0), _) => {}
            (End::Exited(packs::WANTS_COMPILERS), Some(_)) => {
                return Err(planning::wants(&around.plan, around.plan.with_compilers()));
            }
            (End::Exited(packs::LACKS_VERSION), Some(_)) => {
                return Err(Failure::new(FailureCode::VersionUnavailable, self.cause().unwrap_or_default(), ""));
            }
            (End::TooLong | End::TooMuch, _) => {
                let what = format!("{} was stopped in step \"{}\": {}", self.title, output.current(), end.told());
                let todo = "the operator can raise the time limit: docs/push.md";
                return Err(Failure::new(FailureCode::LimitReached, what, todo));
            }
            _ => {
                let what = format!("{} failed in step \"{}\" ({})", self.title, output.current(), end.told());
                return Err(Failure::new(FailureCode::CompileFailed, self.cause().unwrap_or(what), ""));
            }
        }
        let export = self.dir.join("export");
        if export.is_file() {
            around.exports.push(export);
        }
        Ok(())
    }

    /// Compare the new slug's installed packages with the cache, for the next build. After a failure, that build does it.
    pub(crate) fn note_differences(&self, around: &Surroundings<'_>) {
        if self.first_party.is_some() && self.dir.join("trees").is_file() {
            let mut command = around.command(&self.dir, "/bin/bash", &[]);
            let _ = around.ask(command.args(["-euo", "pipefail", "-c", ". ./lib.sh; note_differences"]));
        }
    }

    /// The cause of its failure, if it is ours and has written one.
    fn cause(&self) -> Option<String> {
        let text = crate::app_files::read(&self.dir, "cause").ok()?.filter(|_| self.first_party.is_some())?;
        Some(text.trim_end().to_owned())
    }

    /// Run `bin/release`. Empty output or a failure is not an error.
    pub(crate) fn release(&self, around: &Surroundings<'_>) -> Release {
        if !self.dir.join("bin/release").is_file() {
            return Release::default();
        }
        let mut command = around.command(&self.dir, "bin/release", &[&around.workspace.build()]);
        match around.ask(&mut command) {
            Ok((End::Exited(0), said)) => release::parse(&said),
            _ => Release::default(),
        }
    }
}

/// Write `ENV_DIR`: one file for each variable, without a newline at its end.
pub(crate) fn write_env(dir: &Path, env: &BTreeMap<String, String>) -> Result<(), Failure> {
    fs::create_dir_all(dir).map_err(at("create", dir))?;
    for (name, value) in env {
        let plain = !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        if plain {
            let path = dir.join(name);
            fs::write(&path, value).map_err(at("write", &path))?;
            fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).map_err(at("write", &path))?;
        }
    }
    Ok(())
}
