//! An app's git remote: its URL, the receiver's SSH host key, and the first push.

use std::net::{IpAddr, ToSocketAddrs as _};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use api::{controller as endpoints, receiver};
use rpc::Client;
use types::Fault;

use crate::support::context::{Context, PublicAddress, REMOTE};
use crate::support::local_user::LocalUser;
use crate::support::term;

/// Time for the git receiver to give its key: it may be starting.
const KEY_TIMEOUT: Duration = Duration::from_secs(10);

/// The git receiver's SSH server, as this machine reaches it.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Receiver {
    host: String,
    port: u16,
}

impl Receiver {
    pub(crate) fn of(front: &PublicAddress) -> Receiver {
        let resolve = |name: &str| (name, 0).to_socket_addrs().into_iter().flatten().map(|found| found.ip()).collect();
        Receiver { host: choose_host(front, resolve), port: front.ssh_port }
    }

    /// The URL to push an app to.
    pub(crate) fn url(&self, app: &str) -> String {
        let host = if self.host.contains(':') { format!("[{}]", self.host) } else { self.host.clone() };
        format!("ssh://git@{host}:{}/{app}.git", self.port)
    }

    /// Its name in `known_hosts`.
    fn known_as(&self) -> String {
        if self.port == 22 { self.host.clone() } else { format!("[{}]:{}", self.host, self.port) }
    }
}

/// A name of the cluster's domain if it leads to the cluster, because it outlasts any one host. Otherwise the address that
/// this machine already uses.
fn choose_host(front: &PublicAddress, resolve: impl Fn(&str) -> Vec<IpAddr>) -> String {
    let fallback = front.added_by.first().map_or("localhost", String::as_str).to_owned();
    if front.domain == "localhost" || front.domain.ends_with(".localhost") {
        return fallback;
    }
    let hosts: Vec<IpAddr> = front.added_by.iter().flat_map(|host| resolve(host)).collect();
    let leads_there =
        |name: &String| resolve(name).iter().any(|address| front.added_by.is_empty() || hosts.contains(address));
    // A wildcard record covers the second name but not the first.
    [front.domain.clone(), format!("{}.{}", receiver::HOST, front.domain)]
        .into_iter()
        .find(leads_there)
        .unwrap_or(fallback)
}

/// git in the current directory. Behind sudo it runs as the user if the directory is theirs.
fn git() -> Command {
    match LocalUser::here() {
        Ok(user) if user.owns(".".as_ref()) => user.command("git"),
        _ => Command::new("git"),
    }
}

fn succeeds(args: &[&str]) -> bool {
    git().args(args).output().is_ok_and(|output| output.status.success())
}

pub(crate) fn is_in_repository() -> bool {
    succeeds(&["rev-parse", "--git-dir"])
}

pub(crate) fn exists() -> bool {
    succeeds(&["remote", "get-url", REMOTE])
}

/// Whether the current repository's remote is this app of this cluster.
pub(crate) fn points_to(receiver: &Receiver, app: &str) -> bool {
    let url = git().args(["remote", "get-url", REMOTE]).output();
    url.is_ok_and(|url| url.stdout.trim_ascii() == receiver.url(app).as_bytes())
}

/// Refuse a directory from which nothing can be pushed.
pub(crate) fn check_pushable() -> Result<()> {
    if !succeeds(&["rev-parse", "--verify", "HEAD"]) {
        let error = Fault::Validation.error("--push needs a git repository with a commit");
        bail!(error.hint("git init && git add -A && git commit -m 'First version'"));
    }
    Ok(())
}

/// Set the remote of the current repository, and let ssh know the receiver.
pub(crate) fn add(context: &Context, receiver: &Receiver, app: &str) -> Result<()> {
    let verb = if exists() { "set-url" } else { "add" };
    let output = git().args(["remote", verb, REMOTE, &receiver.url(app)]).output().context("run git")?;
    if !output.status.success() {
        bail!(
            Fault::CommandFailed
                .error(format!("add the git remote: {}", String::from_utf8_lossy(&output.stderr).trim()))
        );
    }
    trust(context, receiver);
    Ok(())
}

/// Let ssh know the receiver.
pub(crate) fn trust(context: &Context, receiver: &Receiver) {
    match record_host_key(context, receiver) {
        Ok(Some(file)) => term::note(&format!("added the git receiver's key to {}", file.display())),
        Ok(None) => {}
        Err(error) => {
            term::note(&format!("the git receiver's key was not recorded, so ssh will ask about it: {error:#}"))
        }
    }
}

/// Push the current commit. Its output goes to standard error, as git's does.
pub(crate) fn push(app: &str) -> Result<()> {
    let status =
        git().args(["push", REMOTE, "HEAD:refs/heads/main"]).stdout(std::io::stderr()).status().context("run git")?;
    if !status.success() {
        let error = Fault::CommandFailed.error(format!("{app} was created, but the push failed"));
        bail!(error.hint(format!("fix the cause above, then: git push {REMOTE} HEAD:main")));
    }
    Ok(())
}

/// The key comes from the host's own socket or over the pinned connection, so nothing is trusted on first use.
fn host_key(context: &Context) -> Result<String> {
    if context.is_remote()? {
        let key = context.controller()?.call(&endpoints::SSH_HOST_KEY, &[], &());
        return key.context("the git receiver has not started yet, or the controller is of an older version");
    }
    let gitd = Client::service(&context.config()?.run_dir, receiver::SERVICE).timeout(Some(KEY_TIMEOUT));
    Ok(gitd.call(&receiver::HOST_KEY, &[], &())?)
}

/// Put the key into `known_hosts`; gives the file if it was changed.
fn record_host_key(context: &Context, receiver: &Receiver) -> Result<Option<PathBuf>> {
    let public = host_key(context)?;
    let mut fields = public.split_whitespace();
    let (Some(kind), Some(blob)) = (fields.next(), fields.next()) else {
        bail!(Fault::Internal.error(format!("{public:?} is not a public key")))
    };
    let name = format!("{} ", receiver.known_as());
    let line = format!("{name}{kind} {blob}");
    let user = LocalUser::here()?;
    let file = user.home.join(".ssh/known_hosts");
    let text = os::file::read_if_exists(&file)?.unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    if text.lines().any(|known| known == line) {
        return Ok(None);
    }
    // An older key of this very address would only make ssh refuse.
    let kept: String = text.lines().filter(|old| !old.starts_with(&name)).map(|old| format!("{old}\n")).collect();
    user.write(&file, format!("{kept}{line}\n").as_bytes())?;
    Ok(Some(file))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remote_names_a_host_that_leads_to_the_cluster() {
        let resolve = |name: &str| match name {
            "both.example" | "git.both.example" | "git.wild.example" | "server" => vec![[192, 0, 2, 1].into()],
            "cdn.example" | "git.cdn.example" => vec![[192, 0, 2, 99].into()],
            other => other.parse().into_iter().collect(),
        };
        for (domain, added_by, url) in [
            ("slipway.localhost", &[][..], "localhost"),
            ("slipway.localhost", &["192.0.2.1", "192.0.2.2"], "192.0.2.1"),
            ("slipway.localhost", &["2001:db8::1"], "[2001:db8::1]"),
            ("both.example", &["server"], "both.example"),
            ("wild.example", &["192.0.2.1"], "git.wild.example"),
            ("cdn.example", &["192.0.2.1"], "192.0.2.1"),
            ("unknown.example", &["server"], "server"),
            ("both.example", &[], "both.example"),
            ("unknown.example", &[], "localhost"),
        ] {
            let added_by = added_by.iter().map(ToString::to_string).collect();
            let front =
                PublicAddress { domain: domain.to_owned(), http_port: 80, https_port: None, ssh_port: 2222, added_by };
            let receiver = Receiver { host: choose_host(&front, resolve), port: front.ssh_port };
            assert_eq!(receiver.url("shop"), format!("ssh://git@{url}:2222/shop.git"), "{front:?}");
        }
    }
}
