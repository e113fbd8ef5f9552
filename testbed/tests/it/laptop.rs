//! The client-only binary in a directory of files, for the tests of projects.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use serde_json::Value;
use testbed::Cluster;
use testbed::shell::{self, Output};

/// A directory on a machine that has only the client and a token.
pub(crate) struct Laptop<'a> {
    pub(crate) host: &'a Cluster,
    pub(crate) dir: PathBuf,
    pub(crate) variables: Vec<(&'static str, String)>,
}

impl<'a> Laptop<'a> {
    pub(crate) fn new(host: &'a Cluster, dir: &str, role: &str) -> Laptop<'a> {
        let variables = host.login(&[&format!("{role}-{:.8}", os::entropy::uuid()), "--role", role]).into();
        Laptop { host, dir: host.path(dir), variables }
    }

    pub(crate) fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        let path = self.dir.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, &content).unwrap();
        let mode = if content.as_ref().starts_with(b"#!") { 0o700 } else { 0o600 };
        fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
    }

    pub(crate) fn sh(&self, script: &str) -> Output {
        let mut command = self.host.command("sh".as_ref());
        command.args(["-ec", &format!("cd \"$DIR\"; slipway() {{ \"$CLIENT\" \"$@\"; }}\n{script}")]);
        shell::run(command.envs(self.variables.clone()).env("CLIENT", shell::client_binary()).env("DIR", &self.dir))
    }

    /// Everything that a successful command prints.
    #[expect(clippy::print_stdout, reason = "a failed test shows the commands before it")]
    pub(crate) fn said(&self, command: &str) -> String {
        let text = self.sh(&format!("slipway {command} 2>&1")).ok();
        println!("$ slipway {command}\n{text}");
        text
    }

    /// The jobs of an app that are up.
    pub(crate) fn jobs(&self, app: &str) -> Vec<String> {
        let jobs: Vec<Value> = serde_json::from_str(&self.sh(&format!("slipway ps --json -a {app}")).ok()).unwrap();
        jobs.iter().filter(|job| job["state"] == "up").map(|job| job["id"].as_str().unwrap().to_owned()).collect()
    }

    pub(crate) fn inside(&self, app: &str, script: &str) -> Output {
        self.sh(&format!("slipway exec -a {app} {} -- sh -c '{script}'", self.jobs(app)[0]))
    }
}

#[track_caller]
pub(crate) fn has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is not in:\n{text}");
    }
}
