use host_types::ArtifactId;
use host_types::{Map, artifact::ArtifactKind};

use super::*;
use crate::digest_of;

fn artifact(name: &str, origin: ImageOrigin) -> Artifact {
    let image = Image::new(name.to_owned(), digest_of(name.as_bytes()), origin);
    Artifact {
        id: ArtifactId::parse(&os::entropy::uuid()).unwrap(),
        kind: ArtifactKind::Image,
        layers: Vec::new(),
        size: 0,
        image: Some(Image { index_digest: Some(digest_of(b"index")), ..image }),
        meta: Map::new(),
        apps: [].into(),
        created_at: None,
    }
}

#[test]
fn name_that_looks_local_is_not_pulled() {
    let imported = ["shop:1", "acme/billing:7", "localhost/worker:2", "redis:ours", "ghcr.io/acme/web:1"];
    let mut stored = Vec::from(imported.map(|name| artifact(name, ImageOrigin::File)));
    stored.push(artifact("brand-new:1", ImageOrigin::Registry));
    let check = |text: &str| check_pull(&Reference::parse(text).unwrap(), &stored, None);
    for text in [
        "nginx",
        "nginx:1.27",
        "node:22",
        "redis:7",
        "grafana/grafana",
        "docker.io/myapp",
        "docker.io/acme/billing:8",
        "ghcr.io/acme/web:2",
        "localhost:5000/x",
        "brand-new:2",
    ] {
        assert_eq!(check(text), Ok(()), "{text}");
    }
    for (text, hint) in [
        ("myapp", "write docker.io/library/myapp:latest"),
        ("myapp:v2", "--name myapp:v2"),
        ("library/myapp", "docker.io/library/myapp"),
        ("localhost/x", "add the port"),
        ("localhost/nginx", "add the port"),
        ("shop:2", "did you mean shop:1?"),
        ("shpo:1", "did you mean shop:1?"),
        ("worker:2", "did you mean localhost/worker:2?"),
        ("redis", "did you mean redis:ours?"),
        ("acme/billing:8", "did you mean acme/billing:7?"),
        ("acme/biling:7", "did you mean acme/billing:7?"),
        ("acne/billing:7", "did you mean acme/billing:7?"),
    ] {
        let error = check(text).unwrap_err();
        assert!(error.fault() == Fault::ImageNotFound && error.advice().contains(hint), "{text}: {error:?}");
    }
}

#[test]
fn digest_selects_a_manifest_or_its_index_within_one_repository() {
    let stored = [artifact("node:22", ImageOrigin::Registry)];
    let has = |text: String| find(&Reference::parse(&text).unwrap(), &stored).is_some();
    assert!(has(format!("node@sha256:{}", digest_of(b"node:22"))));
    assert!(has(format!("docker.io/library/node:20@sha256:{}", digest_of(b"index"))));
    assert!(!has(format!("node:22@sha256:{}", digest_of(b"other"))));
    assert!(!has(format!("python@sha256:{}", digest_of(b"index"))));
}

#[test]
fn mirror_keeps_the_repository_and_the_tag() {
    let mirrored = Reference::parse("node:22").unwrap().at_mirror("hub.example:5000/cache").unwrap();
    assert_eq!(mirrored.to_string(), "hub.example:5000/cache/library/node:22");
}
