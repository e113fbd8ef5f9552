//! The builds that a host has stored, and the record of its latest installation.
//!
//! `upgrade/builds/DIGEST/` has a binary and, if it came from one, its package. A directory gets that name only when it is complete.

use std::fs::{self, File, TryLockError};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use api::upgrade::{Build, FILE_BYTES_MAX, Installation};
use os::file::Durability;
use ring::digest::{Context, SHA256};
use types::{Digest, Fault};

use super::{OWN_BINARY, package};
use crate::config::Config;

const BINARY: &str = "slipway";
const PACKAGE: &str = "slipway.deb";

/// A report of the host's state holds the lock for a moment.
const LOCK_WAIT: Duration = Duration::from_secs(2);

/// The time in which a new binary must print its version.
const VERSION_SECONDS: u32 = 60;

/// The characters of a program's output that an error quotes.
const QUOTED_CHARS_MAX: usize = 1_500;

pub(super) struct Builds {
    dir: PathBuf,
    /// The record of an installation while the data directory is full, which must not prevent a rollback. It is in memory.
    spare_record: PathBuf,
}

impl Builds {
    pub(super) fn of(config: &Config) -> Builds {
        Builds { dir: config.data_dir.join("upgrade"), spare_record: config.run_dir.join("upgrade.json") }
    }

    fn path(&self, build: &Digest) -> PathBuf {
        self.dir.join("builds").join(build.as_str())
    }

    pub(super) fn has(&self, build: &Digest) -> bool {
        self.binary(build).exists()
    }

    pub(super) fn binary(&self, build: &Digest) -> PathBuf {
        self.path(build).join(BINARY)
    }

    pub(super) fn package(&self, build: &Digest) -> Option<PathBuf> {
        Some(self.path(build).join(PACKAGE)).filter(|package| package.exists())
    }

    /// The installer's output, which is beside its record.
    pub(super) fn log(&self) -> PathBuf {
        if self.spare_record.exists() { self.spare_record.with_extension("log") } else { self.dir.join("install.log") }
    }

    /// The lock that every change needs. It lasts as long as the file or a copy of it is open.
    pub(super) fn lock(&self) -> Result<File> {
        os::file::make_dir(&self.dir.join("builds"), 0o700)?;
        let file = File::create(self.dir.join("lock"))?;
        let taken = os::clock::wait_for(LOCK_WAIT, || file.try_lock().ok());
        taken.ok_or_else(|| Fault::Conflict.error("an installation is in progress on this host"))?;
        Ok(file)
    }

    pub(super) fn is_locked(&self) -> Result<bool> {
        match File::open(self.dir.join("lock")) {
            Ok(file) => Ok(matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    pub(super) fn last(&self) -> Result<Option<Installation>> {
        let text = match os::file::read_if_exists(&self.spare_record)? {
            None => os::file::read_if_exists(&self.dir.join("last.json"))?,
            spare => spare,
        };
        text.map(|text| serde_json::from_slice(&text).context("read the record of the last installation")).transpose()
    }

    pub(super) fn record(&self, installation: &Installation) -> Result<()> {
        let text = serde_json::to_vec(installation)?;
        match os::file::replace(&self.dir.join("last.json"), &text, 0o600, Durability::Synced) {
            Ok(()) => Ok(os::file::remove_if_exists(&self.spare_record)?),
            Err(error) => Ok(os::file::replace(&self.spare_record, &text, 0o600, Durability::Synced).or(Err(error))?),
        }
    }

    /// Deletes all builds but those with these digests.
    pub(super) fn prune(&self, keep: &[&str]) -> Result<()> {
        for entry in fs::read_dir(self.dir.join("builds"))? {
            let entry = entry?;
            if !keep.iter().any(|digest| entry.file_name() == *digest) {
                // A build without its binary counts as absent, so a deletion that is cut off leaves no half build.
                os::file::remove_if_exists(&entry.path().join(BINARY))?;
                fs::remove_dir_all(entry.path())?;
            }
        }
        Ok(())
    }

    /// Stores a package, a tarball or a binary with the digest `expected`.
    pub(super) fn stage(&self, expected: &Digest, content: &mut dyn Read) -> Result<Build> {
        self.add(|work| {
            let file = work.join("file");
            let digest = save(content, &file)?;
            if digest != *expected {
                bail!(Fault::UpgradeInvalid.error(format!("the file arrived with SHA-256 {digest}, not {expected}")));
            }
            let version = unpack(&file, work).and_then(|()| version_of(&work.join(BINARY)));
            let version = version.map_err(|error| Fault::UpgradeInvalid.error(format!("{error:#}")))?;
            let digest = digest_of(&work.join(BINARY))?;
            Ok((digest.clone(), Build { digest, version }))
        })
    }

    /// Stores the running binary, so that the host can return to it. With `installed`, also the package that it came from.
    pub(super) fn keep_running(&self, installed: Option<&Path>) -> Result<()> {
        let running = digest_of(Path::new(OWN_BINARY))?;
        let lacks_package = self.package(&running).is_none();
        let repacks = lacks_package && installed.is_some_and(|file| digest_of(file).is_ok_and(|file| file == running));
        if self.has(&running) && !repacks {
            return Ok(());
        }
        self.add(|work| {
            fs::copy(OWN_BINARY, work.join(BINARY))?;
            if repacks {
                package::repack(&work.join("tree"), &work.join(PACKAGE))?;
            }
            Ok((running.clone(), ()))
        })
    }

    /// Lets `fill` write a build into a new directory, and gives that its name.
    fn add<T>(&self, fill: impl FnOnce(&Path) -> Result<(Digest, T)>) -> Result<T> {
        let work = self.dir.join("new");
        let _ = fs::remove_dir_all(&work);
        os::file::make_dir(&work, 0o700)?;
        let added = fill(&work).and_then(|(digest, result)| {
            os::file::make_dir(&self.path(&digest), 0o700)?;
            // The binary comes last, because it marks the build as present.
            for name in [PACKAGE, BINARY].into_iter().filter(|name| work.join(name).exists()) {
                File::open(work.join(name))?.sync_all()?;
                fs::rename(work.join(name), self.path(&digest).join(name))?;
            }
            os::file::sync_dir(&self.path(&digest))?;
            Ok(result)
        });
        let _ = fs::remove_dir_all(&work);
        added.with_context(|| format!("store a build in {}", self.dir.display()))
    }
}

/// Puts the binary of `file` into `work`. The format is recognised by its first bytes.
fn unpack(file: &Path, work: &Path) -> Result<()> {
    let mut start = Vec::new();
    File::open(file)?.take(8).read_to_end(&mut start)?;
    let binary = work.join(BINARY);
    if start == b"!<arch>\n" {
        fs::rename(file, work.join(PACKAGE))?;
        package::extract_binary(&work.join(PACKAGE), &binary)?;
    } else if start.starts_with(&[0x1f, 0x8b]) {
        let mut tar = Command::new("tar");
        tar.args(["--extract", "--gzip", "--to-stdout", "--force-local", "--wildcards", "--file"]).arg(file);
        run(tar.arg("*/bin/slipway").stdout(File::create(&binary)?)).context("the tarball has no bin/slipway")?;
    } else if start.starts_with(b"\x7fELF") || start.starts_with(b"#!") {
        fs::rename(file, &binary)?;
    } else {
        bail!("the file is not a Debian package, a .tar.gz or a program");
    }
    check_elf(&binary).context("the binary does not run on this machine")?;
    Ok(os::file::set_mode(&binary, 0o755)?)
}

/// Refuses an ELF file that is cut short or built for another processor (elf(5)). `execvp` would pass it to a shell.
fn check_elf(binary: &Path) -> Result<()> {
    const HEADER_BYTES: u64 = 64;
    let header_of = |file: &Path| {
        let mut header = Vec::new();
        File::open(file)?.take(HEADER_BYTES).read_to_end(&mut header).map(|_| header)
    };
    let header = header_of(binary)?;
    if !header.starts_with(b"\x7fELF") {
        return Ok(());
    }
    let number =
        |at: usize, len: usize| header.iter().skip(at).take(len).rev().fold(0, |sum, byte| sum << 8 | u64::from(*byte));
    let (machine, own) = (header.get(18..20), header_of(Path::new("/proc/self/exe"))?);
    if header.len() as u64 == HEADER_BYTES && machine != own.get(18..20) {
        bail!("it is not built for {}", std::env::consts::ARCH);
    }
    // The table of sections ends the file.
    let expected = number(40, 8).saturating_add(number(58, 2) * number(60, 2)).max(HEADER_BYTES);
    let bytes = fs::metadata(binary)?.len();
    if bytes < expected {
        bail!("it is cut short: {bytes} of {expected} bytes");
    }
    Ok(())
}

/// The version of a binary that runs on this machine, and can take part in upgrades.
fn version_of(binary: &Path) -> Result<String> {
    let call = |args: &[&str]| {
        run(Command::new("timeout").args(["--signal=KILL", &VERSION_SECONDS.to_string()]).arg(binary).args(args))
    };
    let printed = call(&["version", "--json"]).context("the binary does not run on this machine")?;
    let fields: serde_json::Value = serde_json::from_str(&printed).unwrap_or_default();
    let (Some(version), Some(commit)) = (fields["version"].as_str(), fields["commit"].as_str()) else {
        bail!("the program is not Slipway: `version --json` printed {:?}", os::text::printable(&printed, 100));
    };
    call(&["host", "install-build", "--help"]).map_err(|_| {
        anyhow!(
            "version {version} is only the client, or older than `slipway upgrade`; install it on each host by hand"
        )
    })?;
    Ok(format!("{version}+{commit}"))
}

/// Runs a program without input, and returns its output.
pub(super) fn run(command: &mut Command) -> Result<String> {
    let program = command.get_program().display().to_string();
    let output = command.stdin(Stdio::null()).output().with_context(|| format!("run {program}"))?;
    if !output.status.success() {
        let errors = String::from_utf8_lossy(&output.stderr);
        let end = errors.floor_char_boundary(errors.len().saturating_sub(QUOTED_CHARS_MAX));
        bail!("{}", if errors.trim().is_empty() { output.status.to_string() } else { errors[end..].trim().to_owned() });
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Writes a package, a tarball or a binary to `file`, and returns its SHA-256.
///
/// # Errors
/// If reading or writing fails, or the content exceeds the limit.
pub fn save(content: &mut dyn Read, file: &Path) -> Result<Digest> {
    copy_hashing(content, &mut os::file::with_mode(0o600).write(true).create(true).truncate(true).open(file)?)
}

/// The SHA-256 of a file.
///
/// # Errors
/// If it cannot be read, or exceeds the limit.
pub fn digest_of(file: &Path) -> Result<Digest> {
    let digest = File::open(file).map_err(Into::into).and_then(|mut file| copy_hashing(&mut file, &mut io::sink()));
    digest.with_context(|| format!("read {}", file.display()))
}

fn copy_hashing(from: &mut dyn Read, to: &mut dyn Write) -> Result<Digest> {
    let mut hash = Context::new(&SHA256);
    let mut buffer = vec![0; 256 << 10];
    let mut total = 0;
    loop {
        let count = match from.read(&mut buffer) {
            Ok(0) => return Ok(Digest::parse(&data_encoding::HEXLOWER.encode(hash.finish().as_ref()))?),
            Ok(count) => count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => return Err(error.into()),
        };
        total += count as u64;
        if total > FILE_BYTES_MAX {
            let limit = types::units::format_binary_size(FILE_BYTES_MAX);
            bail!(Fault::UpgradeInvalid.error(format!("the file is larger than {limit}")));
        }
        hash.update(&buffer[..count]);
        to.write_all(&buffer[..count])?;
    }
}

#[cfg(test)]
mod tests;
