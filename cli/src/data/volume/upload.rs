//! Uploads a directory or a tar archive as the first files of a volume.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use api::controller::VOLUME_FILL;
use rpc::Client;
use rpc::client::{Body, with_query};
use types::units::format_size;

use super::QUIET_MAX;
use crate::support::failure::invalid;
use crate::support::term;

const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// Create the volume `name` with the files at `path`. An empty `host` leaves that choice to the cluster.
pub(crate) fn fill(controller: &Client, app: &str, name: &str, host: &str, path: &Path) -> Result<()> {
    let unreadable = |error: io::Error| {
        let hint = "nothing was copied; the files of other users may need root, or an archive that root has made";
        let hint = if error.kind() == io::ErrorKind::PermissionDenied { hint } else { "nothing was copied" };
        invalid(format!("cannot read {error}")).hint(hint)
    };
    let content: Box<dyn Read> = match path.is_dir() {
        true => Box::new(Packing::start(path.to_owned())?),
        false => Box::new(File::open(path).map_err(at(path)).map_err(unreadable)?),
    };
    let mut upload = Upload { content, bytes: 0, reported_at: os::clock::now(), failure: None };
    let query = [("host", host)];
    let url = with_query(VOLUME_FILL.fill(&[app, name]), if host.is_empty() { &[] } else { &query });
    let headers = [("Content-Type", "application/x-tar")];
    let sent = controller.clone().timeout(Some(QUIET_MAX)).request(
        &VOLUME_FILL.method,
        &url,
        &headers,
        Body::Reader(&mut upload),
    );
    match upload.failure {
        Some(error) => Err(unreadable(error).into()),
        None => Ok(sent.map(drop)?),
    }
}

fn at(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

/// A body that reports its progress, and keeps its own error apart from those of the connection.
struct Upload {
    content: Box<dyn Read>,
    bytes: u64,
    reported_at: stdx::Instant,
    failure: Option<io::Error>,
}

impl Read for Upload {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let count = self.content.read(out).map_err(|error| {
            let kind = error.kind();
            self.failure = (kind != io::ErrorKind::Interrupted).then_some(error);
            kind
        })?;
        self.bytes += count as u64;
        if os::clock::now().since(self.reported_at) >= REPORT_INTERVAL {
            self.reported_at = os::clock::now();
            term::note(&format!("  {} sent", format_size(self.bytes)));
        }
        Ok(count)
    }
}

/// The tar of a directory, which a thread writes. It ends with an error if a file cannot be read.
struct Packing {
    tar: io::PipeReader,
    writer: Option<std::thread::JoinHandle<io::Result<()>>>,
}

impl Packing {
    fn start(root: PathBuf) -> io::Result<Packing> {
        let (tar, out) = io::pipe()?;
        let writer = os::thread::spawn("pack", move || pack(&root, io::BufWriter::with_capacity(64 << 10, out)))?;
        Ok(Packing { tar, writer: Some(writer) })
    }
}

impl Read for Packing {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let count = self.tar.read(out)?;
        match self.writer.take_if(|_| count == 0 && !out.is_empty()) {
            Some(writer) => writer.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)).map(|()| 0),
            None => Ok(count),
        }
    }
}

/// Sockets, pipes and devices are left out: a stopped server leaves its socket behind.
fn pack(root: &Path, out: impl Write) -> io::Result<()> {
    let mut builder = tar::Builder::new(out);
    builder.follow_symlinks(false);
    builder.append_dir(".", root).map_err(at(root))?;
    let mut directories = vec![PathBuf::new()];
    while let Some(parent) = directories.pop() {
        let directory = root.join(&parent);
        for entry in fs::read_dir(&directory).map_err(at(&directory))? {
            let entry = entry.map_err(at(&directory))?;
            let (path, name) = (entry.path(), parent.join(entry.file_name()));
            let kind = entry.file_type().map_err(at(&path))?;
            if kind.is_file() {
                add_file(&mut builder, &path, &name).map_err(at(&path))?;
            } else if kind.is_dir() || kind.is_symlink() {
                builder.append_path_with_name(&path, &name).map_err(at(&path))?;
                directories.extend(kind.is_dir().then_some(name));
            }
        }
    }
    builder.into_inner()?.flush()
}

fn add_file(builder: &mut tar::Builder<impl Write>, path: &Path, name: &Path) -> io::Result<()> {
    let file = File::open(path)?;
    let before = file.metadata()?;
    let mut header = tar::Header::new_gnu();
    header.set_metadata(&before);
    builder.append_data(&mut header, name, (&file).take(before.len()))?;
    let after = file.metadata()?;
    if (after.len(), after.modified().ok()) != (before.len(), before.modified().ok()) {
        return Err(io::Error::other("it changed while it was read; stop the program that writes it"));
    }
    Ok(())
}
