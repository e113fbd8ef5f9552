//! Finds the variables that a build has written into the code, and that the target of a promotion sets differently.

use std::io::{self, Read};
use std::time::Duration;

use api::blobs::BlobClient;
use controller_core::build_variables::{embedded_in_image, embedded_in_slug, values_to_find};
use memchr::memmem;
use os::clock;
use stdx::Instant;
use types::ApiError;
use types::app::{App, Artifact, ArtifactKind, META_DOCKERFILE, Map, Release};
use types::compose::{META_BUILD, META_SERVICE};

use crate::records::state::Controller;
use crate::records::{releases, secrets};

/// The time for the search of a slug. The client waits for it.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(8);

/// The bytes that are searched at a time.
const PIECE_BYTES: u64 = 256 << 10;

/// The result of the comparison.
pub(crate) struct Embedded {
    pub(crate) names: Vec<String>,
    /// Whether a part of the slug could not be searched.
    pub(crate) is_partial: bool,
}

/// Compares the config that `release` of `source` was built with to that of `target`, whose values are sealed.
pub(crate) fn find(
    controller: &Controller,
    source: &App,
    release: &Release,
    target: Option<Release>,
) -> Result<Embedded, ApiError> {
    let target = target.map(|one| secrets::open(controller, one)).transpose()?.map(|one| one.env).unwrap_or_default();
    compare(controller, source, release, &target)
}

/// Whether the code may contain a value of its build's config that `target` does not have.
pub(crate) fn has_other_values(
    controller: &Controller,
    source: &App,
    release: &Release,
    target: &Map,
) -> Result<bool, ApiError> {
    compare(controller, source, release, target).map(|found| found.is_partial || !found.names.is_empty())
}

fn compare(controller: &Controller, source: &App, release: &Release, target: &Map) -> Result<Embedded, ApiError> {
    let artifacts = controller.artifacts(release)?;
    let is_built = |one: &&Artifact| one.kind == ArtifactKind::Slug || one.meta.contains_key(META_DOCKERFILE);
    let Some(artifact) = artifacts.first().filter(is_built) else {
        return Ok(Embedded { names: Vec::new(), is_partial: false });
    };
    // A change of the config builds nothing, so the oldest release with this code has the build's values.
    let all = releases::outlines(&controller.store, &source.id)?
        .into_iter()
        .rev()
        .filter(|one| one.artifacts == release.artifacts);
    // The one that the build of a project's service has made has no variables.
    let is_only_code = |one: &Release| one.meta.contains_key(META_BUILD) && !one.meta.contains_key(META_SERVICE);
    let mut all = all.map(|one| controller.release(one.id.as_str()).map(|row| row.value));
    let first = all.find(|one| !one.as_ref().is_ok_and(is_only_code)).transpose()?;
    let built = secrets::open(controller, first.unwrap_or_else(|| release.clone()))?.env;
    if artifact.kind != ArtifactKind::Slug {
        return Ok(Embedded { names: embedded_in_image(&built, target), is_partial: false });
    }
    let mut search = Search {
        missing: values_to_find(&built, target),
        found: Vec::new(),
        deadline: clock::now().after(SEARCH_TIMEOUT),
    };
    let blobs = BlobClient::service(&controller.run_dir);
    // The app's own files are above its dependencies.
    let searched = artifact.own_layers().iter().rev().try_for_each(|layer| {
        if search.missing.is_empty() {
            return Ok(());
        }
        let mut blob = blobs.get(layer).map_err(io::Error::other)?;
        let mut content = image::decode::decoded(&mut blob)?;
        search.read(&mut content)
    });
    Ok(Embedded { names: embedded_in_slug(&built, target, &search.found), is_partial: searched.is_err() })
}

/// A search of streams for several values. It unpacks nothing.
struct Search<'a> {
    missing: Vec<&'a str>,
    found: Vec<&'a str>,
    deadline: Instant,
}

impl Search<'_> {
    fn read(&mut self, content: &mut dyn Read) -> io::Result<()> {
        let overlap = self.missing.iter().map(|value| value.len()).max().unwrap_or(0);
        let mut window = Vec::new();
        while !self.missing.is_empty() && (&mut *content).take(PIECE_BYTES).read_to_end(&mut window)? > 0 {
            let is_present = |value: &mut &str| memmem::find(&window, value.as_bytes()).is_some();
            self.found.extend(self.missing.extract_if(.., is_present));
            window.drain(..window.len().saturating_sub(overlap));
            if clock::now() >= self.deadline {
                return Err(io::ErrorKind::TimedOut.into());
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn value_is_found_across_two_pieces() {
        let deadline = clock::now().after(Duration::from_hours(1));
        let mut search = Search { missing: vec!["absent", "https://example.com"], found: Vec::new(), deadline };
        search.read(&mut io::repeat(b' ').take(PIECE_BYTES - 5).chain(&b"https://example.com"[..])).unwrap();
        assert_eq!((search.found, search.missing), (vec!["https://example.com"], vec!["absent"]));
    }
}
