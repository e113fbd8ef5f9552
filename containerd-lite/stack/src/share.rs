//! Copies layers between hosts. Installing the same packages twice rarely gives the same bytes, so a layer is built
//! once per cluster and transferred as a tar of its directory.

use std::ffi::OsString;
use std::fs;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use host_api::host::STACK_FILES;
use host_types::Digest;
use rpc::Client;
use rpc::client::Body;

use super::error::{StackError, at};
use super::make::lock;
use super::manifest::{self, FILES};
use super::{StackLayer, StackOptions, tree};

/// The directory of a local layer, found by digest or by name.
fn folder_of(options: &StackOptions, layer: &str) -> Option<OsString> {
    let folder = |found: StackLayer| {
        let name = found.dir.parent()?.file_name()?.to_owned();
        (found.digest.as_str() == layer || name == layer).then_some(name)
    };
    manifest::all(&options.dir).into_iter().find_map(folder)
}

/// Whether a layer is here.
pub fn has(options: &StackOptions, layer: &str) -> bool {
    folder_of(options, layer).is_some()
}

/// Write a layer's directory to `out`.
pub fn send(options: &StackOptions, layer: &str, out: &mut dyn Write) -> io::Result<()> {
    let folder = folder_of(options, layer).ok_or(io::ErrorKind::NotFound)?;
    let mut tar = Command::new("tar");
    tar.args(["--create", "--numeric-owner", "--xattrs", "--directory"]).arg(&options.dir).arg(folder);
    let mut child = tar.stdin(Stdio::null()).stdout(Stdio::piped()).spawn()?;
    let mut content = child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
    let copied = io::copy(&mut content, out);
    drop(content);
    let ended = child.wait()?;
    copied?;
    if ended.success() { Ok(()) } else { Err(io::Error::other(format!("tar ended with {ended}"))) }
}

/// Fetch a layer from another host; `None` if no host has it.
pub fn fetch(options: &StackOptions, digest: &Digest) -> Result<Option<StackLayer>, StackError> {
    let locks = options.dir.join("locks");
    fs::create_dir_all(&locks).map_err(at("make", &locks))?;
    let _held = lock(&locks.join(digest.short()))?;
    if let Some(layer) = manifest::all(&options.dir).into_iter().find(|layer| layer.digest == *digest) {
        return Ok(Some(layer));
    }
    receive(options, digest.as_str(), Some(digest))
}

/// Request a layer from all hosts, and keep it.
pub(super) fn receive(
    options: &StackOptions,
    layer: &str,
    wanted: Option<&Digest>,
) -> Result<Option<StackLayer>, StackError> {
    download(options, layer, wanted, |folder| keep(options, folder))
}

/// Request a layer from all hosts, and pass the directory of the first response that matches its manifest to `take`.
pub(super) fn download<T>(
    options: &StackOptions,
    layer: &str,
    wanted: Option<&Digest>,
    take: impl FnOnce(&Path) -> Result<T, StackError>,
) -> Result<Option<T>, StackError> {
    let Some(run_dir) = &options.run_dir else { return Ok(None) };
    let work = options.dir.join(format!("work-{layer}"));
    let clear = || match fs::remove_dir_all(&work) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(at("remove", &work)(error)),
        _ => Ok(()),
    };
    for (host, socket) in host_api::paths::other_hosts(run_dir) {
        let path = STACK_FILES.fill(&[layer]);
        let Ok(mut reply) = Client::socket(&socket).request(&STACK_FILES.method, &path, &[], Body::None) else {
            continue;
        };
        clear()?;
        fs::create_dir_all(&work).map_err(at("make", &work))?;
        match unpack(&mut reply, &work).and_then(|folder| vet(&folder, wanted).map(|()| folder)) {
            Ok(folder) => {
                let taken = take(&folder)?;
                clear()?;
                log::info!(layer, host:% = host; "stack layer taken from another host");
                return Ok(Some(taken));
            }
            Err(error) => log::warn!(layer, host:% = host, error:% = error; "stack layer not taken"),
        }
    }
    clear()?;
    Ok(None)
}

/// Move a layer's directory, as restored from a backup, into place. It must be on the same file system.
pub fn adopt(options: &StackOptions, folder: &Path) -> Result<StackLayer, StackError> {
    vet(folder, None).map_err(at("check", folder))?;
    fs::create_dir_all(&options.dir).map_err(at("make", &options.dir))?;
    keep(options, folder)
}

/// Returns the tar's single top-level directory.
fn unpack(content: &mut dyn Read, work: &Path) -> io::Result<PathBuf> {
    let mut tar = Command::new("tar");
    tar.args(["--extract", "--numeric-owner", "--same-permissions", "--xattrs", "--directory"]).arg(work);
    let mut child = tar.stdin(Stdio::piped()).spawn()?;
    let mut input = child.stdin.take().ok_or(io::ErrorKind::BrokenPipe)?;
    let copied = io::copy(content, &mut input);
    drop(input);
    let ended = child.wait()?;
    copied?;
    if !ended.success() {
        return Err(io::Error::other(format!("tar ended with {ended}")));
    }
    let folder = fs::read_dir(work)?.next().transpose()?;
    folder.map(|entry| entry.path()).ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
}

pub(super) fn vet(folder: &Path, wanted: Option<&Digest>) -> io::Result<()> {
    let wrong = |what: &str| io::Error::new(io::ErrorKind::InvalidData, what.to_owned());
    let layer = manifest::read(folder).ok_or_else(|| wrong("it has no manifest"))?;
    if wanted.is_some_and(|wanted| *wanted != layer.digest) {
        return Err(wrong("it is another layer"));
    }
    if tree::read(&folder.join(FILES))?.digest != layer.digest.as_str() {
        return Err(wrong("its files are not those that its manifest names"));
    }
    Ok(())
}

/// Sync the directory and rename it into place. This host may have built a layer of that name itself.
pub(super) fn keep(options: &StackOptions, folder: &Path) -> Result<StackLayer, StackError> {
    let layer = manifest::read(folder).ok_or_else(|| at("read", folder)(io::ErrorKind::InvalidData.into()))?;
    let mut name = folder.file_name().unwrap_or_default().to_owned();
    if options.dir.join(&name).exists() {
        name.push(format!("-{}", layer.digest.short()));
    }
    let dir = options.dir.join(name);
    let file = fs::File::open(folder).map_err(at("open", folder))?;
    nix::unistd::syncfs(&file).map_err(|error| at("sync", folder)(error.into()))?;
    fs::rename(folder, &dir).map_err(at("rename", folder))?;
    os::file::sync_dir(&options.dir).map_err(|error| at("sync", &options.dir)(error.source))?;
    manifest::read(&dir).ok_or_else(|| at("read", &dir)(io::ErrorKind::InvalidData.into()))
}
