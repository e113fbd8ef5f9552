//! The programs that are compared, each with one worker pinned to the first core.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use rustls::{ClientConfig, ClientConnection, RootCertStore};
use serde_json::{Value, json};
use testkit::TempDir;

use super::load::Protocol;

/// Who takes part.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Who {
    Slipway,
    Haproxy,
    Nginx,
    /// The least that a forwarder of TCP can be.
    Splice,
}

impl Who {
    pub(crate) const PROXIES: [Who; 3] = [Who::Slipway, Who::Haproxy, Who::Nginx];

    pub(crate) fn name(self) -> &'static str {
        ["slipway", "haproxy", "nginx", "splice"][self as usize]
    }

    pub(crate) fn version(self) -> Result<String> {
        match self {
            Who::Haproxy | Who::Nginx => crate::version(self.name(), "-v"),
            Who::Slipway | Who::Splice => Ok(self.name().to_owned()),
        }
    }
}

/// A program that ends with this.
pub(crate) struct Running(pub(crate) Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// One that listens for HTTP, HTTPS and TCP.
pub(crate) struct Proxy {
    pub(crate) who: Who,
    addrs: [SocketAddr; 3],
    args: Vec<String>,
    trust: Arc<ClientConfig>,
    pid: u32,
    /// Absent for a router that belongs to a cluster.
    _running: Option<Running>,
    dir: TempDir,
}

impl Proxy {
    pub(crate) fn start(who: Who, backend: u16) -> Result<Proxy> {
        Proxy::start_with(who, backend, |_| {})
    }

    /// The same, with a change of our router's file.
    pub(crate) fn start_with(who: Who, backend: u16, change: impl FnOnce(&mut Value)) -> Result<Proxy> {
        let addrs = [(); 3].map(|()| testkit::unused_address());
        let (dir, backend, [http, secure, tcp]) =
            (TempDir::new("bench-router"), format!("127.0.0.1:{backend}"), addrs.map(|addr| addr.to_string()));
        let mut plan = json!({
            "listen": [{ "address": http }, { "address": secure, "tls": true }],
            "certificates": [{ "certificate": "both.pem", "key": "both.pem" }],
            "routes": [{ "domain": "r0.example", "service": "s0" }, { "port": addrs[2].port(), "service": "s0" }],
            "services": { "s0": [backend] },
            "workers": 1, "access_log": "off", "admin": "admin.sock",
        });
        change(&mut plan);
        let (program, args, config) = match who {
            Who::Slipway => {
                (testbed::shell::binary().display().to_string(), "router --config @DIR/config", plan.to_string())
            }
            Who::Haproxy => ("haproxy".into(), "-db -f @DIR/config", include_str!("haproxy.cfg").into()),
            Who::Nginx => ("nginx".into(), "-e stderr -c @DIR/config -p @DIR", include_str!("nginx.conf").into()),
            Who::Splice => {
                (std::env::current_exe()?.display().to_string(), "router splice @TCP @BACKEND", String::new())
            }
        };
        let words = [
            ("@HTTP", http),
            ("@SECURE", secure),
            ("@TCP", tcp),
            ("@BACKEND", backend),
            ("@MODULES", if who == Who::Nginx { nginx_modules()? } else { String::new() }),
            ("@DIR", dir.path().display().to_string()),
        ];
        let fill = |text: &str| words.iter().fold(text.to_owned(), |text, (name, value)| text.replace(name, value));
        fs::write(dir.path().join("config"), fill(&config))?;
        let (args, trust) =
            ([program].into_iter().chain(args.split(' ').map(fill)).collect::<Vec<_>>(), certify(&dir)?);
        let running = launch(&args)?;
        let proxy = Proxy { who, addrs, pid: running.0.id(), _running: Some(running), args, trust, dir };
        let up = os::clock::wait_for(Duration::from_secs(10), || TcpStream::connect(proxy.addr(Protocol::Tcp)).ok());
        up.with_context(|| {
            format!(
                "{} does not listen; the peers are the packages haproxy, nginx-light and libnginx-mod-stream, or newer builds",
                who.name()
            )
        })?;
        Ok(proxy)
    }

    /// A router that already serves plain HTTP.
    pub(crate) fn attach(pid: u32, addr: SocketAddr) -> Result<Proxy> {
        let dir = TempDir::new("bench-router");
        Ok(Proxy {
            who: Who::Slipway,
            addrs: [addr; 3],
            args: Vec::new(),
            trust: certify(&dir)?,
            pid,
            _running: None,
            dir,
        })
    }

    /// The same program once more, with the same file.
    pub(crate) fn successor(&self) -> Result<Running> {
        launch(&self.args)
    }

    pub(crate) fn addr(&self, protocol: Protocol) -> SocketAddr {
        self.addrs[if self.who == Who::Splice { Protocol::Tcp } else { protocol } as usize]
    }

    pub(crate) fn tls(&self, is_h2: bool) -> Result<ClientConnection> {
        let protocols = Vec::from_iter(is_h2.then(|| b"h2".to_vec()));
        Ok(ClientConnection::new_with_alpn(Arc::clone(&self.trust), "r0.example".try_into()?, protocols)?)
    }

    pub(crate) fn admin(&self) -> rpc::Client {
        rpc::Client::socket(&self.dir.path().join("admin.sock"))
    }

    pub(crate) fn cpu_micros(&self) -> f64 {
        cpu_micros(self.pid)
    }

    pub(crate) fn files(&self) -> usize {
        entries(self.pid, "fd").count()
    }

    /// A line of its status, in KiB.
    pub(crate) fn memory(&self, name: &str) -> Result<f64> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid))?;
        Ok(status
            .lines()
            .find_map(|line| line.strip_prefix(name)?.split_whitespace().nth(1))
            .context("it has ended")?
            .parse()?)
    }
}

fn entries(pid: u32, folder: &str) -> impl Iterator<Item = fs::DirEntry> {
    fs::read_dir(format!("/proc/{pid}/{folder}")).into_iter().flatten().flatten()
}

/// CPU time that the living threads of a process have used, in microseconds.
pub(crate) fn cpu_micros(pid: u32) -> f64 {
    let nanos = |task: fs::DirEntry| {
        fs::read_to_string(task.path().join("schedstat")).ok()?.split(' ').next()?.parse::<f64>().ok()
    };
    entries(pid, "task").filter_map(nanos).sum::<f64>() / 1_000.0
}

/// The directive that loads the stream module, for a build such as Debian's that does not include it.
fn nginx_modules() -> Result<String> {
    let built = Command::new("nginx").arg("-V").output().context("nginx is not on the PATH")?.stderr;
    let built = String::from_utf8(built)?;
    let option = |name| built.split_whitespace().find_map(|word| word.strip_prefix(name)).unwrap_or_default();
    let module = Path::new(option("--prefix=")).join(option("--modules-path=")).join("ngx_stream_module.so");
    Ok(if option("--with-stream=") == "dynamic" { format!("load_module {};", module.display()) } else { String::new() })
}

fn launch(args: &[String]) -> Result<Running> {
    let child = Command::new("taskset")
        .args(["-c", "0"])
        .args(args)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn();
    child.map(Running).with_context(|| format!("start {}", args.join(" ")))
}

/// A certificate of ECDSA P-256, and clients that trust it: they resume nothing, and leave every proxy the cipher and the key
/// exchange of browsers.
fn certify(dir: &TempDir) -> Result<Arc<ClientConfig>> {
    let (key, mut roots) = (rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?, RootCertStore::empty());
    let made = rcgen::CertificateParams::new(["r0.example".to_owned()])?.self_signed(&key)?;
    fs::write(dir.path().join("both.pem"), made.pem() + &key.serialize_pem())?;
    roots.add(made.der().clone())?;
    #[expect(deprecated, reason = "the provider that the platform has")]
    let mut provider = rustls::crypto::ring::default_provider();
    provider.kx_groups.retain(|group| group.name() == rustls::NamedGroup::X25519);
    provider.cipher_suites.retain(|suite| suite.suite() == rustls::CipherSuite::TLS13_AES_128_GCM_SHA256);
    let config =
        ClientConfig::builder_with_provider(Arc::new(provider)).with_protocol_versions(&[&rustls::version::TLS13])?;
    let mut config = config.with_root_certificates(roots).with_no_client_auth();
    config.resumption = rustls::client::Resumption::disabled();
    Ok(Arc::new(config))
}
