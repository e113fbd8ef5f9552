//! The format of `docker save` before version 25, which ko, kaniko, Jib and Nix also write. `manifest.json` names the files of
//! each image, and an OCI manifest is derived from it.

use std::io::{self, Read};

use host_types::Digest;
use serde::Deserialize;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::{Layout, LayoutError, NAME, Section};
use crate::archive::Name;
use crate::config::Config;
use crate::document::{Descriptor, DocumentError, MANIFESTS};
use crate::limits::{DOCUMENT_BYTES_MAX, LAYER_BYTES_MAX};
use crate::reference::Reference;
use crate::{decode, digest_of};

const CONFIG_TYPE: &str = "application/vnd.oci.image.config.v1+json";
const LAYER_TYPE: &str = "application/vnd.oci.image.layer.v1.tar";

/// One image in `manifest.json`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Saved {
    config: String,
    repo_tags: Option<Vec<String>>,
    layers: Option<Vec<String>>,
}

fn describe(media_type: &str, digest: &Digest, size: u64) -> Value {
    json!({ "mediaType": media_type, "digest": format!("sha256:{digest}"), "size": size })
}

fn manifest_descriptor(digest: &Digest, size: usize, name: Option<&str>) -> Descriptor {
    let mut descriptor = describe(MANIFESTS[0], digest, size as u64);
    descriptor["annotations"] = json!(name.map(|name| json!({ NAME: name })));
    serde_json::from_value(descriptor).expect("a descriptor with all required fields")
}

impl Layout {
    /// Select one image of `manifest.json`, whose text is `list`.
    pub(super) fn open_saved(&mut self, list: &[u8], wanted: Option<&Reference>) -> Result<(), LayoutError> {
        let list: Vec<Saved> = serde_json::from_slice(list).map_err(|source| self.invalid(source))?;
        // Only the chosen image is read, so until then an image is identified by the name of its configuration.
        let id = |saved: &Saved| digest_of(saved.config.as_bytes());
        for saved in &list {
            let names = saved.repo_tags.as_deref().unwrap_or_default();
            let names = names.iter().map(|name| Some(name.as_str())).chain(names.is_empty().then_some(None));
            self.images.extend(names.map(|name| manifest_descriptor(&id(saved), 0, name)));
        }
        self.choose(wanted)?;
        let chosen = self.images.first().and_then(|image| image.digest().ok());
        if self.images.iter().any(|image| image.digest().ok() != chosen) {
            return Err(self.other("it has several images without a name; save only one"));
        }
        let saved = list.iter().find(|saved| Some(id(saved)) == chosen);
        let manifest = self.derive_manifest(saved.ok_or_else(|| self.other("its `manifest.json` lists no image"))?)?;
        self.images = vec![manifest_descriptor(&digest_of(&manifest), manifest.len(), self.name())];
        self.manifest = Some(manifest);
        Ok(())
    }

    fn derive_manifest(&mut self, saved: &Saved) -> Result<Vec<u8>, LayoutError> {
        let (name, content) = self.listed(&saved.config)?;
        let mut text = Vec::new();
        content.take(DOCUMENT_BYTES_MAX).read_to_end(&mut text).map_err(|source| self.unreadable(&name, source))?;
        let parsed: Config = serde_json::from_slice(&text).map_err(|source| self.invalid(source))?;
        let config = describe(CONFIG_TYPE, &digest_of(&text), text.len() as u64);
        self.blob_names.insert(digest_of(&text), name);
        let names = saved.layers.as_deref().unwrap_or_default();
        if names.len() != parsed.diff_ids().len() {
            return Err(self.other("its `manifest.json` and its configuration list different numbers of layers"));
        }
        let layers = names.iter().zip(parsed.diff_ids()).map(|(name, diff_id)| self.layer(name, diff_id));
        let layers = layers.collect::<Result<Vec<_>, _>>()?;
        Ok(json!({ "schemaVersion": 2, "mediaType": MANIFESTS[0], "config": config, "layers": layers })
            .to_string()
            .into())
    }

    /// The descriptor of a layer. The digest of a plain tar is its diff id, which is verified when the layer is read.
    fn layer(&mut self, name: &str, diff_id: &str) -> Result<Value, LayoutError> {
        let (name, mut content) = self.listed(name)?;
        let size = content.left;
        let is_compressed = decode::is_compressed(&mut content).map_err(|source| self.unreadable(&name, source))?;
        let known = diff_id.strip_prefix("sha256:").and_then(|hex| Digest::parse(hex).ok());
        let known = known.ok_or_else(|| self.other("its configuration has a digest that is not SHA-256"))?;
        let hashed = self.blob_names.iter().find(|(_, other)| **other == name);
        let digest = match hashed {
            _ if !is_compressed || size > LAYER_BYTES_MAX => known,
            Some((digest, _)) => digest.clone(),
            None => hash(self.listed(&name)?.1).map_err(|source| self.unreadable(&name, source))?,
        };
        let descriptor = describe(LAYER_TYPE, &digest, size);
        self.blob_names.insert(digest, name);
        Ok(descriptor)
    }

    /// The normalised name and the content of a file that `manifest.json` names.
    fn listed(&self, name: &str) -> Result<(String, Section), LayoutError> {
        let inside = Name::parse(name.as_bytes()).ok().filter(|_| !name.contains('\\'));
        let name = inside.ok_or_else(|| self.other("its `manifest.json` names a file outside it"))?.text();
        match self.open_file(&name)? {
            Some(content) => Ok((name, content)),
            None => Err(LayoutError::Missing { path: self.path.clone(), text: name }),
        }
    }

    fn other(&self, why: &'static str) -> LayoutError {
        LayoutError::Other { path: self.path.clone(), why }
    }

    fn invalid(&self, source: serde_json::Error) -> LayoutError {
        LayoutError::Index { path: self.path.clone(), source: DocumentError::Syntax { source } }
    }

    fn unreadable(&self, name: &str, source: io::Error) -> LayoutError {
        LayoutError::Read { path: self.path.join(name), source }
    }
}

fn hash(mut content: Section) -> io::Result<Digest> {
    let mut hash = Sha256::new();
    let mut buffer = vec![0; 64 << 10];
    loop {
        match content.read(&mut buffer)? {
            0 => return Ok(crate::digest(hash.finalize().as_slice())),
            got => hash.update(&buffer[..got]),
        }
    }
}
