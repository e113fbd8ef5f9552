//! Finds the files and directories that a Compose service mounts, in the top layer of its job.

use std::fs;
use std::path::{Path, PathBuf};

use host_types::container::FILES_DIR;
use host_types::job::JobSpec;
use host_types::{ApiError, Fault};

/// Pairs of mount point and host path. A tenant wrote the layer, so no link in it is followed. Layers never change once they are unpacked.
pub(crate) fn sources(spec: &JobSpec, layers: &[PathBuf]) -> Result<Vec<(String, PathBuf)>, ApiError> {
    let paths = spec.container.iter().flat_map(|container| &container.mounts);
    let kind = |path: &Path| fs::symlink_metadata(path).ok().map(|metadata| metadata.file_type());
    let source = |number: usize| {
        let directory =
            Some(layers.last()?.join(FILES_DIR)).filter(|path| kind(path).is_some_and(|kind| kind.is_dir()))?;
        Some(directory.join(number.to_string()))
            .filter(|path| kind(path).is_some_and(|kind| kind.is_dir() || kind.is_file()))
    };
    let pair = |(number, path): (usize, &String)| match source(number) {
        Some(source) => Ok((path.clone(), source)),
        None => Err(Fault::StartFailed.error(format!("the release has no file or directory to mount at {path}"))),
    };
    paths.enumerate().map(pair).collect()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use host_types::container::Container;

    use super::*;

    #[test]
    fn links_in_the_layer_are_never_mounted() {
        let dir = testkit::TempDir::new("mounted-files");
        let [plain, linked] = ["plain", "linked"].map(|name| dir.path().join(name));
        fs::create_dir_all(plain.join(FILES_DIR).join("0")).unwrap();
        symlink("0", plain.join(FILES_DIR).join("1")).unwrap();
        fs::create_dir(&linked).unwrap();
        symlink(plain.join(FILES_DIR), linked.join(FILES_DIR)).unwrap();
        let spec = |paths: &[&str]| {
            let mounts = paths.iter().map(ToString::to_string).collect();
            JobSpec { container: Some(Container { mounts, ..Container::default() }), ..crate::test_spec() }
        };
        let layers = [linked, plain];
        assert_eq!(sources(&spec(&["/a"]), &layers).unwrap(), [("/a".to_owned(), layers[1].join(FILES_DIR).join("0"))]);
        assert!(sources(&spec(&["/a", "/b"]), &layers).unwrap_err().message.ends_with("/b"));
        assert!(sources(&spec(&["/a"]), &layers[..1]).is_err());
    }
}
