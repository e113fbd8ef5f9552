//! The only thing that restic can reach in a drill: the reading half of its REST protocol, backed by the destination.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::ops::Range;
use std::os::fd::AsFd as _;
use std::time::Duration;

use bucket::Bucket;
use os::signal::Shutdown;

use super::FOLDER;

/// Maximum size of a request's head.
const HEAD_BYTES_MAX: u64 = 16 << 10;

/// Maximum size of a file of the repository. restic's packs have at most 128 MiB.
const FILE_BYTES_MAX: u64 = 256 << 20;

const TIMEOUT: Duration = Duration::from_secs(60);

/// The media type of listings that have sizes.
const LISTING: &str = "application/vnd.x.restic.rest.v2";

#[derive(Debug, PartialEq, Eq)]
enum Request {
    List(String),
    Size(String),
    Read(String, Range<u64>),
}

/// The request of these header lines, with the name at the destination. `None` for anything but a read of the repository.
fn parse(head: &[String]) -> Option<Request> {
    let mut words = head.first()?.split(' ');
    let method = words.next()?;
    let name = match words.next()?.strip_prefix('/')?.split_once('/') {
        None => format!("{FOLDER}/config"),
        Some((kind, _)) if !["data", "index", "keys", "locks", "snapshots"].contains(&kind) => return None,
        Some((kind, "")) => return (method == "GET").then(|| Request::List(format!("{FOLDER}/{kind}/"))),
        Some((_, id)) if !id.bytes().all(|byte| byte.is_ascii_hexdigit()) => return None,
        Some(("data", id)) => format!("{FOLDER}/data/{id:.2}/{id}"),
        Some((kind, id)) => format!("{FOLDER}/{kind}/{id}"),
    };
    let range = head.iter().find_map(|line| line.strip_prefix("Range: bytes=")?.split_once('-')).unwrap_or(("0", ""));
    let start: u64 = range.0.parse().ok()?;
    let end = if range.1.is_empty() { FILE_BYTES_MAX } else { range.1.parse::<u64>().ok()?.checked_add(1)? };
    match method {
        "HEAD" => Some(Request::Size(name)),
        "GET" if start < end && end <= FILE_BYTES_MAX => Some(Request::Read(name, start..end)),
        _ => None,
    }
}

/// The status, the length and the body of a response.
fn answer(bucket: &Bucket, request: Option<Request>) -> Result<(u16, u64, Vec<u8>), bucket::Error> {
    let mut body = Vec::new();
    let status = match request {
        None => 403,
        Some(Request::Size(name)) => {
            let found = bucket.list(&name)?.into_iter().find(|object| object.name == name);
            return Ok(found.map_or((404, 0, body.clone()), |object| (200, object.bytes, body)));
        }
        Some(Request::List(prefix)) => {
            let entry = |object: &bucket::Object| serde_json::json!({ "name": object.name.rsplit('/').next(), "size": object.bytes });
            body = serde_json::Value::from_iter(bucket.list(&prefix)?.iter().map(entry)).to_string().into_bytes();
            200
        }
        Some(Request::Read(name, range)) if bucket.read(&name, range.clone(), &mut body)? => 200,
        Some(Request::Read(..)) => 404,
    };
    Ok((status, body.len() as u64, body))
}

fn respond(bucket: &Bucket, mut stream: &TcpStream) -> io::Result<()> {
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_write_timeout(Some(TIMEOUT))?;
    let lines = BufReader::new(stream.take(HEAD_BYTES_MAX)).lines();
    let head = lines.take_while(|line| !line.as_ref().is_ok_and(String::is_empty)).collect::<io::Result<Vec<_>>>()?;
    let (status, length, body) = answer(bucket, parse(&head)).unwrap_or_else(|error| {
        log::warn!(error:% = os::text::chain(&error); "a drill cannot read the destination");
        (502, 0, Vec::new())
    });
    let head = format!(
        "HTTP/1.1 {status} -\r\nContent-Type: {LISTING}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n"
    );
    stream.write_all(head.as_bytes())?;
    stream.write_all(&body)
}

/// Serve until `done`. restic opens at most five connections at a time.
pub(super) fn serve(listener: &TcpListener, bucket: &Bucket, done: &Shutdown) {
    std::thread::scope(|scope| {
        while !done.asked() {
            if done.wait_readable(listener.as_fd(), TIMEOUT)
                && !done.asked()
                && let Ok((stream, _)) = listener.accept()
            {
                // restic repeats a request whose connection was closed.
                let _ = os::thread::scoped(scope, "restic-read", move || respond(bucket, &stream));
            }
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(head: &str) -> Option<Request> {
        parse(&Vec::from_iter(head.lines().map(str::to_owned)))
    }

    #[test]
    fn only_reads_of_the_repository_pass() {
        let read = "GET /data/abcd HTTP/1.1\nRange: bytes=2-5";
        assert_eq!(parsed(read), Some(Request::Read("restic/data/ab/abcd".to_owned(), 2..6)));
        assert_eq!(parsed("HEAD /config HTTP/1.1"), Some(Request::Size("restic/config".to_owned())));
        assert_eq!(parsed("GET /keys/ HTTP/1.1"), Some(Request::List("restic/keys/".to_owned())));
        for head in [
            "POST /locks/ab",
            "DELETE /data/ab",
            "PUT /config",
            "GET /keys/../../x",
            "GET /../datastores/",
            "DELETE /keys/",
        ] {
            assert_eq!(parsed(head), None, "{head}");
        }
        let mut rng = stdx::Rng::new(1);
        for _ in 0..10_000 {
            let mut bytes = read.as_bytes().to_vec();
            for _ in 0..3 {
                bytes[usize::try_from(rng.below(read.len() as u64)).unwrap()] =
                    b"/. -9\n%"[usize::try_from(rng.below(7)).unwrap()];
            }
            if let Some(Request::Read(name, _) | Request::Size(name) | Request::List(name)) =
                parsed(&String::from_utf8(bytes).unwrap())
            {
                assert!(name.starts_with("restic/") && !name.contains('.'), "{name}");
            }
        }
    }
}
