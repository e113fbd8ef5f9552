//! A real S3 server on a machine of its own, with the buckets `backups` and `locked`. The latter has Object Lock.

use std::path::PathBuf;
use std::time::Duration;

use crate::cluster::{Held, Options};
use crate::{Cluster, shell};

const PORT: u16 = 9000;
const KEY: &str = "tests";
const SECRET: &str = "se/cret+tests";

/// The name of a server with TLS. Its buckets are subdomains.
const NAME: &str = "s3.test";

const START_TIMEOUT: Duration = Duration::from_secs(90);

/// The server. Dropping it removes its data.
#[derive(Debug)]
pub struct Minio {
    server: Option<Held>,
    machine: Cluster,
    /// The file with its self-signed certificate, if it uses TLS.
    pub certificate: Option<String>,
}

impl Minio {
    /// Start a server, with TLS or without.
    ///
    /// # Panics
    /// If it does not come up.
    #[must_use]
    pub fn start(has_tls: bool) -> Minio {
        let machine = Cluster::make(Options { is_blank: true, ..Options::default() });
        std::fs::create_dir(machine.path("certs")).unwrap();
        let certificate = has_tls.then(|| {
            let [chain, key] = machine.certificate(&[NAME, &format!("*.{NAME}")]);
            std::fs::copy(&chain, machine.path("certs/public.crt")).unwrap();
            std::fs::copy(key, machine.path("certs/private.key")).unwrap();
            chain
        });
        let mut minio = Minio { server: None, machine, certificate };
        minio.resume();
        testkit::wait_until("the S3 server", START_TIMEOUT, || (minio.client("create").code == 0).then_some(()));
        minio
    }

    fn scheme(&self) -> &'static str {
        if self.certificate.is_some() { "https" } else { "http" }
    }

    fn client(&self, verb: &str) -> shell::Output {
        let script = shell::root().join("testbed/tests/clients/s3.py");
        let endpoint = format!("{}://127.0.0.1:{PORT}", self.scheme());
        let python = testkit::cached("python/bin/python");
        self.machine.inside(python.to_str().unwrap(), &[script.to_str().unwrap(), &endpoint, KEY, SECRET, verb])
    }

    /// Kill the server, and keep its data.
    pub fn stop(&mut self) {
        self.server = None;
    }

    /// Start it again, without waiting for it.
    pub fn resume(&mut self) {
        let settings = format!(
            "MINIO_ROOT_USER={KEY} MINIO_ROOT_PASSWORD={SECRET} MINIO_REGION=north MINIO_DOMAIN={NAME} MINIO_BROWSER=off MINIO_UPDATE=off"
        );
        let [program, certificates, data] =
            [testkit::cached("minio/bin/minio"), self.machine.path("certs"), self.data()]
                .map(|path| path.display().to_string());
        let server = [&program, "server", "--address", &format!(":{PORT}"), "--certs-dir", &certificates, &data];
        self.server =
            Some(self.machine.hold(&Vec::from_iter(["env"].into_iter().chain(settings.split(' ')).chain(server))));
    }

    fn data(&self) -> PathBuf {
        self.machine.path("data")
    }

    fn url_with(&self, login: &str, path: &str) -> String {
        match self.certificate {
            Some(_) => format!("https://{login}@{NAME}:{PORT}/{path}?region=north&style=virtual"),
            None => format!("http://{login}@{}/{path}?region=north", self.machine.address(PORT)),
        }
    }

    /// The URL of `BUCKET/FOLDER`. With TLS, a host needs [`Minio::introduce`] to resolve it.
    #[must_use]
    pub fn url(&self, path: &str) -> String {
        self.url_with(&format!("{KEY}:{SECRET}"), path)
    }

    /// The same with temporary credentials, which may `read` or also `write`.
    #[must_use]
    pub fn session_url(&self, path: &str, access: &str) -> String {
        let credentials = self.client(access).ok();
        let parts = Vec::from_iter(credentials.split_whitespace());
        format!("{}&token={}", self.url_with(&parts[..2].join(":"), path), parts[2])
    }

    /// Let a host resolve the server's names.
    pub fn introduce(&self, host: &Cluster) {
        let file = host.path("hosts");
        std::fs::write(
            &file,
            format!("127.0.0.1 localhost\n{} {NAME} backups.{NAME} locked.{NAME}\n", self.machine.net.address()),
        )
        .unwrap();
        let _ = host.inside("mount", &["--bind", file.to_str().unwrap(), "/etc/hosts"]).ok();
    }

    /// The bytes of the objects below `BUCKET/FOLDER` that were written after `mark`, or of all.
    #[must_use]
    pub fn bytes(&self, path: &str, mark: Option<&std::path::Path>) -> u64 {
        let dir = self.data().join(path);
        let mut args = vec![dir.to_str().unwrap(), "-type", "f"];
        args.extend(mark.into_iter().flat_map(|mark| ["-newer", mark.to_str().unwrap()]));
        args.extend(["-printf", "%s\n"]);
        shell::sh("find", &args).stdout.lines().map(|size| size.parse::<u64>().unwrap()).sum()
    }
}
