//! Decrypts sealed config values in memory, just before a program needs them. They stay sealed in the store and on disk.
//!
//! The keyring is a file that only root can read. It is read on every use, because keys rotate while the daemon and shims run.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use data_dir::jobdir::{self, JobDir, JobDirError};
use host_types::job::{FileMount, FileSource, JobSpec};
use host_types::secret::{is_sealed, key_of, mask};
use host_types::{ApiError, AppId, Code};
use os::file::FileError;
use runtime::{Mount, MountFlags, MountKind, Program, Spec, TextFile};
use serde::{Deserialize, Serialize};
use stdx::IntoTree as _;
use trust::{Keyring, KeyringError, SealError};

/// Failure to decrypt a sealed value.
#[derive(Debug, thiserror::Error)]
pub enum SecretError {
    /// The keyring cannot be read.
    #[error(transparent)]
    File(#[from] FileError),
    /// The keyring file is corrupt.
    #[error("the keyring {} is damaged", path.display())]
    Keyring {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: KeyringError,
    },
    /// The value cannot be decrypted.
    #[error(transparent)]
    Seal(#[from] SealError),
}

impl From<SecretError> for ApiError {
    fn from(error: SecretError) -> ApiError {
        let message = os::text::chain(&error);
        match error {
            // The key may still arrive: this host may have been unreachable when it was created.
            SecretError::Seal(SealError::Missing { .. }) | SecretError::File(_) => {
                ApiError::retryable(Code::SecretKeyMissing, message).hint(
                    "the key is fetched from any other reachable host; if none has it, restore the file trust/ring from a backup, or set the values again",
                )
            }
            SecretError::Keyring { .. } => ApiError::new(Code::SecretKeyMissing, message)
                .hint("move the file away and restart the daemon: it fetches the keys from another host"),
            SecretError::Seal(SealError::Damaged { .. }) => {
                ApiError::new(Code::SecretDamaged, message).hint("set the value again: slipway env set NAME=-")
            }
        }
    }
}

/// The path of a host's keyring.
#[must_use]
pub fn ring_file(data_dir: &Path) -> PathBuf {
    data_dir.join("trust").join("ring")
}

/// Read a keyring. A missing file is an empty keyring.
///
/// # Errors
/// If the file cannot be read or is corrupt.
pub fn ring(path: &Path) -> Result<Keyring, SecretError> {
    let text = os::file::read_if_exists(path)?.unwrap_or_default();
    if text.is_empty() {
        return Ok(Keyring::default());
    }
    let parsed = String::from_utf8_lossy(&text).parse();
    parsed.map_err(|source| SecretError::Keyring { path: path.to_path_buf(), source })
}

fn file_texts(spec: &JobSpec) -> impl Iterator<Item = (&String, &String)> {
    spec.files.iter().filter_map(|file| match &file.source {
        FileSource::Text(text) => Some((&file.path, text)),
        FileSource::CaBundle => None,
    })
}

/// The keys that encrypt the claims stored on this host whose jobs may be started again.
///
/// # Errors
/// If the jobs cannot be read.
pub fn keys_in_use(data_dir: &Path) -> Result<BTreeSet<String>, JobDirError> {
    let jobs = data_dir.join("jobs");
    let mut keys = BTreeSet::new();
    for job in jobdir::all(&jobs)? {
        let dir = JobDir::of(&jobs, &job);
        // Only the log of an ended job is read again.
        if dir.state()?.is_some_and(|state| state.forgotten) {
            continue;
        }
        let Some(claim) = dir.claim()? else { continue };
        let texts = claim.spec.env.values().chain(file_texts(&claim.spec).map(|(_, text)| text));
        keys.extend(texts.filter_map(|text| key_of(text)).map(str::to_owned));
    }
    Ok(keys)
}

/// Decrypt an app's environment in place.
///
/// # Errors
/// See [`SecretError`]; the environment is then unchanged.
pub(crate) fn open(path: &Path, app: &AppId, env: &mut BTreeMap<String, String>) -> Result<(), SecretError> {
    if !env.values().any(|value| is_sealed(value)) {
        return Ok(());
    }
    let ring = ring(path)?;
    let opened = env.iter().map(|(name, value)| Ok((name.clone(), ring.open(app.as_str(), value)?)));
    *env = opened.collect::<Result<_, SealError>>()?;
    Ok(())
}

/// Check that all of a job's sealed values can be decrypted.
///
/// # Errors
/// See [`SecretError`].
pub(crate) fn check(path: &Path, spec: &JobSpec) -> Result<(), SecretError> {
    let texts = spec.env.iter().chain(file_texts(spec));
    open(path, &spec.app, &mut texts.map(|(name, text)| (name.clone(), text.clone())).into_map())
}

/// Mask the job's config values in a program's output. The output is withheld if they cannot be decrypted.
pub(crate) fn without_values(path: &Path, spec: &JobSpec, said: &str) -> String {
    let secret_files = spec.files.iter().filter(|file| is_secret(file)).map(|file| &file.path).into_set();
    let mut env = spec.env.clone();
    env.extend(
        file_texts(spec)
            .filter(|(path, _)| secret_files.contains(path))
            .map(|(path, text)| (path.clone(), text.clone())),
    );
    match open(path, &spec.app, &mut env) {
        Ok(()) => mask(said, &env),
        Err(_) => "its output is not shown".to_owned(),
    }
}

/// The sealed parts of a job's plan, which is stored on disk. They are decrypted when the container is created.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secrets {
    /// The path of the keyring.
    ring: PathBuf,
    /// The app that the values were sealed for.
    app: AppId,
    /// Files that exist only in memory.
    files: Vec<SealedFile>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct SealedFile {
    path: String,
    text: String,
    uid: u32,
    gid: u32,
    mode: u32,
}

/// Whether a file of a job must not lie on a disk.
pub(crate) fn is_secret(file: &FileMount) -> bool {
    matches!(&file.source, FileSource::Text(text) if file.private || is_sealed(text))
}

impl Secrets {
    /// The secrets of a job, if it has any.
    #[must_use]
    pub fn of(spec: &JobSpec, ring: &Path) -> Option<Secrets> {
        let sealed = |file: &FileMount| match &file.source {
            FileSource::Text(text) if is_secret(file) => Some(SealedFile {
                path: file.path.clone(),
                text: text.clone(),
                uid: spec.uid,
                gid: spec.gid,
                mode: if file.private { 0o400 } else { 0o444 },
            }),
            FileSource::Text(_) | FileSource::CaBundle => None,
        };
        let files: Vec<SealedFile> = spec.files.iter().filter_map(sealed).collect();
        let any = !files.is_empty() || spec.env.values().any(|value| is_sealed(value));
        any.then(|| Secrets { ring: ring.to_path_buf(), app: spec.app.clone(), files })
    }

    /// Put the decrypted values and files into `spec`.
    ///
    /// # Errors
    /// See [`SecretError`]; the job must then not start.
    pub fn open_into(&self, spec: &mut Spec) -> Result<(), SecretError> {
        let ring = ring(&self.ring)?;
        let open = |text: &str| ring.open(self.app.as_str(), text);
        let Program { env, .. } = &mut spec.program;
        for variable in env {
            if let Some((name, value)) = variable.split_once('=').filter(|(_, value)| is_sealed(value)) {
                *variable = format!("{name}={}", open(value)?);
            }
        }
        for file in &self.files {
            let text = TextFile { text: open(&file.text)?, uid: file.uid, gid: file.gid, mode: file.mode };
            let flags = MountFlags { read_only: true, nosuid: true, nodev: true, noexec: true };
            spec.mounts.push(Mount { target: PathBuf::from(&file.path), kind: MountKind::Text(text), flags });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use trust::Key;

    use super::*;

    #[test]
    fn job_gets_its_values_and_nobody_elses() {
        let dir = testkit::TempDir::new("secrets");
        let (mut own, path) = (Keyring::default(), dir.path().join("ring"));
        own.add(&[Key::new(os::clock::wall())]);
        let key = own.keys()[0].id().to_owned();
        let mut spec = crate::test_spec();
        assert_eq!(Secrets::of(&spec, &path), None);
        for (name, owner) in [("A", "a"), ("B", "a")] {
            spec.env.insert(name.to_owned(), own.seal(&key, owner, &format!("{name}=s3same\n")).unwrap());
        }
        let mut env = spec.env.clone();
        let missing = ApiError::from(open(&path, &spec.app, &mut env).unwrap_err());
        assert_eq!((missing.code, missing.retryable, &env), (Code::SecretKeyMissing, true, &spec.env));
        std::fs::write(&path, own.text()).unwrap();
        open(&path, &spec.app, &mut env).unwrap();
        assert_eq!(env["B"], "B=s3same\n");
        assert_eq!(without_values(&path, &spec, "no A=s3same here"), "no [A] here");
        spec.env.insert("C".to_owned(), own.seal(&key, "another", "x").unwrap());
        let damaged = ApiError::from(open(&path, &spec.app, &mut spec.env.clone()).unwrap_err());
        assert_eq!((damaged.code, damaged.retryable), (Code::SecretDamaged, false));
        std::fs::write(&path, &own.text()[..40]).unwrap();
        let wrong =
            open(&path, &spec.app, &mut env.clone().into_iter().chain([("D".into(), spec.env["A"].clone())]).collect());
        assert!(matches!(wrong, Err(SecretError::Keyring { .. })), "{wrong:?}");
    }
}
