use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::*;
use crate::document::{INDEXES, MANIFESTS};

/// A source in memory that can be made to lie.
#[derive(Default)]
struct FakeRegistry {
    parts: BTreeMap<String, Vec<u8>>,
    root: Vec<u8>,
}

impl FakeRegistry {
    fn put(&mut self, media_type: &str, value: &Value) -> Value {
        let bytes = serde_json::to_vec(value).unwrap();
        let digest = format!("sha256:{}", digest_of(&bytes));
        let descriptor = json!({ "mediaType": media_type, "digest": digest, "size": bytes.len() });
        self.parts.insert(digest, bytes);
        descriptor
    }

    /// An image for a processor with so many layers, which are numbered.
    fn image(&mut self, architecture: &str, layers: &[u8]) -> Value {
        let hex = |number: &u8| format!("sha256:{}", format!("{number:02x}").repeat(32));
        let config = json!({
            "architecture": architecture, "os": "linux",
            "config": { "Env": ["A=b=c"], "Cmd": ["run"], "ExposedPorts": { "443/tcp": {}, "80/tcp": {}, "53/udp": {} }, "Entrypoint": null },
            "rootfs": { "type": "layers", "diff_ids": layers.iter().map(hex).collect::<Vec<_>>() },
        });
        let config = self.put("application/vnd.oci.image.config.v1+json", &config);
        let layer = |number: &u8| json!({ "mediaType": "application/vnd.oci.image.layer.v1.tar", "digest": hex(number), "size": 1 });
        let layers: Vec<Value> = layers.iter().map(layer).collect();
        self.put(MANIFESTS[0], &json!({ "schemaVersion": 2, "config": config, "layers": layers }))
    }

    fn index(&mut self, images: &[(&str, Value)]) {
        let one = |(platform, image): &(&str, Value)| {
            let mut image = image.clone();
            let mut parts = platform.split('/');
            image["platform"] = json!({ "os": parts.next(), "architecture": parts.next(), "variant": parts.next() });
            image
        };
        let images: Vec<Value> = images.iter().map(one).collect();
        self.root =
            serde_json::to_vec(&json!({ "schemaVersion": 2, "mediaType": INDEXES[0], "manifests": images })).unwrap();
    }

    fn find(&self, architecture: &str) -> Result<Image, String> {
        let platform = Platform { os: "linux".into(), architecture: architecture.into(), variant: None };
        Image::find(self, &platform).map_err(|error| os::text::chain(&error))
    }

    fn part(&self, descriptor: &Descriptor) -> Vec<u8> {
        self.parts[&format!("sha256:{}", descriptor.digest().unwrap())].clone()
    }
}

impl Source for FakeRegistry {
    fn root(&self) -> Result<Root, SourceError> {
        Ok(Root::Document(Fetched { bytes: self.root.clone(), media_type: None }))
    }

    fn document(&self, descriptor: &Descriptor) -> Result<Fetched, SourceError> {
        Ok(Fetched { bytes: self.part(descriptor), media_type: Some(descriptor.media_type.clone()) })
    }

    fn blob(&self, descriptor: &Descriptor) -> Result<Box<dyn Read + Send + '_>, SourceError> {
        Ok(Box::new(io::Cursor::new(self.part(descriptor))))
    }
}

#[test]
fn variant_for_this_machine_is_chosen() {
    let mut registry = FakeRegistry::default();
    let (amd, arm, old) =
        (registry.image("amd64", &[1]), registry.image("arm64", &[1, 2]), registry.image("arm", &[1, 2, 3]));
    let note = registry.put("application/vnd.oci.image.manifest.v1+json", &json!({}));
    registry.index(&[
        ("unknown/unknown", note),
        ("linux/amd64/v3", old.clone()),
        ("linux/amd64", amd),
        ("linux/arm64/v8", arm),
        ("linux/arm/v6", old),
    ]);
    let layers = |architecture| registry.find(architecture).map(|image| image.layers.len());
    assert_eq!((layers("amd64"), layers("arm64"), layers("arm")), (Ok(1), Ok(2), Ok(3)));
    let error = layers("riscv64").unwrap_err();
    assert!(
        error.contains("linux/riscv64") && error.contains("linux/arm64/v8") && !error.contains("unknown"),
        "{error}"
    );
    let settings = registry.find("amd64").unwrap().settings;
    assert_eq!((settings.ports, settings.command, settings.entrypoint), (vec![80, 443], vec!["run".into()], vec![]));
    assert_eq!(settings.env["A"], "b=c");
}

#[test]
fn parts_that_are_not_what_is_named_are_refused() {
    let mut registry = FakeRegistry::default();
    let image = registry.image("amd64", &[1]);
    registry.index(&[("linux/amd64", image.clone())]);
    let digest = image["digest"].as_str().unwrap();
    let good = registry.parts[digest].clone();
    registry.parts.get_mut(digest).unwrap().push(b' ');
    assert!(registry.find("amd64").unwrap_err().contains("manifest does not match its digest"));
    registry.parts.insert(digest.to_owned(), good);
    for (name, bytes) in &mut registry.parts {
        if name != digest {
            bytes.push(b' ');
        }
    }
    assert!(registry.find("amd64").unwrap_err().contains("configuration does not match its digest"));
}

#[test]
fn image_for_another_machine_is_told_by_its_configuration() {
    let mut registry = FakeRegistry::default();
    let arm = registry.image("arm64", &[1]);
    registry.root = registry.parts[arm["digest"].as_str().unwrap()].clone();
    registry.root = String::from_utf8(registry.root.clone())
        .unwrap()
        .replacen('{', &format!("{{\"mediaType\":\"{}\",", MANIFESTS[0]), 1)
        .into();
    assert!(registry.find("amd64").unwrap_err().contains("it is for linux/arm64"));
    assert!(registry.find("arm64").is_ok());
}

#[test]
fn layer_that_occurs_twice_is_stacked_once_at_its_higher_place() {
    let mut registry = FakeRegistry::default();
    let image = registry.image("amd64", &[1, 9, 2, 9, 3]);
    registry.index(&[("linux/amd64", image)]);
    let layers = registry.find("amd64").unwrap().layers;
    let numbers: Vec<&str> = layers.iter().map(|layer| &layer.digest().as_str()[..2]).collect();
    assert_eq!(numbers, ["01", "02", "09", "03"]);
}

#[test]
fn lists_of_lists_end() {
    let mut registry = FakeRegistry::default();
    let mut inner = registry.image("amd64", &[1]);
    for _ in 0..6 {
        inner["platform"] = json!({ "os": "linux", "architecture": "amd64" });
        inner = registry.put(INDEXES[0], &json!({ "schemaVersion": 2, "manifests": [inner] }));
    }
    registry.index(&[("linux/amd64", inner)]);
    assert!(registry.find("amd64").unwrap_err().contains("nested indexes"));
}

#[test]
fn too_many_layers_are_refused() {
    let mut registry = FakeRegistry::default();
    let all: Vec<u8> = (0..=128).collect();
    let image = registry.image("amd64", &all);
    registry.index(&[("linux/amd64", image)]);
    assert!(registry.find("amd64").unwrap_err().contains("129 layers"));
}
