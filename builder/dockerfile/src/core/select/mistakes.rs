//! Explains a source that a tree lacks.

use std::cell::Cell;
use std::ffi::OsString;
use std::path::PathBuf;

use super::{Metered, Tree, resolve};

/// Whether a source names a path above the root of its tree.
#[must_use]
pub fn leaves_root(source: &str) -> bool {
    let depth = source.split('/').try_fold(0_usize, |depth, part| match part {
        "" | "." => Some(depth),
        ".." => depth.checked_sub(1),
        _ => Some(depth + 1),
    });
    depth.is_none()
}

/// The path in a tree that differs from a source only in case.
#[must_use]
pub fn in_other_case(tree: &dyn Tree, source: &str) -> Option<String> {
    let tree = Metered { tree, bytes: Cell::new(0) };
    let wanted = types::process::normal_path(source);
    let mut found = PathBuf::new();
    for part in wanted[1..].split('/') {
        let names = tree.children(&resolve(&tree, &found)?.0).ok()?;
        let lowercase = part.to_lowercase();
        let is_alike = |name: &&OsString| name.to_string_lossy().to_lowercase() == lowercase;
        found.push(names.iter().filter(is_alike).max_by_key(|name| *name == part)?);
    }
    Some(found.to_string_lossy().into_owned()).filter(|found| *found != wanted[1..])
}
