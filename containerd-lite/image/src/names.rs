//! Finds the stored image that a reference means, and decides whether a missing one may be pulled.
//!
//! Anyone can publish under a free name on Docker Hub, so a mistyped local name must not become a pull.

use host_types::artifact::{Artifact, Image, ImageOrigin};
use host_types::{ApiError, Fault};

use crate::reference::{HUB, Reference};

/// The repositories in Docker Hub's `library` namespace.
const OFFICIAL: &str = include_str!("names/official.txt");

/// The registry in the names that podman and buildah give to local images.
const LOCAL_REGISTRY: &str = "localhost";

/// Whether a reference means this image.
#[must_use]
pub fn means(name: &Reference, image: &Image) -> bool {
    let Ok(own) = Reference::parse(&image.name) else { return false };
    name.is_in_repository_of(&own)
        && match name.digest() {
            Some(digest) => [Some(&image.digest), image.index_digest.as_ref(), own.digest()].contains(&Some(digest)),
            None => name.tag() == own.tag(),
        }
}

/// The first of `stored` that a reference means.
#[must_use]
pub fn find<'a>(name: &Reference, stored: &'a [Artifact]) -> Option<&'a Artifact> {
    stored.iter().find(|artifact| artifact.image.as_ref().is_some_and(|image| means(name, image)))
}

/// Whether the registry cannot have a newer image of that name. An imported image is in no registry, and its name there may
/// belong to someone else.
#[must_use]
pub fn is_final(name: &Reference, artifact: &Artifact) -> bool {
    name.digest().is_some() || artifact.image.as_ref().is_some_and(|image| image.origin == ImageOrigin::File)
}

/// Checks that a name which none of `stored` has may be looked up in its registry. `app` is for the hint.
///
/// # Errors
/// If the name looks local.
pub fn check_pull(name: &Reference, stored: &[Artifact], app: Option<&str>) -> Result<(), ApiError> {
    let names = |origin| {
        let images = stored.iter().filter_map(|artifact| artifact.image.as_ref());
        Vec::from_iter(
            images.filter(|image| image.origin == origin).filter_map(|image| Reference::parse(&image.name).ok()),
        )
    };
    let imported = names(ImageOrigin::File);
    let Some(reason) = looks_local(name, &imported, &names(ImageOrigin::Registry)) else { return Ok(()) };
    let similar = imported.iter().find(|other| is_similar(name, other));
    let similar = similar.map(|other| format!("did you mean {other}? Otherwise ")).unwrap_or_default();
    let app = app.map(|app| format!(" --app {app}")).unwrap_or_default();
    let pull = match name.registry() {
        HUB => format!("write {} to pull it from Docker Hub", name.qualified()),
        _ => "add the port to pull it from a registry on this machine".to_owned(),
    };
    Err(Fault::ImageNotFound
        .error(format!("image {name} is not in the cluster, and was not pulled: {reason}"))
        .hint(format!("{similar}import it with `slipway image import PATH --name {name}{app}`, or {pull}")))
}

/// Whether a name is that of an official image of Docker Hub.
#[must_use]
pub fn is_official(name: &Reference) -> bool {
    name.library_name().is_some_and(|short| OFFICIAL.split_whitespace().any(|official| official == short))
}

/// The reason that a name is taken for a local one.
fn looks_local(name: &Reference, imported: &[Reference], pulled: &[Reference]) -> Option<&'static str> {
    if name.registry() == LOCAL_REGISTRY && !pulled.iter().any(|other| other.is_in_repository_of(name)) {
        return Some("localhost/ marks a local image");
    }
    if name.is_qualified() || pulled.iter().any(|other| other.is_in_repository_of(name)) {
        return None;
    }
    let is_imported = imported.iter().any(|other| other.is_in_repository_of(name));
    match name.library_name() {
        Some(_) if is_official(name) => {
            (is_imported && name.tag() == Some("latest")).then_some("it was imported with another tag")
        }
        _ if is_imported => Some("it was imported with another tag"),
        Some(_) => Some("it names no registry, and is not an official image of Docker Hub"),
        // A digest cannot be published by someone else.
        None if name.digest().is_some() => None,
        None => imported.iter().any(|other| is_similar(name, other)).then_some("it resembles an imported image"),
    }
}

/// Whether two repositories differ by at most one typing error, or only by podman's prefix.
fn is_similar(name: &Reference, other: &Reference) -> bool {
    let short = |name: &Reference| name.library_name().unwrap_or(name.repository()).to_owned();
    let is_local = |name: &Reference| [HUB, LOCAL_REGISTRY].contains(&name.registry());
    is_local(name) && is_local(other) && is_within_one_edit(short(name).as_bytes(), short(other).as_bytes())
}

/// Whether one insertion, deletion, substitution or swap of neighbours turns one text into the other.
fn is_within_one_edit(one: &[u8], other: &[u8]) -> bool {
    let common = one.iter().zip(other).take_while(|(a, b)| a == b).count();
    match (&one[common..], &other[common..]) {
        ([], [] | [_]) | ([_], []) => true,
        ([a, b, one @ ..], [c, d, other @ ..]) if (a, b) == (d, c) && one == other => true,
        (one @ [_, one_rest @ ..], other @ [_, other_rest @ ..]) => {
            one_rest == other_rest || one == other_rest || one_rest == other
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests;
