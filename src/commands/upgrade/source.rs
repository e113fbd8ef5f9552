//! Finds, downloads and checks the files of a release.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{ErrorKind, Read};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use cli::support::term;
use types::{ApiError, Digest, Fault};

use super::release::{self, Checksums};
use super::signature::{self, KEYS, Origin, SIGNATURES};

const CHECKSUMS: &str = "SHA256SUMS";
const CHECKSUMS_BYTES_MAX: u64 = 1 << 20;

/// The reason to believe that a file is the right one.
pub(crate) enum Trust<'a> {
    /// The operator has given its SHA-256.
    Digest(&'a str),
    /// One of these public keys has signed its checksum.
    Keys(Vec<String>),
    Anyone,
}

impl Trust<'_> {
    /// The keys of this binary, and those in a file.
    pub(crate) fn keys(file: Option<&Path>) -> Result<Trust<'static>> {
        let mut keys = api::stamp::Stamp::own().release_keys;
        if let Some(file) = file {
            let more = signature::keys_in(&cli::support::input::setting(file)?);
            if more.is_empty() {
                bail!(invalid(format!("{} has no public SSH key", file.display())));
            }
            keys.extend(more);
        }
        Ok(Trust::Keys(keys))
    }
}

/// A release, or one file.
pub(crate) struct Source {
    /// The URL or the directory that holds the files.
    location: String,
    /// The query of a file's URL, with its question mark.
    query: String,
    /// The name of the one file; `None` for a release.
    file: Option<String>,
    checksums: Checksums,
    /// The bytes that the checksums were read from.
    listing: Vec<u8>,
    downloads: PathBuf,
    verified: BTreeMap<String, (PathBuf, Digest)>,
}

fn invalid(text: String) -> ApiError {
    Fault::UpgradeInvalid.error(text)
}

impl Source {
    /// Downloads go into `downloads`, which is removed with this value.
    pub(crate) fn open(typed: &str, trust: &Trust<'_>, downloads: &Path) -> Result<Source> {
        let source =
            Source::find(typed, if let Trust::Digest(digest) = trust { Some(digest) } else { None }, downloads)?;
        let is_listed = source.file.as_ref().is_none_or(|file| source.checksums.contains_key(file));
        let doubt = match trust {
            Trust::Digest(_) => None,
            Trust::Keys(_) if source.listing.is_empty() && !is_listed => Some("has no signature"),
            // A change of the checksums may be the reason that they do not list the file.
            Trust::Keys(keys) => source.check_signature(keys)?.or((!is_listed).then_some("has no signature")),
            Trust::Anyone => Some("was not checked for a signature"),
        };
        if let Some(doubt) = doubt {
            term::note(&format!(
                "warning: {} {doubt}, and will run as root on every host",
                shown(typed.split('?').next().unwrap_or(typed))
            ));
        }
        Ok(source)
    }

    /// Returns the reason for a warning, if there is one.
    fn check_signature(&self, keys: &[String]) -> Result<Option<&'static str>> {
        let signatures = self.read_small(SIGNATURES)?.map(|text| String::from_utf8_lossy(&text).into_owned());
        let found = signature::check(&self.listing, signatures.as_deref(), keys, &self.downloads)?;
        let origin = match self.checksums.contains_key(KEYS) {
            _ if is_url(&self.location) => Origin::Download,
            true => Origin::LocalRelease,
            false => Origin::LocalBuild,
        };
        let doubt = signature::judge(found, origin).map_err(|why| {
            let hint =
                "get the release again from its publisher; for one of your own, add --key FILE or --allow-unsigned";
            invalid(format!("{}/{CHECKSUMS} {why}", shown(&self.location))).hint(hint)
        })?;
        if doubt.is_none() {
            term::note(&format!("{CHECKSUMS} is signed by a trusted key"));
        }
        Ok(doubt)
    }

    fn find(typed: &str, sha256: Option<&str>, downloads: &Path) -> Result<Source> {
        let typed = typed.strip_prefix("file://").unwrap_or(typed);
        let is_remote = is_url(typed);
        if !is_remote && typed.contains("://") {
            bail!(invalid("the source must be a path, or start with https:// or http://".to_owned()));
        }
        if !is_remote && !Path::new(typed).exists() {
            bail!(
                invalid(format!("{typed} does not exist"))
                    .hint("give a package, a tarball, a binary or the directory of a release")
            );
        }
        let (typed, query) = typed.split_at(typed.find('?').filter(|_| is_remote).unwrap_or(typed.len()));
        let mut source = Source {
            location: typed.trim_end_matches('/').to_owned(),
            query: query.to_owned(),
            file: None,
            checksums: Checksums::new(),
            listing: Vec::new(),
            downloads: downloads.to_owned(),
            verified: BTreeMap::new(),
        };
        let has_extension = [".deb", ".tar.gz", ".tgz"].iter().any(|extension| typed.ends_with(extension));
        let may_be_release = if is_remote { !has_extension && sha256.is_none() } else { Path::new(typed).is_dir() };
        if may_be_release {
            if sha256.is_some() {
                bail!(invalid(format!("--sha256 needs one file, and {typed} is a directory")));
            }
            if source.read_checksums()? {
                return Ok(source);
            }
        }
        let missing = || invalid(format!("{} has no {CHECKSUMS}", shown(typed)));
        let (location, file) = typed.rsplit_once('/').unwrap_or((".", typed));
        if file.is_empty() || location.ends_with(":/") || (may_be_release && !is_remote) {
            bail!(missing().hint("give the directory of a release, or one of its files"));
        }
        location.clone_into(&mut source.location);
        source.file = Some(file.to_owned());
        if let Some(sha256) = sha256 {
            let digest = Digest::parse(&sha256.to_ascii_lowercase().replace("sha256:", ""));
            source.checksums.insert(
                file.to_owned(),
                digest.map_err(|_| invalid("--sha256 takes 64 hexadecimal digits".to_owned()))?,
            );
        } else if !(source.read_checksums()? && source.checksums.contains_key(file)) && is_remote {
            let text = format!("no {CHECKSUMS} in or beside {} lists a file to install", shown(typed));
            bail!(invalid(text).hint("check the URL, or give the checksum of the file with --sha256"));
        }
        Ok(source)
    }

    /// The checked file for a host, with its digest.
    pub(super) fn file_for(&mut self, architecture: &str, is_packaged: bool) -> Result<(PathBuf, Digest)> {
        let listed = self.file.as_deref().or_else(|| release::choose(&self.checksums, architecture, is_packaged));
        let absent =
            || invalid(format!("{}/{CHECKSUMS} lists no package or tarball for {architecture}", shown(&self.location)));
        let name = listed.ok_or_else(absent)?.to_owned();
        self.verify(name)
    }

    /// The checked file of this name in a release, or the one file that was given.
    pub(crate) fn file_named(&mut self, name: &str) -> Result<PathBuf> {
        if self.file.is_none() && !self.checksums.contains_key(name) {
            bail!(invalid(format!("{}/{CHECKSUMS} does not list {name}", shown(&self.location))));
        }
        let name = self.file.as_deref().unwrap_or(name).to_owned();
        if !is_url(&self.location) && !Path::new(&self.location).join(&name).exists() {
            bail!(invalid(format!("{}/{name} does not exist", self.location)));
        }
        self.verify(name).map(|(file, _)| file)
    }

    fn verify(&mut self, name: String) -> Result<(PathBuf, Digest)> {
        if let Some(known) = self.verified.get(&name) {
            return Ok(known.clone());
        }
        let (file, digest) = if is_url(&self.location) {
            let address = format!("{}/{name}", shown(&self.location));
            term::note(&format!("downloading {address}"));
            let mut content =
                self.read(&name, &self.query)?.ok_or_else(|| invalid(format!("{address} does not exist")))?;
            os::file::make_dir(&self.downloads, 0o700)?;
            let file = self.downloads.join(format!("file-{name}"));
            let digest = hostd::upgrade::save(&mut content, &file).with_context(|| format!("download {address}"))?;
            (file, digest)
        } else {
            let file = PathBuf::from(format!("{}/{name}", self.location));
            let digest = hostd::upgrade::digest_of(&file)?;
            (file, digest)
        };
        match self.checksums.get(&name) {
            Some(expected) if *expected == digest => term::note(&format!("{name} has the expected SHA-256")),
            Some(expected) => {
                bail!(invalid(format!("checksum mismatch: {name} has SHA-256 {digest}, expected {expected}")))
            }
            None => term::note(&format!("{name} has SHA-256 {digest}; there is no {CHECKSUMS} to compare it with")),
        }
        self.verified.insert(name, (file.clone(), digest.clone()));
        Ok((file, digest))
    }

    /// Whether the location has checksums.
    fn read_checksums(&mut self) -> Result<bool> {
        let Some(text) = self.read_small(CHECKSUMS)? else { return Ok(false) };
        let address = format!("{}/{CHECKSUMS}", shown(&self.location));
        let parsed = release::parse(&String::from_utf8_lossy(&text));
        self.checksums =
            parsed.map_err(|line| invalid(format!("line {line} of {address} is not output of sha256sum")))?;
        self.listing = text;
        Ok(true)
    }

    fn read_small(&self, name: &str) -> Result<Option<Vec<u8>>> {
        let Some(content) = self.read(name, "")? else { return Ok(None) };
        let mut text = Vec::new();
        let read = content.take(CHECKSUMS_BYTES_MAX).read_to_end(&mut text);
        read.map(|_| Some(text)).with_context(|| format!("read {}/{name}", shown(&self.location)))
    }

    /// The content of a file at the location; `None` if there is none.
    fn read(&self, name: &str, query: &str) -> Result<Option<Box<dyn Read>>> {
        let address = format!("{}/{name}", self.location);
        if !is_url(&address) {
            return match File::open(&address) {
                Ok(file) => Ok(Some(Box::new(file))),
                Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
                Err(error) => Err(error).with_context(|| format!("read {address}")),
            };
        }
        let failed = |cause: String| {
            invalid(format!("cannot download {}: {cause}", shown(&address)))
                .hint("check the URL, or download the file and give its path")
        };
        let client = outbound::Client::new(outbound::Options::default())?;
        let response =
            client.download(&format!("{address}{query}")).map_err(|error| failed(os::text::chain(&error)))?;
        match response.status {
            200 => Ok(Some(Box::new(response))),
            404 | 410 => Ok(None),
            status => bail!(failed(format!("the server responded with status {status}"))),
        }
    }
}

impl Drop for Source {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.downloads);
    }
}

fn is_url(text: &str) -> bool {
    text.starts_with("https://") || text.starts_with("http://")
}

/// A path, or a URL without its credentials.
fn shown(location: &str) -> String {
    let Some((scheme, rest)) = location.split_once("://") else { return location.to_owned() };
    let host = rest[..rest.find('/').unwrap_or(rest.len())].rfind('@').map_or(0, |at| at + 1);
    format!("{scheme}://{}", &rest[host..])
}
