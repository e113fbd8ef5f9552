//! A forge on loopback with scripted responses, and the private repository `team/app`.

pub(crate) mod gitlab;

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Mutex};

use api::controller::{ConnectionRecord, ForgeKind};
use forge::messages::{Request, Work};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use testkit::TempDir;

const TOKEN: &str = "the-token";

/// A status, one header or none, and a body.
#[derive(Clone)]
pub(crate) struct Reply(pub(crate) u16, pub(crate) &'static str, pub(crate) Value);

#[derive(Default)]
struct Script {
    replies: BTreeMap<String, Reply>,
    changes: Vec<(String, Value)>,
    /// Parts of the paths for which GitHub refuses the token.
    forbidden: &'static [&'static str],
    project: Option<gitlab::Project>,
}

impl Script {
    fn reply(&mut self, request: &str, body: &Value) -> Reply {
        if self.forbidden.iter().any(|part| request.contains(part)) {
            return Reply(403, "", json!({ "message": "Resource not accessible by personal access token" }));
        }
        let scripted = self.replies.get(request).cloned();
        let reply = scripted.or_else(|| self.project.as_mut()?.reply(request, body));
        reply.unwrap_or(Reply(404, "", json!({ "message": "Not Found" })))
    }
}

/// The endpoints that GitHub's tokens cannot use in a private repository. No permission opens the Checks API to a fine-grained one.
pub(crate) const FINE_GRAINED: &[&str] = &["/check-runs", "/check-suites"];
pub(crate) const FINE_GRAINED_WITHOUT_ACTIONS: &[&str] = &["/check-runs", "/check-suites", "/actions/"];
pub(crate) const APP_WITHOUT_ACTIONS: &[&str] = &["/actions/"];

pub(crate) struct Mock {
    pub(crate) connection: ConnectionRecord,
    dir: TempDir,
    address: SocketAddr,
    script: Arc<Mutex<Script>>,
}

impl Mock {
    pub(crate) fn start(forge: ForgeKind) -> Mock {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (dir, address, script) =
            (TempDir::new("forge"), listener.local_addr().unwrap(), Arc::<Mutex<Script>>::default());
        let (root, shared) = (dir.path().join(".git"), Arc::clone(&script));
        let serve = move || {
            listener.incoming().flatten().take_while(|stream| respond(stream, &root, &shared).is_some()).count()
        };
        os::thread::spawn("mock", serve).unwrap();
        let api_url = format!("http://{address}/api/{}", if forge == ForgeKind::Gitlab { "v4" } else { "v3" });
        let settings =
            json!({ "url": format!("http://me@{address}/team/app.git"), "forge": forge, "api_url": api_url });
        let connection = json!({ "app": "a1", "id": "", "settings": settings, "token": TOKEN, "private_key": "", "public_key": "",
            "webhook_secret": "", "known_hosts": "", "approved": {} });
        let mock = Mock { connection: serde_json::from_value(connection).unwrap(), dir, address, script };
        mock.git(&["init", "--quiet", "--initial-branch=main"]);
        mock
    }

    pub(crate) fn git(&self, args: &[&str]) -> String {
        let mut git = Command::new("git");
        let output = git
            .args(["-c", "user.name=a", "-c", "user.email=a@localhost"])
            .args(args)
            .current_dir(self.dir.path())
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    }

    /// Points a ref at a new commit on top of `main` that changes this file. `main` must come first.
    pub(crate) fn commit(&self, reference: &str, file: &str) -> String {
        if reference != "refs/heads/main" {
            self.git(&["checkout", "--quiet", "--detach"]);
        }
        let path = self.dir.path().join(file);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, reference).unwrap();
        for args in [
            &["add", "."][..],
            &["commit", "--quiet", "-m", file],
            &["update-ref", reference, "HEAD"],
            &["checkout", "--quiet", "main"],
            &["update-server-info"],
        ] {
            self.git(args);
        }
        self.git(&["rev-parse", reference])
    }

    /// Sets the response to `METHOD TARGET`. Any other gets 404.
    pub(crate) fn on(&self, request: &str, reply: Reply) {
        self.script.lock().unwrap().replies.insert(request.to_owned(), reply);
    }

    pub(crate) fn use_token(&self, forbidden: &'static [&'static str]) {
        self.script.lock().unwrap().forbidden = forbidden;
    }

    /// Reads or changes GitLab's pipelines, which answer the requests that have no scripted response.
    pub(crate) fn project<T>(&self, access: impl FnOnce(&mut gitlab::Project) -> T) -> T {
        access(self.script.lock().unwrap().project.get_or_insert_default())
    }

    /// The requests that had a body.
    pub(crate) fn changes(&self) -> Vec<(String, Value)> {
        self.script.lock().unwrap().changes.clone()
    }

    /// Runs the job. Returns its reply, and what follows that.
    pub(crate) fn run<T: DeserializeOwned>(&self, work: Work) -> (T, Vec<u8>) {
        let request =
            serde_json::to_vec(&Request { connection: self.connection.clone(), app: "blog".parse().unwrap(), work })
                .unwrap();
        let mut output = Vec::new();
        forge::job::run(&mut &request[..], &mut output).unwrap();
        let rest = output.split_off(output.iter().position(|byte| *byte == b'\n').unwrap() + 1);
        (serde_json::from_slice(&output).unwrap(), rest)
    }
}

impl Drop for Mock {
    fn drop(&mut self) {
        TcpStream::connect(self.address).unwrap().write_all(b"STOP\r\n").unwrap();
    }
}

/// Returns `None` for the request to stop.
fn respond(mut stream: &TcpStream, repository: &Path, script: &Mutex<Script>) -> Option<()> {
    let mut input = BufReader::new(stream);
    let head = Vec::from_iter(input.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()));
    let Some(first) = head.first() else { return Some(()) };
    let (request, _) = first.rsplit_once(' ')?;
    let header = |name: &str| {
        head.iter()
            .find_map(|line| line.split_once(": ").filter(|(one, _)| one.eq_ignore_ascii_case(name)))
            .map(|(_, value)| value)
    };
    let mut body = vec![0; header("content-length").map_or(0, |length| length.parse().unwrap())];
    input.read_exact(&mut body).unwrap();
    let mut script = script.lock().unwrap();
    script.changes.extend(serde_json::from_slice(&body).ok().map(|body| (request.to_owned(), body)));
    let basic = format!("Basic {}", data_encoding::BASE64.encode(format!("me:{TOKEN}").as_bytes()));
    let (status, extra, body) = match request.strip_prefix("GET /team/app.git/") {
        Some(_) if header("authorization") != Some(&basic) => {
            (401, "WWW-Authenticate: Basic realm=\"git\"", Vec::new())
        }
        Some(file) => std::fs::read(repository.join(file.split('?').next().unwrap()))
            .map_or((404, "", Vec::new()), |bytes| (200, "", bytes)),
        None if header("authorization") != Some(&format!("Bearer {TOKEN}")) || header("user-agent").is_none() => {
            (401, "", Vec::new())
        }
        None => {
            let Reply(status, extra, body) = script.reply(request, &serde_json::from_slice(&body).unwrap_or_default());
            (status, extra, body.to_string().into_bytes())
        }
    };
    let extra = if extra.is_empty() { String::new() } else { format!("{extra}\r\n") };
    let head = format!("HTTP/1.1 {status} Mock\r\n{extra}Content-Length: {}\r\nConnection: close\r\n\r\n", body.len());
    // git cancels requests that it no longer needs.
    let _ = stream.write_all(&[head.as_bytes(), &body].concat());
    Some(())
}
