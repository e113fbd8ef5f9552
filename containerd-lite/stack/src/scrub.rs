//! Finds layers whose files no longer match their digest, and repairs them from another host.
//!
//! Running jobs have the layer's directories mounted, so only the entries that differ are replaced.

use std::fs::{self, File, Metadata};
use std::io::{self, Read as _};
use std::os::unix::fs::{MetadataExt as _, lchown};
use std::path::Path;

use super::error::{StackError, at};
use super::make::lock;
use super::manifest::FILES;
use super::{StackLayer, StackOptions, share, tree};

/// The state of a layer after its check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Its files match its digest.
    Intact,
    /// They match again.
    Repaired,
    /// They do not, and no other host has given a good copy.
    Damaged,
}

/// Check a layer, and repair it if necessary. `pace` receives the length of each piece that was read, and can end the check.
///
/// # Errors
/// If `pace` has failed, or the layer was removed meanwhile.
pub fn check(
    options: &StackOptions,
    layer: &StackLayer,
    pace: &mut dyn FnMut(usize) -> io::Result<()>,
) -> Result<Verdict, StackError> {
    if is_intact(layer, pace)? {
        return Ok(Verdict::Intact);
    }
    Ok(repair(options, layer, pace).unwrap_or_else(|error| {
        log::warn!(layer:% = layer.name, error:% = os::text::chain(&error); "a damaged stack layer was not repaired");
        Verdict::Damaged
    }))
}

fn repair(options: &StackOptions, layer: &StackLayer, pace: &mut tree::Pace<'_>) -> Result<Verdict, StackError> {
    let locks = options.dir.join("locks");
    fs::create_dir_all(&locks).map_err(at("make", &locks))?;
    let _held = lock(&locks.join(layer.digest.short()))?;
    let repair = |folder: &Path| restore(&folder.join(FILES), &layer.dir).map_err(at("repair", &layer.dir));
    if share::download(options, layer.digest.as_str(), Some(&layer.digest), repair)?.is_none() {
        return Ok(Verdict::Damaged);
    }
    let dir = File::open(&layer.dir).map_err(at("open", &layer.dir))?;
    nix::unistd::syncfs(&dir).map_err(|error| at("sync", &layer.dir)(error.into()))?;
    Ok(if is_intact(layer, pace)? { Verdict::Repaired } else { Verdict::Damaged })
}

fn is_intact(layer: &StackLayer, pace: &mut tree::Pace<'_>) -> Result<bool, StackError> {
    match tree::read_paced(&layer.dir, pace) {
        Ok(found) => Ok(found.digest == layer.digest.as_str()),
        Err(error) if os::file::is_damage(&error) => Ok(false),
        Err(error) => Err(at("read", &layer.dir)(error)),
    }
}

fn has_same_bytes(one: &Path, other: &Path) -> io::Result<bool> {
    let (mut one, mut other) = (File::open(one)?, File::open(other)?);
    let mut pieces = [Vec::new(), Vec::new()];
    loop {
        for (file, piece) in [&mut one, &mut other].into_iter().zip(&mut pieces) {
            piece.clear();
            file.take(256 << 10).read_to_end(piece)?;
        }
        if pieces[0] != pieces[1] || pieces[0].is_empty() {
            return Ok(pieces[0] == pieces[1]);
        }
    }
}

/// Whether an entry that is no directory equals the good one. One that cannot be read does not.
fn is_same((good, about): (&Path, &Metadata), (path, found): (&Path, &Metadata)) -> bool {
    let facts = |about: &Metadata| (about.mode(), about.uid(), about.gid(), about.len(), about.rdev());
    if facts(about) != facts(found) {
        return false;
    }
    if about.is_symlink() {
        return fs::read_link(good).ok() == fs::read_link(path).ok();
    }
    !about.is_file() || has_same_bytes(good, path).unwrap_or(false)
}

fn remove(path: &Path, about: &Metadata) -> io::Result<()> {
    if about.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }
}

/// Make the directory `damaged` equal to `good`, by moving entries out of that.
fn restore(good: &Path, damaged: &Path) -> io::Result<()> {
    for entry in fs::read_dir(damaged)? {
        let entry = entry?;
        if fs::symlink_metadata(good.join(entry.file_name())).is_err() {
            remove(&entry.path(), &entry.metadata()?)?;
        }
    }
    for entry in fs::read_dir(good)?.collect::<io::Result<Vec<_>>>()? {
        let (source, about) = (entry.path(), entry.metadata()?);
        let path = damaged.join(entry.file_name());
        match fs::symlink_metadata(&path) {
            Ok(found) if about.is_dir() && found.is_dir() => {
                lchown(&path, Some(about.uid()), Some(about.gid()))?;
                fs::set_permissions(&path, about.permissions())?;
                restore(&source, &path)?;
            }
            Ok(found) if about.is_dir() || found.is_dir() => {
                remove(&path, &found)?;
                fs::rename(&source, &path)?;
            }
            Ok(found) if is_same((&source, &about), (&path, &found)) => {}
            _ => fs::rename(&source, &path)?,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    use super::*;

    const FILE_NAMES: [&str; 4] = ["a", "bin/b", "bin/deep/c", "lib/d"];

    fn fill(top: &Path) {
        for name in FILE_NAMES {
            fs::create_dir_all(top.join(name).parent().unwrap()).unwrap();
            fs::write(top.join(name), name.repeat(100)).unwrap();
        }
        symlink("a", top.join("link")).unwrap();
    }

    #[test]
    fn fuzz_repair_restores_the_digest_and_leaves_intact_files_in_place() {
        let dir = testkit::TempDir::new("scrub");
        let [good, layer] = ["good", "layer"].map(|name| dir.path().join(name));
        fill(&layer);
        let digest = tree::read(&layer).unwrap().digest;
        let mut rng = stdx::Rng::new(1);
        for round in 0..200 {
            let at = rng.index(3);
            let path = layer.join(FILE_NAMES[at]);
            let inode = fs::metadata(layer.join(FILE_NAMES[3])).unwrap().ino();
            match rng.below(6) {
                0 => fs::remove_file(&path),
                1 => fs::remove_dir_all(layer.join("bin")),
                2 => fs::set_permissions(&path, fs::Permissions::from_mode(0o600)),
                3 => fs::write(path.with_extension("extra"), ""),
                4 => fs::remove_file(layer.join("link")).and_then(|()| symlink("b", layer.join("link"))),
                _ => {
                    let mut bytes = fs::read(&path).unwrap();
                    let byte = rng.index(bytes.len());
                    bytes[byte] ^= 4;
                    fs::write(&path, bytes)
                }
            }
            .unwrap();
            assert_ne!(tree::read(&layer).unwrap().digest, digest, "{round}");
            fill(&good);
            restore(&good, &layer).unwrap();
            fs::remove_dir_all(&good).unwrap();
            assert_eq!(tree::read(&layer).unwrap().digest, digest, "{round}");
            assert_eq!(fs::metadata(layer.join(FILE_NAMES[3])).unwrap().ino(), inode);
        }
    }
}
