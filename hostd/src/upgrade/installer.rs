//! Installs a stored build on this host, and returns to the earlier one if the new daemon does not stay up.
//!
//! The installer is a process of its own that runs the earlier binary. It outlives the daemon and needs no other host, because
//! nothing can reach a host whose daemon is down.

use std::fs::{self, File};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use api::upgrade::{HostState, Install, Installation, STATE};
use rpc::Client;
use types::Digest;

use super::builds::{self, Builds};
use super::{OWN_BINARY, package};
use crate::config::Config;

/// The time for which a new daemon must keep running.
const PROBATION: Duration = Duration::from_secs(10);

/// The limit of `host restart`, which has shorter timeouts of its own unless the new binary hangs.
const RESTART_SECONDS: u32 = 360;

/// The time in which a running daemon must respond. Its first response reads the whole binary.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// Records the request, and starts the installer.
pub(super) fn start(config: &Config, installed: &Path, request: &Install) -> Result<()> {
    let builds = Builds::of(config);
    let lock = builds.lock()?;
    builds.record(&Installation { request: request.clone(), is_finished: false, error: None })?;
    let log = File::create(builds.log())?;
    let mut command = Command::new(OWN_BINARY);
    command.arg0("slipway").arg("--config").arg(&config.file).args(["host", "install-build"]).arg(installed);
    // The installer inherits the lock as its input, so that there is no moment without a holder.
    command.stdin(lock).stdout(log.try_clone()?).stderr(log).env_remove("NOTIFY_SOCKET").process_group(0);
    let mut child = command.spawn().context("start the installer")?;
    log::info!(build = request.build.short(); "installing a build");
    os::thread::spawn("installer", move || child.wait())?;
    Ok(())
}

/// Carries out the recorded request on the binary at `installed`, and records the result.
///
/// # Errors
/// If the installation fails, or there is no request.
pub fn run(config: &Config, installed: &Path) -> Result<()> {
    let builds = Builds::of(config);
    let requested = builds.last()?.filter(|last| !last.is_finished);
    let Installation { request, .. } = requested.context("no installation is requested; use `slipway upgrade`")?;
    let installer = Installer { config, installed, builds, is_packaged: package::owns(installed) };
    let outcome = installer.install(&request);
    let error = outcome.as_ref().err().map(|error| format!("{error:#}"));
    installer.builds.record(&Installation { request, is_finished: true, error })?;
    outcome
}

struct Installer<'a> {
    config: &'a Config,
    installed: &'a Path,
    builds: Builds,
    is_packaged: bool,
}

impl Installer<'_> {
    fn install(&self, request: &Install) -> Result<()> {
        // A binary replaces only the package's file, and is rolled back in the same way.
        let uses_packages = self.is_packaged && self.builds.package(&request.build).is_some();
        self.builds.keep_running(uses_packages.then_some(self.installed))?;
        let Err(error) = self.switch(&request.build, uses_packages) else { return Ok(()) };
        match self.switch(&request.fallback, uses_packages) {
            Ok(()) => Err(error),
            Err(second) => Err(anyhow!("{error:#}\nreturning to the earlier build failed too: {second:#}")),
        }
    }

    fn switch(&self, build: &Digest, uses_packages: bool) -> Result<()> {
        match self.builds.package(build).filter(|_| uses_packages) {
            Some(package) => package::install(&package)?,
            None => self.replace_binary(build).with_context(|| format!("replace {}", self.installed.display()))?,
        }
        let runs_build = |state: &HostState| state.running.digest == *build;
        if !self.state().is_ok_and(|state| runs_build(&state)) {
            let mut restart = Command::new("timeout");
            restart.args(["--foreground", "--signal=KILL", &RESTART_SECONDS.to_string()]).arg(self.installed);
            builds::run(restart.arg("--config").arg(&self.config.file).args(["host", "restart"]))
                .context("restart the daemon")?;
        }
        let first =
            os::clock::wait_for(RESPONSE_TIMEOUT, || self.state().ok()).context("the daemon does not respond")?;
        ensure!(runs_build(&first), "the daemon runs {}, not the installed binary", first.running.version);
        let start = os::clock::now();
        while os::clock::now().since(start) < PROBATION {
            os::clock::pause(PROBATION / 10);
            if !self.state().is_ok_and(|state| state.pid == first.pid) {
                bail!(
                    "the daemon exited within {} s of its start; `slipway host log` has its output",
                    PROBATION.as_secs()
                );
            }
        }
        Ok(())
    }

    /// Jobs and the daemon keep the old file, which is why it is never written into.
    fn replace_binary(&self, build: &Digest) -> Result<()> {
        if builds::digest_of(self.installed).is_ok_and(|installed| installed == *build) {
            return Ok(());
        }
        let stored = self.builds.binary(build);
        ensure!(builds::digest_of(&stored)? == *build, "{} is damaged", stored.display());
        let new = self.installed.with_file_name(".slipway.new");
        let copied = fs::copy(&stored, &new).and_then(|_| File::open(&new)?.sync_all());
        if let Err(error) = copied.and_then(|()| fs::rename(&new, self.installed)) {
            let _ = fs::remove_file(&new);
            return Err(error.into());
        }
        Ok(os::file::sync_entry(self.installed)?)
    }

    fn state(&self) -> Result<HostState> {
        let client = Client::socket(&super::socket(&self.config.run_dir)).timeout(Some(RESPONSE_TIMEOUT));
        Ok(client.call(&STATE, &[], &())?)
    }
}
