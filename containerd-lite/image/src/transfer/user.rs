//! Resolves an image's user while reading as few stored layers as possible.
//!
//! An artifact records the layers that change its accounts. An image with the same such layers and the same `USER` has the same ids.

use host_types::artifact::Artifact;
use host_types::{ApiError, Code, Digest};

use crate::accounts::Traces;
use crate::{Accounts, Image, Layer, User};

/// The user, and the layers that change the accounts. `traces` has those of the layers that were read already.
pub(super) fn resolve(
    found: &Image,
    traces: Vec<Option<Traces>>,
    known: &[Artifact],
    read: &dyn Fn(&Layer) -> Result<Traces, ApiError>,
) -> Result<(User, Vec<Digest>), ApiError> {
    let recorded = |layer: &Digest| {
        let mut having = known.iter().filter(|artifact| artifact.layers.contains(layer));
        having.find_map(|artifact| Some(artifact.image.as_ref()?.account_layers.as_ref()?.contains(layer)))
    };
    let mut changing = Vec::new();
    for (layer, traces) in found.layers.iter().zip(traces) {
        let traces = match (traces, recorded(layer.digest())) {
            (Some(traces), _) => Some(traces),
            (None, Some(false)) => continue,
            (None, Some(true)) => None,
            (None, None) => Some(read(layer)?),
        };
        if traces.as_ref().is_none_or(|traces| *traces != Traces::default()) {
            changing.push((layer, traces));
        }
    }
    let digests = Vec::from_iter(changing.iter().map(|(layer, _)| layer.digest().clone()));
    let settings = &found.settings;
    let same = known.iter().filter_map(|artifact| artifact.image.as_ref()).find(|image| {
        let has_home = image.has_default_home || settings.env.contains_key("HOME");
        image.account_layers.as_ref() == Some(&digests) && image.user == settings.user && has_home
    });
    if let Some(image) = same {
        let home = image.env.get("HOME").cloned().unwrap_or_default();
        return Ok((User { uid: image.uid, gid: image.gid, groups: image.groups.clone(), home }, digests));
    }
    let mut accounts = Accounts::default();
    for (layer, traces) in changing {
        accounts.add(traces.map_or_else(|| read(layer), Ok)?);
    }
    let user = accounts.find(&settings.user).map_err(|error| ApiError::new(Code::ImageInvalid, error.to_string()))?;
    Ok((user, digests))
}
