//! `init --layers`: take the first stack layers from a release, instead of building them from a mirror.

use std::path::PathBuf;

use anyhow::Result;
use cli::support::failure::invalid;
use cli::support::term;
use containerd_lite::stack::{StackOptions, bundle};
use hostd::config::Config;
use types::ApiError;

use crate::commands::upgrade::source::{Source, Trust};

const HINT: &str =
    "give the URL or the directory of this version's release, or leave out --layers to build them from a mirror";

/// A checked file of layers. Dropping it removes a download.
pub(super) struct Layers {
    file: PathBuf,
    _source: Source,
}

impl Layers {
    /// Find the file in a release, and check it by the rules of an upgrade.
    pub(super) fn fetch(release: &str) -> Result<Layers> {
        let architecture = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
        let name = format!("slipway-layers-{}-linux-{architecture}.tar.gz", env!("CARGO_PKG_VERSION"));
        let downloads = std::env::temp_dir().join(format!("slipway-layers-{}", os::entropy::uuid()));
        let fetch = || {
            let mut source = Source::open(release, &Trust::keys(None)?, &downloads)?;
            let file = source.file_named(&name)?;
            Ok(Layers { file, _source: source })
        };
        // The advice of an upgrade names flags that `init` lacks.
        fetch().map_err(|error: anyhow::Error| match error.downcast::<ApiError>() {
            Ok(error) => invalid(format!("--layers: {}", error.message)).hint(HINT).into(),
            Err(error) => error.context("--layers"),
        })
    }

    /// Put them into the host's data directory.
    pub(super) fn install(&self, config: &Config) -> Result<()> {
        let options = StackOptions::of_host(config.data_dir.join("stack"));
        let layers = bundle::unpack(&options, &self.file).map_err(|error| ApiError::from(error).hint(HINT))?;
        let names = Vec::from_iter(layers.iter().map(ToString::to_string)).join(", ");
        term::note(&format!("unpacked the stack layers {names}; other layers and security updates need a mirror"));
        Ok(())
    }
}
