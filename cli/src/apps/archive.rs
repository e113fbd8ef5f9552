//! The export format: a tar archive with `app.json`, which describes the app, followed by its layers, each named by its SHA-256.
//!
//! An archive is untrusted and is read as a stream. It may hold only the layers that `app.json` names, each once, and sizes are bounded.
//! The blob store verifies each layer's digest.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};

use anyhow::{Context as _, Result};
use api::archive::{LAYERS, append, document, layer_of, versioned};
use api::controller::Task;
use serde::{Deserialize, Serialize};
use stdx::IntoTree as _;
use types::app::{App, Artifact, Release};
use types::route::Route;
use types::secret::HIDDEN;
use types::{ApiError, AppName, Code, Digest, ProcessType};

/// The version of the format.
pub(crate) const VERSION: u32 = 1;

const CONTENTS: &str = "app.json";

/// The maximum number of routes, tasks, links or artifacts.
const OBJECTS_MAX: usize = 500;

/// The description of an exported app.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Contents {
    /// See [`VERSION`].
    pub(crate) version: u32,
    /// RFC 3339.
    pub(crate) exported_at: String,
    /// The domain of the exporting cluster.
    pub(crate) domain: String,
    pub(crate) app: App,
    /// The current release. Omitted values are `[hidden]`.
    #[serde(default)]
    pub(crate) release: Option<Release>,
    #[serde(default)]
    pub(crate) artifacts: Vec<Artifact>,
    #[serde(default)]
    pub(crate) processes: BTreeMap<ProcessType, u32>,
    #[serde(default)]
    pub(crate) routes: Vec<Route>,
    #[serde(default)]
    pub(crate) tasks: Vec<Task>,
    #[serde(default)]
    pub(crate) links: Vec<AppName>,
}

impl Contents {
    /// The layers that follow in the archive.
    pub(crate) fn layers(&self) -> BTreeSet<Digest> {
        self.artifacts.iter().flat_map(Artifact::own_layers).cloned().into_set()
    }

    /// The variables of the release, and those of its process types.
    pub(crate) fn environments(&mut self) -> impl Iterator<Item = &mut types::app::Map> {
        let release = self.release.iter_mut();
        release.flat_map(|release| {
            std::iter::once(&mut release.env).chain(release.processes.values_mut().map(|spec| &mut spec.env))
        })
    }

    /// The variables whose values were omitted.
    pub(crate) fn hidden(&self) -> BTreeSet<String> {
        let all = self
            .release
            .iter()
            .flat_map(|release| std::iter::once(&release.env).chain(release.processes.values().map(|spec| &spec.env)));
        all.flatten().filter(|(_, value)| *value == HIDDEN).map(|(name, _)| name.clone()).into_set()
    }
}

fn refused(why: impl std::fmt::Display) -> anyhow::Error {
    let error = ApiError::new(Code::Validation, format!("the file is not an app export: {why}"));
    error.hint("`slipway export -f FILE` writes an export; this file may have been damaged in transit").into()
}

/// Writes an archive.
pub(crate) struct Writer<W: Write> {
    tar: tar::Builder<W>,
}

impl<W: Write> Writer<W> {
    pub(crate) fn new(out: W, contents: &Contents) -> Result<Writer<W>> {
        let text = serde_json::to_vec_pretty(contents).context("encode the app as JSON")?;
        let mut writer = Writer { tar: tar::Builder::new(out) };
        writer.add(CONTENTS, text.len() as u64, &mut text.as_slice())?;
        Ok(writer)
    }

    /// Add a layer of `size` bytes.
    pub(crate) fn layer(&mut self, digest: &Digest, size: u64, content: &mut dyn Read) -> Result<()> {
        self.add(&format!("{LAYERS}{digest}"), size, content)
    }

    fn add(&mut self, name: &str, size: u64, content: &mut dyn Read) -> Result<()> {
        append(&mut self.tar, name, size, content).with_context(|| format!("write {name}"))
    }

    pub(crate) fn finish(self) -> Result<W> {
        self.tar.into_inner().context("finish the archive")
    }
}

/// Read an archive. `begin` receives the app's description, and then `store` receives each layer with its size.
pub(crate) fn read(
    input: &mut dyn Read,
    begin: &mut dyn FnMut(&Contents) -> Result<()>,
    store: &mut dyn FnMut(&Digest, u64, &mut dyn Read) -> Result<()>,
) -> Result<Contents> {
    let mut tar = tar::Archive::new(input);
    // Tar extension headers have no size limit, and exports never contain them.
    let mut entries = tar.entries().map_err(refused)?.raw(true);
    let first = entries.next().ok_or_else(|| refused("it is empty"))?;
    let contents = contents(first.map_err(refused)?)?;
    begin(&contents)?;
    let mut left = contents.layers();
    for entry in entries {
        let mut entry = entry.map_err(refused)?;
        let digest = layer_of(&entry).ok_or_else(|| refused("there is more in it than layers"))?;
        if !left.remove(&digest) {
            return Err(refused(format!("layer {} is not the app's, or there twice", digest.short())));
        }
        let size = entry.header().entry_size().map_err(refused)?;
        store(&digest, size, &mut entry)?;
    }
    match left.first() {
        Some(digest) => Err(refused(format!("it ends before layer {}", digest.short()))),
        None => Ok(contents),
    }
}

fn contents(mut entry: tar::Entry<'_, impl Read>) -> Result<Contents> {
    let text = document(&mut entry, CONTENTS).map_err(refused)?;
    let contents: Contents = versioned(&text, VERSION).map_err(refused)?;
    let most = contents.routes.len().max(contents.tasks.len()).max(contents.links.len()).max(contents.artifacts.len());
    if most > OBJECTS_MAX {
        return Err(refused(format!("it has over {OBJECTS_MAX} objects of a kind")));
    }
    Ok(contents)
}

#[cfg(test)]
mod tests;
