//! Verifies an image's layers, uploads them to the blob store, and creates the artifact.
//!
//! This runs with the caller's permissions and on the caller's network: no part of the platform connects to an
//! address that a user supplied.

use std::io::{self, Read};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::time::Duration;

use anyhow::{Context as _, Result};
use api::blobs::BlobClient;
use api::controller::{self as endpoints, NewArtifact, NewLayers};
use image::{Accounts, Checked, Content, ImageError, Layer, LayerError, Platform, Reference, Source};
use rpc::{CallError, Client};
use types::app::{Artifact, ArtifactKind, Image, ImageOrigin};
use types::units::format_size;
use types::{ApiError, Code};

use super::failure::unusable;
use crate::support::context::Context;
use crate::support::term;

/// Layers on their way at once: a registry gives one connection a part of the line.
const LAYERS_AT_ONCE: usize = 3;

/// Attempts of an upload. Removing another image meanwhile may delete layers that the two share.
const TRIES_MAX: u32 = 4;

/// Interval between progress reports.
const TELL_EVERY: Duration = Duration::from_secs(1);

/// The state that the workers share.
struct Transfer<'a> {
    source: &'a dyn Source,
    blobs: BlobClient,
    /// Bytes that came from the source.
    bytes: AtomicU64,
    /// Bytes that were read back from the blob store.
    checked: AtomicU64,
    /// One layer failed: the others are not needed.
    given_up: AtomicBool,
}

/// Store an image and create its artifact, unless the cluster has it already.
pub(super) fn keep(
    context: &Context,
    controller: &Client,
    name: &Reference,
    origin: ImageOrigin,
    source: &dyn Source,
) -> Result<Artifact> {
    let start = os::clock::now();
    let found = image::Image::find(source, &Platform::host()).map_err(|error| unusable(&error))?;
    if let Some(artifact) = super::here(controller, name)?
        && artifact.image.as_ref().is_some_and(|image| image.digest == found.digest && image.origin == origin)
    {
        term::note("it is here already");
        return Ok(artifact);
    }
    let blobs = BlobClient::service(&context.config()?.run_dir);
    let transfer = Transfer {
        source,
        blobs,
        bytes: AtomicU64::new(0),
        checked: AtomicU64::new(0),
        given_up: AtomicBool::new(false),
    };
    let mut tries = TRIES_MAX;
    let artifact = loop {
        tries -= 1;
        let layers: Vec<_> = found.layers.iter().map(|layer| layer.digest().clone()).collect();
        controller.call(&endpoints::IMAGE_LAYERS, &[], &NewLayers { layers, ..NewLayers::default() })?;
        let accounts = transfer.run(&found)?;
        match controller.clone().repeating().call(
            &endpoints::ARTIFACT_CREATE,
            &[],
            &artifact(name, origin, &found, &accounts)?,
        ) {
            Ok(artifact) => break artifact,
            Err(CallError::Refused(error)) if error.code == Code::PreconditionFailed && tries > 0 => {}
            Err(error) => return Err(error.into()),
        }
    };
    let (sent, took) = (transfer.bytes.load(Ordering::Relaxed), os::clock::now().since(start));
    term::note(&format!(
        "{} layers, {} of them new, in {}",
        found.layers.len(),
        format_size(sent),
        term::duration(took)
    ));
    if !found.settings.volumes.is_empty() {
        term::note(&format!("data that it writes to {} is lost when a job ends", found.settings.volumes.join(", ")));
    }
    Ok(artifact)
}

/// The artifact for an image.
fn artifact(name: &Reference, origin: ImageOrigin, found: &image::Image, accounts: &Accounts) -> Result<NewArtifact> {
    let settings = &found.settings;
    let user = accounts.find(&settings.user).map_err(|error| ApiError::new(Code::ImageInvalid, error.to_string()))?;
    let mut env = settings.env.clone();
    env.entry("HOME".to_owned()).or_insert(user.home);
    let top = if settings.working_dir.is_empty() || settings.working_dir.starts_with('/') { "" } else { "/" };
    Ok(NewArtifact {
        id: os::entropy::uuid(),
        kind: ArtifactKind::Image,
        layers: found.layers.iter().map(|layer| layer.digest().clone()).collect(),
        size: found.size(),
        meta: types::app::Map::new(),
        image: Some(Image {
            entrypoint: settings.entrypoint.clone(),
            command: settings.command.clone(),
            env,
            working_dir: format!("{top}{}", settings.working_dir),
            uid: user.uid,
            gid: user.gid,
            groups: user.groups,
            stop_signal: stop_signal(&settings.stop_signal)?,
            ports: settings.ports.clone(),
            ..Image::new(name.to_string(), found.digest.clone(), origin)
        }),
        app: String::new(),
    })
}

/// The first signal without a name, as Docker counts.
const SIGRTMIN: i32 = 34;

fn stop_signal(text: &str) -> Result<Option<u8>> {
    if text.is_empty() {
        return Ok(None);
    }
    let unknown = || ApiError::new(Code::ImageInvalid, format!("the image's stop signal {text:?} is not a signal"));
    Ok(Some(signal(text).ok_or_else(unknown)?))
}

/// Linux's signals from number 1 on. The machine that runs this command may number them differently.
const SIGNALS: &str = "HUP INT QUIT ILL TRAP ABRT BUS FPE KILL USR1 SEGV USR2 PIPE ALRM TERM STKFLT CHLD CONT STOP TSTP TTIN TTOU URG \
    XCPU XFSZ VTALRM PROF WINCH IO PWR SYS";

/// `SIGQUIT`, `QUIT`, `3` or `SIGRTMIN+3`, as a number.
pub(crate) fn signal(text: &str) -> Option<u8> {
    let name = text.to_ascii_uppercase();
    let name = name.strip_prefix("SIG").unwrap_or(&name);
    let above = |rest: &str| if rest.is_empty() { Some(0) } else { rest.strip_prefix('+')?.parse::<i32>().ok() };
    let above = name.strip_prefix("RTMIN").map(above);
    let number = match above {
        Some(above) => above.map(|above| SIGRTMIN + above),
        None => name
            .parse()
            .ok()
            .or_else(|| (1..).zip(SIGNALS.split(' ')).find(|(_, known)| *known == name).map(|(number, _)| number)),
    };
    number.and_then(|number| u8::try_from(number).ok()).filter(|number| (1..=64).contains(number))
}

impl Transfer<'_> {
    /// Store all layers, several at a time. Returns the image's users and groups.
    fn run(&self, found: &image::Image) -> Result<Accounts> {
        let layers = &found.layers;
        let next = AtomicUsize::new(0);
        let (tell, told) = sync_channel(layers.len().max(1));
        let mut done: Vec<Option<Checked>> = vec![None; layers.len()];
        let mut progress = Progress::new(found.size());
        let work = || {
            let tell = tell.clone();
            while let Some((at, layer)) =
                Some(next.fetch_add(1, Ordering::Relaxed)).and_then(|at| Some((at, layers.get(at)?)))
            {
                let stored = self.store(layer);
                self.given_up.fetch_or(stored.is_err(), Ordering::Relaxed);
                // The receiver is gone only when this program ends.
                let _ = tell.send((at, stored));
            }
        };
        let outcome = std::thread::scope(|scope| {
            for _ in 0..LAYERS_AT_ONCE.min(layers.len()) {
                std::thread::Builder::new()
                    .name("image-layer".to_owned())
                    .spawn_scoped(scope, work)
                    .context("start a thread")?;
            }
            let mut left = layers.len();
            let mut first = Ok(());
            while left > 0 {
                match told.recv_timeout(TELL_EVERY) {
                    Ok((at, stored)) => {
                        left -= 1;
                        match stored {
                            Ok(checked) => done[at] = Some(checked),
                            // Later failures are consequences of the first.
                            Err(error) => first = first.and(Err(error)),
                        }
                    }
                    Err(RecvTimeoutError::Timeout) => progress.tell(self.bytes.load(Ordering::Relaxed)),
                    Err(RecvTimeoutError::Disconnected) => break,
                }
            }
            first
        });
        progress.end();
        outcome?;
        let mut accounts = Accounts::default();
        done.into_iter().flatten().for_each(|layer| accounts.add(layer.accounts));
        Ok(accounts)
    }

    /// Store one layer. One that is stored already is read back, because its content must be checked anyway.
    fn store(&self, layer: &Layer) -> Result<Checked> {
        let digest = layer.digest();
        for _ in 0..TRIES_MAX {
            let is_here = self.blobs.touch(digest)?;
            let bytes: Box<dyn Read + Send + '_> = if is_here {
                Box::new(Counted { content: self.blobs.get(digest)?, count: &self.checked, given_up: &self.given_up })
            } else {
                let content = layer.fetch(self.source).map_err(|error| unusable(&ImageError::Source(error)))?;
                Box::new(Counted { content, count: &self.bytes, given_up: &self.given_up })
            };
            let mut content = Content::new(layer, bytes).map_err(|error| broken(layer, &error))?;
            let stored = if is_here {
                io::copy(&mut content, &mut io::sink()).map(drop).context("read a layer")
            } else {
                self.blobs.put(digest, &mut content).map(drop).map_err(anyhow::Error::from)
            };
            match content.finish() {
                Err(error) => return Err(broken(layer, &error).into()),
                Ok(Some(checked)) => return stored.map(|()| checked),
                // Somebody else has stored it in the meantime.
                Ok(None) => stored?,
            }
        }
        Err(ApiError::retryable(
            Code::Conflict,
            format!("layer {} was deleted repeatedly during the upload", digest.short()),
        )
        .into())
    }
}

fn broken(layer: &Layer, error: &LayerError) -> ApiError {
    let source = match error {
        LayerError::Read { source } => {
            source.get_ref().and_then(|inner| inner.downcast_ref::<image::registry::RegistryError>())
        }
        _ => None,
    };
    let text = format!("layer {} is not usable: {}", layer.digest().short(), os::text::chain(error));
    match (error, source) {
        (_, Some(source)) => ApiError::retryable(Code::RegistryFailed, os::text::chain(source)).hint("try again"),
        (LayerError::Read { .. } | LayerError::OtherBytes { .. }, None) => {
            ApiError::retryable(Code::RegistryFailed, text).hint("it was damaged in transit: try again")
        }
        _ => ApiError::new(Code::ImageInvalid, text),
    }
}

/// A reader that counts bytes, and fails once the transfer is abandoned.
struct Counted<'a, R> {
    content: R,
    count: &'a AtomicU64,
    given_up: &'a AtomicBool,
}

impl<R: Read> Read for Counted<'_, R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.given_up.load(Ordering::Relaxed) {
            return Err(io::Error::other("another layer has failed"));
        }
        let got = self.content.read(out)?;
        self.count.fetch_add(got as u64, Ordering::Relaxed);
        Ok(got)
    }
}

/// Says how far it is, for as long as it takes.
struct Progress {
    all: u64,
    start: stdx::Instant,
    is_shown: bool,
}

impl Progress {
    fn new(all: u64) -> Progress {
        Progress { all, start: os::clock::now(), is_shown: false }
    }

    fn tell(&mut self, bytes: u64) {
        let took = os::clock::now().since(self.start);
        let speed = bytes * 1_000 / u64::try_from(took.as_millis()).unwrap_or(u64::MAX).max(1);
        let line =
            format!("       {} of at most {}, {}/s", format_size(bytes), format_size(self.all), format_size(speed));
        self.is_shown = true;
        term::passing(&line, took);
    }

    fn end(&mut self) {
        if self.is_shown {
            term::passing_ends();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stop_signals_are_read_as_images_write_them() {
        for (text, number) in
            [("", None), ("SIGQUIT", Some(3)), ("int", Some(2)), ("9", Some(9)), ("SIGRTMIN+3", Some(37))]
        {
            assert_eq!(stop_signal(text).unwrap(), number, "{text}");
        }
        for text in ["SIGNONE", "0", "65", "RTMIN-1", "-3"] {
            assert!(stop_signal(text).unwrap_err().to_string().contains(text), "{text}");
        }
    }
}
