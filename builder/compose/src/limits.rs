//! Limits on the input.

use crate::{Error, Finding, Location};

/// The size of one Compose file or env file. Large real projects have about 50 KiB.
pub(crate) const FILE_BYTES_MAX: usize = 1 << 20;

/// The number of reads for one project, since includes can multiply without a cycle.
pub(crate) const READS_MAX: usize = 2_000;

/// The nesting of YAML collections, of defaults of variables, of `include` and of `extends`. All are followed by recursion.
pub(crate) const DEPTH_MAX: usize = 32;

/// The number of enabled services, which bounds the time to order them. Large real projects have about 70.
pub(crate) const SERVICES_MAX: usize = 500;

/// The name of a service or of another object, which is repeated in the path of each of its keys.
pub(crate) const NAME_BYTES_MAX: usize = 255;

/// The size of one value after interpolation.
pub(crate) const VALUE_BYTES_MAX: usize = 1 << 20;

/// The memory for a project after the expansion of aliases, variables, `extends` and port ranges.
const EXPANDED_BYTES_MAX: usize = 32 << 20;

/// The memory that a node is assumed to need besides its text.
pub(crate) const NODE_BYTES: usize = 128;

/// The memory that a mapping and a list need besides their nodes: their first allocation has room for 11 and 4 of them.
pub(crate) const MAP_BYTES: usize = 1_024;
pub(crate) const LIST_BYTES: usize = 256;

/// The number of places at which `yaml::repaired` adjusts a file. The file is parsed again for each.
pub(crate) const REPAIRS_MAX: usize = 64;

/// The memory that a project has used so far.
#[derive(Debug, Default)]
pub(crate) struct Budget(usize);

impl Budget {
    /// Adds to the use, and fails at `place` if that exceeds the limit.
    pub(crate) fn spend(&mut self, bytes: usize, place: impl FnOnce() -> Location) -> Result<(), Error> {
        self.0 = self.0.saturating_add(bytes);
        if self.0 <= EXPANDED_BYTES_MAX {
            return Ok(());
        }
        Err(Finding::new(format!("the input expands to more than {} MiB", EXPANDED_BYTES_MAX >> 20))
            .at(place())
            .with_hint("Use fewer nested aliases, variables that repeat other variables, or port ranges.")
            .into())
    }
}
