//! Access to a registry through another process, so that the caller never connects to an address that a user supplied.
//!
//! A pull job runs [`serve`], and the git receiver uses a [`Relay`] as its [`Source`]. The job is untrusted, like the registry.
//!
//! A request is a line of JSON. Its response is any number of `data` lines, each followed by that many bytes, and a last line.

use std::io::{self, BufRead, Read, Write};
use std::sync::{Mutex, PoisonError};

use host_types::{ApiError, Code, Digest, Fault};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::limits::{DOCUMENT_BYTES_MAX, RELAY_CHUNK_BYTES, RELAY_LINE_BYTES_MAX};
use crate::registry::{Credentials, Options, PlainHttp, Registry};
use crate::{Descriptor, Fetched, Reference, Root, Source, SourceError, digest_of, failure};

/// The faults that a job may report. Others would let it pose as the platform.
const FAULTS: [Fault; 4] =
    [Fault::ImageNotFound, Fault::RegistryUnauthorized, Fault::RegistryUnreachable, Fault::RegistryCertificate];

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Request {
    Open { name: String, credentials: Option<Credentials>, ca: String, plain_http: bool },
    Head,
    Root,
    Document { digest: Digest, size: u64 },
    Blob { digest: Digest, size: u64 },
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Reply {
    Data(u64),
    /// The digest for `Head`, or the media type of a document.
    End(Option<String>),
    Failed(ApiError),
}

fn write_line(output: &mut dyn Write, value: &impl Serialize) -> io::Result<()> {
    output.write_all(&[serde_json::to_vec(value)?.as_slice(), b"\n"].concat())
}

/// The next line; `None` at the end of the input.
fn read_line<T: DeserializeOwned>(input: &mut dyn BufRead) -> io::Result<Option<T>> {
    let mut line = Vec::new();
    input.take(RELAY_LINE_BYTES_MAX).read_until(b'\n', &mut line)?;
    // The parser's message could quote a password.
    (!line.is_empty()).then(|| serde_json::from_slice(&line).map_err(|_| io::ErrorKind::InvalidData.into())).transpose()
}

/// Answers requests until the input ends. `report` gets a line for each wait that the registry demands.
///
/// # Errors
/// If a request is malformed, or the output is closed.
pub fn serve(input: &mut dyn BufRead, output: &mut dyn Write, report: fn(&str)) -> io::Result<()> {
    let mut registry = None;
    while let Some(request) = read_line(input)? {
        let reply = respond(request, &mut registry, report, output);
        write_line(output, &reply.map_or_else(Reply::Failed, Reply::End))?;
        output.flush()?;
    }
    Ok(())
}

fn respond(
    request: Request,
    registry: &mut Option<Registry>,
    report: fn(&str),
    output: &mut dyn Write,
) -> Result<Option<String>, ApiError> {
    let fetched = match (request, registry.as_ref()) {
        (Request::Open { name, credentials, ca, plain_http }, _) => {
            let name = Reference::parse(&name).map_err(|error| ApiError::new(Code::Validation, error.to_string()))?;
            let plain_http = if plain_http { PlainHttp::Registry } else { PlainHttp::Loopback };
            let opened = Registry::open(&name, Options { credentials, extra_cas: ca.into_bytes(), plain_http });
            *registry = Some(opened.map_err(SourceError::from)?.reporting(report));
            return Ok(None);
        }
        (_, None) => return Err(ApiError::new(Code::Validation, "no registry is open")),
        (Request::Head, Some(registry)) => return Ok(registry.head()?.map(|digest| digest.to_string())),
        (Request::Root, Some(registry)) => registry.root_document().map_err(SourceError::from)?,
        (Request::Document { digest, size }, Some(registry)) => registry.document(&Descriptor::of(&digest, size))?,
        (Request::Blob { digest, size }, Some(registry)) => {
            return send(&mut registry.blob(&Descriptor::of(&digest, size))?, output).and(Ok(None));
        }
    };
    send(&mut fetched.bytes.as_slice(), output).and(Ok(fetched.media_type))
}

fn send(content: &mut dyn Read, output: &mut dyn Write) -> Result<(), ApiError> {
    let mut chunk = vec![0; RELAY_CHUNK_BYTES];
    loop {
        let count = content.read(&mut chunk).map_err(|error| broken(&error))?;
        if count == 0 {
            return Ok(());
        }
        let sent = write_line(output, &Reply::Data(count as u64)).and_then(|()| output.write_all(&chunk[..count]));
        sent.map_err(|error| broken(&error))?;
    }
}

fn broken(error: &io::Error) -> ApiError {
    failure::cause(error).unwrap_or_else(|| {
        ApiError::retryable(Code::RegistryFailed, format!("the pull broke off: {error}")).hint("try again")
    })
}

/// A registry behind a process that runs [`serve`]. It has one request at a time, so a blob must be read to its end first.
#[expect(missing_debug_implementations, reason = "its streams have none")]
pub struct Relay<R, W> {
    streams: Mutex<(R, W)>,
    name: Reference,
    credentials: Option<Credentials>,
}

impl<R: BufRead + Send, W: Write + Send> Relay<R, W> {
    /// Sends the image's name and the settings of its registry.
    ///
    /// # Errors
    /// If the process fails, or rejects them.
    pub fn open(replies: R, requests: W, name: &Reference, options: Options) -> Result<Relay<R, W>, ApiError> {
        let Options { credentials, extra_cas, plain_http } = options;
        let relay =
            Relay { streams: Mutex::new((replies, requests)), name: name.clone(), credentials: credentials.clone() };
        let ca = String::from_utf8_lossy(&extra_cas).into_owned();
        let plain_http = plain_http == PlainHttp::Registry;
        relay.fetch(&Request::Open { name: name.qualified(), credentials, ca, plain_http })?;
        Ok(relay)
    }

    fn request(&self, request: &Request, limit: u64) -> Result<Response<'_, R, W>, SourceError> {
        let requests = &mut self.streams.lock().unwrap_or_else(PoisonError::into_inner).1;
        write_line(requests, request).and_then(|()| requests.flush()).map_err(|error| relayed(broken(&error)))?;
        Ok(Response { relay: self, limit, unread: 0, end: None })
    }

    fn fetch(&self, request: &Request) -> Result<Fetched, SourceError> {
        let mut response = self.request(request, DOCUMENT_BYTES_MAX)?;
        let mut bytes = Vec::new();
        response.read_to_end(&mut bytes).map_err(|error| relayed(broken(&error)))?;
        Ok(Fetched { bytes, media_type: response.end.filter(|text| !text.is_empty()) })
    }

    /// A reported error, without control characters, and without the password, which a registry may have echoed.
    fn sanitized(&self, error: &ApiError) -> ApiError {
        let clean = |text: &str| {
            let text = self.credentials.as_ref().map_or_else(|| text.to_owned(), |credentials| credentials.mask(text));
            os::text::printable(&text, 600)
        };
        let fault = FAULTS.into_iter().find(|fault| *fault == error.fault()).unwrap_or(Fault::RegistryFailed);
        ApiError {
            hint: error.hint.as_deref().map(clean),
            retryable: error.retryable,
            ..fault.error(clean(&error.message))
        }
    }
}

fn relayed(error: ApiError) -> SourceError {
    SourceError::Relay(Box::new(error))
}

impl<R: BufRead + Send, W: Write + Send> Source for Relay<R, W> {
    fn head(&self) -> Result<Option<Digest>, SourceError> {
        Ok(self.fetch(&Request::Head)?.media_type.and_then(|text| Digest::parse(&text).ok()))
    }

    fn root(&self) -> Result<Root, SourceError> {
        let fetched = self.fetch(&Request::Root)?;
        if self.name.digest().is_some_and(|digest| *digest != digest_of(&fetched.bytes)) {
            return Err(relayed(ApiError::new(Code::ImageInvalid, "the manifest does not match the requested digest")));
        }
        Ok(Root::Document(fetched))
    }

    fn document(&self, descriptor: &Descriptor) -> Result<Fetched, SourceError> {
        self.fetch(&Request::Document { digest: digest_in(descriptor)?, size: descriptor.size })
    }

    fn blob(&self, descriptor: &Descriptor) -> Result<Box<dyn Read + Send + '_>, SourceError> {
        let size = descriptor.size;
        Ok(Box::new(self.request(&Request::Blob { digest: digest_in(descriptor)?, size }, size)?))
    }
}

fn digest_in(descriptor: &Descriptor) -> Result<Digest, SourceError> {
    descriptor
        .digest()
        .map_err(|error| relayed(ApiError::new(Code::ImageInvalid, format!("the image is invalid: {error}"))))
}

/// The data of one response.
struct Response<'a, R, W> {
    relay: &'a Relay<R, W>,
    /// The bytes that further `data` lines may announce.
    limit: u64,
    /// The rest of the last `data` line's bytes.
    unread: u64,
    /// The text in the last line, once it was read.
    end: Option<String>,
}

impl<R: BufRead + Send, W: Write + Send> Read for Response<'_, R, W> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let replies = &mut self.relay.streams.lock().unwrap_or_else(PoisonError::into_inner).0;
        while self.unread == 0 && self.end.is_none() {
            match read_line(replies)?.ok_or(io::ErrorKind::UnexpectedEof)? {
                Reply::Data(count) if (1..=self.limit).contains(&count) => {
                    self.limit -= count;
                    self.unread = count;
                }
                Reply::Data(_) => return Err(io::Error::other("the response is longer than its declared size")),
                Reply::End(text) => self.end = Some(text.unwrap_or_default()),
                Reply::Failed(error) => return Err(io::Error::other(self.relay.sanitized(&error))),
            }
        }
        let count = replies.take(self.unread).read(out)?;
        if count == 0 && self.unread > 0 && !out.is_empty() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.unread -= count as u64;
        Ok(count)
    }
}
