//! One non-blocking probe: a TCP connection, an HTTP request, or a program run inside the job.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use host_types::job::CheckKind;
use http1::{HeadParser, Limits, Method, Parsed, RequestHead, encode_request};
use nix::errno::Errno;
use nix::poll::PollFlags;
use nix::sys::socket::{
    AddressFamily, SockFlag, SockType, SockaddrStorage, connect, getsockopt, socket, sockopt::SocketError,
};
use rpc::attach::{self, Frame};
use stdx::Instant;

use crate::agent::ProbeTarget;
use crate::limits::PROBE_HEAD_BYTES_MAX;

#[derive(Debug)]
pub(crate) struct Probe {
    pub(crate) number: u64,
    /// Time at which the probe times out.
    pub(crate) deadline: Instant,
    timeout: Duration,
    stage: Stage,
    /// The request to send once connected; empty for a TCP check.
    request: Vec<u8>,
    sent: usize,
    received: Vec<u8>,
    parser: HeadParser,
    /// The last line that the program wrote.
    output: String,
}

#[derive(Debug)]
enum Stage {
    Refused(String),
    Connecting(TcpStream),
    Sending(TcpStream),
    Receiving(TcpStream),
    Running(UnixStream),
}

impl Probe {
    pub(crate) fn start(
        number: u64,
        probe_target: &ProbeTarget,
        kind: &CheckKind,
        now: Instant,
        timeout: Duration,
    ) -> Probe {
        let address = probe_target.address;
        let connect = |request| match open(address) {
            Ok(stream) => Ok((Stage::Connecting(stream), request)),
            Err(error) => Err(format!("connect to {address}: {error}")),
        };
        let begun = match kind {
            CheckKind::Tcp => connect(Vec::new()),
            CheckKind::Http { path } => request(address, path).and_then(connect),
            CheckKind::Exec { args } => run(probe_target, args).map(|program| (Stage::Running(program), Vec::new())),
        };
        let (stage, request) = begun.unwrap_or_else(|reason| (Stage::Refused(reason), Vec::new()));
        Probe {
            number,
            deadline: now.after(timeout),
            timeout,
            stage,
            request,
            sent: 0,
            received: Vec::new(),
            parser: HeadParser::new(),
            output: String::new(),
        }
    }

    /// The socket to wait for; none when the probe has failed already.
    pub(crate) fn socket(&self) -> Option<BorrowedFd<'_>> {
        match &self.stage {
            Stage::Refused(_) => None,
            Stage::Connecting(stream) | Stage::Sending(stream) | Stage::Receiving(stream) => Some(stream.as_fd()),
            Stage::Running(program) => Some(program.as_fd()),
        }
    }

    pub(crate) fn interest(&self) -> PollFlags {
        match self.stage {
            Stage::Refused(_) => PollFlags::empty(),
            Stage::Connecting(_) | Stage::Sending(_) => PollFlags::POLLOUT,
            Stage::Receiving(_) | Stage::Running(_) => PollFlags::POLLIN,
        }
    }

    /// Returns the failure message for a timeout.
    pub(crate) fn late(&self) -> String {
        let what = match self.stage {
            Stage::Refused(_) | Stage::Connecting(_) => "no connection",
            Stage::Sending(_) => "the request was not read",
            Stage::Receiving(_) => "no response",
            Stage::Running(_) => "the program did not exit",
        };
        format!("{what} within {} ms", self.timeout.as_millis())
    }

    /// Go as far as the socket lets; the result once there is one.
    pub(crate) fn advance(&mut self) -> Option<Result<(), String>> {
        loop {
            let stage = std::mem::replace(&mut self.stage, Stage::Refused("the probe has finished".to_owned()));
            match stage {
                Stage::Refused(reason) => return Some(Err(reason)),
                Stage::Connecting(stream) => {
                    match getsockopt(&stream, SocketError).map(Errno::from_raw) {
                        Ok(Errno::UnknownErrno) => {}
                        Ok(errno) | Err(errno) => return Some(Err(format!("connect: {}", errno.desc()))),
                    }
                    if self.request.is_empty() {
                        return Some(Ok(()));
                    }
                    self.stage = Stage::Sending(stream);
                }
                Stage::Sending(mut stream) => match stream.write(&self.request[self.sent..]) {
                    Ok(n) => {
                        self.sent += n;
                        let done = self.sent == self.request.len();
                        self.stage = if done { Stage::Receiving(stream) } else { Stage::Sending(stream) };
                    }
                    Err(error) if waits(&error) => {
                        self.stage = Stage::Sending(stream);
                        return None;
                    }
                    Err(error) => return Some(Err(format!("send the request: {error}"))),
                },
                Stage::Receiving(mut stream) => {
                    let mut bytes = [0; 2048];
                    match stream.read(&mut bytes) {
                        Ok(0) => return Some(Err("the connection was closed before a response".to_owned())),
                        Ok(n) => self.received.extend_from_slice(&bytes[..n]),
                        Err(error) if waits(&error) => {
                            self.stage = Stage::Receiving(stream);
                            return None;
                        }
                        Err(error) => return Some(Err(format!("read the response: {error}"))),
                    }
                    if let Some(result) = self.parse_response() {
                        return Some(result);
                    }
                    self.stage = Stage::Receiving(stream);
                }
                Stage::Running(mut program) => {
                    let mut bytes = [0; 2048];
                    let read = program.read(&mut bytes);
                    self.stage = Stage::Running(program);
                    match read {
                        Ok(0) => return Some(Err("the job ended while the check was running".to_owned())),
                        Ok(n) => self.received.extend_from_slice(&bytes[..n]),
                        Err(error) if waits(&error) => return None,
                        Err(error) => return Some(Err(format!("read the check's output: {error}"))),
                    }
                    if let Some(result) = self.listen() {
                        return Some(result);
                    }
                }
            }
        }
    }

    /// Interim answers (100 to 199) come before the one that counts (RFC 9110 15.2).
    fn parse_response(&mut self) -> Option<Result<(), String>> {
        loop {
            match self.parser.response(&self.received, &Limits::TOLERANT) {
                Err(error) => return Some(Err(format!("the response is not valid HTTP: {error}"))),
                Ok(Parsed::Incomplete) if self.received.len() > PROBE_HEAD_BYTES_MAX => {
                    return Some(Err("the response head is too long".to_owned()));
                }
                Ok(Parsed::Incomplete) => return None,
                Ok(Parsed::Complete { head, consumed }) if head.status < 200 => drop(self.received.drain(..consumed)),
                Ok(Parsed::Complete { head, .. }) if head.status < 400 => return Some(Ok(())),
                Ok(Parsed::Complete { head, .. }) => {
                    let request = String::from_utf8_lossy(&self.request);
                    let target = request.split(" HTTP/").next().unwrap_or_default();
                    return Some(Err(format!("{target}: status {}", head.status)));
                }
            }
        }
    }
}

impl Probe {
    /// Reads the program's output until it exits.
    fn listen(&mut self) -> Option<Result<(), String>> {
        loop {
            match attach::take_frame(&mut self.received) {
                Ok(None) => return None,
                Ok(Some(Frame::Bytes(_, output))) if !output.trim_ascii().is_empty() => {
                    let text = String::from_utf8_lossy(&output);
                    let last = text.trim_end().lines().last().unwrap_or_default();
                    self.output = last.chars().take(OUTPUT_CHARS_MAX).collect();
                }
                Ok(Some(Frame::Exit(0))) => return Some(Ok(())),
                Ok(Some(Frame::Exit(code))) if self.output.is_empty() => {
                    return Some(Err(format!("the check exited with code {code}")));
                }
                Ok(Some(Frame::Exit(code))) => {
                    return Some(Err(format!("the check exited with code {code}: {}", self.output)));
                }
                Ok(Some(Frame::Error(why))) => return Some(Err(why)),
                Ok(Some(_)) => {}
                Err(error) => return Some(Err(format!("read the check's output: {error}"))),
            }
        }
    }
}

impl Drop for Probe {
    /// A program that takes too long must not pile up with the next ones.
    fn drop(&mut self) {
        if let Stage::Running(program) = &mut self.stage {
            // The write fails harmlessly if the program has exited.
            let _ = attach::write_frame(program, &Frame::Signal(nix::libc::SIGKILL.cast_unsigned()));
        }
    }
}

/// Maximum characters reported from a failing program's last line.
const OUTPUT_CHARS_MAX: usize = 200;

fn run(probe_target: &ProbeTarget, args: &[String]) -> Result<UnixStream, String> {
    let run = probe_target.run_inside.as_ref().ok_or("no program can be run in this job")?;
    let mut program = run(args)?;
    // Close stdin so that the program cannot block on it. A program that has already exited still reports its status.
    let _ = attach::write_frame(&mut program, &Frame::Bytes(attach::Stream::Stdin, Vec::new()));
    program.set_nonblocking(true).map_err(|error| format!("read the check's output: {error}"))?;
    Ok(program)
}

fn request(address: SocketAddr, path: &str) -> Result<Vec<u8>, String> {
    let wrong = |error| format!("path {path:?} of the check is not valid: {error}");
    let mut head = RequestHead::new(Method::Get, path).map_err(wrong)?;
    let fields =
        [("host", address.to_string()), ("user-agent", "slipway-health".into()), ("connection", "close".into())];
    for (name, value) in fields {
        head.headers.append(name, value).map_err(wrong)?;
    }
    let mut bytes = Vec::new();
    encode_request(&head, &mut bytes);
    Ok(bytes)
}

/// A connection under way.
fn open(address: SocketAddr) -> io::Result<TcpStream> {
    let family = if address.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
    let fd = socket(family, SockType::Stream, SockFlag::SOCK_NONBLOCK | SockFlag::SOCK_CLOEXEC, None)?;
    match connect(fd.as_raw_fd(), &SockaddrStorage::from(address)) {
        Ok(()) | Err(Errno::EINPROGRESS) => Ok(TcpStream::from(fd)),
        Err(errno) => Err(errno.into()),
    }
}

fn waits(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted)
}
