//! Pulls from a real registry.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use image::registry::PlainHttp;
use testkit::TempDir;

use crate::bed::{Server, Setup, TestCa, make_image, options, pull, run};

#[test]
fn image_is_pulled_by_tag_and_by_digest_however_it_is_compressed() {
    let dir = TempDir::new("pull");
    let layout = make_image(dir.path());
    let server = Server::start(&Setup::default());
    server.push(&layout, "team/app:gzip", &[]);
    let zstd = dir.path().join("zstd");
    let from = format!("oci:{}", layout.display());
    run("skopeo", &["copy", "--dest-compress-format=zstd", &from, &format!("oci:{}:1.0", zstd.display())]);
    // Else it finds that the registry has the same content already, compressed otherwise.
    server.push(&zstd, "team/app:zstd", &["--preserve-digests"]);
    server.push(&layout, "team/app:docker", &["--format=v2s2"]);
    let first = pull(&server.name("team/app:gzip"), options()).unwrap();
    assert_eq!(first.image.layers.len(), 2);
    let settings = &first.image.settings;
    assert_eq!(
        (settings.entrypoint.as_slice(), settings.ports.as_slice()),
        (&["/bin/busybox".to_owned()][..], &[8000][..])
    );
    let user = first.accounts.find(&settings.user).unwrap();
    assert_eq!((user.uid, user.gid, user.home.as_str()), (101, 102, "/srv"));
    for tag in ["zstd", "docker"] {
        let other = pull(&server.name(&format!("team/app:{tag}")), options()).unwrap();
        assert_ne!(other.image.digest, first.image.digest, "{tag} is another manifest");
        assert_eq!(other.bytes, first.bytes, "with the same content");
    }
    let by_digest = format!("team/app@sha256:{}", first.image.digest);
    assert_eq!(pull(&server.name(&by_digest), options()).unwrap().image.digest, first.image.digest);
    let missing = pull(&server.name("team/app:none"), options()).err().unwrap();
    assert!(missing.contains("has no localhost") && missing.contains("team/app:none"), "{missing}");
}

#[test]
fn list_of_images_gives_the_one_for_this_machine() {
    let dir = TempDir::new("pull");
    let layout = make_image(dir.path());
    let server = Server::start(&Setup::default());
    // The same image for a machine that this is not, and a list of both.
    let image = format!("{}:1.0", layout.display());
    let other = format!("{}:other", layout.display());
    run("umoci", &["config", "--image", &image, "--tag", "other", "--architecture=mips", "--no-history"]);
    let text = std::fs::read_to_string(layout.join("index.json")).unwrap();
    let mut index: serde_json::Value = serde_json::from_str(&text).unwrap();
    let host = image::Platform::host();
    for one in index["manifests"].as_array_mut().unwrap() {
        let is_other = one["annotations"]["org.opencontainers.image.ref.name"] == "other";
        let architecture = if is_other { "mips" } else { &host.architecture };
        one["platform"] = serde_json::json!({ "os": "linux", "architecture": architecture });
        one.as_object_mut().unwrap().remove("annotations");
    }
    assert_eq!(index["manifests"].as_array().unwrap().len(), 2, "{other} is the second");
    let list = serde_json::to_vec(&index).unwrap();
    let name = image::digest_of(&list);
    std::fs::write(layout.join("blobs/sha256").join(name.as_str()), &list).unwrap();
    let top = serde_json::json!({ "schemaVersion": 2, "manifests": [{
        "mediaType": "application/vnd.oci.image.index.v1+json", "digest": format!("sha256:{name}"), "size": list.len(),
        "annotations": { "org.opencontainers.image.ref.name": "all" },
    }] });
    std::fs::write(layout.join("index.json"), top.to_string()).unwrap();
    server.push(&layout, "app", &["--all"]);
    let pulled = pull(&server.name("app"), options()).unwrap();
    assert_eq!(pulled.image.layers.len(), 2);
}

#[test]
fn registry_with_tls_needs_an_authority_that_is_believed() {
    let dir = TempDir::new("pull");
    let layout = make_image(dir.path());
    let authority = TestCa::new(dir.path());
    let server = Server::start(&Setup { tls: Some(&authority), auth: String::new() });
    server.push(&layout, "app", &[]);
    let name = server.name("app");
    let believed = image::registry::Options { extra_cas: authority.pem(), ..options() };
    assert_eq!(pull(&name, believed.clone()).unwrap().image.layers.len(), 2);
    let refused = pull(&name, options()).err().unwrap();
    assert!(refused.contains("certificate of localhost") && refused.contains("signed by an unknown CA"), "{refused}");
    // The certificate names localhost and no address.
    let by_address = image::Reference::parse(&format!("127.0.0.1:{}/app", server.port)).unwrap();
    assert!(pull(&by_address, believed).err().unwrap().contains("do not include this host"));
    let plain = image::registry::Options { plain_http: PlainHttp::Registry, ..options() };
    assert!(pull(&name, plain).is_err(), "it does not speak HTTP");
}

#[test]
fn registry_with_a_certificate_of_its_own_is_believed_when_that_is_given() {
    let dir = TempDir::new("pull");
    let layout = make_image(dir.path());
    let authority = TestCa::alone(dir.path());
    let server = Server::start(&Setup { tls: Some(&authority), auth: String::new() });
    server.push(&layout, "app", &[]);
    let believed = image::registry::Options { extra_cas: authority.pem(), ..options() };
    assert_eq!(pull(&server.name("app"), believed.clone()).unwrap().image.layers.len(), 2);
    // It speaks for its own name alone, and only it speaks for itself.
    let by_address = image::Reference::parse(&format!("127.0.0.1:{}/app", server.port)).unwrap();
    assert!(pull(&by_address, believed).err().unwrap().contains("is not trusted"));
    let other = TempDir::new("other");
    let another = image::registry::Options { extra_cas: TestCa::alone(other.path()).pem(), ..options() };
    assert!(pull(&server.name("app"), another).err().unwrap().contains("is not trusted: it is self-signed"));
}

#[test]
fn broken_download_goes_on_where_it_broke() {
    let dir = TempDir::new("pull");
    let layout = make_image(dir.path());
    let server = Server::start(&Setup::default());
    server.push(&layout, "app", &[]);
    let line = Line::start(server.port, 200_000);
    let name = image::Reference::parse(&format!("127.0.0.1:{}/app", line.port)).unwrap();
    let pulled = pull(&name, options()).unwrap();
    assert_eq!(pulled.image.layers.len(), 2);
    assert!(line.connections.load(Ordering::SeqCst) > 4, "the line broke several times");
}

/// A line to a server that breaks after so many bytes of each answer.
struct Line {
    port: u16,
    connections: Arc<AtomicU32>,
}

impl Line {
    fn start(server: u16, bytes: u64) -> Line {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let connections = Arc::new(AtomicU32::new(0));
        let count = Arc::clone(&connections);
        os::thread::spawn("line", move || {
            for client in listener.incoming() {
                let (Ok(client), Ok(server)) = (client, TcpStream::connect(("127.0.0.1", server))) else { return };
                count.fetch_add(1, Ordering::SeqCst);
                let (from, to) = (client.try_clone().unwrap(), server.try_clone().unwrap());
                os::thread::spawn("line-up", move || carry(from, to, u64::MAX)).unwrap();
                os::thread::spawn("line-down", move || carry(server, client, bytes)).unwrap();
            }
        })
        .unwrap();
        Line { port, connections }
    }
}

fn carry(from: TcpStream, mut to: TcpStream, bytes: u64) {
    let mut part = [0; 16 * 1024];
    let mut input = (&from).take(bytes);
    while let Ok(got @ 1..) = input.read(&mut part) {
        if to.write_all(&part[..got]).is_err() {
            break;
        }
    }
    let _ = from.shutdown(std::net::Shutdown::Both);
    let _ = to.shutdown(std::net::Shutdown::Both);
}
