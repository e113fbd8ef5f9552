//! A standalone router, run in a thread.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use os::signal::Shutdown;
use rpc::Client as Api;
use rpc::endpoint::Endpoint;
use serde_json::{Value, json};
use testkit::TempDir;

use crate::tls::certificate;
use crate::toy::{Client, wait};

/// It ends with this.
pub(crate) struct Standalone {
    shutdown: Shutdown,
    thread: Option<std::thread::JoinHandle<()>>,
    pub(crate) addrs: Vec<SocketAddr>,
    pub(crate) admin: Api,
}

/// Write the file. Unless `plan` says otherwise there is a plain port, and one with TLS and the certificate `toy.pem`.
pub(crate) fn write(dir: &Path, plan: &Value) {
    if !dir.join("toy.pem").exists() {
        certificate(dir, "toy", &["toy.example"]);
    }
    let mut whole = json!({
        "listen": [{ "address": "127.0.0.1:0" }, { "address": "127.0.0.1:0", "tls": true }],
        "certificates": [{ "certificate": "toy.pem", "key": "toy.key" }],
        "workers": 1, "access_log": "off", "admin": "admin.sock",
    });
    whole.as_object_mut().unwrap().extend(plan.as_object().unwrap().clone());
    std::fs::write(dir.join("new"), whole.to_string()).unwrap();
    std::fs::rename(dir.join("new"), dir.join("router.json")).unwrap();
}

/// A plan with one route, which has these fields, to these servers.
pub(crate) fn plan(mut route: Value, servers: &[SocketAddr]) -> Value {
    route["service"] = json!("toy");
    if route["port"].is_null() {
        route["domain"] = json!("*");
    }
    json!({ "routes": [route], "services": { "toy": servers } })
}

impl Standalone {
    pub(crate) fn with(plan: &Value) -> (TempDir, Standalone) {
        let dir = TempDir::new("router");
        write(dir.path(), plan);
        let router = Standalone::start(dir.path());
        (dir, router)
    }

    pub(crate) fn start(dir: &Path) -> Standalone {
        let (shutdown, file) = (Shutdown::new(), dir.join("router.json"));
        let until = shutdown.clone();
        let thread =
            os::thread::spawn("alone", move || router::run_standalone(&file, Duration::from_secs(5), &until).unwrap());
        let mut router = Standalone {
            shutdown,
            thread: thread.ok(),
            addrs: Vec::new(),
            admin: Api::socket(&dir.join("admin.sock")),
        };
        wait("the router answers", || {
            let told = router.get("/.well-known/status");
            router.addrs = serde_json::from_value(told["listen"].clone()).unwrap_or_default();
            told["status"] == "healthy" && !router.addrs.is_empty()
        });
        router
    }

    pub(crate) fn get(&self, path: &'static str) -> Value {
        self.admin.call(&Endpoint::get(path), &[], &()).unwrap_or_default()
    }

    pub(crate) fn metrics(&self) -> String {
        std::io::read_to_string(
            self.admin.request(&http1::Method::Get, "/metrics", &[], rpc::client::Body::None).unwrap(),
        )
        .unwrap()
    }

    pub(crate) fn reload(&self, dir: &Path, plan: &Value) -> Result<(), rpc::CallError> {
        write(dir, plan);
        self.admin.call(&Endpoint::post("/reload"), &[], &())
    }

    pub(crate) fn client(&self) -> Client {
        Client::new(self.addrs[0])
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.thread.as_ref().unwrap().is_finished()
    }
}

impl Drop for Standalone {
    fn drop(&mut self) {
        self.shutdown.ask();
        let _ = self.thread.take().map(std::thread::JoinHandle::join);
    }
}
