//! Transfers to a cluster: the requests that they need, throttling, and the relay through an untrusted process.

use std::io::{self, BufReader};
use std::sync::Mutex;

use host_types::{ApiError, Fault};
use image::registry::{Credentials, Options};
use image::relay::{self, Relay};
use image::transfer::Transferred;
use image::{Reference, digest_of};

use crate::mock::{MemoryCluster, MockRegistry, blob_path, layer, plain};

const PASSWD: &str = "web:x:101:102::/srv:/bin/sh\nother:x:7:8::/other:/bin/sh\n";

#[test]
fn next_version_needs_only_its_new_layers_and_an_unchanged_tag_one_head() {
    let registry = MockRegistry::start(|_, _| None);
    let cluster = MemoryCluster::default();
    let layers = [layer("etc/passwd", PASSWD), layer("lib", "large"), layer("app", "1"), layer("app", "2")];
    let [base, lib, first, second] = layers.each_ref().map(Vec::as_slice);
    // The image, and the indexes of the layers that were downloaded.
    let pull = |stack: &[&[u8]], user: &str| {
        registry.publish(stack, user);
        let image = cluster.pull(&registry.name(), &registry.client()).unwrap().artifact.image.unwrap();
        let requests = registry.take_requests();
        (image, Vec::from_iter((0..4).filter(|at| requests.contains(&format!("GET {}", blob_path(&layers[*at]))))))
    };
    let (image, read) = pull(&[base, lib, first], "web");
    assert_eq!((image.uid, image.env["HOME"].as_str(), read), (101, "/srv", vec![0, 1, 2]));
    assert!(image.has_default_home && image.healthcheck.is_some() && image.user == "web", "{image:?}");
    assert_eq!((image.volumes, image.labels["a"].as_str()), (vec!["/data".to_owned()], "b"));

    assert_eq!(cluster.pull(&registry.name(), &registry.client()).unwrap().sent_bytes, None);
    assert_eq!(registry.take_requests(), ["HEAD /v2/one/manifests/1"]);

    let (image, read) = pull(&[base, lib, second], "web");
    assert_eq!((image.uid, image.gid, image.env["HOME"].as_str(), read), (101, 102, "/srv", vec![3]));
    let (image, read) = pull(&[base, lib, second], "other");
    assert_eq!((image.uid, image.env["HOME"].as_str(), read), (7, "/other", vec![0]), "only the accounts are read");

    cluster.layers.lock().unwrap().retain(|stored| *stored != digest_of(lib));
    assert_eq!(pull(&[base, lib, first], "web").1, [1], "a layer that was deleted is sent again");
}

#[test]
fn throttled_requests_are_repeated_with_a_reason() {
    static LINES: Mutex<Vec<String>> = Mutex::new(Vec::new());
    let tokens = MockRegistry::start(|_, is_first| is_first.then(|| (429, "Retry-After: 1\r\n".into(), Vec::new())));
    tokens.state.lock().unwrap().files.insert("/token".into(), br#"{"token": "t"}"#.to_vec());
    let challenge = format!("WWW-Authenticate: Bearer realm=\"http://127.0.0.1:{}/token\"\r\n", tokens.port);
    let content = layer("app", "1");
    let path = blob_path(&content);
    let registry = MockRegistry::start(move |head, is_first| {
        // The server's clock is decades behind, and the date counts by that clock.
        let dates = "Date: Sun, 06 Nov 1994 08:49:37 GMT\r\nRetry-After: Sun, 06 Nov 1994 08:49:39 GMT\r\n";
        let unauthorized = (!head.contains("Bearer t")).then(|| (401, challenge.clone(), Vec::new()));
        unauthorized.or_else(|| (is_first && head.contains(&path)).then(|| (503, dates.into(), Vec::new())))
    });
    registry.publish(&[&content], "");
    let client = registry.client().reporting(|line| LINES.lock().unwrap().push(line.to_owned()));
    MemoryCluster::default().pull(&registry.name(), &client).unwrap();
    let expected = [
        format!("127.0.0.1:{} limits requests (status 429): waiting 1 s", tokens.port),
        format!("127.0.0.1:{} is unavailable (status 503): waiting 2 s", registry.port),
    ];
    assert_eq!(*LINES.lock().unwrap(), expected);
}

#[test]
fn wait_beyond_the_bound_fails_at_once() {
    let registry = MockRegistry::start(|_, _| Some((429, "Retry-After: 21600\r\n".into(), Vec::new())));
    let error = MemoryCluster::default().pull(&registry.name(), &registry.client()).unwrap_err();
    assert!(
        error.message.contains("429 and demands a wait of 21600 s") && error.advice().contains("log in"),
        "{error:?}"
    );
    assert_eq!(registry.take_requests().len(), 1);
}

/// Pull through a relay, and return the replies that it sent.
fn relayed(cluster: &MemoryCluster, name: &Reference, options: Options) -> (Result<Transferred, ApiError>, Vec<u8>) {
    struct Recorder<'a>(io::PipeWriter, &'a mut Vec<u8>);
    impl io::Write for Recorder<'_> {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.1.extend(bytes);
            self.0.write_all(bytes).and(Ok(bytes.len()))
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    let (requests_in, requests) = io::pipe().unwrap();
    let (replies, replies_out) = io::pipe().unwrap();
    let mut record = Vec::new();
    let result = std::thread::scope(|scope| {
        let mut output = Recorder(replies_out, &mut record);
        os::thread::scoped(scope, "relay", move || relay::serve(&mut BufReader::new(requests_in), &mut output, |_| {}))
            .unwrap();
        cluster.pull(name, &Relay::open(BufReader::new(replies), requests, name, options)?)
    });
    (result, record)
}

#[test]
fn relay_stores_no_damaged_layer_and_repeats_no_password() {
    let registry = MockRegistry::start(|_, _| None);
    let cluster = MemoryCluster::default();
    let content = layer("app", "1");
    registry.publish(&[&content], "");
    registry.state.lock().unwrap().files.insert(blob_path(&content), layer("app", "2"));
    let error = relayed(&cluster, &registry.name(), plain()).0.unwrap_err();
    assert!(error.message.contains("does not match the manifest's digest"), "{error}");
    assert!(cluster.layers.lock().unwrap().is_empty());

    registry.state.lock().unwrap().files.remove(&blob_path(&content));
    assert_eq!(relayed(&cluster, &registry.name(), plain()).0.unwrap_err().fault(), Fault::ImageNotFound);

    let echo = MockRegistry::start(|_, _| Some((403, String::new(), br#"{"details": "bad hunter2"}"#.to_vec())));
    let credentials = Some(Credentials::Password { username: "ci".into(), password: "hunter2".into() });
    let error = relayed(&cluster, &echo.name(), Options { credentials, ..plain() }).0.unwrap_err();
    assert!(error.fault() == Fault::RegistryUnauthorized && error.message.ends_with("bad ***"), "{error}");
}

#[test]
fn fuzz_relay_replies_give_the_pinned_image_or_an_error() {
    let registry = MockRegistry::start(|_, _| None);
    registry.publish(&[&layer("etc/passwd", PASSWD)], "web");
    let index = registry.state.lock().unwrap().files["/v2/one/manifests/1"].clone();
    let name = Reference::parse(&format!("{}@sha256:{}", registry.name(), digest_of(&index))).unwrap();
    registry.state.lock().unwrap().files.insert(format!("/v2/one/manifests/sha256:{}", digest_of(&index)), index);
    let (genuine, replies) = relayed(&MemoryCluster::default(), &name, plain());
    let genuine = genuine.unwrap().artifact;
    let mut refused = 0;
    for seed in 0..400 {
        let mut rng = stdx::Rng::new(seed);
        let mut replies = replies.clone();
        let at = rng.index(replies.len());
        match seed % 4 {
            0 => replies.truncate(at),
            1 => replies.insert(at, b'9'),
            _ => replies[at] ^= 1 << rng.index(8),
        }
        let cluster = MemoryCluster::default();
        match Relay::open(replies.as_slice(), io::sink(), &name, plain()).and_then(|relay| cluster.pull(&name, &relay))
        {
            Ok(pulled) => assert_eq!(
                (&pulled.artifact.image, &pulled.artifact.layers),
                (&genuine.image, &genuine.layers),
                "seed {seed}"
            ),
            Err(_) => refused += 1,
        }
    }
    assert!(refused > 350, "{refused}");
}
