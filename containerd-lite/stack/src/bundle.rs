//! The layers that a release ships: a gzipped tar of their directories. A new host that has them needs no mirror for its first app.
//!
//! A directory's name is the layer's cache key, so only a binary with the same recipes finds it.

use std::fs;
use std::io;
use std::path::Path;
use std::process::{Command, Stdio};

use host_types::stack::Layer;

use super::error::{StackError, at};
use super::{StackLayer, StackOptions, make, manifest, share};

/// Build these layers unless they exist, and write them to `file` with those below them.
///
/// # Errors
/// Those of [`super::ensure`], and of tar.
pub fn pack(
    options: &StackOptions,
    layers: &[Layer],
    file: &Path,
    progress: &mut dyn FnMut(&str),
) -> Result<(), StackError> {
    let mut digests = Vec::new();
    for layer in layers {
        let made = make::ensure(options, layer, progress)?;
        digests.extend(made.manifest.on);
        digests.push(made.digest);
    }
    let mut tar = Command::new("tar");
    tar.args(["--create", "--gzip", "--numeric-owner", "--xattrs", "--sort=name", "--file"]).arg(file);
    tar.arg("--directory").arg(&options.dir);
    for layer in manifest::all(&options.dir) {
        if digests.contains(&layer.digest) {
            tar.arg(folder(&layer).file_name().unwrap_or_default());
        }
    }
    run(&mut tar).map_err(at("write", file))
}

/// Add the layers of a trusted file to this host's, and return them. If one is damaged or of another build, none is added.
///
/// # Errors
/// [`StackError::Bundle`] for such a file, and the errors of the disk.
pub fn unpack(options: &StackOptions, file: &Path) -> Result<Vec<Layer>, StackError> {
    let work = options.dir.join("work-bundle");
    clear(&work)?;
    fs::create_dir_all(&work).map_err(at("create", &work))?;
    let added = unpack_through(options, file, &work);
    clear(&work).and(added)
}

fn unpack_through(options: &StackOptions, file: &Path, work: &Path) -> Result<Vec<Layer>, StackError> {
    let unusable = |why: String| StackError::Bundle { file: file.to_owned(), why };
    let mut tar = Command::new("tar");
    tar.args(["--extract", "--gzip", "--numeric-owner", "--same-permissions", "--xattrs", "--force-local", "--file"]);
    run(tar.arg(file).arg("--directory").arg(work)).map_err(|error| unusable(error.to_string()))?;
    let layers = manifest::all(work);
    if layers.is_empty() {
        return Err(unusable("it has no layers".to_owned()));
    }
    for layer in &layers {
        let below = Vec::from_iter(layers.iter().filter(|other| layer.manifest.on.contains(&other.digest)).cloned());
        if !folder(layer).ends_with(make::folder_name(options, &layer.name, &lowest_first(below))?) {
            return Err(unusable(format!(
                "its layer {} is for another version or architecture of Slipway",
                layer.name
            )));
        }
        share::vet(folder(layer), None).map_err(|error| unusable(format!("its layer {}: {error}", layer.name)))?;
    }
    let mut names = Vec::new();
    for layer in lowest_first(layers) {
        if !options.dir.join(folder(&layer).file_name().unwrap_or_default()).exists() {
            share::keep(options, folder(&layer))?;
        }
        names.push(layer.name);
    }
    Ok(names)
}

fn lowest_first(mut layers: Vec<StackLayer>) -> Vec<StackLayer> {
    layers.sort_by_key(|layer| layer.manifest.on.len());
    layers
}

fn folder(layer: &StackLayer) -> &Path {
    layer.dir.parent().expect("a layer's files are in its directory")
}

fn clear(work: &Path) -> Result<(), StackError> {
    match fs::remove_dir_all(work) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(at("remove", work)(error)),
        _ => Ok(()),
    }
}

fn run(tar: &mut Command) -> io::Result<()> {
    let output = tar.stdin(Stdio::null()).output()?;
    if output.status.success() {
        return Ok(());
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    Err(io::Error::other(stderr.lines().find(|line| !line.is_empty()).unwrap_or("tar failed").to_owned()))
}

#[cfg(test)]
mod tests {
    use host_types::Digest;
    use host_types::stack::LayerName;
    use testkit::TempDir;

    use super::*;
    use crate::{Manifest, tree};

    /// Put a layer of one file where `ensure` finds it.
    fn plant(options: &StackOptions, name: LayerName, on: &[StackLayer]) -> StackLayer {
        let dir = options.dir.join(make::folder_name(options, &name.into(), on).unwrap());
        fs::create_dir_all(dir.join(manifest::FILES)).unwrap();
        fs::write(dir.join(manifest::FILES).join("file"), name.as_str()).unwrap();
        let manifest = Manifest {
            version: 1,
            name: name.into(),
            digest: Digest::parse(&tree::read(&dir.join(manifest::FILES)).unwrap().digest).unwrap(),
            system: options.system().unwrap(),
            distribution: options.distribution.as_str().to_owned(),
            on: on.iter().map(|layer| layer.digest.clone()).collect(),
            generation: options.generation,
            packages: Vec::new(),
            bytes: 0,
            files: 1,
            millis: 0,
            made_unix_millis: 0,
        };
        fs::write(dir.join(manifest::MANIFEST), serde_json::to_vec(&manifest).unwrap()).unwrap();
        manifest::read(&dir).unwrap()
    }

    #[test]
    fn host_finds_the_layers_of_a_file_and_takes_none_of_a_damaged_or_foreign_one() {
        let dir = TempDir::new("bundle");
        let publisher = StackOptions::of_host(dir.path().join("publisher"));
        let run = plant(&publisher, LayerName::Run, &[]);
        let git = plant(&publisher, LayerName::Git, std::slice::from_ref(&run));
        plant(&publisher, LayerName::Redis, std::slice::from_ref(&run));
        let write = |name: &str| {
            let file = dir.path().join(name);
            pack(&publisher, &[LayerName::Git.into()], &file, &mut |_| ()).unwrap();
            file
        };
        let good = write("good");
        fs::write(git.dir.join("file"), "changed").unwrap();
        let damaged = write("damaged");
        let cut = dir.path().join("cut");
        fs::write(&cut, &fs::read(&good).unwrap()[..100]).unwrap();

        let host = StackOptions::of_host(dir.path().join("host"));
        let other_recipes = StackOptions { generation: 1, ..host.clone() };
        for (options, file, cause) in [
            (&host, &damaged, "its files are not those"),
            (&host, &cut, "gzip"),
            (&other_recipes, &good, "another version"),
        ] {
            let error = unpack(options, file).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
            assert_eq!(fs::read_dir(&host.dir).unwrap().count(), 0);
        }
        for _ in 0..2 {
            assert_eq!(unpack(&host, &good).unwrap(), [LayerName::Run.into(), Layer::from(LayerName::Git)]);
            assert_eq!(manifest::all(&host.dir).len(), 2);
        }
        let found = make::ensure(&host, &LayerName::Git.into(), &mut |step| panic!("it builds: {step}")).unwrap();
        assert_eq!(found.digest, git.digest);
    }
}
