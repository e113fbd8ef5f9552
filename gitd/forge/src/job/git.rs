//! Runs git against a connected repository, in a temporary directory. Credentials are in no argument and no URL.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use api::controller::{ConnectionRecord, ForgeKind};

use crate::core::messages::is_commit;
use crate::core::remote::Remote;

/// The end of git's error output that is shown.
const ERROR_LINES_MAX: usize = 6;

/// A bare repository with the remote `origin`. It is removed on drop.
pub(super) struct Git {
    dir: PathBuf,
    env: Vec<(String, String)>,
    token: Option<String>,
}

/// The refs of a repository.
#[derive(Debug, Default)]
pub(super) struct Refs {
    /// The name of the default branch.
    pub(super) default: Option<String>,
    /// Commit IDs by full names.
    pub(super) commits: BTreeMap<String, String>,
}

impl Git {
    pub(super) fn new(connection: &ConnectionRecord) -> Result<Git, String> {
        let remote = Remote::parse(&connection.settings.url).map_err(|error| error.message)?;
        let dir = std::env::temp_dir().join(format!("repo-{}", os::entropy::uuid()));
        let mut git = Git { dir, env: Vec::new(), token: connection.token.clone().map(|token| token.0) };
        git.prepare(connection, &remote).map_err(|error| format!("prepare a directory for git: {error}"))?;
        git.run(&["init", "--quiet", "--bare", "--template="])?;
        Ok(git)
    }

    fn prepare(&mut self, connection: &ConnectionRecord, remote: &Remote) -> io::Result<()> {
        DirBuilder::new().mode(0o700).create(&self.dir)?;
        let dir = self.dir.to_string_lossy().into_owned();
        let write = |name: &str, bytes: &[u8]| {
            File::options().write(true).create_new(true).mode(0o600).open(self.dir.join(name))?.write_all(bytes)
        };
        write("key", connection.private_key.0.as_bytes())?;
        write("known_hosts", connection.known_hosts.as_bytes())?;
        let checking = if connection.known_hosts.trim().is_empty() { "accept-new" } else { "yes" };
        let ssh = format!(
            "ssh -F /dev/null -i \"$HOME/key\" -o IdentitiesOnly=yes -o IdentityAgent=none -o BatchMode=yes -o LogLevel=ERROR \
             -o UserKnownHostsFile=\"$HOME/known_hosts\" -o GlobalKnownHostsFile=/dev/null -o StrictHostKeyChecking={checking} \
             -o UpdateHostKeys=no -o ConnectTimeout=20 -o ServerAliveInterval=20"
        );
        let user = if connection.settings.forge == ForgeKind::Github { "x-access-token" } else { "oauth2" };
        let name = connection.user.clone().map(|user| user.0).or_else(|| remote.user.clone());
        let mut env = vec![
            ("HOME", dir.clone()),
            ("GIT_DIR", dir.clone()),
            ("GIT_CONFIG_NOSYSTEM", "1".to_owned()),
            ("GIT_TERMINAL_PROMPT", "0".to_owned()),
            ("GIT_ALLOW_PROTOCOL", "https:http:git:ssh".to_owned()),
            ("GIT_SSH_COMMAND", ssh),
            ("GIT_SSH_VARIANT", "ssh".to_owned()),
            ("LC_ALL", "C".to_owned()),
            ("REPO_USER", name.clone().unwrap_or_else(|| user.to_owned())),
            // A token in the place of the name goes without a password.
            ("REPO_TOKEN", self.token.clone().filter(|_| self.token != name).unwrap_or_default()),
        ];
        if !connection.settings.ca.is_empty() {
            let mut bundles = std::env::var_os("SSL_CERT_FILE").into_iter().chain(rpc::tls::CA_BUNDLES.map(Into::into));
            let system = bundles.find_map(|path| fs::read(path).ok()).unwrap_or_default();
            write("ca.pem", &[&system, &b"\n"[..], connection.settings.ca.as_bytes()].concat())?;
            env.push(("GIT_SSL_CAINFO", format!("{dir}/ca.pem")));
        }
        // The helper is for this origin only, so a redirect to another does not get the token.
        let helper = format!("credential.{}.helper", remote.origin());
        let mut config = vec![
            ("remote.origin.url", remote.url.as_str()),
            ("http.lowSpeedLimit", "100"),
            ("http.lowSpeedTime", "60"),
            ("maintenance.auto", "false"),
            ("fetch.unpackLimit", "1"),
            ("core.fsync", "none"),
            ("core.bigFileThreshold", "16m"),
            ("core.deltaBaseCacheLimit", "32m"),
            ("pack.threads", "1"),
        ];
        let script = r#"!f() { printf 'username=%s\npassword=%s\n' "$REPO_USER" "$REPO_TOKEN"; }; f"#;
        config.extend(self.token.as_ref().or(name.as_ref()).map(|_| (helper.as_str(), script)));
        env.push(("GIT_CONFIG_COUNT", config.len().to_string()));
        self.env = env.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
        for (index, (key, value)) in config.into_iter().enumerate() {
            self.env.extend([
                (format!("GIT_CONFIG_KEY_{index}"), key.to_owned()),
                (format!("GIT_CONFIG_VALUE_{index}"), value.to_owned()),
            ]);
        }
        Ok(())
    }

    pub(super) fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new("git");
        command.args(args).envs(self.env.iter().cloned()).current_dir(&self.dir).stdin(Stdio::null());
        command
    }

    /// Runs git, and returns its output.
    pub(super) fn run(&self, args: &[&str]) -> Result<String, String> {
        let output = self.command(args).output().map_err(|error| format!("start git: {error}"))?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        let said = self.token.iter().fold(said, |said, token| said.replace(token, "***"));
        // Without a token, a user name is tried alone.
        let refusal = if self.token.is_none() && said.contains("Authentication failed") {
            "Authentication failed"
        } else {
            "terminal prompts disabled"
        };
        let advice = [
            (
                "Host key verification failed",
                "; if the server has a new host key, give it with `slipway repo set --known-hosts FILE`",
            ),
            ("Permission denied (publickey", "; add the deploy key that `slipway repo` shows to the repository"),
            (refusal, "; a private repository needs a token, or an SSH URL"),
            ("Authentication failed", "; the token is wrong or has expired"),
            ("certificate", "; `slipway repo set --ca FILE` adds a CA"),
        ];
        let advice = advice.iter().find(|(sign, _)| said.contains(sign)).map_or("", |(_, advice)| advice);
        let is_noise = |line: &&str| {
            line.is_empty() || line.starts_with("Please make sure") || line.starts_with("and the repository")
        };
        let lines = Vec::from_iter(said.lines().map(str::trim).filter(|line| !is_noise(line)));
        let said = lines[lines.len().saturating_sub(ERROR_LINES_MAX)..].join(" ");
        let said = if said.is_empty() { output.status.to_string() } else { os::text::printable(&said, 400) };
        Err(format!("git {}: {said}{advice}", args[0]))
    }

    /// A file in the repository's directory; empty if it is missing.
    pub(super) fn file(&self, name: &str) -> String {
        fs::read_to_string(self.dir.join(name)).unwrap_or_default()
    }

    /// Lists the branches, and these other refs.
    pub(super) fn refs(&self, others: &[String]) -> Result<Refs, String> {
        let mut args = vec!["ls-remote", "--symref", "origin", "HEAD", "refs/heads/*"];
        args.extend(others.iter().map(String::as_str));
        let mut refs = Refs::default();
        for (value, name) in self.run(&args)?.lines().filter_map(|line| line.split_once('\t')) {
            match value.strip_prefix("ref: refs/heads/") {
                Some(branch) if name == "HEAD" => refs.default = Some(branch.to_owned()),
                _ if is_commit(value) => drop(refs.commits.insert(name.to_owned(), value.to_owned())),
                _ if value.starts_with("ref: ") => {}
                _ => return Err("the repository does not use SHA-1 IDs, and other kinds are not supported".to_owned()),
            }
        }
        Ok(refs)
    }
}

impl Drop for Git {
    fn drop(&mut self) {
        // The job's file system is removed in any case.
        let _ = fs::remove_dir_all(&self.dir);
    }
}
