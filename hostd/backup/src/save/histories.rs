//! The histories of apps from the last backup. Releases and deployments are most of a backup's objects, and a change touches those of
//! one app, so the controller sends only the histories that are not here.
//!
//! They have secrets in plaintext, so they are kept in memory only.

use std::collections::BTreeMap;
use std::io::{self, Write};

use flate2::Compression;
use flate2::write::{DeflateDecoder, DeflateEncoder};
use types::ReleaseId;
use types::secret::HIDDEN;

/// The memory for all histories. An app with 55 releases of 50 variables takes about 12 kB. Those that do not fit are sent each time.
const BYTES_MAX: usize = 32 << 20;

/// The memory for one, so that a few large histories cannot take the place of all others.
const HISTORY_BYTES_MAX: usize = 1 << 20;

/// The lines of one app's releases and deployments.
#[derive(Debug)]
pub(super) struct History {
    deflated: Vec<u8>,
    /// Its releases that name a bucket.
    pub(super) with_bucket: Vec<ReleaseId>,
}

impl History {
    pub(super) fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        let mut lines = DeflateDecoder::new(out);
        lines.write_all(&self.deflated)?;
        lines.try_finish()
    }
}

/// A history that is arriving.
pub(super) struct Recording {
    digest: String,
    /// `None` once it is too large, or incomplete.
    lines: Option<DeflateEncoder<Vec<u8>>>,
    pub(super) with_bucket: Vec<ReleaseId>,
}

impl Recording {
    pub(super) fn new(digest: String) -> Recording {
        Recording { digest, lines: Some(DeflateEncoder::new(Vec::new(), Compression::new(2))), with_bucket: Vec::new() }
    }

    pub(super) fn add(&mut self, line: &[u8]) {
        let Some(lines) = &mut self.lines else { return };
        // A value that the controller could not decrypt may be readable in the next backup, under the same digest.
        let lacks_value = line.windows(HIDDEN.len()).any(|part| part == HIDDEN.as_bytes());
        if lacks_value || lines.write_all(line).is_err() || lines.get_ref().len() > HISTORY_BYTES_MAX {
            self.lines = None;
        }
    }
}

/// Histories, by the digests that the controller has given them.
#[derive(Debug, Default)]
pub(crate) struct Histories {
    by_digest: BTreeMap<String, History>,
    bytes: usize,
}

impl Histories {
    pub(super) fn digests(&self) -> Vec<String> {
        self.by_digest.keys().cloned().collect()
    }

    pub(super) fn take(&mut self, digest: &str) -> Option<History> {
        let history = self.by_digest.remove(digest)?;
        self.bytes -= history.deflated.len();
        Some(history)
    }

    pub(super) fn keep(&mut self, digest: String, history: History) {
        if self.bytes + history.deflated.len() <= BYTES_MAX {
            self.bytes += history.deflated.len();
            self.by_digest.insert(digest, history);
        }
    }

    pub(super) fn finish(&mut self, Recording { digest, lines, with_bucket }: Recording) {
        if let Some(Ok(mut deflated)) = lines.map(DeflateEncoder::finish) {
            deflated.shrink_to_fit();
            self.keep(digest, History { deflated, with_bucket });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn history_with_a_value_that_was_not_decrypted_is_not_kept() {
        let mut histories = Histories::default();
        for (digest, value) in [("whole", "secret"), ("incomplete", HIDDEN)] {
            let mut recording = Recording::new(digest.to_owned());
            recording.add(serde_json::json!({ "env": { "KEY": value } }).to_string().as_bytes());
            recording.add(b"{}");
            histories.finish(recording);
        }
        assert_eq!(histories.digests(), ["whole"]);
    }
}
