//! The settings that `cargo xtask dist` appends to a released binary: a line of JSON, and a last line that marks it.
//!
//! They are part of the binary because an upgrade or a rollback may replace nothing else.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::Path;

use serde::Deserialize;

const LAST_LINE: &[u8] = b"\nslipway-stamp\n";

/// The part of a file's end that is searched.
const BYTES_MAX: u64 = 64 << 10;

/// A binary's settings. One from `cargo build` has none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Stamp {
    /// The public SSH keys that sign releases.
    pub release_keys: Vec<String>,
    /// The Debian mirror for a host that names none.
    pub debian_mirror: Option<String>,
}

impl Stamp {
    /// The stamp of the running binary.
    #[must_use]
    pub fn own() -> Stamp {
        end_of(Path::new("/proc/self/exe")).ok().and_then(|end| Stamp::parse(&end)).unwrap_or_default()
    }

    fn parse(end: &[u8]) -> Option<Stamp> {
        serde_json::from_slice(end.strip_suffix(LAST_LINE)?.rsplit(|byte| *byte == b'\n').next()?).ok()
    }
}

fn end_of(path: &Path) -> io::Result<Vec<u8>> {
    let mut file = File::open(path)?;
    file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(BYTES_MAX)))?;
    let mut end = Vec::new();
    file.read_to_end(&mut end).map(|_| end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stamp_counts_only_at_the_very_end() {
        let file = b"\x7fELF\n\xff\n{\"release_keys\":[\"k\"],\"later\":1}\nslipway-stamp\n";
        assert_eq!(Stamp::parse(file), Some(Stamp { release_keys: vec!["k".to_owned()], debian_mirror: None }));
        assert!((0..file.len()).all(|cut| Stamp::parse(&file[..cut]).is_none()));
        assert_eq!(Stamp::own(), Stamp::default());
    }
}
