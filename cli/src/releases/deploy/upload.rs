//! Uploads a directory or an archive, and follows its build.

use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use anyhow::Result;
use api::controller::BUILD_UPLOAD;
use api::next_release::Settings;
use flate2::Compression;
use flate2::read::GzEncoder;
use rpc::client::{Body, with_query};
use types::Fault;
use types::units::format_size;

use super::files;
use super::pack::TarReader;
use crate::releases::builds::{self, CacheFlags};
use crate::support::context::Context;
use crate::support::failure::invalid;
use crate::support::term;

pub(super) fn deploy(
    context: &Context,
    path: &Path,
    included: &[PathBuf],
    flags: &CacheFlags,
    settings: &Settings,
) -> Result<()> {
    let unreadable = |error: io::Error| invalid(format!("cannot read {}: {error}", path.display()));
    let metadata = fs::metadata(path).map_err(unreadable)?;
    let controller = context.controller()?;
    let app = context.app(&controller)?;
    let (content, summary): (Box<dyn Read>, _) = match metadata.is_dir() {
        true => directory(path, included)?,
        false if !included.is_empty() => return Err(invalid("--include applies only to a directory").into()),
        false => (
            Box::new(fs::File::open(path).map_err(unreadable)?),
            format!("the archive {} ({})", path.display(), format_size(metadata.len())),
        ),
    };
    term::step(&format!("Uploading {summary} to {}", app.name));
    let real = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let subject = format!("upload of {}", real.file_name().unwrap_or(real.as_os_str()).display());
    let switches = [("no_cache", flags.no_cache), ("update_buildpacks", flags.update_buildpacks)];
    let switches = switches.into_iter().filter_map(|(name, is_set)| is_set.then_some((name, "1")));
    let settings = (!settings.is_empty()).then(|| serde_json::to_string(settings)).transpose()?;
    let settings = settings.as_deref().map(|json| ("settings", json));
    let query = Vec::from_iter(switches.chain([("subject", subject.as_str())]).chain(settings));
    let mut content = LocalContent { content, error: None };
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

/// The compressed archive of a directory, and a description of its content.
fn directory(path: &Path, included: &[PathBuf]) -> Result<(Box<dyn Read>, String)> {
    let mut selection = files::select(path)?;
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
    let size = format_size(selection.files.values().map(|file| file.metadata.len()).sum());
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
