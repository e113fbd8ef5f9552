//! A real Gitea on a machine of its own, with a private repository and a clone to work in.

use std::path::PathBuf;

use api::controller::{self as endpoints, Connection};
use serde_json::{Value, json};

use super::LIMIT;
use crate::cluster::{HTTP_PORT, Held, Options};
use crate::gitea::{self, PASSWORD};
use crate::{Cluster, shell};

/// The repository in Gitea's API.
pub const REPOSITORY: &str = "/repos/owner/site";

/// Gitea, whose webhooks go to a cluster's router.
#[derive(Debug)]
pub struct Forge {
    _server: Held,
    machine: Cluster,
    /// Its URL.
    pub url: String,
    /// An access token of `owner`.
    pub token: String,
    clone: PathBuf,
}

impl Forge {
    /// Start it. The branch `main` has one commit with these files.
    ///
    /// # Panics
    /// If it does not come up.
    #[must_use]
    pub fn start(cluster: &Cluster, files: &[(&str, &str)]) -> Forge {
        let machine = Cluster::make(Options { is_blank: true, ..Options::default() });
        let (address, router) = (machine.net.address(), cluster.net.address());
        let url = format!("http://{address}:3999");
        // The cluster's names are in no DNS, so its router stands in as the proxy. Two items on a page force paging.
        let settings = format!(
            "[server]\nSTART_SSH_SERVER = true\nSSH_PORT = 2299\nBUILTIN_SSH_SERVER_USER = git\nSSH_SERVER_HOST_KEYS = ssh/gitea.rsa\n\
             [webhook]\nALLOWED_HOST_LIST = *.slipway.localhost,{router}\nPROXY_URL = http://{router}:{HTTP_PORT}\nPROXY_HOSTS = **\n\
             [api]\nMAX_RESPONSE_ITEMS = 2\n[security]\nPASSWORD_HASH_ALGO = pbkdf2_v1\n"
        );
        let server = gitea::start_at(&machine, &url, &settings);
        let clone = machine.path("home/site");
        let mut forge = Forge { _server: server, machine, url, token: String::new(), clone };
        let token = forge.api(
            "POST",
            "/users/owner/tokens",
            &json!({ "name": "slipway", "scopes": ["write:repository", "write:issue"] }),
        );
        token["sha1"].as_str().unwrap().clone_into(&mut forge.token);
        forge.api("POST", "/user/repos", &json!({ "name": "site", "private": true, "default_branch": "main" }));
        std::fs::create_dir(&forge.clone).unwrap();
        forge.git(&["init", "--quiet", "--initial-branch=main"]);
        forge.git(&["remote", "add", "origin", &forge.remote("owner")]);
        forge.commit(files);
        forge.git(&["push", "--quiet", "origin", "main"]);
        forge
    }

    /// The URL of a user's repository, with that user's login.
    #[must_use]
    pub fn remote(&self, user: &str) -> String {
        format!("{}/{user}/site.git", self.url.replace("//", &format!("//{user}:{PASSWORD}@")))
    }

    /// The repository's URL for SSH.
    #[must_use]
    pub fn ssh_url(&self) -> String {
        format!("ssh://git@{}:2299/owner/site.git", self.machine.net.address())
    }

    /// A request to its API as `owner`, which must succeed.
    pub fn api(&self, method: &str, path: &str, body: &Value) -> Value {
        self.api_as("owner", method, path, body)
    }

    /// The same as another user.
    ///
    /// # Panics
    /// If it fails.
    pub fn api_as(&self, user: &str, method: &str, path: &str, body: &Value) -> Value {
        let (login, url, text) = (format!("{user}:{PASSWORD}"), format!("{}/api/v1{path}", self.url), body.to_string());
        let mut args = vec!["-sS", "--fail-with-body", "--noproxy", "*", "-u", &login, "-X", method, &url];
        args.extend(["--json", text.as_str()].into_iter().filter(|_| !body.is_null()));
        serde_json::from_str(&self.machine.inside("curl", &args).ok()).unwrap_or_default()
    }

    /// Run git in the clone. It must succeed.
    pub fn git(&self, args: &[&str]) -> String {
        let mut command = self.machine.command("git".as_ref());
        command
            .args(["-c", "user.name=testbed", "-c", "user.email=testbed@localhost"])
            .args(args)
            .current_dir(&self.clone);
        shell::run(command.env("no_proxy", "*")).ok().trim().to_owned()
    }

    /// Commit these files, and return the commit's ID.
    ///
    /// # Panics
    /// If they cannot be written.
    pub fn commit(&self, files: &[(&str, &str)]) -> String {
        for (name, text) in files {
            let path = self.clone.join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        self.git(&["add", "--all"]);
        self.git(&["commit", "--quiet", "--message", &format!("Change {}", files[0].0)]);
        self.git(&["rev-parse", "HEAD"])
    }

    /// Commit on a branch, which starts at `main` if it is new, and push it.
    pub fn push(&self, branch: &str, files: &[(&str, &str)]) -> String {
        let start = if self.git(&["branch", "--list", branch]).is_empty() { "main" } else { branch };
        self.git(&["checkout", "--quiet", "-B", branch, start]);
        let commit = self.commit(files);
        self.git(&["push", "--quiet", "--force", "origin", branch]);
        commit
    }

    /// Open a pull request, and return its number.
    ///
    /// # Panics
    /// If that fails.
    pub fn open(&self, user: &str, head: &str) -> u64 {
        let new = json!({ "title": head, "head": head, "base": "main" });
        self.api_as(user, "POST", &format!("{REPOSITORY}/pulls"), &new)["number"].as_u64().unwrap()
    }

    /// Close or reopen a pull request.
    pub fn set_open(&self, number: u64, is_open: bool) {
        self.api(
            "PATCH",
            &format!("{REPOSITORY}/pulls/{number}"),
            &json!({ "state": if is_open { "open" } else { "closed" } }),
        );
    }

    /// Add the webhook of a connection.
    ///
    /// # Panics
    /// If its secret is not shown.
    pub fn add_webhook(&self, connection: &Connection) {
        let config = json!({ "url": connection.webhook_url, "content_type": "json", "secret": connection.webhook_secret.as_ref().unwrap().0 });
        let hook =
            json!({ "type": "gitea", "active": true, "events": ["push", "pull_request", "status"], "config": config });
        self.api("POST", &format!("{REPOSITORY}/hooks"), &hook);
    }

    /// Run `slipway repo` for an app with the token on standard input.
    pub fn repo(&self, cluster: &Cluster, app: &str, args: &[&str]) -> shell::Output {
        shell::run_with_input(
            cluster.command(&cluster.binary()).args(["--app", app, "repo"]).args(args),
            self.token.as_bytes(),
        )
    }
}

/// An app's connection.
///
/// # Panics
/// If it has none.
#[must_use]
pub fn connection(cluster: &Cluster, app: &str) -> Connection {
    cluster.controller().patience(LIMIT).repeating().call(&endpoints::CONNECTION, &[app], &()).unwrap()
}

/// Send a delivery with this header to a connection's webhook. Returns the status, or 0 if there is no response.
#[must_use]
pub fn deliver(cluster: &Cluster, connection: &Connection, header: &str, body: &[u8]) -> u16 {
    let resolve = format!("git.slipway.localhost:{HTTP_PORT}:127.0.0.1");
    let mut curl = cluster.command("curl".as_ref());
    curl.args([
        "-s",
        "-o",
        "/dev/null",
        "-w",
        "%{http_code}",
        "--noproxy",
        "*",
        "--max-time",
        "60",
        "--resolve",
        &resolve,
    ]);
    curl.args(["-H", header, "--data-binary", "@-", &connection.webhook_url]);
    shell::run_with_input(&mut curl, body).stdout.parse().unwrap_or(0)
}

/// The header with which GitHub and Gitea sign a body.
///
/// # Panics
/// If the connection's secret is not shown.
#[must_use]
pub fn signature(connection: &Connection, body: &[u8]) -> String {
    let mut openssl = std::process::Command::new("openssl");
    openssl.args(["dgst", "-r", "-sha256", "-hmac", &connection.webhook_secret.as_ref().unwrap().0]);
    format!("X-Hub-Signature-256: sha256={:.64}", shell::run_with_input(&mut openssl, body).ok())
}
