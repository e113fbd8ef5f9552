//! A web server on loopback: plain files below `/files`, and git's own server below `/git`. Below `/private`, that server
//! requires the login [`LOGIN`].

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

pub(crate) const LOGIN: &str = "ann:token";

/// Serves until it is dropped.
pub(crate) struct Web {
    port: u16,
    ending: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Web {
    pub(crate) fn new(root: &Path) -> Web {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let ending = Arc::new(AtomicBool::new(false));
        let (root, ended) = (root.to_path_buf(), Arc::clone(&ending));
        let serve = move || {
            for stream in listener.incoming() {
                if ended.load(Ordering::SeqCst) {
                    return;
                }
                // A client that leaves early has what it wanted.
                let _ = answer(stream.unwrap(), &root);
            }
        };
        Web { port, ending, thread: Some(os::thread::spawn("web", serve).unwrap()) }
    }

    pub(crate) fn url(&self, path: &str) -> String {
        format!("http://127.0.0.1:{}/{path}", self.port)
    }
}

impl Drop for Web {
    fn drop(&mut self) {
        self.ending.store(true, Ordering::SeqCst);
        drop(TcpStream::connect(("127.0.0.1", self.port)));
        self.thread.take().unwrap().join().unwrap();
    }
}

fn answer(mut stream: TcpStream, root: &Path) -> std::io::Result<()> {
    let mut input = BufReader::new(stream.try_clone()?);
    let mut first = String::new();
    input.read_line(&mut first)?;
    let mut headers = BTreeMap::new();
    loop {
        let mut line = String::new();
        input.read_line(&mut line)?;
        let Some((name, value)) = line.trim().split_once(':') else { break };
        headers.insert(name.to_ascii_lowercase(), value.trim().to_owned());
    }
    let length = headers.get("content-length").and_then(|text| text.parse().ok()).unwrap_or(0);
    let mut body = vec![0; length];
    input.read_exact(&mut body)?;
    let mut words = first.split(' ');
    let (method, target) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let is_logged_in =
        headers.get("authorization") == Some(&format!("Basic {}", data_encoding::BASE64.encode(LOGIN.as_bytes())));
    let reply = match path.strip_prefix("/git/").or(path.strip_prefix("/private/")) {
        Some(_) if path.starts_with("/private/") && !is_logged_in => {
            b"HTTP/1.1 401 Unauthorized\r\nWWW-Authenticate: Basic realm=\"git\"\r\nConnection: close\r\nContent-Length: 0\r\n\r\n".to_vec()
        }
        Some(path) => git(root, method, path, query, &headers, &body),
        None => file(&root.join(path.trim_start_matches('/'))),
    };
    stream.write_all(&reply)
}

fn file(path: &Path) -> Vec<u8> {
    let (path, kind) =
        if path.is_dir() { (path.join("index.html"), "Content-Type: text/html\r\n") } else { (path.into(), "") };
    match fs::read(path) {
        Ok(content) => {
            let head =
                format!("HTTP/1.1 200 OK\r\nConnection: close\r\n{kind}Content-Length: {}\r\n\r\n", content.len());
            [head.into_bytes(), content].concat()
        }
        Err(_) => b"HTTP/1.1 404 Not Found\r\nConnection: close\r\nContent-Length: 0\r\n\r\n".to_vec(),
    }
}

fn git(root: &Path, method: &str, path: &str, query: &str, headers: &BTreeMap<String, String>, body: &[u8]) -> Vec<u8> {
    let mut command = Command::new("git");
    command.arg("http-backend").stdin(Stdio::piped()).stdout(Stdio::piped());
    command.env("GIT_PROJECT_ROOT", root.join("git")).env("GIT_HTTP_EXPORT_ALL", "1");
    command.env("REQUEST_METHOD", method).env("PATH_INFO", format!("/{path}")).env("QUERY_STRING", query);
    for (name, variable) in [
        ("content-type", "CONTENT_TYPE"),
        ("content-length", "CONTENT_LENGTH"),
        ("content-encoding", "HTTP_CONTENT_ENCODING"),
        ("git-protocol", "GIT_PROTOCOL"),
    ] {
        command.envs(headers.get(name).map(|value| (variable, value)));
    }
    let mut child = command.spawn().unwrap();
    child.stdin.take().unwrap().write_all(body).unwrap();
    let output = child.wait_with_output().unwrap().stdout;
    let said = String::from_utf8_lossy(&output[..output.len().min(200)]).into_owned();
    let status = said.lines().find_map(|line| line.strip_prefix("Status: ")).unwrap_or("200 OK");
    [format!("HTTP/1.1 {status}\r\nConnection: close\r\n").into_bytes(), output].concat()
}
