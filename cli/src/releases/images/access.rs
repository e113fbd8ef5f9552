//! The flags and files that decide how a registry is reached from this machine.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use api::controller::{Registries, RegistryAccess};
use clap::{Args, ValueEnum};
use image::Reference;
use image::registry::{Credentials, Options, PlainHttp, in_file};
use types::Fault;

use crate::support::input;
use crate::support::local_user::LocalUser;

/// Where other tools look for the authorities of single registries.
const CERTS_DIRS: [&str; 2] = ["/etc/docker/certs.d", "/etc/containers/certs.d"];

#[derive(Clone, Debug, Default, Args)]
pub(crate) struct Access {
    /// Registry user name; default: the credentials of `docker login` or `podman login`
    #[arg(long, value_name = "NAME", requires = "password_stdin")]
    username: Option<String>,
    /// Read the password from standard input
    #[arg(long, requires = "username")]
    password_stdin: bool,
    /// Extra CA certificate to trust (PEM)
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// Use HTTP instead of HTTPS; detected automatically for a registry on this machine
    #[arg(long)]
    plain_http: bool,
    /// Pull in a job of the app, or on this machine; default: where the credentials are
    #[arg(long, value_name = "SIDE")]
    via: Option<Puller>,
}

/// The side that connects to the registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Puller {
    Cluster,
    Client,
}

impl Access {
    /// Whether any flag was given.
    pub(super) fn is_given(&self) -> bool {
        self.has_settings() || self.via.is_some()
    }

    fn has_settings(&self) -> bool {
        self.username.is_some() || self.ca.is_some() || self.plain_http
    }

    /// The side that `--via` chooses.
    pub(super) fn via(&self) -> Result<Option<Puller>> {
        if self.via == Some(Puller::Cluster) && self.has_settings() {
            let error =
                Fault::Validation.error("--username, --ca and --plain-http apply only to a pull on this machine");
            bail!(error.hint("store them for the cluster with `slipway registry login` or `slipway registry trust`"));
        }
        Ok(self.via)
    }

    /// Whether other tools on this machine have a login or a CA for an image's registry.
    pub(super) fn is_configured_here(name: &Reference) -> Result<bool> {
        Ok(stored(name)?.is_some() || !extra_cas(name.registry(), None)?.is_empty())
    }

    /// The location of an image and the options for a connection from this machine. The cluster's mirror and CAs
    /// serve a caller without a login of its own.
    pub(super) fn connection(&self, name: &Reference, registries: &Registries) -> Result<(Reference, Options)> {
        let credentials = match &self.username {
            Some(username) => Some(Credentials::Password { username: username.clone(), password: password()? }),
            None => stored(name)?,
        };
        // The cluster's settings must not weaken a connection that carries the caller's own password.
        let of_cluster =
            if credentials.is_none() { registries.access(&name.location()).0 } else { RegistryAccess::default() };
        let location = of_cluster.mirror.as_ref().map_or_else(|| Ok(name.clone()), |mirror| name.at_mirror(mirror))?;
        let is_plain = self.plain_http || of_cluster.settings.plain_http;
        let mut extra_cas = extra_cas(location.registry(), self.ca.as_deref())?;
        extra_cas.extend(of_cluster.settings.ca.bytes());
        let plain_http = if is_plain { PlainHttp::Registry } else { PlainHttp::Loopback };
        Ok((location, Options { credentials, extra_cas, plain_http }))
    }
}

/// The first of these variables that is set to something.
fn variable(names: &[&str]) -> Option<String> {
    names.iter().find_map(|name| std::env::var(name).ok().filter(|value| !value.is_empty()))
}

pub(super) fn password() -> Result<String> {
    let password = input::value()?;
    if password.is_empty() {
        bail!(Fault::Validation.error("standard input has no password"));
    }
    Ok(password)
}

/// The credentials that other tools have stored.
fn stored(name: &Reference) -> Result<Option<Credentials>> {
    let user = LocalUser::here().ok();
    let home = user.as_ref().map(|user| user.home.clone()).unwrap_or_default();
    // Behind sudo the variables are root's; podman and skopeo log in below these.
    let of_person = |dir: &str| Some(format!("{dir}/{}", user.as_ref()?.uid()?));
    let below = |name: &str, rest: &str| variable(&[name]).map(|dir| Path::new(&dir).join(rest));
    let files = [
        variable(&["REGISTRY_AUTH_FILE"]).map(PathBuf::from),
        below("XDG_RUNTIME_DIR", "containers/auth.json"),
        of_person("/run/user").map(|dir| Path::new(&dir).join("containers/auth.json")),
        of_person("/run/containers").map(|dir| Path::new(&dir).join("auth.json")),
        Some(home.join(".config/containers/auth.json")),
        below("DOCKER_CONFIG", "config.json"),
        Some(home.join(".docker/config.json")),
    ];
    for file in files.into_iter().flatten() {
        let Some(text) = os::file::read_if_exists(&file)? else { continue };
        let found = in_file(&text, name).with_context(|| format!("read {}", file.display()))?;
        if found.is_some() {
            return Ok(found);
        }
    }
    Ok(None)
}

/// The CA certificates that other tools have for this registry, and the one given with `--ca`.
fn extra_cas(registry: &str, named: Option<&Path>) -> Result<Vec<u8>> {
    let mut all = Vec::new();
    let mut add = |file: &Path, text: Vec<u8>| {
        log::debug!(file:% = file.display(); "authorities read");
        all.extend_from_slice(rpc::pem::normalize(&text).as_bytes());
    };
    for dir in CERTS_DIRS {
        for entry in std::fs::read_dir(Path::new(dir).join(registry)).into_iter().flatten().flatten() {
            let file = entry.path();
            if file.extension().is_some_and(|extension| extension == "crt") {
                add(&file, std::fs::read(&file).with_context(|| format!("read {}", file.display()))?);
            }
        }
    }
    if let Some(file) = named {
        add(file, certificates(file)?.into_bytes());
    }
    Ok(all)
}

/// The PEM certificates in a file.
pub(super) fn certificates(file: &Path) -> Result<String> {
    let text = rpc::pem::normalize(&input::bytes(file)?);
    if !text.contains("CERTIFICATE") {
        bail!(Fault::Validation.error(format!("{} has no PEM certificate", file.display())));
    }
    Ok(text)
}
