//! The limits of this crate, each with its reason.

use std::time::Duration;

/// The maximum size of the request line. It holds the app's config variables, which the controller also limits.
pub const REQUEST_BYTES_MAX: u64 = 4 << 20;

/// The maximum number of files in a source or a slug, which bounds malicious archives of empty files.
pub const FILES_MAX: u64 = 500_000;

/// The maximum total size of a source's files.
pub const SOURCE_BYTES_MAX: u64 = 4 << 30;

/// Timeout for fetching one buildpack, so that an unresponsive server cannot use up the build's time.
pub const FETCH_TIME_MAX: Duration = Duration::from_secs(5 * 60);

/// The maximum size of a buildpack, packed and unpacked.
pub const BUILDPACK_BYTES_MAX: u64 = 500 << 20;

/// Maximum output of buildpacks, in bytes.
pub const OUTPUT_BYTES_MAX: u64 = 64 << 20;

/// Maximum output of `bin/detect` and `bin/release`, which is read into memory.
pub const ANSWER_BYTES_MAX: u64 = 64 << 10;

/// The maximum size of a Procfile, `app.json`, `.buildpacks` or `.slugignore`. Larger files are rejected.
pub const TEXT_BYTES_MAX: u64 = 256 << 10;

/// The maximum size of a static site's settings; some have tens of thousands of redirects.
pub const RULES_BYTES_MAX: u64 = 16 << 20;

/// The largest script whose line endings are converted; larger ones are usually archives with a script in front.
pub const SCRIPT_BYTES_MAX: u64 = 1 << 20;

/// The maximum number of buildpacks for one app.
pub const BUILDPACKS_MAX: usize = 20;

/// Timeout for the records of a Python app's pinned releases. They only improve the choice of a version.
pub const INDEX_TIME_MAX: Duration = Duration::from_secs(45);

/// The maximum number of those records. Large apps have a few hundred dependencies.
pub const INDEX_PINS_MAX: usize = 500;

/// The maximum size of those records, which are read into memory.
pub const INDEX_BYTES_MAX: u64 = 1 << 20;
