//! Uploads a directory or an archive, and follows its build.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Cursor, Read};
use std::path::{Path, PathBuf};

use anyhow::Result;
use api::controller::BUILD_UPLOAD;
use appspec::next_release::Settings;
use flate2::Compression;
use flate2::read::GzEncoder;
use rpc::client::{Body, Client, with_query};
use types::Fault;
use types::app::App;
use types::process::quoted;
use types::units::format_size;

use super::files;
use super::pack::TarReader;
use super::private_files::{self, BuildFacts};
use crate::releases::builds::{self, CacheFlags};
use crate::support::context::Context;
use crate::support::failure::invalid;
use crate::support::term;

/// Source code, and the changes that take effect with it.
pub(super) struct Upload<'a> {
    pub(super) path: &'a Path,
    pub(super) included: &'a [PathBuf],
    pub(super) cache: &'a CacheFlags,
    pub(super) settings: &'a Settings,
    /// The config variables to set, and without a value those to remove.
    pub(super) variables: BTreeMap<String, Option<String>>,
    /// The ID of the release to start from.
    pub(super) from: Option<&'a str>,
    pub(super) facts: BuildFacts,
    pub(super) accept_worse: bool,
}

impl Upload<'_> {
    pub(super) fn send(&self, context: &Context, controller: &Client, app: &App) -> Result<()> {
        let Upload { path, included, .. } = *self;
        let unreadable = |error: io::Error| invalid(format!("cannot read {}: {error}", path.display()));
        let metadata = fs::metadata(path).map_err(unreadable)?;
        let (content, summary): (Box<dyn Read>, _) = match metadata.is_dir() {
            true => directory(path, included, &self.facts)?,
            false => (
                Box::new(fs::File::open(path).map_err(unreadable)?),
                format!("the archive {} ({})", path.display(), format_size(metadata.len())),
            ),
        };
        term::step(&format!("Uploading {summary} to {}", app.name));
        // Variables may be secret, so they precede the archive and stay out of the URL.
        let variables = if self.variables.is_empty() { Vec::new() } else { serde_json::to_vec(&self.variables)? };
        let query = self.query(variables.len())?;
        let query = Vec::from_iter(query.iter().map(|(name, value)| (*name, value.as_str())));
        let mut content = LocalContent { content: Box::new(Cursor::new(variables).chain(content)), error: None };
        let response = controller.request(
            &BUILD_UPLOAD.method,
            &with_query(BUILD_UPLOAD.fill(&[app.id.as_str()]), &query),
            &[("Content-Type", "application/octet-stream")],
            Body::Reader(&mut content),
        );
        match content.error {
            Some(error) => Err(invalid(format!("the upload was cancelled: {error}"))
                .hint("make the file readable, or exclude it in .gitignore")
                .into()),
            None => builds::follow(context, response?),
        }
    }

    fn query(&self, variables_bytes: usize) -> Result<Vec<(&'static str, String)>> {
        let real = self.path.canonicalize().unwrap_or_else(|_| self.path.to_owned());
        let mut arguments = vec![self.path.to_string_lossy()];
        arguments.extend(self.included.iter().flat_map(|name| ["--include".into(), name.to_string_lossy()]));
        let all = [
            ("subject", Some(format!("upload of {}", real.file_name().unwrap_or(real.as_os_str()).display()))),
            ("no_cache", self.cache.no_cache.then(|| "1".to_owned())),
            ("update_buildpacks", self.cache.update_buildpacks.then(|| "1".to_owned())),
            ("accept_worse", self.accept_worse.then(|| "1".to_owned())),
            ("settings", (!self.settings.is_empty()).then(|| serde_json::to_string(self.settings)).transpose()?),
            ("variables_bytes", (variables_bytes > 0).then(|| variables_bytes.to_string())),
            ("from", self.from.map(str::to_owned)),
            ("arguments", Some(quoted(&arguments)).filter(|text| text != ".")),
        ];
        Ok(all.into_iter().filter_map(|(name, value)| Some((name, value?))).collect())
    }
}

/// The compressed archive of a directory, and a description of its content.
fn directory(path: &Path, included: &[PathBuf], facts: &BuildFacts) -> Result<(Box<dyn Read>, String)> {
    let mut selection = files::select(path)?;
    private_files::remove(&mut selection, path, facts)
        .map_err(|error| invalid(format!("cannot read the .dockerignore of {}: {error}", path.display())))?;
    included.iter().try_for_each(|name| selection.include(path, name))?;
    for submodule in &selection.missing_submodules {
        let name = os::text::printable(&submodule.to_string_lossy(), 200);
        term::note(&format!("skipping the submodule {name}, which is not checked out: git submodule update --init"));
    }
    let count = selection.files.len();
    if count == 0 {
        let error = Fault::Validation.error(format!("{} has no files to deploy", path.display()));
        return Err(error.hint("check the path, and the patterns in .gitignore").into());
    }
    let size =
        format_size(selection.files.values().filter(|file| !file.is_placeholder).map(|file| file.metadata.len()).sum());
    let noun = if count == 1 { "file" } else { "files" };
    let summary = format!("{count} {noun} ({size}, excluding .git and ignored files) from {}", path.display());
    Ok((Box::new(GzEncoder::new(TarReader::new(path, selection), Compression::fast())), summary))
}

/// Records a local read error, which the HTTP client would report as a lost connection.
struct LocalContent {
    content: Box<dyn Read>,
    error: Option<String>,
}

impl Read for LocalContent {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let result = self.content.read(bytes);
        self.error = result.as_ref().err().map(ToString::to_string);
        result
    }
}
