//! Unpacks Debian packages without apt or dpkg, for the layers with the programs that a host runs itself.
//!
//! The chain of trust is apt's: Debian's key signs `InRelease`, which has the digest of `Packages`, which has those of the
//! packages. No script of a package runs.

mod index;
mod signature;

use std::fs;
use std::io::{self, BufReader, Read};
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use data_encoding::HEXLOWER;
use lzma_rust2::XzReader;
use sha2::{Digest as _, Sha256};

use self::index::{Entry, Index};
use super::apt::Apt;
use super::error::{StackError, at};
use super::recipe::Recipe;
use super::sources;
use super::step::Steps;

/// Maximum size of a download, and of the unpacked list of packages.
const FILE_BYTES_MAX: u64 = 64 << 20;
const INDEX_BYTES_MAX: u64 = 256 << 20;

/// Packages that are downloaded and unpacked at once.
const THREADS: usize = 4;

/// Directories that no program of these layers reads.
const UNUSED: [&str; 5] = ["doc", "info", "lintian", "locale", "man"];

struct Mirror {
    client: outbound::Client,
    url: String,
}

/// Unpack a recipe's packages into `root`. Returns them as `dpkg-query` would list them.
pub(super) fn unpack(
    apt: &Apt<'_>,
    recipe: &Recipe<'_>,
    root: &Path,
    steps: &mut Steps<'_>,
) -> Result<String, StackError> {
    steps.report("fetching Debian's packages");
    let (mirror, index) = find_mirror(apt)?;
    let packages =
        index.closure(recipe.unpacked, recipe.bare).map_err(|name| mirror.error(format!("it lacks {name}")))?;
    fs::create_dir_all(root).map_err(at("create", root))?;
    let pending = Mutex::new(packages.iter());
    let next = || pending.lock().unwrap_or_else(PoisonError::into_inner).next();
    let work = || std::iter::from_fn(next).try_for_each(|package| mirror.unpack(package, root));
    std::thread::scope(|scope| {
        let threads = Vec::from_iter((0..THREADS).map(|_| os::thread::scoped(scope, "stack-unpack", work)));
        threads.into_iter().try_for_each(|thread| {
            let joined = thread.and_then(|thread| thread.join().map_err(|_| io::Error::other("a thread has failed")));
            joined.map_err(at("unpack into", root))?
        })
    })?;
    Ok(packages.iter().flat_map(|package| [package.name, " ", package.version, "\n"]).collect())
}

/// The first source whose list Debian has signed. A host's other repositories often have the same suite.
fn find_mirror(apt: &Apt<'_>) -> Result<(Mirror, Index), StackError> {
    let codename = &apt.system.codename;
    let mut failures = Vec::new();
    for source in apt.sources()?.iter().filter(|source| source.suite == *codename) {
        match Mirror::of(apt, &source.uri).and_then(|mirror| mirror.index(codename).map(|index| (mirror, index))) {
            Ok(found) => return Ok(found),
            Err(StackError::Download { mirror, why }) => failures.push((mirror, why)),
            Err(error) => return Err(error),
        }
    }
    let mut failures = failures.into_iter();
    let (mirror, why) = failures.next().ok_or(StackError::NoMirror)?;
    let why = failures.fold(why, |all, (other, why)| format!("{all}; and so is {other}: {why}"));
    Err(StackError::Download { mirror, why })
}

impl Mirror {
    fn of(apt: &Apt<'_>, uri: &str) -> Result<Mirror, StackError> {
        // Debian's cloud images keep their mirrors in a list.
        let list = uri.strip_prefix("mirror+file:").and_then(|path| fs::read_to_string(path).ok());
        let url = list.as_deref().and_then(sources::first_mirror).unwrap_or(uri).trim_end_matches('/').to_owned();
        let of_apt = super::apt::host_settings();
        let proxy = outbound::ProxySettings::read(|name| {
            apt.options.operator_env.get(name).cloned().or_else(|| sources::proxy(&of_apt, name))
        });
        let client = outbound::Client::new(outbound::Options { proxy, ..outbound::Options::default() });
        Ok(Mirror { client: client.map_err(|error| download_error(&url, os::text::chain(&error)))?, url })
    }

    fn error(&self, why: String) -> StackError {
        download_error(&self.url, why)
    }

    fn get(&self, path: &str) -> Result<Vec<u8>, StackError> {
        let failed = |why: String| self.error(format!("{path}: {why}"));
        let response = self.client.download(&format!("{}/{path}", self.url));
        let mut response = response.map_err(|error| failed(os::text::chain(&error)))?;
        if response.status != 200 {
            return Err(failed(format!("status {}", response.status)));
        }
        response.body(FILE_BYTES_MAX).map_err(|error| failed(error.to_string()))
    }

    fn get_checked(&self, path: &str, sha256: &str) -> Result<Vec<u8>, StackError> {
        let content = self.get(path)?;
        if HEXLOWER.encode(&Sha256::digest(&content)) != sha256 {
            return Err(self.error(format!("{path} does not have the SHA-256 that Debian has signed")));
        }
        Ok(content)
    }

    fn index(&self, codename: &str) -> Result<Index, StackError> {
        let signed = self.get(&format!("dists/{codename}/InRelease"))?;
        let release = signature::verify(&String::from_utf8_lossy(&signed), &signature::DEBIAN_13);
        let release =
            release.ok_or_else(|| self.error("InRelease is not signed by Debian's release key".to_owned()))?;
        let name = format!("main/binary-{}/Packages.xz", host_types::artifact::ARCHITECTURE);
        let sha256 = index::digest_in(&release, &name).ok_or_else(|| self.error(format!("InRelease lacks {name}")))?;
        let packed = self.get_checked(&format!("dists/{codename}/{name}"), sha256)?;
        let text = BufReader::new(XzReader::new(&packed[..], true).take(INDEX_BYTES_MAX));
        Index::read(text).map_err(|error| self.error(format!("{name}: {error}")))
    }

    fn unpack(&self, package: &Entry<'_>, root: &Path) -> Result<(), StackError> {
        let content = self.get_checked(package.path, package.sha256)?;
        let files = index::member(&content, "data.tar.xz");
        let files = files.ok_or_else(|| self.error(format!("{} has no data.tar.xz", package.path)))?;
        extract(XzReader::new(files, true), root).map_err(at("unpack into", root))
    }
}

fn download_error(url: &str, why: String) -> StackError {
    StackError::Download { mirror: url.parse().map_or_else(|_| url.to_owned(), |url| outbound::host_of(&url)), why }
}

fn extract(tar: impl Read, root: &Path) -> io::Result<()> {
    for entry in tar::Archive::new(tar).entries()? {
        let mut entry = entry?;
        let is_unused = |rest: &Path| UNUSED.iter().any(|dir| rest.starts_with(dir));
        if !entry.path()?.strip_prefix("./usr/share").is_ok_and(is_unused) {
            entry.unpack_in(root)?;
        }
    }
    Ok(())
}
