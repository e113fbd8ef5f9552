//! A registry whose responses a test controls, and a cluster in memory.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use host_types::artifact::{Artifact, ArtifactKind, Image, ImageOrigin, ImageScope};
use host_types::{ApiError, ArtifactId, Code, Digest};
use image::registry::{Options, PlainHttp, Registry};
use image::transfer::{Destination, Transfer, Transferred};
use image::{Platform, Reference, Source, digest_of};
use serde_json::{Value, json};

/// A status, header lines and a body.
pub(crate) type Response = (u16, String, Vec<u8>);

#[derive(Default)]
pub(crate) struct State {
    /// Bodies by path.
    pub(crate) files: BTreeMap<String, Vec<u8>>,
    /// The method and path of each request.
    pub(crate) requests: Vec<String>,
    is_stopped: bool,
}

pub(crate) struct MockRegistry {
    pub(crate) port: u16,
    pub(crate) state: Arc<Mutex<State>>,
    thread: Option<JoinHandle<()>>,
}

pub(crate) fn layer(name: &str, content: &str) -> Vec<u8> {
    let mut header = tar::Header::new_gnu();
    header.set_size(content.len() as u64);
    header.set_mode(0o644);
    header.set_uid(0);
    header.set_gid(0);
    let mut builder = tar::Builder::new(Vec::new());
    builder.append_data(&mut header, name, content.as_bytes()).unwrap();
    builder.into_inner().unwrap()
}

pub(crate) fn blob_path(content: &[u8]) -> String {
    format!("/v2/one/blobs/sha256:{}", digest_of(content))
}

impl MockRegistry {
    /// `intercept` gets each request's head and whether it is the first for its path, and may respond instead.
    pub(crate) fn start(intercept: impl Fn(&str, bool) -> Option<Response> + Send + 'static) -> MockRegistry {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let state = Arc::new(Mutex::new(State::default()));
        let shared = Arc::clone(&state);
        let serve = move || {
            for stream in listener.incoming().flatten() {
                let mut state = shared.lock().unwrap();
                if state.is_stopped {
                    return;
                }
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let head = Vec::from_iter(lines.take_while(|line| !line.is_empty())).join("\n");
                let request = Vec::from_iter(head.split([' ', '?']).take(2)).join(" ");
                let (method, path) = request.split_once(' ').unwrap();
                let (status, headers, body) =
                    intercept(&head, !state.requests.contains(&request)).unwrap_or_else(|| {
                        let found = |body: &Vec<u8>| {
                            (200, format!("Docker-Content-Digest: sha256:{}\r\n", digest_of(body)), body.clone())
                        };
                        state.files.get(path).map_or((404, String::new(), Vec::new()), found)
                    });
                let head = format!(
                    "HTTP/1.1 {status} X\r\n{headers}Content-Length: {}\r\nConnection: close\r\n\r\n",
                    body.len()
                );
                let _ = (&stream).write_all(&[head.as_bytes(), if method == "HEAD" { &[] } else { &body }].concat());
                state.requests.push(request);
            }
        };
        MockRegistry { port, state, thread: Some(os::thread::spawn("mock-registry", serve).unwrap()) }
    }

    /// Point the tag `one:1` at an index with one image.
    pub(crate) fn publish(&self, layers: &[&[u8]], user: &str) {
        let files = &mut self.state.lock().unwrap().files;
        let mut put = |place: &str, kind: &str, content: &[u8]| {
            let digest = format!("sha256:{}", digest_of(content));
            files.insert(format!("/v2/one/{place}/{digest}"), content.to_vec());
            json!({ "mediaType": format!("application/vnd.oci.image.{kind}"), "digest": digest, "size": content.len() })
        };
        let text = |value: Value| value.to_string().into_bytes();
        let layers = Vec::from_iter(layers.iter().map(|layer| put("blobs", "layer.v1.tar", layer)));
        let config = json!({
            "os": "linux", "architecture": Platform::host().architecture,
            "config": { "User": user, "Volumes": { "/data": {} }, "Labels": { "a": "b" }, "Healthcheck": { "Test": ["CMD", "true"] } },
            "rootfs": { "diff_ids": Vec::from_iter(layers.iter().map(|layer| &layer["digest"])) },
        });
        let config = put("blobs", "config.v1+json", &text(config));
        let manifest = json!({ "schemaVersion": 2, "mediaType": image::document::MANIFESTS[0], "config": config, "layers": layers });
        let manifests = [put("manifests", "manifest.v1+json", &text(manifest))];
        let index = json!({ "schemaVersion": 2, "mediaType": image::document::OCI_INDEX, "manifests": manifests });
        files.insert("/v2/one/manifests/1".to_owned(), text(index));
    }

    pub(crate) fn name(&self) -> Reference {
        Reference::parse(&format!("127.0.0.1:{}/one:1", self.port)).unwrap()
    }

    pub(crate) fn client(&self) -> Registry {
        Registry::open(&self.name(), plain()).unwrap()
    }

    pub(crate) fn take_requests(&self) -> Vec<String> {
        std::mem::take(&mut self.state.lock().unwrap().requests)
    }
}

impl Drop for MockRegistry {
    fn drop(&mut self) {
        self.state.lock().unwrap().is_stopped = true;
        let _ = TcpStream::connect(("127.0.0.1", self.port));
        let _ = self.thread.take().unwrap().join();
    }
}

pub(crate) fn plain() -> Options {
    Options { credentials: None, extra_cas: Vec::new(), plain_http: PlainHttp::Registry }
}

/// A cluster that is reached over a network: its layers are not read back.
#[derive(Default)]
pub(crate) struct MemoryCluster {
    pub(crate) layers: Mutex<Vec<Digest>>,
    artifacts: Mutex<Vec<Artifact>>,
}

impl MemoryCluster {
    pub(crate) fn pull(&self, name: &Reference, source: &dyn Source) -> Result<Transferred, ApiError> {
        let known = &self.artifacts.lock().unwrap().clone();
        let transfer = Transfer {
            name,
            origin: ImageOrigin::Registry,
            scope: ImageScope::Apps,
            platform: Platform::host(),
            source,
            destination: self,
            known,
            concurrency: 1,
        };
        transfer.run(&mut |_, _| {})
    }
}

impl Destination for MemoryCluster {
    fn has(&self, layer: &Digest) -> Result<bool, ApiError> {
        Ok(self.layers.lock().unwrap().contains(layer))
    }

    fn put(&self, layer: &Digest, content: &mut dyn Read) -> Result<(), ApiError> {
        std::io::copy(content, &mut std::io::sink()).map_err(|error| ApiError::new(Code::Syntax, error.to_string()))?;
        self.layers.lock().unwrap().push(layer.clone());
        Ok(())
    }

    fn get(&self, _: &Digest) -> Result<Option<Box<dyn Read + Send>>, ApiError> {
        Ok(None)
    }

    fn create(&self, image: Image, layers: Vec<Digest>, size: u64) -> Result<Artifact, ApiError> {
        if !layers.iter().all(|layer| self.has(layer) == Ok(true)) {
            return Err(ApiError::new(Code::PreconditionFailed, "a layer is missing"));
        }
        let artifact = Artifact {
            id: ArtifactId::parse(&os::entropy::uuid()).unwrap(),
            kind: ArtifactKind::Image,
            layers,
            size,
            image: Some(image),
            meta: [].into(),
            apps: [].into(),
            created_at: None,
        };
        self.artifacts.lock().unwrap().insert(0, artifact.clone());
        Ok(artifact)
    }
}
