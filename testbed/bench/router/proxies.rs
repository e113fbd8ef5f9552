//! The programs that are compared, each with one worker pinned to the first core.

use std::fs;
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use serde_json::json;
use testkit::TempDir;

/// Who takes part.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Who {
    Slipway,
    Haproxy,
    Nginx,
}

impl Who {
    pub(crate) const ALL: [Who; 3] = [Who::Slipway, Who::Haproxy, Who::Nginx];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Who::Slipway => "slipway",
            Who::Haproxy => "haproxy",
            Who::Nginx => "nginx",
        }
    }
}

/// One that runs, and ends with this.
pub(crate) struct Proxy {
    pub(crate) who: Who,
    pub(crate) port: u16,
    child: Child,
    _dir: TempDir,
}

impl Drop for Proxy {
    fn drop(&mut self) {
        // All of them end at once, with their workers.
        let _ = Command::new("kill").args(["-TERM", &self.child.id().to_string()]).status();
        let _ = self.child.wait();
    }
}

fn free_port() -> Result<u16> {
    Ok(TcpListener::bind("127.0.0.1:0")?.local_addr()?.port())
}

impl Proxy {
    pub(crate) fn start(who: Who, backend: u16) -> Result<Proxy> {
        let (dir, port) = (TempDir::new("bench-router"), free_port()?);
        let args = match who {
            Who::Slipway => slipway(dir.path(), port, backend)?,
            Who::Haproxy => haproxy(dir.path(), port, backend)?,
            Who::Nginx => nginx(dir.path(), port, backend)?,
        };
        let mut command = Command::new("taskset");
        command.args(["-c", "0"]).args(&args).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let child = command.spawn().with_context(|| format!("start {}", args.join(" ")))?;
        let mut proxy = Proxy { who, port, child, _dir: dir };
        let up = os::clock::wait_for(Duration::from_secs(10), || TcpStream::connect(("127.0.0.1", port)).ok());
        if up.is_none() {
            let ended = proxy.child.try_wait()?;
            bail!("{} does not listen ({ended:?}): is it installed?", args.join(" "));
        }
        Ok(proxy)
    }

    /// CPU time that its processes have used, in microseconds.
    pub(crate) fn cpu_micros(&self) -> Result<f64> {
        let mut total = 0_u64;
        for pid in family(self.child.id())? {
            for task in fs::read_dir(format!("/proc/{pid}/task"))?.flatten() {
                let text = fs::read_to_string(task.path().join("schedstat")).unwrap_or_default();
                total += text.split(' ').next().and_then(|nanos| nanos.parse::<u64>().ok()).unwrap_or(0);
            }
        }
        #[expect(clippy::cast_precision_loss, reason = "microseconds of some minutes")]
        Ok(total as f64 / 1_000.0)
    }
}

/// A process and its children.
fn family(pid: u32) -> Result<Vec<u32>> {
    let children = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap_or_default();
    let mut all = vec![pid];
    for child in children.split_whitespace() {
        all.extend(family(child.parse()?)?);
    }
    Ok(all)
}

fn written(path: &Path, text: &str) -> Result<String> {
    fs::write(path, text)?;
    Ok(path.display().to_string())
}

fn slipway(dir: &Path, port: u16, backend: u16) -> Result<Vec<String>> {
    let plan = json!({
        "listen": [{ "address": format!("127.0.0.1:{port}") }],
        "routes": [{ "domain": "bench.example", "service": "bench" }],
        "services": { "bench": [format!("127.0.0.1:{backend}")] },
        "workers": 1, "access_log": "off",
    });
    let file = written(&dir.join("router.json"), &plan.to_string())?;
    let binary = testbed::shell::binary().display().to_string();
    Ok([binary.as_str(), "router", "--config", &file].map(str::to_owned).into())
}

fn haproxy(dir: &Path, port: u16, backend: u16) -> Result<Vec<String>> {
    let text = format!(
        "global\n  nbthread 1\n  maxconn 4000\ndefaults\n  mode http\n  timeout connect 5s\n  timeout client 60s\n  timeout server 60s\n  \
         option forwardfor\n  http-reuse always\nfrontend f\n  bind 127.0.0.1:{port}\n  acl host hdr(host) -i bench.example\n  \
         use_backend b if host\nbackend b\n  server s 127.0.0.1:{backend}\n"
    );
    let file = written(&dir.join("haproxy.cfg"), &text)?;
    Ok(["haproxy", "-db", "-f", &file].map(str::to_owned).into())
}

fn nginx(dir: &Path, port: u16, backend: u16) -> Result<Vec<String>> {
    let at = dir.display();
    let text = format!(
        "daemon off;\nworker_processes 1;\nworker_rlimit_nofile 20000;\nuser root;\npid {at}/pid;\nerror_log {at}/error.log crit;\n\
         events {{ worker_connections 10000; }}\nhttp {{\n  access_log off;\n  keepalive_requests 100000000;\n  client_body_temp_path {at}/body;\n  proxy_temp_path {at}/proxy;\n  \
         fastcgi_temp_path {at}/f;\n  uwsgi_temp_path {at}/u;\n  scgi_temp_path {at}/s;\n  client_max_body_size 0;\n  \
         upstream b {{ server 127.0.0.1:{backend}; keepalive 1024; keepalive_requests 100000000; }}\n  server {{\n    listen 127.0.0.1:{port} backlog=4096;\n    \
         server_name bench.example;\n    location / {{\n      proxy_pass http://b;\n      proxy_http_version 1.1;\n      \
         proxy_set_header Connection \"\";\n      proxy_set_header Host $host;\n      proxy_set_header X-Forwarded-For $remote_addr;\n      \
         proxy_request_buffering off;\n      proxy_max_temp_file_size 0;\n    }}\n  }}\n}}\n"
    );
    let file = written(&dir.join("nginx.conf"), &text)?;
    Ok(["nginx", "-c", &file, "-p", &at.to_string()].map(str::to_owned).into())
}
