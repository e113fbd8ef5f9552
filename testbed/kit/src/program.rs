//! Third-party programs that tests run. `script/test` installs them; a test whose program is missing is skipped with a message.

use std::path::{Path, PathBuf};

/// A path in the directory outside the checkout that has downloaded programs and stack layers. `.cargo/config.toml` names it.
#[must_use]
pub fn cached(path: &str) -> PathBuf {
    Path::new(env!("SLIPWAY_TEST_CACHE")).join(path)
}

/// One of the system's.
///
/// # Panics
/// If it is not there when `CI=true`: there, a skipped test would be a hole nobody sees.
#[must_use]
pub fn program(name: &str) -> Option<PathBuf> {
    find(name, &[Path::new("/usr/bin"), Path::new("/usr/sbin")])
}

/// One of the Python environment that `script/test` makes.
///
/// # Panics
/// As [`program`].
#[must_use]
pub fn python(name: &str) -> Option<PathBuf> {
    find(name, &[&cached("python/bin")])
}

#[expect(clippy::print_stderr, reason = "a skipped test must be seen")]
fn find(name: &str, folders: &[&Path]) -> Option<PathBuf> {
    let found = folders.iter().map(|folder| folder.join(name)).find(|path| path.exists());
    if found.is_none() {
        assert!(std::env::var("CI").as_deref() != Ok("true"), "{name} is not there; script/test installs it");
        eprintln!("skipped: {name} is not there; script/test installs it");
    }
    found
}
